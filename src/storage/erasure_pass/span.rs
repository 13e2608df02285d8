//! A span, which is the log between two checkpoints, and the replay that finds which of its values have to stay.

use std::mem;
use std::ops::Range;

use etcd_log::{Entry, IoError, RaftIndex};
use etcd_projections::{Bookmark, PartialState, Redaction, ReplayError, Survey};

use crate::directory::value_file::ValueFile;

/// The entries that were replayed from one start.
pub(crate) struct Span {
    pub entries: Range<RaftIndex>,
    /// The state before the entries.
    pub start: Bookmark,
    /// The state after them.
    pub end: Bookmark,
    /// Whether the state before them has staged changes.
    pub(super) has_staged: bool,
    survey: Survey,
}

impl Span {
    pub(super) fn take_survey(&mut self) -> Survey {
        mem::take(&mut self.survey)
    }
}

/// The replay of a span.
pub(crate) struct SpanReplay {
    state: PartialState<ValueFile>,
    span: Span,
}

impl SpanReplay {
    /// Begins with the state before the entry `first`.
    pub(crate) fn new(state: PartialState<ValueFile>, first: RaftIndex) -> Self {
        let start = state.state().bookmark();
        let has_staged = state.state().staged().total_bytes() > 0;
        let span = Span {
            entries: first..first,
            start,
            end: start,
            has_staged,
            survey: Survey::default(),
        };
        Self { state, span }
    }

    /// Applies the next entry. The inner error means that it does not fit the state.
    pub(crate) fn apply(
        &mut self,
        redaction: &Redaction,
        entry: &Entry,
    ) -> Result<Result<(), ReplayError>, IoError> {
        let commits = match self.state.replay_entry(entry)? {
            Ok(commits) => commits,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(batch) = entry.batch() {
            redaction.survey(&mut self.span.survey, batch, &commits);
        }
        self.span.entries.end = entry.id.index.next();
        self.span.end = self.state.state().bookmark();
        Ok(Ok(()))
    }

    /// Returns the span so far.
    pub(crate) fn span(&self) -> &Span {
        &self.span
    }

    pub(crate) fn finish(self) -> Box<Span> {
        Box::new(self.span)
    }
}
