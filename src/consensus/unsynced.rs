//! The entries that this leader has replicated before its own disk had them.
//!
//! ```text
//! batch ─┬─▶ this machine's disk ─────────────────┐
//!        └─▶ the others' disks ─▶ a majority ─────┴─▶ committed: applied, answered
//! ```
//!
//! A leader writes to its own disk while the followers write to theirs (Raft dissertation, section
//! 10.2.1). To openraft, the batch counts as written here at once. Everything that relies on that
//! has to wait until it is true, and takes a [`Synced`] value, which only these waits return:
//!
//! * applying, and with it every response and every read ([`Unsynced::to_apply`]);
//! * telling the followers what is committed ([`Unsynced::to_declare`]);
//! * acknowledging the entry later, as a follower ([`Unsynced::to_acknowledge`]).
//!
//! A vote needs no such wait: it is written after the batch.
//!
//! Applying waits for this disk alone, as a majority has the batch by then. These waits are
//! measured, because a leader whose disk delays all writes has to step down (`heartbeat`). The same
//! holds for the other writes of openraft: its core neither sends nor receives while it waits for
//! the disk.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{Done, LogId, RaftIndex};
use openraft::Entry;
use openraft::raft::AppendEntriesResponse;
use openraft::storage::LogFlushed;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::types::TypeConfig;
use crate::util::lock::lock;

/// Shorter waits for the disk do not count: the disks of other machines take as long at times.
const IGNORED_WAIT: Duration = Duration::from_millis(100);

/// How long past waits are kept.
const HISTORY: Duration = Duration::from_mins(1);

/// A value that relies on entries of this machine's log, once they are on its disk. Only
/// [`Unsynced`] makes one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Synced<T>(T);

impl<T> Deref for Synced<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The entries that are not on this machine's disk yet. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Unsynced {
    shared: Arc<Waits>,
}

#[derive(Debug, Default)]
struct Waits {
    entries: Mutex<VecDeque<RaftIndex>>,
    synced: Notify,
    delays: Mutex<Delays>,
}

/// The time that this machine has waited for its disk.
#[derive(Debug, Default)]
struct Delays {
    /// The start of the current wait to apply.
    since: Option<Instant>,
    /// The writes that openraft waits for, in order: a number, and when each began.
    writes: VecDeque<(u64, Instant)>,
    next: u64,
    /// Past waits that count: when each ended, and how long it was.
    past: VecDeque<(Instant, Duration)>,
}

impl Delays {
    /// Notes a wait that is over. Old ones are removed here too, because a follower never calls
    /// [`Unsynced::delay`].
    fn note(&mut self, delay: Duration) {
        self.past.retain(|(ended, _)| ended.elapsed() < HISTORY);
        if delay > IGNORED_WAIT {
            self.past.push_back((Instant::now(), delay));
        }
    }
}

impl Unsynced {
    /// Writes an entry of this leader, and reports it to openraft as synced at once, so that the
    /// followers get it meanwhile.
    pub(super) fn write_in_background(
        &self,
        entry: RaftIndex,
        callback: LogFlushed<TypeConfig>,
        write: impl FnOnce(Done),
    ) {
        self.begin(entry);
        let unsynced = self.clone();
        // An error means that the process is about to end, or that the log is being closed. Nothing
        // that waits for this entry may continue then.
        write(Box::new(move |result| {
            if result.is_ok() {
                unsynced.end();
            }
        }));
        callback.log_io_completed(Ok(()));
    }

    /// Waits until a committed entry may be applied.
    pub(super) async fn to_apply<'e>(
        &self,
        entry: &'e Entry<TypeConfig>,
    ) -> Synced<&'e Entry<TypeConfig>> {
        self.wait_to_apply(RaftIndex(entry.log_id.index)).await;
        Synced(entry)
    }

    /// Waits until the followers may learn that an entry is committed. Returns `None` after
    /// `timeout`: a slow disk must not delay the append that carries it.
    pub(super) async fn to_declare(
        &self,
        committed: Option<LogId>,
        timeout: Duration,
    ) -> Synced<Option<LogId>> {
        let Some(entry) = committed else { return Synced(None) };
        let synced = tokio::time::timeout(timeout, self.wait_for(entry.index)).await;
        Synced(synced.ok().map(|()| entry))
    }

    /// Waits until a leader may get openraft's response to an append: it acknowledges entries.
    pub(super) async fn to_acknowledge(
        &self,
        response: AppendEntriesResponse<u64>,
    ) -> Synced<AppendEntriesResponse<u64>> {
        // This one acknowledges nothing.
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.wait_for_all().await;
        }
        Synced(response)
    }

    /// Notes that an entry is being written.
    fn begin(&self, entry: RaftIndex) {
        lock(&self.shared.entries).push_back(entry);
    }

    /// Notes that the oldest of these entries is on disk: writes complete in order.
    fn end(&self) {
        lock(&self.shared.entries).pop_front();
        self.shared.synced.notify_waiters();
    }

    /// Waits until the entries up to this one are on disk.
    async fn wait_for(&self, entry: RaftIndex) {
        self.wait_until(|entries| entries.iter().all(|unsynced| *unsynced > entry)).await;
    }

    /// Waits until the entries up to this one are on disk, and measures the wait as one of
    /// applying.
    async fn wait_to_apply(&self, entry: RaftIndex) {
        if lock(&self.shared.entries).iter().all(|unsynced| *unsynced > entry) {
            return;
        }
        let since = Instant::now();
        lock(&self.shared.delays).since = Some(since);
        self.wait_for(entry).await;
        let mut delays = lock(&self.shared.delays);
        delays.since = None;
        delays.note(since.elapsed());
    }

    /// Notes that openraft waits for a write, until the guard is dropped.
    pub(crate) fn writing(&self) -> Writing {
        let mut delays = lock(&self.shared.delays);
        let number = delays.next;
        delays.next += 1;
        delays.writes.push_back((number, Instant::now()));
        Writing { unsynced: self.clone(), number }
    }

    /// Returns how long the current wait for the disk has lasted, and the sum of all waits within a
    /// recent period.
    pub(crate) fn delay(&self, period: Duration) -> (Duration, Duration) {
        let mut delays = lock(&self.shared.delays);
        delays.past.retain(|(ended, _)| ended.elapsed() < period);
        let oldest = delays.writes.front().map(|(_, since)| *since);
        let since = [oldest, delays.since].into_iter().flatten().min();
        let now = since.map(|since| since.elapsed()).unwrap_or_default();
        let past = delays.past.iter().map(|(_, delay)| *delay).sum::<Duration>();
        (now, now + past)
    }

    /// Waits until all entries are on disk.
    async fn wait_for_all(&self) {
        self.wait_until(VecDeque::is_empty).await;
    }

    async fn wait_until(&self, condition: impl Fn(&VecDeque<RaftIndex>) -> bool) {
        loop {
            if condition(&lock(&self.shared.entries)) {
                return;
            }
            let synced = self.shared.synced.notified();
            tokio::pin!(synced);
            // Notifications from here on are not missed.
            synced.as_mut().enable();
            if condition(&lock(&self.shared.entries)) {
                return;
            }
            synced.await;
        }
    }
}

/// A write that openraft waits for.
#[derive(Debug)]
pub(crate) struct Writing {
    unsynced: Unsynced,
    number: u64,
}

impl Drop for Writing {
    fn drop(&mut self) {
        let mut delays = lock(&self.unsynced.shared.delays);
        let at = delays.writes.iter().position(|(number, _)| *number == self.number);
        let since = at.and_then(|at| delays.writes.remove(at)).map(|(_, since)| since);
        // While applying waits, that wait covers this time.
        if let Some(since) = since.filter(|_| delays.since.is_none()) {
            delays.note(since.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::util::timeout;

    #[test]
    fn wait_ends_when_the_entries_are_on_disk() {
        let unsynced = Unsynced::default();
        assert!(unsynced.wait_for(RaftIndex(9)).now_or_never().is_some());
        unsynced.begin(RaftIndex(5));
        unsynced.begin(RaftIndex(6));
        // Entries before the first one are on disk.
        assert!(unsynced.wait_for(RaftIndex(4)).now_or_never().is_some());
        assert!(unsynced.wait_for(RaftIndex(5)).now_or_never().is_none());
        let mut waiting = Box::pin(unsynced.wait_for(RaftIndex(5)));
        assert!((&mut waiting).now_or_never().is_none());
        unsynced.end();
        assert!(waiting.now_or_never().is_some());
        assert!(unsynced.wait_for(RaftIndex(6)).now_or_never().is_none());
        assert!(unsynced.wait_for_all().now_or_never().is_none());
        unsynced.end();
        assert!(unsynced.wait_for_all().now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn waits_to_apply_are_counted() {
        timeout::begin();
        let (unsynced, period) = (Unsynced::default(), Duration::from_secs(10));
        let wait = async |millis| {
            unsynced.begin(RaftIndex(1));
            let waiting = unsynced.clone();
            let waiting = tokio::spawn(async move { waiting.wait_to_apply(RaftIndex(1)).await });
            tokio::time::sleep(Duration::from_millis(millis)).await;
            let (now, _) = unsynced.delay(period);
            assert_eq!(now.as_millis(), u128::from(millis), "it is waiting");
            unsynced.end();
            waiting.await.unwrap();
        };
        wait(50).await;
        assert_eq!(unsynced.delay(period), Default::default(), "short waits do not count");
        wait(3000).await;
        wait(2000).await;
        let (now, total) = unsynced.delay(period);
        assert_eq!((now.as_millis(), total.as_millis()), (0, 5000));
        tokio::time::sleep(Duration::from_secs(9)).await;
        assert_eq!(unsynced.delay(period).1.as_millis(), 2000, "the first one is too old");
    }

    #[tokio::test(start_paused = true)]
    async fn old_waits_are_removed_without_a_reader() {
        timeout::begin();
        let unsynced = Unsynced::default();
        for _ in 0..1000 {
            let writing = unsynced.writing();
            tokio::time::sleep(Duration::from_secs(1)).await;
            drop(writing);
        }
        assert!(lock(&unsynced.shared.delays).past.len() <= 60);
    }

    #[tokio::test(start_paused = true)]
    async fn writes_of_openraft_are_counted() {
        timeout::begin();
        let (unsynced, period) = (Unsynced::default(), Duration::from_secs(10));
        let (vote, append) = (unsynced.writing(), unsynced.writing());
        tokio::time::sleep(Duration::from_secs(2)).await;
        drop(vote);
        let (now, total) = unsynced.delay(period);
        assert_eq!((now.as_secs(), total.as_secs()), (2, 4), "the append is not complete");
        drop(append);
        assert_eq!(unsynced.delay(period).0, Duration::ZERO);
    }
}
