//! Handover: a leader passes its leadership to another voter (Raft dissertation, section 3.10).
//!
//! ```text
//! leader      probe ─▶ pause proposals ─▶ the successor has all entries ─▶ "take over" ─▶ step down
//! successor                                                                     └─▶ campaign at once
//! voters                                                 vote, although they hear a leader ◀─┘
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
//! A leader hands over when it is asked to, when it is stopped or removed, and when its disk is nearly full or slow.
//! Each step takes a round trip and a sync of the disk. The messages do not carry the reason, so only the former
//! leader knows whether a fault has caused a handover. The other voters take each one for planned.

use std::time::Duration;

use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{LogId, NodeId, Vote};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::RwLockReadGuard;
use tokio::time::{Instant, sleep, timeout};

use super::engine::Consensus;
use super::types::{from_log_id, from_vote};
use crate::peers::{CallError, PeerRefusal, Request, Response};

/// The interval at which a former leader checks whether its successor leads.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// For how many election timeouts a former leader waits at most, while votes are being written.
const MAX_ELECTIONS: u32 = 3;

/// How long a machine that is about to stop does not campaign: longer than any stop.
const STOPPING: Duration = Duration::from_mins(1);

/// Why the leadership was not handed over. Texts refer to the successor as "it".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandoverError {
    /// This machine does not lead.
    #[error("this machine is not the leader")]
    NotLeader,
    /// No successor responds.
    #[error("it does not respond")]
    Unreachable,
    /// A batch in flight was not completed, or the successor has not applied all entries, in time.
    #[error("it has not caught up with the log in time")]
    Behind,
    /// The successor does not know the request.
    #[error("it runs an earlier version")]
    EarlierVersion,
    /// The successor does not want to lead.
    #[error("{0}")]
    Refused(String),
    /// The successor has accepted, and does not lead yet.
    #[error("it was not elected in time")]
    NotElected,
}

impl Consensus {
    /// Waits for the end of a handover. None begins while the guard is held.
    pub(crate) async fn begin_proposing(&self) -> RwLockReadGuard<'_, ()> {
        self.proposing.read().await
    }

    /// Returns whether a handover waits for the batches in flight.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.proposing.try_read().is_err()
    }

    /// Returns whether a leader that is new now comes from a planned handover. Only voters take part in one.
    pub fn follows_planned_handover(&self) -> bool {
        self.liveness.had_planned_handover(self.timing.election.1)
    }

    /// Keeps this machine from becoming the leader, since it is about to stop.
    pub fn decline_leadership(&self) {
        self.liveness.begin_cooldown(STOPPING);
    }

    /// Hands the leadership to the first wanted voter that is ready, and returns it once it leads.
    pub(crate) async fn hand_over(
        &self,
        is_wanted: impl Fn(NodeId) -> bool,
    ) -> Result<NodeId, HandoverError> {
        let vote = self.leads_by().filter(|_| self.leads()).ok_or(HandoverError::NotLeader)?;
        let wanted = self.other_voters().into_iter().filter(|node| is_wanted(*node));
        let mut ready: FuturesUnordered<_> = wanted.map(|node| self.until_ready(node)).collect();
        let mut failure = HandoverError::Unreachable;
        while let Some(node) = ready.next().await {
            failure = match node {
                Ok(node) => match self.hand_over_to(node, vote).await {
                    Ok(()) => return Ok(node),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if self.leads_by() != Some(vote) {
                break;
            }
        }
        Err(failure)
    }

    /// Hands over whenever this machine leads with a disk that is nearly full. If no other machine can
    /// take over, it stays in office for the reads. Ends with the engine.
    pub(super) async fn hand_over_if_full(self) {
        let mut timer = self.idle_timer();
        let log_limit = RateLimit::default();
        while !self.has_stopped() {
            timer.next(self.timing.heartbeat).await;
            if !self.disk.is_low() || !self.leads() || self.is_alone() {
                continue;
            }
            let machines = self.published.machines();
            match self.hand_over(|node| machines.by_node(node).is_some()).await {
                Ok(_) => tracing::warn!("handed the leadership over: disk nearly full"),
                Err(error) => {
                    if log_limit.is_due() {
                        tracing::warn!(
                            "disk nearly full, and cannot hand over to another machine: {error}"
                        );
                    }
                    // Each attempt pauses the keep-alives of leases.
                    sleep(self.timing.election.1).await;
                }
            }
        }
    }

    /// Asks the voters that have all entries to take over, until one does. This leader has stepped
    /// down already: its disk may never complete a batch in flight.
    pub(super) async fn name_successor(self, vote: Vote) {
        for node in self.other_voters() {
            if self.hears(node) && self.ask_to_take_over(node, vote).await.is_ok() {
                return;
            }
        }
    }

    /// Returns the other machines that have a vote now, and after a change that is in progress.
    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let voters = self.membership().voters;
        let stays = |node: &NodeId| voters.iter().all(|voters| voters.contains(node));
        voters
            .first()
            .into_iter()
            .flatten()
            .copied()
            .filter(stays)
            .filter(|it| *it != self.me)
            .collect()
    }

    /// Waits until a voter responds and is nearly up to date, so that the pause is short.
    async fn until_ready(&self, node: NodeId) -> Result<NodeId, HandoverError> {
        let max_wait = self.timing.election.0;
        if !self.probe(node, max_wait).await {
            return Err(HandoverError::Unreachable);
        }
        timeout(max_wait, self.until_matched(node)).await.map_err(|_| HandoverError::Behind)?;
        Ok(node)
    }

    /// Waits until a machine has the entries that this one has now.
    async fn until_matched(&self, node: NodeId) {
        let (last, mut metrics) = (self.last_entry().map(from_log_id), self.raft.data_metrics());
        let matched = metrics.wait_until(|metrics| {
            // A machine that no longer leads has no replication.
            let replication = metrics.replication.as_ref();
            replication.is_none_or(|all| all.get(&node.0).is_some_and(|has| *has >= last))
        });
        let _has_stopped = matched.await.is_err();
    }

    async fn hand_over_to(&self, node: NodeId, vote: Vote) -> Result<(), HandoverError> {
        let max_pause = self.timing.election.0;
        let pausing = timeout(max_pause, async {
            let paused = self.proposing.write().await;
            self.until_matched(node).await;
            paused
        });
        let _paused = pausing.await.map_err(|_| HandoverError::Behind)?;
        if !self.disk.is_low() {
            self.liveness.note_planned_handover();
        }
        assert!(self.is_handing_over(), "machine {node} is asked to take over during proposals");
        self.ask_to_take_over(node, vote).await?;
        self.liveness.step_down(vote.term);
        if self.next_leader(vote).await == Some(node) {
            Ok(())
        } else {
            Err(HandoverError::NotElected)
        }
    }

    /// Waits until another machine leads after this one, or the election timeout has passed.
    async fn next_leader(&self, vote: Vote) -> Option<NodeId> {
        let max_wait = self.timing.election.1;
        let begun = Instant::now();
        loop {
            let leader = self.liveness.leader_beyond(vote, max_wait);
            let since = self.timeout_reset().map_or(begun, |reset| reset.max(begun));
            if leader.is_some()
                || since.elapsed() >= max_wait
                || begun.elapsed() >= MAX_ELECTIONS * max_wait
            {
                return leader;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn ask_to_take_over(&self, node: NodeId, vote: Vote) -> Result<(), HandoverError> {
        assert_ne!(node, self.me, "a leader is its own successor");
        let request = Request::TakeOver { vote, last: self.last_entry() };
        match self.peers.ask(node, &request, &[], self.timing.election.0).await {
            Ok(_) => Ok(()),
            Err(CallError::Refused { refusal, .. }) => Err(match refusal {
                PeerRefusal::NotReady => HandoverError::Behind,
                PeerRefusal::NotUnderstood(_) => HandoverError::EarlierVersion,
                refusal => HandoverError::Refused(refusal.to_string()),
            }),
            Err(_) => Err(HandoverError::Unreachable),
        }
    }

    /// Campaigns at once, as the leader requests. `last` is the leader's last entry.
    ///
    /// # Errors
    ///
    /// If the request is invalid or outdated, or this machine is not ready to lead.
    pub async fn take_over(
        &self,
        from: NodeId,
        vote: Vote,
        last: Option<LogId>,
    ) -> Result<Response, PeerRefusal> {
        self.check_vote(from, vote, true)?;
        if self.disk.is_low() {
            return Err(PeerRefusal::Impossible("its disk is nearly full".to_owned()));
        }
        if !self.is_fit_to_lead() {
            let text = "it is stopping, its disk was slow recently, or its clock is wrong";
            return Err(PeerRefusal::Impossible(text.to_owned()));
        }
        // A leader proposes nothing before it has applied its log.
        let committed = self.committed();
        let applied = self.published.wait_for(|now| now.applied >= committed);
        let has_applied = timeout(self.timing.election.0 / 2, applied).await.is_ok();
        let is_current = vote == self.known_vote() && last == self.last_entry();
        if !(has_applied && is_current && self.is_voter(self.me)) {
            return Err(PeerRefusal::NotReady);
        }
        self.liveness.note_planned_handover();
        self.campaign_as_successor(vote, last).await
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
}
