//! The errors of feeding a read model from a file or a directory.

use etcd_log::{HistoryError, Index};

use super::contract::ModelError;
use crate::model::position::Bookmark;
use crate::replay::ReplayError;
use crate::state::snapshot::RestoreError;

/// Why a log was not fed to its end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] HistoryError),
    /// The log contradicts its own checks, or lacks the beginning that the model needs.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The log does not contain the bookmark of the model.
    #[error("the log ends before the bookmark {0}, or has another history")]
    UnknownBookmark(Bookmark),
    /// The model has failed.
    #[error("the read model failed")]
    Model(#[source] ModelError),
    /// The bookmark or the start of the model precedes the oldest state of the log.
    #[error(
        "the model needs history that is no longer kept; the oldest state is after command {oldest}"
    )]
    NoLongerKept {
        /// The last command of that state.
        oldest: Index,
    },
    /// A directory lacks its beginning, and has no checkpoint that replaces it.
    #[error(
        "the log begins with command {first}, and has no checkpoint; open a whole data directory, or a backup"
    )]
    NoState {
        /// The oldest command of the log.
        first: Index,
    },
    /// A mirror does not know the keys of its source at the start of the model.
    #[error("the start of the model is within a gap of the mirror; choose another point in time")]
    InGap,
    /// The start of the model is a command after the end of the log.
    #[error("the start of the model is not reached; the newest command is {newest}")]
    NotReached {
        /// The last command of the log.
        newest: Index,
    },
    /// The state with which the log begins contradicts itself.
    #[error("the first state of the log is inconsistent")]
    FirstState(#[from] RestoreError),
}
