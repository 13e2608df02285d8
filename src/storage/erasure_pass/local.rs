//! The log and the checkpoints of a machine, as the files of a pass.
//!
//! If the start of the log is deleted, the first erasure of a range rewrites all sealed files. It also deletes the
//! log before the oldest checkpoint, which only the log tools could read.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use etcd_log::{Entry, Index, LogError, LogStorage, RaftIndex, Redact};
use etcd_projections::{Bookmark, Erasure, Erasures, PartialState, Redaction};

use super::{EraseError, Files, Pace, Replayed, Span, SpanEnd, SpanReplay, erased_upto, run_pass};
use crate::checkpoint::{CheckpointFile, CheckpointStore, Contents, leads_into};
use crate::directory::value_file::ValueFile;

/// The size of the entries that are read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// The files of a machine during a pass. The methods block.
pub struct LocalFiles<'p, L> {
    pub log: &'p L,
    pub checkpoints: &'p CheckpointStore,
    pub pace: &'p mut Pace,
    /// The erasures to carry out.
    pub pending: &'p Erasures,
    /// The last entry to redact.
    pub applied: RaftIndex,
    /// The state after that entry.
    pub state: Bookmark,
    /// What the pass has discarded so far.
    pub unerasable: Unerasable,
}

/// What an erasure cannot redact, and therefore has to go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unerasable {
    /// Checkpoints from which the log cannot be replayed, each by the first entry after it.
    pub checkpoints: Vec<RaftIndex>,
    /// The last entry of the log that precedes all checkpoints.
    pub log_upto: Option<RaftIndex>,
}

impl<L: LogStorage> LocalFiles<'_, L> {
    /// Returns the first command that the pending erasures have to look at, after those that are `done`.
    pub fn floor(&mut self, done: &[Erasure]) -> Result<Index, EraseError> {
        let pending = self.pending;
        let reached = |erasure: &Erasure| erased_upto(done, erasure);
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

    /// Runs the pass, and returns what it cannot redact, which the caller has to delete.
    pub fn redact(mut self, floor: Index) -> Result<Unerasable, EraseError> {
        let pending = self.pending;
        run_pass(&mut self, pending, floor, BTreeSet::new())?;
        Ok(self.unerasable)
    }

    /// Returns the entry after a span that ends at a checkpoint, or else after the first span.
    fn entry_after(&self, end: Option<&CheckpointFile>) -> RaftIndex {
        end.map_or(self.applied, |file| file.raft_index).next()
    }

    fn replay_span(
        &mut self,
        redaction: &Redaction,
        start: Option<&CheckpointFile>,
        end: Option<&SpanEnd<CheckpointFile>>,
    ) -> Result<Box<Span>, EraseError> {
        let first = start.map_or(RaftIndex(0), |file| file.raft_index.next());
        let entries = first..self.entry_after(end.map(|end| &end.checkpoint));
        assert!(!entries.is_empty(), "each span precedes the one that was redacted before it");
        let expected = end.map_or(self.state, |end| end.state);

        let mut replay = SpanReplay::new(self.state_of(start)?, first);
        self.read(entries.clone(), |entry| {
            replay.apply(redaction, entry)?.map_err(EraseError::Replay)?;
            Ok(ControlFlow::Continue(()))
        })?;
        let span = replay.finish();
        if span.entries != entries || !expected.agrees_with(span.end) {
            return Err(EraseError::Diverged(entries.end));
        }
        Ok(span)
    }

    fn state_of(
        &self,
        checkpoint: Option<&CheckpointFile>,
    ) -> Result<PartialState<ValueFile>, EraseError> {
        let last = self.state.position.index;
        let values = self.checkpoints.value_file();
        let Some(file) = checkpoint else {
            return Ok(PartialState::new(values).with_log_end(last));
        };
        let restore =
            |it: Contents<'_>| PartialState::from_checkpoint(it.header, it.items, it.entry, values);
        Ok(self.checkpoints.read_as(&file.path, restore)?.state?.with_log_end(last))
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

impl<L: LogStorage> Files for LocalFiles<'_, L> {
    type Checkpoint = CheckpointFile;
    type Error = EraseError;

    fn starts(
        &self,
        end: Option<&CheckpointFile>,
    ) -> Result<Vec<Option<CheckpointFile>>, EraseError> {
        let end = self.entry_after(end);
        let first = self.log.first();
        let fits = |file: &CheckpointFile| {
            leads_into(file, first)
                && file.raft_index.next() < end
                && file.index < self.pending.last()
        };
        let files = self.checkpoints.list()?.into_iter().rev().filter(fits).map(Some);
        Ok(files.chain((first == RaftIndex(0)).then_some(None)).collect())
    }

    fn replay(
        &mut self,
        redaction: &Redaction,
        start: Option<&CheckpointFile>,
        end: Option<&SpanEnd<CheckpointFile>>,
    ) -> Result<Replayed<EraseError>, EraseError> {
        match self.replay_span(redaction, start, end) {
            Ok(span) => Ok(Replayed::Span(span)),
            Err(
                error @ (EraseError::Checkpoint(_)
                | EraseError::Diverged(_)
                | EraseError::Replay(_)),
            ) => Ok(Replayed::Failed(error)),
            // Retention has deleted the start of the span meanwhile.
            Err(EraseError::Log(LogError::NoLongerKept { .. })) => Ok(Replayed::Trimmed),
            Err(error) => Err(error),
        }
    }

    fn rewrite_entries(&mut self, span: &Span, redact: Redact<'_>) -> Result<(), EraseError> {
        let mut entries = span.entries.clone();
        while !entries.is_empty() {
            let first = match self.log.rewrite_last(entries.clone(), redact) {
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

    fn discard_within(&mut self, span: &Span, _: &[CheckpointFile]) -> Result<(), EraseError> {
        // The listing also has those that were added during the replay.
        let within = self.checkpoints_that(|file| {
            file.index < self.pending.last()
                && span.entries.start <= file.raft_index
                && file.raft_index.next() < span.entries.end
        })?;
        self.unerasable.checkpoints.extend(within);
        Ok(())
    }

    fn rewrite_checkpoint(
        &mut self,
        file: &CheckpointFile,
        _: &Span,
        redaction: &Redaction,
    ) -> Result<(), EraseError> {
        assert!(
            file.index < self.pending.last(),
            "a checkpoint after the erasures stays unchanged"
        );
        Ok(self.checkpoints.redact(file, redaction)?)
    }

    fn discard_oldest(
        &mut self,
        redacted: Option<&CheckpointFile>,
        _: &[CheckpointFile],
    ) -> Result<(), EraseError> {
        let state = self.log.state();
        if state.missing.is_some() {
            return Err(EraseError::Waiting("the earlier log from another machine"));
        }
        let (first, before) = state.oldest;
        let oldest = self.checkpoints.list()?.into_iter().find(|file| leads_into(file, first));
        let oldest = oldest.ok_or(EraseError::NoStart(first))?.raft_index;
        let newest = redacted.map_or(self.applied, |file| file.raft_index).max(oldest);
        if first <= newest {
            // This seals the segments, if no span has done so.
            self.log.rewrite_last(newest..newest.next(), &|_, _| None)?;
        }

        // The log stays if it begins after the erasures, and so has no erased value.
        self.unerasable.log_upto = (before < self.pending.last()).then_some(oldest);
        let older = self.checkpoints_that(|file| file.raft_index < oldest)?;
        self.unerasable.checkpoints.extend(older);
        Ok(())
    }
}
