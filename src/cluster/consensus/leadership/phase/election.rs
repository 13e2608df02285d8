//! Elections: when this machine asks whether a majority would vote for it (pre-vote), and when it campaigns.
//!
//! ```text
//!    ┌── a leader was heard, or the pre-vote is lost ──┐
//!    ▼                                                 │
//! Waiting ─ timeout ─▶ AligningClock, if needed ─▶ PreVoting ─▶ Won ─▶ Campaigning ─▶ Waiting
//!    ├─ the only member ─▶ Resting, until the next beat
//!    └─ excluded ────────▶ Out, for ever
//! ```
//!
//! Without pre-vote (Raft dissertation, section 9.6), a machine that was paused or partitioned
//! would return with a higher term and depose a healthy leader.
//!
//! An election takes three syncs in a row: the candidate's vote, the voter's, and the result. On slow disks,
//! that exceeds the timeout. So a voter that waits for one of them neither campaigns nor grants a pre-vote.

use std::time::Duration;

use etcd_log::{LogId, LogTime, NodeId, Term};
use tokio::time::Instant;

use super::facts::Facts;
use super::messages::{ClockResponse, Effect, Job, Lane, Notice};
use super::poll::{Outcome, Poll};

/// The first election timeout after a start. It is short, as there may be no leader.
const FIRST_WAIT: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(150));

/// The election timer, and the round that follows a timeout.
#[derive(Debug)]
pub(super) struct Election {
    pub(super) stage: Stage,
    /// When the current timeout began. It runs on during a round.
    since: Instant,
    /// When this machine last voted for another one.
    voted_at: Option<Instant>,
    /// The term of the last candidate that this machine has refused.
    refused_in: Term,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// The timeout runs.
    Waiting,
    /// No timer runs, so that an idle process sleeps.
    Resting,
    /// The voters are asked for their log clocks. `latest` is that of those that would refuse this machine.
    AligningClock { poll: Poll, latest: Option<LogTime> },
    /// The members are asked whether they would vote for a log that ends with `last`.
    PreVoting { poll: Poll, begun: Instant, last: Option<LogId> },
    /// A majority would. The rules decide what follows, in the same step.
    Won,
    /// openraft has been asked to request votes.
    Campaigning,
    /// This machine never campaigns again.
    Out,
}

impl Election {
    /// Begins the first timeout. The only voter has none.
    pub(super) fn start(facts: &Facts, effects: &mut Vec<Effect>) -> Self {
        let range = if facts.is_alone() { None } else { Some(FIRST_WAIT) };
        effects.push(Effect::Start(Job::AwaitTimeout { since: facts.now, range }));
        Self {
            stage: Stage::Waiting,
            since: facts.now,
            voted_at: None,
            refused_in: Term::default(),
        }
    }

    pub(super) fn note_vote(&mut self, facts: &Facts) {
        self.voted_at = Some(facts.now);
    }

    pub(super) fn note_refusal(&mut self, term: Term) {
        self.refused_in = term;
    }

    /// Returns when the timeout last restarted: when a leader was heard from, or this machine voted for another one
    /// (Raft dissertation, section 3.4). While disks are slow, that may be in the future.
    pub(super) fn last_restart(&self, facts: &Facts) -> Option<Instant> {
        let last_contact = facts.leader_heard_at().max(self.voted_at);
        last_contact.max(facts.voting_until())
    }

    /// Ends a timeout. `serves` is whether this machine leads with a majority.
    pub(super) fn timed_out(&mut self, serves: bool, facts: &Facts, effects: &mut Vec<Effect>) {
        if !matches!(self.stage, Stage::Waiting) {
            return;
        }
        if facts.is_settled_alone {
            self.stage = Stage::Resting;
        } else {
            self.begin_round(serves, facts, effects);
        }
    }

    /// Ends a rest: for the only member, a beat means that something has changed.
    pub(super) fn beat(&mut self, serves: bool, facts: &Facts, effects: &mut Vec<Effect>) {
        if matches!(self.stage, Stage::Resting) {
            self.begin_round(serves, facts, effects);
        }
    }

    fn begin_round(&mut self, serves: bool, facts: &Facts, effects: &mut Vec<Effect>) {
        if facts.stays_out {
            self.stage = Stage::Out;
            return;
        }
        if let Some(restart) = self.last_restart(facts).filter(|restart| *restart > self.since) {
            self.since = restart;
            return self.wait(facts, effects);
        }

        self.since = facts.now;
        // A leader without a majority asks for pre-votes too: another machine may lead in a later term.
        if serves {
            self.wait(facts, effects);
        } else if facts.has_wrong_clock() {
            self.ask_for_clocks(facts, effects);
        } else {
            self.ask_for_pre_votes(facts, effects);
        }
    }

    /// Begins the next timeout.
    pub(super) fn wait(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        self.stage = Stage::Waiting;
        let range = Some(facts.timing.election);
        effects.push(Effect::Start(Job::AwaitTimeout { since: self.since, range }));
    }

    /// Asks whether the log clock has to be set back. This machine cannot decide that alone: it may be its wall clock
    /// that is wrong.
    fn ask_for_clocks(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let asked = facts.other_members().filter(|node| facts.is_voter(*node));
        let poll = Poll::new(facts.me, facts.voters.clone(), asked);
        effects.extend(poll.awaited().map(|node| Effect::Start(Job::AskForClock(node))));
        self.stage = Stage::AligningClock { poll, latest: None };
    }

    pub(super) fn clock_reported(&mut self, node: NodeId, response: ClockResponse) {
        let Stage::AligningClock { poll, latest } = &mut self.stage else { return };
        poll.count(node, response == ClockResponse::Accepts);
        if let ClockResponse::Refuses(time) = response {
            *latest = Some(time).max(*latest);
        }
    }

    fn ask_for_pre_votes(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        // Until its removal is committed, a machine may be the only one whose log can win. A learner cannot win, but
        // asks too, since the responses name the leader.
        let may_lead = facts.is_voter(facts.me) || facts.is_committed_voter;
        let voters = if may_lead { facts.voters.clone() } else { Vec::new() };
        let poll = Poll::new(facts.me, voters, facts.other_members());
        let last = facts.last_entry;
        effects.extend(poll.awaited().map(|node| Effect::Start(Job::AskForPreVote { node, last })));
        self.stage = Stage::PreVoting { poll, begun: facts.now, last };
    }

    pub(super) fn pre_voted(&mut self, node: NodeId, is_granted: bool) {
        if let Stage::PreVoting { poll, .. } = &mut self.stage {
            poll.count(node, is_granted);
        }
    }

    /// Moves on from each poll that is decided.
    pub(super) fn advance(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        self.conclude_clocks(facts, effects);
        self.conclude_pre_votes(facts, effects);
    }

    fn conclude_clocks(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Stage::AligningClock { poll, latest } = &self.stage else { return };
        match poll.outcome() {
            Outcome::Open => return,
            Outcome::Won => effects.push(Effect::Cancel(Lane::Election)),
            Outcome::Lost => effects.extend(latest.map(Effect::SetClockBack)),
        }
        self.ask_for_pre_votes(facts, effects);
    }

    fn conclude_pre_votes(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Stage::PreVoting { poll, begun, last } = &self.stage else { return };
        match poll.outcome() {
            Outcome::Open => {}
            Outcome::Lost => {
                effects.push(Effect::SearchForLeader { last: *last });
                self.wait(facts, effects);
            }
            Outcome::Won => {
                effects.push(Effect::Cancel(Lane::Election));
                // After a leader or another candidate was heard from, this machine would lose its majority at once.
                if self.last_restart(facts) >= Some(*begun) {
                    self.wait(facts, effects);
                } else {
                    self.stage = Stage::Won;
                }
            }
        }
    }

    pub(super) fn campaign(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        // openraft refuses a candidate with a shorter log without entering its term. This machine
        // skips that term, where it could lose to the candidate's vote for itself.
        let skips_term = self.refused_in > facts.term;
        if skips_term {
            effects.push(Effect::Report(Notice::SkippingTerm));
        }
        effects.push(Effect::Start(Job::Campaign { skips_term }));
        self.stage = Stage::Campaigning;
    }

    pub(super) fn campaigned(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        if matches!(self.stage, Stage::Campaigning) {
            self.wait(facts, effects);
        }
    }
}
