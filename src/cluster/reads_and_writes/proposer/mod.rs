//! The proposer: packs waiting commands into batches, and proposes them.
//!
//! ```text
//!                      leader: batch with its time ─▶ consensus ─▶ commits
//! commands ─▶ queue ─▶ ┤           ▲ commands of followers, deadlines: ticks
//!                      follower: one message to the leader ─▶ position in the log
//!                                            applied here ─▶ commits
//! ```
//!
//! While one batch is in flight, the next one fills up: under load, batches are larger and each
//! command costs less of an fsync. After a slow batch, it also waits for the clients of that one
//! (`gather`). Under high load and on long links, several are in flight (`overlap`).
//!
//! After a batch with a large request, the waiting small ones are next, wherever they are in the
//! queue. A small write therefore waits for at most one large one, however many there are, and
//! however slow the machine is.
//!
//! A request that was cancelled is not proposed. Whether the timeout or the proposer comes first
//! is decided atomically by its queued command (`ticket`). A command is only retried if it was
//! certainly not proposed, or if it has a request id, which makes it idempotent.

mod apply_share;
mod check;
mod clock_reading;
mod expiry;
mod forward;
mod gather;
mod growth;
mod lease_shift;
mod leases;
mod load;
mod overlap;
mod pack;
mod queue;
mod rebase;
mod recipient;
mod ticket;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::util::task;
use etcd_log::{Batch, Command, LogFormat, Term};
use etcd_projections::Refusal;
use etcd_storage::directory::disk_space::DiskSpace;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::data_limit::DataLimits;
use super::error::{Unavailable, WriteError, unavailable};
use super::precedence::has_space;
use super::proposed::Proposed;
use crate::consensus::{Applied, Consensus, Role};
use crate::peers::{Peers, ProposalError, Response};
use crate::publishing::log_clock::LogClock;
use crate::publishing::published::StateReader;
use crate::publishing::recent_commits::Receipt;
use apply_share::ApplyShare;
use check::Checks;
use clock_reading::Reading;
use expiry::{batch_time, extend_ttls, wait_until_due};
use gather::AppliedBatch;
use leases::{Extension, LeaseGuard};
use load::{Load, LoadGauge};
use pack::Packed;
use queue::{Queue, Queued, SMALL_BYTES, queue, reverts};
use rebase::rebase;
use recipient::{Claim, Recipient, refuse_all, respond_to_all};
use ticket::QueueTicket;

pub use check::TIMEOUT as CHECK_TIMEOUT;
pub use check::is_confirmed;
pub use growth::Room;
pub use rebase::concerns;

/// The maximum number of commands in a batch: enough that the cost of an fsync per command is
/// negligible, and few enough that applying them delays no other request.
const BATCH_COMMANDS: usize = 2048;

/// The maximum encoded size of the commands in a batch. A larger request gets a batch of its
/// own. This bounds the memory of log readers, and the time that a small write waits behind others
/// on a slow link.
const BATCH_BYTES: usize = 1 << 20;

/// The delay between attempts while there is no leader.
pub const RETRY: Duration = Duration::from_millis(20);

/// How many times the responses to a batch yield to the scheduler, so that the next batch is sent
/// before hundreds of connections are served: 10 % more writes.
const MAX_YIELDS: usize = 3;

/// Up to this many recipients of a batch get their commits at once: that is faster than yielding.
const FEW_RESPONSES: usize = 4;

/// How long a batch may take before its outcome counts as unknown.
const BATCH_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a former leader waits for a batch: another leader may have the batch, or it is
/// lost.
const LEADERSHIP_LOST_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a command was refused because it may have been executed before.
fn is_forgotten(receipt: &Receipt) -> bool {
    matches!(receipt.commit.result, Err(Refusal::RequestForgotten))
}

/// Returns whether a group of another machine exceeds the limits that every machine keeps to.
pub fn is_too_large(commands: &[Command]) -> bool {
    match commands {
        [command] if command.format() >= LogFormat::BYTES => command.size() > Command::MAX_BYTES,
        [_] => written_size(commands) > Command::MAX_JSON_BYTES,
        _ => commands.len() > BATCH_COMMANDS || written_size(commands) > BATCH_BYTES,
    }
}

/// Returns the encoded size of commands. That reads all their texts.
fn written_size(commands: &[Command]) -> usize {
    let is_long = commands.iter().any(|command| command.size() > LARGE_BYTES);
    busy(is_long, || commands.iter().map(Command::written_size).sum())
}

/// The dependencies of the proposer.
#[derive(Clone, Debug)]
pub struct ProposerContext {
    pub consensus: Consensus,
    pub peers: Peers,
    pub published: StateReader,
    pub clock: LogClock,
    pub disk: DiskSpace,
    pub data_limits: DataLimits,
}

/// The sending end of the queue.
#[derive(Clone, Debug)]
pub struct Proposer {
    queue: Queue,
    load: Load,
    consensus: Consensus,
    is_founding: Arc<AtomicBool>,
}

impl Proposer {
    /// Starts the proposer's task.
    pub fn start(context: ProposerContext) -> Self {
        let (queue, requests) = queue(context.published.clone());
        let consensus = context.consensus.clone();
        let load = Load::default();
        let gauge = LoadGauge::new(load.clone());
        let (waiting, after_large) = (Vec::new(), false);
        let (checks, leases) = (Checks::default(), LeaseGuard::default());
        let is_founding = Arc::clone(&leases.is_founding);
        let task = Task {
            apply_share: ApplyShare::new(context.published.summary().apply_time),
            context,
            requests,
            waiting,
            after_large,
            unsettled_growth: 0,
            last_took: Duration::ZERO,
            gauge,
            checks,
            leases,
        };
        task::spawn(task.run());
        Self { queue, load, consensus, is_founding }
    }

    /// Sets whether the cluster waits for its first majority. That time does not count for leases.
    pub(crate) fn set_founding(&self, is_founding: bool) {
        self.is_founding.store(is_founding, Ordering::Relaxed);
    }

    /// Proposes a command, and waits for its commit up to `timeout` after `begun`. Retries while
    /// there is no leader, as nothing has been proposed then. A command with a request id is
    /// idempotent, and is also retried if it may have been proposed. Notes when the command entered
    /// a batch.
    pub async fn propose(
        &self,
        command: Command,
        time: (Instant, Duration),
        proposed: &Proposed,
    ) -> Result<Receipt, WriteError> {
        self.propose_within(None, command, time, proposed).await
    }

    /// As [`Self::propose`]. While this machine leads, it refuses a command for which the disk has no
    /// space. A follower forwards it: that has to store the leader's entries, wherever they come from.
    pub async fn propose_within(
        &self,
        disk: Option<&DiskSpace>,
        command: Command,
        (begun, timeout): (Instant, Duration),
        proposed: &Proposed,
    ) -> Result<Receipt, WriteError> {
        let _in_progress = self.load.begin();
        let is_idempotent = matches!(command.authored().1, Command::As(_));
        let (mut ticket, mut may_be_executed) = (None, false);
        let trying = async {
            loop {
                // This machine may be elected between two attempts.
                let lacks_space = disk.is_some_and(|disk| !has_space(disk, &command));
                let attempt = if lacks_space && self.consensus.leads() {
                    Err(WriteError::DiskFull)
                } else {
                    self.try_once(command.clone(), None, &mut ticket).await
                };
                match attempt {
                    // It is not known whether an earlier attempt was executed.
                    Ok(result) if is_forgotten(&result) => return Err(WriteError::Unknown),
                    Err(WriteError::Unknown) if is_idempotent => may_be_executed = true,
                    Err(WriteError::Unavailable(_)) => {}
                    // This attempt certainly failed, but an earlier one may have succeeded.
                    Err(_) if may_be_executed => {}
                    result => return result,
                }
                ticket = None;
                tokio::time::sleep(RETRY).await;
            }
        };
        let tried = tokio::time::timeout_at(begun + timeout, trying).await.ok();
        if let Some(at) = ticket.as_ref().and_then(QueueTicket::taken_at) {
            proposed.note(begun, at);
        }
        match tried {
            Some(result) => result,
            None if may_be_executed => Err(WriteError::Unknown),
            None => self.timed_out(ticket),
        }
    }

    /// Proposes a command if this machine still leads in this term: the decision behind the command
    /// may be outdated in a later one. Does not retry.
    pub async fn propose_in(
        &self,
        term: Term,
        command: Command,
        timeout: Duration,
    ) -> Result<Receipt, WriteError> {
        let mut ticket = None;
        let trying = self.try_once(command, Some(term), &mut ticket);
        let tried = tokio::time::timeout(timeout, trying).await;
        tried.unwrap_or_else(|_| self.timed_out(ticket))
    }

    /// Admits a request of this size and timeout.
    pub fn admit(&self, bytes: usize, timeout: Duration) -> Result<(), Unavailable> {
        let is_admitted = self.load.admits(bytes <= SMALL_BYTES, timeout);
        if is_admitted { Ok(()) } else { Err(Unavailable::Overloaded) }
    }

    /// Returns the number of requests that wait to be proposed.
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Returns their size in bytes.
    pub fn waiting_bytes(&self) -> usize {
        self.queue.bytes()
    }

    /// Returns the result of a command whose timeout has passed.
    fn timed_out(&self, ticket: Option<QueueTicket>) -> Result<Receipt, WriteError> {
        if ticket.is_some_and(|ticket| !ticket.cancel()) {
            return Err(WriteError::Unknown);
        }
        let is_closed = self.load.is_closed();
        let why = if is_closed { Unavailable::Overloaded } else { unavailable(&self.consensus) };
        Err(why.into())
    }

    async fn try_once(
        &self,
        command: Command,
        only_in: Option<Term>,
        ticket: &mut Option<QueueTicket>,
    ) -> Result<Receipt, WriteError> {
        ticket.insert(self.queue.push(command, only_in).await?).response().await
    }

    /// Proposes commands that another machine forwarded. Returns the response to it once they are
    /// applied here. Unless that machine knows the data limit, it refuses all commands or none.
    ///
    /// Commands that are still queued when this machine does not lead are refused without the task.
    /// That may be forwarding to their sender, whose own task waits for this response.
    pub async fn propose_group(
        &self,
        commands: Vec<Command>,
        knows_data_limit: bool,
    ) -> Result<Response, ProposalError> {
        let claim = Claim::default();
        let mut placed = self.queue.push_group(commands, knows_data_limit, claim.clone()).await?;
        loop {
            if let Ok(placed) = tokio::time::timeout(RETRY, &mut placed).await {
                return placed.unwrap_or(Err(ProposalError::Unknown));
            }
            if !self.consensus.leads() && claim.take() {
                return Err(ProposalError::NotLeader);
            }
        }
    }
}

type BatchResult = Result<Applied, ProposalError>;

struct Task {
    context: ProposerContext,
    requests: mpsc::Receiver<Queued>,
    /// Requests taken from the queue that did not fit into the last batch.
    waiting: Vec<Queued>,
    /// Whether the last batch had a large request.
    after_large: bool,
    /// What batches with an unknown outcome add to the footprint.
    unsettled_growth: u64,
    /// How long the last batch took.
    last_took: Duration,
    apply_share: ApplyShare,
    gauge: LoadGauge,
    checks: Checks,
    leases: LeaseGuard,
}

impl Task {
    async fn run(mut self) {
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
    fn fill_up(&mut self) {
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
    fn batch(&mut self, mut commands: Vec<Command>, clock: Reading, may_check: bool) -> Batch {
        let published = &self.context.published;
        let now = published.summary();
        let latest = clock.time.max(now.position.time);
        let is_any_due = now.next_deadline.is_some_and(|deadline| deadline <= latest);
        let time =
            if is_any_due { batch_time(published.now().state.expiry(), latest) } else { latest };
        extend_ttls(Duration::from_nanos(latest.0 - time.0), &mut commands);
        clock.start_lifetimes(published, time, &mut commands);
        if commands.iter().any(reverts) {
            rebase(&published.now().state, &mut commands);
        }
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
    fn respond(&mut self, batch: &Batch, applied: BatchResult, waiting: Vec<Recipient>) -> bool {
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
    fn refuse(&mut self, why: ProposalError) {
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
async fn result_of(consensus: &Consensus, batch: Batch) -> (Arc<Batch>, BatchResult) {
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
