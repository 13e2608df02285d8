//! A pass over a run, which redacts it span by span, from the newest to the oldest.
//!
//! It takes the steps of [`crate::storage::erasure_pass::Pass`], but has only one part at a time, and stores only what changes.

use std::collections::BTreeSet;
use std::ops::Range;

use etcd_log::{Digest, Index, RaftIndex};
use etcd_projections::{Bookmark, Erasures, Redaction, Survey};

use super::goal::Goal;
use super::{local_store, state_at};
use crate::storage::backup::BackupError;
use crate::storage::backup::listing::{Base, Part, Run};
use crate::storage::backup::part::PartWriter;
use crate::storage::backup::record::hash_of_file;
use crate::storage::backup::series::{Existing, StoredSeries};
use crate::storage::backup::stream::Parts;
use crate::storage::checkpoint::CheckpointFile;
use crate::storage::erasure_pass::{EraseError, Pace, redact_entry};

/// What a pass works on.
pub(super) struct Pass<'p> {
    pub(super) series: &'p StoredSeries,
    pub(super) run: &'p Run,
    pub(super) pace: &'p mut Pace,
    /// The names of the files that it has replaced.
    pub(super) replaced: &'p mut BTreeSet<String>,
}

/// Where a span ends.
#[derive(Clone, Copy)]
enum SpanEnd<'r> {
    /// After the newest erasure, or with the run.
    Erasure(Index),
    /// At a base, which has this state.
    Base(&'r Base, Bookmark),
}

/// A span that was replayed.
struct Span {
    entries: Range<RaftIndex>,
    start: Bookmark,
    /// Its last command.
    last: Index,
    has_staged: bool,
    survey: Survey,
}

/// The result of replaying a span.
enum Surveyed {
    Span(Span),
    /// Its start is at fault, so an earlier one may succeed.
    BadStart(BackupError),
}

impl Pass<'_> {
    /// Redacts the run. Nothing before the command `floor` has a covered value that is replaced before it.
    pub(super) fn redact(mut self, goal: Goal, floor: Index) -> Result<(), BackupError> {
        let run = self.run;
        assert!(run.parts.is_sorted_by_key(|part| part.last), "parts are replaced newest first");
        let erasures = goal.erasures;
        let newest = erasures.last();
        let mut redaction = Redaction::new(erasures.clone(), floor).with_replaced(goal.replaced);
        let mut end = SpanEnd::Erasure(newest);
        // Bases from which the log cannot be replayed, so that nothing tells which of their values stay.
        let mut unusable: Vec<&Base> = Vec::new();
        let mut failure = None;
        for start in run.starts().rev().filter(|start| start.is_none_or(|it| it.index < newest)) {
            let span = match self.survey(&redaction, start, end)? {
                Surveyed::Span(span) => span,
                Surveyed::BadStart(error) => {
                    unusable.extend(start);
                    // Such a start precedes the entries that an earlier erasure has left.
                    if !matches!(error, BackupError::Lacks(..)) {
                        failure = Some(error);
                    }
                    continue;
                }
            };
            failure = None;
            redaction.enter(span.survey);
            let first = span.start.position.index;
            let parts =
                run.parts.iter().filter(|part| part.last >= first && part.before <= span.last);
            for part in parts.rev().filter(|part| part.before < newest) {
                self.redact_part(part, &redaction, &erasures, &span.entries, floor)?;
            }
            unusable.drain(..).try_for_each(|base| self.remove_base(base, newest))?;

            let is_complete = redaction.is_complete(first, span.has_staged);
            let Some(base) = start.filter(|_| !is_complete) else { return Ok(()) };
            assert!(base.index < newest, "a checkpoint after the erasures stays unchanged");
            self.redact_base(base, &redaction, span.start)?;
            end = SpanEnd::Base(base, Bookmark { digest: Digest::ERASED, ..span.start });
        }

        failure.map_or(Ok(()), Err)?;
        let oldest = match end {
            SpanEnd::Base(base, _) => Some(base),
            SpanEnd::Erasure(_) => run.bases.iter().find(|base| base.index >= newest),
        };
        unusable.iter().try_for_each(|base| self.remove_base(base, newest))?;
        // No restore can use the rest, and nothing tells which of its values have to stay.
        match oldest {
            Some(base) => self.cut_before(base),
            None => run.parts.iter().try_for_each(|part| self.series.remove(&part.file.name)),
        }
    }

    fn remove_base(&self, base: &Base, newest: Index) -> Result<(), BackupError> {
        assert!(base.index < newest, "a checkpoint after the erasures is not deleted");
        self.series.remove(&base.file.name)
    }

    /// Replays a span.
    fn survey(
        &mut self,
        redaction: &Redaction,
        start: Option<&Base>,
        end: SpanEnd<'_>,
    ) -> Result<Surveyed, BackupError> {
        let mut state = match state_at(self.series, self.run, start, |_| {}) {
            Err(error) if error.is_damage() => return Ok(Surveyed::BadStart(error)),
            state => state?,
        };
        let first = start.map_or(RaftIndex(0), |base| base.next);
        let mut span = Span {
            entries: first..first,
            start: state.state().bookmark(),
            last: state.state().position().index,
            has_staged: state.state().staged().total_bytes() > 0,
            survey: Survey::default(),
        };
        for entry in Parts::after_start(self.series, self.run, start).entries() {
            self.pace.pause()?;
            let entry = match entry {
                Err(error @ BackupError::Lacks(..)) if span.entries.is_empty() => {
                    return Ok(Surveyed::BadStart(error));
                }
                entry => entry?,
            };
            let commits = match state.replay_entry(&entry)? {
                Ok(commits) => commits,
                Err(error) => return Ok(Surveyed::BadStart(EraseError::Replay(error).into())),
            };
            if let Some(batch) = entry.batch() {
                redaction.survey(&mut span.survey, batch, &commits);
            }
            span.entries.end = entry.id.index.next();
            span.last = state.state().position().index;
            match end {
                SpanEnd::Erasure(newest) if span.last >= newest => break,
                SpanEnd::Base(base, expected) if span.entries.end >= base.next => {
                    if !expected.agrees_with(state.state().bookmark()) {
                        return Ok(Surveyed::BadStart(EraseError::Diverged(base.next).into()));
                    }
                    break;
                }
                SpanEnd::Erasure(_) | SpanEnd::Base(..) => {}
            }
        }
        Ok(Surveyed::Span(span))
    }

    /// Redacts those entries of a part that are in a span.
    fn redact_part(
        &mut self,
        part: &Part,
        redaction: &Redaction,
        erasures: &Erasures,
        span: &Range<RaftIndex>,
        floor: Index,
    ) -> Result<(), BackupError> {
        let old = self.series.fetch_part(&part.file)?;
        // The hash chain of a release before 0.8.0 would confirm a guess.
        let mut has_changed = old.file.is_chained() && part.last >= floor;
        let mut new = PartWriter::create(&self.series.drafts, old.file.before())?;
        let entries = old.file.entries();
        for entry in old.into_entries(entries.start) {
            self.pace.pause()?;
            let entry = entry?;
            if span.contains(&entry.id.index)
                && let Some(redacted) = redact_entry(redaction, erasures, &entry, new.last())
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

    fn redact_base(
        &mut self,
        base: &Base,
        redaction: &Redaction,
        state: Bookmark,
    ) -> Result<(), BackupError> {
        let draft = self.series.fetch_base(&base.file)?;
        let original = hash_of_file(&draft)?;
        let file = CheckpointFile { path: draft.to_path_buf(), ..CheckpointFile::default() };
        local_store(self.series).redact(&file, redaction)?;
        if hash_of_file(&draft)? != original {
            self.series.store_base(&base.file.name, &draft, state.position.time)?;
            self.replaced.insert(base.file.name.clone());
        }
        Ok(self.pace.pause()?)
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
