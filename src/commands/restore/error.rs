//! Why a restore fails, from a backup or from a snapshot.

use std::io;
use std::path::PathBuf;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{IoError, LogError};
use etcd_storage::backup::{BackupError, BackupUrl};
use etcd_storage::directory::data_dir::DataDirError;
use etcd_storage::etcd_files::member::UnusableMember;

use crate::backup::BackupCommandError;
use crate::log::ToolError;

/// The reason why a restore fails.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// There is no backup, or it cannot be read.
    #[error(transparent)]
    Kept(#[from] Box<BackupCommandError>),
    /// The backup cannot be fetched.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The URL contains the backups of several clusters.
    #[error("{destination} holds {clusters}; choose one with {destination}/CLUSTER")]
    Clusters {
        /// The URL.
        destination: BackupUrl,
        /// The IDs of the clusters.
        clusters: String,
    },
    /// The places have the backups of different clusters.
    #[error("{0} are backups of different clusters; name the places of one")]
    OtherClusters(String),
    /// The series have different histories.
    #[error("the backups have diverged, as after a rollback; restore {0}")]
    Diverged(String),
    /// No series has the newest state intact.
    #[error("{0}; to restore the last intact state, and lose all later writes, add --intact-part")]
    PartlyIntact(String),
    /// The snapshot cannot be read, or has what this store cannot hold.
    #[error("cannot restore {}", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The database in a data directory of etcd may lack writes.
    #[error("cannot restore {}: {}; {}", dir.display(), ErrorChain(why), remedy(why))]
    Member {
        /// The data directory.
        dir: PathBuf,
        /// The reason.
        why: UnusableMember,
    },
    /// The machine is not in the list of its cluster.
    #[error("--initial-cluster has no member {0}; set --name to that of this member")]
    Unlisted(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The fetched log is damaged.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The fetched log cannot be replayed, or the new one cannot be written.
    #[error(transparent)]
    Tool(#[from] ToolError),
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The output cannot be written.
    #[error("cannot write the output")]
    Output(#[from] io::Error),
}

fn remedy(why: &UnusableMember) -> &'static str {
    match why {
        UnusableMember::Running => "stop it with SIGTERM, or use etcdctl snapshot save",
        _ => {
            "start its cluster, and use etcdctl snapshot save, or put a key and stop it with SIGTERM; to accept a loss of writes, restore member/snap/db with --skip-hash-check"
        }
    }
}
