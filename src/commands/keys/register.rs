//! `etcd register`: keeps a key alive while a command runs.
//!
//! ```text
//! set the key with a TTL ─▶ run the command, refresh the key ─▶ delete the key
//!                                             ▲ │ it has expired
//!                                             └─┘ set it again
//! ```
//!
//! With a check of readiness, the command starts first, and the key is set once the check succeeds.
//!
//! Unlike a lock, the key excludes no other client. So the command keeps running whatever happens to
//! the key. A value that another client has written since is neither renewed, replaced nor deleted.
//!
//! If this process is killed, its `guard` ends the command, which would otherwise run on without a key.
//!
//! If two instances register the same key and value, the first to end deletes the key, until the other renews it.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_follow::Client;
use etcd_log::{KeyPath, encode_value};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::error::KeyError;
use super::guard::{Guard, Guarded, Outcome};
use super::process::{Running, Signals, status_after};
use super::write::{Condition, Report, delete, put, refresh_request};
use crate::flags::store::Inherited;

/// The longest interval between renewals, so that a key with a long TTL is soon set again, too.
const MAX_INTERVAL: Duration = Duration::from_mins(1);

/// The bounds of the time that one machine has for a renewal.
const RENEWAL_TIMEOUT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(8));

/// The timeout for deleting the key.
const DELETE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed check of readiness, and the time after which a check is killed.
const READY_INTERVAL: Duration = Duration::from_millis(500);
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// A key, and the command for whose lifetime it exists.
#[derive(Clone, Debug)]
pub(crate) struct Registration {
    /// The key.
    pub key: KeyPath,
    /// The value.
    pub value: Vec<u8>,
    /// How long the key lasts without renewal, in seconds.
    pub ttl: u64,
    /// A shell command that has to succeed before the key is set.
    pub ready: Option<OsString>,
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// Its variables for the store.
    pub store: Inherited,
}

/// Sets a key, runs a command, and deletes the key when that has ended. Returns the status of the
/// command, or the status after a signal.
///
/// # Errors
///
/// If the key cannot be set at first, or if the command cannot be started.
pub(crate) async fn register(
    client: &mut Client,
    registration: &Registration,
) -> Result<u8, KeyError> {
    let mut signals = Signals::receive()?;
    if let Some(check) = &registration.ready {
        return registration.run_checked(client, check, &mut signals).await;
    }
    let sent = Instant::now();
    let interrupted = tokio::select! {
        done = registration.set(client, &Condition::None) => done.map(|()| None),
        signal = signals.next() => Ok(Some(signal)),
    };
    let ended = match interrupted {
        Ok(None) => registration.run(client, sent, &mut signals).await,
        // In these two cases, the key may have been set.
        Ok(Some(signal)) => Ok(status_after(signal)),
        Err(error) if error.is_temporary() => Err(error),
        Err(error) => return Err(error),
    };
    registration.delete(client).await;
    ended
}

impl Registration {
    /// Runs the command, and renews the key until it ends. `sent` is when the key was set.
    async fn run(
        &self,
        client: &mut Client,
        sent: Instant,
        signals: &mut Signals,
    ) -> Result<u8, KeyError> {
        // Without another machine, the key would expire with the one in use.
        client.learn_machines().await;
        self.run_beside(Box::pin(self.keep_alive(client, sent)), signals).await
    }

    /// Runs the command, and keeps the key from the first success of `check` until the command ends.
    async fn run_checked(
        &self,
        client: &mut Client,
        check: &OsStr,
        signals: &mut Signals,
    ) -> Result<u8, KeyError> {
        let mut is_announced = false;
        let announcing = async {
            client.learn_machines().await;
            while !succeeds(check, &self.store).await {
                sleep(READY_INTERVAL).await;
            }
            is_announced = true;
            let mut sent = Instant::now();
            while let Err(error) = self.set(client, &Condition::None).await {
                tracing::warn!(
                    "cannot set {}: {}; retrying",
                    Printable(&self.key),
                    ErrorChain(&error)
                );
                sleep(self.interval()).await;
                sent = Instant::now();
            }
            self.keep_alive(client, sent).await
        };
        let ended = self.run_beside(Box::pin(announcing), signals).await;
        if is_announced {
            self.delete(client).await;
        }
        ended
    }

    /// Runs the command to its end, beside the work for its key.
    async fn run_beside(
        &self,
        mut work: Pin<Box<impl Future<Output = Infallible>>>,
        signals: &mut Signals,
    ) -> Result<u8, KeyError> {
        let grace = self.interval();
        let guarded = Guarded {
            words: &self.command,
            store: &self.store,
            variables: &[],
            grace,
            deadline: None,
        };
        let mut guard = Guard::start(guarded).await?;
        let status = loop {
            tokio::select! {
                biased;
                signal = signals.next() => guard.pass_on(signal).await,
                outcome = guard.wait() => match outcome? {
                    Outcome::Exited(status) => break status,
                    Outcome::Ended => unreachable!("the job has no deadline, and no order ends it"),
                },
                never = &mut work => match never {},
            }
        };
        if guard.is_asked_to_end(signals).await {
            guard.end(Instant::now() + grace).await?;
        }
        Ok(status)
    }

    /// Renews the key for ever. A series of failures of one kind is logged at its start and at its end.
    async fn keep_alive(&self, client: &mut Client, sent: Instant) -> Infallible {
        let (key, interval) = (Printable(&self.key), self.interval());
        let (mut next, mut failure) = (sent + interval, None);
        loop {
            sleep_until(next).await;
            next = Instant::now() + interval;
            let renewed = self.renew(client).await;
            match &renewed {
                Ok(()) if failure.is_some() => tracing::info!("renewed {key} again"),
                Err(error) if failure != Some(error.status()) => {
                    tracing::warn!("cannot renew {key}: {}; retrying", ErrorChain(error));
                }
                Ok(()) | Err(_) => {}
            }
            if renewed.as_ref().is_err_and(KeyError::is_temporary) {
                next = Instant::now() + interval / 6;
            }
            failure = renewed.as_ref().err().map(KeyError::status);
        }
    }

    /// Moves the expiry of the key, which wakes no watches, or sets the key if it is gone.
    async fn renew(&self, client: &mut Client) -> Result<(), KeyError> {
        // Several machines can be asked before the key expires.
        let timeout = (self.interval() / 2).clamp(RENEWAL_TIMEOUT.0, RENEWAL_TIMEOUT.1);
        let request = refresh_request(&self.key, self.ttl, Some(&encode_value(&self.value)));
        let response = client.send(request.timeout(timeout)).await?;
        if response.is_ok() {
            return Ok(());
        }
        if response.code() != "key-not-found" {
            return Err(KeyError::of_response(&response, &self.key));
        }
        self.set(client, &Condition::Absent).await?;
        tracing::warn!("{} had expired or was deleted; set it again", Printable(&self.key));
        Ok(())
    }

    async fn set(&self, client: &mut Client, condition: &Condition) -> Result<(), KeyError> {
        let response =
            put(client, &self.key, self.value.clone(), Some(self.ttl), condition).await?;
        if response.is_ok() { Ok(()) } else { Err(KeyError::of_response(&response, &self.key)) }
    }

    /// Deletes the key if it still has the value. If that fails, the key expires.
    async fn delete(&self, client: &mut Client) {
        let (value, mut out) = (encode_value(&self.value), std::io::sink());
        let deleting = delete(client, &self.key, false, Some(&value), (Report::Nothing, &mut out));
        let why = match timeout(DELETE_TIMEOUT, deleting).await {
            Ok(Ok(()) | Err(KeyError::NotFound(_) | KeyError::Condition(_))) => return,
            Ok(Err(error)) => ErrorChain(&error).to_string(),
            Err(late) => late.to_string(),
        };
        tracing::warn!("cannot delete {}, which expires by itself: {why}", Printable(&self.key));
    }

    /// Returns the interval between renewals.
    fn interval(&self) -> Duration {
        (Duration::from_secs(self.ttl) / 3).min(MAX_INTERVAL)
    }
}

/// Returns whether a shell command succeeds in time. Only its errors are shown.
async fn succeeds(check: &OsStr, store: &Inherited) -> bool {
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(check).stdin(Stdio::null()).stdout(Stdio::null());
    match Running::start(shell, store) {
        Ok(mut running) => {
            matches!(timeout(READY_TIMEOUT, running.wait()).await, Ok(Ok(status)) if status.success())
        }
        Err(error) => {
            tracing::warn!("{}", ErrorChain(&error));
            false
        }
    }
}
