//! The status that follows from a plan: where the history begins, and why.

use bytesize::ByteSize;
use chrono::DateTime;
use etcd_log::{RaftIndex, Retain};

use super::planner::Planner;
use crate::retention::{HistoryLimit, HistoryStatus, retain_text};

impl Planner<'_> {
    pub(super) fn status(&self) -> HistoryStatus {
        let has = self.has;
        let first = has.missing.as_ref().map_or(has.first, |missing| missing.end);
        let base =
            has.points.iter().find(|point| point.entry >= first).copied().unwrap_or_default();
        let nanos = i64::try_from(base.time.0).ok().filter(|nanos| *nanos > 0);
        HistoryStatus {
            oldest_index: base.index.next(),
            oldest_time: nanos.map(DateTime::from_timestamp_nanos),
            limit: self.limit(),
            retain: retain_text(self.settings.policy()),
            shortfall: self.settings.retain.and_then(|retain| self.shortfall(retain)),
        }
    }

    fn limit(&self) -> HistoryLimit {
        let Self { has, space, settings, .. } = self;
        let (is_reached, may_outgrow) = match settings.policy() {
            Retain::Bytes(max) => {
                (has.base().log_after >= max / 3, self.need_of(max) > self.allowed())
            }
            Retain::Age(age) => (has.base().age(has.now) >= age, has.base().age(has.now) < age),
            Retain::Forever => (false, true),
        };
        let has_deleted = has.carryover.deleted.is_some();
        if has.missing.is_some() {
            HistoryLimit::Fetching
        } else if self.shorten().is_some_and(|step| self.is_held(&step)) {
            HistoryLimit::Backup
        } else if has.first == RaftIndex(0) {
            HistoryLimit::None
        } else if may_outgrow && (has_deleted || space.need > self.allowed() / 2) {
            HistoryLimit::Disk
        } else if is_reached {
            HistoryLimit::Retain
        } else {
            HistoryLimit::Unavailable
        }
    }

    /// Estimates the size of a directory with so much sealed log.
    fn need_of(&self, sealed: u64) -> u64 {
        let space = &self.space;
        space.need_of_data() + space.with_events(sealed) + sealed / 8
    }

    fn shortfall(&self, retain: Retain) -> Option<String> {
        let base = self.has.base();
        let sealed = match retain {
            Retain::Bytes(max) => max,
            Retain::Age(age) => {
                // The first hours, with their imports, say little about a month.
                let known = base.age(self.has.now);
                let is_telling = (age / 30..age).contains(&known);
                let percent = if is_telling {
                    age.as_secs().saturating_mul(100) / known.as_secs().max(1)
                } else {
                    100
                };
                base.sealed_after / 100 * percent
            }
            Retain::Forever => base.sealed_after + base.sealed_after / 4,
        };
        let need = self.need_of(sealed);
        let room = self.space.ceiling / 8 * 7;
        (need > room).then(|| {
            format!(
                "--retain {} needs about {} of disk and has {}, so writes will be refused; enlarge the volume, or lower or remove --retain",
                retain_text(retain),
                ByteSize(need),
                ByteSize(room)
            )
        })
    }
}
