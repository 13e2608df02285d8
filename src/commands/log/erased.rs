//! The one place where the log tools hide erased values: every replay of an [`OpenedLog`] begins here.
//!
//! The files keep such values until their machine has cleaned them, and a copy keeps them for good. So a replay first looks for
//! the erasures at the end of the log. That includes entries which are not known to be committed: after a kill, an
//! acknowledged erasure may be among them.
//!
//! Not here: which values go (`etcd_projections::LookAhead`).

use etcd_log::{Index, IndexedBatch, Payload};
use etcd_projections::{Erasures, LookAhead, State};

use super::ToolError;
use super::source::{OpenedLog, Start};
use super::walk::{Read, Reads, Walk};

impl OpenedLog {
    /// Starts a replay without the values that later erasures cover.
    pub(super) fn hide_erased(&self, start: Start) -> Result<Walk, ToolError> {
        let erasures = self.pending_erasures()?.after(start.state.position().index);
        if erasures.is_empty() {
            return Ok(start.walk_as_stored());
        }

        let batches = self.batches_after(&start)?;
        let Start { mut state, reads, .. } = start;
        let last_state = || self.last_state(self.newest().ok()?).ok();
        let look_ahead = LookAhead::begin(&mut state, erasures, batches, last_state)?;
        Ok(Walk::new(state, reads).redacted_by(look_ahead))
    }

    /// Returns the retained entries without erased values, and the last command before them. It replays them only if it has to.
    pub(super) fn entries(&self) -> Result<(Index, Reads), ToolError> {
        match self.pending_erasures() {
            Ok(erasures) if erasures.is_empty() => self.entries_as_stored(),
            Ok(_) => {
                let walk = self.walk(1)?;
                Ok((walk.position().index, walk.into_reads()))
            }
            // Without a state, nothing tells which values an erasure has left.
            Err(_) => self.entries_after_last_erasure(),
        }
    }

    /// Returns the erasures whose values the files may still have.
    pub(super) fn pending_erasures(&self) -> Result<&Erasures, ToolError> {
        if let Some(erasures) = self.pending.get() {
            return Ok(erasures);
        }
        let erasures = self.all_erasures()?.after(self.cleaned);
        Ok(self.pending.get_or_init(|| erasures))
    }

    fn all_erasures(&self) -> Result<Erasures, ToolError> {
        if !self.may_have_erasure()? {
            return Ok(Erasures::default());
        }
        let newest = self.newest()?;
        let mut later = self.batches_after(&newest)?.map_while(Result::ok);
        if later.any(|read| read.batch.has_erasure()) {
            return Ok(self.last_state(newest)?.tree().erasures());
        }
        Ok(newest.state.tree().erasures())
    }

    /// Folds all that can be read. It checks nothing: the replay reports each fault that it reaches.
    fn last_state(&self, start: Start) -> Result<State, ToolError> {
        let batches = self.batches_after(&start)?;
        let mut state = start.state;
        for read in batches.map_while(Result::ok) {
            state.commit(&read.batch);
        }
        Ok(state)
    }

    fn batches_after(
        &self,
        start: &Start,
    ) -> Result<impl Iterator<Item = Result<IndexedBatch, ToolError>> + use<>, ToolError> {
        Ok(batches(start.state.position().index, self.read_ahead(start)?))
    }

    fn entries_after_last_erasure(&self) -> Result<(Index, Reads), ToolError> {
        let (before, reads) = self.entries_as_stored()?;
        let erasures = batches(before, reads).map_while(Result::ok);
        let erasures = erasures.filter(|read| read.batch.has_erasure());
        let ends = erasures.map(|read| Index(read.index.0 + read.batch.indexes() - 1));
        let last = ends.filter(|end| *end > self.cleaned).last().unwrap_or(before);
        let (_, reads) = self.entries_as_stored()?;
        Ok((last, super::recorded::after_state(reads, before, last)))
    }
}

/// Returns the batches among the items that follow the command `last`.
fn batches(mut last: Index, reads: Reads) -> impl Iterator<Item = Result<IndexedBatch, ToolError>> {
    reads.filter_map(move |read| match read {
        Ok(Read::Entry { id, payload: Payload::Batch(batch) }) => {
            let index = last.next();
            last = Index(last.0 + batch.indexes());
            Some(Ok(IndexedBatch { index, entry: id.map(|id| id.index), batch }))
        }
        Ok(Read::Entry { .. } | Read::End(_)) => None,
        Err(error) => Some(Err(error)),
    })
}
