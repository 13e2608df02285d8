//! A run of a backup, as the files of a pass. Only one part at a time is on the local disk, and only what changes
//! is stored.

use std::collections::BTreeSet;
use std::ops::Range;

use etcd_log::{Index, RaftIndex, Redact};
use etcd_projections::Redaction;

use super::{local_store, state_at};
use crate::backup::BackupError;
use crate::backup::listing::{Base, Part, Run};
use crate::backup::part::PartWriter;
use crate::backup::record::hash_of_file;
use crate::backup::series::{Existing, StoredSeries};
use crate::backup::stream::Parts;
use crate::erasure_pass::{EraseError, Files, Pace, Replayed, Span, SpanEnd, SpanReplay};

/// The files of a run during a pass.
pub(super) struct BackupFiles<'p> {
    pub(super) series: &'p StoredSeries,
    pub(super) run: &'p Run,
    pub(super) pace: &'p mut Pace,
    /// The first command that the erasures have to look at.
    pub(super) floor: Index,
    /// The command of the newest erasure.
    pub(super) newest: Index,
    /// The names of the files that the pass has replaced.
    pub(super) replaced: &'p mut BTreeSet<String>,
}

impl Files for BackupFiles<'_> {
    type Checkpoint = Base;
    type Error = BackupError;

    fn starts(&self, end: Option<&Base>) -> Result<Vec<Option<Base>>, BackupError> {
        let mut starts = Vec::new();
        for start in self.run.starts() {
            if end.is_some() && start == end {
                break;
            }
            if start.is_none_or(|base| base.index < self.newest) {
                starts.push(start.cloned());
            }
        }
        starts.reverse();
        Ok(starts)
    }

    fn replay(
        &mut self,
        redaction: &Redaction,
        start: Option<&Base>,
        end: Option<&SpanEnd<Base>>,
    ) -> Result<Replayed<BackupError>, BackupError> {
        let state = match state_at(self.series, self.run, start, |_| {}) {
            Err(error @ BackupError::Damaged(_)) => return Ok(Replayed::Failed(error)),
            state => state?,
        };
        let mut replay = SpanReplay::new(state, start.map_or(RaftIndex(0), |base| base.next));
        for entry in Parts::after_start(self.series, self.run, start).entries() {
            self.pace.pause()?;
            let entry = match entry {
                // Such a start precedes the entries that an earlier erasure has left.
                Err(BackupError::Lacks(..)) if replay.span().entries.is_empty() => {
                    return Ok(Replayed::Gap);
                }
                entry => entry?,
            };
            if let Err(error) = replay.apply(redaction, &entry)? {
                return Ok(Replayed::Failed(EraseError::Replay(error).into()));
            }

            let span = replay.span();
            match end {
                None if span.end.position.index >= self.newest => break,
                Some(SpanEnd { checkpoint, state }) if span.entries.end >= checkpoint.next => {
                    if !state.agrees_with(span.end) {
                        return Ok(Replayed::Failed(EraseError::Diverged(checkpoint.next).into()));
                    }
                    break;
                }
                _ => {}
            }
        }
        Ok(Replayed::Span(replay.finish()))
    }

    fn rewrite_entries(&mut self, span: &Span, redact: Redact<'_>) -> Result<(), BackupError> {
        let run = self.run;
        assert!(run.parts.is_sorted_by_key(|part| part.last), "parts are replaced newest first");
        for part in run.parts.iter().rev() {
            let touches_span =
                part.last >= span.start.position.index && part.before <= span.end.position.index;
            if touches_span && part.before < self.newest {
                self.redact_part(part, &span.entries, redact)?;
            }
        }
        Ok(())
    }

    fn discard_within(&mut self, _: &Span, unusable: &[Base]) -> Result<(), BackupError> {
        self.remove_bases(unusable)
    }

    fn rewrite_checkpoint(
        &mut self,
        base: &Base,
        span: &Span,
        redaction: &Redaction,
    ) -> Result<(), BackupError> {
        assert!(base.index < self.newest, "a checkpoint after the erasures stays unchanged");
        let original = self.series.fetch_base(&base.file)?;
        let draft = self.series.drafts.create()?;
        local_store(self.series).write_redacted(&original, redaction, &draft.file)?;
        let has_changed = hash_of_file(&draft)? != hash_of_file(&original)?;
        // An encrypted copy needs its space.
        drop(original);
        if has_changed {
            self.series.store_base(&base.file.name, &draft, span.start.position.time)?;
            self.replaced.insert(base.file.name.clone());
        }
        Ok(self.pace.pause()?)
    }

    fn discard_oldest(
        &mut self,
        redacted: Option<&Base>,
        unusable: &[Base],
    ) -> Result<(), BackupError> {
        let run = self.run;
        self.remove_bases(unusable)?;
        let oldest = redacted.or_else(|| run.bases.iter().find(|base| base.index >= self.newest));
        match oldest {
            Some(base) => self.cut_before(base),
            None => run.parts.iter().try_for_each(|part| self.series.remove(&part.file.name)),
        }
    }
}

impl BackupFiles<'_> {
    /// Redacts those entries of a part that are in a span.
    fn redact_part(
        &mut self,
        part: &Part,
        span: &Range<RaftIndex>,
        redact: Redact<'_>,
    ) -> Result<(), BackupError> {
        let old = self.series.fetch_part(&part.file)?;
        // The hash chain of a release before 0.8.0 would confirm a guess.
        let mut has_changed = old.file.is_chained() && part.last >= self.floor;
        let mut new = PartWriter::create(&self.series.drafts, old.file.before())?;
        let entries = old.file.entries();
        for entry in old.into_entries(entries.start) {
            self.pace.pause()?;
            let entry = entry?;
            if span.contains(&entry.id.index)
                && let Some(redacted) = redact(&entry, new.last())
            {
                has_changed = true;
                new.push(&redacted)?;
            } else {
                new.push(&entry)?;
            }
        }
        if has_changed { self.replace_part(part, new, &entries) } else { Ok(()) }
    }

    /// Replaces a part, unless the new one lacks some of `entries` or ends with another command.
    fn replace_part(
        &mut self,
        old: &Part,
        new: PartWriter,
        entries: &Range<RaftIndex>,
    ) -> Result<(), BackupError> {
        let mut new = new.finish()?;
        if new.file.entries() != *entries || new.file.last() != old.last {
            let location = self.series.location_of(&old.file.name);
            return Err(BackupError::Damaged(format!(
                "cannot rewrite {location}: its entries do not match its command indexes"
            )));
        }
        new.name.clone_from(&old.file.name);
        self.series.store_part(&new, Existing::Replace)?;
        self.replaced.insert(new.name);
        Ok(())
    }

    fn remove_bases(&self, bases: &[Base]) -> Result<(), BackupError> {
        for base in bases {
            assert!(base.index < self.newest, "a checkpoint after the erasures is not deleted");
            self.series.remove(&base.file.name)?;
        }
        Ok(())
    }

    /// Deletes the entries before the oldest base.
    fn cut_before(&mut self, base: &Base) -> Result<(), BackupError> {
        for part in self.run.parts.iter().take_while(|part| part.before < base.index) {
            if part.last < base.index {
                self.series.remove(&part.file.name)?;
                continue;
            }
            let old = self.series.fetch_part(&part.file)?;
            let entries = old.file.entries();
            if entries.end <= base.next {
                self.series.remove(&part.file.name)?;
            } else if entries.start < base.next {
                let mut new = PartWriter::create(&self.series.drafts, base.index)?;
                old.into_entries(base.next).try_for_each(|entry| new.push(&*entry?))?;
                self.replace_part(part, new, &(base.next..entries.end))?;
            }
        }
        Ok(())
    }
}
