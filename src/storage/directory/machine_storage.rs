//! The storage of a machine: its log, its checkpoints and the disk that both use.

use super::disk_space::DiskSpace;
use crate::checkpoint::CheckpointStore;

/// The storage of a machine. Clones refer to the same files.
#[derive(Clone, Debug)]
pub struct MachineStorage<L> {
    /// The log.
    pub log: L,
    /// The checkpoints.
    pub checkpoints: CheckpointStore,
    /// The free space of the disk.
    pub disk: DiskSpace,
}
