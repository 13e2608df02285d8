//! Feeds the state machine random events and facts, from fixed seeds. The facts may contradict each other: terms go
//! back, voters are no members, and moments lie in the future.

use std::collections::{BTreeSet, HashSet};
use std::mem::discriminant;
use std::time::Duration;

use etcd_log::{LogId, LogTime, NodeId, Term, Vote};
use tokio::time::Instant;

use super::tests::{Machine, entry, vote};
use super::*;
use crate::consensus::timing::Jitter;

const SEEDS: u64 = 200;
const STEPS: usize = 1000;

/// The number of variants of [`Job`].
const KINDS_OF_JOBS: usize = 12;

#[test]
fn no_event_or_fact_trips_an_assertion() {
    for seed in 0..SEEDS {
        let mut dice = Dice::new(seed);
        let mut machine = Machine::new();
        for _ in 0..STEPS {
            dice.change(&mut machine.facts);
            let event = if dice.flip() {
                dice.message()
            } else {
                // It may end a job that was cancelled, has ended before, or never began.
                let job = dice.job();
                dice.end_of(job)
            };
            machine.step(event);
        }
    }
}

#[test]
fn each_phase_has_a_job_that_ends_it_and_no_pause_outlasts_its_handover() {
    let mut ended = HashSet::new();
    for seed in 0..SEEDS {
        let mut dice = Dice::new(seed);
        let mut machine = Machine::new();
        for _ in 0..STEPS {
            dice.change(&mut machine.facts);
            let event = if machine.running.is_empty() || dice.flip() {
                dice.message()
            } else {
                let at = dice.below(machine.running.len() as u64);
                let job = machine.running.remove(usize::try_from(at).unwrap());
                ended.insert(discriminant(&job));
                dice.end_of(job)
            };
            machine.is_paused |= event == Event::Paused { is_in_time: true };
            machine.step(event);
            check_jobs(&machine, seed);
        }
    }
    assert_eq!(ended.len(), KINDS_OF_JOBS, "the seeds reach each kind of job");
}

fn check_jobs(machine: &Machine, seed: u64) {
    let state = &machine.state;
    let has_job = |lane| machine.running.iter().any(|job| job.lane() == lane);
    let rests = matches!(state.election.stage, election::Stage::Resting | election::Stage::Out);
    let trusts = matches!(state.unreachable_leader.stage, unreachable_leader::Stage::Trusting);
    let needs_pause = matches!(
        state.handover.as_ref().map(|handover| handover.stage),
        Some(handover::Stage::Asking(_) | handover::Stage::AwaitingSuccessor { .. })
    );
    assert_eq!(has_job(Lane::Election), !rests, "seed {seed}: {state:?}");
    assert_eq!(has_job(Lane::UnreachableLeader), !trusts, "seed {seed}: {state:?}");
    assert_eq!(has_job(Lane::Handover), state.is_handing_over(), "seed {seed}: {state:?}");
    assert_eq!(machine.is_paused, needs_pause, "seed {seed}: {state:?}");
}

/// Draws values from small ranges, so that they often match.
struct Dice(Jitter);

impl Dice {
    fn new(seed: u64) -> Self {
        Self(Jitter::new(Some(seed)))
    }

    fn below(&mut self, limit: u64) -> u64 {
        let drawn = self.0.between((Duration::ZERO, Duration::from_micros(limit)));
        u64::try_from(drawn.as_micros()).unwrap()
    }

    fn flip(&mut self) -> bool {
        self.below(2) == 0
    }

    fn rarely(&mut self) -> bool {
        self.below(5) == 0
    }

    fn node(&mut self) -> NodeId {
        NodeId(self.below(5))
    }

    fn nodes(&mut self) -> BTreeSet<NodeId> {
        (0..self.below(8)).map(|_| self.node()).collect()
    }

    fn term(&mut self) -> Term {
        Term(if self.rarely() { u64::MAX } else { self.below(4) })
    }

    fn vote(&mut self) -> Vote {
        Vote { committed: !self.rarely(), ..vote(self.term().0, self.node()) }
    }

    fn last(&mut self) -> Option<LogId> {
        self.flip().then(|| entry(self.below(3)))
    }

    fn duration(&mut self) -> Duration {
        if self.rarely() { Duration::MAX } else { Duration::from_millis(self.below(1500)) }
    }

    /// Returns a moment up to three seconds before another one, or a second after it.
    fn around(&mut self, now: Instant) -> Instant {
        let before = Duration::from_millis(self.below(4000));
        (now + Duration::from_secs(1)).checked_sub(before).unwrap_or(now)
    }

    fn result(&mut self) -> Result<(), HandoverError> {
        if self.rarely() { Err(HandoverError::Behind) } else { Ok(()) }
    }

    /// Lets time pass, and changes at most one fact.
    fn change(&mut self, facts: &mut Facts) {
        facts.now += Duration::from_millis(self.below(300));
        match self.below(40) {
            0 => facts.members = self.nodes(),
            1 => facts.voters = (0..self.below(3)).map(|_| self.nodes()).collect(),
            2 => facts.is_committed_voter = self.flip(),
            3 => facts.registered = self.nodes(),
            4 => facts.is_settled_alone = self.rarely(),
            5 | 6 => facts.elected_by = self.flip().then(|| self.vote()),
            7 => facts.term = self.term(),
            8 => facts.known_vote = self.vote(),
            9 => facts.last_entry = self.last(),
            10 => facts.has_applied_log = self.flip(),
            11 => facts.heard_leader = self.flip().then(|| (self.vote(), self.around(facts.now))),
            12 => facts.failed_requests = self.below(3),
            13 => _ = facts.responded.insert(self.node(), self.around(facts.now)),
            14 => facts.has_quorum = !self.rarely(),
            15 => facts.has_quorum_without_me = self.flip(),
            16 => facts.delivers_to_majority = !self.rarely(),
            17 => facts.stays_out = self.below(20) == 0,
            18 => facts.has_lost_files = self.rarely(),
            19 => facts.is_disk_low = self.rarely(),
            20 => facts.disk_stall = self.duration(),
            21 => facts.current_delay = self.duration(),
            22 => facts.recent_delay = self.duration(),
            23 => facts.slow_votes_until = self.flip().then(|| self.around(facts.now)),
            24 => facts.is_clock_ahead = self.rarely(),
            _ => {}
        }
    }

    /// Returns an event that ends no job.
    fn message(&mut self) -> Event {
        match self.below(20) {
            0 => Event::Asked(Question::PreVote { candidate: self.node(), last: self.last() }),
            1 => Event::Asked(Question::WouldLead),
            2 => Event::Asked(Question::TakeOver { leader: self.vote(), last: self.last() }),
            3 => Event::Voted,
            4 => Event::VoteRefused(self.term()),
            5 => Event::SuccessorCampaigns { former_leader: self.node() },
            6 => Event::LastEntryReported { node: self.node(), last: self.last() },
            7 => Event::FoundUnreachable(self.node()),
            8 if self.below(20) == 0 => Event::Stopping,
            9 | 10 => Event::HandoverRequested { wanted: self.nodes().into_iter().collect() },
            11 => Event::HandoverAbandoned,
            _ => Event::Beat,
        }
    }

    fn job(&mut self) -> Job {
        let node = self.node();
        let vote = self.vote();
        match self.below(KINDS_OF_JOBS as u64) {
            0 => Job::Heartbeat { node, vote },
            1 => Job::AwaitTimeout { since: Instant::now(), range: None },
            2 => Job::AskForClock(node),
            3 => Job::AskForPreVote { node, last: None },
            4 => Job::Campaign { skips_term: false },
            5 => Job::PrepareSuccessor(node),
            6 => Job::PauseProposals { successor: node },
            7 => Job::AskToTakeOver { successor: node, vote },
            8 => Job::AwaitSuccessor,
            9 => Job::ProbeLeader { leader: node, after: Duration::ZERO },
            10 => Job::AskToProbe { node, leader: vote.node },
            _ => Job::Depose(vote),
        }
    }

    fn end_of(&mut self, job: Job) -> Event {
        let is_yes = !self.rarely();
        match job {
            Job::Heartbeat { node, .. } => Event::HeartbeatEnded(node),
            Job::AwaitTimeout { .. } => Event::TimedOut,
            Job::AskForClock(node) => {
                let response = match self.below(3) {
                    0 => ClockResponse::Accepts,
                    1 => ClockResponse::Refuses(LogTime(self.term().0)),
                    _ => ClockResponse::Silent,
                };
                Event::ClockReported { node, response }
            }
            Job::AskForPreVote { node, .. } => Event::PreVoted { node, is_granted: is_yes },
            Job::Campaign { .. } => Event::Campaigned,
            Job::PrepareSuccessor(node) => Event::SuccessorPrepared { node, result: self.result() },
            Job::PauseProposals { .. } => Event::Paused { is_in_time: is_yes },
            Job::AskToTakeOver { .. } => Event::TakeOverAnswered(self.result()),
            Job::AwaitSuccessor => Event::SuccessorAwaited,
            Job::ProbeLeader { .. } => Event::LeaderProbed { is_unreachable: is_yes },
            Job::AskToProbe { node, .. } => Event::ProbeReported { node, is_unreachable: is_yes },
            Job::Depose(_) => Event::Deposed { has_campaigned: is_yes },
        }
    }
}
