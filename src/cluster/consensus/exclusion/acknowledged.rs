//! The entries that followers have acknowledged to this leader, and those that they lack or refuse.
//!
//! The leader counts acknowledged entries towards the majority that commits them. A follower that
//! no longer has such an entry runs on an older copy of its directory, or on a disk that was reset.
//! openraft does not expect its response, so the response is withheld: the follower is not counted. Each
//! heartbeat tells it what is noted here (`standing`), and it then stays out (`exclusion`).

use std::collections::BTreeMap;
use std::sync::Mutex;

use etcd_base::util::lock::lock;
use etcd_log::{LogId, NodeId, Vote};

use crate::peers::{Acknowledgement, Landmark, Standing};

/// What this process has learned of the log of each machine.
#[derive(Debug, Default)]
pub(crate) struct Acknowledged(Mutex<BTreeMap<NodeId, Follower>>);

/// A fault is noted until the machine acknowledges a further entry. So it is still reported after the machine has stopped.
#[derive(Clone, Copy, Debug, Default)]
struct Follower {
    last: Option<Acknowledgement>,
    /// Whether it has lost an entry.
    is_set_back: bool,
    /// The entry that it has refused because its log differs, and the leader that has sent it.
    refused: Option<(Vote, Landmark)>,
}

/// An entry that a machine has acknowledged and no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("machine {node} has lost entry {lost}, which it had acknowledged")]
pub(in crate::consensus) struct LostEntry {
    node: NodeId,
    lost: LogId,
}

impl Acknowledged {
    /// Notes that a machine has an entry, and all entries before it.
    pub(in crate::consensus) fn note(&self, node: NodeId, leader: Vote, upto: LogId) {
        let mut followers = lock(&self.0);
        let follower = followers.entry(node).or_default();
        if follower.last.is_none_or(|last| last.leader != leader || last.entry < upto) {
            let last = Some(Acknowledgement { leader, entry: upto });
            *follower = Follower { last, ..Follower::default() };
        }
    }

    /// Notes that a machine lacks what it has acknowledged.
    pub(in crate::consensus) fn note_set_back(&self, node: NodeId) {
        let mut followers = lock(&self.0);
        let follower = followers.entry(node).or_default();
        if let Some(last) = follower.last.filter(|_| !follower.is_set_back) {
            follower.is_set_back = true;
            let lost = LostEntry { node, lost: last.entry };
            tracing::error!(
                "{lost}: it runs on an older copy of its directory; remove it and let it join again"
            );
        }
    }

    /// Notes that a machine has refused an entry, because its own log differs.
    pub(in crate::consensus) fn note_refused(&self, node: NodeId, leader: Vote, refused: Landmark) {
        lock(&self.0).entry(node).or_default().refused = Some((leader, refused));
        tracing::error!(
            "machine {node} has another history, which contradicts entry {}: a majority was started on older copies; keep all data directories, and run etcd status",
            refused.entry
        );
    }

    /// Returns what a machine has last acknowledged.
    pub(in crate::consensus) fn last_of(&self, node: NodeId) -> Option<Acknowledgement> {
        self.follower(node).last
    }

    /// Returns whether a machine has lost an entry, and has acknowledged no later one since.
    pub(in crate::consensus) fn is_set_back(&self, node: NodeId) -> bool {
        self.follower(node).is_set_back
    }

    /// Returns the entry of this leader that a machine has refused, if it has acknowledged no later one since.
    pub(in crate::consensus) fn refused_by(&self, node: NodeId, leader: Vote) -> Option<Landmark> {
        self.standing_of(node, leader).refused
    }

    /// Returns what the heartbeats of this leader tell a machine.
    pub(in crate::consensus) fn standing_of(&self, node: NodeId, leader: Vote) -> Standing {
        let Follower { last, refused, .. } = self.follower(node);
        let refused = refused.filter(|(sender, _)| *sender == leader).map(|(_, refused)| refused);
        Standing { acknowledged: last, refused, challenge: None }
    }

    fn follower(&self, node: NodeId) -> Follower {
        lock(&self.0).get(&node).copied().unwrap_or_default()
    }

    /// Checks whether a machine may report that it does not have an entry.
    pub(in crate::consensus) fn check_conflict(
        &self,
        node: NodeId,
        leader: Vote,
        missed: LogId,
    ) -> Result<(), LostEntry> {
        let acknowledged = self.last_of(node).filter(|it| it.leader == leader);
        if acknowledged.is_none_or(|it| it.entry < missed) {
            return Ok(());
        }
        self.note_set_back(node);
        Err(LostEntry { node, lost: missed })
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

    /// A member on another history keeps acknowledging the entries that both have.
    #[test]
    fn refusal_counts_for_its_leader_until_a_further_entry_is_acknowledged() {
        let acknowledged = Acknowledged::default();
        let node = NodeId(2);
        let leader = |term| Vote { term: Term(term), node: NodeId(1), committed: true };
        let id = |index| LogId { term: Term(1), node: NodeId(1), index: RaftIndex(index) };
        let refuses = |term| acknowledged.refused_by(node, leader(term)).is_some();
        acknowledged.note(node, leader(3), id(5));
        acknowledged.note_refused(node, leader(3), Landmark::at(id(6)));
        acknowledged.note(node, leader(3), id(5));
        assert!(refuses(3) && !refuses(4));
        acknowledged.note(node, leader(3), id(6));
        assert!(!refuses(3));
    }
}
