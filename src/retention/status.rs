//! How far back a machine can read, and why not further.

use bytesize::ByteSize;
use chrono::{DateTime, Utc};
use etcd_log::{Index, RaftIndex, Retain};
use serde::{Deserialize, Serialize};

use super::plan::Planner;

/// The history of a machine, for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryStatus {
    /// The oldest command that can be read.
    pub oldest_index: Index,
    /// The time from which on all changes can be read; `None` before the first command.
    pub oldest_time: Option<DateTime<Utc>>,
    /// Why the history begins there.
    pub limit: HistoryLimit,
    /// The retention in force, as `--retain` takes it.
    pub retain: String,
    /// Says that an explicit `--retain` does not fit the disk, with the remedy.
    pub shortfall: Option<String>,
}

/// Why a history is not longer, or not shorter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HistoryLimit {
    /// It is complete.
    #[default]
    None,
    /// The retention, explicit or not.
    Retain,
    /// The size of the volume.
    Disk,
    /// It would be shorter, but the backup lacks its oldest part.
    Backup,
    /// Older history is being fetched.
    Fetching,
    /// No other machine has sent older history. Also stands for a reason of a later version.
    #[serde(other)]
    Unavailable,
}

/// Returns a retention as `--retain` takes it.
pub fn retain_text(retain: Retain) -> String {
    match retain {
        Retain::Forever => "forever".to_owned(),
        Retain::Bytes(bytes) => {
            let binary = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
            let decimal = [(1_000_000_000, "GB"), (1_000_000, "MB"), (1000, "kB")];
            let units = binary
                .into_iter()
                .chain(decimal)
                .filter(|(size, _)| bytes % size == 0 && bytes > 0);
            let (size, unit) = units.max().unwrap_or((1, "B"));
            format!("{}{unit}", bytes / size)
        }
        Retain::Age(age) => match age.as_secs() / 3600 {
            hours if hours % 24 == 0 => format!("{}d", hours / 24),
            hours => format!("{hours}h"),
        },
    }
}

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
        let has_deleted = has.memory.deleted_before > RaftIndex(0);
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
        space.fixed + 4 * space.checkpoint + space.with_events(sealed) + sealed / 8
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
        let (need, room) = (self.need_of(sealed), self.space.ceiling / 8 * 7);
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
