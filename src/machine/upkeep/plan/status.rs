//! The status that follows from a plan: where the history begins, and why.

use std::time::Duration;

use bytesize::ByteSize;
use chrono::DateTime;
use etcd_base::retention_types::{HistoryLimit, HistoryStatus, Point, retain_text};
use etcd_log::{RaftIndex, Retain};

use super::planner::Planner;

impl Planner<'_> {
    pub(super) fn status(&self) -> HistoryStatus {
        let base = self.readable_base();
        let nanos = i64::try_from(base.time.0).ok().filter(|nanos| *nanos > 0);
        HistoryStatus {
            oldest_index: base.index.next(),
            oldest_time: nanos.map(DateTime::from_timestamp_nanos),
            limit: self.limit(),
            retain: retain_text(self.settings.policy()),
            shortfall: self.settings.retain.and_then(|retain| self.shortfall(retain)),
        }
    }

    /// Returns the oldest point after which no entry is missing.
    fn readable_base(&self) -> Point {
        let has = self.has;
        let first = has.missing.as_ref().map_or(has.first, |missing| missing.end);
        has.points.iter().find(|point| point.entry >= first).copied().unwrap_or_default()
    }

    fn limit(&self) -> HistoryLimit {
        if self.has.missing.is_some() {
            HistoryLimit::Fetching
        } else if self.shorten().is_some_and(|step| self.is_held(&step)) {
            HistoryLimit::Backup
        } else if self.has.first == RaftIndex(0) {
            HistoryLimit::None
        } else if self.is_limited_by_disk() {
            HistoryLimit::Disk
        } else if self.has_reached_retention() {
            HistoryLimit::Retain
        } else {
            HistoryLimit::Unavailable
        }
    }

    fn is_limited_by_disk(&self) -> bool {
        let retention_wants_more = match self.settings.policy() {
            Retain::Bytes(max) => self.need_of(max) > self.allowed(),
            Retain::Age(_) | Retain::Forever => !self.has_reached_retention(),
        };
        // A restart forgets what was deleted. Up to half of the history goes at once, so the size still tells.
        let has_met_the_limit =
            self.has.carryover.deleted.is_some() || self.space.need > self.allowed() / 2;
        retention_wants_more && has_met_the_limit
    }

    fn has_reached_retention(&self) -> bool {
        let base = self.has.base();
        match self.settings.policy() {
            // History goes from landmark to landmark, which may leave only a third of the size.
            Retain::Bytes(max) => base.log_after >= max / 3,
            Retain::Age(age) => base.age(self.has.now) >= age,
            Retain::Forever => false,
        }
    }

    /// Returns a warning if the disk will be too small for a retention.
    fn shortfall(&self, retain: Retain) -> Option<String> {
        let sealed = self.has.base().sealed_after;
        let expected_sealed = match retain {
            Retain::Bytes(max) => max,
            Retain::Age(age) => self.sealed_at_age(age),
            // No disk holds that, so the warning comes a quarter before the end.
            Retain::Forever => sealed + sealed / 4,
        };
        let need = self.need_of(expected_sealed);
        // The need is only an estimate, so an eighth stays as a margin.
        let room = self.space.ceiling / 8 * 7;
        if need <= room {
            return None;
        }
        Some(format!(
            "--retain {} needs about {} of disk and has {}, so writes will be refused; enlarge the volume, or lower or remove --retain",
            retain_text(retain),
            ByteSize(need),
            ByteSize(room)
        ))
    }

    /// Estimates the size of the sealed files once the history is so old, from their growth so far.
    fn sealed_at_age(&self, age: Duration) -> u64 {
        let base = self.has.base();
        let reached = base.age(self.has.now);
        // The first hours, with their imports, say little about a month.
        if reached < age / 30 || reached >= age {
            return base.sealed_after;
        }
        let percent = age.as_secs().saturating_mul(100) / reached.as_secs().max(1);
        base.sealed_after / 100 * percent
    }

    /// Estimates the size of a directory with so much sealed log.
    fn need_of(&self, sealed: u64) -> u64 {
        let landmarks = sealed / 8;
        self.space.need_of_data() + self.space.with_events(sealed) + landmarks
    }
}
