//! The handle through which the rest of a machine asks about the files of its history.

use std::ops::Deref;
use std::sync::Arc;

use super::refill::Gaps;
use super::starts::WrongCheckpoints;
use super::status::{ErasureState, Kept};
use crate::consensus::Consensus;
use crate::peers::Peers;
use crate::replica::Shutdown;
use crate::state::published::StateReader;
use crate::storage::checkpoint::CheckpointStore;
use crate::storage::disk_space::DiskSpace;
use crate::storage::events::EventStore;
use crate::storage::log_stream::LogSource;

/// The upkeep of a running machine. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Upkeep {
    pub(super) parts: Arc<UpkeepParts>,
}

/// The parts of [`Upkeep`].
#[derive(Debug)]
pub(crate) struct UpkeepParts {
    pub(super) events: Option<EventStore>,
    pub(crate) gaps: Gaps,
    pub(super) erasure: ErasureState,
    pub(super) kept: Kept,
    pub(super) log: LogSource,
    pub(super) checkpoints: CheckpointStore,
    pub(super) wrong_checkpoints: WrongCheckpoints,
    pub(super) disk: DiskSpace,
    pub(super) published: StateReader,
    pub(super) consensus: Consensus,
    pub(super) peers: Peers,
    pub(super) shutdown: Shutdown,
}

impl Deref for Upkeep {
    type Target = UpkeepParts;

    fn deref(&self) -> &UpkeepParts {
        &self.parts
    }
}
