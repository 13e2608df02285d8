//! How large a data directory may be. Sizes are in bytes.
//!
//! ```text
//! │ other programs │ the directory │ next checkpoint │         │        │ kept free │
//!                  └──────────────────────────── need┘    limit┘ ceiling┘
//! ```
//!
//! Each bound is a function below, which says more.
//!
//! | bound | is | without it |
//! |---|---|---|
//! | ceiling | all that is available, less the reserve and a quarter of it | writes would be refused |
//! | share | what leaves a fifth of the volume free | a kubelet would evict the machine, and other programs would starve |
//! | minimum | four checkpoints and a short history | a small volume would have no history at all |
//! | grant | the largest size that was allowed before | history would make way for other programs |
//! | inheritance | the size that an earlier release has left | an upgrade would delete history |
//!
//! The limit is the share or the minimum, whichever is larger, up to the ceiling. A grant raises it, even beyond that.
//! While writes are accepted, an inheritance raises both the limit and the ceiling.
//! Spare checkpoints that a gap or an erasure still needs may exceed the limit, but not the ceiling.

use etcd_base::retention_types::Settings;
use etcd_storage::directory::disk_space::Volume;

use super::inventory::{Inheritance, Inventory};

/// Larger than any volume, and small enough to be added up.
const UNLIMITED: u64 = 1 << 60;

/// What stands for a volume of unknown size.
const UNLIMITED_VOLUME: Volume =
    Volume { total: UNLIMITED, free: UNLIMITED, reserve: 0, ballast: 0 };

/// The number of segments that may be written before a plan takes effect.
const SLACK_SEGMENTS: u64 = 3;

/// The number of segments that the shortest useful history takes, with its events.
const MIN_SEGMENTS: u64 = 12;

/// A byte of log brings up to two bytes of events.
const MAX_SIZE_WITH_EVENTS: u64 = 3;

/// The sizes that a plan goes by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    /// What does not depend on the length of the history: the ballast, the segments, and the slack.
    pub(super) fixed: u64,
    /// The expected size of the next checkpoint.
    pub(super) checkpoint: u64,
    /// The size of the directory once that is written. It always counts, since no later history can go without it.
    pub(super) need: u64,
    /// The size at which the directory stops growing, unless `--retain` is set.
    pub(super) limit: u64,
    /// The size beyond which writes are about to be refused.
    pub(super) ceiling: u64,
    /// Whether the directory is within the ceiling that it would have without an inheritance.
    pub(super) fits: bool,
    /// The grant for the next plan; `None` while an inherited directory is larger than can be granted.
    pub(super) granted: Option<u64>,
    /// What an earlier release has left, while that is protected.
    pub(super) inheritance: Option<Inheritance>,
    /// The size of 100 bytes of sealed log together with their events.
    percent_with_events: u64,
}

impl Space {
    pub(super) fn of(settings: &Settings, has: &Inventory) -> Self {
        let volume = has.volume.unwrap_or(UNLIMITED_VOLUME);
        let slack = SLACK_SEGMENTS * settings.segment_bytes;
        let fixed = volume.ballast.min(UNLIMITED) + has.all_segments_bytes + slack;
        let checkpoint = next_checkpoint(has);
        let need = fixed + has.history_bytes() + checkpoint;

        let available = available(has, volume);
        let ceiling = available.saturating_sub(kept_free(volume));
        let wanted = share(volume, available).max(minimum(settings, fixed, checkpoint));
        let space = Self {
            fixed,
            checkpoint,
            need,
            limit: wanted.min(ceiling),
            ceiling,
            fits: need <= ceiling,
            granted: None,
            inheritance: None,
            percent_with_events: percent_with_events(has),
        };

        match space.inheritance(settings, has, volume) {
            Some(inheritance) => space.with_inheritance(inheritance, has),
            None => space.with_grant(space.grant(has, volume), volume, slack),
        }
    }

    /// Returns by how much the directory is too large for writes to continue.
    pub(super) fn shortage(&self) -> u64 {
        self.need.saturating_sub(self.ceiling)
    }

    /// Returns how much log certainly fits into the limit, with three checkpoints and its events.
    pub(super) fn capacity(&self) -> u64 {
        self.limit.saturating_sub(self.fixed + 3 * self.checkpoint) / MAX_SIZE_WITH_EVENTS
    }

    /// Returns the size of so much sealed log together with its events.
    pub(super) fn with_events(&self, sealed: u64) -> u64 {
        sealed.min(UNLIMITED) / 100 * self.percent_with_events
    }

    /// Returns the size that the data alone needs. The base, the newest checkpoint and the next one exist at the
    /// same time, and the log and the events between them take at least as much as a fourth.
    pub(super) fn need_of_data(&self) -> u64 {
        self.fixed + 4 * self.checkpoint
    }

    /// Returns what an earlier release has left, while writes can continue without shortening that.
    fn inheritance(
        &self,
        settings: &Settings,
        has: &Inventory,
        volume: Volume,
    ) -> Option<Inheritance> {
        // Such a release has recorded no grant. Within its limit, a directory needs no protection.
        let is_first_start = has.carryover.granted.is_none() && !has.sealed.is_empty();
        let inheritance = match has.carryover.inheritance {
            // An erasure or damage has taken a part of it, so its sizes no longer apply.
            Some(inheritance) if has.first > inheritance.base => return None,
            Some(inheritance) => inheritance,
            None if is_first_start && self.need > self.limit => {
                Inheritance { size: self.need, log: has.base().log_after, base: has.base().entry }
            }
            None => return None,
        };

        // Without writes, it may stay close to the reserve for long. Its caches stop growing before that.
        let has_grown = has.base().log_after >= inheritance.log + settings.segment_bytes;
        let slack = SLACK_SEGMENTS * settings.segment_bytes;
        let is_refusal_near = volume.free < refusal_threshold(volume).saturating_add(slack);
        if has.is_disk_full || (has_grown && is_refusal_near) { None } else { Some(inheritance) }
    }

    /// Returns the bounds that protect an inheritance. Writes are accepted, so there is no shortage.
    fn with_inheritance(self, inheritance: Inheritance, has: &Inventory) -> Self {
        // The grant protects it from another program, which may fill the volume at any time.
        let grantable = self.fits.then_some(self.need);
        Self {
            limit: self.limit.max(inheritance.size),
            ceiling: self.ceiling.max(self.need + has.expiring_bytes),
            granted: has.carryover.granted.max(grantable),
            inheritance: Some(inheritance),
            ..self
        }
    }

    /// Returns the size that is not taken back.
    fn grant(&self, has: &Inventory, volume: Volume) -> u64 {
        // One that does not fit is from a larger volume.
        if let Some(granted) = has.carryover.granted
            && granted.saturating_add(kept_free(volume)) <= volume.total
        {
            return granted;
        }

        // A directory that is new to its volume keeps its size, unless a smaller one would let writes continue.
        let without_history = self.fixed + has.newest().bytes;
        if without_history <= self.ceiling && self.ceiling < self.need {
            let room_for_writes = self.ceiling / 8;
            self.ceiling - room_for_writes
        } else {
            self.need
        }
    }

    /// Returns the bounds that respect a grant.
    fn with_grant(self, grant: u64, volume: Volume, slack: u64) -> Self {
        let limit = self.limit.max(grant);
        // Only what the directory has really needed is granted.
        let granted = grant.max(self.need.min(limit));

        // Another program has filled the volume if the ceiling has fallen. It drifts by less than the slack on its own.
        let is_squeezed = volume.free < refusal_threshold(volume) && self.ceiling + slack < granted;
        // The few writes that still come then are no reason to delete.
        let tolerated_growth = granted / 8;
        let limit = if is_squeezed { granted + tolerated_growth } else { limit };
        Self { limit, granted: Some(granted), ..self }
    }
}

/// Returns the expected size of the next checkpoint: that of the newest, and what the log may have added since.
/// After a deletion it is smaller, and may fit although the newest one would not.
fn next_checkpoint(has: &Inventory) -> u64 {
    let newest = has.newest();
    let growth = has.data_bytes.saturating_sub(newest.bytes).min(newest.log_after);
    let expected = newest.bytes + growth;
    has.max_checkpoint.map_or(expected, |max| expected.min(max))
}

/// Returns what the directory could take in all: its own files, and the free space.
fn available(has: &Inventory, volume: Volume) -> u64 {
    let own = has.all_segments_bytes + has.history_bytes() + has.passing_bytes + has.expiring_bytes;
    volume.free.min(UNLIMITED) + own
}

/// Returns what has to stay free. Caches are written only while a quarter more than the reserve is.
fn kept_free(volume: Volume) -> u64 {
    volume.reserve.saturating_add(volume.reserve / 4)
}

/// Returns the [free space](Volume::free) below which writes are refused.
fn refusal_threshold(volume: Volume) -> u64 {
    volume.reserve.saturating_add(volume.ballast)
}

/// Returns the size that leaves a fifth of the volume free. On a large volume that others have mostly filled, that
/// would be nothing, so it is at least an eighth of what is available.
fn share(volume: Volume, available: u64) -> u64 {
    let leaving_a_fifth = available.saturating_sub(volume.total / 5);
    leaving_a_fifth.max(available / 8)
}

/// Returns the size below which the history would be of no use.
fn minimum(settings: &Settings, fixed: u64, checkpoint: u64) -> u64 {
    fixed + 4 * checkpoint + MIN_SEGMENTS * settings.segment_bytes
}

/// See [`Space::percent_with_events`]. Events take one to two times the size of their log. What is measured outside
/// of that is not typical: the store has gaps, or the log is short.
fn percent_with_events(has: &Inventory) -> u64 {
    let measured = has.events_bytes * 100 / has.base().log_after.max(1);
    100 + measured.clamp(100, 200)
}
