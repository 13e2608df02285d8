//! Handover: a leader passes its leadership to another voter (Raft dissertation, section 3.10).
//!
//! ```text
//!                ┌─── too slow, or refused: the next voter ───┐
//!                ▼                                            │
//! leader      Choosing ─ one is ready ─▶ Pausing ─▶ Asking: "take over" ─▶ step down ─▶ AwaitingSuccessor
//! successor                                                   └─▶ campaign at once
//! voters                               vote, although they hear a leader ◀─┘
//! ```
//!
//! It is an ordinary election without the timeout before it, so safety depends on none of these
//! steps. Requests wait in the proposer's queue meanwhile, and no batch is in flight: none fails, and
//! none has an unknown outcome.
//!
//! A successor that refuses changes nothing. So the leader sends the request itself: openraft's
//! trigger would end its term in any case. If a successor fails after it has accepted, the machines
//! elect a leader after their timeout.
//!
//! A leader hands over when it is asked to, when it is stopped or removed, and when its disk is nearly full.
//! Each step takes a round trip and a sync of the disk. The messages do not carry the reason, so only the former
//! leader knows whether a fault has caused a handover. The other voters take each one for planned.

use std::collections::{BTreeSet, VecDeque};

use etcd_log::{NodeId, Vote};
use tokio::time::Instant;

use super::facts::Facts;
use super::messages::{Effect, HandoverError, Job, Lane};

/// For how many election timeouts a former leader waits at most, while votes are being written.
const MAX_ELECTIONS: u32 = 3;

/// A handover that is under way.
#[derive(Debug)]
pub(super) struct Handover {
    pub(super) stage: Stage,
    pub(super) cause: Cause,
    /// The vote of the leadership that is handed over.
    pub(super) vote: Vote,
    /// The voters that are neither ready nor have failed yet.
    pub(super) preparing: BTreeSet<NodeId>,
    /// Those that are ready and have not been tried, the fastest first.
    ready: VecDeque<NodeId>,
    /// Why the last voter has failed.
    failure: Option<HandoverError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Requested,
    FullDisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// No voter is ready yet. Proposals continue.
    Choosing,
    /// The batches in flight are completed, and this voter gets all entries.
    Pausing(NodeId),
    /// Proposals are paused, and the voter is asked to take over.
    Asking(NodeId),
    /// It has accepted, and this machine has stepped down. Proposals stay paused, and then go to the successor.
    AwaitingSuccessor { successor: NodeId, since: Instant },
}

impl Handover {
    /// Begins a handover to the first wanted voter that is ready.
    pub(super) fn begin(
        cause: Cause,
        vote: Vote,
        is_wanted: impl Fn(&NodeId) -> bool,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let preparing: BTreeSet<_> = facts.other_voters().filter(is_wanted).collect();
        effects.extend(preparing.iter().map(|node| Effect::Start(Job::PrepareSuccessor(*node))));
        Self {
            stage: Stage::Choosing,
            cause,
            vote,
            preparing,
            ready: VecDeque::new(),
            failure: None,
        }
    }

    pub(super) fn prepared(&mut self, node: NodeId, result: Result<(), HandoverError>) {
        if !self.preparing.remove(&node) {
            return;
        }
        match result {
            Ok(()) => self.ready.push_back(node),
            // What becomes of a voter that was ready says more.
            Err(_) if self.stage != Stage::Choosing => {}
            Err(error) => self.failure = Some(error),
        }
    }

    /// Ends the wait for the pause. Returns whether the successor is asked now.
    pub(super) fn paused(&mut self, is_in_time: bool, effects: &mut Vec<Effect>) -> bool {
        let Stage::Pausing(successor) = self.stage else { return false };
        if is_in_time {
            effects.push(Effect::Start(Job::AskToTakeOver { successor, vote: self.vote }));
            self.stage = Stage::Asking(successor);
        } else {
            self.choose_again(HandoverError::Behind, effects);
        }
        is_in_time
    }

    /// Takes the response of the successor. Returns whether it has accepted, so that this leader has to step down.
    pub(super) fn answered(
        &mut self,
        result: Result<(), HandoverError>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Stage::Asking(successor) = self.stage else { return false };
        if let Err(error) = result {
            self.choose_again(error, effects);
            return false;
        }
        self.stage = Stage::AwaitingSuccessor { successor, since: facts.now };
        effects.push(Effect::Start(Job::AwaitSuccessor));
        true
    }

    fn choose_again(&mut self, failure: HandoverError, effects: &mut Vec<Effect>) {
        effects.push(Effect::ResumeProposals);
        self.failure = Some(failure);
        self.stage = Stage::Choosing;
    }

    /// Tries the next voter that is ready, unless one is being tried. Returns why the handover has failed, if none is
    /// left. `leads_by` is the vote with which this machine leads now.
    pub(super) fn choose(
        &mut self,
        leads_by: Option<Vote>,
        effects: &mut Vec<Effect>,
    ) -> Option<HandoverError> {
        if self.stage != Stage::Choosing {
            return None;
        }
        if leads_by != Some(self.vote) {
            return Some(self.failure.take().unwrap_or(HandoverError::NotLeader));
        }

        if let Some(successor) = self.ready.pop_front() {
            effects.push(Effect::Start(Job::PauseProposals { successor }));
            self.stage = Stage::Pausing(successor);
        } else if self.preparing.is_empty() {
            return Some(self.failure.take().unwrap_or(HandoverError::Unreachable));
        }
        None
    }

    /// Returns the result once a later leader is heard from, or the election timeout has passed. `last_restart` is
    /// when that timeout last restarted.
    pub(super) fn look_for_successor(
        &self,
        last_restart: Option<Instant>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<NodeId, HandoverError>> {
        let Stage::AwaitingSuccessor { successor, since } = self.stage else { return None };
        let timeout = facts.max_timeout();
        let is_later =
            |leader: &Vote| (leader.term, leader.node) > (self.vote.term, self.vote.node);
        let restart = last_restart.unwrap_or(since).max(since);
        let is_over =
            facts.since(restart) >= timeout || facts.since(since) >= timeout * MAX_ELECTIONS;

        match facts.leader_within(timeout).filter(is_later) {
            Some(leader) if leader.node == successor => Some(Ok(successor)),
            Some(_) => Some(Err(HandoverError::NotElected)),
            None if is_over => Some(Err(HandoverError::NotElected)),
            None => {
                effects.push(Effect::Start(Job::AwaitSuccessor));
                None
            }
        }
    }

    /// Releases all that the handover holds.
    pub(super) fn end(self, effects: &mut Vec<Effect>) {
        effects.push(Effect::Cancel(Lane::Handover));
        if self.stage != Stage::Choosing {
            effects.push(Effect::ResumeProposals);
        }
    }
}
