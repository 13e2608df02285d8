//! How large a data directory may be. Sizes are in bytes.
//!
//! ```text
//! │ other programs │ the directory │ next checkpoint │         │        │ reserve │
//!                  └──────────────────────────── need┘    limit┘ ceiling┘
//! ```
//!
//! The limit leaves a fifth of the volume free. It never falls below a size that was granted before, so
//! history does not make way for other programs.

use super::inventory::Inventory;
use crate::retention::Settings;
use crate::storage::disk_space::Volume;

/// Larger than any volume, and small enough to be added up.
const UNLIMITED: u64 = 1 << 60;

/// The number of segments that may be written before a plan takes effect.
const SLACK_SEGMENTS: u64 = 3;

/// The number of segments that the shortest useful history takes, with its events.
const MIN_SEGMENTS: u64 = 12;

/// The sizes that a plan goes by.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// What does not depend on the length of the history.
    pub(super) fixed: u64,
    /// The expected size of the next checkpoint.
    pub(super) checkpoint: u64,
    /// The size of the directory once that is written.
    pub(super) need: u64,
    /// The size at which the directory stops growing, unless `--retain` is set.
    pub(super) limit: u64,
    /// The size beyond which writes are about to be refused.
    pub(super) ceiling: u64,
    /// See [`Carryover::granted`](super::Carryover::granted).
    pub(super) granted: u64,
    /// The size of 100 bytes of sealed log together with their events.
    percent: u64,
}

impl Space {
    pub(super) fn of(settings: &Settings, has: &Inventory) -> Self {
        let unknown = Volume { total: UNLIMITED, free: UNLIMITED, ..Volume::default() };
        let volume = has.volume.unwrap_or(unknown);
        let newest = has.newest();
        let growth = has.data_bytes.saturating_sub(newest.bytes).min(newest.log_after);
        let checkpoint = newest.bytes + growth;
        let checkpoints: u64 = has.points.iter().map(|point| point.bytes).sum();
        let history = has.sealed_bytes() + has.events_bytes + checkpoints;
        let fixed = volume.ballast.min(UNLIMITED)
            + has.segment_bytes
            + SLACK_SEGMENTS * settings.segment_bytes;
        let need = fixed + history + checkpoint;

        let available = volume.free.min(UNLIMITED)
            + has.segment_bytes
            + history
            + has.passing_bytes
            + has.expiring_bytes;
        // Caches are written only while another quarter of the reserve is free.
        let reserve = volume.reserve.saturating_add(volume.reserve / 4);
        let ceiling = available.saturating_sub(reserve);
        // A large volume that others have mostly filled still has room.
        let room = available.saturating_sub(volume.total / 5).max(available / 8);
        let least = fixed + 4 * checkpoint + MIN_SEGMENTS * settings.segment_bytes;
        let fits_volume = |granted: &u64| granted.saturating_add(reserve) <= volume.total;
        // A directory that is new to its volume or to this version keeps its size, unless a smaller one
        // would let writes continue.
        let must_shrink = (fixed + newest.bytes..need).contains(&ceiling);
        let initial = if must_shrink { ceiling - ceiling / 8 } else { need };
        let granted = has.carryover.granted.filter(fits_volume).unwrap_or(initial);
        let limit = room.max(least).min(ceiling).max(granted);

        let percent = 100 + (has.events_bytes * 100 / has.base().log_after.max(1)).clamp(100, 200);
        let granted = granted.max(need.min(limit));
        // If another program has filled the volume, the few writes that still come are no reason to delete.
        let is_squeezed =
            volume.free < volume.reserve.saturating_add(volume.ballast) && ceiling < granted;
        let limit = if is_squeezed { granted + granted / 8 } else { limit };
        Self { fixed, checkpoint, need, limit, ceiling, granted, percent }
    }

    /// Returns by how much the directory is too large for writes to continue.
    pub(super) fn shortage(&self) -> u64 {
        self.need.saturating_sub(self.ceiling)
    }

    /// Returns how much log certainly fits into the limit, with three checkpoints and its events.
    pub(super) fn capacity(&self) -> u64 {
        self.limit.saturating_sub(self.fixed + 3 * self.checkpoint) / 3
    }

    /// Returns the size of so much sealed log together with its events.
    pub(super) fn with_events(&self, sealed: u64) -> u64 {
        sealed.min(UNLIMITED) / 100 * self.percent
    }
}
