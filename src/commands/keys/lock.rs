//! `etcd lock`: holds a key while a command runs.
//!
//! ```text
//! create the key with a TTL ─▶ run the command, renew the key ─▶ delete the key
//!   ▲ │ it exists                   │ lost, or not renewed in time
//!   └─┘ wait for its end            ▼
//!                              terminate the command, then kill it
//! ```
//!
//! The lock is held from the creation of the key until its TTL has passed since the last renewal was
//! *sent*: it expires later, if at all. Its `guard` ends the command and all its descendants before that, also
//! if this process is killed or stopped.
//!
//! While it holds the key, it is also the first in the `queue` in which clients of etcd v3 wait for a
//! lock of the same name.
//!
//! # Limits
//!
//! * The lock is not fair: it is taken only while that queue is empty.
//! * Time counts on the clock of this computer. While that is suspended, the lock can expire unnoticed. So a
//!   resource that must not be used by two holders has to compare their fencing tokens.

mod acquire;
mod queue;

use std::cell::Cell;
use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock_holder::holder;
use etcd_base::util::printable::Printable;
use etcd_follow::{Client, ClientError, Method, Request, Response};
use etcd_log::{KeyPath, LeaseId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::acquire::acquire;
use super::error::KeyError;
use super::guard::{Guard, Guarded, Outcome};
use super::process::{Signals, status_after};
use crate::flags::store::Inherited;

/// The maximum TTL that is relied upon, in seconds: a year. A clock cannot count every number.
const MAX_TTL: u64 = 365 * 24 * 3600;

/// The timeout for releasing the lock.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a lock is lost whose TTL is nearly over.
const NOT_RENEWED: &str = "it could not be renewed in time";

/// A lock, and the command that needs it.
#[derive(Clone, Debug)]
pub(crate) struct Lock {
    /// The key.
    pub key: KeyPath,
    /// The name as the user has written it. Clients of etcd v3 tell `x` from `/x`.
    pub name: String,
    /// How long the key lasts without renewal, in seconds.
    pub ttl: u64,
    /// How long to wait for the lock; `None` for ever.
    pub wait: Option<Duration>,
    /// The program and its arguments.
    pub command: Vec<OsString>,
    /// Its variables for the store.
    pub store: Inherited,
}

impl Lock {
    /// Returns how long the key lasts at least without renewal.
    fn lifetime(&self) -> Duration {
        Duration::from_secs(self.ttl.min(MAX_TTL))
    }

    /// Returns how long before the end of its lifetime the command is asked to end.
    fn grace(&self) -> Duration {
        self.lifetime() / 4
    }

    /// Returns when the guard kills the command without an order, if the lock is held `until` a time. That is
    /// after this process would have had it killed.
    fn deadline(&self, until: Instant) -> Instant {
        until - self.grace() / 10
    }

    /// Returns the names of its queues.
    fn queues(&self) -> impl Iterator<Item = &str> {
        let written = Some(&*self.name).filter(|name| *name != self.key.as_str());
        std::iter::once(self.key.as_str()).chain(written)
    }
}

/// What this process writes to hold a lock, and has to remove again.
struct Claim<'a> {
    lock: &'a Lock,
    /// The value of the key, which no other holder has.
    value: String,
    /// The lease of its places in the queues, while it may exist.
    lease: Cell<Option<LeaseId>>,
}

/// Another client that holds the lock.
struct Holder {
    /// The key that it holds the lock with.
    key: KeyPath,
    /// What identifies it, for people.
    name: String,
}

/// A lock that is held.
struct Held<'a> {
    claim: &'a Claim<'a>,
    /// The index of the command that created the key: the fencing token.
    token: u64,
    /// The lock is held until this time.
    until: watch::Sender<Instant>,
}

/// Waits for a lock, and runs a command while it is held. Returns the status of the command, or the
/// status after a signal.
///
/// # Errors
///
/// If the lock is held by another client, if it is lost, if no machine responds, or if the command
/// cannot be started.
pub(crate) async fn lock(client: &mut Client, lock: &Lock) -> Result<u8, KeyError> {
    let claim = Claim { lock, value: holder(), lease: Cell::new(None) };
    let mut signals = Signals::receive()?;
    let acquired = tokio::select! {
        acquired = acquire(client, &claim) => Ok(acquired?),
        signal = signals.next() => Err(signal),
    };
    let held = match acquired {
        Ok(held) => held,
        Err(signal) => {
            // The key may have been created already.
            release(client, &claim).await;
            return Ok(status_after(signal));
        }
    };
    let ended = run(client, &held, &mut signals).await;
    release(client, &claim).await;
    ended
}

/// Runs the command, and renews the lock until it ends.
async fn run(client: &mut Client, held: &Held<'_>, signals: &mut Signals) -> Result<u8, KeyError> {
    let lock = held.claim.lock;
    let token = held.token.to_string();
    let variables = [("ETCD_LOCK_KEY", lock.key.as_str()), ("ETCD_LOCK_TOKEN", token.as_str())];
    let grace = lock.grace();
    let deadline = Some(lock.deadline(*held.until.borrow()));
    let guarded = Guarded {
        words: &lock.command,
        store: &lock.store,
        variables: &variables,
        grace,
        deadline,
    };
    let mut guard = Guard::start(guarded).await?;

    let lost = |why| KeyError::LockLost { key: lock.key.clone(), why };
    let mut renewals = held.until.subscribe();
    let mut renewing = pin!(renew(client, held));
    let ended = loop {
        let until = *renewals.borrow_and_update();
        guard.move_deadline(lock.deadline(until)).await;
        tokio::select! {
            biased;
            _ = renewals.changed() => {}
            signal = signals.next() => guard.pass_on(signal).await,
            outcome = guard.wait() => match outcome? {
                Outcome::Exited(status) if guard.is_asked_to_end(signals).await => break Ok(status),
                Outcome::Exited(status) => return Ok(status),
                Outcome::Ended => return Err(lost(NOT_RENEWED.to_owned())),
            },
            () = sleep_until(until - grace) => break Err(lost(NOT_RENEWED.to_owned())),
            why = &mut renewing => break Err(lost(why)),
        }
    };
    // The lock is no longer renewed. If the key belongs to another client already, each moment counts.
    let kill_at = (*held.until.borrow() - grace / 5).min(Instant::now() + grace);
    guard.end(kill_at).await?;
    ended
}

/// Renews the lock for as long as it is held. Returns why it is lost. Logs the first of a series of failures.
async fn renew(client: &mut Client, held: &Held<'_>) -> String {
    let ttl = held.claim.lock.lifetime();
    // Two machines can be asked before the command has to be ended.
    let timeout = (ttl / 6).min(Duration::from_secs(8));
    let mut is_failing = false;
    // A third of the TTL after the last renewal was sent, however long its response took.
    let mut next = *held.until.borrow() - ttl * 2 / 3;
    loop {
        sleep_until(next).await;
        let sent = Instant::now();
        // The lease first, so that it ends before the key.
        let has_places = keep_places(client, held.claim, timeout).await;
        if has_places == Ok(false) {
            return "its lease has ended".to_owned();
        }
        let response = send_renewal(client, held.claim, timeout).await;
        next = Instant::now() + ttl / 20;
        let failure = match response {
            Ok(response) if response.is_ok() => has_places.err(),
            Ok(response) if is_withdrawn(&response) => {
                return "another client has changed it".to_owned();
            }
            Ok(response) => Some(response.message()),
            Err(error) => Some(ErrorChain(&error).to_string()),
        };
        match &failure {
            None => {
                held.until.send_replace(sent + ttl);
                next = sent + ttl / 3;
            }
            Some(why) if !is_failing => tracing::warn!("cannot renew the lock: {why}; retrying"),
            Some(_) => {}
        }
        is_failing = failure.is_some();
    }
}

/// Renews the places in the queues. Returns whether they are still held, or why that is unknown.
async fn keep_places(
    client: &mut Client,
    claim: &Claim<'_>,
    timeout: Duration,
) -> Result<bool, String> {
    let Some(lease) = claim.lease.get() else { return Ok(true) };
    queue::keep_alive(client, lease, timeout)
        .await
        .map_err(|error| ErrorChain(&error).to_string())?
}

/// Returns whether the key has another value, or none. Its queue may still make it a directory.
fn is_withdrawn(response: &Response) -> bool {
    matches!(response.code(), "test-failed" | "key-not-found" | "not-a-file")
}

/// Renews the deadline alone, which wakes no watches.
async fn send_renewal(
    client: &mut Client,
    Claim { lock, value, .. }: &Claim<'_>,
    timeout: Duration,
) -> Result<Response, ClientError> {
    let request = Request::for_key(Method::PUT, "/v1/keys", &lock.key).query("refresh", true);
    client.send(request.query("ttl", lock.ttl).query("prevValue", value).timeout(timeout)).await
}

/// Ends the lease of a claim. If that fails, it expires.
async fn leave_queues(client: &mut Client, claim: &Claim<'_>) {
    let Some(lease) = claim.lease.get() else { return };
    if let Ok(Err(error)) =
        tokio::time::timeout(RELEASE_TIMEOUT, queue::revoke(client, lease)).await
    {
        tracing::debug!("cannot revoke the lease of the lock: {}", ErrorChain(&error));
    }
    claim.lease.set(None);
}

/// Leaves the queues, and deletes the key if it still belongs to this holder. If that fails, the key
/// expires.
async fn release(client: &mut Client, claim: &Claim<'_>) {
    leave_queues(client, claim).await;
    delete_key(client, claim).await;
}

async fn delete_key(client: &mut Client, Claim { lock, value, .. }: &Claim<'_>) {
    let request = Request::for_key(Method::DELETE, "/v1/keys", &lock.key).query("prevValue", value);
    let failed = match tokio::time::timeout(RELEASE_TIMEOUT, client.send(request)).await {
        Ok(Ok(response)) if response.is_ok() => return,
        Ok(Ok(response)) if is_withdrawn(&response) => return,
        Ok(Ok(response)) => response.message(),
        Ok(Err(error)) => ErrorChain(&error).to_string(),
        Err(late) => late.to_string(),
    };
    tracing::warn!("cannot release {}, which expires by itself: {failed}", Printable(&lock.key));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_can_count_every_ttl() {
        let key = KeyPath::clean("/lock").unwrap();
        for (ttl, lifetime) in [(1, 1), (MAX_TTL, MAX_TTL), (u64::MAX, MAX_TTL)] {
            let lock = Lock {
                key: key.clone(),
                name: String::new(),
                ttl,
                wait: None,
                command: Vec::new(),
                store: Inherited::default(),
            };
            assert_eq!(lock.lifetime().as_secs(), lifetime);
            let now = Instant::now();
            assert!(now + lock.lifetime() > now);
        }
    }
}
