//! The handle of the consensus engine: proposing batches, failure and shutdown.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_base::util::pauses::Pauses;
use etcd_log::{Batch, LogState, NodeId, RaftIndex};
use etcd_storage::directory::disk_space::DiskSpace;
use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Raft, ReadPolicy};
use tokio::sync::{RwLock, Semaphore, watch};
use tokio::time::Instant;

use super::checkpoints::incoming_checkpoints::IncomingCheckpoints;
use super::contact::liveness::Liveness;
use super::exclusion::{Exclusion, Exclusions};
use super::leadership::Mailbox;
use super::local_log::permanent_failure::PermanentFailure;
use super::local_log::state_machine::StateMachine;
use super::local_log::unsynced::Unsynced;
use super::read_index::ReadQuorum;
use super::replication::backlog::Backlog;
use super::replication::connection::Network;
use super::timing::Timing;
use super::types::{RaftBatch, TypeConfig};
use super::validation::leader_validation::LeaderValidation;
use super::validation::message_validation::MessageValidator;
use crate::peers::{Peers, ProposalError};
use crate::publishing::published::StateReader;
use crate::publishing::recent_commits::Receipt;

/// The maximum number of appends that wait for the disk at a time. A leader resends after a
/// timeout, and each of these requests is held in memory.
pub(super) const MAX_APPENDS: usize = 8;

/// The maximum number of heartbeats that wait behind these appends.
pub(super) const MAX_HEARTBEATS: usize = 16;

/// The role of this machine, its vote, and the members.
pub(super) type ServerMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

/// The consensus engine of this machine. Clones share it.
#[derive(Clone)]
pub struct Consensus {
    pub(super) parts: Arc<ConsensusParts>,
}

/// The parts of the engine.
pub struct ConsensusParts {
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    /// Kept, because every read looks at them.
    pub(super) server_metrics: ServerMetrics,
    pub(super) me: NodeId,
    /// The address at which other machines reach this one.
    pub(super) address: Arc<str>,
    pub(super) peers: Peers,
    pub(crate) liveness: Liveness,
    /// The way to the task that decides leadership.
    pub(super) leadership: Mailbox,
    pub timing: Timing,
    pub(super) network: Arc<Network>,
    pub(super) incoming_checkpoints: IncomingCheckpoints,
    pub(super) log_state: Box<dyn Fn() -> LogState + Send + Sync>,
    /// Returns whether files of the log have vanished, so that nothing can be stored any more.
    pub(super) has_lost_files: Box<dyn Fn() -> bool + Send + Sync>,
    pub(super) validator: MessageValidator,
    /// Permits for appends that wait for the disk.
    pub(super) appends: Arc<Semaphore>,
    pub(super) backlog: Backlog,
    /// Permits for heartbeats that wait behind these appends.
    pub(super) heartbeats: Arc<Semaphore>,
    /// Whether the other members were asked what this machine has acknowledged (`exclusion`).
    pub(super) is_checked: watch::Sender<bool>,
    pub(super) exclusions: Exclusions,
    /// Shared by all that adds entries to the log of a leader, and exclusive during a handover.
    pub(super) proposing: RwLock<()>,
    pub(super) read_quorum: ReadQuorum,
    pub(super) disk: DiskSpace,
    pub(super) unsynced: Unsynced,
    /// The pauses of this process, which the beat of `leadership` notices.
    pub(super) pauses: Pauses,
    pub leader_validation: LeaderValidation,
    pub(super) published: StateReader,
    pub(super) permanent_failure: PermanentFailure,
    pub(super) is_stopping: AtomicBool,
    /// When the engine was started.
    pub(super) begun: Instant,
}

/// A failure of the engine. Every such failure stops the machine.
#[derive(Debug, thiserror::Error)]
#[error("consensus failed to {action}")]
pub struct ConsensusError {
    action: &'static str,
    is_permanent: bool,
    source: Box<dyn std::error::Error + Send + Sync>,
}

impl ConsensusError {
    /// Returns whether the failure recurs after a restart: a committed entry cannot be applied.
    pub fn is_permanent(&self) -> bool {
        self.is_permanent
    }

    /// Returns why this machine must stay out of its cluster, if that has prevented the start.
    pub fn exclusion(&self) -> Option<&Exclusion> {
        self.source.downcast_ref()
    }
}

/// The results of commands that have been applied.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The entry that carries the commands.
    pub entry: RaftIndex,
    /// One for each command, in order.
    pub(crate) receipts: Vec<Receipt>,
}

impl Consensus {
    /// Proposes a batch. Returns its commits once it is committed, and applied on this machine.
    /// Batches are appended in the order in which these futures are first polled.
    ///
    /// # Errors
    ///
    /// If this machine does not lead, or the engine stops meanwhile.
    pub async fn propose(&self, batch: Arc<Batch>) -> Result<Applied, ProposalError> {
        let ticket = self.published.take_ticket().for_proposal();
        let count = batch.commands.len();
        match self.raft.client_write(RaftBatch(batch)).await {
            Ok(response) => {
                let entry = RaftIndex(response.log_id.index);
                let receipts = ticket.receipts(entry, 0, count).ok_or(ProposalError::Unknown)?;
                Ok(Applied { entry, receipts })
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(refusal))) => {
                if refusal.reason == ForwardReason::LeaseExpired {
                    // After a pause, a round of heartbeats renews the lease for the next attempt.
                    drop(self.raft.get_read_linearizer(ReadPolicy::ReadIndex).boxed().await);
                }
                Err(ProposalError::NotLeader)
            }
            Err(_) => Err(ProposalError::Unknown),
        }
    }

    /// Waits until the engine fails. The machine must stop then. Never returns after an ordinary
    /// shutdown.
    pub async fn failure(&self) -> ConsensusError {
        // openraft closes all its channels when it ends. This one changes least often before that.
        let mut votes = self.raft.watch_vote_progress();
        while votes.changed().await.is_ok() {}
        let running_state = self.raft.metrics().borrow_watched().running_state.clone();
        match running_state {
            // openraft also reports an ordinary stop if applying has failed just before.
            Err(Fatal::Stopped) if self.is_stopping.load(Ordering::Acquire) => {
                std::future::pending().await
            }
            ended => {
                failed("continue", ended.err().unwrap_or(Fatal::Panicked), &self.permanent_failure)
            }
        }
    }

    /// Stops the engine. Work in progress is finished or aborted.
    pub async fn shutdown(&self) {
        self.is_stopping.store(true, Ordering::Release);
        // `failure` reports why it has ended, if it has ended earlier.
        let _ended = self.raft.shutdown().await;
    }
}

impl Deref for Consensus {
    type Target = ConsensusParts;

    fn deref(&self) -> &ConsensusParts {
        &self.parts
    }
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Describes a failure. If there was a permanent one, that is the cause of all others.
pub(super) fn failed<E>(
    action: &'static str,
    error: E,
    permanent: &PermanentFailure,
) -> ConsensusError
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    match permanent.reason() {
        Some(reason) => ConsensusError { action, is_permanent: true, source: reason.into() },
        None => ConsensusError { action, is_permanent: false, source: error.into() },
    }
}
