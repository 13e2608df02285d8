//! The writing end of the event store. Adding records never waits. The apply path waits before it applies
//! an entry, while the files are far behind: dropping records would cost a replay of the log.

use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::pauses::running_timeout;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_log::{Index, IoError};
use etcd_projections::{Erasures, KeyTree, Position};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::pending::Pending;
use super::record::Record;
use super::recorder::Recorder;
use super::store::{EventStore, PushResult};
use crate::directory::disk_space::DiskSpace;

/// The interval at which the disk space is checked while records wait for it.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for the next block to be stored. A disk that is full or hangs delays writes only once.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Accepts records as they are applied. A task writes them to files, and writes the rest when the
/// writer is dropped.
#[derive(Debug)]
pub struct EventWriter {
    store: EventStore,
    wake: mpsc::Sender<()>,
    warning_limit: RateLimit,
}

impl EventWriter {
    /// Starts the task that writes records to files while the disk has free space.
    ///
    /// # Errors
    ///
    /// If zstd cannot be initialised.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn start(store: EventStore, disk: DiskSpace) -> Result<Self, IoError> {
        let (wake, mut wakes) = mpsc::channel(1);
        let mut recorder = Recorder::new(store.clone(), disk, Position::default())?;
        task::spawn(async move {
            let mut is_done = true;
            loop {
                let is_open = if is_done {
                    wakes.recv().await.is_some()
                } else {
                    // Retry on a timer: new records free no disk space, and it may become free without any.
                    let closed = async { while wakes.recv().await.is_some() {} };
                    timeout(SPACE_INTERVAL, closed).await.is_err()
                };
                if !is_open {
                    break;
                }
                (is_done, recorder) = blocking(move || (recorder.run(), recorder)).await;
            }
            blocking(move || recorder.finish()).await;
        });
        Ok(Self { store, wake, warning_limit: RateLimit::default() })
    }

    /// Adds records that follow `before`. Never waits: if the buffer is full, they are dropped,
    /// and the result is `false`.
    pub fn push(&self, before: Position, records: Vec<Record>) -> bool {
        let PushResult { is_accepted, has_block } = self.store.push(before, records);
        if has_block || !is_accepted {
            self.wake();
        }
        is_accepted
    }

    /// As [`EventStore::note_listings`].
    pub fn note_listings(&self, tree: &KeyTree) {
        self.store.note_listings(tree);
    }

    /// Waits until there is room for the records of another entry, unless the disk has stalled.
    pub async fn until_room(&self) {
        self.until(Pending::has_room).await;
    }

    /// Waits until the records up to a position are in files, unless the disk has stalled. A
    /// [flush](Self::flush) must have been requested.
    pub async fn until_stored(&self, position: Position) {
        self.until(|pending| pending.first() >= position).await;
    }

    async fn until(&self, is_reached: impl Fn(&Pending) -> bool) {
        loop {
            let progress = {
                let pending = self.store.pending();
                if is_reached(&pending) { None } else { pending.progress() }
            };
            let Some(mut progress) = progress else { return };
            if running_timeout(STALL_TIMEOUT, progress.changed()).await.is_err() {
                return self.store.pending().note_stalled();
            }
        }
    }

    /// Hides the values of these erasures, and requests that all records are written to files, where the
    /// values are removed.
    pub fn note_erasures(&self, erasures: &Erasures) {
        self.store.note_erasures(erasures);
        self.store.pending().request_flush();
        self.wake();
    }

    /// Logs that records were dropped.
    pub fn warn_dropped(&self) {
        if self.warning_limit.is_due() {
            tracing::warn!(
                "dropping events from the event store: the disk is too slow or nearly full; they will be restored from the log"
            );
        }
    }

    /// Moves to a position without records, after installing another machine's checkpoint.
    /// Discards the records since the last state check, because the replaced state may have been
    /// wrong.
    pub fn jump(&self, position: Position, checked: Option<Index>) {
        self.discard_unverified(checked);
        self.store.pending().jump(position);
        self.wake();
    }

    /// Discards the records since the last state check.
    pub fn discard_unverified(&self, checked: Option<Index>) {
        self.store.confirm(checked);
        self.store.discard_unverified();
        self.wake();
    }

    /// Requests that all records are written to files soon. `checked` is the last verified command.
    pub fn flush(&self, checked: Option<Index>) {
        self.store.confirm(checked);
        self.store.pending().request_flush();
        self.wake();
    }

    fn wake(&self) {
        // If the channel is full, the task will run once more anyway; if it is closed, the runtime
        // is ending.
        let _sent = self.wake.try_send(());
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;

    use super::*;
    use crate::events::Interest;
    use crate::events::fixtures::{CLUSTER, fixed_history, open, read_all, stored};

    #[tokio::test]
    async fn pushed_events_are_readable_before_they_are_in_files() {
        timeout::begin();
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(20);
        let store = open(dir.path(), &history);
        let writer = EventWriter::start(store.clone(), DiskSpace::default()).unwrap();
        let all = || read_all(store.after(Position::default(), Interest::All), 1000);
        let is_in_files = || store.pending().ranges().next().is_none();
        for (at, (before, records)) in history.iter().enumerate() {
            writer.push(*before, records.clone());
            assert_eq!(all(), (stored(&history[..=at]), None));
        }
        assert!(store.bytes() == 0 && !is_in_files(), "too few events for a block");
        writer.flush(None);
        while !is_in_files() {
            tokio::task::yield_now().await;
        }
        assert_eq!(all(), (stored(&history), None));
    }

    #[tokio::test(start_paused = true)]
    async fn events_stay_in_memory_until_the_disk_has_space() {
        timeout::begin();
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(20);
        let (store, disk) = (open(dir.path(), &history), DiskSpace::default());
        disk.set_free(0);
        let writer = EventWriter::start(store.clone(), disk.clone()).unwrap();
        for (before, records) in &history {
            writer.push(*before, records.clone());
        }
        writer.flush(None);
        tokio::time::sleep(10 * SPACE_INTERVAL).await;
        let all = || read_all(store.after(Position::default(), Interest::All), 1000);
        assert_eq!((store.bytes(), all()), (0, (stored(&history), None)));
        disk.set_free(u64::MAX);
        while store.pending().ranges().next().is_some() {
            tokio::time::sleep(SPACE_INTERVAL).await;
        }
        assert_eq!(all(), (stored(&history), None));
    }

    #[tokio::test(start_paused = true)]
    async fn full_disk_delays_applying_once() {
        timeout::begin();
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(100);
        let (store, disk) = (open(dir.path(), &history), DiskSpace::default());
        store.pending().set_limit(10_000);
        disk.set_free(0);
        let writer = EventWriter::start(store, disk).unwrap();
        let (begun, mut is_accepted) = (tokio::time::Instant::now(), true);
        for (before, records) in &history {
            writer.until_room().await;
            is_accepted &= writer.push(*before, records.clone());
        }
        assert_eq!((is_accepted, begun.elapsed()), (false, STALL_TIMEOUT));
    }

    #[tokio::test]
    async fn gap_is_readable_after_it_is_filled() {
        timeout::begin();
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(100);
        let store = open(dir.path(), &history);
        store.pending().set_limit(10_000);
        let writer = EventWriter::start(store.clone(), DiskSpace::default()).unwrap();
        for (before, records) in &history {
            writer.push(*before, records.clone());
        }
        let all = || read_all(store.after(Position::default(), Interest::All), 1000);
        assert!(all().1.is_some(), "the limit leaves a gap");
        while store.pending().ranges().next().is_some() {
            tokio::task::yield_now().await;
        }
        let mut filler = store.fill(Position::default(), DiskSpace::default()).unwrap();
        for (before, records) in &history {
            filler.push(*before, records.clone());
        }
        filler.finish();
        assert_eq!(all(), (stored(&history), None));
    }

    /// Records of a wrong state are in files and in memory.
    #[tokio::test]
    async fn unverified_events_are_discarded() {
        timeout::begin();
        let dir = tempfile::tempdir().unwrap();
        let history = fixed_history(20);
        let store = open(dir.path(), &history);
        let writer = EventWriter::start(store.clone(), DiskSpace::default()).unwrap();
        for (at, (before, records)) in history.iter().enumerate() {
            writer.push(*before, records.clone());
            if at == 9 {
                writer.flush(None);
                while store.pending().ranges().next().is_some() {
                    tokio::task::yield_now().await;
                }
            }
        }
        let checked = history[15].0.index;
        writer.jump(Position { index: Index(1000), ..Position::default() }, Some(checked));
        let upto = |store: &EventStore| store.ranges().last().map(|range| range.end.index);
        assert!(upto(&store).is_some() && upto(&store) <= Some(checked), "{:?}", upto(&store));
        drop(writer);
        while !dir.path().join("certain").exists() {
            tokio::task::yield_now().await;
        }

        // The next process starts from an unverified state. This is a second store of the same
        // directory.
        let (before, after) = (history[5].0, history[19].0);
        let open = |at| EventStore::open(dir.path(), CLUSTER, at).unwrap();
        let store = open(before);
        let writer = EventWriter::start(store.clone(), DiskSpace::default()).unwrap();
        for (before, records) in &history[5..] {
            writer.push(*before, records.clone());
        }
        writer.flush(None);
        while store.pending().ranges().next().is_some() {
            tokio::task::yield_now().await;
        }
        // The third process gets its state from another machine, without any check.
        let store = open(after);
        assert!(upto(&store) > Some(before.index));
        let writer = EventWriter::start(store.clone(), DiskSpace::default()).unwrap();
        writer.jump(Position { index: Index(1000), ..Position::default() }, None);
        assert!(upto(&store).unwrap_or_default() <= before.index, "{:?}", upto(&store));
    }
}
