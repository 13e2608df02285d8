//! Reads an exported log for a walk.

use std::io::{self, BufReader};

use etcd_log::recording::first_state::FirstState;
use etcd_log::{Index, Payload, RecordingReader};

use super::ToolError;
use super::log_path::LogPath;
use super::walk::{Read, Reads};

/// An exported log whose first lines are read.
pub(super) struct Recorded {
    /// The state with which it begins; `None` if it begins with command 1.
    pub(super) first_state: Option<FirstState>,
    /// The last command before its batches.
    pub(super) before: Index,
    /// Its batches and its end marker, up to the first error.
    pub(super) reads: Reads,
}

/// Begins a pass over an exported log.
pub(super) fn read(
    input: impl io::Read + Send + 'static,
    log: LogPath,
    needs_commands: bool,
) -> Result<Recorded, ToolError> {
    let mut lines = RecordingReader::new(BufReader::new(input));
    if log.is_edited {
        lines = lines.edited();
    }
    let first_state = lines.first_state();
    let first_state =
        first_state.map_err(|source| ToolError::Recording { path: log.path.clone(), source })?;
    let before = lines.last_command();

    let mut unread = Some(lines);
    let reads = Box::new(std::iter::from_fn(move || {
        let mut lines = unread.take()?;
        let path = || log.path.clone();
        let last = lines.last_command();
        Some(match lines.next() {
            Some(Ok(next)) => {
                unread = Some(lines);
                Ok(Read::Entry { id: None, payload: Payload::Batch(next.batch) })
            }
            Some(Err(source)) => Err(ToolError::Recording { path: path(), source }),
            None if needs_commands && last == Index(0) => Err(ToolError::Nothing(path())),
            None if log.without_end || log.is_edited => Ok(Read::End(lines.end()?)),
            None => lines.end().map(Read::End).ok_or(ToolError::NoEnd { path: path(), last }),
        })
    }));
    Ok(Recorded { first_state, before, reads })
}

/// Passes over the batches that a state already contains. They follow the command `before`.
pub(super) fn after_state(reads: Reads, mut before: Index, state: Index) -> Reads {
    Box::new(reads.skip_while(move |read| match read {
        Ok(Read::Entry { payload: Payload::Batch(batch), .. }) if before < state => {
            before = Index(before.0 + batch.indexes());
            true
        }
        Ok(Read::Entry { .. }) => before < state,
        Ok(Read::End(_)) | Err(_) => false,
    }))
}
