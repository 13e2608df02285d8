//! The pace of a checkpoint that is written while clients write.
//!
//! At full speed, it takes a core and the whole disk for seconds, on all machines at once, and every sync of the log
//! waits behind it. So it pauses for as long as it is well ahead of the log. That bounds what the pauses add
//! to the replay of a start. They end if other work waits for the checkpoint, or memory or disk space is short.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The size of the items between two pauses.
const STEP_BYTES: u64 = 256 << 10;

/// With this pause, a checkpoint writes at most 25 MiB of small items a second.
const PAUSE: Duration = Duration::from_millis(10);

/// A checkpoint pauses only if it has written so many times what the log has grown by.
const LEAD: u64 = 4;

/// After so many steps without a write, no client is left to make way for.
const QUIET_STEPS: u32 = 8;

/// The size of all applied batches. Clones share it.
pub(super) type LoggedBytes = Arc<AtomicU64>;

/// The pace of one checkpoint. The default never pauses.
#[derive(Default)]
pub(super) struct Pace {
    logged: LoggedBytes,
    logged_at_start: u64,
    logged_at_last_step: u64,
    /// What is left of [`QUIET_STEPS`].
    steps_until_quiet: u32,
    written: u64,
    must_hurry: Option<Box<dyn Fn() -> bool + Send>>,
}

impl Pace {
    pub(super) fn beside(
        logged: LoggedBytes,
        must_hurry: impl Fn() -> bool + Send + 'static,
    ) -> Self {
        let now = logged.load(Ordering::Relaxed);
        Self {
            logged,
            logged_at_start: now,
            logged_at_last_step: now,
            must_hurry: Some(Box::new(must_hurry)),
            ..Self::default()
        }
    }

    /// Returns whether clients come first, since no other work has asked for this checkpoint.
    pub(super) fn gives_way(&self) -> bool {
        self.must_hurry.is_some()
    }

    /// Counts a written item, and blocks if a pause is due.
    pub(super) fn after_item(&mut self, bytes: usize) {
        if self.is_pause_due(bytes as u64) {
            std::thread::sleep(PAUSE);
        }
    }

    fn is_pause_due(&mut self, bytes: u64) -> bool {
        let step = self.written / STEP_BYTES;
        self.written += bytes;
        if self.written / STEP_BYTES == step {
            return false;
        }
        let logged = self.logged.load(Ordering::Relaxed);
        let has_grown = logged > self.logged_at_last_step;
        self.logged_at_last_step = logged;
        self.steps_until_quiet =
            if has_grown { QUIET_STEPS } else { self.steps_until_quiet.saturating_sub(1) };
        self.steps_until_quiet > 0
            && self.written >= LEAD * (logged - self.logged_at_start)
            && self.must_hurry.as_ref().is_some_and(|must_hurry| !must_hurry())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the pauses of a hundred steps, during the first of which the log grows by these sizes.
    fn pauses(growth: &[u64], must_hurry: bool) -> usize {
        let logged = Arc::new(AtomicU64::new(1 << 40));
        let mut pace = Pace::beside(Arc::clone(&logged), move || must_hurry);
        let pauses_after = |step: &usize| {
            logged.fetch_add(growth.get(*step).copied().unwrap_or(0), Ordering::Relaxed);
            pace.is_pause_due(STEP_BYTES)
        };
        (0..100).filter(pauses_after).count()
    }

    #[test]
    fn checkpoint_pauses_only_while_clients_write_and_it_is_ahead_of_them() {
        assert_eq!(pauses(&[], false), 0);
        assert_eq!(pauses(&[STEP_BYTES / 4; 100], false), 100);
        assert_eq!(pauses(&[STEP_BYTES / 3; 100], false), 0);
        assert_eq!(pauses(&[1; 100], true), 0);
        assert_eq!(pauses(&[1], false), QUIET_STEPS as usize, "as when the machine stops");
    }
}
