//! Replaces a leader that reaches the other machines, while they cannot reach it: a firewall or a proxy blocks its
//! peer port.
//!
//! ```text
//! Trusting ─ a request fails ─▶ Probing ─ heard, no response ─▶ Polling ─ a majority agrees ─▶ Deposing
//! ```
//!
//! Its heartbeats get their responses, so it stays in office, and no follower times out. But no follower can forward a
//! write, or confirm a read. The takeover is that of a `handover`, so safety depends on none of these steps.
//!
//! While the leader takes writes, the candidate's log may be too short. Its term deposes the leader nevertheless, and
//! in the election that follows, the machines that could not reach that leader refuse its pre-votes.

use etcd_log::{NodeId, Vote};
use tokio::time::Instant;

use super::facts::Facts;
use super::messages::{Effect, Job, Lane, Notice};
use super::poll::{Outcome, Poll};

/// For how many election timeouts a machine refuses the pre-votes of a leader that it could not reach.
const INELIGIBLE_ELECTIONS: u32 = 3;

/// The suspicion against the leader.
#[derive(Debug, Default)]
pub(super) struct UnreachableLeader {
    pub(super) stage: Stage,
    /// The number of failed requests that have been looked into.
    handled_failures: u64,
    /// The last leader that was heard and could not be reached, and when.
    found: Option<(NodeId, Instant)>,
}

#[derive(Debug, Default)]
pub(super) enum Stage {
    #[default]
    Trusting,
    /// This machine probes the leader of this vote.
    Probing(Vote),
    /// The other voters probe it.
    Polling(Vote, Poll),
    /// This machine campaigns against it.
    Deposing(Vote),
}

impl UnreachableLeader {
    /// Probes the leader if a request to it has failed since the last probe began.
    pub(super) fn beat(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        if !matches!(self.stage, Stage::Trusting) || self.handled_failures == facts.failed_requests
        {
            return;
        }
        self.handled_failures = facts.failed_requests;
        if facts.is_voter(facts.me) {
            // A leader that has failed is no longer heard by then, and an ordinary election follows.
            let after = facts.min_timeout();
            effects.push(Effect::Start(Job::ProbeLeader { leader: facts.known_vote.node, after }));
            self.stage = Stage::Probing(facts.known_vote);
        }
    }

    pub(super) fn probed(
        &mut self,
        is_unreachable: bool,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        let Stage::Probing(vote) = self.stage else { return };
        if !is_unreachable {
            self.stage = Stage::Trusting;
            return;
        }

        let leader = vote.node;
        self.note_found(leader, facts);
        let asked = facts.other_voters().filter(|node| *node != leader);
        let poll = Poll::new(facts.me, facts.voters.clone(), asked);
        effects.extend(poll.awaited().map(|node| Effect::Start(Job::AskToProbe { node, leader })));
        self.stage = Stage::Polling(vote, poll);
    }

    pub(super) fn probe_reported(&mut self, node: NodeId, is_unreachable: bool) {
        if let Stage::Polling(_, poll) = &mut self.stage {
            poll.count(node, is_unreachable);
        }
    }

    /// Moves on from a poll that is decided. `would_lead` is whether this machine would work as the successor.
    pub(super) fn advance(&mut self, would_lead: bool, effects: &mut Vec<Effect>) {
        let Stage::Polling(vote, poll) = &self.stage else { return };
        let outcome = poll.outcome();
        if outcome == Outcome::Open {
            return;
        }

        effects.push(Effect::Cancel(Lane::UnreachableLeader));
        if outcome == Outcome::Won && would_lead {
            effects.push(Effect::Start(Job::Depose(*vote)));
            self.stage = Stage::Deposing(*vote);
        } else {
            self.stage = Stage::Trusting;
        }
    }

    pub(super) fn deposed(&mut self, has_campaigned: bool, effects: &mut Vec<Effect>) {
        let Stage::Deposing(vote) = self.stage else { return };
        if has_campaigned {
            effects.push(Effect::Report(Notice::Deposing(vote.term)));
        }
        self.stage = Stage::Trusting;
    }

    /// Notes that a leader is heard, and cannot be reached.
    pub(super) fn note_found(&mut self, leader: NodeId, facts: &Facts) {
        self.found = Some((leader, facts.now));
    }

    /// Returns whether a machine was recently such a leader, and so should not be elected again.
    pub(super) fn was(&self, node: NodeId, facts: &Facts) -> bool {
        let within = facts.max_timeout() * INELIGIBLE_ELECTIONS;
        self.found.is_some_and(|(leader, at)| leader == node && facts.since(at) < within)
    }
}
