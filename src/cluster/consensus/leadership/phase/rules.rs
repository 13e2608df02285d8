//! The rules between the office, elections, handovers and the suspicion against a leader.
//!
//! | when | then | or else |
//! |---|---|---|
//! | a leader steps down for a fault of its own | it is unfit for a while | it would win the next election |
//! | that fault is one of its disk | it names a successor, without a pause of proposals | its batch in flight may never end, and the others would wait for a timeout |
//! | a leader's disk is nearly full | it hands over, and stays in office if it cannot | no machine would serve reads |
//! | a successor accepts | the leader steps down in that step | its heartbeats would delay the election if the successor fails |
//! | a pre-vote is won | the machine still leaves the election to a longer log, and to fitter machines | a write could be lost, or a poor leader elected |
//! | it is won by a leader that knows no later term | it resumes that term | nothing would end its silence: openraft takes it for the leader, and has no call to end a term |
//! | a machine leads, hears a leader, or is writing a vote | it grants no pre-vote | one bad link would depose a healthy leader |
//! | a leader could not be reached | its log counts as empty in a pre-vote, and its end as unplanned | it would be elected again |

use etcd_log::{LogId, NodeId, Vote};
use tokio::time::Instant;

use super::election::{self, Election};
use super::facts::Facts;
use super::fitness::{self, Fitness};
use super::handover::{Cause, Handover};
use super::invariants;
use super::longest_log::LongestLog;
use super::messages::{
    Effect, Event, HandoverError, Notice, Objection, OfficeStatus, Question, StepDownReason,
};
use super::office::Office;
use super::unreachable_leader::UnreachableLeader;

/// The phase of each part, and the times that concern more than one.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub(super) office: Office,
    pub(super) election: Election,
    pub(super) handover: Option<Handover>,
    pub(super) unreachable_leader: UnreachableLeader,
    fitness: Fitness,
    longest_log: LongestLog,
    started_at: Instant,
    /// From when on a full disk causes the next handover.
    full_disk_retry: Instant,
    /// The last beat at which this machine led with a majority.
    last_served: Option<Instant>,
    /// When it last took part in a handover for which it knows of no fault.
    planned_handover: Option<Instant>,
}

impl Leadership {
    /// Returns the state of a machine that starts, and what has to be done for it.
    pub(crate) fn start(facts: &Facts) -> (Self, Vec<Effect>) {
        let mut effects = Vec::new();
        let leadership = Self {
            office: Office::Follower,
            election: Election::start(facts, &mut effects),
            handover: None,
            unreachable_leader: UnreachableLeader::default(),
            fitness: Fitness::default(),
            longest_log: LongestLog::default(),
            started_at: facts.now,
            full_disk_retry: facts.now,
            last_served: None,
            planned_handover: None,
        };
        (leadership, effects)
    }

    /// Moves to the next phases, and returns what has to be done for them.
    pub(crate) fn next(&mut self, event: Event, facts: &Facts) -> Vec<Effect> {
        let mut effects = Vec::new();
        let before = self.office_status();
        let is_question = matches!(event, Event::Asked(_));

        self.office.follow_raft(facts);
        self.note(event, facts, &mut effects);
        self.advance_election(facts, &mut effects);
        self.advance_handover(facts, &mut effects);
        let would_lead = self.fitness.check_successor(facts).is_ok();
        self.unreachable_leader.advance(would_lead, &mut effects);

        invariants::check_phases(self, before, facts);
        invariants::check_effects(self, &effects, is_question, facts);
        effects
    }

    /// Returns what other tasks have to know from now on.
    pub(crate) fn office_status(&self) -> OfficeStatus {
        let mut office_status = OfficeStatus {
            stepped_down: None,
            resuming: None,
            last_in_office: self.last_served.max(self.office.stepped_down_at()),
            planned_handover: self.planned_handover,
        };
        match &self.office {
            Office::SteppedDown { term, .. } => office_status.stepped_down = Some(*term),
            Office::Resuming(tenure) => office_status.resuming = Some(tenure.vote.term),
            Office::Follower | Office::Leader(_) => {}
        }
        office_status
    }

    /// Returns whether a handover is under way. The request for another one has to wait for its end.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.handover.is_some()
    }

    /// Passes an event to the parts that it concerns.
    fn note(&mut self, event: Event, facts: &Facts, effects: &mut Vec<Effect>) {
        match event {
            Event::Beat => self.beat(facts, effects),
            Event::Asked(question) => effects.push(Effect::Answer(self.answer(question, facts))),
            Event::Voted => self.election.note_vote(facts),
            Event::VoteRefused(term) => self.election.note_refusal(term),
            Event::SuccessorCampaigns { former_leader } => {
                self.note_successor(former_leader, facts);
            }
            Event::LastEntryReported { node, last } => self.longest_log.note(node, last, facts),
            Event::FoundUnreachable(leader) => self.unreachable_leader.note_found(leader, facts),
            Event::Stopping => self.fitness.cool_down(fitness::WHILE_STOPPING, facts),
            Event::HandoverRequested { wanted } => self.hand_over(&wanted, facts, effects),
            Event::HandoverAbandoned => self.abandon_handover(effects),

            Event::HeartbeatEnded(node) => {
                if let Some(tenure) = self.office.tenure() {
                    tenure.heartbeat_ended(node);
                }
            }

            Event::TimedOut => self.election.timed_out(self.office.serves(facts), facts, effects),
            Event::ClockReported { node, response } => self.election.clock_reported(node, response),
            Event::PreVoted { node, is_granted } => self.election.pre_voted(node, is_granted),
            Event::Campaigned => self.election.campaigned(facts, effects),

            Event::SuccessorPrepared { node, result } => {
                if let Some(handover) = &mut self.handover {
                    handover.prepared(node, result);
                }
            }
            Event::Paused { is_in_time } => self.paused(is_in_time, facts, effects),
            Event::TakeOverAnswered(result) => self.take_over_answered(result, facts, effects),
            Event::SuccessorAwaited => self.look_for_successor(facts, effects),

            Event::LeaderProbed { is_unreachable } => {
                self.unreachable_leader.probed(is_unreachable, facts, effects);
            }
            Event::ProbeReported { node, is_unreachable } => {
                self.unreachable_leader.probe_reported(node, is_unreachable);
            }
            Event::Deposed { has_campaigned } => {
                self.unreachable_leader.deposed(has_campaigned, effects);
            }
        }
    }

    fn beat(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        self.office.finish_resuming(facts);
        if self.office.serves(facts) {
            self.last_served = Some(facts.now);
        }
        self.keep_office(facts, effects);
        self.hand_over_if_full(facts, effects);
        self.election.beat(self.office.serves(facts), facts, effects);
        self.unreachable_leader.beat(facts, effects);
    }
}

/// The office.
impl Leadership {
    /// Sends heartbeats, or steps down.
    fn keep_office(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Some(tenure) = self.office.tenure() else { return effects.push(Effect::ForgetFaults) };
        let vote = tenure.vote;
        match tenure.check(facts) {
            None => tenure.send_heartbeats(facts, effects),
            Some(reason) => self.step_down(vote, reason, facts, effects),
        }
    }

    fn step_down(
        &mut self,
        vote: Vote,
        reason: StepDownReason,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        self.office.step_down(vote.term, facts);
        effects.push(Effect::Report(Notice::SteppedDown(vote.term, reason)));
        match reason {
            StepDownReason::NoMajority => {}
            StepDownReason::SlowDisk(_) | StepDownReason::LostFiles => {
                self.fitness.cool_down(fitness::AFTER_FAULT, facts);
                let responds = |node: &NodeId| facts.has_responded(*node, facts.max_timeout());
                let candidates = facts.other_voters().filter(responds).collect();
                effects.push(Effect::NameSuccessor { vote, candidates });
            }
            // No successor has its last entry.
            StepDownReason::Undelivered => self.fitness.cool_down(fitness::AFTER_FAULT, facts),
        }
    }
}

/// This machine as a candidate, and as a voter.
impl Leadership {
    /// Campaigns or resumes once a pre-vote is won, unless another machine goes first.
    fn advance_election(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        self.election.advance(facts, effects);
        if !matches!(self.election.stage, election::Stage::Won) {
            return;
        }

        if !self.may_stand(facts) {
            self.election.wait(facts, effects);
        } else if let Some(vote) = facts.elected_by {
            effects.push(Effect::Report(Notice::Resuming));
            self.office.resume(vote);
            self.election.wait(facts, effects);
        } else {
            self.election.campaign(facts, effects);
        }
    }

    fn may_stand(&self, facts: &Facts) -> bool {
        if facts.stays_out || self.longest_log.goes_before(facts.last_entry, facts) {
            return false;
        }
        let last_led = facts.leader_heard_at().max(self.office.stepped_down_at());
        let leaderless = facts.since(last_led.unwrap_or(self.started_at));
        leaderless >= self.fitness.head_start_of_others(facts)
    }

    fn answer(&mut self, question: Question, facts: &Facts) -> Result<(), Objection> {
        match question {
            Question::PreVote { candidate, last } => self.pre_vote(candidate, last, facts),
            Question::WouldLead => self.fitness.check_successor(facts),
            Question::TakeOver { leader, last } => self.take_over(leader, last, facts),
        }
    }

    /// Answers whether this machine would vote for another one. The term does not matter: a candidate in a past term
    /// learns the current one, and stands again in a later one.
    fn pre_vote(
        &mut self,
        candidate: NodeId,
        last: Option<LogId>,
        facts: &Facts,
    ) -> Result<(), Objection> {
        let last = if self.unreachable_leader.was(candidate, facts) { None } else { last };
        self.longest_log.note(candidate, last, facts);

        if facts.stays_out {
            Err(Objection::StaysOut)
        } else if self.office.serves(facts) || facts.leader_within(facts.min_timeout()).is_some() {
            Err(Objection::HasLeader)
        } else if facts.voting_until() >= Some(facts.now) {
            Err(Objection::IsVoting)
        } else if last < facts.last_entry || self.longest_log.goes_before(last, facts) {
            Err(Objection::LongerLog)
        } else {
            Ok(())
        }
    }

    /// Answers whether this machine campaigns now, as a leader asks it to.
    fn take_over(
        &mut self,
        leader: Vote,
        last: Option<LogId>,
        facts: &Facts,
    ) -> Result<(), Objection> {
        if facts.stays_out {
            return Err(Objection::StaysOut);
        }
        if leader != facts.known_vote || last != facts.last_entry || !facts.is_voter(facts.me) {
            return Err(Objection::NotCurrent);
        }
        self.planned_handover = Some(facts.now);
        Ok(())
    }

    fn note_successor(&mut self, former_leader: NodeId, facts: &Facts) {
        // The former leader knows itself whether it has planned this. One that cannot be reached is deposed.
        if former_leader != facts.me && !self.unreachable_leader.was(former_leader, facts) {
            self.planned_handover = Some(facts.now);
        }
    }
}

/// This machine as a leader that hands over.
impl Leadership {
    fn hand_over(&mut self, wanted: &[NodeId], facts: &Facts, effects: &mut Vec<Effect>) {
        if self.is_handing_over() {
            return;
        }
        match self.office.vote() {
            Some(vote) if self.office.serves(facts) => {
                let is_wanted = |node: &NodeId| wanted.contains(node);
                self.handover =
                    Some(Handover::begin(Cause::Requested, vote, is_wanted, facts, effects));
            }
            _ => effects.push(Effect::EndHandover(Err(HandoverError::NotLeader))),
        }
    }

    fn hand_over_if_full(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Some(vote) = self.office.vote() else { return };
        let is_due = facts.is_disk_low && facts.now >= self.full_disk_retry;
        if is_due && self.office.serves(facts) && !facts.is_alone() && !self.is_handing_over() {
            let stays = |node: &NodeId| facts.registered.contains(node);
            self.handover = Some(Handover::begin(Cause::FullDisk, vote, stays, facts, effects));
        }
    }

    fn paused(&mut self, is_in_time: bool, facts: &Facts, effects: &mut Vec<Effect>) {
        let Some(handover) = &mut self.handover else { return };
        let is_asking = handover.paused(is_in_time, effects);
        if is_asking && !facts.is_disk_low {
            self.planned_handover = Some(facts.now);
        }
    }

    fn take_over_answered(
        &mut self,
        result: Result<(), HandoverError>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        let Some(handover) = &mut self.handover else { return };
        let has_accepted = handover.answered(result, facts, effects);
        if has_accepted {
            self.office.step_down(handover.vote.term, facts);
        }
    }

    fn look_for_successor(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Some(handover) = &self.handover else { return };
        let last_restart = self.election.last_restart(facts);
        if let Some(result) = handover.look_for_successor(last_restart, facts, effects) {
            self.end_handover(result, facts, effects);
        }
    }

    fn advance_handover(&mut self, facts: &Facts, effects: &mut Vec<Effect>) {
        let Some(handover) = &mut self.handover else { return };
        if let Some(failure) = handover.choose(self.office.vote(), effects) {
            self.end_handover(Err(failure), facts, effects);
        }
    }

    fn end_handover(
        &mut self,
        result: Result<NodeId, HandoverError>,
        facts: &Facts,
        effects: &mut Vec<Effect>,
    ) {
        let Some(handover) = self.handover.take() else { return };
        match handover.cause {
            Cause::Requested => effects.push(Effect::EndHandover(result)),
            Cause::FullDisk => {
                if result.is_err() {
                    // Each attempt pauses the keep-alives of leases.
                    self.full_disk_retry = facts.now + facts.max_timeout();
                }
                effects.push(Effect::Report(Notice::FullDiskHandover(result)));
            }
        }
        handover.end(effects);
    }

    fn abandon_handover(&mut self, effects: &mut Vec<Effect>) {
        if let Some(handover) = self.handover.take_if(|it| it.cause == Cause::Requested) {
            handover.end(effects);
        }
    }
}
