//! The trail: the positions and digests after the latest entries of the log.
//!
//! ```text
//! entry        57        58       59        60
//! position   #41 e40   #41 e40  #44 e43   #46 e44      a check in entry 61 names one of them
//!              └ blank entries and changes of the membership do not change the position ┘
//! ```
//!
//! A check contains the proposer's state after some entry. Usually that is the entry before the
//! check. But entries of an earlier leader, or of Raft itself, may lie in between. So each machine
//! records its latest positions for the comparison.
//!
//! The trail is not part of the replicated state. After a restore from a checkpoint it contains
//! only the last entry.

use etcd_log::{Digest, RaftIndex};
use imbl::Vector;

use crate::model::position::Position;

/// The number of recorded entries: more than a leader writes while the voters agree on a check, also
/// with several batches in flight. An exception is a new leader that is far behind in applying
/// entries. Its checks are skipped if they name an older entry.
const LENGTH: usize = 512;

/// The positions and digests after the latest entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trail {
    entries: Vector<TrailEntry>,
    checked: Option<Position>,
}

/// The position and digest after an entry.
#[derive(Clone, Copy, Debug)]
struct TrailEntry {
    entry: RaftIndex,
    position: Position,
    digest: Digest,
}

impl Trail {
    /// Returns the last recorded entry.
    pub(crate) fn last(&self) -> Option<RaftIndex> {
        self.entries.back().map(|last| last.entry)
    }

    /// Records the position and digest after an entry.
    pub(crate) fn note(&mut self, entry: RaftIndex, position: Position, digest: Digest) {
        let last = self.last();
        assert!(last < Some(entry), "entry {entry} after {last:?}");
        if self.entries.len() == LENGTH {
            self.entries.pop_front();
        }
        self.entries.push_back(TrailEntry { entry, position, digest });
    }

    /// Forgets all entries, whose digests cover erased values.
    pub(crate) fn erase(&mut self) {
        self.entries.clear();
    }

    /// Returns the trail with erased digests, against which a check still compares its position.
    pub(crate) fn without_digests(&self) -> Self {
        let erase = |entry: &TrailEntry| TrailEntry { digest: Digest::ERASED, ..*entry };
        Self { entries: self.entries.iter().map(erase).collect(), checked: self.checked }
    }

    /// Returns the position and digest after an entry, if they are recorded.
    pub(crate) fn find(&self, entry: RaftIndex) -> Option<(Position, Digest)> {
        let found = self.entries.iter().rev().find(|found| found.entry <= entry)?;
        (found.entry == entry).then_some((found.position, found.digest))
    }

    /// Records a successful check of a position. `None` means that the check could not be compared.
    pub(crate) fn note_check(&mut self, position: Option<Position>) {
        self.checked = self.checked.max(position);
    }

    /// Returns the last successfully checked position.
    pub(crate) fn checked(&self) -> Option<Position> {
        self.checked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_is_found_until_the_trail_has_moved_past_it() {
        let mut trail = Trail::default();
        let mut is_first_found_after = |entry| {
            trail.note(RaftIndex(entry), Position::default(), Digest(entry.into()));
            trail.find(RaftIndex(1)) == Some((Position::default(), Digest(1)))
        };
        // A second, which is the timeout of a check, with eight batches in each round trip of 20 ms.
        assert!((1..=400).all(&mut is_first_found_after));
        assert!(!(401..=1000).all(is_first_found_after));
    }
}
