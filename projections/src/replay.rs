//! Replay: applies the batches of a log to a state, and verifies its checks and its end marker.
//!
//! To fold a log into a read model of your own, see [`ReadModel`](crate::ReadModel).

use etcd_log::recording::IF_EDITED;
use etcd_log::{Batch, Digest, End, Entry, Index, IndexedBatch, LogTime, RaftIndex};

use crate::keys::placeholders::ComparedPlaceholder;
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
        let IndexedBatch { index, entry, ref batch } = *next;
        let expected = self.position().index.next();
        if index != expected {
            return Err(ReplayError::Gap { found: index, expected });
        }
        if let Some(check) = &batch.check {
            self.note_passed(check.entry.filter(|named| Some(*named) < entry));
        }
        self.commit_checked(entry, Some(batch))
    }

    /// As [`State::commit_next`], for a reader that gets every entry of a log.
    ///
    /// # Errors
    ///
    /// If the entry compares an erased value, or the state of its proposer was different.
    pub fn replay_entry(&mut self, entry: &Entry) -> Result<Vec<Commit>, ReplayError> {
        self.commit_checked(Some(entry.id.index), entry.batch().map(|batch| &**batch))
    }

    /// The step of every replay.
    fn commit_checked(
        &mut self,
        entry: Option<RaftIndex>,
        batch: Option<&Batch>,
    ) -> Result<Vec<Commit>, ReplayError> {
        if let Some(check) = batch.and_then(|batch| batch.check.as_ref()) {
            let index = self.position().index.next();
            self.compare(check).map_err(|source| ReplayError::Diverged { index, source })?;
        }

        let mut commits = Vec::with_capacity(batch.map_or(0, |batch| batch.commands.len()));
        self.commit_each(entry, batch, |commit, _| commits.push(commit));
        self.check_placeholders()?;
        Ok(commits)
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_log::{Check, Command, KeyPath, Ttl};

    use super::*;

    /// Returns the batch with a command of this index. The key of the one before it has expired by then.
    fn batch(index: u64, entry: Option<RaftIndex>, check: Option<Check>) -> IndexedBatch {
        let key = KeyPath::clean("/a").unwrap();
        let set = Command::Set { key, value: "b".into(), ttl: Ttl::new(1) };
        let batch = Batch { check, ..Batch::new(LogTime(0).plus_seconds(2 * index), vec![set]) };
        IndexedBatch { index: Index(index), entry, batch: Arc::new(batch) }
    }

    fn check(state: &State, entry: Option<RaftIndex>, digest: Digest) -> Check {
        let Position { index, event, time } = state.position();
        Check { entry, index, event, time, digest }
    }

    #[test]
    fn end_marker_is_verified() {
        let mut state = State::new(1);
        for index in 1..=3 {
            state.commit_next(&batch(index, None, None)).unwrap();
        }
        let Position { index, time, .. } = state.position();
        let end = End { index, time, digest: Some(state.digest()) };
        state.compare_end(&end).unwrap();

        let other = state.compare_end(&End { digest: Some(Digest(1)), ..end }).unwrap_err();
        assert!(matches!(other, ReplayError::OtherEnd { index: Index(3), .. }), "{other}");
        let other = state.compare_end(&End { time: LogTime(0), ..end }).unwrap_err();
        assert!(matches!(other, ReplayError::OtherTime { .. }), "{other}");
    }

    #[test]
    fn check_is_verified() {
        let mut state = State::new(1);
        let wrong = check(&state, None, Digest(1));
        let diverged = state.commit_next(&batch(1, None, Some(wrong))).unwrap_err();
        assert!(matches!(diverged, ReplayError::Diverged { index: Index(1), .. }), "{diverged}");
    }

    /// A leader's first check names its own blank entry, which a stream of batches does not
    /// include.
    #[test]
    fn check_that_names_an_entry_without_a_batch_is_compared() {
        let replayed = |named: u64, digest: Option<Digest>| {
            let mut state = State::new(1);
            state.commit_next(&batch(1, Some(RaftIndex(3)), None)).unwrap();
            let check = check(&state, Some(RaftIndex(named)), digest.unwrap_or(state.digest()));
            state.commit_next(&batch(2, Some(RaftIndex(7)), Some(check))).map(drop)
        };
        for named in 3..7 {
            assert_eq!(replayed(named, None), Ok(()));
            let diverged = replayed(named, Some(Digest(1)));
            assert!(matches!(diverged, Err(ReplayError::Diverged { .. })), "entry {named}");
        }
        // Entries from before the state are not recorded, and an entry after it is unknown.
        assert_eq!([2, 7].map(|named| replayed(named, Some(Digest(1)))), [Ok(()), Ok(())]);
    }

    #[test]
    fn batch_that_does_not_follow_is_refused() {
        let mut state = State::new(1);
        assert_eq!(state.commit_next(&batch(1, None, None)).unwrap().len(), 1);
        let gap = state.commit_next(&batch(1, None, None)).unwrap_err();
        assert_eq!(gap, ReplayError::Gap { found: Index(1), expected: Index(2) });
    }
}
