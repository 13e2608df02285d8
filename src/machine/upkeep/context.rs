//! What the jobs work on.

use super::handle::Upkeep;
use crate::cluster::consensus::Consensus;
use crate::cluster::peers::Peers;
use crate::cluster::reads_and_writes::Shutdown;
use crate::storage::directory::machine_storage::MachineStorage;
use crate::storage::events::EventStore;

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
