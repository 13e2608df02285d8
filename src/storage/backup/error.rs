//! Why a backup cannot be written or read.

use std::io;
use std::path::PathBuf;

use etcd_log::{Index, IoError, LogError, RaftIndex};
use rustix::io::Errno;

use super::rollback::LaterBackup;
use super::store::BackupUrl;
use crate::checkpoint::CheckpointError;
use crate::erasure_pass::EraseError;

/// The reason why a backup fails.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The log cannot be read, or has dropped the next entries.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log lacks its oldest entries, and no valid checkpoint replaces them.
    #[error("history before {0} is no longer kept, and no usable checkpoint covers it")]
    NoStart(RaftIndex),
    /// The checkpoints cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A file operation failed, here or in the backup directory.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The bucket refused the request or cannot be reached.
    #[cfg(feature = "s3")]
    #[error("{url}: {}", super::bucket::reason(error))]
    Bucket {
        /// The URL of the bucket.
        url: String,
        /// The error, with all its causes.
        error: object_store::Error,
    },
    /// The URL of a bucket, or a variable of the environment, is invalid, or names a provider that cannot be used.
    #[error("{0}")]
    Setting(String),
    /// The destination was on a file system at this mount point.
    #[error("{0} is not mounted")]
    NotMounted(PathBuf),
    /// The destination has no room for a file.
    #[error("the destination is full: {0}")]
    Full(String),
    /// It stays full. A checkpoint has this size.
    #[error(
        "the destination is full, and nothing may be deleted there; enlarge it, since a checkpoint needs {0}"
    )]
    NoRoom(bytesize::ByteSize),
    /// Another process writes to this backup.
    #[error("{0} exists with other content: another process writes to this backup")]
    Other(PathBuf),
    /// The series is no longer as its writer has left it.
    #[error("{0} was emptied or replaced, or another process writes to it")]
    Replaced(String),
    /// The series has commands that a sole member lacks.
    #[error(transparent)]
    Later(LaterBackup),
    /// A file of the backup is damaged or missing.
    #[error("{0}")]
    Damaged(String),
    /// The destination refuses to read a file of the backup, which may be intact.
    #[error("cannot read {location}: {reason}")]
    Unreadable {
        /// The URL of the file.
        location: String,
        /// What the destination has responded.
        reason: String,
    },
    /// A file begins after the entry that has to come next.
    #[error("entry {1} is missing before {0}")]
    Lacks(String, RaftIndex),
    /// The running machine already backs up to this URL continuously.
    #[error("the machine itself keeps {0} up to date (--backup-to)")]
    Always(BackupUrl),
    /// The log's older entries are still being fetched from other machines.
    #[error("this machine has not received all history yet")]
    Missing,
    /// The log is not redacted as far as the entries that it would be stored with.
    #[error("this machine has to finish an erasure first")]
    Erasing,
    /// The backup is encrypted for this public key, and its private key is not given.
    #[error("the backup is encrypted for {0}, and --identity names no file with its private key")]
    NoIdentity(String),
    /// The series is encrypted otherwise than its next files would be.
    #[error("{0} is {1}; back up to another place")]
    OtherRecipient(String, &'static str),
    /// A backup on demand would put plain text beside an encrypted series with the same values.
    #[error("{0} is encrypted, and this backup would not be; give its public key with --recipient")]
    BesideEncrypted(String),
    /// Erased values cannot be removed.
    #[error(transparent)]
    Erase(#[from] EraseError),
    /// The machine cannot remove erased values, since it cannot read the backup.
    #[error("it is encrypted; run etcd backup erase {url} --identity FILE")]
    Encrypted {
        /// The destination.
        url: BackupUrl,
        /// Whether all erasures that it lacks are those of a retention by prefix.
        is_retention: bool,
    },
    /// A series that its machine may continue does not reach an erasure.
    #[error("it ends before the erasure {0}; bring it up to date, or delete it")]
    EndsBefore(Index),
    /// The machine's disk cannot hold this temporary file.
    #[error("the disk has no space for {0}")]
    NoSpace(&'static str),
    /// A series may have got erased values while it was cleaned.
    #[error("its machine has added a file meanwhile; run this command again")]
    Changed,
    /// A damaged file may have erased values.
    #[error("{0}; delete that file")]
    Unerasable(String),
    /// A series may have erased values, and has no machine that removes them.
    #[error("{0} is the backup of a removed machine; delete it, or run etcd backup erase {1}")]
    OfRemoved(String, String),
    /// Such a series was searched, and has none.
    #[error(
        "{0} is the backup of a removed machine, and has none of the erased values; delete it, or run etcd backup erase {1}"
    )]
    OfRemovedWithoutValues(String, String),
    /// The series of an earlier cluster may have erased values.
    #[error(
        "{0} has the backups of the cluster that this one replaces; delete it once that is gone for good"
    )]
    OfReplaced(String),
    /// A bucket still has the files that the erasures after this one have replaced.
    #[error("the bucket keeps old versions of the files in {0}; delete those, or let them expire")]
    OldVersions(String, Index),
    /// The series of the latest history cannot be read.
    #[error("the erasures of the later history are not known")]
    UnknownErasures,
}

impl BackupError {
    /// Returns whether the error is a missing file.
    pub(crate) fn is_missing(&self) -> bool {
        match self {
            Self::Io(error) => error.source.kind() == io::ErrorKind::NotFound,
            #[cfg(feature = "s3")]
            Self::Bucket { error, .. } => matches!(error, object_store::Error::NotFound { .. }),
            _ => false,
        }
    }

    /// Returns whether it is an obstacle to cleaning that later erasures meet again, however often an operator
    /// cleans the series.
    pub(super) fn is_recurring_obstacle(&self) -> bool {
        matches!(
            self,
            Self::Encrypted { is_retention: true, .. } | Self::OfRemovedWithoutValues(..)
        )
    }

    /// Returns whether the disk cannot read the file with a name.
    pub(super) fn is_bad_sector_in(&self, name: &str) -> bool {
        let Self::Io(error) = self else { return false };
        error.path.ends_with(name) && Errno::from_io_error(&error.source) == Some(Errno::IO)
    }

    /// Returns the reason, if the destination refuses to read the file with a name. S3 refuses an archived object
    /// as it does a forbidden one.
    pub(super) fn refusal_of(&self, name: &str) -> Option<String> {
        match self {
            Self::Io(IoError { path, source, .. })
                if path.ends_with(name) && source.kind() == io::ErrorKind::PermissionDenied =>
            {
                Some(source.to_string())
            }
            #[cfg(feature = "s3")]
            Self::Bucket {
                error: error @ object_store::Error::PermissionDenied { .. }, ..
            } => Some(super::bucket::reason(error)),
            _ => None,
        }
    }

    /// Returns whether a file of the backup is damaged or missing, so that nothing is lost by replacing it.
    pub(super) fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged(_) | Self::Lacks(..))
    }

    /// Returns whether a file of the backup is at fault, so that others may still be of use.
    pub fn is_fault_of_file(&self) -> bool {
        self.is_damage() || matches!(self, Self::Unreadable { .. })
    }
}

/// Returns `None` for the result of reading a damaged file.
pub(super) fn if_intact<T>(read: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
    match read {
        Err(error) if error.is_damage() => Ok(None),
        read => read.map(Some),
    }
}
