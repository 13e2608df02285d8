//! The pace of an erasure: full speed on an idle machine, and a small share of a core beside writes.

use std::time::{Duration, Instant};
use std::{fmt, thread};

use etcd_base::util::pacer::Pacer;
use etcd_log::LogId;

use super::EraseError;

/// How many times as long as the work a pause is.
const PAUSE_FACTOR: u32 = 11;

/// The longest pause, and the interval at which it checks for a shutdown.
const MAX_PAUSE: Duration = Duration::from_secs(5);
const STEP: Duration = Duration::from_millis(50);

/// Pauses a thread between pieces of its work.
pub struct Pace {
    last_entry: Box<dyn Fn() -> Option<LogId> + Send>,
    must_stop: Box<dyn Fn() -> bool + Send>,
    pacer: Pacer,
    /// The last entry when the current piece of work has begun.
    entry_before: Option<LogId>,
}

impl Pace {
    /// Returns the pace beside the writes to a log.
    pub fn new(
        last_entry: impl Fn() -> Option<LogId> + Send + 'static,
        must_stop: impl Fn() -> bool + Send + 'static,
    ) -> Self {
        Self {
            pacer: Pacer::new(PAUSE_FACTOR, Instant::now().into()),
            entry_before: last_entry(),
            last_entry: Box::new(last_entry),
            must_stop: Box::new(must_stop),
        }
    }

    /// Pauses if the log was written during the last piece of work.
    ///
    /// # Errors
    ///
    /// If the machine is shutting down.
    pub fn pause(&mut self) -> Result<(), EraseError> {
        let Some(pause) = self.pacer.pause_if_due(Instant::now().into()) else { return Ok(()) };
        if (self.last_entry)() != self.entry_before {
            let until = Instant::now() + pause.min(MAX_PAUSE);
            while Instant::now() < until && !(self.must_stop)() {
                thread::sleep(until.saturating_duration_since(Instant::now()).min(STEP));
            }
        }
        self.pacer.resume(Instant::now().into());
        self.entry_before = (self.last_entry)();
        self.check()
    }

    /// Fails if the work has to stop.
    pub fn check(&self) -> Result<(), EraseError> {
        if (self.must_stop)() { Err(EraseError::Stopped) } else { Ok(()) }
    }
}

impl fmt::Debug for Pace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pace").finish_non_exhaustive()
    }
}
