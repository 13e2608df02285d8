//! `etcd watch --exec`: runs a command with each value of a key, now and after each change.
//!
//! ```text
//! all keys at event 39 ─▶ events 40, 41, … ─▶ the last change of each key ─▶ the command
//!        ▲                      │                                       one at a time
//!        └── the history is no longer kept, or the cluster is another one
//! ```
//!
//! `etcd-follow` continues after the last event when a machine fails. So the command always runs with
//! the last value, though not with each value in between.
//!
//! The command is not run for the empty key `NAME/LEASE` that `etcd lock` writes. In a watch of `/` or of all keys,
//! it is not run for the keys of the system either.

use std::ffi::{OsStr, OsString};
use std::io::{self, Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::os::unnamed_file;
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_follow::{Client, Events, Lines, Start};
use etcd_log::{EventNumber, Index, KeyPath, decode_value};
use etcd_projections::Event;
use serde::Deserialize;
use serde::de::Error as _;
use tokio_stream::StreamExt as _;

use super::changes::{Changes, KeyChange};
use super::error::KeyError;
use super::process::{Running, Signals, command, status_after};
use super::read::is_hidden;
use crate::flags::store::Inherited;
use crate::shared::client::{follower, lines, read_request};

/// The maximum number of keys, and of bytes in their values, that a command is run for at the start.
const MAX_AT_START: (usize, usize) = (100_000, 256 << 20);

/// The maximum length of a value in the environment. Linux allows 128 KiB.
const VARIABLE_BYTES: usize = 64 << 10;

/// The pause before all keys are read again.
const PAUSE: Duration = Duration::from_secs(1);

/// The keys at an index, or an event after that.
enum Update {
    State(Vec<(KeyPath, Arc<str>)>, Index),
    Event(Arc<Event>),
}

/// All updates of the keys of a scope, without a gap.
struct Updates<'a> {
    client: &'a mut Client,
    scope: &'a Scope,
    /// The events after the state that was read; `None` if a state has to be read first.
    events: Option<Events>,
    /// Whether a state was read before.
    has_begun: bool,
}

/// Runs a command with the value of each key of a scope, at once and after each change.
/// Returns the exit status after a signal.
///
/// # Errors
///
/// If no machine responds at the start, if the cluster rejects the request, or if the command cannot
/// be started.
pub(crate) async fn exec(
    client: &mut Client,
    scope: &Scope,
    words: &[OsString],
    store: &Inherited,
) -> Result<u8, KeyError> {
    let mut signals = Signals::receive()?;
    let mut updates = Updates { client, scope, events: None, has_begun: false };
    let mut changes = Changes::default();
    let mut running: Option<Running> = None;
    // How the watch ends, as soon as no command runs.
    let mut end: Option<Result<u8, KeyError>> = None;
    loop {
        if running.is_none() {
            if let Some(end) = end.take() {
                return end;
            }
            running = changes.next().map(|change| start(words, store, &change)).transpose()?;
        }
        tokio::select! {
            update = updates.next(), if end.is_none() && changes.have_room() => match update {
                Ok(Update::State(state, index)) => changes.set_state(state, index),
                Ok(Update::Event(event)) => changes.add_event(&event),
                Err(error) => end = Some(Err(error)),
            },
            status = ended(running.as_mut()) => {
                let status = status?;
                running = None;
                // A signal that was passed on has ended it.
                if !matches!(end, Some(Ok(_))) {
                    warn_of_failure(words, status);
                }
            }
            signal = signals.next() => {
                end = Some(Ok(status_after(signal)));
                if let Some(running) = &running {
                    running.pass_on(signal);
                }
            }
        }
    }
}

/// Waits until the command has ended; for ever if none runs.
pub(super) async fn ended(running: Option<&mut Running>) -> io::Result<ExitStatus> {
    match running {
        Some(running) => running.wait().await,
        None => std::future::pending().await,
    }
}

/// Logs the failure of a command.
fn warn_of_failure(words: &[OsString], status: ExitStatus) {
    if !status.success() {
        let name = Printable(words.join(OsStr::new(" ")).to_string_lossy().into_owned());
        tracing::warn!("{name}: {status}; it runs again after the next change");
    }
}

/// Starts the command for a change.
fn start(words: &[OsString], store: &Inherited, change: &KeyChange) -> Result<Running, KeyError> {
    let mut command = command(words);
    let value = change.value.as_deref().map(decode_value);
    // A variable cannot contain a zero byte.
    match &*change.key.escaped() {
        key if key.contains('\0') => command.env_remove("ETCD_WATCH_KEY"),
        key => command.env("ETCD_WATCH_KEY", key),
    };
    command.env("ETCD_WATCH_ACTION", change.action);
    command.env("ETCD_WATCH_INDEX", change.index.0.to_string());
    match value.as_deref().filter(|it| it.len() <= VARIABLE_BYTES && !it.contains(&0)) {
        Some(value) => command.env("ETCD_WATCH_VALUE", OsStr::from_bytes(value)),
        None => command.env_remove("ETCD_WATCH_VALUE"),
    };
    // An empty value is an empty file, so that the command can tell it from none.
    command.stdin(value.as_deref().map_or(Ok(Stdio::null()), input)?);
    Running::start(command, store)
}

/// Returns a standard input with these bytes. It is a file, so that a command that does
/// not read it stops nothing.
fn input(value: &[u8]) -> io::Result<Stdio> {
    let mut file = unnamed_file()?;
    file.write_all(value)?;
    file.rewind()?;
    Ok(file.into())
}

impl Updates<'_> {
    /// Waits for the next update. Cancelling this call loses none.
    async fn next(&mut self) -> Result<Update, KeyError> {
        loop {
            if let Some(events) = &mut self.events {
                match events.next().await {
                    Some(Ok(event)) if is_hidden(self.scope.key(), &event.key) => continue,
                    Some(Ok(event)) => return Ok(Update::Event(event)),
                    Some(Err(error)) => {
                        tracing::warn!("{}; reading all keys again", ErrorChain(&error));
                    }
                    None => {}
                }
                self.events = None;
            }
            if self.has_begun {
                tokio::time::sleep(PAUSE).await;
            }
            match self.read_state().await {
                Err(error) if error.is_temporary() && self.has_begun => {
                    tracing::warn!("{}", ErrorChain(&error));
                }
                state => return state,
            }
        }
    }

    /// Reads all keys, and starts to follow the events after that.
    async fn read_state(&mut self) -> Result<Update, KeyError> {
        let request = read_request("/v1/keys", self.scope).query("recursive", true);
        // `timeout=0` would end the stream after the listing, but leave no time to ask a majority.
        let mut lines = lines(self.client, request.query("stream", true)).await?;
        let (state, event, index) = read_all(self.scope.key(), &mut lines).await?;
        let follower = follower(self.client, self.scope);
        let follower = follower.start(Start::After(event)).cluster(lines.cluster());
        self.events = Some(follower.events());
        self.has_begun = true;
        Ok(Update::State(state, index))
    }
}

/// Reads a listing up to the line that names its event number.
async fn read_all(
    watched: &KeyPath,
    lines: &mut Lines,
) -> Result<(Vec<(KeyPath, Arc<str>)>, EventNumber, Index), KeyError> {
    #[derive(Deserialize)]
    struct Line {
        action: String,
        /// Empty in the last line of a listing of all keys.
        key: String,
        value: Option<Arc<str>>,
        #[serde(default)]
        event: u64,
        #[serde(default)]
        index: u64,
    }
    let (mut state, mut bytes) = (Vec::new(), 0);
    while let Some(line) = lines.next().await? {
        let Line { action, key, value, event, index } = serde_json::from_slice(&line)?;
        if action == "STATE" {
            return Ok((state, EventNumber(event), Index(index)));
        }
        let key =
            KeyPath::from_escaped(&key).ok_or_else(|| serde_json::Error::custom("empty key"))?;
        if is_hidden(watched, &key) {
            continue;
        }
        let value = value.unwrap_or_default();
        bytes += value.len();
        state.push((key, value));
        if state.len() > MAX_AT_START.0 || bytes > MAX_AT_START.1 {
            let why = "there are too many keys for --exec; watch a smaller directory";
            return Err(KeyError::Refused(why.to_owned()));
        }
    }
    Err(KeyError::Unavailable(format!("{} ended its response too early", lines.url())))
}
