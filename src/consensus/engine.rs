//! The handle of the consensus engine: proposing batches, read barriers, failure and shutdown.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{Batch, LogState, NodeId, RaftIndex};
use openraft::error::{ClientWriteError, Fatal, RaftError};
use openraft::metrics::RaftServerMetrics;
use openraft::{BasicNode, Raft};
use tokio::sync::{RwLock, Semaphore, watch};
use tokio::time::Instant;

use super::in_flight::InFlight;
use super::incoming_checkpoints::IncomingCheckpoints;
use super::leader_validation::LeaderValidation;
use super::liveness::Liveness;
use super::message_validation::MessageValidator;
use super::permanent_failure::PermanentFailure;
use super::sent_checkpoints::SentCheckpoints;
use super::timing::Timing;
use super::types::TypeConfig;
use super::unsynced::Unsynced;
use crate::peers::{Peers, ProposalError};
use crate::state::published::StateReader;
use crate::state::recent_commits::Receipt;
use crate::storage::checkpoint::CheckpointError;
use crate::util::clock::Clock;
use crate::util::error_chain::ErrorChain;

/// The maximum number of appends that wait for the disk at a time. A leader resends after a
/// timeout, and each of these requests is held in memory.
pub(super) const MAX_APPENDS: usize = 8;

/// The maximum number of heartbeats that wait behind these appends.
pub(super) const MAX_HEARTBEATS: usize = 16;

/// The consensus engine of this machine. Clones share it.
#[derive(Clone)]
pub struct Consensus {
    pub(super) parts: Arc<ConsensusParts>,
}

/// The parts of the engine.
pub struct ConsensusParts {
    pub(super) raft: Raft<TypeConfig>,
    /// The role, vote and members. Kept, because every read looks at them.
    pub(super) server_metrics: watch::Receiver<RaftServerMetrics<u64, BasicNode>>,
    pub(super) me: NodeId,
    /// The address at which other machines reach this one.
    pub(super) address: Arc<str>,
    pub(super) peers: Peers,
    pub(crate) liveness: Liveness,
    pub(crate) timing: Timing,
    pub(super) clock: Clock,
    pub(super) incoming_checkpoints: IncomingCheckpoints,
    pub(super) sent_checkpoints: SentCheckpoints,
    pub(super) log_state: Box<dyn Fn() -> LogState + Send + Sync>,
    /// Reports the existing checkpoints to the log.
    pub(super) note_checkpoints: Box<dyn Fn() -> Result<(), CheckpointError> + Send + Sync>,
    pub(super) validator: MessageValidator,
    /// Permits for appends that wait for the disk.
    pub(super) appends: Arc<Semaphore>,
    /// Permits for heartbeats that wait behind these appends.
    pub(super) heartbeats: Arc<Semaphore>,
    pub(super) in_flight: InFlight,
    pub(super) round_trip: Mutex<Duration>,
    /// Shared by all that adds entries to the log of a leader, and exclusive during a handover.
    pub(super) proposing: RwLock<()>,
    pub(super) unsynced: Unsynced,
    pub(crate) leader_validation: LeaderValidation,
    pub(super) published: StateReader,
    pub(super) permanent_failure: PermanentFailure,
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
}

/// The results of commands that have been applied.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The entry that carries the commands.
    pub entry: RaftIndex,
    /// One for each command, in order.
    pub receipts: Vec<Receipt>,
}

impl Consensus {
    /// Proposes a batch. Returns its commits once it is committed, and applied on this machine.
    /// Batches are appended in the order in which these futures are first polled.
    ///
    /// # Errors
    ///
    /// If this machine does not lead, or the engine stops meanwhile.
    pub async fn propose(&self, batch: Arc<Batch>) -> Result<Applied, ProposalError> {
        let (ticket, count) = (self.published.take_ticket(), batch.commands.len());
        let proposal = self.in_flight.begin(&batch);
        let written = self.raft.client_write(batch).await;
        match written {
            Ok(response) => {
                let entry = RaftIndex(response.log_id.index);
                let receipts = ticket.receipts(entry, 0, count).ok_or(ProposalError::Unknown)?;
                Ok(Applied { entry, receipts })
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))
                if !proposal.is_appended() =>
            {
                Err(ProposalError::NotLeader)
            }
            Err(_) => Err(ProposalError::Unknown),
        }
    }

    /// Confirms that this machine leads, and returns the entry that must be applied before a read
    /// that arrived earlier may be answered.
    ///
    /// # Errors
    ///
    /// If this machine does not lead, or cannot confirm it.
    pub async fn read_barrier(&self) -> Result<Option<RaftIndex>, ProposalError> {
        match self.raft.get_read_log_id().await {
            Ok((read, _)) => Ok(read.map(|id| RaftIndex(id.index))),
            Err(_) => Err(ProposalError::NotLeader),
        }
    }

    /// Waits until the engine fails. The machine must stop then. Never returns after an ordinary
    /// shutdown.
    pub async fn failure(&self) -> ConsensusError {
        self.stopped().await;
        let running_state = self.raft.metrics().borrow().running_state.clone();
        match running_state {
            Err(fatal) if fatal != Fatal::Stopped => {
                failed("continue", fatal, &self.permanent_failure)
            }
            _ => std::future::pending().await,
        }
    }

    /// Waits until openraft has ended, normally or with an error.
    ///
    /// It drops the senders of its metrics then, after it has set `running_state`. Of the metrics,
    /// those of the server change rarely. The others change with every entry, and would wake the
    /// task each time.
    pub(super) async fn stopped(&self) {
        let mut metrics = self.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
    }

    /// Stops the engine. Work in progress is finished or aborted.
    pub async fn shutdown(&self) {
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!("consensus did not stop cleanly: {}", ErrorChain(&error));
        }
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
