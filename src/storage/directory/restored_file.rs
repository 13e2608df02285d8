//! `restored.json`: what a machine that was restored from a snapshot of etcd knows until its first start.
//!
//! ```json
//! {"format":1,"origin":2864434397,"others":["10.0.0.1:2380","10.0.0.3:2380"]}
//! ```
//!
//! Its own settings may list no other member, as those of the first one often do. And a member that was
//! not restored may create an empty cluster at one of these addresses, which this one must not join.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use etcd_base::util::files::if_found;
use etcd_log::{ClusterId, IoError, Revision, sync_dir, write_durably};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const FORMAT: u32 = 1;

/// What the restores of all members have in common. It is the lower half of the id of their cluster; the
/// upper half is random, so that two restores of one snapshot give two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrigin(u32);

impl RestoreOrigin {
    /// Returns the origin of a snapshot with this revision, restored for these peer addresses.
    pub fn of(revision: Revision, members: &[String]) -> Self {
        Self(lower_half(xxh3_64_with_seed(members.join(",").as_bytes(), revision.0)))
    }

    /// Returns a new id for a cluster of this origin.
    pub fn new_cluster(self) -> ClusterId {
        ClusterId(ClusterId::random().0 >> u32::BITS << u32::BITS | u64::from(self.0))
    }

    /// Returns whether a cluster has this origin.
    pub fn is_of(self, cluster: ClusterId) -> bool {
        lower_half(cluster.0) == self.0
    }
}

#[expect(clippy::cast_possible_truncation, reason = "that is its purpose")]
fn lower_half(number: u64) -> u32 {
    number as u32
}

/// The contents of `restored.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredFile {
    format: u32,
    /// The origin of its cluster.
    pub origin: RestoreOrigin,
    /// The peer addresses of the other members.
    pub others: Vec<String>,
}

impl RestoredFile {
    /// Describes a restored machine.
    pub fn new(origin: RestoreOrigin, others: Vec<String>) -> Self {
        Self { format: FORMAT, origin, others }
    }

    /// Returns whether a directory has the file.
    pub fn exists(dir: &Path) -> bool {
        path(dir).is_file()
    }

    /// Reads the file of a data directory; `None` if there is none.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn read(dir: &Path) -> Result<Option<Self>, IoError> {
        let parse = |text: Vec<u8>| serde_json::from_slice(&text).map_err(io::Error::from);
        let read = if_found(fs::read(path(dir))).and_then(|text| text.map(parse).transpose());
        read.map_err(IoError::at("read", &path(dir)))
    }

    /// Writes the file durably.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), IoError> {
        write_durably(&path(dir), |mut file: &File| {
            writeln!(file, "{}", serde_json::to_string(self)?)
        })
    }

    /// Removes the file durably, if there is one.
    ///
    /// # Errors
    ///
    /// If it cannot be removed.
    pub fn remove(dir: &Path) -> Result<(), IoError> {
        let removed =
            if_found(fs::remove_file(path(dir))).map_err(IoError::at("remove", &path(dir)))?;
        removed.map_or(Ok(()), |()| sync_dir(dir))
    }
}

fn path(dir: &Path) -> PathBuf {
    dir.join("restored.json")
}
