//! What the jobs work on.

use super::handle::Upkeep;
use crate::consensus::Consensus;
use crate::peers::Peers;
use crate::replica::Shutdown;
use crate::storage::events::EventStore;
use crate::storage::machine_storage::MachineStorage;

/// The parts of the machine that jobs use. Clones refer to the same ones.
#[derive(Clone, Debug)]
pub(super) struct Context<L> {
    pub(super) upkeep: Upkeep,
    pub(super) stored: MachineStorage<L>,
    /// `None` if the event store cannot be opened or written.
    pub(super) events: Option<EventStore>,
    pub(super) consensus: Consensus,
    pub(super) peers: Peers,
    pub(super) shutdown: Shutdown,
}
