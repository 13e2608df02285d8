//! Errors of valid requests: unavailable, denied, or with an unknown outcome.

use std::sync::Arc;

use etcd_log::LogFormat;
use etcd_projections::Denied;

use crate::consensus::{Consensus, Role};
use crate::peers::ProposalError;

/// Why a valid request was not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// This machine knows no leader.
    #[error("no leader")]
    NoLeader,
    /// The leader could not reach a majority in time.
    #[error("no majority")]
    NoMajority,
    /// Files of this machine have vanished, so it can store nothing.
    #[error("the data directory of this machine has lost files")]
    LostFiles,
    /// This machine needs the leader's checkpoint and has no disk space for it, so it can apply nothing.
    #[error("this machine has no disk space to catch up with the leader")]
    NoSpace,
    /// This machine has not applied the command that a read waits for.
    #[error("index not reached")]
    NotReached,
    /// The maximum of concurrent large responses is reached.
    #[error("too many large responses in progress")]
    Busy,
    /// Other reads have the memory that this one needs.
    #[error("no memory for the response")]
    NoMemory,
    /// More writes arrive than the cluster can process.
    #[error("overloaded")]
    Overloaded,
    /// Reading history took longer than the timeout.
    #[error("reading history timed out")]
    Late,
    /// The mirror is listing the keys of its source.
    #[error("the mirror is copying the keys of etcd")]
    Listing,
    /// The mirror has found another history while it was listing.
    #[error("the mirror has stopped while copying the keys of etcd; read an earlier revision")]
    StoppedListing,
    /// The mirror cannot confirm that it has all changes of its source.
    #[error("the mirror may be behind etcd")]
    SourceNotReached,
}

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The client has no permission.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// The machine cannot respond now.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a write was not answered with a commit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// It was not proposed, and will not be.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The disk of the leader is nearly full. It was not proposed, and will not be.
    #[error("the disk is nearly full")]
    DiskFull,
    /// It adds data, and a voter has no memory for more. It was not proposed, and will not be.
    #[error("the data limit is reached")]
    DataLimit,
    /// It changes more keys than a voter has memory for at once. It was not proposed, and will not be.
    #[error("too many changes at once: delete or undo in parts")]
    TooManyDeletions,
    /// It is too large for the log, or for the memory of a voter. It was not proposed, and will not be.
    #[error("the request is too large")]
    TooLarge,
    /// Not all machines can read such a command yet. It was not proposed, and will not be.
    #[error("upgrade not finished: {0}")]
    UpgradeNotFinished(Arc<str>),
    /// The log has a format that this version does not write. It was not proposed, and will not be.
    #[error(
        "cannot write until the log is upgraded from format {format}: {why}; start each machine with this version, or remove an absent one with etcd machine remove"
    )]
    OldLog {
        /// The format in force.
        format: LogFormat,
        /// What prevents the upgrade.
        why: Arc<str>,
    },
    /// The client has no permission. It was not proposed.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Only the owner of this machine's directory may do this. It was not proposed.
    #[error("not permitted: use the admin socket in the machine's directory")]
    OwnerOnly,
    /// The cluster is a mirror of the etcd with these URLs. It was not proposed.
    #[error("this is a mirror: write to {0}")]
    Mirror(Arc<str>),
    /// The machine is a served replay. It was not proposed.
    #[error("this is a replay, which cannot be changed")]
    Replay,
    /// It was proposed, and its outcome is not known.
    #[error("outcome unknown: the write may or may not have happened")]
    Unknown,
}

/// Returns the likely cause after a timeout has passed.
pub(crate) fn unavailable(consensus: &Consensus) -> Unavailable {
    if consensus.lacks_space_to_catch_up() {
        return Unavailable::NoSpace;
    }
    match consensus.role() {
        Role::Leader | Role::LeaderWithoutQuorum | Role::Follower(_) => Unavailable::NoMajority,
        Role::NoLeader => Unavailable::NoLeader,
    }
}

impl From<ReadError> for WriteError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Denied(denied) => denied.into(),
            ReadError::Unavailable(unavailable) => unavailable.into(),
        }
    }
}

impl From<ProposalError> for WriteError {
    fn from(why: ProposalError) -> Self {
        match why {
            ProposalError::NotLeader => Unavailable::NoLeader.into(),
            ProposalError::NoMajority => Unavailable::NoMajority.into(),
            ProposalError::DiskFull => Self::DiskFull,
            ProposalError::Unknown => Self::Unknown,
        }
    }
}
