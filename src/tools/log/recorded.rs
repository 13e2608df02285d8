//! Reads an exported log for a walk.

use std::io::{self, BufReader};

use etcd_log::{Index, Payload, RecordingReader};

use super::ToolError;
use super::log_path::LogPath;
use super::walk::{Read, Reads};

/// Returns the batches and the end marker of an exported log, up to the first error.
pub(super) fn read(
    input: impl io::Read + Send + 'static,
    log: LogPath,
    needs_commands: bool,
) -> Reads {
    let mut unread = Some(RecordingReader::new(BufReader::new(input)));
    Box::new(std::iter::from_fn(move || {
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
            None if log.without_end => Ok(Read::End(lines.end()?)),
            None => lines.end().map(Read::End).ok_or(ToolError::NoEnd { path: path(), last }),
        })
    }))
}
