//! What the jobs work on.

use etcd_cluster::consensus::Consensus;
use etcd_cluster::peers::Peers;
use etcd_cluster::reads_and_writes::Shutdown;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::events::EventStore;

use super::handle::Upkeep;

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
