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

use std::path::Path;

use etcd_log::{Index, LogTime, Payload, RaftIndex};
use etcd_projections::State;

use super::ToolError;
use super::log_path::LogPath;
use super::opened::Opened;
use super::recorded;
use super::revision::bound_of;
use super::walk::{Read, Reads, Walk};
use crate::storage::checkpoint::{Checkpoint, CheckpointFile};
use crate::util::point_in_time::{Bound, Fixed, PointInTime};

/// An opened log.
pub(super) enum Source {
    Directory(Box<Opened>),
    Exported(LogPath),
}

impl Source {
    /// Opens a log, and logs warnings about its condition.
    pub(super) fn open(from: &LogPath) -> Result<Self, ToolError> {
        if from.is_exported() {
            return Ok(Self::Exported(from.clone()));
        }
        let opened = match Opened::open(&from.path) {
            Err(ToolError::InUse(_)) => Opened::open_live(&from.path),
            opened => opened,
        };
        Ok(Self::Directory(Box::new(opened?)))
    }

    /// Returns the path of the log.
    pub(super) fn path(&self) -> &Path {
        match self {
            Self::Directory(opened) => &opened.path,
            Self::Exported(from) => &from.path,
        }
    }

    /// Returns the log of a directory; `None` for an exported log.
    pub(super) fn directory(&self) -> Option<&Opened> {
        match self {
            Self::Directory(opened) => Some(opened),
            Self::Exported(_) => None,
        }
    }

    /// Returns the last committed command.
    pub(super) fn last(&self) -> Result<Index, ToolError> {
        let Self::Directory(opened) = self else { return Ok(self.end()?.0) };
        let all = opened.log.last_command();
        if opened.unsettled == 0 {
            return Ok(all);
        }
        let unsettled = opened.log.iter(opened.settled.end..RaftIndex(u64::MAX));
        let unsettled = unsettled.map(|entry| entry.map(|entry| entry.commands()));
        Ok(Index(all.0 - unsettled.sum::<Result<u64, _>>()?))
    }

    /// Starts a replay with a ring of `ring` events: from the beginning, or from the oldest
    /// checkpoint if the log lacks its beginning.
    pub(super) fn walk(&self, ring: usize) -> Result<Walk, ToolError> {
        match self {
            Self::Directory(opened) => opened.walk(ring),
            Self::Exported(from) => {
                let state = State::new(ring).with_log_end(from.file()?.marked_end);
                Ok(Walk::new(state, self.reads()?))
            }
        }
    }

    /// Starts a replay from a checkpoint.
    pub(super) fn walk_from(&self, file: &CheckpointFile) -> Result<Walk, ToolError> {
        let Self::Directory(opened) = self else { return self.walk(1) };
        let checkpoint = opened.checkpoints(1).read(&file.path)?;
        let next = checkpoint.applied.map_or(RaftIndex(0), |id| id.index.next());
        Ok(Walk::new(checkpoint.state.with_log_end(opened.log.last_command()), opened.reads(next)))
    }

    /// Starts a replay as near to the end as possible.
    pub(super) fn walk_from_newest(&self) -> Result<Walk, ToolError> {
        if let Self::Directory(opened) = self
            && let Some(newest) = opened.newest_checkpoint()?
        {
            return Ok(opened.walk_from(newest));
        }
        self.walk(1)
    }

    /// Returns all retained entries without replaying them, and the last command before them.
    pub(super) fn unfolded(&self) -> Result<(Index, Reads), ToolError> {
        match self {
            Self::Directory(opened) => {
                Ok((opened.log.state().oldest.1, opened.reads(opened.settled.start)))
            }
            Self::Exported(_) => Ok((Index(0), self.reads()?)),
        }
    }

    /// Resolves a point in time. Reads the log only for a duration before its end, or a revision.
    pub(super) fn bound(&self, point: PointInTime) -> Result<Bound, ToolError> {
        let is_relative = matches!(point, PointInTime::Ago(_));
        let end = if is_relative { self.newest_time()? } else { LogTime(0) };
        match point.fixed(end) {
            Fixed::Index(index) => Ok(Bound::Index(index)),
            Fixed::Time(time) => Ok(Bound::Time(time)),
            Fixed::Revision(revision) => bound_of(revision, self.walk(1)?),
        }
    }

    /// Returns the latest logged time.
    fn newest_time(&self) -> Result<LogTime, ToolError> {
        let Self::Directory(opened) = self else { return Ok(self.end()?.1) };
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

    /// Returns the last command and the latest time of an exported log.
    fn end(&self) -> Result<(Index, LogTime), ToolError> {
        let mut end = (Index(0), LogTime(0));
        for read in self.reads()? {
            if let Read::Entry { payload: Payload::Batch(batch), .. } = read? {
                end.0 = Index(end.0.0 + batch.indexes());
                end.1 = end.1.max(batch.time);
            }
        }
        Ok(end)
    }

    /// Reads an exported log.
    fn reads(&self) -> Result<Reads, ToolError> {
        let Self::Exported(from) = self else { unreachable!("a directory has entries") };
        Ok(recorded::read(from.file()?.bytes(), from.clone(), false))
    }
}
