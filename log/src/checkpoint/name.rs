//! The file name of a checkpoint, which contains its position.
//!
//! ```text
//! 00000000000000000512-1042-977.checkpoint
//! └ Raft index         │    └ event number
//!                      └ index
//! ```

use std::path::{Path, PathBuf};

use crate::types::{EventNumber, Index, RaftIndex};

/// A checkpoint on disk, as described by its file name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckpointFile {
    /// The last entry that it contains.
    pub raft_index: RaftIndex,
    /// The last command that it contains.
    pub index: Index,
    /// The last event that it contains.
    pub event: EventNumber,
    /// The file's path.
    pub path: PathBuf,
}

impl CheckpointFile {
    /// Returns the checkpoint of a position in a directory.
    pub fn at(dir: &Path, raft_index: RaftIndex, index: Index, event: EventNumber) -> Self {
        let name = format!("{:020}-{}-{}.checkpoint", raft_index.0, index.0, event.0);
        Self { raft_index, index, event, path: dir.join(name) }
    }
}

/// Returns the checkpoint that a path names, if it names one.
pub fn parse_name(path: &Path) -> Option<CheckpointFile> {
    let name = path.file_name()?.to_str()?.strip_suffix(".checkpoint")?;
    let mut numbers = name.split('-').map(str::parse);
    let mut next = || numbers.next()?.ok();
    let (raft_index, index, event) = (RaftIndex(next()?), Index(next()?), EventNumber(next()?));
    Some(CheckpointFile { raft_index, index, event, path: path.to_owned() })
}

/// Returns whether the log continues where a checkpoint ends.
pub fn leads_into(file: &CheckpointFile, first: RaftIndex) -> bool {
    file.raft_index.next() >= first
}
