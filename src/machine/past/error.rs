//! Why a request about the past failed.

use etcd_base::memory::Shortage;
use etcd_cluster::reads_and_writes::{Unavailable, WriteError};
use etcd_log::{Erased, Index, LogTime, Revision};
use etcd_projections::{Denied, Gap, Position, Refusal};
use etcd_storage::events::EventGap;

use super::PointInTime;

/// Why a request about the past failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PastError {
    /// The point in time is in the future.
    #[error("{moment} is not reached; the newest command is {}", newest.index)]
    NotReached {
        /// The requested point in time.
        moment: PointInTime,
        /// The newest position.
        newest: Position,
        /// The current time.
        now: LogTime,
    },
    /// The revision is in the future.
    #[error("{revision} is not reached; the newest is {newest}")]
    FutureRevision {
        /// The requested revision.
        revision: Revision,
        /// The newest one.
        newest: Revision,
    },
    /// The point in time is no longer kept.
    #[error("{moment} is no longer kept; the oldest command is {oldest}")]
    Gone {
        /// The requested point in time.
        moment: PointInTime,
        /// The oldest command that is kept.
        oldest: Index,
    },
    /// The state of the earlier pages of a listing is one that a restore has lost, or one of another cluster.
    #[error("the earlier pages show a state that is not in the history of this cluster")]
    OtherHistory,
    /// A restore has skipped the index, so a state that it names is lost.
    #[error("the cluster was restored, and has no state at {0}")]
    Skipped(Index),
    /// A mirror does not know the keys of its source at the point in time.
    #[error("{moment} is within a gap of the mirror")]
    InGap {
        /// The requested point in time.
        moment: PointInTime,
        /// The gap.
        gap: Box<Gap>,
    },
    /// The changes of a user are requested from a mirror.
    #[error("a mirror knows no users")]
    NoUsers,
    /// The time to return to is before the first command.
    #[error("{moment} is before the first command")]
    BeforeFirst {
        /// The requested time.
        moment: PointInTime,
    },
    /// The events are kept, but still being restored from the log.
    #[error("the events at command {} are still being read from the log", at.index)]
    NotStored {
        /// The position where the gap begins, or ends if read backwards.
        at: Position,
    },
    /// The request needs a value that is erased.
    #[error("the value was {0}")]
    Erased(Erased),
    /// This machine stores no events.
    #[error("this machine stores no events")]
    NoStore,
    /// The second point in time is before the first.
    #[error("{from} is after {to}")]
    Backwards {
        /// The first one.
        from: PointInTime,
        /// The second one.
        to: PointInTime,
    },
    /// The request needs more memory than this machine has for one.
    #[error("the request needs more than {max} bytes of memory")]
    TooMuch {
        /// The limit in bytes.
        max: u64,
    },
    /// The request needs more memory than there is at the moment. It is tried again once there is.
    #[error("the request waits for memory")]
    Shortage(Shortage),
    /// The changes of the undo have no room beside the data.
    #[error("the undo is too large for the data limit")]
    NoRoomToStage,
    /// The undo has more changes than one command may have.
    #[error("{found} {what} exceed the limit of one batch, {max}")]
    TooLarge {
        /// What exceeds its limit: bytes or changes.
        what: &'static str,
        /// The actual number.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// A key was changed after the given index.
    #[error("{key} was changed by command {index}")]
    Changed {
        /// The key.
        key: String,
        /// The command that changed it.
        index: Index,
    },
    /// An undo would not do what its plan has shown.
    #[error("the plan is outdated")]
    Outdated,
    /// Lost writes are requested, but no restore is known.
    #[error("the kept history shows no restore of the source")]
    NoRestore,
    /// The keys of the source of a mirror cannot be read.
    #[error("cannot read etcd: {0}")]
    Source(String),
    /// The undo is refused in the current state.
    #[error("{0}")]
    Refused(Refusal),
    /// No current state is available.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The undo could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl PastError {
    /// Returns the error for the missing events of a command.
    pub(super) fn not_stored(index: Index) -> Self {
        Self::NotStored { at: Position { index, ..Position::default() } }
    }

    /// Returns the point in time that cannot be used, if that is the error.
    pub fn point_in_time(&self) -> Option<PointInTime> {
        match self {
            Self::NotReached { moment, .. }
            | Self::Gone { moment, .. }
            | Self::InGap { moment, .. }
            | Self::BeforeFirst { moment } => Some(*moment),
            Self::FutureRevision { revision, .. } => Some(PointInTime::Revision(*revision)),
            _ => None,
        }
    }
}

impl From<Denied> for PastError {
    fn from(denied: Denied) -> Self {
        Self::Refused(Refusal::Denied(denied))
    }
}

impl From<EventGap> for PastError {
    fn from(gap: EventGap) -> Self {
        Self::NotStored { at: gap.at }
    }
}

impl From<Shortage> for PastError {
    fn from(shortage: Shortage) -> Self {
        Self::Shortage(shortage)
    }
}
