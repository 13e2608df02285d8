//! Replay: applies the batches of a log to a state, and verifies its checks and its end marker.
//!
//! To fold a log into a read model of your own, see [`ReadModel`](crate::ReadModel).

use etcd_log::recording::IF_EDITED;
use etcd_log::{Batch, Digest, End, Entry, Index, IndexedBatch, LogTime, RaftIndex};

#[doc(hidden)]
#[expect(deprecated, reason = "programs import them from here")]
pub use crate::compat::replay::{Resuming, replay, replay_with};
use crate::keys::placeholders::ComparedPlaceholder;
use crate::keys::tree::KeyTree;
use crate::model::commit::Commit;
use crate::model::position::Position;
use crate::state::partial::{PartialState, ValueStore};
use crate::state::{Diverged, State};

/// The error of a replay.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// A batch does not follow the one before it, or the log does not begin with the first command.
    #[error("a batch begins with command {found}, expected {expected}{}", remedy_for_gap(*expected))]
    Gap {
        /// The index of its first command.
        found: Index,
        /// The expected index.
        expected: Index,
    },
    /// The computed state differs from the state of the batch's proposer.
    #[error("replaying the log gives another state before command {index}")]
    Diverged {
        /// The first command of the batch with the check.
        index: Index,
        /// The position, and both digests.
        source: Diverged,
    },
    /// The digest of the computed state differs from the end marker.
    #[error(
        "the state after the last command, {index}, has digest {found}, the file says {expected}; {IF_EDITED}"
    )]
    OtherEnd {
        /// The last command.
        index: Index,
        /// The computed digest.
        found: Digest,
        /// The digest in the end marker.
        expected: Digest,
    },
    /// The time of the computed state differs from the end marker.
    #[error("the log ends at {found}, the file says {expected}; {IF_EDITED}")]
    OtherTime {
        /// The computed logged time.
        found: LogTime,
        /// The time in the end marker.
        expected: LogTime,
    },
    /// The log does not reach the position of the projection, or belongs to another history.
    #[error("the log does not reach command {index}, the position of the projection")]
    NotPassed {
        /// The last command that the projection has processed.
        index: Index,
    },
    /// The log mixes redacted commands with later original ones.
    #[error(transparent)]
    Placeholder(#[from] ComparedPlaceholder),
}

fn remedy_for_gap(expected: Index) -> &'static str {
    if expected == Index(1) {
        "; the beginning of the log is deleted, so a read model needs a start with a first state, such as FeedStart::Oldest"
    } else {
        ""
    }
}

impl State {
    /// Applies the next batch of a recorded or opened log, like [`State::commit`], and compares the
    /// state with the check in the batch before.
    ///
    /// # Errors
    ///
    /// If the batch does not follow or compares an erased value, or the state of its proposer was different.
    pub fn commit_next(&mut self, next: &IndexedBatch) -> Result<Vec<Commit>, ReplayError> {
        let mut commits = Vec::with_capacity(next.batch.commands.len());
        self.commit_next_each(next, |commit, _| commits.push(commit))?;
        Ok(commits)
    }

    /// As [`State::commit_next`], for a reader that gets every entry of a log.
    ///
    /// # Errors
    ///
    /// If the entry compares an erased value, or the state of its proposer was different.
    pub fn replay_entry(&mut self, entry: &Entry) -> Result<Vec<Commit>, ReplayError> {
        let batch = entry.batch().map(|batch| &**batch);
        let mut commits = Vec::with_capacity(batch.map_or(0, |batch| batch.commands.len()));
        self.commit_checked(Some(entry.id.index), batch, |commit, _| commits.push(commit))?;
        Ok(commits)
    }

    pub(crate) fn commit_next_each(
        &mut self,
        next: &IndexedBatch,
        sink: impl FnMut(Commit, Option<KeyTree>),
    ) -> Result<(), ReplayError> {
        let IndexedBatch { index, entry, ref batch } = *next;
        let expected = self.position().index.next();
        if index != expected {
            return Err(ReplayError::Gap { found: index, expected });
        }
        if let Some(check) = &batch.check {
            self.note_passed(check.entry.filter(|named| Some(*named) < entry));
        }
        self.commit_checked(entry, Some(batch), sink)
    }

    /// The step of every replay.
    fn commit_checked(
        &mut self,
        entry: Option<RaftIndex>,
        batch: Option<&Batch>,
        sink: impl FnMut(Commit, Option<KeyTree>),
    ) -> Result<(), ReplayError> {
        if let Some(check) = batch.and_then(|batch| batch.check.as_ref()) {
            let index = self.position().index.next();
            self.compare(check).map_err(|source| ReplayError::Diverged { index, source })?;
        }
        self.commit_each(entry, batch, sink);
        Ok(self.check_placeholders()?)
    }

    /// Compares the state with the end marker of a recorded log.
    ///
    /// # Errors
    ///
    /// If the time or the digest differs.
    pub fn compare_end(&self, end: &End) -> Result<(), ReplayError> {
        let (Position { index, time, .. }, found) = (self.position(), self.digest());
        if time != end.time {
            return Err(ReplayError::OtherTime { found: time, expected: end.time });
        }
        match end.digest {
            Some(expected) if expected != found => {
                Err(ReplayError::OtherEnd { index, found, expected })
            }
            _ => Ok(()),
        }
    }
}

impl<S: ValueStore> PartialState<S> {
    /// Applies the next entry, as [`State::replay_entry`], whose error is the inner one.
    ///
    /// # Errors
    ///
    /// If the store fails. The entry is not applied then.
    pub fn replay_entry(
        &mut self,
        entry: &Entry,
    ) -> Result<Result<Vec<Commit>, ReplayError>, S::Error> {
        let replayed = self.state_for(entry.batch().map(|batch| &**batch))?.replay_entry(entry);
        self.note_values(replayed.as_deref().unwrap_or_default());
        Ok(replayed)
    }
}
