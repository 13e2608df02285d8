//! The office of the leader: its heartbeats, and when it steps down.
//!
//! ```text
//! leader ─┬─ entries ──────────────▶ follower     in transit, or waiting for its disk
//!         └─ heartbeat  heartbeat ─▶              if it has not answered recently
//!                     ◀─ responses: a majority is reachable
//! ```
//!
//! openraft keeps a leader in office without responses from a majority, or whose disk hangs.
//! Its heartbeats would prevent an election for ever. Such a leader therefore steps down, and sends
//! nothing more (check quorum; Raft dissertation, section 6.2), when:
//!
//! * no majority has responded for an election timeout,
//! * its own disk delays what the others have on theirs, for an election timeout or for half of the
//!   last ten seconds,
//! * its files have vanished, or
//! * its entries reach no majority, although its heartbeats do (`delivery`).
//!
//! The last three count only if the others are a majority without it.
//!
//! To Raft, that silence is a partition. So a leader that knows no later term may resume its own.

use std::collections::BTreeSet;

use etcd_log::{NodeId, Term, Vote};
use tokio::time::Instant;

use super::facts::Facts;
use super::messages::{Effect, Job, Notice, StepDownReason};
use crate::consensus::local_log::unsynced::DELAY_PERIOD;

/// The number of consecutive beats without a majority after which a leader steps down.
const MAX_MISSED: u32 = 3;

/// Whether this machine leads.
#[derive(Debug)]
pub(super) enum Office {
    /// It is not elected.
    Follower,
    Leader(Tenure),
    /// It sends nothing in this term. The phase outlasts the term, until this machine is elected again.
    SteppedDown {
        term: Term,
        at: Instant,
    },
    /// It leads again, but has not applied what it proposed before it stepped down.
    Resuming(Tenure),
}

/// An uninterrupted time as the leader.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) vote: Vote,
    first_beat: Option<Instant>,
    /// The last beat, if there were other members.
    last_round: Option<Instant>,
    /// The number of consecutive beats without a majority.
    missed: u32,
    /// The machines to which a heartbeat is on its way.
    in_flight: BTreeSet<NodeId>,
}

impl Office {
    /// Follows openraft, which alone knows of an election or a later term.
    pub(super) fn follow_raft(&mut self, facts: &Facts) {
        let has_changed = match self {
            Self::SteppedDown { term, .. } => {
                facts.elected_by.is_some_and(|vote| vote.term > *term)
            }
            Self::Follower | Self::Leader(_) | Self::Resuming(_) => self.vote() != facts.elected_by,
        };
        if has_changed {
            *self = match facts.elected_by {
                Some(vote) => Self::Leader(Tenure::new(vote)),
                None => Self::Follower,
            };
        }
    }

    /// Returns the vote with which this machine sends entries and heartbeats.
    pub(super) fn vote(&self) -> Option<Vote> {
        match self {
            Self::Leader(tenure) | Self::Resuming(tenure) => Some(tenure.vote),
            Self::Follower | Self::SteppedDown { .. } => None,
        }
    }

    pub(super) fn tenure(&mut self) -> Option<&mut Tenure> {
        match self {
            Self::Leader(tenure) | Self::Resuming(tenure) => Some(tenure),
            Self::Follower | Self::SteppedDown { .. } => None,
        }
    }

    /// Returns the term in which this machine leads or has stepped down.
    pub(super) fn term(&self) -> Option<Term> {
        match self {
            Self::Leader(tenure) | Self::Resuming(tenure) => Some(tenure.vote.term),
            Self::SteppedDown { term, .. } => Some(*term),
            Self::Follower => None,
        }
    }

    pub(super) fn stepped_down_at(&self) -> Option<Instant> {
        match self {
            Self::SteppedDown { at, .. } => Some(*at),
            Self::Follower | Self::Leader(_) | Self::Resuming(_) => None,
        }
    }

    /// Returns whether this machine serves clients as the leader.
    pub(super) fn serves(&self, facts: &Facts) -> bool {
        matches!(self, Self::Leader(_)) && facts.has_quorum
    }

    /// Steps down in a term, unless this machine has been elected in a later one.
    pub(super) fn step_down(&mut self, term: Term, facts: &Facts) {
        if self.term() <= Some(term) {
            *self = Self::SteppedDown { term, at: facts.now };
        }
    }

    /// Leads again with a vote, if this machine has stepped down in its term.
    pub(super) fn resume(&mut self, vote: Vote) {
        if matches!(self, Self::SteppedDown { term, .. } if *term == vote.term) {
            *self = Self::Resuming(Tenure::new(vote));
        }
    }

    /// Serves again once the log is applied. As after an election, nothing is decided on a state that lacks earlier
    /// proposals.
    pub(super) fn finish_resuming(&mut self, facts: &Facts) {
        *self = match std::mem::replace(self, Self::Follower) {
            Self::Resuming(tenure) if facts.has_applied_log => Self::Leader(tenure),
            unchanged => unchanged,
        };
    }
}

impl Tenure {
    fn new(vote: Vote) -> Self {
        Self { vote, first_beat: None, last_round: None, missed: 0, in_flight: BTreeSet::new() }
    }

    /// Counts a beat, and returns why this leader has to step down, if it has to.
    pub(super) fn check(&mut self, facts: &Facts) -> Option<StepDownReason> {
        let first_beat = *self.first_beat.get_or_insert(facts.now);
        if facts.has_quorum {
            self.missed = 0;
            return fault_that_others_lack(facts);
        }

        // A machine that was paused has responses that it has not read yet. Therefore beats are counted, not time.
        self.missed = self.missed.saturating_add(1);
        let is_new = facts.since(first_beat) < facts.min_timeout();
        (self.missed >= MAX_MISSED && !is_new).then_some(StepDownReason::NoMajority)
    }

    /// Sends a heartbeat to every member that has not answered recently, unless one is on its way.
    pub(super) fn send_heartbeats(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let two_beats = facts.timing.heartbeat * 2;
        if self.last_round.is_some_and(|last| facts.since(last) > two_beats) {
            effects.push(Effect::Report(Notice::LateHeartbeats));
        }
        self.last_round = (facts.members.len() > 1).then_some(facts.now);

        for node in facts.other_members() {
            if !facts.has_responded(node, two_beats) && self.in_flight.insert(node) {
                effects.push(Effect::Start(Job::Heartbeat { node, vote: self.vote }));
            }
        }
    }

    pub(super) fn heartbeat_ended(&mut self, node: NodeId) {
        self.in_flight.remove(&node);
    }
}

/// Returns a fault of this leader's disk or network, if the other machines could do without it.
fn fault_that_others_lack(facts: &Facts) -> Option<StepDownReason> {
    if !facts.has_quorum_without_me {
        None
    } else if facts.has_lost_files {
        Some(StepDownReason::LostFiles)
    } else if facts.current_delay >= facts.max_timeout() || facts.recent_delay >= DELAY_PERIOD / 2 {
        Some(StepDownReason::SlowDisk(facts.recent_delay))
    } else if !facts.delivers_to_majority {
        Some(StepDownReason::Undelivered)
    } else {
        None
    }
}
