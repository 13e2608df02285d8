//! What a plan is made from: the settings, the files, and the free space. Sizes are in bytes.

use std::ops::Range;
use std::time::Duration;

use etcd_base::retention_types::Point;
use etcd_log::{Index, LogFile, LogTime, RaftIndex};
use etcd_storage::directory::disk_space::Volume;
use etcd_storage::erasure_pass::Unerasable;

/// Sets the size of the log after each point. Files count whole, since they can only be deleted whole.
pub(crate) fn add_lengths(points: &mut [Point], files: &[LogFile]) {
    let mut files = files.iter().rev().peekable();
    let mut all = 0;
    let mut sealed = 0;
    let mut containing = None;
    for point in points.iter_mut().rev() {
        while let Some(file) = files.next_if(|file| file.entries.end > point.entry) {
            all += file.bytes;
            sealed += if file.sealed.is_some() { file.bytes } else { 0 };
            containing = Some(file);
        }
        point.log_after = all;
        point.sealed_after = sealed;
        point.overhang = containing.map_or(0, |file| overhang(file, point.entry));
    }
}

/// See [`Point::overhang`].
fn overhang(file: &LogFile, entry: RaftIndex) -> u64 {
    if file.sealed.is_none() {
        return 0;
    }
    let Range { start, end } = file.entries;
    file.bytes * entry.0.saturating_sub(start.0) / (end.0 - start.0).max(1)
}

/// A sealed file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogPart {
    /// Its entries.
    pub entries: Range<RaftIndex>,
    /// Its size.
    pub bytes: u64,
    /// How long ago this machine wrote it. Only a retention by age needs this.
    pub age: Duration,
}

/// What one plan passes on to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Carryover {
    /// The largest size that the directory was allowed to reach. It outlasts the process.
    pub granted: Option<u64>,
    /// What an earlier release has left, until history is deleted for the first time. It outlasts the process, too.
    pub(crate) inheritance: Option<Inheritance>,
    /// The history that was deleted on purpose, and is not fetched again.
    pub deleted: Option<Deleted>,
    /// The size of the event store before a part of it had to go.
    pub(crate) events_bytes: u64,
    /// The checkpoints up to this entry stay: the log before it is incomplete, or mixed.
    pub pinned: Option<RaftIndex>,
    /// Whether the sealed files have left the margin of an explicit size free at some time since the start.
    pub(crate) has_margin: bool,
}

impl Carryover {
    /// Returns the entry before which nothing is fetched.
    pub(super) fn deleted_before(&self) -> RaftIndex {
        self.deleted.map_or(RaftIndex(0), |deleted| deleted.before)
    }
}

/// A directory as an earlier release has left it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Inheritance {
    /// Its size, with the next checkpoint.
    pub size: u64,
    /// The size of the log that could be read.
    pub log: u64,
    /// The first entry of that log.
    pub base: RaftIndex,
}

/// History that was deleted on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deleted {
    /// The first entry after it.
    pub(super) before: RaftIndex,
    /// The size that the directory was allowed then.
    pub(super) allowed: u64,
}

/// What a machine has.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inventory {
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
    pub(crate) useless: Vec<RaftIndex>,
    /// What an erasure has left.
    pub(crate) unerasable: Unerasable,
    /// The point before which an operator has given up the history, since it is damaged.
    pub(crate) abandoned_before: Option<RaftIndex>,
    /// Whether the log is [mixed](etcd_storage::erasure_pass::LogFiles::Mixed).
    pub(crate) is_mixed: bool,
    /// The last command in the continuous backup, if there is one.
    pub(crate) backed_up: Option<Index>,
    /// The current logged time.
    pub now: LogTime,
    /// The time on the clock of this machine. The logged time stays ahead of it after a jump.
    pub clock: LogTime,
    /// The size of the keys and values.
    pub data_bytes: u64,
    /// The size that a checkpoint of them has at most, if that is known.
    pub(crate) max_checkpoint: Option<u64>,
    /// The usual amount of log between two checkpoints.
    pub(crate) distance: u64,
    /// The size of all segments.
    pub(crate) all_segments_bytes: u64,
    /// The size of the event store.
    pub(crate) events_bytes: u64,
    /// The size of further event files, which go once there is space to copy some of their values.
    pub(crate) expiring_bytes: u64,
    /// The size of files that are about to go, or to become a checkpoint.
    pub(crate) passing_bytes: u64,
    /// The file system; `None` if its size is unknown.
    pub volume: Option<Volume>,
    /// Whether writes are refused for lack of space.
    pub(crate) is_disk_full: bool,
    /// What the last plan has passed on.
    pub(crate) carryover: Carryover,
}

impl Inventory {
    pub(super) fn sealed_bytes(&self) -> u64 {
        self.sealed.iter().map(|file| file.bytes).sum()
    }

    /// Returns the size of all that grows with the length of the history.
    pub(super) fn history_bytes(&self) -> u64 {
        let checkpoints: u64 = self.points.iter().map(|point| point.bytes).sum();
        self.sealed_bytes() + self.events_bytes + checkpoints
    }

    /// Returns the size of the events that had to go, and are not restored yet.
    pub(super) fn shed_bytes(&self) -> u64 {
        self.carryover.events_bytes.saturating_sub(self.events_bytes)
    }

    pub(super) fn base(&self) -> Point {
        self.points.first().copied().unwrap_or_default()
    }

    pub(super) fn newest(&self) -> Point {
        self.points.last().copied().unwrap_or_default()
    }
}
