//! The table of terms of this machine, and its file.
//!
//! A cluster of several machines saves it with each checkpoint, in `checkpoints/terms`: a checksum, and JSON. A file
//! that is missing, damaged or of another cluster counts as empty.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, LogId, write_durably};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::term_table::TermTable;
use crate::peers::Landmark;

/// The name of the file, in the directory of the checkpoints.
const FILE_NAME: &str = "terms";

/// The table of this machine. Clones share it.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct Terms {
    table: Arc<Mutex<TermTable>>,
    file: Option<Arc<TermsFile>>,
}

#[derive(Debug)]
struct TermsFile {
    path: PathBuf,
    cluster: ClusterId,
    /// Held while the file is written.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Serialize, Deserialize)]
struct Contents {
    cluster: ClusterId,
    table: TermTable,
}

impl Terms {
    /// Reads the table of a cluster from the directory of the checkpoints.
    pub(in crate::consensus) fn open(dir: &Path, cluster: ClusterId) -> Self {
        let path = dir.join(FILE_NAME);
        let contents = read(&path).filter(|contents| contents.cluster == cluster);
        let table = contents.map_or_default(|contents| contents.table);
        let file = TermsFile { path, cluster, turn: tokio::sync::Mutex::default() };
        Self { table: Arc::new(Mutex::new(table)), file: Some(Arc::new(file)) }
    }

    /// Locks the table.
    pub(in crate::consensus) fn table(&self) -> MutexGuard<'_, TermTable> {
        lock(&self.table)
    }

    /// Begins again with the last entry of a checkpoint, of which it is not known that it continues the table.
    pub(in crate::consensus) fn begin_with(&self, applied: Option<LogId>) {
        let mut table = self.table();
        *table = TermTable::default();
        if let Some(applied) = applied {
            table.note_applied(Landmark::at(applied));
        }
    }

    /// Writes the file. A failure is only logged, since the machine works without it.
    pub(in crate::consensus) async fn save(&self) {
        let Some(file) = &self.file else { return };
        let _turn = file.turn.lock().await;
        let contents = Contents { cluster: file.cluster, table: self.table().clone() };
        let json = serde_json::to_string(&contents).expect("it is plain data");
        let text = format!("{} {json}", checksum(&json));

        let path = file.path.clone();
        let writing = move || write_durably(&path, |mut file| file.write_all(text.as_bytes()));
        if let Err(error) = blocking(writing).await {
            tracing::warn!("cannot save the terms of the log: {}", ErrorChain(&error));
        }
    }
}

fn read(path: &Path) -> Option<Contents> {
    let text = std::fs::read_to_string(path).ok()?;
    let (sum, json) = text.split_once(' ')?;
    // A flipped digit could exclude a healthy member.
    if sum != checksum(json) {
        return None;
    }
    serde_json::from_str(json).ok()
}

fn checksum(json: &str) -> String {
    format!("{:016x}", xxh3_64(json.as_bytes()))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use etcd_log::{NodeId, RaftIndex, Term};
    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn file_counts_only_if_it_is_intact_and_of_this_cluster() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let saved = |cluster| Terms::open(dir.path(), ClusterId(cluster)).table().last();
        assert_eq!(saved(1), None);
        let last = Some(LogId { term: Term(7), node: NodeId(1), index: RaftIndex(4) });
        let terms = Terms::open(dir.path(), ClusterId(1));
        terms.begin_with(last);
        terms.save().await;
        assert_eq!([saved(1), saved(2)], [last, None]);

        let path = dir.path().join(FILE_NAME);
        let damaged = std::fs::read_to_string(&path).unwrap().replace("\"term\":7", "\"term\":6");
        std::fs::write(&path, damaged).unwrap();
        assert_eq!(saved(1), None);
    }
}
