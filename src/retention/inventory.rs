//! What a plan is made from: the settings, the files, and the free space. Sizes are in bytes.

use std::ops::Range;
use std::time::Duration;

use etcd_log::{Index, LogFile, LogTime, RaftIndex, Retain, WalOptions};
use serde::{Deserialize, Serialize};

/// What the operator has set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// An explicit `--retain`. Unlike the default, it does not give way to a small disk.
    pub retain: Option<Retain>,
    /// The size of a segment.
    pub segment_bytes: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { retain: None, segment_bytes: WalOptions::SEGMENT_BYTES.into() }
    }
}

impl Settings {
    /// Returns the retention in force.
    pub fn policy(&self) -> Retain {
        self.retain.unwrap_or(Retain::DEFAULT)
    }
}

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
    pub(super) fn without_overhang(self) -> Self {
        let log_after = self.log_after.saturating_sub(self.overhang);
        let sealed_after = self.sealed_after.saturating_sub(self.overhang);
        Self { log_after, sealed_after, overhang: 0, ..self }
    }

    /// Returns the time from this point to a later one.
    pub(super) fn age(&self, now: LogTime) -> Duration {
        Duration::from_nanos(now.0.saturating_sub(self.time.0))
    }

    /// Returns the size of the log from this point to a later one.
    pub(super) fn distance(&self, later: &Self) -> u64 {
        self.log_after.saturating_sub(later.log_after)
    }
}

/// Sets the size of the log after each point. Files count whole, since they can only be deleted whole.
pub fn add_lengths(points: &mut [Point], files: &[LogFile]) {
    let mut files = files.iter().rev().peekable();
    let (mut all, mut sealed, mut oldest) = (0, 0, None);
    for point in points.iter_mut().rev() {
        while let Some(file) = files.next_if(|file| file.entries.end > point.entry) {
            all += file.bytes;
            sealed += if file.sealed.is_some() { file.bytes } else { 0 };
            oldest = Some(file);
        }
        (point.log_after, point.sealed_after) = (all, sealed);
        point.overhang = oldest.filter(|file| file.sealed.is_some()).map_or(0, |file| {
            let Range { start, end } = file.entries;
            file.bytes * point.entry.0.saturating_sub(start.0) / (end.0 - start.0).max(1)
        });
    }
}

/// A sealed file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPart {
    /// Its entries.
    pub entries: Range<RaftIndex>,
    /// Its size.
    pub bytes: u64,
    /// How long ago this machine wrote it. Only a retention by age needs this.
    pub age: Duration,
}

/// The file system of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The used and the free space.
    pub total: u64,
    /// The free space, if there were no ballast.
    pub free: u64,
    /// Below this free space, writes are refused.
    pub reserve: u64,
    /// The size that the ballast must have.
    pub ballast: u64,
}

/// What an erasure cannot redact, and therefore has to go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unerasable {
    /// Checkpoints from which the log cannot be replayed, each by the first entry after it.
    pub checkpoints: Vec<RaftIndex>,
    /// The last entry of the log that precedes all checkpoints.
    pub log_upto: Option<RaftIndex>,
}

/// What one plan passes on to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The largest size that the directory was allowed to reach. It outlasts the process.
    pub granted: Option<u64>,
    /// The entry before which history was deleted on purpose, and is not fetched again.
    pub deleted_before: RaftIndex,
    /// The size of the event store before a part of it had to go.
    pub events_bytes: u64,
    /// The checkpoints up to this entry stay: the log before it is incomplete, or mixed.
    pub pinned: Option<RaftIndex>,
    /// Whether the sealed files have left the margin of an explicit size free at some time since the start.
    pub has_margin: bool,
}

/// What a machine has.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// The first entry that is not deleted.
    pub first: RaftIndex,
    /// The sealed files, oldest first.
    pub sealed: Vec<LogPart>,
    /// The entries that are missing before a checkpoint from the leader.
    pub missing: Option<Range<RaftIndex>>,
    /// The entries of the newest sealed file that is damaged.
    pub damaged: Option<Range<RaftIndex>>,
    /// The points that lead into the log, oldest first. The first one is the base.
    pub points: Vec<Point>,
    /// The checkpoints that are damaged or end before the log, each by the first entry after it.
    pub useless: Vec<RaftIndex>,
    /// What an erasure has left.
    pub unerasable: Unerasable,
    /// Whether redacted entries may precede original ones.
    pub is_mixed: bool,
    /// The last command in the continuous backup, if there is one.
    pub backed_up: Option<Index>,
    /// The current logged time.
    pub now: LogTime,
    /// The size of the keys and values.
    pub data_bytes: u64,
    /// The usual amount of log between two checkpoints.
    pub distance: u64,
    /// The size of all segments.
    pub segment_bytes: u64,
    /// The size of the event store.
    pub events_bytes: u64,
    /// The size of further event files, which go once there is space to copy some of their values.
    pub expiring_bytes: u64,
    /// The size of files that are about to go, or to become a checkpoint.
    pub passing_bytes: u64,
    /// The file system; `None` if its size is unknown.
    pub volume: Option<Volume>,
    /// Whether writes are refused for lack of space.
    pub is_low: bool,
    /// What the last plan has passed on.
    pub memory: Memory,
}

impl Inventory {
    pub(super) fn sealed_bytes(&self) -> u64 {
        self.sealed.iter().map(|file| file.bytes).sum()
    }

    pub(super) fn base(&self) -> Point {
        self.points.first().copied().unwrap_or_default()
    }

    pub(super) fn newest(&self) -> Point {
        self.points.last().copied().unwrap_or_default()
    }
}
