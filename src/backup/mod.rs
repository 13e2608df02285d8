//! Backups: continuous copies of a machine's log in a directory or a bucket.
//!
//! ```text
//! log ─▶ copier ─▶ a sealed file ─▶ URL/CLUSTER/MACHINE/archive/…-….sealed
//!                                                      /checkpoints/…    if the log lacks its start, or will lose it
//! ```
//!
//! A backup has the layout of a machine's archive, so all log tools can read it. Each machine
//! writes to its own directory. If a file already exists there with other contents, another process
//! writes to the same backup, and this one stops. If the log drops entries before they are backed
//! up, a new backup begins after the gap, in another directory.
//!
//! Not here: what is copied (`etcd_log::Copier`), and how a machine is restored (`tools::restore`).

mod bases;
#[cfg(feature = "s3")]
mod bucket;
mod clean;
mod encryption;
mod erase;
mod fetch;
mod folder;
mod layout;
mod resume;
mod retain;
mod series;
mod store;
mod task;
#[cfg(feature = "s3")]
mod transfer;
mod upkeep;

use std::io;
use std::path::PathBuf;

use etcd_log::{IoError, LogError};

use crate::redaction::EraseError;
use crate::storage::checkpoint::CheckpointError;
use crate::util::error_chain::ErrorChain;

pub use clean::Cleanliness;
pub use encryption::{Identities, InvalidRecipient, Recipient};
pub(crate) use fetch::{FetchAttempts, Purpose, fetch};
pub use layout::{Series, commands_of, split_replaced};
pub(crate) use series::StoredSeries;
pub use store::{BackupStore, BackupUrl, InvalidUrl, StoredFile};
pub use task::{BackupStatus, BackupTask};

/// The reason why a backup fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The log cannot be read, or has dropped the next entries.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The log lacks its oldest entries, and no valid checkpoint replaces them.
    #[error("history before {0} is no longer kept, and no usable checkpoint covers it")]
    NoStart(etcd_log::RaftIndex),
    /// The checkpoints cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// A file operation failed, here or in the backup directory.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The bucket refused the request or cannot be reached.
    #[cfg(feature = "s3")]
    #[error("{url}: {}", bucket::reason(error))]
    Bucket {
        /// The URL of the bucket.
        url: String,
        /// The error, with all its causes.
        error: object_store::Error,
    },
    /// Another process writes to this backup.
    #[error("{0} exists with other content: another process writes to this backup")]
    Other(PathBuf),
    /// The backup is ahead of the log, so the log has lost its last entries. Entries that it writes
    /// now could conflict with the backup.
    #[error("{0} extends beyond the end of this log")]
    Ahead(PathBuf),
    /// A file in the backup is damaged, and the log has dropped the entries that it contained.
    #[error("{0} is damaged, and the log no longer has this part of history")]
    Damaged(PathBuf),
    /// The running machine already backs up to this URL continuously.
    #[error("the machine itself keeps {0} up to date (--backup-to)")]
    Always(BackupUrl),
    /// The log's older entries are still being fetched from other machines.
    #[error("this machine has not received all history yet")]
    Missing,
    /// The log has fetched entries that are redacted, and later ones that are not yet.
    #[error("this machine has to finish an erasure first")]
    Erasing,
    /// The backup is encrypted for this public key, and its private key is not given.
    #[error("the backup is encrypted for {0}, and --identity names no file with its private key")]
    NoIdentity(String),
    /// The series is encrypted otherwise than its next files would be.
    #[error("{0} is {1}; back up to another place")]
    OtherRecipient(String, &'static str),
    /// Erased values cannot be removed.
    #[error(transparent)]
    Erase(#[from] EraseError),
    /// The machine cannot remove erased values, since it cannot read the backup.
    #[error("it is encrypted; run etcd backup erase {0} --identity FILE")]
    Encrypted(BackupUrl),
    /// A series does not reach an erasure, so it does not tell which of its values are erased.
    #[error("{0} ends before the erasure {1}; bring it up to date, or delete it")]
    EndsBefore(String, etcd_log::Index),
    /// The machine cannot hold a copy of the backup.
    #[error("it is larger than the free disk space; run etcd backup erase on another computer")]
    NoSpaceToErase,
    /// The machine cannot hold the encrypted copy of a checkpoint.
    #[error("the disk has no space for an encrypted copy of a checkpoint")]
    NoSpaceToEncrypt,
    /// A series has got a checkpoint with erased values while it was cleaned.
    #[error("its machine has added a checkpoint meanwhile; run this command again")]
    Changed,
    /// A series has erased values, and no machine that removes them.
    #[error("{0} is the backup of a removed machine; delete it{1}")]
    OfRemoved(String, &'static str),
}

impl BackupError {
    /// Returns whether the error is a missing file.
    pub fn is_missing(&self) -> bool {
        match self {
            Self::Io(error) => error.source.kind() == io::ErrorKind::NotFound,
            #[cfg(feature = "s3")]
            Self::Bucket { error, .. } => matches!(error, object_store::Error::NotFound { .. }),
            _ => false,
        }
    }

    /// Returns whether retrying is useless.
    fn is_permanent(&self) -> bool {
        matches!(self, Self::Other(_) | Self::OtherRecipient(..))
    }
}

/// Deletes a file that a longer one replaces. Failure is harmless and only costs space: the
/// credentials may not allow deletion.
fn remove(destination: &dyn BackupStore, name: &str) {
    if let Err(error) = destination.remove(name) {
        tracing::debug!("cannot remove obsolete backup file {name}: {}", ErrorChain(&error));
    }
}
