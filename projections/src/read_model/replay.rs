//! The stream of batches from a file or a directory, with the state that it has reached.
//!
//! It begins with the empty state, the first state of a recording, or a checkpoint. It can stop within a batch: applying a
//! batch in two parts has the same result as applying it at once.
//!
//! It has no value that a later erasure covers.

use std::sync::Arc;

use etcd_log::checkpoint::{CheckpointError, CheckpointFile, read_meta};
use etcd_log::{Batches, History, HistoryError, HistoryPlace, Index, IndexedBatch, LogTime};

use super::error::FeedError;
use crate::model::commit::Commit;
use crate::model::erasure::Erasures;
use crate::redaction::LookAhead;
use crate::state::State;
use crate::state::snapshot::SnapshotHeader;

/// A point in a log.
#[derive(Clone, Copy)]
pub(super) enum Point {
    Oldest,
    /// Directly after a command.
    Index(Index),
    /// After the last batch up to a time.
    Time(LogTime),
    End,
}

/// A replay in progress.
pub(super) struct Replay {
    pub(super) state: State,
    batches: Batches,
    /// A batch, or the rest of one, that was read and not applied.
    pending: Option<IndexedBatch>,
    look_ahead: Option<LookAhead<FeedError>>,
}

impl Replay {
    /// Begins with the newest state before a point. If none is that old, begins with the oldest.
    pub(super) fn before(log: History, point: Point) -> Result<Self, FeedError> {
        let place = log.place();
        let mut replay = Self::as_stored(log, point)?;
        if matches!(point, Point::End) || !place.is_rereadable() {
            return Ok(replay);
        }

        let erasures = erasures_at_end(&place)?.after(replay.state.position().index);
        if !erasures.is_empty() {
            let batches = Self::as_stored(place.open()?, point)?.into_batches();
            let last_state = || last_state(&place).ok();
            let look_ahead = LookAhead::begin(&mut replay.state, erasures, batches, last_state)?;
            replay.look_ahead = Some(look_ahead);
        }
        Ok(replay)
    }

    /// As [`Self::before`], with all values that the files have.
    fn as_stored(mut log: History, point: Point) -> Result<Self, FeedError> {
        if let Some(first) = log.first_state()? {
            return Ok(Self::new(State::from_first_state(first, 1)?, log.into_iter()));
        }

        let checkpoints = log.checkpoints()?;
        let trimmed_before = log.trimmed_before();
        let earlier = checkpoints.iter().rev().filter(|file| precedes(file, point));
        let oldest = checkpoints.iter().filter(|_| trimmed_before.is_some());
        let mut damage = None;
        for file in earlier.chain(oldest) {
            match restore(file) {
                Ok(state) => return Ok(Self::new(state, log.after(file))),
                Err(error) => damage = Some(error),
            }
        }

        match (trimmed_before, damage) {
            (None, _) => Ok(Self::new(State::new(1), log.into_iter())),
            (Some(_), Some(damage)) => Err(HistoryError::from(damage).into()),
            (Some(first), None) => Err(FeedError::NoState { first }),
        }
    }

    fn new(state: State, batches: Batches) -> Self {
        Self { state, batches, pending: None, look_ahead: None }
    }

    /// Returns the batches after the state, without applying them. After a kill, an acknowledged erasure may be among
    /// those that are not known to be committed, so they are included.
    fn into_batches(self) -> impl Iterator<Item = Result<IndexedBatch, FeedError>> {
        let last = self.state.position().index;
        let is_in_state = move |read: &IndexedBatch| read.index <= last;
        let later =
            self.batches.with_unsettled().filter(move |read| !read.as_ref().is_ok_and(is_in_state));
        later.map(|read| Ok(read?))
    }

    /// Replays up to a point, or to the end if the log does not reach it.
    pub(super) fn go_to(&mut self, point: Point) -> Result<(), FeedError> {
        while self.next_up_to(point)?.is_some() {}
        Ok(())
    }

    /// Applies the next batch, or its part up to a point, and returns the commits; `None` there, or at the end of the log.
    pub(super) fn next_up_to(&mut self, point: Point) -> Result<Option<Vec<Commit>>, FeedError> {
        let before = self.state.position();
        let max_commands = match point {
            Point::Oldest => 0,
            Point::Index(last) => last.0.saturating_sub(before.index.0),
            Point::Time(_) | Point::End => u64::MAX,
        };
        if max_commands == 0 {
            return Ok(None);
        }

        let Some(next) = self.read()? else { return Ok(None) };
        if matches!(point, Point::Time(last) if last < next.batch.time) {
            self.pending = Some(next);
            return Ok(None);
        }
        let mut next = self.split(next, usize::try_from(max_commands).unwrap_or(usize::MAX));
        if let Some(look_ahead) = &mut self.look_ahead
            && let Some(redacted) = look_ahead.batch(&next.batch, before)?
        {
            next.batch = Arc::new(redacted);
        }
        Ok(Some(self.state.commit_next(&next)?))
    }

    /// Returns the next batch. At the end, compares the state with the end marker.
    fn read(&mut self) -> Result<Option<IndexedBatch>, FeedError> {
        if let Some(pending) = self.pending.take() {
            return Ok(Some(pending));
        }
        for next in self.batches.by_ref() {
            let next = next?;
            // A recording may have commands from before its first state.
            if next.index > self.state.position().index {
                return Ok(Some(next));
            }
        }
        if let Some(end) = self.batches.end() {
            self.state.compare_end(&end)?;
        }
        Ok(None)
    }

    /// Returns the first commands of a batch, and keeps the others for later.
    fn split(&mut self, whole: IndexedBatch, commands: usize) -> IndexedBatch {
        if whole.batch.commands.len() <= commands {
            return whole;
        }
        self.pending = Some(IndexedBatch {
            index: Index(whole.index.0 + commands as u64),
            entry: whole.entry,
            batch: Arc::new(whole.batch.part(commands, usize::MAX)),
        });
        // Later checks are compared with the state after a whole entry.
        IndexedBatch {
            index: whole.index,
            entry: None,
            batch: Arc::new(whole.batch.first(commands)),
        }
    }
}

/// Returns the erasures of a log. It folds no batch unless one follows the newest state.
fn erasures_at_end(place: &HistoryPlace) -> Result<Erasures, FeedError> {
    if !place.may_have_erasure()? {
        return Ok(Erasures::default());
    }
    let newest = Replay::as_stored(place.open()?, Point::End)?;
    let known = newest.state.tree().erasures();
    if newest.into_batches().map_while(Result::ok).any(|read| read.batch.has_erasure()) {
        return Ok(last_state(place)?.tree().erasures());
    }
    Ok(known)
}

/// Folds all that can be read. It checks nothing: a replay reports each fault that it reaches.
fn last_state(place: &HistoryPlace) -> Result<State, FeedError> {
    let newest = Replay::as_stored(place.open()?, Point::End)?;
    let mut state = newest.state.clone();
    for read in newest.into_batches().map_while(Result::ok) {
        state.commit(&read.batch);
    }
    Ok(state)
}

/// Returns whether a replay from a checkpoint passes a point.
fn precedes(file: &CheckpointFile, point: Point) -> bool {
    match point {
        Point::Oldest => false,
        // A checkpoint may have the expiries that follow its last command.
        Point::Index(index) => file.index < index,
        Point::Time(time) => read_meta::<SnapshotHeader>(&file.path)
            .is_ok_and(|meta| meta.summary.position.time <= time),
        Point::End => true,
    }
}

fn restore(file: &CheckpointFile) -> Result<State, CheckpointError> {
    let (meta, reader) = History::open_checkpoint::<SnapshotHeader>(file)?;
    match reader.items(|items| State::from_checkpoint(&meta.summary, items, 1))? {
        Ok(state) => Ok(state.after_entry(Some(file.raft_index))),
        Err(error) => {
            Err(CheckpointError::Incomplete { path: file.path.clone(), source: error.into() })
        }
    }
}
