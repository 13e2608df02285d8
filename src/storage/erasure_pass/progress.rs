//! The file `checkpoints/erased.json`: which erasures this machine has carried out. Without it, all are
//! carried out again.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use etcd_log::{Index, IoError, RaftIndex, write_durably};
use etcd_projections::{Erasure, Erasures};
use serde::{Deserialize, Serialize};

use crate::checkpoint::CheckpointStore;

/// How far a machine is with its erasures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    /// The command of the newest erasure whose values are in no file. So are those of all earlier ones.
    pub done: Index,
    /// The last entry that may be redacted, also by a pass that has only begun.
    pub last: RaftIndex,
    /// Always written empty. Release 0.9.0 takes a file without it for damaged, and repeats all erasures.
    pub passes: Vec<(Index, RaftIndex)>,
    /// How far later erasures have got.
    #[serde(flatten)]
    pub files: LogFiles,
    /// The erasures that are done.
    pub erasures: Vec<Erasure>,
}

/// Whether all files of a log are redacted equally far. Only then may they be copied, or completed from elsewhere.
///
/// A redacted command works on any state, but an original one needs the values that it compares. So a replay fails
/// where an original follows a redacted entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredFlags", into = "StoredFlags")]
pub enum LogFiles {
    /// All are redacted exactly up to [`Progress::done`].
    #[default]
    Uniform,
    /// A pass has begun. It works from the newest file to the oldest, so every replay succeeds.
    Rewriting,
    /// Fetched entries may be redacted while later ones are not, so a replay may fail until a pass has redacted these.
    Mixed,
}

impl LogFiles {
    /// Returns the state once a pass has begun.
    pub fn with_pass(self) -> Self {
        match self {
            Self::Uniform | Self::Rewriting => Self::Rewriting,
            Self::Mixed => Self::Mixed,
        }
    }
}

/// [`LogFiles`] as the file has it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredFlags {
    is_rewriting: bool,
    is_mixed: bool,
}

impl From<StoredFlags> for LogFiles {
    fn from(flags: StoredFlags) -> Self {
        match flags {
            StoredFlags { is_mixed: true, .. } => Self::Mixed,
            StoredFlags { is_rewriting: true, .. } => Self::Rewriting,
            StoredFlags { .. } => Self::Uniform,
        }
    }
}

impl From<LogFiles> for StoredFlags {
    fn from(files: LogFiles) -> Self {
        Self { is_rewriting: files != LogFiles::Uniform, is_mixed: files == LogFiles::Mixed }
    }
}

impl Progress {
    /// Reads the file. A missing or damaged one tells that nothing is done.
    pub fn read(checkpoints: &CheckpointStore) -> Self {
        let text = fs::read(path(checkpoints)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    /// Returns the newest erasure that may have redacted a file, given the newest one that is applied.
    pub fn newest_begun(&self, applied: Index) -> Index {
        match self.files {
            LogFiles::Uniform => self.done,
            LogFiles::Rewriting | LogFiles::Mixed => self.done.max(applied),
        }
    }

    /// Returns the progress after a pass up to this entry, which has carried out all erasures.
    pub fn after_pass(all: &Erasures, last: RaftIndex) -> Self {
        let erasures = all.iter().cloned().collect();
        Self { done: all.last(), last, erasures, ..Self::default() }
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
    checkpoints.dir().join("erased.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_pass_may_have_begun_every_applied_erasure() {
        let completed = Progress { done: Index(7), ..Progress::default() };
        assert_eq!(completed.newest_begun(Index(9)), Index(7));

        let interrupted = Progress { files: LogFiles::Rewriting, ..completed };
        assert_eq!(interrupted.newest_begun(Index(9)), Index(9));
    }

    #[test]
    fn file_keeps_the_flags_of_earlier_releases() {
        for (files, flags) in [
            (LogFiles::Uniform, r#""isRewriting":false,"isMixed":false"#),
            (LogFiles::Rewriting, r#""isRewriting":true,"isMixed":false"#),
            (LogFiles::Mixed, r#""isRewriting":true,"isMixed":true"#),
        ] {
            let text = format!(r#"{{"done":7,"last":0,"passes":[],{flags},"erasures":[]}}"#);
            let progress = Progress { done: Index(7), files, ..Progress::default() };
            assert_eq!(serde_json::to_string(&progress).unwrap(), text);
            assert_eq!(serde_json::from_str::<Progress>(&text).unwrap(), progress);
        }
    }
}
