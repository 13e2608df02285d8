//! `etcd watch --sync`: runs a command that reads the keys itself, whenever its result may be outdated.
//!
//! ```text
//! the newest event is 39 ─▶ events 40, 41, … ─▶ schedule ─▶ the command, one at a time
//!        ▲                      │                   ▲            │
//!        └── the history is no longer kept,         └─ failure ──┘
//!            or the cluster is another one
//! ```
//!
//! No change is missed: each position is taken before the run that it causes, and each event after it
//! causes a run that starts later.
//!
//! Not here: the values of keys. The command gets none, so their number and size do not matter.

use std::ffi::{OsStr, OsString};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_base::util::scope::Scope;
use etcd_follow::{Client, Events, Start};
use etcd_log::EventNumber;
use etcd_projections::Change;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::StreamExt as _;

use super::error::KeyError;
use super::exec::ended;
use super::process::{Running, Signals, command, status_after};
use super::read::is_hidden;
use crate::flags::store::Inherited;
use crate::shared::client::{follower, read_request};

/// The time without a change after which a burst has ended.
const QUIET_TIME: Duration = Duration::from_millis(100);

/// The longest wait for the end of a burst, so that a steady flow of changes does not starve the command.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// The pause after the first failure of the command. It doubles with each further one.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause after a failure, and so the longest delay after its cause is gone.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The pause before a new position is requested.
const POSITION_PAUSE: Duration = Duration::from_secs(1);

/// Runs a command at once, after changes in a scope, and again after a failure. Returns the exit status
/// after a signal.
///
/// # Errors
///
/// If no machine responds at the start, if the cluster rejects the request, or if the command cannot
/// be started.
pub(crate) async fn sync(
    client: &mut Client,
    scope: &Scope,
    words: &[OsString],
    store: &Inherited,
) -> Result<u8, KeyError> {
    let mut signals = Signals::receive()?;
    let changed = Notify::new();
    let mut following = Box::pin(follow(client, scope, &changed));
    let mut schedule = Schedule::new();
    let mut running: Option<Running> = None;
    // How the watch ends, as soon as no command runs.
    let mut end: Option<Result<u8, KeyError>> = None;
    loop {
        if running.is_none() {
            if let Some(end) = end.take() {
                return end;
            }
            if schedule.take_due_run(Instant::now()) {
                running = Some(start(words, store)?);
            }
        }

        tokio::select! {
            error = &mut following, if end.is_none() => end = Some(Err(error)),
            () = changed.notified() => schedule.add_change(Instant::now()),
            () = wait_until(schedule.next_run()), if running.is_none() => {}
            status = ended(running.as_mut()) => {
                let status = status?;
                running = None;
                schedule.restart_burst(Instant::now());
                if status.success() {
                    schedule.add_success();
                } else if end.is_none() {
                    warn_of_failure(words, status, schedule.add_failure(Instant::now()));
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

/// Starts the command, without an input.
fn start(words: &[OsString], store: &Inherited) -> Result<Running, KeyError> {
    let mut command = command(words);
    command.stdin(Stdio::null());
    Running::start(command, store)
}

/// Waits until a time; for ever if there is none.
async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Logs the failure of the command.
fn warn_of_failure(words: &[OsString], status: ExitStatus, pause: Duration) {
    let name = Printable(words.join(OsStr::new(" ")).to_string_lossy().into_owned());
    tracing::warn!("{name}: {status}; it runs again in {} s, or after a change", pause.as_secs());
}

/// Notifies of each new position, and of each change after it. Returns only after a permanent error.
async fn follow(client: &mut Client, scope: &Scope, changed: &Notify) -> KeyError {
    let mut has_begun = false;
    loop {
        match events_from_now(client, scope).await {
            Ok(events) => {
                has_begun = true;
                changed.notify_one();
                notify_of_changes(events, scope, changed).await;
            }
            Err(error) if has_begun && error.is_temporary() => {
                tracing::warn!("{}", ErrorChain(&error));
            }
            Err(error) => return error,
        }
        sleep(POSITION_PAUSE).await;
    }
}

/// Returns the events after the newest one of a machine. If that machine lags, the command only runs more often.
///
/// [`Start::Now`] would take the position when the stream is first polled, which may be after the command has read.
async fn events_from_now(client: &mut Client, scope: &Scope) -> Result<Events, KeyError> {
    let request = read_request("/v1/watch", scope).query("timeout", 0);
    let response = client.send(request).await?.check()?;
    let number = response.header("x-etcd-event").parse::<u64>();
    let (Ok(number), Some(cluster)) = (number, response.cluster()) else {
        let why = format!("{} did not name its newest event", response.url);
        return Err(KeyError::Unavailable(why));
    };
    Ok(follower(client, scope).start(Start::After(EventNumber(number))).cluster(cluster).events())
}

/// Notifies of each change, until the events cannot continue.
async fn notify_of_changes(mut events: Events, scope: &Scope, changed: &Notify) {
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                let is_refresh = matches!(event.change, Change::Refresh { .. });
                if !is_refresh && !is_hidden(scope.key(), &event.key) {
                    changed.notify_one();
                }
            }
            Err(error) => tracing::warn!("{}; continuing from now", ErrorChain(&error)),
        }
    }
}

/// When the command has to run next.
#[derive(Debug)]
struct Schedule {
    /// The changes since the last run has started.
    burst: Option<Burst>,
    /// When the last run is repeated, if it has failed.
    retry_at: Option<Instant>,
    /// The pause after the next failure.
    pause: Duration,
}

/// The times of changes that one run covers.
#[derive(Clone, Copy, Debug)]
struct Burst {
    first: Instant,
    last: Instant,
}

impl Schedule {
    fn new() -> Self {
        Self { burst: None, retry_at: None, pause: MIN_PAUSE }
    }

    fn add_change(&mut self, now: Instant) {
        self.burst.get_or_insert(Burst { first: now, last: now }).last = now;
    }

    /// Counts the changes during a run from its end, since the last of them may not have arrived yet.
    fn restart_burst(&mut self, now: Instant) {
        if self.burst.is_some() {
            self.burst = Some(Burst { first: now, last: now });
        }
    }

    fn add_success(&mut self) {
        self.pause = MIN_PAUSE;
    }

    /// Returns the pause before the run is repeated.
    fn add_failure(&mut self, now: Instant) -> Duration {
        let pause = self.pause;
        self.retry_at = Some(now + pause);
        self.pause = (pause * 2).min(MAX_PAUSE);
        pause
    }

    /// Returns the time of the next run. A change shortens a pause, since it may correct a bad value.
    fn next_run(&self) -> Option<Instant> {
        let Some(Burst { first, last }) = self.burst else { return self.retry_at };
        Some((last + QUIET_TIME).min(first + MAX_DELAY))
    }

    /// Returns whether a run is due. If so, the caller must start it: it covers all changes so far.
    fn take_due_run(&mut self, now: Instant) -> bool {
        let is_due = self.next_run().is_some_and(|time| time <= now);
        if is_due {
            self.burst = None;
            self.retry_at = None;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the milliseconds at which an instant command runs, with changes at these.
    fn runs(changes: &[u64]) -> Vec<u64> {
        let mut schedule = Schedule::new();
        let start = Instant::now();
        let mut runs = Vec::new();
        for millis in 0..5000 {
            let now = start + Duration::from_millis(millis);
            if changes.contains(&millis) {
                schedule.add_change(now);
            }
            if schedule.take_due_run(now) {
                runs.push(millis);
            }
        }
        runs
    }

    #[test]
    fn burst_causes_one_run() {
        assert_eq!(runs(&[0, 50, 120, 2000]), [220, 2100]);
    }

    #[test]
    fn steady_changes_do_not_starve_the_command() {
        let changes: Vec<_> = (0..=2500).step_by(50).collect();
        assert_eq!(runs(&changes), [1000, 2050, 2600]);
    }

    #[test]
    fn changes_during_a_run_are_gathered_after_it() {
        let mut schedule = Schedule::new();
        let start = Instant::now();
        schedule.restart_burst(start);
        assert_eq!(schedule.next_run(), None);

        let end = start + 2 * MAX_DELAY;
        schedule.add_change(start);
        schedule.restart_burst(end);
        assert_eq!(schedule.next_run(), Some(end + QUIET_TIME));
    }

    #[test]
    fn pause_grows_up_to_its_maximum_until_a_success() {
        let mut schedule = Schedule::new();
        let now = Instant::now();
        let pauses: Vec<_> = (0..7).map(|_| schedule.add_failure(now).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(schedule.next_run(), Some(now + MAX_PAUSE));

        schedule.add_change(now);
        assert!(schedule.take_due_run(now + QUIET_TIME));
        schedule.add_success();
        assert_eq!(schedule.next_run(), None);
        assert_eq!(schedule.add_failure(now), MIN_PAUSE);
    }
}
