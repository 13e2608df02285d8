//! The file `checkpoints/retention.json`: for each retention setting, a position that it has yet to erase up to.
//!
//! ```json
//! {"/s/,/s0":{"position":{"index":41,"event":40,"time":"2027-01-02T05:10:44.000000000Z"},"revision":38}}
//! ```
//!
//! If the age of a setting exceeds the kept history, no position of that age can be looked up. But backups still have
//! the values from then. So each machine notes a position, which is old enough later, also after restarts and elections.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use etcd_log::{IoError, Revision, write_durably};
use etcd_projections::Position;
use serde::{Deserialize, Serialize};

use crate::checkpoint::CheckpointStore;

/// A position, and its revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionNote {
    /// The position.
    pub position: Position,
    /// Its revision, which a compaction must reach.
    pub revision: Revision,
}

/// The contents of the file: a note for the text of each range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionNotes(pub BTreeMap<String, RetentionNote>);

impl RetentionNotes {
    /// Reads the file. A missing or damaged one has no notes, which only delays erasures.
    pub fn read(checkpoints: &CheckpointStore) -> Self {
        let text = fs::read(path(checkpoints)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    /// Writes the file durably.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub fn write(&self, checkpoints: &CheckpointStore) -> Result<(), IoError> {
        write_durably(&path(checkpoints), |mut file| file.write_all(&serde_json::to_vec(self)?))
    }
}

fn path(checkpoints: &CheckpointStore) -> PathBuf {
    checkpoints.dir().join("retention.json")
}
