//! The entries that a follower needs after it has received a checkpoint.
//!
//! ```text
//! in the checkpoint │ written during its transfer │ written since
//!                   └ purged meanwhile: the follower needs another checkpoint
//! ```
//!
//! A leader purges the entries that its own checkpoints cover, and may write several of them during
//! a transfer. Then a follower would get one checkpoint after the other and never catch up. So the
//! entries after the sent checkpoint are not purged until the follower has them.
//!
//! Retention cannot delete them either. So only the newest part of the log is kept for this, however
//! long a follower takes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_log::{NodeId, RaftIndex};

/// About how much log is kept. It does not depend on the distance between checkpoints: the smaller that
/// is, the more of them are written during one transfer.
const KEPT_BYTES: u64 = 1 << 30;

/// The minimum and maximum number of checkpoints whose log is kept. The latter bounds the memory of
/// their list.
const KEPT_CHECKPOINTS: (usize, usize) = (2, 4096);

/// The last entry in the last checkpoint that each follower got. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct SentCheckpoints {
    last: Arc<Mutex<BTreeMap<NodeId, RaftIndex>>>,
}

/// The newest checkpoints of this machine, as many as their log may be kept.
#[derive(Debug, Default)]
pub(in crate::consensus) struct OwnCheckpoints {
    /// The last entry in each, oldest first.
    last_entries: VecDeque<RaftIndex>,
    max: usize,
}

impl OwnCheckpoints {
    /// Sets the current distance between checkpoints, in bytes of log.
    pub(in crate::consensus) fn set_distance(&mut self, bytes: u64) {
        let (min, max) = KEPT_CHECKPOINTS;
        self.max = usize::try_from(KEPT_BYTES / bytes.max(1)).unwrap_or(max).clamp(min, max);
    }
}

impl SentCheckpoints {
    /// Notes that a follower gets the state after an entry.
    pub(in crate::consensus) fn note(&self, node: NodeId, upto: RaftIndex) {
        lock(&self.last).insert(node, upto);
    }

    /// Adds a checkpoint of this machine. Returns the last entry that can be purged then. `has` returns
    /// the last entry that a follower is known to have, and `None` for one that is unreachable.
    pub(in crate::consensus) fn purgeable(
        &self,
        own: &mut OwnCheckpoints,
        newest: RaftIndex,
        has: impl Fn(NodeId) -> Option<RaftIndex>,
    ) -> Option<RaftIndex> {
        let OwnCheckpoints { last_entries, max } = own;
        let previous = last_entries.back().copied();
        last_entries.push_back(newest);
        let oldest = last_entries.drain(..last_entries.len().saturating_sub(*max)).next_back();
        let previous = previous?;
        let mut last = lock(&self.last);
        last.retain(|node, upto| {
            let Some(has) = has(*node) else { return false };
            *upto = has.max(*upto);
            // A follower that has caught up stays: on a slow link, it soon falls behind again.
            Some(*upto) >= oldest
        });
        Some(last.values().copied().fold(previous, RaftIndex::min))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: NodeId = NodeId(2);

    fn every(bytes: u64) -> OwnCheckpoints {
        let mut own = OwnCheckpoints::default();
        own.set_distance(bytes);
        own
    }

    #[test]
    fn entries_after_a_sent_checkpoint_are_kept_until_the_follower_has_them() {
        let (sent, mut own) = (SentCheckpoints::default(), every(64 << 20));
        let mut written = |newest, has| {
            let purgeable = sent.purgeable(&mut own, RaftIndex(newest), |_| Some(RaftIndex(has)));
            purgeable.map(|upto| upto.0)
        };
        assert_eq!([written(10, 0), written(20, 0)], [None, Some(10)]);
        sent.note(FOLLOWER, RaftIndex(20));
        assert_eq!(
            [written(30, 7), written(40, 7), written(50, 27)],
            [Some(20), Some(20), Some(27)]
        );
        assert_eq!([written(60, 55), written(70, 55)], [Some(50), Some(55)]);
        let unreachable = sent.purgeable(&mut own, RaftIndex(80), |_| None);
        assert_eq!(unreachable, Some(RaftIndex(70)));
    }

    #[test]
    fn follower_that_does_not_catch_up_keeps_a_gigabyte_of_the_log() {
        for (bytes, max) in [(64 << 20, 16), (1 << 20, 1024)] {
            let (sent, mut own) = (SentCheckpoints::default(), every(bytes));
            sent.note(FOLLOWER, RaftIndex(0));
            let mut written = |at| {
                sent.purgeable(&mut own, RaftIndex(at), |_| Some(RaftIndex(0)))
                    .unwrap_or_default()
                    .0
            };
            assert!((1..=max).all(|at| written(at) == 0));
            assert_eq!([written(max + 1), written(max + 2)], [max, max + 1]);
        }
    }
}
