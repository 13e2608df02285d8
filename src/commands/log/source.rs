//! The input of the log commands: the log of a machine, a copy, an archive, or an exported log.
//!
//! ```text
//! directory ─▶ committed entries       ─┐
//! archive/  ─▶ entries in sealed files ─┼─▶ walk: states and commits, batch by batch
//! log.jsonl ─▶ verified lines          ─┘
//! ```
//!
//! The commands treat all of them alike. The one difference is that an exported log has no Raft
//! entries, and so does not record who proposed a batch.
//!
//! No replay has a value that an erasure covers (`erased.rs`). Only the methods named `…_as_stored` give what the files have,
//! to tools that print no values.

use std::cell::OnceCell;
use std::io::BufReader;
use std::path::Path;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::{Bound, Fixed, PointInTime};
use etcd_log::{End, Index, LogTime, Payload, RaftIndex, RecordingReader};
use etcd_projections::{Erasures, State};
use etcd_storage::checkpoint::{Checkpoint, CheckpointFile, leads_into, read_position};
use etcd_storage::directory::lock::is_in_use;
use etcd_storage::erasure_pass::{LogFiles, Progress};

use super::ToolError;
use super::log_path::LogPath;
use super::opened::{Opened, checkpoints_in};
use super::recorded::{self, Recorded};
use super::revision::bound_of;
use super::walk::{Read, Reads, Walk};

/// An opened log.
pub(super) struct OpenedLog {
    files: Files,
    /// The newest erasure whose values are known to be in no file.
    pub(super) cleaned: Index,
    /// The later erasures, once they are known.
    pub(super) pending: OnceCell<Erasures>,
}

enum Files {
    Directory(Box<Opened>),
    Exported(LogPath),
}

/// Where a replay can begin.
pub(super) struct Start {
    pub(super) state: State,
    /// The items after that state.
    pub(super) reads: Reads,
    /// The first of them, in a directory.
    pub(super) next: RaftIndex,
}

impl Start {
    /// Starts a replay with all values that the files have.
    pub(super) fn walk_as_stored(self) -> Walk {
        Walk::new(self.state, self.reads)
    }

    fn at_checkpoint(opened: &Opened, checkpoint: Checkpoint) -> Self {
        let next = checkpoint.applied.map_or(RaftIndex(0), |id| id.index.next());
        let state = checkpoint.state.with_log_end(opened.log.last_command());
        Self { state, reads: opened.reads(next), next }
    }
}

impl OpenedLog {
    /// Opens a log, and logs warnings about its condition.
    pub(super) fn open(from: &LogPath) -> Result<Self, ToolError> {
        if from.is_exported() {
            let files = Files::Exported(from.clone());
            return Ok(Self { files, cleaned: Index(0), pending: OnceCell::new() });
        }
        Self::open_directory(&from.path, |path| {
            // An attempt to lock the directory of a running machine would wait in vain.
            let locked = (!is_in_use(path)).then(|| Opened::open(path));
            match locked {
                None | Some(Err(ToolError::InUse(_))) => Opened::open_live(path),
                Some(opened) => opened,
            }
        })
    }

    /// Opens the log of a directory in a certain way.
    pub(super) fn open_directory(
        path: &Path,
        open: impl FnOnce(&Path) -> Result<Opened, ToolError>,
    ) -> Result<Self, ToolError> {
        // This comes first: a running machine may end a pass after the files were opened.
        let progress = Progress::read(&checkpoints_in(path));
        let cleaned = if progress.files == LogFiles::Mixed { Index(0) } else { progress.done };
        let files = Files::Directory(Box::new(open(path)?));
        Ok(Self { files, cleaned, pending: OnceCell::new() })
    }

    /// Returns the path of the log.
    pub(super) fn path(&self) -> &Path {
        match &self.files {
            Files::Directory(opened) => &opened.path,
            Files::Exported(from) => &from.path,
        }
    }

    /// Returns the log of a directory; `None` for an exported log.
    pub(super) fn directory(&self) -> Option<&Opened> {
        match &self.files {
            Files::Directory(opened) => Some(opened),
            Files::Exported(_) => None,
        }
    }

    /// Returns whether a machine is running in the directory.
    pub(super) fn is_live(&self) -> bool {
        self.directory().is_some_and(|opened| opened.is_live)
    }

    /// Returns the last committed command.
    pub(super) fn last(&self) -> Result<Index, ToolError> {
        let opened = match &self.files {
            Files::Directory(opened) => opened,
            Files::Exported(from) => return Ok(end_of_exported(from)?.index),
        };
        let all = opened.log.last_command();
        if opened.unsettled == 0 {
            return Ok(all);
        }
        let unsettled = opened.log.iter(opened.settled.end..RaftIndex(u64::MAX));
        let unsettled = unsettled.map(|entry| entry.map(|entry| entry.commands()));
        Ok(Index(all.0 - unsettled.sum::<Result<u64, _>>()?))
    }

    /// Starts a replay with a ring of `ring` events: from the beginning, or from the oldest
    /// state if the log lacks its beginning.
    pub(super) fn walk(&self, ring: usize) -> Result<Walk, ToolError> {
        self.hide_erased(self.oldest(ring)?)
    }

    /// Returns the start of such a replay.
    pub(super) fn oldest(&self, ring: usize) -> Result<Start, ToolError> {
        match &self.files {
            Files::Directory(opened) => Ok(Start::at_checkpoint(opened, opened.start(ring)?)),
            Files::Exported(from) => start_of_exported(from, ring),
        }
    }

    /// Returns the checkpoints that the log continues from, oldest first.
    pub(super) fn checkpoints(&self) -> Result<Vec<CheckpointFile>, ToolError> {
        let Some(opened) = self.directory() else { return Ok(Vec::new()) };
        let mut files = opened.checkpoints(1).list()?;
        let (first, end) = (opened.log.first(), opened.settled.end);
        files.retain(|file| leads_into(file, first) && file.raft_index < end);
        Ok(files)
    }

    /// Starts a replay from one of them; `None` if it is damaged, as an older one will do.
    pub(super) fn walk_from(&self, file: &CheckpointFile) -> Option<Walk> {
        let opened = self.directory()?;
        let checkpoint = opened.checkpoints(1).read(&file.path).map_err(ToolError::from);
        match checkpoint.and_then(|read| self.hide_erased(Start::at_checkpoint(opened, read))) {
            Ok(walk) => Some(walk),
            Err(error) => {
                tracing::warn!("skipping a checkpoint: {}", ErrorChain(&error));
                None
            }
        }
    }

    /// Starts a replay from the newest state before a bound. If none is that old, starts from the oldest.
    pub(super) fn walk_before(&self, bound: Bound) -> Result<Walk, ToolError> {
        let precedes = |file: &&CheckpointFile| match bound {
            Bound::Index(index) => file.index < index,
            Bound::Time(time) => read_position(&file.path).is_ok_and(|(_, at)| at.time < time),
        };
        let files = self.checkpoints()?;
        match files.iter().rev().filter(precedes).find_map(|file| self.walk_from(file)) {
            Some(walk) => Ok(walk),
            None => self.walk(1),
        }
    }

    /// Returns whether the log begins with the first command.
    pub(super) fn has_beginning(&self) -> Result<bool, ToolError> {
        match &self.files {
            Files::Directory(opened) => Ok(opened.log.first() == RaftIndex(0)),
            Files::Exported(from) => Ok(read_exported(from)?.first_state.is_none()),
        }
    }

    /// Starts a replay as near to the end as possible.
    pub(super) fn walk_from_newest(&self) -> Result<Walk, ToolError> {
        self.hide_erased(self.newest()?)
    }

    /// Returns the start of such a replay.
    pub(super) fn newest(&self) -> Result<Start, ToolError> {
        if let Some(opened) = self.directory()
            && let Some(newest) = opened.newest_checkpoint()?
        {
            return Ok(Start::at_checkpoint(opened, newest));
        }
        self.oldest(1)
    }

    /// Reads the items after a start once more, and also those that may not be committed.
    pub(super) fn read_ahead(&self, start: &Start) -> Result<Reads, ToolError> {
        match &self.files {
            Files::Directory(opened) => {
                let end = RaftIndex(opened.settled.end.0 + opened.unsettled);
                Ok(opened.reads_of(start.next..end))
            }
            Files::Exported(from) => {
                let Recorded { before, reads, .. } = read_exported(from)?;
                Ok(recorded::after_state(reads, before, start.state.position().index))
            }
        }
    }

    /// Returns false if the log certainly has no erasure, which an exported one tells without a replay.
    pub(super) fn may_have_erasure(&self) -> Result<bool, ToolError> {
        let Files::Exported(from) = &self.files else { return Ok(true) };
        Ok(RecordingReader::new(BufReader::new(from.file()?.bytes())).may_have_erasure())
    }

    /// Returns all retained entries without replaying them, and the last command before them.
    pub(super) fn entries_as_stored(&self) -> Result<(Index, Reads), ToolError> {
        match &self.files {
            Files::Directory(opened) => {
                Ok((opened.log.state().oldest.1, opened.reads(opened.settled.start)))
            }
            Files::Exported(from) => {
                let Recorded { before, reads, .. } = read_exported(from)?;
                Ok((before, reads))
            }
        }
    }

    /// Resolves a point in time. Reads the log only for a duration before its end, or a revision.
    pub(super) fn bound(&self, point: PointInTime) -> Result<Bound, ToolError> {
        let is_relative = matches!(point, PointInTime::Ago(_));
        let end = if is_relative { self.newest_time()? } else { LogTime(0) };
        match point.fixed(end) {
            Fixed::Index(index) => Ok(Bound::Index(index)),
            Fixed::Time(time) => Ok(Bound::Time(time)),
            Fixed::Revision(revision) => bound_of(revision, self.oldest(1)?.walk_as_stored()),
        }
    }

    /// Returns the latest logged time.
    fn newest_time(&self) -> Result<LogTime, ToolError> {
        let opened = match &self.files {
            Files::Directory(opened) => opened,
            Files::Exported(from) => return Ok(end_of_exported(from)?.time),
        };
        // The time of the last entry may be lower, because the proposer's clock went back. Start
        // from the newest checkpoint, which knows the latest time before it.
        let (first, end) = (opened.settled.start, opened.settled.end);
        let (mut time, mut next) = (LogTime(0), first);
        if let Some(Checkpoint { state, applied, .. }) = opened.newest_checkpoint()? {
            time = state.position().time;
            next = applied.map_or(first, |id| id.index.next()).max(first);
        }
        for entry in opened.log.iter(next..end) {
            time = time.max(entry?.batch().map_or(LogTime(0), |batch| batch.time));
        }
        Ok(time)
    }
}

fn read_exported(from: &LogPath) -> Result<Recorded, ToolError> {
    recorded::read(from.file()?.bytes(), from.clone(), false)
}

fn start_of_exported(from: &LogPath, ring: usize) -> Result<Start, ToolError> {
    let file = from.file()?;
    let Recorded { first_state, before, reads } = read_exported(from)?;
    let Some(first_state) = first_state else {
        let state = State::new(ring).with_log_end(file.marked_end);
        return Ok(Start { state, reads, next: RaftIndex(0) });
    };

    let state = State::from_first_state(first_state, ring)?.with_log_end(file.marked_end);
    let index = state.position().index;
    file.warning.call_once(|| tracing::warn!("the recording begins with the state after {index}"));
    Ok(Start { state, reads: recorded::after_state(reads, before, index), next: RaftIndex(0) })
}

/// Returns the last command and the latest time of an exported log, without replaying it.
fn end_of_exported(from: &LogPath) -> Result<End, ToolError> {
    let Recorded { first_state, before, reads } = read_exported(from)?;
    let time = first_state.map_or(LogTime(0), |state| state.header.time);
    let mut end = End { index: before, time, digest: None };
    for read in reads {
        if let Read::Entry { payload: Payload::Batch(batch), .. } = read? {
            end.index = Index(end.index.0 + batch.indexes());
            end.time = end.time.max(batch.time);
        }
    }
    Ok(end)
}
