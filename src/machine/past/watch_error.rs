//! The reasons for the end of a watch.

use std::sync::Arc;

use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::replay::ReplayError;
use etcd_log::{EventNumber, Index, Revision};
use etcd_projections::{Denied, Gap, Skipped};

/// Why a watch ended.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The machine is shutting down, or has another history than its leader. The client continues on another one.
    #[error("the machine is shutting down")]
    Shutdown,
    /// The watch has returned all events of a served replay.
    #[error("the replay has no further event")]
    EndOfReplay,
    /// The requested history is no longer kept.
    #[error("{cursor} is no longer kept; the oldest command is {oldest}")]
    Gone {
        /// The requested position.
        cursor: Cursor,
        /// The oldest command that is kept.
        oldest: Index,
    },
    /// The cluster was restored since: the client may know of changes that are lost.
    #[error("{cursor} is from before the cluster was restored; it continues with {first}")]
    Restored {
        /// The requested position.
        cursor: Cursor,
        /// The first position after the restore.
        first: Cursor,
    },
    /// No machine has the event after which the watch begins: the position is from another history.
    #[error("{after} is not in this cluster; the newest event is {newest}")]
    Ahead {
        /// The requested position.
        after: EventNumber,
        /// The newest event of the cluster.
        newest: EventNumber,
    },
    /// The watch has reached a gap of a mirror, in which changes are missing.
    #[error("the mirror has a gap after {}", .0.start.revision)]
    Gap(Box<Gap>),
    /// The event is not stored, and the log from which to restore it cannot be read.
    #[error("cannot read the log")]
    Log(#[source] Arc<ReplayError>),
    /// The event is not stored, because the event store cannot be opened or written.
    #[error("this machine stores no events")]
    NoStore,
    /// The next change of a range is no longer kept, or has a value that is erased.
    #[error("the next change can no longer be read")]
    Unreadable {
        /// The revision from which a new watch misses no readable change.
        next: Revision,
    },
    /// The client has lost its permission to read the events.
    #[error(transparent)]
    Denied(#[from] Denied),
}

/// Checks that a cursor is after all skipped numbers.
pub(super) fn check_after_skipped(cursor: Cursor, skipped: Skipped) -> Result<(), WatchError> {
    let first = match cursor {
        Cursor::Index(index) if index <= skipped.index => Cursor::Index(skipped.index.next()),
        Cursor::Number(number) if number <= skipped.event => Cursor::Number(skipped.event.next()),
        Cursor::Index(_) | Cursor::Number(_) => return Ok(()),
    };
    Err(WatchError::Restored { cursor, first })
}
