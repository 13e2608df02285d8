//! `member/` in a data directory of etcd 3.4 to 3.7. Nothing here changes it.
//!
//! ```text
//! member/snap/db     the database: a snapshot without a hash. It has a flock while its etcd runs
//! member/wal/*.wal   the Raft log (`wal`). A write is acknowledged before the database has it
//! ```
//!
//! The WAL is never replayed. It only tells whether the database can stand for the member.

mod restored;
mod unapplied;
mod wal;

use std::fs::{File, TryLockError};
use std::io::BufReader;
use std::path::{Path, PathBuf};

use etcd_log::IoError;

use super::snapshot::SnapshotReader;
use crate::directory::etcd_guard::MEMBER;

pub use restored::RestoredMember;

const DATABASE: &str = "snap/db";

/// Why the database of a member cannot be taken over.
#[derive(Debug, thiserror::Error)]
pub enum UnusableMember {
    /// A process has locked the database.
    #[error("its etcd 3 is still running")]
    Running,
    /// It is not as `etcdutl snapshot restore` leaves it.
    #[error("etcd 3 has run on it, or etcdutl has not finished")]
    Used,
    /// The WAL is in another directory, or lost.
    #[error("it has no WAL in member/wal, which shows whether the database is complete")]
    NoWal,
    /// The WAL has writes that the database lacks.
    #[error("its WAL has writes that the database lacks, as after a kill")]
    Incomplete,
    /// A file cannot be read, or is damaged.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// The directory of a stopped member. While this value exists, etcd cannot start on it.
#[derive(Debug)]
pub struct EtcdMember {
    dir: PathBuf,
    database: File,
}

impl EtcdMember {
    /// Returns whether a data directory has a database of etcd.
    pub fn is_in(data_dir: &Path) -> bool {
        let member = data_dir.join(MEMBER);
        // If that is unknown, opening it reports the cause.
        member.is_dir() && member.join(DATABASE).try_exists().unwrap_or(true)
    }

    /// Opens the member in a data directory.
    pub fn open(data_dir: &Path) -> Result<Self, UnusableMember> {
        let dir = data_dir.join(MEMBER);
        let path = dir.join(DATABASE);
        let database = File::open(&path).map_err(IoError::at("read", &path))?;
        match database.try_lock_shared() {
            Ok(()) => Ok(Self { dir, database }),
            Err(TryLockError::WouldBlock) => Err(UnusableMember::Running),
            Err(TryLockError::Error(error)) => Err(IoError::at("lock", &path)(error).into()),
        }
    }

    /// Returns the path of the database.
    pub fn database(&self) -> PathBuf {
        self.dir.join(DATABASE)
    }

    /// Checks that `etcdutl snapshot restore` has made the member, and that it has served nothing.
    pub fn as_restored(&self) -> Result<RestoredMember, UnusableMember> {
        restored::read(&wal::files(&self.dir)?, self.database())
    }

    /// Checks that the database has all writes of the WAL.
    pub fn check_complete(&self) -> Result<(), UnusableMember> {
        let read = SnapshotReader::open(BufReader::new(&self.database))
            .and_then(|mut database| Ok((database.applied()?, database.leases()?)));
        let (applied, leases) = read.map_err(IoError::at("read", &self.database()))?;
        unapplied::check(&wal::files(&self.dir)?, applied, |id| leases.contains_key(&id))
    }
}
