//! The Raft status of this machine: its role, the leader, the members.
//!
//! A pause of this process counts neither as the silence of a member, nor as time without a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{LogId, Membership, NodeId, RaftIndex, Term, Vote};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{BasicNode, ServerState};

use super::engine::Consensus;
use super::quorum;
use super::types::{to_log_id, to_membership, to_vote};
use crate::peers::{LeaderHint, PeerRefusal};

/// A machine that has been silent for this long is missing. It has received several requests within
/// that time.
const MISSING_AFTER: Duration = Duration::from_secs(3);

/// The role of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It leads, and a majority has answered recently.
    Leader,
    /// It leads, but no majority has answered recently, or has its entries after it has resumed.
    LeaderWithoutQuorum,
    /// It hears from this leader.
    Follower(NodeId),
    /// It hears from no leader.
    NoLeader,
}

impl Consensus {
    /// Returns openraft's own metrics as text, for debugging.
    pub fn debug(&self) -> String {
        self.raft.metrics().borrow_watched().to_string()
    }

    /// Returns the role of this machine.
    pub fn role(&self) -> Role {
        let within = self.timing.election.1;
        let Some(vote) = self.elected_by() else {
            return self.liveness.leader(within).map_or(Role::NoLeader, Role::Follower);
        };
        let office_status = self.network.office_status();
        let role = match office_status.has_stepped_down(vote.term) {
            true => Role::NoLeader,
            false if self.has_quorum(None) && office_status.resuming != Some(vote.term) => {
                return Role::Leader;
            }
            false => Role::LeaderWithoutQuorum,
        };
        // Another machine may lead: while the disk hangs, openraft cannot store the later term.
        self.liveness.leader_beyond(vote, within).map_or(role, Role::Follower)
    }

    /// Returns the vote with which this machine was elected, until openraft learns of a later one.
    pub(super) fn elected_by(&self) -> Option<Vote> {
        let metrics = self.server_metrics.borrow_watched();
        // The metrics have a vote only once it is on disk.
        (metrics.state == ServerState::Leader && metrics.vote.committed)
            .then(|| to_vote(metrics.vote))
    }

    /// Returns that vote unless this machine has stepped down.
    pub(super) fn leads_by(&self) -> Option<Vote> {
        self.elected_by().filter(|vote| !self.network.office_status().has_stepped_down(vote.term))
    }

    /// Returns the other voters that have been silent recently. This works without a leader, too.
    pub fn missing(&self) -> Vec<NodeId> {
        let within = MISSING_AFTER.max(2 * self.timing.election.1);
        let is_missing = |node: &NodeId| {
            *node != self.me
                && !self.liveness.has_reached(*node, within)
                && self.liveness.leader(within) != Some(*node)
        };
        let voters: BTreeSet<_> = self.membership().voters.into_iter().flatten().collect();
        voters.into_iter().filter(is_missing).collect()
    }

    /// Returns whether this machine is a voter in a configuration that is settled and applied here.
    pub fn has_settled_vote(&self) -> bool {
        // Not from the metrics, which follow only after reads have seen the state.
        let applied = self.published.applied().map(|id| id.index);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let config = membership.membership().get_joint_config();
        let votes = matches!(&config[..], [voters] if voters.contains(&self.me.0));
        votes && applied >= membership.log_id().map(|id| RaftIndex(id.index))
    }

    /// Returns whether a majority has answered this leader recently. With `without`, the other
    /// members need a majority of themselves.
    pub(crate) fn has_quorum(&self, without: Option<NodeId>) -> bool {
        let metrics = self.server_metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        self.liveness.has_majority(self.me, membership, self.timing.election.1, without)
    }

    /// Returns whether a machine has answered this leader recently.
    pub fn hears(&self, node: NodeId) -> bool {
        self.liveness.has_responded(node, self.timing.election.1)
    }

    /// Returns whether a member responds to this leader, but does not get its entries.
    pub fn is_undelivered(&self, node: NodeId) -> bool {
        self.network.deliveries.fails(node) && self.hears(node)
    }

    /// Returns whether a majority, including this leader, responds and gets its entries.
    pub fn delivers_to_majority(&self) -> bool {
        let works = |node| node == self.me || (self.hears(node) && !self.is_undelivered(node));
        quorum::has_majority(&self.membership().voters, None, works)
    }

    /// Returns whether a member of the group has not answered the heartbeats of this leader for long.
    pub fn is_silent(&self, node: NodeId) -> bool {
        let within = MISSING_AFTER.max(2 * self.timing.election.1);
        node != self.me && self.silence_of(node).is_some_and(|silence| silence >= within)
    }

    /// Returns for how long a member has owed this leader a response; `None` if it owes none.
    pub fn silence_of(&self, node: NodeId) -> Option<Duration> {
        self.liveness.awaited_since(node).map(|since| self.pauses.running_since(since))
    }

    /// Returns for how long this machine has known no leader; `None` if it knows one.
    pub fn leaderless_for(&self) -> Option<Duration> {
        let last_heard = self.liveness.last_leader().map(|(_, at)| at);
        let since = last_heard.max(self.network.office_status().last_in_office);
        self.leader().is_none().then(|| self.pauses.running_since(since.unwrap_or(self.begun)))
    }

    /// Returns the current leader, as far as this machine knows.
    pub fn leader(&self) -> Option<NodeId> {
        match self.role() {
            Role::Leader => Some(self.me),
            Role::Follower(leader) => Some(leader),
            Role::LeaderWithoutQuorum | Role::NoLeader => None,
        }
    }

    /// Returns whether this machine leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.role() == Role::Leader
    }

    /// Returns the address of a leader. For this machine it is the current address, which the
    /// membership may not contain yet.
    pub fn following(&self, node: NodeId) -> Option<LeaderHint> {
        let address = if node == self.me {
            Some(Arc::clone(&self.address))
        } else {
            self.peers.address(node)
        };
        address.map(|address| LeaderHint { node, address })
    }

    /// Checks that this machine leads, before it carries out what only a leader can.
    ///
    /// # Errors
    ///
    /// If it does not. The refusal names the leader, if it is known.
    pub fn check_leads(&self) -> Result<(), PeerRefusal> {
        match self.role() {
            Role::Leader => Ok(()),
            Role::Follower(leader) => Err(PeerRefusal::NotLeader(self.following(leader))),
            Role::NoLeader | Role::LeaderWithoutQuorum => Err(PeerRefusal::NotReady),
        }
    }

    /// Returns whether a leader that is new now comes from a planned handover. Only voters take part in one.
    pub fn follows_planned_handover(&self) -> bool {
        let planned = self.network.office_status().planned_handover;
        planned.is_some_and(|at| at.elapsed() < self.timing.election.1)
    }

    /// Returns the term in which this machine leads, with or without a majority.
    pub fn leads_in(&self) -> Option<Term> {
        self.leads_by().map(|vote| vote.term)
    }

    /// Returns the term in which this machine leads as the only member, and the entry that made it
    /// the only one; `None` if there are others.
    ///
    /// No other machine can lead then, as it would need this one's vote. Another machine gets a
    /// vote only after the metrics have shown it as a learner.
    pub(crate) fn leads_alone(&self) -> Option<(Term, Option<RaftIndex>)> {
        let metrics = self.server_metrics.borrow_watched();
        let (config, term) = (&metrics.membership_config, Term(metrics.vote.leader_id.term));
        let is_alone = is_only_member(self.me, config.membership());
        let leads = metrics.state == ServerState::Leader
            && !self.network.office_status().has_stepped_down(term);
        let since = config.log_id().map(|id| RaftIndex(id.index));
        (is_alone && leads).then_some((term, since))
    }

    /// Returns the entry that made this machine the only member; `None` if there are others.
    pub fn sole_member_since(&self) -> Option<LogId> {
        let metrics = self.server_metrics.borrow_watched();
        let config = &metrics.membership_config;
        config.log_id().filter(|_| is_only_member(self.me, config.membership())).map(to_log_id)
    }

    /// Returns the latest term that this machine knows.
    pub fn term(&self) -> Term {
        Term(self.server_metrics.borrow_watched().vote.leader_id.term)
    }

    /// Returns the members of the group according to this machine's log.
    pub fn membership(&self) -> Membership {
        to_membership(self.server_metrics.borrow_watched().membership_config.membership())
    }

    /// Returns its voters: two sets during a change.
    pub(super) fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.server_metrics.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config();
        sets.iter().map(|voters| voters.iter().copied().map(NodeId).collect()).collect()
    }

    /// Returns the members of the group without a change that is not committed yet.
    pub(crate) fn committed_membership(&self) -> Membership {
        to_membership(self.server_metrics.borrow_watched().committed_membership_config.membership())
    }

    /// Returns the entry of the last committed change of the members.
    pub(crate) fn last_committed_change(&self) -> Option<LogId> {
        self.server_metrics.borrow_watched().committed_membership_config.log_id().map(to_log_id)
    }

    /// Returns whether a machine has a vote.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.membership().voters.iter().any(|voters| voters.contains(&node))
    }

    /// Returns whether this machine is the only voter.
    pub fn is_alone(&self) -> bool {
        quorum::is_only_voter(&self.voters(), self.me)
    }

    /// Returns the other machines that have a vote now, and after a change that is in progress.
    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        quorum::lasting_voters(&self.voters()).filter(|node| *node != self.me).collect()
    }

    /// Returns the last entry that each member is known to share with this machine's log. Only the
    /// leader has this.
    pub fn matched(&self) -> BTreeMap<NodeId, RaftIndex> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flatten();
        let matched =
            matched.filter_map(|(node, id)| Some((NodeId(*node), RaftIndex((*id)?.index))));
        matched.collect()
    }

    /// Returns the last entry that this machine's log knows to be committed. It may lag behind.
    pub fn committed(&self) -> Option<LogId> {
        (self.log_state)().committed
    }

    /// Returns the last entry of this machine's log.
    pub fn last_entry(&self) -> Option<LogId> {
        (self.log_state)().last
    }

    /// Waits until this machine is no longer a member.
    pub async fn until_removed(&self) {
        self.liveness.until_removed().await;
    }

    /// Returns whether this machine must neither vote, campaign nor follow: its disk does not have what it has
    /// promised.
    pub(super) fn stays_out(&self) -> bool {
        self.exclusion().is_some() || (self.has_lost_files)()
    }

    /// Returns whether the engine has stopped.
    pub(super) fn has_stopped(&self) -> bool {
        self.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Returns the id of this machine.
    pub fn me(&self) -> NodeId {
        self.me
    }
}

/// Returns whether a settled configuration has only this machine, with a vote.
fn is_only_member(me: NodeId, membership: &openraft::Membership<u64, BasicNode>) -> bool {
    let config = membership.get_joint_config();
    let votes_alone =
        matches!(&config[..], [voters] if voters.len() == 1 && voters.contains(&me.0));
    // Every voter is a node, so an upper bound is enough. It takes no counting.
    votes_alone && membership.nodes().size_hint().1 == Some(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A learner may respond with an entry that its leader has not applied yet.
    #[test]
    fn only_member_has_neither_learners_nor_a_joint_configuration() {
        let is_only = |voters: &[&[u64]], nodes: &[u64]| {
            let voters = voters.iter().map(|voters| voters.iter().copied().collect()).collect();
            let nodes: BTreeMap<_, _> =
                nodes.iter().map(|node| (*node, BasicNode::default())).collect();
            is_only_member(NodeId(1), &openraft::Membership::new(voters, nodes).unwrap())
        };
        assert!(is_only(&[&[1]], &[1]));
        for (voters, nodes) in [
            (&[&[1][..]][..], &[1, 2][..]),
            (&[&[1], &[1, 2]], &[1, 2]),
            (&[&[1, 2]], &[1, 2]),
            (&[&[2]], &[2]),
            (&[&[2]], &[1, 2]),
        ] {
            assert!(!is_only(voters, nodes), "{voters:?} of {nodes:?}");
        }
    }
}
