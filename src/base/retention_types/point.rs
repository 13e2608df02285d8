//! The points at which a history can begin, and those that a machine offers to the others. Sizes are in bytes.

use std::ops::Range;
use std::time::Duration;

use etcd_log::{Index, LogTime, RaftIndex};
use serde::{Deserialize, Serialize};

/// Where a replay can start: at a checkpoint, or before the first entry of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Point {
    /// The first entry after it.
    pub entry: RaftIndex,
    /// The last command before it.
    pub index: Index,
    /// Its logged time.
    pub time: LogTime,
    /// The size of its checkpoint.
    pub bytes: u64,
    /// The size of the log files with later entries.
    pub log_after: u64,
    /// How much of that is sealed.
    pub sealed_after: u64,
    /// How much of that precedes the point, in the sealed file that contains it; estimated from its entries.
    pub overhang: u64,
}

impl Point {
    /// Returns this point as it is on a machine that fetches only the entries after it.
    pub fn without_overhang(self) -> Self {
        let log_after = self.log_after.saturating_sub(self.overhang);
        let sealed_after = self.sealed_after.saturating_sub(self.overhang);
        Self { log_after, sealed_after, overhang: 0, ..self }
    }

    /// Returns the time from this point to a later one.
    pub fn age(&self, now: LogTime) -> Duration {
        Duration::from_nanos(now.0.saturating_sub(self.time.0))
    }

    /// Returns the size of the log from this point to a later one.
    pub fn distance(&self, later: &Self) -> u64 {
        self.log_after.saturating_sub(later.log_after)
    }
}

/// What a machine can send of its history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Offer {
    /// The entries that it has applied, and that are intact.
    pub entries: Range<RaftIndex>,
    /// The last command before them.
    pub before: Index,
    /// The points among them, oldest first.
    pub points: Vec<Point>,
}
