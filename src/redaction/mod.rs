//! Removing erased values from the log and the checkpoints of a machine.
//!
//! Not here: which values go (`etcd_projections::Redaction`), how a sealed file is replaced (`etcd-log`), and
//! the steps around that on a running machine (`upkeep::erase`).

mod pace;
mod pass;
mod progress;

use etcd_log::{IoError, LogError, RaftIndex};
use etcd_projections::ReplayError;

use crate::storage::checkpoint::CheckpointError;

pub use pace::Pace;
pub use pass::{Pass, Unerasable};
pub use progress::{LogFiles, Progress};

/// Why erased values are still in some files.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EraseError {
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A checkpoint cannot be read or written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// Another file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The replay contradicts a later state, so it cannot tell what has to stay.
    #[error("replaying the log gives another state at entry {0}")]
    Diverged(RaftIndex),
    /// The log contradicts itself. The cause is left out: its digests cover erased values.
    #[error("{0}")]
    Replay(ReplayError),
    /// The log lacks its oldest entries, and no checkpoint replaces them.
    #[error("no checkpoint covers the history before entry {0}")]
    NoStart(RaftIndex),
    /// This has to happen first.
    #[error("still waiting for {0}")]
    Waiting(&'static str),
    /// The machine is shutting down.
    #[error("the machine is shutting down")]
    Stopped,
}
