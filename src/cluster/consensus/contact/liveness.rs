//! Liveness: which machines were heard from, and when.
//!
//! These are observations, which appends and their responses note without waiting for a task. `leadership` decides
//! what follows from them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{NodeId, Term, Vote};
use openraft::BasicNode;
use openraft::Membership;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::consensus::quorum;

/// The recent contacts with other machines. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Liveness {
    heard: Arc<Mutex<Contacts>>,
    removed: Arc<watch::Sender<bool>>,
}

#[derive(Debug, Default)]
struct Contacts {
    /// The leader that was heard from last: its vote, and when.
    leader: Option<(Vote, Instant)>,
    /// The term and the id of the earliest leader that this process has heard from.
    earliest_leader: Option<(Term, NodeId)>,
    /// How many requests to a leader have failed or taken long.
    failed_requests: u64,
    /// For each machine, when the last request that got a response was sent.
    responded: BTreeMap<NodeId, Instant>,
    /// For each machine that owes this leader a response, when the first heartbeat without one was sent.
    awaited: BTreeMap<NodeId, Instant>,
    /// When each machine was last heard from.
    reached: BTreeMap<NodeId, Instant>,
}

impl Liveness {
    /// Notes a valid message from a leader.
    pub(crate) fn heard_leader(&self, vote: Vote) {
        let mut contacts = lock(&self.heard);
        contacts.leader = Some((vote, Instant::now()));
        let earliest = contacts.earliest_leader.get_or_insert((vote.term, vote.node));
        *earliest = (vote.term, vote.node).min(*earliest);
    }

    /// Returns whether all leaders that this process has heard from were elected after this one. It then has
    /// acknowledged nothing to that one.
    pub(in crate::consensus) fn has_heard_only_after(&self, leader: Vote) -> bool {
        let earliest = lock(&self.heard).earliest_leader;
        earliest.is_none_or(|earliest| earliest > (leader.term, leader.node))
    }

    /// Returns the leader that was heard from within this time.
    pub(crate) fn leader(&self, within: Duration) -> Option<NodeId> {
        let (vote, at) = lock(&self.heard).leader?;
        (at.elapsed() < within).then_some(vote.node)
    }

    /// Returns the leader that was heard from within this time, if it was elected after this vote.
    pub(crate) fn leader_beyond(&self, vote: Vote, within: Duration) -> Option<NodeId> {
        let (heard, _) = lock(&self.heard).leader?;
        let leader = self.leader(within)?;
        ((heard.term, heard.node) > (vote.term, vote.node)).then_some(leader)
    }

    /// Returns the leader that was heard from last, and when.
    pub(in crate::consensus) fn last_leader(&self) -> Option<(Vote, Instant)> {
        lock(&self.heard).leader
    }

    /// Notes that a request to the leader has failed or takes long.
    pub(in crate::consensus) fn note_failed_request(&self) {
        lock(&self.heard).failed_requests += 1;
    }

    /// Returns how often that was noted.
    pub(in crate::consensus) fn failed_requests(&self) -> u64 {
        lock(&self.heard).failed_requests
    }

    /// Notes that a machine has accepted a request, and when the request was sent.
    pub(crate) fn note_response(&self, node: NodeId, asked: Instant) {
        let mut heard = lock(&self.heard);
        let at = heard.responded.entry(node).or_insert(asked);
        *at = asked.max(*at);
        heard.reached.insert(node, Instant::now());
        heard.awaited.remove(&node);
    }

    /// Notes that a machine is sent a heartbeat.
    pub(in crate::consensus) fn await_response(&self, node: NodeId) {
        lock(&self.heard).awaited.entry(node).or_insert_with(Instant::now);
    }

    /// Forgets the heartbeats without a response, since this machine does not lead.
    pub(in crate::consensus) fn await_nothing(&self) {
        lock(&self.heard).awaited.clear();
    }

    /// Returns since when a machine has owed a response; `None` if it owes none.
    pub(in crate::consensus) fn awaited_since(&self, node: NodeId) -> Option<Instant> {
        lock(&self.heard).awaited.get(&node).copied()
    }

    /// Notes that a machine has responded, even if it follows another leader.
    pub(crate) fn reached(&self, node: NodeId) {
        lock(&self.heard).reached.insert(node, Instant::now());
    }

    /// Returns whether a machine was heard from within this time.
    pub(crate) fn has_reached(&self, node: NodeId, within: Duration) -> bool {
        lock(&self.heard).reached.get(&node).is_some_and(|at| at.elapsed() < within)
    }

    /// Returns for each machine when the last request that got a response was sent.
    pub(in crate::consensus) fn responses(&self) -> BTreeMap<NodeId, Instant> {
        lock(&self.heard).responded.clone()
    }

    /// Returns whether a machine has answered a request that was sent within this time.
    pub(crate) fn has_responded(&self, node: NodeId, within: Duration) -> bool {
        lock(&self.heard).responded.get(&node).is_some_and(|at| at.elapsed() < within)
    }

    /// Returns whether a majority, including this machine, has answered requests that were sent
    /// within this time. One member may be left out; the others then need a majority of themselves.
    pub(crate) fn has_majority(
        &self,
        me: NodeId,
        membership: &Membership<u64, BasicNode>,
        within: Duration,
        without: Option<NodeId>,
    ) -> bool {
        let heard = lock(&self.heard);
        let has_responded = |node| heard.responded.get(&node);
        let is_near = |node: u64| {
            node == me.0 || has_responded(NodeId(node)).is_some_and(|at| at.elapsed() < within)
        };
        quorum::has_majority(membership.get_joint_config(), without.map(|node| node.0), is_near)
    }

    /// Notes that this machine is no longer a member of the cluster.
    pub(crate) fn removed(&self) {
        self.removed.send_replace(true);
    }

    /// Waits until this machine is no longer a member of the cluster.
    pub(crate) async fn until_removed(&self) {
        let mut removed = self.removed.subscribe();
        // `self` holds the sender, so this only ends with the value.
        let _removed = removed.wait_for(|removed| *removed).await.is_ok();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    fn members(voters: &[&[u64]]) -> Membership<u64, BasicNode> {
        let voters = voters.iter().map(|set| set.iter().copied().collect::<BTreeSet<_>>());
        let voters: Vec<_> = voters.collect();
        let nodes = voters.iter().flatten().map(|node| (*node, BasicNode::new("")));
        let nodes: BTreeMap<_, _> = nodes.collect();
        Membership::new(voters, nodes).unwrap()
    }

    #[test]
    fn machine_counts_itself_only_if_it_has_a_vote() {
        let liveness = Liveness::default();
        liveness.note_response(NodeId(2), Instant::now());
        let near =
            |voters: &[&[u64]]| liveness.has_majority(NodeId(1), &members(voters), MINUTE, None);
        assert!(near(&[&[1, 2, 3]]) && !near(&[&[2, 3, 4]]));
        let without =
            liveness.has_majority(NodeId(1), &members(&[&[1, 2, 3]]), MINUTE, Some(NodeId(2)));
        assert!(!without);
    }

    #[test]
    fn old_responses_do_not_count() {
        let (liveness, membership) = (Liveness::default(), members(&[&[1, 2, 3]]));
        let within = Duration::ZERO;
        liveness.note_response(NodeId(2), Instant::now());
        assert!(!liveness.has_majority(NodeId(1), &membership, within, None));
        assert!(!liveness.has_responded(NodeId(2), within));
        assert!(liveness.has_majority(NodeId(1), &membership, MINUTE, None));
        let vote = |term, node| Vote { term: Term(term), node: NodeId(node), committed: true };
        liveness.heard_leader(vote(2, 3));
        assert_eq!((liveness.leader(MINUTE), liveness.leader(within)), (Some(NodeId(3)), None));
        // A leader of an earlier term, last seen before this machine was elected, does not count.
        assert_eq!(liveness.leader_beyond(vote(3, 1), MINUTE), None);
        assert_eq!(liveness.leader_beyond(vote(1, 1), MINUTE), Some(NodeId(3)));
    }
}
