//! Read models: projections of your own, folded from commits.

use std::error::Error;

use etcd_log::{Digest, History, HistoryError};

use crate::model::commit::Commit;
use crate::model::position::Bookmark;
use crate::model::system_keys::erasures_key;
use crate::replay::ReplayError;
use crate::state::State;

/// The error of a read model.
pub type ModelError = Box<dyn Error + Send + Sync>;

/// A projection of your own. It gets each commit once and in order: from a file or a directory by
/// [`feed`], or from a running cluster by the crate `etcd-follow`.
pub trait ReadModel {
    /// Returns the [bookmark](Commit::bookmark) of the last commit that the model contains. A feed asks
    /// once, and resumes after it. The default starts at the beginning each time.
    fn bookmark(&self) -> Bookmark {
        Bookmark::default()
    }

    /// Applies the next commit.
    ///
    /// # Errors
    ///
    /// An error ends the feed, without a further call.
    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError>;

    /// Called with the bookmark of the last applied commit: after at most [`FLUSH_COMMITS`] of them, and
    /// before the feed waits or ends. A model that outlives its process stores it here, atomically with
    /// what it has applied.
    ///
    /// # Errors
    ///
    /// An error ends the feed.
    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        let _ = bookmark;
        Ok(())
    }
}

/// The maximum number of commits between two calls of [`ReadModel::flush`].
pub const FLUSH_COMMITS: usize = 2000;

/// Why a log was not fed to its end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] HistoryError),
    /// The log contradicts its own checks.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The log does not contain the bookmark of the model.
    #[error("the log ends before the bookmark {0}, or has another history")]
    UnknownBookmark(Bookmark),
    /// The model has failed.
    #[error("the read model failed")]
    Model(#[source] ModelError),
}

/// Folds a log into a read model, from the model's bookmark to the end. Verifies the checks and the end
/// marker of the log, and returns its final state.
///
/// # Errors
///
/// If the log is damaged or does not contain the bookmark, or the model fails. The commits before a
/// damaged part are applied and flushed.
pub fn feed(log: History, model: &mut impl ReadModel) -> Result<State, FeedError> {
    let mut feeding = Feeding { resume_after: model.bookmark(), unflushed: None, model };
    let result = feeding.run(log);
    if !matches!(result, Err(FeedError::Model(_))) {
        feeding.flush()?;
    }
    result
}

/// The search for a bookmark among the commits of a replay.
///
/// From an erased digest up to the erasure, only positions are compared. A restore in between starts the
/// digest again, so the replay has other digests than the cluster had before the log was redacted.
#[derive(Clone, Debug)]
pub struct BookmarkSearch {
    wanted: Bookmark,
    /// Whether a digest was erased since the last erasure.
    is_redacted: bool,
    is_found: bool,
}

impl BookmarkSearch {
    /// Begins the search in a replay whose first state is at `start`.
    pub fn new(wanted: Bookmark, start: Bookmark) -> Self {
        let is_redacted = start.digest == Digest::ERASED;
        Self { wanted, is_redacted, is_found: start.agrees_with(wanted) }
    }

    /// Returns whether the replay has reached the bookmark.
    pub fn is_found(&self) -> bool {
        self.is_found
    }

    /// Passes the next commit. Returns `false` if the history cannot contain the bookmark.
    #[must_use]
    pub fn advance(&mut self, commit: &Commit) -> bool {
        self.is_redacted =
            commit.digest == Digest::ERASED || (self.is_redacted && !is_erasure(commit));
        self.is_found |= commit.bookmark().agrees_with(self.wanted)
            || (self.is_redacted && commit.position == self.wanted.position);
        self.is_found || commit.position < self.wanted.position
    }
}

fn is_erasure(commit: &Commit) -> bool {
    commit.changes.iter().any(|it| it.is_internal() && erasures_key().covers(&it.event().key))
}

struct Feeding<'m, M> {
    model: &'m mut M,
    resume_after: Bookmark,
    /// The last commit and the number of those that are not flushed yet.
    unflushed: Option<(Bookmark, usize)>,
}

impl<M: ReadModel> Feeding<'_, M> {
    fn run(&mut self, log: History) -> Result<State, FeedError> {
        let (mut state, mut batches) = (State::new(1), log.into_iter());
        let unknown = FeedError::UnknownBookmark(self.resume_after);
        let mut search = BookmarkSearch::new(self.resume_after, state.bookmark());
        for batch in batches.by_ref() {
            for commit in state.commit_next(&batch?)? {
                if search.is_found() {
                    self.apply(&commit)?;
                } else if !search.advance(&commit) {
                    return Err(unknown);
                }
            }
        }
        batches.end().map_or(Ok(()), |end| state.compare_end(&end))?;
        if search.is_found() { Ok(state) } else { Err(unknown) }
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), FeedError> {
        self.model.apply(commit).map_err(FeedError::Model)?;
        let count = self.unflushed.map_or(1, |(_, count)| count + 1);
        self.unflushed = Some((commit.bookmark(), count));
        if count >= FLUSH_COMMITS { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), FeedError> {
        let Some((bookmark, _)) = self.unflushed.take() else { return Ok(()) };
        self.model.flush(bookmark).map_err(FeedError::Model)
    }
}
