//! The time from which the age of history is counted. A wrong clock must neither delete history, nor keep it for ever.
//!
//! It counts on from the last logged time before the start. It follows a clock that is further ahead only once
//! the whole age has really passed: by then, all that preceded the jump is too old anyway.
//!
//! So a jump counts once the machine has run for one to two times the age. It also counts after a restart, if both
//! the clock and the logged time have the later time by then.

use std::time::Duration;

use etcd_log::LogTime;
use tokio::time::Instant;

/// Delays the jumps of a clock by an age.
#[derive(Debug)]
pub struct AgeClock {
    age: Duration,
    trusted: Reading,
    /// What will be trusted next.
    pending: Option<Reading>,
}

#[derive(Clone, Copy, Debug)]
struct Reading(LogTime, Instant);

impl Reading {
    fn of(time: LogTime) -> Self {
        Self(time, Instant::now())
    }

    /// Returns what a clock without jumps would show by now.
    fn continued(self) -> LogTime {
        let Self(LogTime(then), since) = self;
        LogTime(then.saturating_add(since.elapsed().as_nanos().try_into().unwrap_or(u64::MAX)))
    }
}

impl AgeClock {
    /// Begins at a time that has certainly been reached.
    pub fn new(age: Duration, reached: LogTime) -> Self {
        Self { age, trusted: Reading::of(reached), pending: None }
    }

    /// Returns how much of the time that a clock shows can be trusted.
    pub fn trusted(&mut self, shown: LogTime) -> LogTime {
        if let Some(aged) = self.pending.take_if(|it| it.1.elapsed() >= self.age) {
            self.trusted = Reading::of(aged.continued().min(shown).max(self.trusted.continued()));
        }
        self.pending.get_or_insert_with(|| Reading::of(shown));
        shown.min(self.trusted.continued())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::timeout;

    /// Reads a clock once a second, with an age of two seconds.
    async fn trusted(reached: u64, shown: [u64; 5]) -> Vec<u64> {
        let time = |seconds| LogTime(0).plus_seconds(seconds);
        let (mut clock, mut all) =
            (AgeClock::new(Duration::from_secs(2), time(reached)), Vec::new());
        for seconds in shown {
            all.push(clock.trusted(time(seconds)).0 / time(1).0);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        all
    }

    #[tokio::test(start_paused = true)]
    async fn jump_counts_once_it_has_lasted_for_the_age() {
        timeout::begin();
        assert_eq!(trusted(50, [90, 91, 92, 93, 94]).await, [50, 51, 92, 93, 94]);
        assert_eq!(trusted(50, [50, 91, 92, 93, 94]).await, [50, 51, 52, 53, 94]);
        assert_eq!(trusted(50, [90, 51, 52, 93, 94]).await, [50, 51, 52, 53, 54]);
    }

    #[tokio::test(start_paused = true)]
    async fn clock_that_starts_behind_delays_deletion_only_for_a_while() {
        timeout::begin();
        assert_eq!(trusted(0, [0, 51, 52, 53, 54]).await, [0, 1, 2, 3, 54]);
    }
}
