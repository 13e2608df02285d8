//! Reading an exported log for an import: verified, replayed, and cut at a point in time.
//!
//! ```text
//! lines ─▶ sequence checked ─▶ cut ─▶ held back while the cut is unknown ─▶ replayed
//! ```
//!
//! The file is always read to its end, because only the end marker proves that it is complete. A
//! duration before the end is also known only there. Until then, the batches of that duration are
//! held in memory, and dropped if the end confirms that they are too late.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::sync::Arc;

use etcd_log::{Batch, Command, Index, IndexedBatch, IoError, LogTime, RecordingReader};
use etcd_projections::{Position, ReplayError, State};

use super::ToolError;
use super::import::Import;
use super::source::{LogPath, Source, state_before_export};
use super::walk::check_end;
use crate::util::clock::Clock;
use crate::util::point_in_time::{Bound, PointInTime};

/// An exported log that is being imported.
pub(super) struct Recorded {
    path: PathBuf,
    lines: RecordingReader<Box<dyn BufRead>>,
    without_end: bool,
    to: Option<PointInTime>,
    /// The latest logged time that was read.
    newest: LogTime,
    /// The batches that were read but not returned yet, with their logged times.
    waiting: VecDeque<(LogTime, Arc<Batch>)>,
    /// The state after the returned batches.
    state: State,
    first_name: Option<Arc<str>>,
}

impl Recorded {
    /// Opens the file of an import.
    pub(super) fn open(import: &Import) -> Result<Self, ToolError> {
        let path = import.file.clone();
        let lines: Box<dyn BufRead> = if path.as_os_str() == "-" {
            Box::new(BufReader::new(io::stdin()))
        } else {
            Box::new(BufReader::new(File::open(&path).map_err(IoError::at("read", &path))?))
        };
        Ok(Self {
            path,
            lines: RecordingReader::new(lines),
            without_end: import.without_end,
            to: import.to.map(|to| without_revision(import, to)).transpose()?,
            newest: LogTime(0),
            waiting: VecDeque::new(),
            state: state_before_export(&import.file, 1),
            first_name: None,
        })
    }

    /// Returns the next batch before the point in time. After the last one, reads and verifies the
    /// rest of the file.
    pub(super) fn next(&mut self) -> Result<Option<Arc<Batch>>, ToolError> {
        loop {
            if let Some(batch) = self.next_before_cut() {
                return self.replay(batch).map(Some);
            }
            let read = self.lines.next().transpose();
            let failed = |source| ToolError::Recording { path: self.path.clone(), source };
            let Some(IndexedBatch { batch, .. }) = read.map_err(failed)? else {
                return self.check_end().map(|()| None);
            };
            self.newest = self.newest.max(batch.time);
            if self.may_precede_cut() {
                self.waiting.push_back((self.newest, batch));
            }
        }
    }

    /// Returns the state after the returned batches.
    pub(super) fn state(&self) -> &State {
        &self.state
    }

    /// Returns the name of the first machine in the returned batches.
    pub(super) fn first_name(&self) -> Option<Arc<str>> {
        self.first_name.clone()
    }

    /// Returns whether the last batch may precede the point in time.
    fn may_precede_cut(&self) -> bool {
        match self.to {
            Some(PointInTime::Index(to)) => self.state.position().index < to,
            Some(PointInTime::Time(to)) => self.newest <= to,
            Some(PointInTime::Ago(_) | PointInTime::Revision(_)) | None => true,
        }
    }

    /// Returns the first batch in memory, if it precedes the point in time wherever the file ends.
    fn next_before_cut(&mut self) -> Option<Arc<Batch>> {
        let latest = self.to.and_then(|to| to.time(self.newest)).unwrap_or(LogTime::MAX);
        self.waiting.front().filter(|(time, _)| *time <= latest)?;
        self.waiting.pop_front().map(|(_, batch)| batch)
    }

    /// Replays a batch, or those of its commands that precede the point in time.
    fn replay(&mut self, batch: Arc<Batch>) -> Result<Arc<Batch>, ToolError> {
        let index = self.state.position().index;
        let limit = match self.to {
            Some(PointInTime::Index(to)) => usize::try_from(to.0 - index.0).unwrap_or(usize::MAX),
            _ => usize::MAX,
        };
        let is_whole = batch.commands.len() <= limit;
        let batch = if is_whole { batch } else { Arc::new(batch.part(0, limit)) };
        if self.first_name.is_none() {
            self.first_name = batch.commands.iter().find_map(name_of);
        }
        let next = IndexedBatch { index: index.next(), entry: None, batch: Arc::clone(&batch) };
        self.state.commit_next(&next).map_err(|error| self.differs(error))?;
        Ok(batch)
    }

    fn check_end(&self) -> Result<(), ToolError> {
        let (path, last) = (self.path.clone(), self.lines.last_command());
        if last == Index(0) {
            return Err(ToolError::Nothing(path));
        }
        let end = self.lines.end();
        if end.is_none() && !self.without_end {
            return Err(ToolError::NoEnd { path, last });
        }
        let Some(point) = self.to else {
            let compared = end.map_or(Ok(()), |end| self.state.compare_end(&end));
            return compared.map_err(|error| self.differs(error));
        };
        let bound = match point {
            PointInTime::Index(index) => Some(Bound::Index(index)),
            _ => point.time(self.newest).map(Bound::Time),
        };
        let newest = Position { index: last, time: self.newest, ..Position::default() };
        check_end((newest, false), Some(point), bound, Clock::default().now())
    }

    fn differs(&self, error: ReplayError) -> ToolError {
        let path = self.path.clone();
        match error {
            ReplayError::Diverged { source, .. } => ToolError::Elsewhere { path, source },
            source => ToolError::Inconsistent { path, source },
        }
    }
}

/// Returns the name of the machine in a join command.
fn name_of(command: &Command) -> Option<Arc<str>> {
    match command {
        Command::Join(machine) => Some(Arc::clone(&machine.name)),
        _ => None,
    }
}

/// Replaces a revision by its index or time in the file of an import.
fn without_revision(import: &Import, point: PointInTime) -> Result<PointInTime, ToolError> {
    if !matches!(point, PointInTime::Revision(_)) {
        return Ok(point);
    }
    if import.file.as_os_str() == "-" || !import.file.is_file() {
        return Err(ToolError::NotRereadable(point));
    }
    let log = LogPath { path: import.file.clone(), without_end: import.without_end };
    Ok(match Source::Exported(log).bound(point)? {
        Bound::Index(index) => PointInTime::Index(index),
        Bound::Time(time) => PointInTime::Time(time),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use etcd_log::{KeyPath, RecordedBatch};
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

    fn open(file: &NamedTempFile, to: Option<PointInTime>) -> Recorded {
        let file = file.path().to_owned();
        Recorded::open(&Import { file, name: None, without_end: true, to }).unwrap()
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
            let mut recorded = open(&file, to);
            while recorded.next().unwrap().is_some() {}
            assert_eq!(recorded.state().position().index, Index(last), "{to:?}");
        }
        for to in [PointInTime::Index(Index(21)), PointInTime::Time(LogTime::MAX)] {
            let mut recorded = open(&file, Some(to));
            let late = std::iter::from_fn(|| recorded.next().transpose()).find_map(Result::err);
            assert!(
                matches!(late, Some(ToolError::NotReached { newest: Index(20), .. })),
                "{late:?}"
            );
        }
    }

    /// The length of the file and the position of the cut do not matter.
    #[test]
    fn memory_holds_only_batches_after_the_cut() {
        let file = recording(1000);
        for (to, max) in [
            (None, 1),
            (Some(PointInTime::Index(Index(7))), 1),
            (Some(PointInTime::Time(LogTime(4 * SECOND))), 1),
            (Some(PointInTime::Ago(5 * SECOND)), 6),
        ] {
            let mut recorded = open(&file, to);
            while recorded.next().unwrap().is_some() {
                assert!(recorded.waiting.len() < max, "{to:?}: {}", recorded.waiting.len());
            }
        }
    }
}
