//! Replays of a recorded log as outcomes.

use etcd_log::{IndexedBatch, Recording};

use super::outcome::{Outcome, Projection};
use crate::keys::watch_ring::WatchRing;
use crate::model::position::Position;
use crate::replay::ReplayError;
use crate::state::State;

/// Applies a recorded log to a projection, starting at the position of the projection. Returns the
/// final state. Verifies the checks and the end marker.
///
/// # Errors
///
/// If the log is inconsistent, or does not reach the position of the projection.
#[deprecated(note = "use `feed`")]
pub fn replay(
    recording: &Recording,
    projection: &mut impl Projection,
) -> Result<State, ReplayError> {
    let mut resuming = Resuming::at(projection.position());
    let state = replay_with(recording, |outcome| {
        if resuming.is_new(outcome) {
            projection.fold(outcome);
        }
    })?;
    resuming.finish()?;
    Ok(state)
}

/// Replays a log like [`replay`], and passes every outcome to a closure.
///
/// # Errors
///
/// If the log is inconsistent.
#[deprecated(note = "use `feed`")]
pub fn replay_with(
    recording: &Recording,
    mut fold: impl FnMut(&Outcome),
) -> Result<State, ReplayError> {
    let mut state = State::new(WatchRing::DEFAULT_CAPACITY);
    for batch in &recording.batches {
        let index = state.position().index.next();
        let next = IndexedBatch { index, entry: None, batch: batch.clone().into() };
        state.replay(&next)?.iter().for_each(&mut fold);
    }
    recording.end.map_or(Ok(()), |end| state.compare_end(&end))?;
    Ok(state)
}

/// A filter for the outcomes that are new to a projection which has processed a part of the log.
#[derive(Clone, Copy, Debug)]
#[deprecated(note = "use `feed`")]
pub struct Resuming {
    position: Position,
    has_passed: bool,
}

impl Resuming {
    /// Creates a filter for the outcomes after a position. After the default position, all are new.
    pub fn at(position: Position) -> Self {
        Self { position, has_passed: position == Position::default() }
    }

    /// Returns whether the next outcome of the log is new. Must be called for each outcome, in
    /// order.
    pub fn is_new(&mut self, outcome: &Outcome) -> bool {
        let is_new = self.has_passed;
        // Each outcome has a distinct position, so the comparison is true exactly once.
        self.has_passed |= outcome.position == self.position;
        is_new
    }

    /// Checks at the end of the log that it reached the position.
    ///
    /// # Errors
    ///
    /// If the log has not reached the position.
    pub fn finish(self) -> Result<(), ReplayError> {
        let index = self.position.index;
        if self.has_passed { Ok(()) } else { Err(ReplayError::NotPassed { index }) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_log::{
        Batch, Check, Command, Digest, End, Index, IndexedBatch, KeyPath, LogTime, RaftIndex, Ttl,
    };

    use super::*;

    /// Counts outcomes.
    #[derive(Clone, Debug, Default, PartialEq)]
    struct Count(Position, u64);

    impl Projection for Count {
        fn position(&self) -> Position {
            self.0
        }

        fn fold(&mut self, outcome: &Outcome) {
            self.0.follow(outcome);
            self.1 += 1;
        }
    }

    fn recording(batches: u64) -> Recording {
        let key = KeyPath::clean("/a").unwrap();
        let set = Command::Set { key, value: "b".into(), ttl: Ttl::new(1) };
        let batch = |second| Batch::new(LogTime(0).plus_seconds(2 * second), vec![set.clone()]);
        let batches: Vec<_> = (0..batches).map(batch).collect();
        let last = Index(batches.len() as u64);
        Recording { batches, last, end: None }
    }

    /// The end marker for a recording.
    fn end(recording: &Recording) -> End {
        let state = replay_with(recording, |_| {}).unwrap();
        let Position { index, time, .. } = state.position();
        End { index, time, digest: Some(state.digest()) }
    }

    #[test]
    fn projection_resumes_at_its_position() {
        let whole = recording(6);
        let mut count = Count::default();
        let state = replay(&whole, &mut count).unwrap();
        // Six sets, and five expiries between them.
        assert_eq!(count, Count(state.position(), 11));
        for first in 0..=6 {
            let mut resumed = Count::default();
            replay(&recording(first), &mut resumed).unwrap();
            replay(&whole, &mut resumed).unwrap();
            assert_eq!(resumed, count, "behind {first}");
        }
        let refused = replay(&recording(5), &mut count).unwrap_err();
        assert_eq!(refused, ReplayError::NotPassed { index: Index(6) });
    }

    #[test]
    fn checks_and_end_marker_are_verified() {
        let mut log = recording(3);
        let end = end(&log);
        log.end = Some(end);
        replay_with(&log, |_| {}).unwrap();
        log.end = Some(End { digest: Some(Digest(1)), ..end });
        let other = replay_with(&log, |_| {}).unwrap_err();
        assert!(matches!(other, ReplayError::OtherEnd { index: Index(3), .. }), "{other}");
        let time = log.batches[0].time;
        log.end = Some(End { time, ..end });
        let other = replay_with(&log, |_| {}).unwrap_err();
        assert!(matches!(other, ReplayError::OtherTime { .. }), "{other}");
        let (at, digest) = (State::new(1).position(), Digest(1));
        let (entry, index, event, time) = (None, at.index, at.event, at.time);
        log.batches[0].check = Some(Check { entry, index, event, time, digest });
        let diverged = replay_with(&log, |_| {}).unwrap_err();
        assert!(matches!(diverged, ReplayError::Diverged { index: Index(1), .. }), "{diverged}");
    }

    /// A leader's first check names its own blank entry, which a stream of batches does not
    /// include.
    #[test]
    fn check_that_names_an_entry_without_a_batch_is_compared() {
        let batches = recording(2).batches;
        let replayed = |named: u64, digest: Option<Digest>| {
            let mut state = State::new(1);
            let next = |index, entry, batch: &Batch| {
                let (entry, batch) = (Some(RaftIndex(entry)), Arc::new(batch.clone()));
                IndexedBatch { index: Index(index), entry, batch }
            };
            state.replay(&next(1, 3, &batches[0])).unwrap();
            let Position { index, event, time } = state.position();
            let (entry, digest) = (Some(RaftIndex(named)), digest.unwrap_or(state.digest()));
            let check = Some(Check { entry, index, event, time, digest });
            state.replay(&next(2, 7, &Batch { check, ..batches[1].clone() })).map(drop)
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
        let batch = Arc::new(recording(1).batches.remove(0));
        let next = |index| {
            let (index, batch) = (Index(index), Arc::clone(&batch));
            IndexedBatch { index, entry: None, batch }
        };
        let mut state = State::new(1);
        assert_eq!(state.replay(&next(1)).unwrap().len(), 1);
        let gap = state.replay(&next(1)).unwrap_err();
        assert_eq!(gap, ReplayError::Gap { found: Index(1), expected: Index(2) });
    }
}
