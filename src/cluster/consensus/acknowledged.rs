//! The entries that followers have acknowledged to this leader.
//!
//! The leader counts acknowledged entries towards the majority that commits them. A follower that
//! no longer has such an entry runs on an older copy of its directory, or on a disk that was reset.
//! openraft does not expect its response, so the response is withheld: the follower is not counted. It
//! asks what it has acknowledged, and then stays out (`exclusion`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use etcd_base::util::lock::lock;
use etcd_log::{LogId, NodeId, Vote};

use crate::peers::Acknowledgement;

/// The last entry that each machine has acknowledged, and to which leader.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged {
    by: Mutex<BTreeMap<NodeId, Acknowledgement>>,
    /// The machines that have lost an entry, and have acknowledged none since.
    set_back: Mutex<BTreeSet<NodeId>>,
}

/// An entry that a machine has acknowledged and no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("machine {node} has lost entry {lost}, which it had acknowledged")]
pub(super) struct LostEntry {
    node: NodeId,
    lost: LogId,
}

impl Acknowledged {
    /// Notes that a machine has an entry, and all entries before it.
    pub(super) fn note(&self, node: NodeId, leader: Vote, upto: LogId) {
        let new = Acknowledgement { leader, entry: upto };
        let mut by = lock(&self.by);
        let known = by.entry(node).or_insert(new);
        if known.leader != leader || known.entry < upto {
            *known = new;
            lock(&self.set_back).remove(&node);
        }
    }

    /// Returns what a machine has last acknowledged.
    pub(super) fn last_of(&self, node: NodeId) -> Option<Acknowledgement> {
        lock(&self.by).get(&node).copied()
    }

    /// Returns whether a machine has lost an entry, and has acknowledged no later one since.
    pub(super) fn is_set_back(&self, node: NodeId) -> bool {
        lock(&self.set_back).contains(&node)
    }

    /// Checks whether a machine may report that it does not have an entry.
    pub(super) fn check_conflict(
        &self,
        node: NodeId,
        leader: Vote,
        missed: LogId,
    ) -> Result<(), LostEntry> {
        let acknowledged = self.last_of(node).filter(|it| it.leader == leader);
        if acknowledged.is_none_or(|it| it.entry < missed) {
            return Ok(());
        }
        let lost = LostEntry { node, lost: missed };
        if lock(&self.set_back).insert(node) {
            tracing::error!(
                "{lost}: it runs on an older copy of its directory; remove it and let it join again"
            );
        }
        Err(lost)
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{RaftIndex, Term};

    use super::*;

    #[test]
    fn conflict_at_an_acknowledged_entry_is_refused() {
        let acknowledged = Acknowledged::default();
        let leader = |term| Vote { term: Term(term), node: NodeId(1), committed: true };
        let id = |index| LogId { term: Term(1), node: NodeId(1), index: RaftIndex(index) };
        let misses = |node, term, index| {
            acknowledged.check_conflict(NodeId(node), leader(term), id(index)).is_ok()
        };
        assert!(misses(2, 3, 5));
        acknowledged.note(NodeId(2), leader(3), id(5));
        acknowledged.note(NodeId(2), leader(3), id(4));
        assert!(misses(2, 3, 6) && !misses(2, 3, 5) && !misses(2, 3, 4));
        assert!(misses(3, 3, 5) && misses(2, 4, 5));
        acknowledged.note(NodeId(2), leader(4), id(3));
        assert!(misses(2, 4, 5) && !misses(2, 4, 3));
    }
}
