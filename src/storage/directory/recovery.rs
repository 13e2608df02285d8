//! Recovery: the state that a machine or a tool starts from.
//!
//! ```text
//! verified log ─▶ newest valid checkpoint that connects to it ─▶ replay of the entries after it
//! ```

use std::path::PathBuf;

use etcd_log::{Index, LogError, LogStorage as _, RaftIndex, Wal};
use etcd_projections::State;

use super::data_dir::DataDir;
use super::identity::NewerLogFormat;
use crate::checkpoint::{self, Checkpoint, CheckpointError, CheckpointFile, CheckpointStore};

/// The reason why recovery fails.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The checkpoints cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// Entries are missing at the end of the log.
    #[error("{}: checkpoint at command {index}, but the log ends at {last}: log entries are missing", path.display())]
    Behind {
        /// A checkpoint that contains later entries than the log.
        path: PathBuf,
        /// The checkpoint's last command.
        index: Index,
        /// The log's last command.
        last: Index,
    },
    /// The log lacks its oldest entries, and no valid checkpoint replaces them.
    #[error("{}: history before {first} is no longer kept, and no usable checkpoint covers it", dir.display())]
    NoStart {
        /// The directory of the checkpoints.
        dir: PathBuf,
        /// The log's first entry.
        first: RaftIndex,
    },
    /// The log is in a later format than this program reads.
    #[error("{}: {too_new}", dir.display())]
    NewerLogFormat {
        /// The data directory.
        dir: PathBuf,
        /// The two formats.
        too_new: NewerLogFormat,
    },
    /// The checkpoints belong to another log.
    #[error("{}: checkpoint at command {index} belongs to another log", dir.display())]
    OtherLog {
        /// The log's directory.
        dir: PathBuf,
        /// The checkpoint's last command.
        index: Index,
    },
}

/// Returns the newest valid checkpoint that connects to the log, or the empty state.
///
/// Every checkpoint was made from committed entries of this log. So a checkpoint that is ahead of
/// the log, or contradicts its entries, proves that the log has lost entries or was replaced.
///
/// # Errors
///
/// Then, or if no checkpoint replaces the entries that are deleted.
pub fn start_state(
    data_dir: &DataDir,
    checkpoints: &CheckpointStore,
    wal: &Wal,
    ring_capacity: usize,
) -> Result<(Checkpoint, Option<CheckpointFile>), RecoveryError> {
    checkpoints.remove_temporary()?;
    let (last, committed) = (wal.reader().state().last, wal.reader().state().committed);
    checkpoints.clean_up_received(committed.map(|id| id.index))?;
    let last = last.map(|id| id.index);
    if let Some(file) = checkpoints.list()?.into_iter().find(|file| Some(file.raft_index) > last) {
        let CheckpointFile { path, index, .. } = file;
        return Err(RecoveryError::Behind { path, index, last: wal.reader().last_command() });
    }
    let first = wal.first();
    let newest = checkpoints.newest(|file| checkpoint::leads_into(file, first))?;
    let replayed = newest.as_ref().map_or(first, |(_, file)| file.raft_index.next());
    let (intact, _) = wal.intact_since();
    if replayed < intact {
        // The replay needs a damaged file. Reading it names the damage.
        wal.entries(RaftIndex(intact.0 - 1)..intact, 0)?;
    }
    let Some((checkpoint, file)) = newest else {
        if first > RaftIndex(0) {
            return Err(RecoveryError::NoStart { dir: data_dir.checkpoints(), first });
        }
        return Ok((Checkpoint::empty(State::new(ring_capacity)), None));
    };
    if !agrees(&checkpoint, wal)? {
        let index = checkpoint.state.position().index;
        return Err(RecoveryError::OtherLog { dir: wal.reader().dir().to_owned(), index });
    }
    let readable = data_dir.check_log_format(checkpoint.state.format());
    let dir = data_dir.path().to_owned();
    readable.map_err(|too_new| RecoveryError::NewerLogFormat { dir, too_new })?;
    Ok((checkpoint, Some(file)))
}

/// Returns whether the last entry of a checkpoint is in the log, or directly before it.
fn agrees(checkpoint: &Checkpoint, wal: &Wal) -> Result<bool, LogError> {
    let Some(applied) = checkpoint.applied else { return Ok(true) };
    if applied.index < wal.first() {
        return Ok(true);
    }
    match wal.entries(applied.index..applied.index.next(), 0) {
        Ok(entry) => Ok(entry.first().is_some_and(|entry| entry.id == applied)),
        // The replay does not need this entry, and its damaged file confirms its position.
        Err(_) if wal.sealed_upto(applied.index).is_some() => Ok(true),
        Err(error) => Err(error),
    }
}
