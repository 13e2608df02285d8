//! Thinning: which old checkpoints are kept.
//!
//! ```text
//! │      │      │   │  │ │││     the newest few, and fewer with age
//! └──────┴──────┴───┴──┴─┴┴┴──▶ commands
//!  at most MAX_REPLAY apart
//! ```
//!
//! The state at any retained index is rebuilt from the checkpoint before it, by replaying at most
//! `MAX_REPLAY` commands. It takes more only where a checkpoint could not be written when it was
//! due.

use etcd_log::RaftIndex;

use super::name::CheckpointFile;

/// The number of newest checkpoints that are always kept. The next start needs one; the others
/// replace it if it is damaged.
pub const NEWEST: usize = 3;

/// The largest distance between two old checkpoints, in commands: about ten seconds of replay.
pub(super) const MAX_REPLAY: u64 = 5_000_000;

/// Returns the checkpoints that can be deleted. `files` are all checkpoints, oldest first; `first`
/// is the first entry of the log.
pub(super) fn removable(files: &[CheckpointFile], first: RaftIndex) -> Vec<&CheckpointFile> {
    let useful = files.partition_point(|file| !leads_into(file, first));
    let (useless, files) = files.split_at(useful);
    let (old, newest) = files.split_at(files.len().saturating_sub(NEWEST));
    let mut removed: Vec<_> = useless.iter().collect();
    let Some(mut next) = newest.first() else { return removed };
    let end = newest.last().map_or(0, |file| file.index.0);
    for (at, file) in old.iter().enumerate().rev() {
        let age = end - next.index.0.min(end);
        // Without the oldest checkpoint, the commands before the next one could not be rebuilt.
        let fits = at.checked_sub(1).is_some_and(|before| {
            next.index.0 - old[before].index.0.min(next.index.0) <= (age / 2).min(MAX_REPLAY)
        });
        if fits {
            removed.push(file);
        } else {
            next = file;
        }
    }
    removed
}

/// Returns whether the log continues where a checkpoint ends.
pub fn leads_into(file: &CheckpointFile, first: RaftIndex) -> bool {
    file.raft_index.next() >= first
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use etcd_log::{EventNumber, Index};
    use proptest::prelude::*;

    use super::*;

    fn file(index: u64) -> CheckpointFile {
        CheckpointFile {
            raft_index: RaftIndex(index),
            index: Index(index),
            event: EventNumber(index),
            path: PathBuf::new(),
        }
    }

    /// Writes a checkpoint after each distance, and thins them each time.
    fn kept(distances: &[u64]) -> Vec<CheckpointFile> {
        let mut files = Vec::new();
        let mut index = 0;
        for distance in distances {
            index += distance;
            files.push(file(index));
            let removed: Vec<_> = removable(&files, RaftIndex(0)).into_iter().cloned().collect();
            files.retain(|file| !removed.contains(file));
        }
        files
    }

    #[test]
    fn old_checkpoints_are_few() {
        let kept = kept(&[1_000; 1_000]);
        assert!(kept.len() < 30, "{}", kept.len());
        assert_eq!(kept[0].index, Index(1_000));
    }

    #[test]
    fn disconnected_checkpoints_are_removed() {
        let files: Vec<_> = (1..=6).map(|number| file(number * 10)).collect();
        let removed = removable(&files, RaftIndex(31));
        assert_eq!(removed.iter().map(|file| file.index.0).collect::<Vec<_>>(), [10, 20]);
    }

    proptest! {
        /// For any distances, the newest few are kept, and no gap exceeds the limit.
        #[test]
        fn gaps_are_bounded(distances in proptest::collection::vec(1..4_000_000_u64, 1..200)) {
            let kept = kept(&distances);
            let written: Vec<u64> = distances
                .iter()
                .scan(0, |sum, distance| { *sum += distance; Some(*sum) })
                .collect();
            let newest = &written[written.len().saturating_sub(NEWEST)..];
            prop_assert!(newest.iter().all(|index| kept.contains(&file(*index))));
            prop_assert_eq!(kept[0].index.0, written[0]);
            for pair in kept.windows(2) {
                let gap = pair[1].index.0 - pair[0].index.0;
                prop_assert!(gap <= MAX_REPLAY, "{gap}");
            }
        }
    }
}
