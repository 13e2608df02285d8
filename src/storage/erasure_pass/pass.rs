//! The pass, which redacts a log and its checkpoints span by span, from the newest to the oldest.
//!
//! ```text
//! each span:  replay ─▶ rewrite its entries ─▶ discard unusable checkpoints ─▶ rewrite the checkpoint at its start
//! ```
//!
//! It changes nothing before a replay of the span has confirmed what has to stay. It keeps no record of
//! its steps: after a crash it starts again, and skips the files that need no change.
//!
//! It works on the [`Files`] of a machine (`local`) or of a backup (`backup::erase::files`). These differ:
//!
//! | | machine | backup |
//! |---|---|---|
//! | the first span ends | at the applied state, which checks the replay | at the newest erasure; no later state is at hand |
//! | checkpoints are listed | for each span, since retention and fetching go on | once; the caller looks for changes afterwards |
//! | entries before a span are missing | the search ends: retention deletes oldest first | the search goes on to older checkpoints |
//! | a file is rewritten | by the log, which also seals segments | as a local copy, which is stored if it has changed |
//! | what cannot be redacted | is reported, since only the trimmer deletes | is deleted at once |

use std::collections::BTreeSet;

use etcd_log::{Digest, Entry, Index, KeyPath, Redact};
use etcd_projections::{Bookmark, Erasure, Erasures, Redaction};

use super::entry::redact_entry;
use super::span::Span;

/// A log and its checkpoints, as a pass reads and changes them. The methods block.
pub(crate) trait Files {
    type Checkpoint;
    type Error;

    /// Returns where a replay can start, newest first: before the newest erasure, and before `end`.
    /// `None` among them is the start of the log.
    fn starts(
        &self,
        end: Option<&Self::Checkpoint>,
    ) -> Result<Vec<Option<Self::Checkpoint>>, Self::Error>;

    /// Replays the entries from `start` up to `end`, which the first span does not have. Changes no file.
    fn replay(
        &mut self,
        redaction: &Redaction,
        start: Option<&Self::Checkpoint>,
        end: Option<&SpanEnd<Self::Checkpoint>>,
    ) -> Result<Replayed<Self::Error>, Self::Error>;

    /// Replaces the files with the entries of a span, from the newest to the oldest, each atomically.
    fn rewrite_entries(&mut self, span: &Span, redact: Redact<'_>) -> Result<(), Self::Error>;

    /// Discards the checkpoints within a span. The replay has failed from each of them (`unusable`), so nothing
    /// tells which of their values have to stay.
    fn discard_within(
        &mut self,
        span: &Span,
        unusable: &[Self::Checkpoint],
    ) -> Result<(), Self::Error>;

    /// Replaces the checkpoint at the start of a span.
    fn rewrite_checkpoint(
        &mut self,
        checkpoint: &Self::Checkpoint,
        span: &Span,
        redaction: &Redaction,
    ) -> Result<(), Self::Error>;

    /// Discards the log before the oldest usable checkpoint, and the `unusable` ones. No replay reaches that part,
    /// so nothing tells which of its values have to stay. `redacted` is the checkpoint that was rewritten last.
    fn discard_oldest(
        &mut self,
        redacted: Option<&Self::Checkpoint>,
        unusable: &[Self::Checkpoint],
    ) -> Result<(), Self::Error>;
}

/// The checkpoint that was rewritten last, at which the next span ends.
pub(crate) struct SpanEnd<C> {
    pub checkpoint: C,
    /// The state that a replay must reach there.
    pub state: Bookmark,
}

/// The result of a replay from one start.
pub(crate) enum Replayed<E> {
    /// It has succeeded.
    Span(Box<Span>),
    /// The start may be at fault. The pass fails with this error, unless an earlier start succeeds.
    Failed(E),
    /// The entries after the start are missing, which is no error. An earlier start may succeed.
    Gap,
    /// The entries after the start are deleted, and so are all earlier ones.
    Trimmed,
}

/// The result of the search for the next span.
struct Search<C> {
    /// The span; `None` if there is no state to start from.
    span: Option<Box<Span>>,
    /// The checkpoint at its start; `None` for the start of the log.
    start: Option<C>,
    /// The checkpoints that were tried without success, newest first.
    unusable: Vec<C>,
}

/// Carries out erasures. Nothing before the command `floor` has a covered value that is replaced before it.
/// The last values of the keys in `replaced` are erased too.
pub(crate) fn run_pass<F: Files>(
    files: &mut F,
    erasures: &Erasures,
    floor: Index,
    replaced: BTreeSet<KeyPath>,
) -> Result<(), F::Error> {
    let mut redaction = Redaction::new(erasures.clone(), floor).with_replaced(replaced);
    let mut end: Option<SpanEnd<F::Checkpoint>> = None;
    loop {
        let Search { span, start, unusable } = find_span(files, &redaction, end.as_ref())?;
        let Some(mut span) = span else {
            files.discard_oldest(end.as_ref().map(|end| &end.checkpoint), &unusable)?;
            return Ok(());
        };

        redaction.enter(span.take_survey());
        let redact =
            |entry: &Entry, before: Index| redact_entry(&redaction, erasures, entry, before);
        files.rewrite_entries(&span, &redact)?;
        files.discard_within(&span, &unusable)?;

        let is_complete = redaction.is_complete(span.start.position.index, span.has_staged);
        let checkpoint = match start {
            Some(checkpoint) if !is_complete => checkpoint,
            _ => return Ok(()),
        };
        // Only the redacted entries can be replayed from a redacted checkpoint, so it comes after them.
        files.rewrite_checkpoint(&checkpoint, &span, &redaction)?;
        end =
            Some(SpanEnd { checkpoint, state: Bookmark { digest: Digest::ERASED, ..span.start } });
    }
}

/// Replays the span before `end`, from the newest start from which that succeeds.
fn find_span<F: Files>(
    files: &mut F,
    redaction: &Redaction,
    end: Option<&SpanEnd<F::Checkpoint>>,
) -> Result<Search<F::Checkpoint>, F::Error> {
    let mut unusable = Vec::new();
    let mut failure = None;
    for start in files.starts(end.map(|end| &end.checkpoint))? {
        match files.replay(redaction, start.as_ref(), end)? {
            Replayed::Span(span) => return Ok(Search { span: Some(span), start, unusable }),
            Replayed::Failed(error) => failure = Some(error),
            Replayed::Gap => {}
            Replayed::Trimmed => break,
        }
        unusable.extend(start);
    }
    match failure {
        Some(error) => Err(error),
        None => Ok(Search { span: None, start: None, unusable }),
    }
}

/// Returns the last command that those erasures cover which are `done`, and have the same keys as `erasure`.
pub(crate) fn erased_upto(done: &[Erasure], erasure: &Erasure) -> Option<Index> {
    let of_same_keys = done.iter().filter(|earlier| earlier.range == erasure.range);
    of_same_keys.map(|earlier| earlier.upto.index).max()
}
