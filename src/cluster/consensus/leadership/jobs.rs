//! The jobs of the state machine: requests to other machines, calls of openraft, and waits. They decide nothing.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use etcd_log::{LogId, NodeId, Vote};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::RwLockWriteGuard;
use tokio::time::{sleep, sleep_until, timeout};

use super::phase::{ClockResponse, Event, HandoverError, Job, Lane};
use super::pre_vote::PreVotes;
use crate::consensus::engine::Consensus;
use crate::consensus::timing::Jitter;
use crate::consensus::types::{from_log_id, from_vote};
use crate::peers::{CallError, PeerRefusal, Request, Response, is_from_expected};

/// The interval at which a former leader checks whether its successor leads.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// While it is held, this leader proposes nothing.
pub(super) type Pause<'c> = RwLockWriteGuard<'c, ()>;

/// The result of a job.
pub(super) struct Ended<'c> {
    pub(super) event: Event,
    /// The pause that the job has begun, and that outlasts it.
    pub(super) pause: Option<Pause<'c>>,
}

/// The jobs that are running.
pub(super) struct Jobs<'c> {
    consensus: &'c Consensus,
    pre_votes: &'c PreVotes,
    /// Draws the election timeouts.
    jitter: Jitter,
    /// One set for each [`Lane`].
    lanes: [FuturesUnordered<BoxFuture<'c, Ended<'c>>>; 4],
}

impl<'c> Jobs<'c> {
    pub(super) fn new(consensus: &'c Consensus, pre_votes: &'c PreVotes) -> Self {
        let jitter = Jitter::new(consensus.timing.seed.map(|seed| seed ^ consensus.me.0));
        Self { consensus, pre_votes, jitter, lanes: Default::default() }
    }

    pub(super) fn start(&mut self, job: Job) {
        let random_wait = match job {
            Job::AwaitTimeout { range: Some(range), .. } => self.jitter.between(range),
            _ => Duration::ZERO,
        };
        let running = run(job, random_wait, self.consensus, self.pre_votes);
        self.lanes[job.lane() as usize].push(running.boxed());
    }

    pub(super) fn cancel(&mut self, lane: Lane) {
        self.lanes[lane as usize].clear();
    }

    /// Waits for the end of a job. Nothing is lost if the future is dropped.
    pub(super) async fn next(&mut self) -> Ended<'c> {
        poll_fn(|context| {
            for lane in &mut self.lanes {
                if let Poll::Ready(Some(ended)) = lane.poll_next_unpin(context) {
                    return Poll::Ready(ended);
                }
            }
            Poll::Pending
        })
        .await
    }
}

async fn run<'c>(
    job: Job,
    random_wait: Duration,
    consensus: &'c Consensus,
    pre_votes: &'c PreVotes,
) -> Ended<'c> {
    let mut pause = None;
    let event = match job {
        Job::Heartbeat { node, vote } => {
            consensus.liveness.await_response(node);
            consensus.send_heartbeat(node, vote, consensus.timing.election.0).await;
            Event::HeartbeatEnded(node)
        }

        Job::AwaitTimeout { since, .. } => {
            sleep_until(since + random_wait).await;
            consensus.until_checked().await;
            Event::TimedOut
        }
        Job::AskForClock(node) => {
            Event::ClockReported { node, response: consensus.ask_for_clock(node).await }
        }
        Job::AskForPreVote { node, last } => {
            Event::PreVoted { node, is_granted: pre_votes.ask(node, last).await }
        }
        Job::Campaign { skips_term } => {
            if skips_term {
                let _skipped = consensus.raft.trigger().elect(false).await;
            }
            let _campaigned = consensus.raft.trigger().elect(false).await;
            Event::Campaigned
        }

        Job::PrepareSuccessor(node) => {
            Event::SuccessorPrepared { node, result: consensus.until_ready(node).await }
        }
        Job::PauseProposals { successor } => {
            pause = consensus.pause_proposals(successor).await;
            Event::Paused { is_in_time: pause.is_some() }
        }
        Job::AskToTakeOver { successor, vote } => {
            Event::TakeOverAnswered(consensus.ask_to_take_over(successor, vote).await)
        }
        Job::AwaitSuccessor => {
            sleep(POLL_INTERVAL).await;
            Event::SuccessorAwaited
        }

        Job::ProbeLeader { leader, after } => {
            sleep(after).await;
            Event::LeaderProbed { is_unreachable: consensus.probe_leader(leader).await }
        }
        Job::AskToProbe { node, leader } => {
            let is_unreachable = consensus.ask_to_probe(node, leader).await;
            Event::ProbeReported { node, is_unreachable }
        }
        Job::Depose(vote) => {
            let has_campaigned = consensus.campaign_as_successor(vote, None).await.is_ok();
            Event::Deposed { has_campaigned }
        }
    };
    Ended { event, pause }
}

impl Consensus {
    async fn ask_for_clock(&self, node: NodeId) -> ClockResponse {
        let response = self.peers.ask(node, &Request::LogClock, &[], self.timing.election.0).await;
        let Ok(Response::LogTime(time)) = response else { return ClockResponse::Silent };
        if self.leader_validation.is_accepted_at(time) {
            ClockResponse::Accepts
        } else {
            ClockResponse::Refuses(time)
        }
    }

    /// Waits until a voter responds and is nearly up to date.
    async fn until_ready(&self, node: NodeId) -> Result<(), HandoverError> {
        let max_wait = self.timing.election.0;
        if !self.probe(node, max_wait).await {
            return Err(HandoverError::Unreachable);
        }
        timeout(max_wait, self.until_matched(node)).await.map_err(|_| HandoverError::Behind)
    }

    /// Returns the pause once the successor has all entries; `None` if that takes an election timeout.
    async fn pause_proposals(&self, successor: NodeId) -> Option<Pause<'_>> {
        let pausing = async {
            let pause = self.proposing.write().await;
            self.until_matched(successor).await;
            pause
        };
        timeout(self.timing.election.0, pausing).await.ok()
    }

    /// Waits until a machine has the entries that this one has now.
    async fn until_matched(&self, node: NodeId) {
        let last = self.last_entry().map(from_log_id);
        let mut metrics = self.raft.data_metrics();
        let matched = metrics.wait_until(|metrics| {
            // A machine that no longer leads has no replication.
            let replication = metrics.replication.as_ref();
            replication.is_none_or(|all| all.get(&node.0).is_some_and(|has| *has >= last))
        });
        let _has_stopped = matched.await.is_err();
    }

    /// Asks voters to take over, until one does.
    pub(super) async fn name_successor(self, vote: Vote, candidates: Vec<NodeId>) {
        for node in candidates {
            if self.ask_to_take_over(node, vote).await.is_ok() {
                return;
            }
        }
    }

    async fn ask_to_take_over(&self, node: NodeId, vote: Vote) -> Result<(), HandoverError> {
        let request = Request::TakeOver { vote, last: self.last_entry() };
        match self.peers.ask(node, &request, &[], self.timing.election.0).await {
            Ok(_) => Ok(()),
            Err(CallError::Refused { refusal, .. }) => Err(match refusal {
                PeerRefusal::NotReady => HandoverError::Behind,
                refusal => HandoverError::Refused(refusal.to_string()),
            }),
            Err(_) => Err(HandoverError::Unreachable),
        }
    }

    /// Asks for votes that are granted although the voters hear the leader of `vote`, once `last` is on disk here.
    pub(super) async fn campaign_as_successor(
        &self,
        vote: Vote,
        last: Option<LogId>,
    ) -> Result<Response, PeerRefusal> {
        let request = TransferLeaderRequest::new(from_vote(vote), self.me.0, last.map(from_log_id));
        match self.raft.handle_transfer_leader(request).boxed().await {
            Ok(Ok(())) => Ok(Response::Done),
            Ok(Err(_)) | Err(_) => Err(PeerRefusal::NotReady),
        }
    }

    /// Returns whether this machine hears from a leader, and gets no response from it.
    pub(super) async fn probe_leader(&self, leader: NodeId) -> bool {
        let within = self.timing.election.0;
        let is_heard = || self.liveness.leader(within) == Some(leader);
        is_heard()
            && !is_from_expected(&self.peers.ask(leader, &Request::Process, &[], within).await)
            && is_heard()
    }

    /// Returns whether another voter finds the same.
    async fn ask_to_probe(&self, node: NodeId, leader: NodeId) -> bool {
        // The probe may take one timeout to connect, and one for the response.
        let max_wait = self.timing.election.0 * 3;
        let response = self.peers.ask(node, &Request::OnlyHears { leader }, &[], max_wait).await;
        matches!(response, Ok(Response::OnlyHears(true)))
    }
}
