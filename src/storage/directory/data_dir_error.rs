//! Why a data directory cannot be used.

use std::path::PathBuf;

use etcd_log::IoError;

use super::identity::NewerLogFormat;
use super::other_etcd::OtherEtcd;

/// The reason why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another process has locked it.
    #[error("{} is in use by another process; stop it, or choose another directory", .0.display())]
    InUse(PathBuf),
    /// There is no such file or directory.
    #[error("{} does not exist", .0.display())]
    Missing(PathBuf),
    /// It contains no data of a machine.
    #[error("{} holds no data of a machine: node.json and archive/ are missing", .0.display())]
    Empty(PathBuf),
    /// It already contains data.
    #[error("{} already holds the data of a machine", .0.display())]
    NotEmpty(PathBuf),
    /// A restore into it has not ended.
    #[error("{}: a restore was interrupted; run it again, or remove the directory", .0.display())]
    Unfinished(PathBuf),
    /// It contains the data of another etcd.
    #[error("{}: found {found}, which this program cannot read", dir.display())]
    OtherEtcd {
        /// The directory.
        dir: PathBuf,
        /// The data that was found.
        found: OtherEtcd,
    },
    /// Data of etcd was put beside that of its machine.
    #[error("{}: member/ has data of etcd, which this program cannot read; it would serve the earlier data beside it", .0.display())]
    MemberReplaced(PathBuf),
    /// It is new, and the settings of the computer name another one that has data, or cannot be read.
    #[error("refusing to create an empty cluster in {}: {} has data, or cannot be read", dir.display(), data.display())]
    HidesData {
        /// The new directory.
        dir: PathBuf,
        /// The other one.
        data: PathBuf,
    },
    /// It is new, and directly inside or above one that was restored and never started.
    #[error("refusing to create an empty cluster in {}: {} was restored and never started", dir.display(), restored.display())]
    NextToRestored {
        /// The new directory.
        dir: PathBuf,
        /// The restored one.
        restored: PathBuf,
    },
    /// It was restored for another member of the cluster, which has this name.
    #[error("{dir} was restored for member {1}, which is not the name of this machine", dir = .0.display())]
    RestoredForOther(PathBuf, String),
    /// A later version wrote it.
    #[error("{}: format {found} is newer than {known}, the newest that this program reads", path.display())]
    NewerFormat {
        /// The directory's `node.json`.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format that this version reads completely.
        known: u32,
    },
    /// Its log is in a later format than this program reads.
    #[error("{}: {too_new}", path.display())]
    NewerLogFormat {
        /// The directory's `node.json`.
        path: PathBuf,
        /// The two formats.
        too_new: NewerLogFormat,
    },
    /// Its `node.json` is malformed.
    #[error("{}: not a valid machine identity", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
}
