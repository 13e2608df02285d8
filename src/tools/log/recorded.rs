//! Reads an exported log for a walk. An import may get it from a pipe, and so reads it only once.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader};

use etcd_log::{Index, IoError, LogTime, Payload, RecordingReader};

use super::ToolError;
use super::import::Import;
use super::source::{LogPath, Source, state_before_export};
use super::walk::{Read, Reads, Walk};
use crate::util::point_in_time::{Bound, PointInTime};

/// Starts the replay of an import. Also returns where it has to stop.
pub(super) fn walk_to_import(import: &Import) -> Result<(Walk, Option<Bound>), ToolError> {
    let log = LogPath { path: import.file.clone(), without_end: import.without_end };
    let is_stdin = log.path.as_os_str() == "-";
    let mut reads = if is_stdin {
        read(io::stdin(), log.clone(), true)
    } else {
        read(File::open(&log.path).map_err(IoError::at("read", &log.path))?, log.clone(), true)
    };
    let bound = match import.to {
        Some(point @ PointInTime::Revision(_)) if is_stdin || !log.path.is_file() => {
            return Err(ToolError::NotRereadable(point));
        }
        Some(point @ PointInTime::Ago(_)) => {
            reads = before_end(reads, point);
            None
        }
        Some(point) => {
            // The digest in the end marker is compared only if the whole log is asked for.
            reads = Box::new(reads.filter(|read| !matches!(read, Ok(Read::End(_)))));
            Some(Source::Exported(log).bound(point)?)
        }
        None => None,
    };
    Ok((Walk::new(state_before_export(&import.file, 1), reads), bound))
}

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

/// Returns the batches up to a duration before the end. Since any line may be the last, the batches of that
/// duration are held in memory.
fn before_end(mut reads: Reads, point: PointInTime) -> Reads {
    let mut newest = LogTime(0);
    let mut held = VecDeque::new();
    Box::new(std::iter::from_fn(move || {
        while held.front().is_none_or(|(time, _)| Some(*time) > point.time(newest)) {
            let read = reads.next()?;
            match &read {
                Ok(Read::Entry { payload: Payload::Batch(batch), .. }) => {
                    newest = newest.max(batch.time);
                    held.push_back((newest, read));
                }
                Ok(_) => {}
                Err(_) => return Some(read),
            }
        }
        held.pop_front().map(|(_, read)| read)
    }))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use etcd_log::{Batch, Command, KeyPath, RecordedBatch};
    use tempfile::NamedTempFile;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Writes a log of `batches` batches with two commands each, one per second.
    fn recording(batches: u64) -> NamedTempFile {
        let mut file = NamedTempFile::new().unwrap();
        let delete = Command::Delete { key: KeyPath::clean("/a").unwrap() };
        for number in 0..batches {
            let time = LogTime((number + 1) * SECOND);
            let batch = Batch::new(time, vec![delete.clone(); 2]);
            let line = RecordedBatch::new(Index(2 * number + 1), &batch);
            writeln!(file, "{}", serde_json::to_string(&line).unwrap()).unwrap();
        }
        file
    }

    fn last_imported(file: &NamedTempFile, to: Option<PointInTime>) -> Result<Index, ToolError> {
        let file = file.path().to_owned();
        let (mut walk, bound) =
            walk_to_import(&Import { file, name: None, without_end: true, to })?;
        walk.go(bound)?;
        walk.check_end(to, bound)?;
        Ok(walk.position().index)
    }

    #[test]
    fn log_is_imported_up_to_a_point_in_time() {
        let file = recording(10);
        for (to, last) in [
            (None, 20),
            (Some(PointInTime::Index(Index(20))), 20),
            (Some(PointInTime::Index(Index(7))), 7),
            (Some(PointInTime::Time(LogTime(10 * SECOND))), 20),
            (Some(PointInTime::Time(LogTime(11 * SECOND))), 20),
            (Some(PointInTime::Time(LogTime(4 * SECOND + 1))), 8),
            (Some(PointInTime::Ago(0)), 20),
            (Some(PointInTime::Ago(3 * SECOND)), 14),
            (Some(PointInTime::Ago(30 * SECOND)), 0),
        ] {
            assert_eq!(last_imported(&file, to).unwrap(), Index(last), "{to:?}");
        }
        for to in [PointInTime::Index(Index(21)), PointInTime::Time(LogTime::MAX)] {
            let late = last_imported(&file, Some(to)).err();
            assert!(
                matches!(late, Some(ToolError::NotReached { newest: Index(20), .. })),
                "{late:?}"
            );
        }
    }

    #[test]
    fn memory_holds_only_batches_after_the_cut() {
        let file = recording(1000);
        let log = LogPath { path: file.path().to_owned(), without_end: true };
        let (sender, lines) = std::sync::mpsc::channel();
        let reads =
            read(file.reopen().unwrap(), log, true).inspect(move |_| sender.send(()).unwrap());
        let batches = before_end(Box::new(reads), PointInTime::Ago(5 * SECOND));
        let lines_per_batch: Vec<_> = batches.map(|_| lines.try_iter().count()).collect();
        assert_eq!(lines_per_batch, [vec![6], vec![1; 994]].concat());
    }
}
