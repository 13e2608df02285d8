//! When all keys are compared with the source: daily, and whenever the recording has resumed.

use std::time::Duration;

use etcd_cluster::reads_and_writes::View;

const INTERVAL: Duration = Duration::from_hours(24);

/// What decides about the next comparison.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// Whether one is due, however recent the last one is.
    is_requested: bool,
    /// The keys from which the recording has resumed, until their comparison begins.
    resumed_from: Option<View>,
    /// Whether one is running, or the pause after it.
    is_busy: bool,
}

/// The keys that a comparison reads.
#[derive(Debug)]
pub(super) enum Due {
    Current,
    Resumed(Box<View>),
}

impl Schedule {
    /// Notes that the recording resumes from these keys. They are compared if that can begin at once: later changes
    /// may hide a difference.
    pub(super) fn resumed(&mut self, from: Option<View>) {
        self.is_requested = true;
        if !self.is_busy && self.resumed_from.is_none() {
            self.resumed_from = from;
        }
    }

    /// Notes the end of a listing, after which the keys are equal.
    pub(super) fn listed(&mut self) {
        self.is_requested = false;
    }

    /// Begins the comparison that is due, if the last one has this age. The current keys must be those of a recent
    /// revision, since an old one may be compacted.
    pub(super) fn begin(&mut self, age: Option<Duration>, is_recent: bool) -> Option<Due> {
        let is_due = is_recent && (self.is_requested || age.is_some_and(|age| age >= INTERVAL));
        let resumed = self.resumed_from.take().map(|view| Due::Resumed(Box::new(view)));
        let due = resumed.or(is_due.then_some(Due::Current))?;
        (self.is_busy, self.is_requested) = (true, false);
        Some(due)
    }

    /// Ends a comparison and its pause. One that has failed is due again.
    pub(super) fn end(&mut self, has_failed: bool) {
        self.is_requested |= has_failed;
        self.is_busy = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_due(schedule: &mut Schedule, hours: u64, is_recent: bool) -> bool {
        schedule.begin(Some(Duration::from_hours(hours)), is_recent).is_some()
    }

    #[test]
    fn comparison_is_daily_and_waits_for_recent_keys() {
        let schedule = &mut Schedule::default();
        assert!(!is_due(schedule, 23, true) && !is_due(schedule, 24, false));
        assert!(is_due(schedule, 24, true));
    }

    #[test]
    fn resumption_is_compared_until_that_succeeds_or_keys_are_listed() {
        let schedule = &mut Schedule::default();
        schedule.resumed(None);
        for has_failed in [true, false] {
            assert!(is_due(schedule, 0, true));
            schedule.end(has_failed);
        }
        assert!(!is_due(schedule, 0, true));
        schedule.resumed(None);
        schedule.listed();
        assert!(!is_due(schedule, 0, true));
    }
}
