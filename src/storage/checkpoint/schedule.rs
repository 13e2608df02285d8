//! When checkpoints are due.
//!
//! ```text
//! log         ├──────┼──────┼──────┼──────┼──────┼──────┼──▶
//! sealed             ▲      ▲      ▲      ▲      ▲      ▲     after the minimum distance
//! checkpoint  ▲                    ▲                    ▲     in proportion to the size of the keys
//! ```
//!
//! A checkpoint has the whole state. With a distance of 3/4 of that, each byte of log causes the
//! same writes in a store of any size. A longer distance would write less, and a start would replay more.
//!
//! A small store reads its checkpoint quickly, so its start has time to replay more. Its distance is four times its
//! size, up to four times the minimum. History is deleted up to a checkpoint, so that holds only up to an eighth of it.
//!
//! A replay takes time for each change, however few bytes its command has. So changes count, too.
//!
//! After a large deletion, a checkpoint is due at once: a start or a new machine would still need the memory
//! for what was deleted.
//!
//! Sealing does not wait that long: the files of segments are reused, and a new one is written twice.
//!
//! A checkpoint also comes early after half the size or a quarter of the age in `--retain`, on a small volume, and
//! when a recent sealed file is damaged.

use etcd_log::{Batch, LogTime, Retain};

/// The largest distance between checkpoints, in commands: about ten seconds of replay.
pub const MAX_REPLAY: u64 = 5_000_000;

/// A change takes about as long to replay as this much of the footprint takes to write and to read.
const BYTES_PER_CHANGE: u64 = 256;

/// The amount of log between two checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointDistance {
    /// This size of batches, in bytes.
    Fixed(u64),
    /// It grows with the size of the keys and values.
    Growing {
        /// The minimum size of batches, in bytes.
        min_bytes: u64,
        /// The retention, which limits the distance: it keeps the log after the newest checkpoints.
        retain: Retain,
    },
}

impl CheckpointDistance {
    /// Returns the default: a growing distance of at least 64 MiB.
    pub fn growing(retain: Retain) -> Self {
        Self::Growing { min_bytes: 64 << 20, retain }
    }

    /// Returns the distance in bytes, for keys and values of this size.
    pub fn bytes(self, data_bytes: u64) -> u64 {
        self.bytes_within(data_bytes, u64::MAX)
    }

    /// As [`Self::bytes`], on a disk that allows this distance at most.
    pub fn bytes_within(self, data_bytes: u64, allowed: u64) -> u64 {
        let wanted = match self {
            Self::Fixed(bytes) => bytes,
            Self::Growing { min_bytes, retain } => {
                let max = if let Retain::Bytes(kept) = retain { kept / 2 } else { u64::MAX };
                let of_small_store = data_bytes.min(min_bytes).saturating_mul(4);
                let short_step = max.min(allowed) / 4;
                (data_bytes / 4 * 3).max(of_small_store.min(short_step)).min(max).max(min_bytes)
            }
        };
        wanted.min(allowed)
    }
}

/// The log that was applied since the last checkpoint.
#[derive(Debug)]
pub(super) struct Schedule {
    distance: CheckpointDistance,
    bytes: u64,
    commands: u64,
    /// The events. A command without one counts as well.
    changes: u64,
    /// The logged times of the first and the last batch.
    times: Option<(LogTime, LogTime)>,
    /// How many of the bytes may be sealed.
    sealable_bytes: u64,
    /// The largest size of the keys and values.
    peak_bytes: u64,
    /// The longest distance that the disk allows.
    pub(super) max_bytes: u64,
}

impl Schedule {
    pub(super) fn new(distance: CheckpointDistance) -> Self {
        Self {
            distance,
            bytes: 0,
            commands: 0,
            changes: 0,
            times: None,
            sealable_bytes: 0,
            peak_bytes: 0,
            max_bytes: u64::MAX,
        }
    }

    pub(super) fn distance(&self) -> CheckpointDistance {
        self.distance
    }

    /// Counts an applied batch.
    pub(super) fn add(&mut self, batch: &Batch, events: u64) {
        if !batch.is_skip() {
            self.changes += events.max(batch.commands.len() as u64);
        }
        self.bytes += batch.size() as u64;
        self.commands += batch.commands.len() as u64;
        self.times.get_or_insert((batch.time, batch.time)).1 = batch.time;
    }

    /// Starts again after a checkpoint with keys and values of this size.
    pub(super) fn reset(&mut self, data_bytes: u64) {
        *self = Self { peak_bytes: data_bytes, ..Self::new(self.distance) };
    }

    /// Returns whether a checkpoint is due, for keys and values of this size.
    pub(super) fn is_due(&mut self, data_bytes: u64) -> bool {
        self.peak_bytes = self.peak_bytes.max(data_bytes);
        let is_overdue = match self.distance {
            CheckpointDistance::Fixed(_) => false,
            CheckpointDistance::Growing { min_bytes, retain } => {
                let has_shrunk = self.peak_bytes - data_bytes >= data_bytes.max(min_bytes);
                let is_long = self.commands >= MAX_REPLAY || self.is_old(retain);
                has_shrunk || (self.bytes >= min_bytes && is_long)
            }
        };
        is_overdue || self.bytes >= self.distance.bytes_within(data_bytes, self.max_bytes)
    }

    /// Returns whether the changes take longer to replay than a checkpoint with this footprint costs.
    pub(super) fn is_replay_long(&self, footprint: u64) -> bool {
        match self.distance {
            CheckpointDistance::Fixed(_) => false,
            CheckpointDistance::Growing { min_bytes, .. } => {
                self.changes * BYTES_PER_CHANGE >= footprint.max(min_bytes)
            }
        }
    }

    /// Returns whether the log has used up a quarter of the longest distance. No older history can be deleted until the
    /// last checkpoint is complete.
    pub(super) fn strains_disk(&self) -> bool {
        self.bytes >= self.max_bytes / 4
    }

    /// Returns whether the batches span a quarter of the retained age.
    fn is_old(&self, retain: Retain) -> bool {
        let (Retain::Age(age), Some((first, last))) = (retain, self.times) else { return false };
        u128::from(last.0.saturating_sub(first.0)) >= age.as_nanos() / 4
    }

    /// Returns whether the applied entries are to be sealed without a checkpoint, once for each minimum
    /// distance.
    pub(super) fn take_sealing(&mut self) -> bool {
        let usual = match self.distance {
            CheckpointDistance::Fixed(_) => u64::MAX,
            CheckpointDistance::Growing { min_bytes, .. } => min_bytes,
        };
        // Segments keep their space, which a small disk needs for history.
        let is_due = self.bytes - self.sealable_bytes >= usual.min(self.max_bytes / 8);
        if is_due {
            self.sealable_bytes = self.bytes;
        }
        is_due
    }

    /// Returns whether entries after the last checkpoint may be in sealed files.
    pub(super) fn has_sealed(&self) -> bool {
        self.sealable_bytes > 0
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use etcd_log::{Command, KeyPath};

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns a batch of about a mebibyte.
    fn batch(commands: usize) -> Batch {
        let value = "v".repeat((1 << 20) / commands);
        let set = Command::Set { key: KeyPath::root(), value: value.as_str().into(), ttl: None };
        Batch::new(LogTime(0), vec![set; commands])
    }

    /// Returns the number of batches, a minute apart, until a checkpoint is due; and how often the log is
    /// sealed before.
    fn until_due(distance: CheckpointDistance, data_bytes: u64, mut batch: Batch) -> (u64, u64) {
        let (mut schedule, mut sealings) = (Schedule::new(distance), 0);
        let is_due = |_: &u64| {
            batch.time = batch.time.plus_seconds(60);
            schedule.add(&batch, 0);
            let is_due = schedule.is_due(data_bytes);
            sealings += u64::from(!is_due && schedule.take_sealing());
            is_due
        };
        ((1..u64::MAX).find(is_due).unwrap(), sealings)
    }

    #[test]
    fn distance_is_in_proportion_to_large_data() {
        let due = |mebibytes| {
            until_due(CheckpointDistance::growing(Retain::Forever), mebibytes * MIB, batch(1))
        };
        assert_eq!([0, 16, 32, 80].map(due), [(64, 0), (64, 0), (128, 1), (256, 3)]);
        assert_eq!([256, 512, 8192].map(due), [(256, 3), (384, 5), (6144, 95)]);
    }

    #[test]
    fn small_store_with_a_short_history_keeps_short_distances() {
        let unlimited = CheckpointDistance::growing(Retain::Forever);
        let on_disk = |allowed| unlimited.bytes_within(100 * MIB, allowed * MIB) / MIB;
        assert_eq!([50, 130, 600, 2000].map(on_disk), [50, 75, 150, 256]);
        let retaining =
            |kept| CheckpointDistance::growing(Retain::Bytes(kept * MIB)).bytes(100 * MIB) / MIB;
        assert_eq!([400, 1200, 4000].map(retaining), [75, 150, 256]);
    }

    #[test]
    fn checkpoint_is_due_once_half_of_large_data_is_deleted() {
        let due = |before: u64, after: u64| {
            let mut schedule = Schedule::new(CheckpointDistance::growing(Retain::Forever));
            schedule.reset(before * MIB);
            schedule.is_due(after * MIB)
        };
        assert_eq!(
            [due(1000, 500), due(1000, 501), due(64, 0), due(63, 0)],
            [true, false, true, false]
        );
    }

    #[test]
    fn changes_count_in_proportion_to_the_state() {
        let is_long = |command: &Command, events, footprint| {
            let mut schedule = Schedule::new(CheckpointDistance::growing(Retain::Forever));
            schedule.add(&Batch::new(LogTime(0), vec![command.clone()]), events);
            schedule.is_replay_long(footprint)
        };
        let delete = Command::DeleteTree { key: KeyPath::root() };
        assert!(is_long(&delete, 300_000, 0) && !is_long(&delete, 200_000, 0));
        assert!(is_long(&delete, 5_000_000, 1024 * MIB) && !is_long(&delete, 300_000, 1024 * MIB));
        assert!(!is_long(&Command::Skip {}, Command::SKIPPED, 0));
    }

    #[test]
    fn fixed_distance_does_not_grow() {
        assert_eq!(until_due(CheckpointDistance::Fixed(100 * MIB), 8192 * MIB, batch(1)), (100, 0));
    }

    #[test]
    fn retention_limits_the_distance() {
        let due = |retain| until_due(CheckpointDistance::growing(retain), 8192 * MIB, batch(1)).0;
        assert_eq!([0, 400 * MIB].map(Retain::Bytes).map(due), [64, 200]);
        assert_eq!([1, 8].map(Duration::from_hours).map(Retain::Age).map(due), [64, 121]);
    }

    #[test]
    fn replay_of_small_commands_is_limited() {
        let (batches, _) =
            until_due(CheckpointDistance::growing(Retain::Forever), 8192 * MIB, batch(10_000));
        assert_eq!(batches * 10_000, MAX_REPLAY);
    }
}
