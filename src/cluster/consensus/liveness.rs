//! Liveness: which machines were heard from, and when.
//!
//! A follower that has recently heard from its leader votes for no other machine. A leader that no
//! majority has answered recently steps down (`heartbeat`). Both are decided here, by the monotonic
//! clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{NodeId, Term, Vote};
use openraft::BasicNode;
use openraft::Membership;
use tokio::sync::watch;
use tokio::time::Instant;

use super::quorum;
use crate::peers::LeaderHint;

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
    /// Whether a request to the leader has failed or taken long since it was last probed.
    suspects_leader: bool,
    /// The last leader that was heard and could not be reached, and when.
    unreachable_leader: Option<(NodeId, Instant)>,
    /// When this machine last voted for another one.
    voted: Option<Instant>,
    /// The leader that another machine reports.
    leader_hint: Option<LeaderHint>,
    /// For each machine, when the last request that got a response was sent.
    responded: BTreeMap<NodeId, Instant>,
    /// For each machine that owes this leader a response, when the first heartbeat without one was sent.
    awaited: BTreeMap<NodeId, Instant>,
    /// When each machine was last heard from.
    reached: BTreeMap<NodeId, Instant>,
    /// When this machine was last seen to lead with a majority.
    with_majority: Option<Instant>,
    /// The latest term in which this machine has stepped down, and when.
    stepped_down: Option<(Term, Instant)>,
    /// The term that it has resumed, until it has applied what it proposed before.
    resuming: Option<Term>,
    /// Until when this machine does not campaign.
    cooldown_until: Option<Instant>,
    /// The term of the last candidate that this machine has refused.
    refused_in: Term,
    /// When this machine last took part in a handover that it takes for planned.
    planned_handover: Option<Instant>,
}

impl Liveness {
    /// Notes a valid message from a leader.
    pub(crate) fn heard_leader(&self, vote: Vote) {
        let mut contacts = lock(&self.heard);
        contacts.leader = Some((vote, Instant::now()));
        let earliest = contacts.earliest_leader.get_or_insert((vote.term, vote.node));
        *earliest = (vote.term, vote.node).min(*earliest);
    }

    /// Returns whether this process has ever heard from a leader.
    pub(super) fn has_heard_any_leader(&self) -> bool {
        lock(&self.heard).earliest_leader.is_some()
    }

    /// Returns whether all leaders that this process has heard from were elected after this one. It then has
    /// acknowledged nothing to that one.
    pub(super) fn has_heard_only_after(&self, leader: Vote) -> bool {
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

    /// Returns when a leader was last heard from, or this machine has stepped down.
    pub(crate) fn last_led(&self) -> Option<Instant> {
        let contacts = lock(&self.heard);
        contacts.leader.map(|(_, at)| at).max(contacts.stepped_down.map(|(_, at)| at))
    }

    /// Notes that this machine leads with a majority.
    pub(super) fn note_majority(&self) {
        lock(&self.heard).with_majority = Some(Instant::now());
    }

    /// Returns when that was last noted.
    pub(super) fn last_with_majority(&self) -> Option<Instant> {
        lock(&self.heard).with_majority
    }

    /// Notes that a request to the leader has failed or takes long.
    pub(super) fn suspect_leader(&self) {
        lock(&self.heard).suspects_leader = true;
    }

    /// Returns whether that has happened since the last call.
    pub(super) fn take_suspicion(&self) -> bool {
        std::mem::take(&mut lock(&self.heard).suspects_leader)
    }

    /// Notes that a leader is heard, and cannot be reached.
    pub(super) fn note_unreachable_leader(&self, node: NodeId) {
        lock(&self.heard).unreachable_leader = Some((node, Instant::now()));
    }

    /// Returns whether that was noted of a machine within this time.
    pub(super) fn was_unreachable_leader(&self, node: NodeId, within: Duration) -> bool {
        let noted = lock(&self.heard).unreachable_leader;
        noted.is_some_and(|(leader, at)| leader == node && at.elapsed() < within)
    }

    /// Notes that this machine has voted for another one.
    pub(crate) fn voted(&self) {
        lock(&self.heard).voted = Some(Instant::now());
    }

    /// Returns when the election timeout last restarted: when a leader was heard from, or this
    /// machine voted for another one (Raft dissertation, section 3.4).
    pub(crate) fn timeout_reset(&self) -> Option<Instant> {
        let contacts = lock(&self.heard);
        contacts.leader.map(|(_, at)| at).max(contacts.voted)
    }

    /// Notes the leader that another machine reports.
    pub(crate) fn note_leader_hint(&self, leader: LeaderHint) {
        lock(&self.heard).leader_hint = Some(leader);
    }

    /// Returns the leader that another machine reports, once.
    pub(crate) fn take_leader_hint(&self) -> Option<LeaderHint> {
        lock(&self.heard).leader_hint.take()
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
    pub(super) fn await_response(&self, node: NodeId) {
        lock(&self.heard).awaited.entry(node).or_insert_with(Instant::now);
    }

    /// Forgets the heartbeats without a response, since this machine does not lead.
    pub(super) fn await_nothing(&self) {
        lock(&self.heard).awaited.clear();
    }

    /// Returns since when a machine has owed a response; `None` if it owes none.
    pub(super) fn awaited_since(&self, node: NodeId) -> Option<Instant> {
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

    /// Steps down in a term: no entries or heartbeats are sent in it, unless this machine resumes.
    pub(crate) fn step_down(&self, term: Term) {
        lock(&self.heard).stepped_down = Some((term, Instant::now()));
    }

    /// Returns whether this machine has stepped down in a term.
    pub(crate) fn has_stepped_down(&self, term: Term) -> bool {
        lock(&self.heard).stepped_down.is_some_and(|(last, _)| last >= term)
    }

    /// Leads again in the term in which this machine has stepped down.
    pub(super) fn resume(&self) {
        let mut contacts = lock(&self.heard);
        contacts.resuming =
            contacts.stepped_down.take().map(|(term, _)| term).or(contacts.resuming);
    }

    pub(super) fn is_resuming(&self, term: Term) -> bool {
        lock(&self.heard).resuming == Some(term)
    }

    pub(super) fn end_resuming(&self) {
        lock(&self.heard).resuming = None;
    }

    /// Notes that this machine has refused its vote to a candidate of a term.
    pub(super) fn refused(&self, term: Term) {
        lock(&self.heard).refused_in = term;
    }

    /// Returns the term of the last candidate that this machine has refused.
    pub(super) fn refused_in(&self) -> Term {
        lock(&self.heard).refused_in
    }

    /// Notes that a handover begins, for which this machine knows of no fault.
    pub(super) fn note_planned_handover(&self) {
        lock(&self.heard).planned_handover = Some(Instant::now());
    }

    /// Returns whether that was noted within this time.
    pub(super) fn had_planned_handover(&self, within: Duration) -> bool {
        lock(&self.heard).planned_handover.is_some_and(|at| at.elapsed() < within)
    }

    /// Keeps this machine from standing for election for a while.
    pub(crate) fn begin_cooldown(&self, time: Duration) {
        lock(&self.heard).cooldown_until = Some(Instant::now() + time);
    }

    /// Returns whether this machine must not campaign now.
    pub(crate) fn is_cooling_down(&self) -> bool {
        lock(&self.heard).cooldown_until.is_some_and(|until| Instant::now() < until)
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

    /// Otherwise two machines depose each other in turn, and no leader stays.
    #[test]
    fn vote_for_another_machine_resets_the_election_timeout() {
        let liveness = Liveness::default();
        assert_eq!(liveness.timeout_reset(), None);
        liveness.heard_leader(Vote { term: Term(1), node: NodeId(2), committed: true });
        let heard = liveness.timeout_reset();
        liveness.voted();
        assert!(heard.is_some() && liveness.timeout_reset() > heard);
        assert_eq!(liveness.last_led(), heard, "a candidate is no leader yet");
    }

    #[test]
    fn stepping_down_lasts_for_the_term_unless_it_is_resumed() {
        let liveness = Liveness::default();
        assert!(!liveness.has_stepped_down(Term(1)));
        liveness.step_down(Term(3));
        assert!(liveness.has_stepped_down(Term(2)) && liveness.has_stepped_down(Term(3)));
        assert!(!liveness.has_stepped_down(Term(4)), "it was elected again");
        liveness.resume();
        assert!(!liveness.has_stepped_down(Term(3)));
    }
}
