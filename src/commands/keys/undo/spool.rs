//! The lines of a plan, in a file without a name. So its size does not matter, and the machine waits neither for
//! etcd nor for the user.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use etcd_follow::Lines;
use etcd_log::{KeyPath, Value};
use etcd_machine::operations::SourceWrite;
use serde::Deserialize;

use super::LeftAlone;
use crate::keys::error::KeyError;

/// A change in a plan, or in a diff.
#[derive(Deserialize)]
pub(super) struct ChangeLine {
    #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
    pub(super) key: KeyPath,
    pub(super) from: Option<Value>,
    pub(super) to: Option<Value>,
    /// Only a mirror sends it.
    #[serde(flatten)]
    pub(super) write: SourceWrite,
}

/// The changes of a plan, and then its conflicts.
pub(super) struct Spool {
    file: BufReader<File>,
    pub(super) changes: usize,
    pub(super) conflicts: usize,
    /// The number of lines that were read.
    read: usize,
}

impl Spool {
    pub(super) async fn of(mut lines: Lines) -> Result<Self, KeyError> {
        let mut file = BufWriter::new(tempfile::tempfile().map_err(KeyError::Spool)?);
        let mut changes = 0;
        let mut conflicts = 0;
        while let Some(line) = lines.next().await? {
            match serde_json::from_slice::<LeftAlone>(&line) {
                Ok(_) => conflicts += 1,
                Err(_) => changes += 1,
            }
            file.write_all(&[line.trim_ascii_end(), b"\n"].concat()).map_err(KeyError::Spool)?;
        }
        let file = file.into_inner().map_err(io::IntoInnerError::into_error);
        let file = BufReader::new(file.map_err(KeyError::Spool)?);
        let mut spool = Self { file, changes, conflicts, read: 0 };
        spool.rewind()?;
        Ok(spool)
    }

    pub(super) fn rewind(&mut self) -> Result<(), KeyError> {
        self.read = 0;
        self.file.rewind().map_err(KeyError::Spool)
    }

    pub(super) fn has_unread_changes(&self) -> bool {
        self.read < self.changes
    }

    pub(super) fn next_line(&mut self) -> Result<Option<Vec<u8>>, KeyError> {
        let mut line = Vec::new();
        self.file.read_until(b'\n', &mut line).map_err(KeyError::Spool)?;
        self.read += 1;
        Ok(line.pop().and(Some(line)))
    }

    pub(super) fn next_change(&mut self) -> Result<Option<ChangeLine>, KeyError> {
        if !self.has_unread_changes() {
            return Ok(None);
        }
        Ok(Some(serde_json::from_slice(&self.next_line()?.unwrap_or_default())?))
    }
}
