//! The full segments, and when they can be released.
//!
//! ```text
//! writer: segment 7 is full ─▶ full segments ◀─ server: entry 900 may be sealed
//!                                    │
//!            archiver: seals such entries once committed, and releases the segment
//!                                    │
//!            okaywal's thread ◀──────┘ waits for the release, then reuses the file
//! ```

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::segment::MAX_SPARE_WHILE_OPEN;
use crate::types::RaftIndex;

/// A segment that is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FullSegment {
    /// The number in its name, which is that of its first commit.
    pub(crate) first_commit: u64,
    /// The number of its last commit.
    pub(crate) last_commit: u64,
}

/// The entries that checkpoints contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Covered {
    /// The last entry in the newest checkpoint.
    pub(crate) newest: Option<RaftIndex>,
    /// The last entry that all of the latest checkpoints contain.
    pub(crate) all: Option<RaftIndex>,
}

/// The list of full segments. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct FullSegments {
    shared: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Debug, Default)]
struct State {
    full: VecDeque<FullSegment>,
    /// How many segments have become full.
    filled: u64,
    covered: Covered,
    /// The last entry that may be sealed without a checkpoint.
    allowed: Option<RaftIndex>,
    /// The last commit in a released segment.
    released: u64,
    /// The number of released segments that keep their space, if that is limited.
    max_spare: Option<usize>,
    /// Whether anything has changed since the archiver last checked.
    has_changed: bool,
    /// Whether the archiver must stop.
    stopped: bool,
    /// Whether no more segments are released. This is set after `stopped`, because okaywal's thread
    /// must run as long as the writer does.
    closed: bool,
    /// How often the archiver became idle.
    #[cfg(test)]
    rounds: u64,
}

impl FullSegments {
    /// Adds a full segment.
    pub(crate) fn push(&self, segment: FullSegment) {
        self.change(|state| {
            let before = state.full.back().map_or(state.released, |last| last.last_commit);
            assert!(before < segment.first_commit, "{segment:?} does not follow commit {before}");
            assert!(segment.first_commit <= segment.last_commit, "{segment:?} is empty");
            state.full.push_back(segment);
            state.filled += 1;
        });
    }

    /// Records which entries the checkpoints contain.
    pub(crate) fn cover(&self, covered: Covered) {
        self.change(|state| state.covered = covered);
    }

    /// Lets the entries up to one be sealed without a checkpoint.
    pub(crate) fn allow_sealing(&self, upto: RaftIndex) {
        self.change(|state| state.allowed = Some(upto));
    }

    /// Returns the last entry that may be sealed once it is committed.
    pub(crate) fn sealable(&self) -> Option<RaftIndex> {
        let state = self.lock();
        state.covered.newest.max(state.allowed)
    }

    /// Limits the number of released segments that keep their space.
    pub(crate) fn limit_spare(&self, count: usize) {
        self.lock().max_spare = Some(count);
    }

    /// Returns that number.
    pub(crate) fn max_spare(&self) -> usize {
        self.lock().max_spare.unwrap_or(usize::MAX).clamp(2, MAX_SPARE_WHILE_OPEN)
    }

    /// Returns the full segments, oldest first.
    pub(crate) fn all(&self) -> Vec<FullSegment> {
        self.lock().full.iter().copied().collect()
    }

    /// Returns which entries the checkpoints contain.
    pub(crate) fn covered(&self) -> Covered {
        self.lock().covered
    }

    /// Releases the segments up to this one for reuse.
    pub(crate) fn release(&self, segment: FullSegment) {
        self.change(|state| {
            state.released = state.released.max(segment.last_commit);
            state.full.retain(|full| full.last_commit > segment.last_commit);
        });
    }

    /// Returns the last commit in a released segment.
    pub(crate) fn released(&self) -> u64 {
        self.lock().released
    }

    /// Blocks until the segment that ends with this commit is released. Returns false if the log is
    /// closed instead.
    pub(crate) fn wait_until_released(&self, last_commit: u64) -> bool {
        let (_, changed) = &*self.shared;
        let waits = |state: &mut State| state.released < last_commit && !state.closed;
        let state = changed.wait_while(self.lock(), waits);
        state.unwrap_or_else(PoisonError::into_inner).released >= last_commit
    }

    /// Returns how many segments have become full.
    pub(crate) fn filled(&self) -> u64 {
        self.lock().filled
    }

    /// Blocks while the archiver has sealed two segments for each that has become full since [`Self::filled`] returned
    /// `filled_before`, at most for `timeout`. So the full segments become fewer at any rate of writes.
    pub(crate) fn pause_while_ahead(&self, filled_before: u64, sealed: u64, timeout: Duration) {
        let (_, changed) = &*self.shared;
        let waits =
            |state: &mut State| sealed >= 2 * (state.filled - filled_before) && !state.stopped;
        drop(changed.wait_timeout_while(self.lock(), timeout, waits));
    }

    /// Blocks until something changes, at most for `timeout`.
    pub(crate) fn wait_for_change(&self, timeout: Duration) {
        let (_, changed) = &*self.shared;
        let waits = |state: &mut State| !state.has_changed && !state.stopped;
        #[cfg(test)]
        {
            self.lock().rounds += 1;
        }
        let waited = changed.wait_timeout_while(self.lock(), timeout, waits);
        waited.unwrap_or_else(PoisonError::into_inner).0.has_changed = false;
    }

    /// Returns how often the archiver became idle.
    #[cfg(test)]
    pub(crate) fn rounds(&self) -> u64 {
        self.lock().rounds
    }

    /// Stops the archiver.
    pub(crate) fn stop(&self) {
        self.change(|state| state.stopped = true);
    }

    /// Returns whether the archiver must stop.
    pub(crate) fn is_stopped(&self) -> bool {
        self.lock().stopped
    }

    /// Ends all waiting, because the log is closed.
    pub(crate) fn close(&self) {
        self.change(|state| (state.stopped, state.closed) = (true, true));
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        state.has_changed = true;
        drop(state);
        self.shared.1.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    /// Pauses after three sealed segments, on another thread. The receiver gets a message when that ends.
    fn pause(segments: &FullSegments) -> mpsc::Receiver<()> {
        let (sender, ended) = mpsc::channel();
        let segments = segments.clone();
        thread::spawn(move || {
            segments.pause_while_ahead(0, 3, Duration::from_hours(1));
            sender.send(())
        });
        ended
    }

    #[test]
    fn pause_of_sealing_ends_once_the_log_catches_up() {
        let segments = FullSegments::default();
        segments.push(FullSegment { first_commit: 1, last_commit: 1 });
        let ended = pause(&segments);
        assert!(ended.recv_timeout(Duration::from_millis(50)).is_err(), "it is still ahead");
        segments.push(FullSegment { first_commit: 2, last_commit: 2 });
        assert_eq!(ended.recv_timeout(Duration::from_mins(1)), Ok(()));
    }

    #[test]
    fn pause_of_sealing_does_not_delay_a_stop() {
        let segments = FullSegments::default();
        let ended = pause(&segments);
        segments.stop();
        assert_eq!(ended.recv_timeout(Duration::from_mins(1)), Ok(()));
    }
}
