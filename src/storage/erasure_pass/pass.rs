//! A pass over a log and its checkpoints, which redacts them span by span, from the newest to the oldest.
//!
//! It changes nothing before a replay of the span has confirmed what has to stay. It keeps no record of
//! its steps: after a crash it starts again, and skips the files that need no change.
//!
//! If the start of the log is deleted, the first erasure of a range rewrites all sealed files. It also deletes the
//! log before the oldest checkpoint, which only the log tools could read.

use std::ops::{ControlFlow, Range};

use etcd_log::{Digest, Entry, Index, LogError, LogStorage, RaftIndex};
use etcd_projections::{Bookmark, Commit, Erasure, Erasures, PartialState, Redaction, Survey};

use super::{EraseError, Pace, redact_entry};
use crate::storage::checkpoint::{CheckpointFile, CheckpointStore, Contents, leads_into};
use crate::storage::directory::value_file::ValueFile;

/// The size of the entries that are read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// What a pass works on. Its methods block.
#[derive(Debug)]
pub struct Pass<'p, L> {
    /// The log.
    pub log: &'p L,
    /// Its last command.
    pub last: Index,
    /// Its checkpoints.
    pub checkpoints: &'p CheckpointStore,
    /// The pauses.
    pub pace: &'p mut Pace,
}

/// What an erasure cannot redact, and therefore has to go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unerasable {
    /// Checkpoints from which the log cannot be replayed, each by the first entry after it.
    pub checkpoints: Vec<RaftIndex>,
    /// The last entry of the log that precedes all checkpoints.
    pub log_upto: Option<RaftIndex>,
}

/// A span that was replayed.
struct Span {
    /// The checkpoint at its start; `None` for the start of the log.
    checkpoint: Option<CheckpointFile>,
    start: Bookmark,
    has_staged: bool,
    survey: Survey,
}

impl<L: LogStorage> Pass<'_, L> {
    /// Returns the first command that the `pending` erasures have to look at, after those that are `done`.
    ///
    /// # Errors
    ///
    /// If the log cannot be read.
    pub fn floor(&mut self, pending: &Erasures, done: &[Erasure]) -> Result<Index, EraseError> {
        let reached = |erasure: &Erasure| {
            done.iter().filter(|it| it.range == erasure.range).map(|it| it.upto.index).max()
        };
        let bounds =
            pending.iter().flat_map(|erasure| [Some(erasure.upto.index), reached(erasure)]);
        let mut floor = bounds.flatten().min().unwrap_or_default();
        let new: Erasures = pending.iter().filter(|it| reached(it).is_none()).cloned().collect();
        if new.is_empty() {
            return Ok(floor);
        }
        let mut before = Index(0);
        let searched = self.read(RaftIndex(0)..RaftIndex(u64::MAX), |entry| {
            if entry.batch().is_some_and(|batch| Redaction::concerns(&new, batch, before)) {
                floor = floor.min(before.next());
            }
            before.0 += entry.commands();
            Ok(if before < floor { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        });
        match searched {
            Err(EraseError::Log(LogError::NoLongerKept { .. })) => Ok(Index(0)),
            searched => searched.map(|()| floor),
        }
    }

    /// Redacts everything before the entry `end`, where a replay must reach `expected`, if that is given.
    /// Returns the first entry that may have needed a change: 0 if that may be one that is no longer kept.
    /// Also returns what it cannot redact, which the caller has to delete.
    ///
    /// # Errors
    ///
    /// If the log cannot be replayed, or a file cannot be written.
    pub fn redact(
        &mut self,
        erasures: &Erasures,
        floor: Index,
        (mut end, mut expected): (RaftIndex, Option<Bookmark>),
    ) -> Result<(RaftIndex, Unerasable), EraseError> {
        let mut unerasable = Unerasable::default();
        let (mut redaction, last) = (Redaction::new(erasures.clone(), floor), erasures.last());
        while let Some(span) = self.span_before(&redaction, (end, expected), last)? {
            let first = first_after(span.checkpoint.as_ref());
            assert!(first < end, "each span precedes the one that was redacted before it");
            redaction.enter(span.survey);
            self.rewrite(&redaction, erasures, first..end)?;
            // The replay has failed from each checkpoint within the span, so these cannot be redacted.
            unerasable.checkpoints.extend(self.checkpoints_that(|it| {
                it.index < last && first <= it.raft_index && it.raft_index.next() < end
            })?);
            match span.checkpoint {
                Some(file)
                    if !redaction.is_complete(span.start.position.index, span.has_staged) =>
                {
                    assert!(file.index < last, "a checkpoint after the erasures stays unchanged");
                    self.checkpoints.redact(&file, &redaction)?;
                }
                _ => return Ok((first, unerasable)),
            }
            (end, expected) = (first, Some(Bookmark { digest: Digest::ERASED, ..span.start }));
        }
        self.add_unreplayable(&mut unerasable, end, last)?;
        Ok((RaftIndex(0), unerasable))
    }

    /// Replays the span before an entry, from the newest checkpoint before the command `last` that is right.
    /// Returns `None` if there is no state to start from.
    fn span_before(
        &mut self,
        redaction: &Redaction,
        end: (RaftIndex, Option<Bookmark>),
        last: Index,
    ) -> Result<Option<Span>, EraseError> {
        let mut failure = None;
        for start in self.starts(end.0, last)? {
            match self.survey(redaction, start, end) {
                Err(
                    error @ (EraseError::Checkpoint(_)
                    | EraseError::Diverged(_)
                    | EraseError::Replay(_)),
                ) => {
                    failure = Some(error);
                }
                // Retention has deleted the start of the span meanwhile.
                Err(EraseError::Log(LogError::NoLongerKept { .. })) => break,
                span => return span.map(Some),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Returns where a replay up to an entry can start before the command `last`, newest first.
    fn starts(
        &self,
        end: RaftIndex,
        last: Index,
    ) -> Result<Vec<Option<CheckpointFile>>, EraseError> {
        let (first, files) = (self.log.first(), self.checkpoints.list()?);
        let fits = |it: &CheckpointFile| {
            leads_into(it, first) && it.raft_index.next() < end && it.index < last
        };
        let files = files.into_iter().rev().filter(fits).map(Some);
        Ok(files.chain((first == RaftIndex(0)).then_some(None)).collect())
    }

    fn survey(
        &mut self,
        redaction: &Redaction,
        checkpoint: Option<CheckpointFile>,
        (end, expected): (RaftIndex, Option<Bookmark>),
    ) -> Result<Span, EraseError> {
        let (mut state, mut survey) = (self.state_of(checkpoint.as_ref())?, Survey::default());
        let (start, has_staged) =
            (state.state().bookmark(), state.state().staged().total_bytes() > 0);
        self.replay(&mut state, first_after(checkpoint.as_ref())..end, |entry, commits| {
            if let Some(batch) = entry.batch() {
                redaction.survey(&mut survey, batch, commits);
            }
        })?;
        if expected.is_some_and(|expected| !expected.agrees_with(state.state().bookmark())) {
            return Err(EraseError::Diverged(end));
        }
        Ok(Span { checkpoint, start, has_staged, survey })
    }

    fn state_of(
        &self,
        checkpoint: Option<&CheckpointFile>,
    ) -> Result<PartialState<ValueFile>, EraseError> {
        let values = self.checkpoints.value_file();
        let Some(file) = checkpoint else {
            return Ok(PartialState::new(values).with_log_end(self.last));
        };
        let restore =
            |it: Contents<'_>| PartialState::from_checkpoint(it.header, it.items, it.entry, values);
        Ok(self.checkpoints.read_as(&file.path, restore)?.state?.with_log_end(self.last))
    }

    fn replay(
        &mut self,
        state: &mut PartialState<ValueFile>,
        entries: Range<RaftIndex>,
        mut visit: impl FnMut(&Entry, &[Commit]),
    ) -> Result<(), EraseError> {
        self.read(entries, |entry| {
            visit(entry, &state.replay_entry(entry)?.map_err(EraseError::Replay)?);
            Ok(ControlFlow::Continue(()))
        })
    }

    fn read(
        &mut self,
        mut entries: Range<RaftIndex>,
        mut visit: impl FnMut(&Entry) -> Result<ControlFlow<()>, EraseError>,
    ) -> Result<(), EraseError> {
        while !entries.is_empty() {
            self.pace.pause()?;
            let chunk = self.log.entries(entries.clone(), CHUNK_BYTES)?;
            entries.start =
                chunk.last().ok_or(EraseError::Waiting("the rest of the log"))?.id.index.next();
            for entry in chunk {
                if visit(&entry)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn rewrite(
        &mut self,
        redaction: &Redaction,
        erasures: &Erasures,
        mut entries: Range<RaftIndex>,
    ) -> Result<(), EraseError> {
        let redact = |entry: &Entry, before| redact_entry(redaction, erasures, entry, before);
        while !entries.is_empty() {
            let first = match self.log.rewrite_last(entries.clone(), &redact) {
                Err(LogError::NoLongerKept { .. }) if self.log.state().missing.is_none() => break,
                first => first?,
            };
            if first >= entries.end {
                return Err(LogError::NotRewritable("its files are out of order").into());
            }
            entries.end = first;
            self.pace.pause()?;
        }
        Ok(())
    }

    /// Adds the log before the oldest checkpoint, if it may have erased values. Nothing tells which of them
    /// have to stay, and no request reads it.
    fn add_unreplayable(
        &self,
        unerasable: &mut Unerasable,
        end: RaftIndex,
        last: Index,
    ) -> Result<(), EraseError> {
        let state = self.log.state();
        if state.missing.is_some() {
            return Err(EraseError::Waiting("the earlier log from another machine"));
        }
        let (first, before) = state.oldest;
        let oldest = self.checkpoints.list()?.into_iter().find(|file| leads_into(file, first));
        let oldest = oldest.ok_or(EraseError::NoStart(first))?.raft_index;
        let newest = RaftIndex(end.0.saturating_sub(1)).max(oldest);
        if first <= newest {
            // This seals the segments, if no span has done so.
            self.log.rewrite_last(newest..newest.next(), &|_, _| None)?;
        }
        unerasable.log_upto = (before < last).then_some(oldest);
        unerasable.checkpoints.extend(self.checkpoints_that(|file| file.raft_index < oldest)?);
        Ok(())
    }

    /// Returns some checkpoints, each by the first entry after it.
    fn checkpoints_that(
        &self,
        matches: impl Fn(&CheckpointFile) -> bool,
    ) -> Result<Vec<RaftIndex>, EraseError> {
        Ok(self
            .checkpoints
            .list()?
            .into_iter()
            .filter(matches)
            .map(|it| it.raft_index.next())
            .collect())
    }
}

fn first_after(checkpoint: Option<&CheckpointFile>) -> RaftIndex {
    checkpoint.map_or(RaftIndex(0), |file| file.raft_index.next())
}
