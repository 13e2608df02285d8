//! The proposer's task: takes requests from the queue, and acts on them as this machine's role
//! requires. A leader proposes a batch, and responds to its recipients.
//!
//! Not here: which requests enter a batch (`pack`), several batches in flight (`overlap`), and what a
//! follower does (`forward`).

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{Batch, Command};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::apply_share::ApplyShare;
use super::check::Checks;
use super::clock_reading::Reading;
use super::expiry::{batch_time, extend_ttls, wait_until_due};
use super::gather::AppliedBatch;
use super::leases::{Extension, LeaseGuard, stops_time};
use super::load::LoadGauge;
use super::pack::Packed;
use super::queue::Queued;
use super::recipient::{Recipient, refuse_all, respond_to_all};
use super::{BATCH_COMMANDS, ProposerContext, RETRY};
use crate::consensus::{Applied, Consensus, Role};
use crate::peers::ProposalError;

/// How many times the responses to a batch yield to the scheduler, so that the next batch is sent
/// before hundreds of connections are served: 10 % more writes.
const MAX_YIELDS: usize = 3;

/// Up to this many recipients of a batch get their commits at once: that is faster than yielding.
const FEW_RESPONSES: usize = 4;

/// How long a batch may take before its outcome counts as unknown.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a former leader waits for a batch: another leader may have the batch, or it is
/// lost.
pub(super) const LEADERSHIP_LOST_TIMEOUT: Duration = Duration::from_secs(1);

type BatchResult = Result<Applied, ProposalError>;

/// The receiving end of the queue, and the state that lasts from one batch to the next.
pub(super) struct Task {
    pub(super) context: ProposerContext,
    pub(super) requests: mpsc::Receiver<Queued>,
    /// Requests taken from the queue that did not fit into the last batch.
    pub(super) waiting: Vec<Queued>,
    /// Whether the last batch had a large request.
    pub(super) after_large: bool,
    /// What batches with an unknown outcome add to the footprint.
    pub(super) unsettled_growth: u64,
    /// How long the last batch took.
    pub(super) last_took: Duration,
    pub(super) apply_share: ApplyShare,
    pub(super) gauge: LoadGauge,
    checks: Checks,
    pub(super) leases: LeaseGuard,
}

impl Task {
    pub(super) fn new(
        context: ProposerContext,
        requests: mpsc::Receiver<Queued>,
        gauge: LoadGauge,
        leases: LeaseGuard,
    ) -> Self {
        Self {
            apply_share: ApplyShare::new(context.published.summary().apply_time),
            context,
            requests,
            waiting: Vec::new(),
            after_large: false,
            unsettled_growth: 0,
            last_took: Duration::ZERO,
            gauge,
            checks: Checks::default(),
            leases,
        }
    }

    /// Handles requests until the queue is closed.
    pub(super) async fn run(mut self) {
        let consensus = self.context.consensus.clone();
        loop {
            let mut is_due = false;
            if self.waiting.is_empty() {
                tokio::select! {
                    received = self.requests.recv_many(&mut self.waiting, BATCH_COMMANDS) => {
                        if received == 0 {
                            return;
                        }
                    }
                    () = wait_until_due(&self.context, &self.leases) => is_due = true,
                    () = self.checks.until_outvoted(&self.context) => is_due = true,
                }
            }
            let proposing = consensus.begin_proposing().await;
            // Also if a tick is due: requests would wait a whole batch behind an empty one.
            self.fill_up();
            self.leases.work();
            let role = consensus.role();
            if role != Role::Leader {
                drop(proposing);
                self.leases.interrupt();
            }
            match role {
                Role::Leader => self.lead(is_due).await,
                Role::Follower(leader) => self.forward(leader).await,
                Role::NoLeader => self.refuse(ProposalError::NotLeader),
                Role::LeaderWithoutQuorum => self.refuse(ProposalError::NoMajority),
            }
        }
    }

    /// Takes further requests from the queue.
    pub(super) fn fill_up(&mut self) {
        for _ in self.waiting.len()..BATCH_COMMANDS {
            match self.requests.try_recv() {
                Ok(request) => self.waiting.push(request),
                Err(_) => return,
            }
        }
    }

    /// Proposes the waiting commands, or a tick if a key or a check is due. An extension of the
    /// leases comes first.
    async fn lead(&mut self, is_due: bool) {
        let clock = Reading::of(&self.context);
        match self.leases.extension(&self.context, clock) {
            Extension::None => {}
            Extension::Wait => {
                let ProposerContext { consensus, published, .. } = &self.context;
                let has_applied = published.wait_for(|published| {
                    published.applied.map(|applied| applied.term) >= consensus.leads_in()
                });
                // The leader may change meanwhile.
                let _late = tokio::time::timeout(consensus.timing.heartbeat, has_applied).await;
                return;
            }
            Extension::Due(term, batch) => {
                let begun = Instant::now();
                if self.propose(batch, Vec::new()).await {
                    self.leases.extended(term, begun.elapsed());
                } else {
                    self.leases.interrupt();
                }
                return;
            }
        }
        let limit = self.context.data_limits.lowest();
        let overlapping = self.plan_overlap();
        let Packed { commands, waiting } = self.pack(Some(limit.bytes));
        // All waiting requests may have been cancelled.
        if is_due || !waiting.is_empty() {
            let batch = self.batch(commands, clock, true);
            let is_own = |recipient: &&Recipient| matches!(recipient, Recipient::Command(_));
            let requests = waiting.iter().filter(is_own).count();
            if let Some((cadence, bytes)) = overlapping {
                self.propose_overlapping(cadence, (batch, waiting, bytes)).await;
            } else if self.propose(batch, waiting).await && self.waiting.is_empty() {
                // Otherwise requests that did not fit into this batch may fill the next one.
                let applied = AppliedBatch { took: self.last_took, requests };
                applied.gather(&mut self.waiting, &mut self.requests, BATCH_COMMANDS).await;
            }
        }
    }

    /// Makes a batch. Its time never goes back, and does not advance so far that too many keys
    /// would expire at once. Adds a check of the state when one is due.
    pub(super) fn batch(
        &mut self,
        mut commands: Vec<Command>,
        clock: Reading,
        may_check: bool,
    ) -> Batch {
        let published = &self.context.published;
        let now = published.summary();
        let logged = now.position.time;
        let latest = if stops_time(&self.context) { logged } else { clock.time.max(logged) };
        let is_any_due = now.next_deadline.is_some_and(|deadline| deadline <= latest);
        let time =
            if is_any_due { batch_time(published.now().state.expiry(), latest) } else { latest };
        extend_ttls(Duration::from_nanos(latest.0 - time.0), &mut commands);
        clock.start_lifetimes(published, time, &mut commands);
        self.leases.note_batch();
        let check = may_check.then(|| self.checks.next(&self.context, &now, commands.len()));
        Batch { check: check.flatten(), ..Batch::new(time, commands) }
    }

    /// Proposes a batch alone, and returns whether it was applied.
    async fn propose(&mut self, batch: Batch, waiting: Vec<Recipient>) -> bool {
        let begun = Instant::now();
        let (batch, applied) = result_of(&self.context.consensus, batch).await;
        self.last_took = begun.elapsed();
        let is_applied = self.respond(&batch, applied, waiting);
        if !is_applied {
            // A failed tick would be due again at once.
            tokio::time::sleep(RETRY).await;
        }
        is_applied
    }

    /// Responds to the recipients of a batch, and returns whether it was applied.
    pub(super) fn respond(
        &mut self,
        batch: &Batch,
        applied: BatchResult,
        waiting: Vec<Recipient>,
    ) -> bool {
        self.apply_share.note(self.context.published.summary().apply_time);
        let is_applied = applied.is_ok();
        match applied {
            Ok(applied) if waiting.len() <= FEW_RESPONSES => respond_to_all(waiting, applied),
            Ok(applied) => {
                task::spawn(async move {
                    for _ in 0..MAX_YIELDS {
                        tokio::task::yield_now().await;
                    }
                    respond_to_all(waiting, applied);
                });
            }
            Err(error) => {
                if error == ProposalError::Unknown {
                    self.note_in_flight(&batch.commands);
                }
                refuse_all(waiting, error);
                self.gauge.failed();
            }
        }
        is_applied
    }

    /// Responds to all waiting requests that they were not proposed.
    pub(super) fn refuse(&mut self, why: ProposalError) {
        self.gauge.failed();
        for request in self.waiting.drain(..) {
            match request {
                Queued::Command { queued, .. } => queued.respond(Err(why.into())),
                Queued::Group { sender, .. } => sender.respond(Err(why)),
            }
        }
    }
}

/// Proposes a batch. Returns it with its result.
pub(super) async fn result_of(consensus: &Consensus, batch: Batch) -> (Arc<Batch>, BatchResult) {
    let batch = Arc::new(batch);
    let applied = tokio::select! {
        biased;
        applied = consensus.propose(Arc::clone(&batch)) => applied,
        () = batch_timeout(consensus) => Err(ProposalError::Unknown),
    };
    (batch, applied)
}

/// Waits until the time for a batch has passed, or this machine has not led for a while: another one
/// may lead, or the majority is unreachable.
async fn batch_timeout(consensus: &Consensus) {
    let mut waited = Duration::ZERO;
    let mut since = None;
    while waited < BATCH_TIMEOUT {
        // A lone machine has no other short timer, so each new one would wake the runtime's driver.
        let is_alone = consensus.leads_alone().is_some();
        let interval = if is_alone { LEADERSHIP_LOST_TIMEOUT } else { consensus.timing.heartbeat };
        tokio::time::sleep(interval).await;
        // Intervals are counted, so that a pause of the process does not use up the time.
        waited += interval;
        if consensus.leads() {
            since = None;
        } else if since.get_or_insert_with(Instant::now).elapsed()
            >= consensus.timing.for_links(LEADERSHIP_LOST_TIMEOUT)
        {
            return;
        }
    }
}
