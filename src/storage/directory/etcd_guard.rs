//! Keeps etcd out of a data directory. It ignores our files, and would create an empty cluster beside them.
//!
//! ```text
//! member     a regular file where etcd needs a directory, so that it exits
//! guarded    records that `member` was written
//! ```
//!
//! | `member` | with `guarded` | without: the directory is of an earlier release |
//! |---|---|---|
//! | a directory | an operator expects that data to be served: the start adopts it, or stops | it was ignored so far, and is moved aside |
//! | missing | an operator may expect the data to be gone: a warning | it is written |
//!
//! The record is not in `node.json`, where release 0.9.0 refuses unknown fields.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use etcd_log::{IoError, write_durably};

use super::data_dir::{DataDir, DataDirError};
use super::other_etcd::OtherEtcd;

/// The name of etcd's directory, and of the file in its place.
pub(crate) const MEMBER: &str = "member";

/// The name of the file that records the guard.
pub(super) const GUARDED: &str = "guarded";

/// The files and their texts, in the order in which they are written.
const FILES: [(&str, &str); 2] = [
    (
        MEMBER,
        "This file keeps etcd 3 from creating an empty cluster beside data that it cannot read.\n\
         There is no member/snap/db: copy the data with etcdctl snapshot save. It needs no defragmentation.\n\
         To purge this member, remove it from its cluster, add it again, and start it with -i.",
    ),
    (GUARDED, "This machine does not ignore a directory that has replaced the file named member."),
];

/// Checks that a directory does not contain data of another etcd, unless its machine has been running
/// beside that.
///
/// # Errors
///
/// If there is such data.
pub fn check_other_etcd(dir: &Path) -> Result<(), DataDirError> {
    match OtherEtcd::find(dir) {
        Some(found) if !dir.join("node.json").exists() => {
            Err(DataDirError::OtherEtcd { dir: dir.to_owned(), found })
        }
        Some(_) if dir.join(MEMBER).is_dir() && was_written(dir) => {
            Err(DataDirError::MemberReplaced(dir.to_owned()))
        }
        _ => Ok(()),
    }
}

impl DataDir {
    /// Keeps etcd from starting on a directory that has passed [`check_other_etcd`].
    ///
    /// # Errors
    ///
    /// If a file cannot be moved or written.
    pub fn keep_etcd_out(&self) -> Result<(), DataDirError> {
        let member = self.path().join(MEMBER);
        if member.is_dir() {
            let aside = self.move_to_subdirectory(&[MEMBER])?;
            tracing::warn!(
                "moved member/ to {}: it has data of etcd, which this machine has never served",
                aside.display()
            );
        } else if !member.exists() && was_written(self.path()) {
            tracing::warn!(
                "{} was removed, but this machine still has its data; to start without it, use -i",
                member.display()
            );
        }
        Ok(write(self.path())?)
    }
}

/// Writes the files that are missing, durably.
pub(crate) fn write(dir: &Path) -> Result<(), IoError> {
    for (name, text) in FILES {
        let path = dir.join(name);
        if !path.exists() {
            // An empty file serves as well, and fits on a full disk.
            write_durably(&path, |mut file: &File| writeln!(file, "{text}"))
                .or_else(|_| write_durably(&path, |_| Ok(())))?;
        }
    }
    Ok(())
}

/// Returns whether a directory has had the guard.
pub(super) fn was_written(dir: &Path) -> bool {
    dir.join(GUARDED).exists()
}

/// Returns the paths of the files in a directory.
pub fn paths(dir: &Path) -> [PathBuf; 2] {
    FILES.map(|(name, _)| dir.join(name))
}
