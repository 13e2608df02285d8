//! The task that owns the state machine: it measures the facts, takes a step, and carries out the effects.
//!
//! A step never waits. All that takes time is a job, which this task polls beside its beat and its inbox.

use std::future::pending;
use std::pin::pin;

use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::inbox::{Asker, Inbox, Requester};
use super::jobs::{Jobs, Pause};
use super::phase::{Effect, Event, Facts, Leadership, Notice};
use super::pre_vote::PreVotes;
use crate::consensus::engine::Consensus;

/// The state machine, and all that its effects act on.
struct Task<'c> {
    consensus: &'c Consensus,
    leadership: Leadership,
    inbox: Inbox,
    jobs: Jobs<'c>,
    pre_votes: &'c PreVotes,
    /// Waits for the answer of the current step.
    asker: Option<Asker>,
    /// Waits for the end of the current handover.
    requester: Option<Requester>,
    /// Keeps proposals paused.
    pause: Option<Pause<'c>>,
    /// Limits the log lines about a full disk.
    log_limit: RateLimit,
}

/// Runs the state machine. `configured` are the addresses from the command line. Ends with the engine.
pub(crate) async fn run(consensus: Consensus, inbox: Inbox, configured: Vec<String>) {
    let pre_votes = PreVotes::new(consensus.clone(), configured);
    let (leadership, effects) = Leadership::start(&measure(&consensus));
    let mut task = Task {
        consensus: &consensus,
        leadership,
        inbox,
        jobs: Jobs::new(&consensus, &pre_votes),
        pre_votes: &pre_votes,
        asker: None,
        requester: None,
        pause: None,
        log_limit: RateLimit::default(),
    };
    task.carry_out(effects);

    let mut beats = pin!(beats(&consensus));
    loop {
        let event = tokio::select! {
            biased;
            _ = beats.next() => Event::Beat,
            event = task.next_event() => event,
        };
        if consensus.has_stopped() {
            break;
        }
        task.step(event);
    }
    consensus.pauses.note_running(None);
}

/// Yields once in each heartbeat interval, or after each change while this machine is the only member.
fn beats(consensus: &Consensus) -> impl Stream<Item = ()> {
    stream::unfold(consensus.idle_timer(), move |mut timer| async move {
        let interval = consensus.timing.heartbeat;
        // openraft's timer has work only if there are other members.
        let has_others = consensus.membership().nodes.keys().any(|node| *node != consensus.me);
        consensus.raft.runtime_config().tick(has_others);
        // The timer takes up to one and a half intervals, or any time while this machine leads alone.
        let is_periodic = has_others || !consensus.leads();
        consensus.pauses.note_running(is_periodic.then_some(interval * 2));
        timer.next(interval).await;
        Some(((), timer))
    })
}

impl Task<'_> {
    /// Waits for a message or the end of a job. Nothing is lost if the future is dropped.
    async fn next_event(&mut self) -> Event {
        let may_hand_over = !self.leadership.is_handing_over();
        tokio::select! {
            // Messages come first: a vote that was just granted must prevent a campaign.
            biased;
            Some((event, asker)) = self.inbox.events.recv() => {
                self.asker = asker;
                event
            }
            () = until_gone(&mut self.requester) => {
                self.requester = None;
                Event::HandoverAbandoned
            }
            Some((wanted, requester)) = self.inbox.handovers.recv(), if may_hand_over => {
                self.requester = Some(requester);
                Event::HandoverRequested { wanted }
            }
            ended = self.jobs.next() => {
                if ended.pause.is_some() {
                    self.pause = ended.pause;
                }
                ended.event
            }
        }
    }

    fn step(&mut self, event: Event) {
        let effects = self.leadership.next(event, &measure(self.consensus));
        // Before any effect: from here on, a leader that has stepped down sends no append and confirms no read.
        *lock(&self.consensus.network.office_status) = self.leadership.office_status();
        self.carry_out(effects);
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        let consensus = self.consensus;
        for effect in effects {
            match effect {
                Effect::Start(job) => self.jobs.start(job),
                Effect::Cancel(lane) => self.jobs.cancel(lane),
                Effect::Answer(answer) => reply(self.asker.take(), answer),
                Effect::EndHandover(result) => reply(self.requester.take(), result),
                Effect::ResumeProposals => self.pause = None,
                Effect::NameSuccessor { vote, candidates } => {
                    task::spawn(consensus.clone().name_successor(vote, candidates));
                }
                Effect::SearchForLeader { last } => {
                    task::spawn(self.pre_votes.clone().search_for_leader(last));
                }
                Effect::SetClockBack(time) => consensus.leader_validation.set_clock_back(time),
                Effect::ForgetFaults => {
                    consensus.unsynced.forget_delay();
                    consensus.network.deliveries.forget();
                    consensus.liveness.await_nothing();
                }
                Effect::Report(notice) => self.report(notice),
            }
        }
    }

    fn report(&self, notice: Notice) {
        match notice {
            Notice::SteppedDown(term, reason) => {
                tracing::warn!("stepped down as leader in term {}: {reason}", term.0);
            }
            Notice::Resuming => tracing::debug!("resuming the leadership in the same term"),
            Notice::SkippingTerm => tracing::debug!("skipping the term of a refused candidate"),
            Notice::LateHeartbeats => {
                self.consensus.peers.metrics().raft.late_heartbeats.inc();
            }
            Notice::FullDiskHandover(Ok(_)) => {
                tracing::warn!("handed the leadership over: disk nearly full");
            }
            Notice::FullDiskHandover(Err(error)) => {
                if self.log_limit.is_due() {
                    tracing::warn!(
                        "disk nearly full, and cannot hand over to another machine: {error}"
                    );
                }
            }
            Notice::Deposing(term) => tracing::warn!(
                "campaigning against the leader of term {}: a majority hears it, but cannot reach its peer port",
                term.0
            ),
        }
    }
}

/// Waits until the caller of a handover has given up; for ever if there is none.
async fn until_gone(requester: &mut Option<Requester>) {
    match requester {
        Some(requester) => requester.closed().await,
        None => pending().await,
    }
}

fn reply<T>(caller: Option<oneshot::Sender<T>>, value: T) {
    if let Some(caller) = caller {
        let _is_gone = caller.send(value).is_err();
    }
}

/// Measures the facts. All of them are in memory.
fn measure(consensus: &Consensus) -> Facts {
    // First, so that a vote that is being written lasts at least until now.
    let now = Instant::now();
    let me = consensus.me;
    let membership = consensus.membership();
    let committed_voters = consensus.committed_membership().voters;
    let applied = consensus.published.applied();
    let last_entry = consensus.last_entry();
    let (current_delay, recent_delay) = consensus.unsynced.delay();
    Facts {
        now,
        me,
        timing: consensus.timing,
        members: membership.nodes.into_keys().collect(),
        voters: membership.voters,
        is_committed_voter: committed_voters.iter().any(|voters| voters.contains(&me)),
        registered: consensus.published.machines().iter().map(|machine| machine.node).collect(),
        is_settled_alone: consensus.is_settled_alone(),
        elected_by: consensus.elected_by(),
        term: consensus.term(),
        known_vote: consensus.known_vote(),
        last_entry,
        has_applied_log: applied >= last_entry,
        heard_leader: consensus.liveness.last_leader(),
        failed_requests: consensus.liveness.failed_requests(),
        responded: consensus.liveness.responses(),
        has_quorum: consensus.has_quorum(None),
        has_quorum_without_me: consensus.has_quorum(Some(me)),
        delivers_to_majority: consensus.delivers_to_majority(),
        stays_out: consensus.stays_out(),
        has_lost_files: (consensus.has_lost_files)(),
        is_disk_low: consensus.disk.is_low(),
        disk_stall: consensus.unsynced.stall(),
        current_delay,
        recent_delay,
        slow_votes_until: consensus.unsynced.voting_until(consensus.timing.election.1 * 2),
        is_clock_ahead: consensus.leader_validation.would_be_refused(),
    }
}
