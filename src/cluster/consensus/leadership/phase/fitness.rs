//! Fitness: a machine that would be a poor leader leaves the first attempts to the others.
//!
//! | this machine | takes over | campaigns |
//! |---|---|---|
//! | is fit | yes | after its timeout |
//! | has a disk that is nearly full | no | once every other machine has had a timeout |
//! | is stopping, has failed as the leader, has a slow disk or a wrong clock | no | after three timeouts without a leader |
//!
//! It does campaign in the end, because its log may be the only one that can win.

use std::time::Duration;

use tokio::time::Instant;

use super::facts::Facts;
use super::messages::Objection;

/// How long a machine is unfit after its disk or network has failed it as the leader.
pub(super) const AFTER_FAULT: Duration = Duration::from_secs(10);

/// How long a machine is unfit that is about to stop: longer than any stop.
pub(super) const WHILE_STOPPING: Duration = Duration::from_mins(1);

/// What the facts do not say about the fitness of this machine.
#[derive(Debug, Default)]
pub(super) struct Fitness {
    unfit_until: Option<Instant>,
}

impl Fitness {
    /// Makes this machine unfit for at least this time.
    pub(super) fn cool_down(&mut self, time: Duration, facts: &Facts) {
        self.unfit_until = self.unfit_until.max(Some(facts.now + time));
    }

    /// Checks that this machine may replace a leader that is in office.
    pub(super) fn check_successor(&self, facts: &Facts) -> Result<(), Objection> {
        if facts.is_disk_low {
            Err(Objection::DiskLow)
        } else if !self.is_fit(facts) {
            Err(Objection::Unfit)
        } else {
            Ok(())
        }
    }

    /// Returns for how long there must have been no leader before this machine campaigns.
    pub(super) fn head_start_of_others(&self, facts: &Facts) -> Duration {
        if !self.is_fit(facts) {
            facts.max_timeout() * 3
        } else if facts.is_disk_low && !facts.is_alone() {
            facts.max_timeout() + facts.min_timeout()
        } else {
            Duration::ZERO
        }
    }

    fn is_fit(&self, facts: &Facts) -> bool {
        // Its vote would be written after the slow write, for an election that is over by then.
        let is_stalled = facts.disk_stall >= facts.min_timeout();
        let is_cooling_down = self.unfit_until > Some(facts.now);
        !(is_stalled || is_cooling_down || facts.stays_out || facts.has_wrong_clock())
    }
}
