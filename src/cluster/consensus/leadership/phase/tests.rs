//! Short stories of one state machine. [`Machine`] plays its task.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_log::{LogId, NodeId, RaftIndex, Term, Vote};
use tokio::time::Instant;

use super::messages::StepDownReason;
use super::*;
use crate::consensus::timing::Timing;

const ME: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// A state machine, and what its task would hold.
pub(super) struct Machine {
    pub(super) state: Leadership,
    pub(super) facts: Facts,
    pub(super) running: Vec<Job>,
    pub(super) is_paused: bool,
}

impl Machine {
    /// Returns the first of three healthy voters, which has heard from no leader.
    pub(super) fn new() -> Self {
        let all = BTreeSet::from([ME, N2, N3]);
        let facts = Facts {
            now: Instant::now(),
            me: ME,
            timing: Timing::default(),
            members: all.clone(),
            voters: vec![all.clone()],
            is_committed_voter: true,
            registered: all,
            is_settled_alone: false,
            elected_by: None,
            term: Term(1),
            known_vote: vote(1, N2),
            last_entry: Some(entry(5)),
            has_applied_log: true,
            heard_leader: None,
            failed_requests: 0,
            responded: BTreeMap::new(),
            has_quorum: true,
            has_quorum_without_me: true,
            delivers_to_majority: true,
            stays_out: false,
            has_lost_files: false,
            is_disk_low: false,
            disk_stall: Duration::ZERO,
            current_delay: Duration::ZERO,
            recent_delay: Duration::ZERO,
            slow_votes_until: None,
            is_clock_ahead: false,
        };
        let (state, effects) = Leadership::start(&facts);
        let mut machine = Self { state, facts, running: Vec::new(), is_paused: false };
        machine.carry_out(&effects);
        machine
    }

    /// Returns the leader of term 2.
    fn leader() -> Self {
        let mut machine = Self::new();
        machine.facts.elected_by = Some(vote(2, ME));
        machine.step(Event::Beat);
        machine
    }

    pub(super) fn step(&mut self, event: Event) -> Vec<Effect> {
        let effects = self.state.next(event, &self.facts);
        self.carry_out(&effects);
        effects
    }

    fn carry_out(&mut self, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Start(job) => self.running.push(*job),
                Effect::Cancel(lane) => self.running.retain(|job| job.lane() != *lane),
                Effect::ResumeProposals => self.is_paused = false,
                _ => {}
            }
        }
    }

    fn after(&mut self, millis: u64, event: Event) -> Vec<Effect> {
        self.facts.now += Duration::from_millis(millis);
        self.step(event)
    }

    /// Lets a timeout end after this time, and n2 grant the pre-vote.
    fn win_pre_vote(&mut self, millis: u64) -> Vec<Effect> {
        self.after(millis, Event::TimedOut);
        self.after(1, Event::PreVoted { node: N2, is_granted: true })
    }

    /// Requests a handover, until n2 is asked to take over.
    fn ask_successor(&mut self) {
        self.step(Event::HandoverRequested { wanted: vec![N2, N3] });
        self.step(Event::SuccessorPrepared { node: N2, result: Ok(()) });
        let asking = Job::AskToTakeOver { successor: N2, vote: vote(2, ME) };
        assert_eq!(self.step(Event::Paused { is_in_time: true }), [Effect::Start(asking)]);
    }

    fn has_stepped_down(&self) -> bool {
        self.state.office_status().has_stepped_down(Term(2))
    }
}

pub(super) fn vote(term: u64, node: NodeId) -> Vote {
    Vote { term: Term(term), node, committed: true }
}

pub(super) fn entry(index: u64) -> LogId {
    LogId { term: Term(1), node: N2, index: RaftIndex(index) }
}

fn campaigns(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Start(Job::Campaign { .. })))
}

/// Otherwise two machines depose each other in turn, and no leader stays.
#[test]
fn vote_for_another_machine_during_a_pre_vote_prevents_the_campaign() {
    assert!(campaigns(&Machine::new().win_pre_vote(100)));

    let mut machine = Machine::new();
    machine.after(100, Event::TimedOut);
    machine.after(1, Event::Voted);
    assert!(!campaigns(&machine.after(1, Event::PreVoted { node: N2, is_granted: true })));
}

#[test]
fn machine_that_is_excluded_during_a_pre_vote_never_campaigns() {
    let mut machine = Machine::new();
    machine.after(10_000, Event::TimedOut);
    machine.facts.stays_out = true;
    assert!(!campaigns(&machine.step(Event::PreVoted { node: N2, is_granted: true })));
    assert_eq!(machine.after(1000, Event::TimedOut), []);
}

#[test]
fn only_member_sets_no_timer_until_something_changes() {
    let mut machine = Machine::leader();
    machine.facts.is_settled_alone = true;
    assert_eq!(machine.after(100, Event::TimedOut), []);

    machine.facts.is_settled_alone = false;
    let effects = machine.step(Event::Beat);
    assert!(matches!(effects[..], [Effect::Start(Job::AwaitTimeout { .. })]), "{effects:?}");
}

#[test]
fn leader_counts_beats_without_a_majority_and_not_the_time_of_a_pause() {
    let mut machine = Machine::leader();
    machine.facts.has_quorum = false;
    machine.after(60_000, Event::Beat);
    machine.after(100, Event::Beat);
    assert!(!machine.has_stepped_down());

    let notice = Notice::SteppedDown(Term(2), StepDownReason::NoMajority);
    assert_eq!(machine.after(100, Event::Beat), [Effect::Report(notice)]);
    assert!(machine.has_stepped_down());
    assert!(!machine.state.office_status().has_stepped_down(Term(3)), "it may be elected again");
}

#[test]
fn leader_with_a_slow_disk_names_a_successor_and_resumes_only_if_none_is_elected() {
    let mut machine = Machine::leader();
    machine.facts.responded.insert(N3, machine.facts.now);
    machine.facts.current_delay = Duration::from_secs(2);
    let naming = Effect::NameSuccessor { vote: vote(2, ME), candidates: vec![N3] };
    assert!(machine.after(100, Event::Beat).contains(&naming));

    machine.facts.current_delay = Duration::ZERO;
    machine.facts.has_applied_log = false;
    machine.win_pre_vote(1000);
    assert!(machine.has_stepped_down(), "the others go first");
    assert!(!campaigns(&machine.win_pre_vote(3000)));
    machine.after(100, Event::Beat);
    assert_eq!(machine.state.office_status().resuming, Some(Term(2)));

    machine.facts.has_applied_log = true;
    machine.after(100, Event::Beat);
    assert_eq!(machine.state.office_status().resuming, None);
    assert!(!machine.has_stepped_down());
}

#[test]
fn leader_steps_down_when_its_successor_accepts_and_proposes_nothing_until_that_leads() {
    let mut machine = Machine::leader();
    machine.ask_successor();
    assert!(!machine.has_stepped_down());
    assert_eq!(machine.step(Event::TakeOverAnswered(Ok(()))), [Effect::Start(Job::AwaitSuccessor)]);
    assert!(machine.has_stepped_down());

    machine.facts.heard_leader = Some((vote(3, N2), machine.facts.now));
    assert_eq!(
        machine.after(1, Event::SuccessorAwaited),
        [Effect::EndHandover(Ok(N2)), Effect::Cancel(Lane::Handover), Effect::ResumeProposals]
    );
}

#[test]
fn successor_that_refuses_is_followed_by_the_next_voter() {
    let mut machine = Machine::leader();
    machine.ask_successor();
    machine.step(Event::SuccessorPrepared { node: N3, result: Ok(()) });
    assert_eq!(
        machine.step(Event::TakeOverAnswered(Err(HandoverError::Refused("no".to_owned())))),
        [Effect::ResumeProposals, Effect::Start(Job::PauseProposals { successor: N3 })]
    );
    assert!(!machine.has_stepped_down());
}

#[test]
fn abandoned_handover_resumes_the_proposals() {
    let mut machine = Machine::leader();
    machine.ask_successor();
    let effects = machine.step(Event::HandoverAbandoned);
    assert_eq!(effects, [Effect::Cancel(Lane::Handover), Effect::ResumeProposals]);
}

#[test]
fn leader_with_a_full_disk_waits_a_timeout_between_two_handovers() {
    let mut machine = Machine::leader();
    machine.facts.is_disk_low = true;
    machine.facts.registered.remove(&N3);
    let preparing = [Effect::Start(Job::PrepareSuccessor(N2))];
    assert_eq!(machine.after(100, Event::Beat), preparing);
    machine.step(Event::SuccessorPrepared { node: N2, result: Err(HandoverError::Unreachable) });
    for _ in 0..11 {
        assert_eq!(machine.after(100, Event::Beat), []);
    }
    assert_eq!(machine.after(100, Event::Beat), preparing);
}

#[test]
fn unreachable_leader_is_deposed_by_a_majority_and_gets_no_pre_vote_for_a_while() {
    let mut machine = Machine::new();
    machine.facts.failed_requests = 1;
    machine.step(Event::Beat);
    let asking = Job::AskToProbe { node: N3, leader: N2 };
    assert_eq!(machine.step(Event::LeaderProbed { is_unreachable: true }), [Effect::Start(asking)]);
    let effects = machine.step(Event::ProbeReported { node: N3, is_unreachable: true });
    assert!(effects.contains(&Effect::Start(Job::Depose(vote(1, N2)))));

    let pre_vote = Event::Asked(Question::PreVote { candidate: N2, last: Some(entry(9)) });
    assert_eq!(machine.after(3000, pre_vote.clone()), [Effect::Answer(Err(Objection::LongerLog))]);
    assert_eq!(machine.after(1000, pre_vote), [Effect::Answer(Ok(()))]);
}
