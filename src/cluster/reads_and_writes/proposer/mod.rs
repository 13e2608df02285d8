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
//!
//! No command enters the queue while the log is too old for it (`Summary::is_too_old_for`).
//!
//! This file is the sending end of the queue. The task at its other end is in `batch_loop`.

mod apply_share;
mod batch_loop;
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
mod recipient;
mod ticket;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::util::task;
use etcd_log::{Command, LogFormat, Term};
use etcd_projections::Refusal;
use etcd_storage::directory::disk_space::DiskSpace;
use tokio::time::Instant;

use super::data_limit::DataLimits;
use super::error::{Unavailable, WriteError, unavailable};
use super::precedence::has_space;
use super::proposed::Proposed;
use crate::consensus::Consensus;
use crate::peers::{Peers, ProposalError, Response};
use crate::publishing::log_clock::LogClock;
use crate::publishing::published::StateReader;
use crate::publishing::recent_commits::Receipt;
use batch_loop::Task;
use leases::LeaseGuard;
use load::{Load, LoadGauge};
use queue::{Queue, SMALL_BYTES, queue};
use recipient::Claim;
use ticket::QueueTicket;

pub use check::TIMEOUT as CHECK_TIMEOUT;
pub use check::is_confirmed;
pub use growth::Room;

/// The maximum number of commands in a batch: enough that the cost of an fsync per command is
/// negligible, and few enough that applying them delays no other request.
const BATCH_COMMANDS: usize = 2048;

/// The maximum encoded size of the commands in a batch. A larger request gets a batch of its
/// own. This bounds the memory of log readers, and the time that a small write waits behind others
/// on a slow link.
const BATCH_BYTES: usize = 1 << 20;

/// The delay between attempts while there is no leader.
pub const RETRY: Duration = Duration::from_millis(20);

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
    published: StateReader,
    is_founding: Arc<AtomicBool>,
}

impl Proposer {
    /// Starts the proposer's task.
    pub fn start(context: ProposerContext) -> Self {
        let (queue, requests) = queue(context.published.clone());
        let consensus = context.consensus.clone();
        let published = context.published.clone();
        let load = Load::default();
        let gauge = LoadGauge::new(load.clone());
        let leases = LeaseGuard::default();
        let is_founding = Arc::clone(&leases.is_founding);
        task::spawn(Task::new(context, requests, gauge, leases).run());
        Self { queue, load, consensus, published, is_founding }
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

    /// Waits until each command that this leader has proposed so far is applied, or can never be. It proposes a group
    /// without commands, which follows them in the log.
    pub(crate) async fn flush(&self, deadline: Instant) -> Result<(), Unavailable> {
        match tokio::time::timeout_at(deadline, self.propose_group(Vec::new())).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(unavailable(&self.consensus)),
        }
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
        self.check_format(&command)?;
        ticket.insert(self.queue.push(command, only_in).await?).response().await
    }

    /// Refuses a command for which the log is too old. A client's write has waited for the upgrade before.
    fn check_format(&self, command: &Command) -> Result<(), WriteError> {
        let now = self.published.summary();
        if now.is_too_old_for(command) {
            let why = Arc::from("the leader has not written the upgrade");
            return Err(WriteError::OldLog { format: now.format, why });
        }
        Ok(())
    }

    /// Proposes commands that another machine forwarded. Returns the response to it once they are
    /// applied here.
    ///
    /// Commands that are still queued when this machine does not lead are refused without the task.
    /// That may be forwarding to their sender, whose own task waits for this response.
    pub async fn propose_group(&self, commands: Vec<Command>) -> Result<Response, ProposalError> {
        if commands.iter().any(|command| self.check_format(command).is_err()) {
            // The sender tries again, since the upgrade may be about to be applied here.
            return Err(ProposalError::NotLeader);
        }
        let claim = Claim::default();
        let mut placed = self.queue.push_group(commands, claim.clone()).await?;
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
