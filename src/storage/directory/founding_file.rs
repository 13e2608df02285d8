//! `founding.json`: the machines that a new cluster waits for.
//!
//! ```json
//! {"format":1,"cluster":"…","votes":2,"list":["10.0.0.1:7001","10.0.0.2:7001","10.0.0.3:7001"]}
//! ```
//!
//! The founder writes the file before it gets the identity of its cluster, and removes it once
//! enough of the listed machines have a vote. Until then, it refuses writes, also after a restart.
//! A file of another cluster has no effect, so one that is left over does no harm.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use etcd_base::util::files::if_found;
use etcd_log::{ClusterId, IoError, sync_dir, write_durably};
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

/// The machines that a new cluster waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The format of the file.
    format: u32,
    /// The new cluster.
    pub cluster: ClusterId,
    /// How many of the listed machines must have a vote.
    pub votes: usize,
    /// Their addresses: `host:port`.
    pub list: Vec<String>,
}

impl Founding {
    /// Describes a new cluster that waits for a majority of `machines` machines at these addresses.
    pub fn new(cluster: ClusterId, machines: usize, list: Vec<String>) -> Self {
        Self { format: FORMAT, cluster, votes: machines / 2 + 1, list }
    }
}

/// A handle to `founding.json`.
#[derive(Clone, Debug)]
pub struct FoundingFile(PathBuf);

impl FoundingFile {
    /// Returns the file of a data directory.
    pub fn of(dir: &Path) -> Self {
        Self(dir.join("founding.json"))
    }

    /// Reads the file. Returns `None` if it does not exist, or is about another cluster.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn read(&self, cluster: ClusterId) -> Result<Option<Founding>, IoError> {
        let read = if_found(fs::read(&self.0)).and_then(|text| {
            text.map(|text| serde_json::from_slice::<Founding>(&text).map_err(io::Error::from))
                .transpose()
        });
        let founding = read.map_err(IoError::at("read", &self.0))?;
        Ok(founding.filter(|founding| founding.cluster == cluster))
    }

    /// Writes the file durably.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    ///
    /// # Panics
    ///
    /// Never: the contents always serialize.
    pub fn write(&self, founding: &Founding) -> Result<(), IoError> {
        let text = serde_json::to_string(founding).expect("ids and addresses serialize");
        write_durably(&self.0, |mut file: &File| writeln!(file, "{text}"))
    }

    /// Removes the file durably.
    ///
    /// # Errors
    ///
    /// If it cannot be removed.
    pub fn remove(&self) -> Result<(), IoError> {
        if_found(fs::remove_file(&self.0)).map_err(IoError::at("remove", &self.0))?;
        self.0.parent().map_or(Ok(()), sync_dir)
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn file_is_read_for_its_own_cluster_until_removed() {
        let dir = TempDir::new().unwrap();
        let file = FoundingFile::of(dir.path());
        let list = vec!["a:1".to_owned(), "b:1".to_owned(), "c:1".to_owned()];
        let founding = Founding::new(ClusterId(7), list.len(), list);
        assert_eq!(founding.votes, 2);
        assert_eq!(file.read(ClusterId(7)).unwrap(), None);
        file.write(&founding).unwrap();
        assert_eq!(file.read(ClusterId(7)).unwrap(), Some(founding));
        assert_eq!(file.read(ClusterId(8)).unwrap(), None);
        file.remove().unwrap();
        assert_eq!(file.read(ClusterId(7)).unwrap(), None);
        file.remove().unwrap();
    }

    /// Otherwise a cluster could accept writes too early.
    #[test]
    fn damaged_file_is_an_error() {
        let dir = TempDir::new().unwrap();
        fs::write(dir.path().join("founding.json"), "{\"format\":1").unwrap();
        assert!(FoundingFile::of(dir.path()).read(ClusterId(7)).is_err());
    }
}
