//! The entries that are not on this machine's disk yet, and the time that it waits for that disk.
//!
//! ```text
//! batch ─┬─▶ this machine's disk ──────────────────────────────┐
//!        └─▶ the others' disks ─▶ a majority has it: committed ─┴─▶ applied, answered
//! ```
//!
//! openraft applies a committed entry even if the local disk lacks it. After a crash, checkpoints and
//! the event store would then be ahead of the log. So applying takes a [`Synced`] value.
//!
//! The waits are measured, because a leader whose disk delays all writes has to step down (`leadership`).
//! Pauses of the process do not count.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::pauses::Pauses;
use etcd_log::RaftIndex;
use tokio::sync::watch;
use tokio::time::Instant;

/// Shorter waits for the disk do not count: the disks of other machines take as long at times.
const IGNORED_WAIT: Duration = Duration::from_millis(100);

/// The period over which waits are added up.
pub(in crate::consensus) const DELAY_PERIOD: Duration = Duration::from_secs(10);

/// A value that relies on entries of this machine's log, once they are on its disk. Only
/// [`Unsynced`] makes one.
#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct Synced<T>(T);

impl<T> Deref for Synced<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The entries that are not on this machine's disk yet. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct Unsynced {
    /// The appends in progress: the first entry of each, and when it began.
    appends: watch::Sender<VecDeque<(RaftIndex, Instant)>>,
    waits: Arc<Mutex<Waits>>,
    pub(in crate::consensus) pauses: Pauses,
}

#[derive(Debug, Default)]
struct Waits {
    /// The start of each current one.
    current: VecDeque<Instant>,
    /// Past ones that count: when each ended, and how long it was.
    past: VecDeque<(Instant, Duration)>,
    /// Whether a vote is being written.
    is_voting: bool,
    /// When the last vote was on disk, and how long that took, if it counts.
    slow_vote: Option<(Instant, Duration)>,
}

impl Unsynced {
    /// Notes that the entries from this one on are being written.
    pub(in crate::consensus) fn begin(&self, first: RaftIndex) {
        self.appends.send_modify(|appends| appends.push_back((first, Instant::now())));
    }

    /// Notes that the oldest append is on disk: writes complete in order.
    pub(in crate::consensus) fn end(&self) {
        self.appends.send_modify(|appends| _ = appends.pop_front());
    }

    /// Returns whether the entries of the log up to this one are on disk.
    pub(in crate::consensus) fn is_synced(&self, entry: RaftIndex) -> bool {
        self.appends.borrow().iter().all(|(first, _)| entry < *first)
    }

    /// Waits until the entries up to this one are on disk, on which a value relies.
    pub(in crate::consensus) async fn wait_for<T>(&self, entry: RaftIndex, value: T) -> Synced<T> {
        let mut appends = self.appends.subscribe();
        if !self.is_synced(entry) {
            // `self` holds the sender, so this only ends with the condition.
            self.measure(async {
                while appends.changed().await.is_ok() && !self.is_synced(entry) {}
            })
            .await;
        }
        Synced(value)
    }

    /// Waits for the disk, and counts that time. It must not be cancelled while the engine runs.
    pub(in crate::consensus) async fn measure<T>(&self, wait: impl Future<Output = T>) -> T {
        lock(&self.waits).current.push_back(Instant::now());
        let output = wait.await;
        let mut waits = lock(&self.waits);
        waits.past.retain(|(ended, _)| ended.elapsed() < DELAY_PERIOD);
        let took = waits.current.pop_front().map(|since| self.pauses.running_since(since));
        // The time in which waits overlap counts once.
        waits.current.make_contiguous().fill(Instant::now());
        waits.past.extend(took.filter(|it| *it > IGNORED_WAIT).map(|took| (Instant::now(), took)));
        output
    }

    /// Waits for the write of a vote, which [`Self::voting_until`] reports.
    pub(in crate::consensus) async fn vote<T>(&self, write: impl Future<Output = T>) -> T {
        let begun = Instant::now();
        lock(&self.waits).is_voting = true;
        let output = write.await;
        let mut waits = lock(&self.waits);
        waits.is_voting = false;
        waits.slow_vote =
            Some((Instant::now(), begun.elapsed())).filter(|(_, took)| *took > IGNORED_WAIT);
        output
    }

    /// Returns until when disks hold up an election: while this one writes a vote, and as long again, up
    /// to `max`, since another machine writes the next one.
    pub(in crate::consensus) fn voting_until(&self, max: Duration) -> Option<Instant> {
        let waits = lock(&self.waits);
        let after_last = waits.slow_vote.map(|(ended, took)| ended + took.min(max));
        waits.is_voting.then(Instant::now).or(after_last)
    }

    /// Returns for how long the disk has been busy with its current write.
    pub(in crate::consensus) fn stall(&self) -> Duration {
        let oldest = self.appends.borrow().front().map(|(_, since)| *since);
        let took = oldest.map_or(Duration::ZERO, |since| self.pauses.running_since(since));
        took.max(self.delay().0)
    }

    /// Returns how long the current wait has lasted, and the sum of all within [`DELAY_PERIOD`].
    pub(in crate::consensus) fn delay(&self) -> (Duration, Duration) {
        let waits = lock(&self.waits);
        let now =
            waits.current.front().map_or(Duration::ZERO, |since| self.pauses.running_since(*since));
        let recent = waits.past.iter().filter(|(ended, _)| ended.elapsed() < DELAY_PERIOD);
        (now, now + recent.map(|(_, took)| *took).sum::<Duration>())
    }

    /// Forgets the past waits.
    pub(in crate::consensus) fn forget_delay(&self) {
        lock(&self.waits).past.clear();
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use futures_util::FutureExt as _;
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn wait_ends_when_the_entries_are_on_disk() {
        let unsynced = Unsynced::default();
        let is_synced = |entry| unsynced.wait_for(RaftIndex(entry), ()).now_or_never().is_some();
        assert!(is_synced(9));
        unsynced.begin(RaftIndex(5));
        unsynced.begin(RaftIndex(7));
        assert_eq!([4, 5, 6, 7].map(is_synced), [true, false, false, false]);
        let mut waiting = Box::pin(unsynced.wait_for(RaftIndex(6), ()));
        assert!((&mut waiting).now_or_never().is_none());
        unsynced.end();
        assert!(waiting.now_or_never().is_some() && !is_synced(7));
        unsynced.end();
        assert!(is_synced(7));
    }

    #[tokio::test(start_paused = true)]
    async fn waits_to_apply_are_counted() {
        timeout::begin();
        let unsynced = Unsynced::default();
        let wait = async |millis| {
            unsynced.begin(RaftIndex(1));
            tokio::join!(unsynced.wait_for(RaftIndex(1), ()), async {
                sleep(Duration::from_millis(millis)).await;
                assert_eq!(unsynced.delay().0.as_millis(), u128::from(millis), "it is waiting");
                unsynced.end();
            })
        };
        wait(50).await;
        assert_eq!(unsynced.delay(), Default::default(), "short waits do not count");
        wait(3000).await;
        wait(2000).await;
        assert_eq!(unsynced.delay(), (Duration::ZERO, Duration::from_secs(5)));
        sleep(Duration::from_secs(9)).await;
        assert_eq!(unsynced.delay().1.as_millis(), 2000, "the first one is too old");
    }

    #[tokio::test(start_paused = true)]
    async fn pause_is_neither_a_stall_nor_a_delay() {
        timeout::begin();
        let unsynced = Unsynced::default();
        unsynced.pauses.note_running(Some(IGNORED_WAIT));
        unsynced.begin(RaftIndex(1));
        tokio::join!(unsynced.wait_for(RaftIndex(1), ()), async {
            sleep(Duration::from_secs(65)).await;
            assert_eq!(unsynced.stall(), IGNORED_WAIT);
            unsynced.end();
        });
        assert_eq!(unsynced.delay(), (Duration::ZERO, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn old_waits_are_removed_without_a_reader() {
        timeout::begin();
        let unsynced = Unsynced::default();
        for _ in 0..1000 {
            unsynced.measure(sleep(Duration::from_secs(1))).await;
        }
        assert_eq!(lock(&unsynced.waits).past.len(), 10);
    }

    /// All disks may be as slow, and another leader would be no better.
    #[tokio::test(start_paused = true)]
    async fn append_that_nothing_waits_for_is_a_stall_and_no_delay() {
        timeout::begin();
        let unsynced = Unsynced::default();
        unsynced.begin(RaftIndex(1));
        sleep(Duration::from_secs(2)).await;
        assert_eq!((unsynced.stall().as_secs(), unsynced.delay()), (2, Default::default()));
    }
}
