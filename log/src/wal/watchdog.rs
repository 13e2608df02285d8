//! The watchdog: detects slow and hanging writes.
//!
//! A disk may hang, and okaywal waits forever if an fsync fails on a thread of its own. In both
//! cases no write can be acknowledged, so the process must end.
//!
//! Only the time in which the watchdog runs counts. A write cannot finish while the process is paused.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::error::LogError;
use crate::files::IoError;
use crate::notice::{Notice, OnFatal, OnNotice};

/// The maximum duration of a write. Any working disk is faster.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The duration from which on a write is reported as slow.
const STALL: Duration = Duration::from_secs(1);

/// The duration from which on the disk is considered hanging.
const HANGS: Duration = Duration::from_secs(3);

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(250);

/// The longest time that one check counts. If it is later than that, the process was paused.
const MAX_STEP: Duration = INTERVAL.saturating_mul(2);

/// The number of checks without a write after which the thread sleeps until the next one begins.
const IDLE_CHECKS: u32 = 4;

// A slow write must be reported before the log stops because of it.
const _: () = assert!(MAX_STEP.as_millis() < STALL.as_millis());
const _: () = assert!(STALL.as_millis() + 2 * INTERVAL.as_millis() < TIMEOUT.as_millis());

/// Watches the writer. Its thread ends when this is dropped.
pub(crate) struct Watchdog {
    writing: Arc<Mutex<Writing>>,
    is_hanging: Arc<AtomicBool>,
    thread: Thread,
}

/// What the writer does.
#[derive(Debug, Default)]
struct Writing {
    /// The start of the current write.
    begun: Option<Instant>,
    /// Whether the thread sleeps until the next write.
    is_asleep: bool,
    /// Whether the writer has ended.
    is_closed: bool,
}

/// Measures the current write, from check to check.
#[derive(Debug, Default)]
struct Stopwatch {
    /// The start of the write that was seen last.
    begun: Option<Instant>,
    checked: Option<Instant>,
    took: Duration,
}

impl Stopwatch {
    /// Notes a check. Returns for how long the write with this start has lasted, without pauses.
    fn check(&mut self, begun: Option<Instant>, now: Instant) -> Duration {
        if begun != self.begun {
            *self = Self { begun, checked: begun, took: Duration::ZERO };
        }
        if let Some(checked) = &mut self.checked {
            self.took += now.saturating_duration_since(*checked).min(MAX_STEP);
            *checked = now;
        }
        self.took
    }
}

impl Watchdog {
    /// Starts the thread. It calls `on_notice` for a slow write, and `on_fatal` when a write
    /// exceeds the maximum duration.
    pub(crate) fn start(
        dir: PathBuf,
        on_fatal: OnFatal,
        on_notice: OnNotice,
    ) -> Result<Self, IoError> {
        let (writing, is_hanging) = <(Arc<_>, Arc<AtomicBool>)>::default();
        let (watched, hanging) = (Arc::clone(&writing), Arc::clone(&is_hanging));
        let failed = IoError::at("start a watchdog for", &dir);
        let thread = thread::Builder::new().name("log-watchdog".to_owned());
        let spawned = thread
            .spawn(move || watch(&watched, &hanging, &dir, &on_fatal, &on_notice))
            .map_err(failed)?;
        Ok(Self { writing, is_hanging, thread: spawned.thread().clone() })
    }

    /// Returns the flag that is set while the disk is considered hanging.
    pub(crate) fn is_hanging(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.is_hanging)
    }

    /// Records the start of a write.
    pub(crate) fn begin(&self) {
        let mut writing = lock(&self.writing);
        writing.begun = Some(Instant::now());
        if std::mem::take(&mut writing.is_asleep) {
            self.thread.unpark();
        }
    }

    /// Records the end of the write.
    pub(crate) fn end(&self) {
        lock(&self.writing).begun = None;
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        lock(&self.writing).is_closed = true;
        self.thread.unpark();
    }
}

fn lock(writing: &Mutex<Writing>) -> MutexGuard<'_, Writing> {
    writing.lock().unwrap_or_else(PoisonError::into_inner)
}

fn watch(
    watched: &Mutex<Writing>,
    is_hanging: &AtomicBool,
    dir: &Path,
    on_fatal: &OnFatal,
    on_notice: &OnNotice,
) {
    let (mut reported, mut count, mut idle_checks) = (None, 0, 0);
    let mut stopwatch = Stopwatch::default();
    loop {
        let (begun, is_asleep) = {
            let mut writing = lock(watched);
            if writing.is_closed {
                return;
            }
            idle_checks = if writing.begun.is_none() { idle_checks + 1 } else { 0 };
            writing.is_asleep = idle_checks >= IDLE_CHECKS;
            (writing.begun, writing.is_asleep)
        };
        let took = stopwatch.check(begun, Instant::now());
        if took > TIMEOUT {
            let (dir, seconds) = (dir.to_owned(), TIMEOUT.as_secs());
            return on_fatal(LogError::Stalled { dir, seconds });
        }
        is_hanging.store(took > HANGS, Ordering::Relaxed);
        if took > STALL && reported != begun {
            count += 1;
            reported = begun;
            on_notice(Notice::Stalled { took, count });
        }
        if is_asleep {
            thread::park();
            idle_checks = 0;
        } else {
            thread::sleep(INTERVAL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn pause_is_no_stall_and_hides_none() {
        let mut stopwatch = Stopwatch::default();
        let begun = Instant::now();
        let continued = begun + 2 * TIMEOUT;
        assert_eq!(stopwatch.check(Some(begun), continued), MAX_STEP);

        // The write hangs while the process runs.
        let mut now = continued;
        while now < continued + TIMEOUT {
            now += INTERVAL;
            assert_eq!(stopwatch.check(Some(begun), now), MAX_STEP + (now - continued));
        }

        // The next write starts from zero.
        assert_eq!(stopwatch.check(Some(now), now + INTERVAL), INTERVAL);
        assert_eq!(stopwatch.check(None, now + TIMEOUT), Duration::ZERO);
    }

    #[test]
    fn slow_writes_are_reported_once_and_counted() {
        let (sender, reported) = mpsc::channel();
        let on_notice: OnNotice = Arc::new(move |notice| sender.send(notice).unwrap());
        let on_fatal: OnFatal = Arc::new(|error| panic!("{error}"));
        let watchdog = Watchdog::start(PathBuf::from("wal"), on_fatal, on_notice).unwrap();
        for expected in 1..=2 {
            watchdog.begin();
            let notice = reported.recv_timeout(Duration::from_mins(1)).unwrap();
            let Notice::Stalled { took, count } = notice else { panic!("{notice:?}") };
            assert_eq!(count, expected);
            assert!(took > STALL, "{took:?}");
            // The same write is not reported again.
            assert!(reported.recv_timeout(2 * INTERVAL).is_err());
            let is_hanging = watchdog.is_hanging();
            let becomes = |expected: bool| {
                let mut looks = (0..240).map(|_| thread::sleep(INTERVAL));
                assert!(looks.any(|()| is_hanging.load(Ordering::Relaxed) == expected));
            };
            becomes(true);
            watchdog.end();
            becomes(false);
        }
    }
}
