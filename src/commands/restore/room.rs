//! How much history a restore brings, so that the machine has room to run. Sizes are in bytes.
//!
//! The proportions are those by which a machine limits its directory: see `upkeep::plan::space`.

use std::path::Path;

use etcd_log::Index;
use etcd_storage::backup::Run;
use etcd_storage::directory::file_system::measure_file_system;

/// The size of a segment by default.
const SEGMENT_BYTES: u64 = 8 << 20;

/// What a machine needs by default without any data, in segments: 10 are kept free, 8 are ballast, 12 are its log.
const FIXED_SEGMENTS: u64 = 30;

/// The number of checkpoints that a machine may have at once.
const CHECKPOINTS: u64 = 4;

/// A byte of log brings up to two bytes of events.
const SIZE_WITH_EVENTS: u64 = 3;

/// The share of the free space that the history may always take. A tiny volume is used with smaller settings.
const MIN_SHARE: u64 = 16;

/// The room for the history.
#[derive(Clone, Copy, Debug)]
pub enum Room {
    /// What a machine does not need of its volume.
    Volume {
        /// The free space.
        free: u64,
        /// The size of a segment, which its other settings are in proportion to.
        segment_bytes: u64,
    },
    /// This size of sealed files.
    Log(u64),
}

impl Room {
    /// Measures the volume of a directory.
    pub(super) fn of(dir: &Path) -> Self {
        let known = measure_file_system(dir).ok().filter(|(_, total)| *total > 0);
        Self::Volume {
            free: known.map_or(u64::MAX, |(free, _)| free),
            segment_bytes: SEGMENT_BYTES,
        }
    }

    /// Returns the command after which the history of a run fits, up to the command `last`.
    pub(super) fn floor(self, run: &Run, last: Index, checkpoint_bytes: u64) -> Index {
        let mut bases = run.bases.iter().rev().skip_while(|base| base.index >= last).peekable();
        let mut log_bytes = 0;
        let mut base_bytes = 0;
        for part in run.parts.iter().rev().skip_while(|part| part.before >= last) {
            log_bytes += part.file.bytes;
            while let Some(base) = bases.next_if(|base| base.index > part.before) {
                base_bytes += base.file.bytes;
            }
            if !self.holds(log_bytes, base_bytes, checkpoint_bytes) {
                return part.last.min(last);
            }
        }
        run.before
    }

    fn holds(self, log_bytes: u64, base_bytes: u64, checkpoint_bytes: u64) -> bool {
        match self {
            Self::Log(limit) => log_bytes <= limit,
            Self::Volume { free, segment_bytes } => {
                let needed = FIXED_SEGMENTS * segment_bytes + CHECKPOINTS * checkpoint_bytes;
                // The newest base is one of those checkpoints.
                let history =
                    SIZE_WITH_EVENTS * log_bytes + base_bytes.saturating_sub(checkpoint_bytes);
                history <= free.saturating_sub(needed).max(free / MIN_SHARE)
            }
        }
    }

    /// Says why there is no more.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::Log(_) => "it exceeds --history",
            Self::Volume { .. } => "the machine needs the rest of this volume",
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_storage::backup::Listing;

    use super::*;

    #[test]
    fn history_gets_what_the_machine_does_not_need() {
        let run = Listing::parse("1-10 11-20 21-30 31-40 @15 @35", 0).runs().remove(0);
        let floor = |free| Room::Volume { free, segment_bytes: 10 }.floor(&run, Index(40), 100).0;
        assert_eq!([0, 999, 1000, 1300, 1699, 1700, 2000].map(floor), [40, 40, 30, 20, 20, 10, 0]);
        let floor = |limit| Room::Log(limit).floor(&run, Index(25), 100).0;
        assert_eq!([0, 100, 299, 300].map(floor), [25, 20, 10, 0]);
    }
}
