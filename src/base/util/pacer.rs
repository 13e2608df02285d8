//! The pacer, which limits background work to a share of the time.
//!
//! ```text
//! factor 3     work ── pause ── pause ── pause ── work ── …
//! ```
//!
//! It only computes pauses. Each user reads its own clock, decides whether it has to yield at all, and waits in a way
//! that it can cancel.

use std::time::Duration;

use tokio::time::Instant;

/// The minimum work between two pauses of a single worker.
const TIME_SLICE: Duration = Duration::from_millis(10);

/// Computes the pauses that follow work.
#[derive(Debug)]
pub struct Pacer {
    /// How many times as long as the work a pause is.
    pause_factor: u32,
    /// When the last pause ends, or has ended.
    resumes_at: Instant,
}

impl Pacer {
    /// Returns a pacer for work that begins now.
    pub fn new(pause_factor: u32, now: Instant) -> Self {
        Self { pause_factor, resumes_at: now }
    }

    /// Returns the pause after some work. It includes the rest of earlier pauses, so that several workers can
    /// share one pacer.
    pub fn pause_after(&mut self, work: Duration, now: Instant) -> Duration {
        self.resumes_at = self.resumes_at.max(now) + work * self.pause_factor;
        self.resumes_at - now
    }

    /// Returns the pause of a single worker that has worked since its last one; `None` within its time slice.
    pub fn pause_if_due(&mut self, now: Instant) -> Option<Duration> {
        let work = now.saturating_duration_since(self.resumes_at);
        if work < TIME_SLICE {
            return None;
        }
        Some(self.pause_after(work, now))
    }

    /// Begins the next time slice of a single worker, whether its pause was skipped, cut short or overslept.
    pub fn resume(&mut self, now: Instant) {
        self.resumes_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn single_worker_pauses_in_proportion_after_each_time_slice() {
        let start = Instant::now();
        let mut pacer = Pacer::new(11, start);
        assert_eq!(pacer.pause_if_due(start + MS * 9), None);
        assert_eq!(pacer.pause_if_due(start + MS * 20), Some(MS * 220));

        pacer.resume(start + MS * 20);
        assert_eq!(pacer.pause_if_due(start + MS * 30), Some(MS * 110), "no skipped pause is owed");

        pacer.resume(start + MS * 500);
        assert_eq!(pacer.pause_if_due(start + MS * 509), None, "oversleeping is not work");
    }
}
