//! The checkpoint writer: a task that writes one checkpoint at a time beside the apply path.
//!
//! A failed write is logged and not retried: checkpoints are a cache, and the next one follows.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd_base::memory::{Hold, Memory};
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::if_found;
use etcd_base::util::task;
use etcd_log::{Batch, IoError, LogStorage, RaftIndex};
use etcd_projections::{Position, State};
use tokio::sync::mpsc;

use super::file::RING_BYTES;
use super::pace::{LoggedBytes, Pace};
use super::schedule::{CheckpointDistance, Schedule};
use super::{Checkpoint, CheckpointError, CheckpointFile, CheckpointStore};
use crate::directory::log_stream::LogSource;
use crate::directory::machine_storage::MachineStorage;
use crate::events::EventWriter;

/// A larger state does not wait for the writer. It would keep the values that are overwritten meanwhile,
/// as the one being written does, and the data limit leaves memory for only one of them.
const MAX_WAITING_BYTES: u64 = 8 << 20;

/// A handle to the writer's task, which ends when the handle is dropped.
pub struct CheckpointWriter {
    queue: mpsc::Sender<(Checkpoint, Hold, Pace)>,
    /// Counts what a checkpoint keeps of the state; `None` if nothing else needs memory.
    memory: Option<Memory>,
    /// How many checkpoints wait, or are being written.
    held: Arc<AtomicU64>,
    store: CheckpointStore,
    /// The size of the last checkpoint; zero if there is none.
    last_bytes: Arc<AtomicU64>,
    schedule: Schedule,
    logged: LoggedBytes,
    /// Whether the checkpoint that is being written keeps the next one waiting, or too much log on the disk.
    is_late: Arc<AtomicBool>,
    /// The first applied entry after the last checkpoint.
    first_uncovered: Option<RaftIndex>,
    log: LogSource,
    allow_sealing: Box<dyn Fn(RaftIndex) + Send + Sync>,
    events: Option<Arc<EventWriter>>,
}

impl CheckpointWriter {
    /// Starts the writer's task, which calls `written` after each checkpoint, with the time that it took.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn start<L: LogStorage>(
        stored: MachineStorage<L>,
        distance: CheckpointDistance,
        events: Option<Arc<EventWriter>>,
        written: impl Fn(&Checkpoint<Position>, &CheckpointFile, Duration) + Send + 'static,
    ) -> Self {
        let (queue, mut waiting) = mpsc::channel::<(Checkpoint, Hold, Pace)>(1);
        let last_bytes = Arc::new(AtomicU64::new(newest_bytes(&stored)));
        let (bytes, log) = (Arc::clone(&last_bytes), stored.log.clone());
        let held = Arc::<AtomicU64>::default();
        let writer = Self {
            queue,
            memory: None,
            held: Arc::clone(&held),
            store: stored.checkpoints.clone().with_disk(stored.disk.clone()),
            last_bytes,
            schedule: Schedule::new(distance),
            logged: LoggedBytes::default(),
            is_late: Arc::default(),
            first_uncovered: None,
            log: LogSource::new(log.clone()),
            allow_sealing: Box::new(move |upto| log.allow_sealing(upto)),
            events: events.clone(),
        };
        task::spawn(async move {
            while let Some((checkpoint, _hold, pace)) = waiting.recv().await {
                if let Some(events) = &events {
                    // A start from this checkpoint does not record earlier events again.
                    events.until_stored(checkpoint.state.position()).await;
                }
                let (stored, described) =
                    (stored.clone(), checkpoint.with(checkpoint.state.position()));
                let begun = Instant::now();
                match blocking(move || write(&stored, checkpoint, pace)).await {
                    Ok(None) | Err(CheckpointError::Outdated) => {}
                    Ok(Some((file, length))) => {
                        written(&described, &file, begun.elapsed());
                        bytes.store(length, Ordering::Relaxed);
                        tracing::debug!("wrote a checkpoint at index {}", file.index);
                    }
                    Err(error) => {
                        tracing::warn!("cannot write a checkpoint: {}", ErrorChain(&error));
                    }
                }
                held.fetch_sub(1, Ordering::Relaxed);
            }
        });
        writer
    }

    /// Counts the values that are overwritten while a checkpoint is written as memory of the machine.
    #[must_use]
    pub fn using(self, memory: Memory) -> Self {
        Self { memory: Some(memory), ..self }
    }

    /// Returns the distance between checkpoints.
    pub fn distance(&self) -> CheckpointDistance {
        self.schedule.distance()
    }

    /// Counts an applied batch, which has taken so many numbers of events.
    pub fn add(&mut self, entry: RaftIndex, batch: &Batch, events: u64) {
        self.first_uncovered.get_or_insert(entry);
        self.schedule.add(batch, events);
        self.logged.fetch_add(batch.size() as u64, Ordering::Relaxed);
    }

    /// Notes that a checkpoint contains all applied entries, and has this state.
    pub fn note_covered(&mut self, state: &State) {
        self.first_uncovered = None;
        self.schedule.reset(state.quotas().total());
        self.is_late.store(false, Ordering::Relaxed);
    }

    /// Starts to write a checkpoint of the state after an entry, or lets the log be sealed, if that is due.
    pub fn start_due(
        &mut self,
        applied: RaftIndex,
        state: &State,
        checkpoint: impl FnOnce() -> Checkpoint,
    ) {
        self.schedule.max_bytes = self.store.max_distance();
        let is_due = self.schedule.is_due(state.quotas().total())
            || self.schedule.is_replay_long(state.footprint())
            || self.is_replay_damaged();
        self.is_late.store(is_due || self.schedule.strains_disk(), Ordering::Relaxed);
        if is_due
            && self.store.disk().has_space_for_checkpoint(self.space_needed(state))
            && self.offer(checkpoint)
        {
            self.note_covered(state);
        } else if self.schedule.take_sealing() {
            (self.allow_sealing)(applied);
        } else {
            return;
        }
        if let Some(events) = &self.events {
            events.flush(state.checked().map(|checked| checked.index));
        }
    }

    /// Returns whether the next start would need a sealed file that is damaged.
    fn is_replay_damaged(&self) -> bool {
        self.schedule.has_sealed() && self.first_uncovered < Some(self.log.intact_since().0)
    }

    /// Returns the disk space that a checkpoint probably needs: that of the last, unless the state has shrunk.
    fn space_needed(&self, state: &State) -> u64 {
        self.last_bytes.load(Ordering::Relaxed).clamp(1, max_checkpoint_bytes(state))
    }

    /// Returns a function that tells whether a checkpoint of a state has to be completed without pauses.
    fn must_hurry(&self, state: &State) -> impl Fn() -> bool + Send + use<> {
        let is_late = Arc::clone(&self.is_late);
        let store = self.store.clone();
        let space_needed = self.space_needed(state);
        let memory = self.memory.clone();
        move || {
            is_late.load(Ordering::Relaxed)
                || store.is_awaited()
                || !store.disk().has_space_besides_reserve(space_needed)
                || memory.as_ref().is_some_and(Memory::is_short)
        }
    }

    /// Passes a checkpoint to the writer. Returns `false` without waiting if the writer is busy.
    fn offer(&self, checkpoint: impl FnOnce() -> Checkpoint) -> bool {
        match self.queue.try_reserve() {
            Ok(permit) => {
                let (checkpoint, is_busy) = (checkpoint(), self.held.load(Ordering::Relaxed) > 0);
                if is_busy && checkpoint.state.footprint() > MAX_WAITING_BYTES {
                    return false;
                }
                self.held.fetch_add(1, Ordering::Relaxed);
                let hold =
                    self.memory.as_ref().map(|it| it.hold_for_checkpoint(checkpoint.state.tree()));
                let pace =
                    Pace::beside(Arc::clone(&self.logged), self.must_hurry(&checkpoint.state));
                permit.send((checkpoint, hold.unwrap_or_default(), pace));
                true
            }
            Err(_) => false,
        }
    }
}

impl fmt::Debug for CheckpointWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckpointWriter").field("schedule", &self.schedule).finish_non_exhaustive()
    }
}

/// Returns the size that a checkpoint of a state has at most.
pub fn max_checkpoint_bytes(state: &State) -> u64 {
    /// What the header, and each stored response, takes besides its texts.
    const RECORD_BYTES: usize = 256;

    let ring = state.ring().size().min(RING_BYTES);
    let requests = state.requests();
    let records = requests.size() + (requests.len() + 1) * RECORD_BYTES;
    state.footprint() + state.staged().total_bytes() + (ring + records) as u64
}

/// Returns the size of the newest existing checkpoint.
fn newest_bytes<L>(stored: &MachineStorage<L>) -> u64 {
    let newest = stored.checkpoints.list().ok().and_then(|files| files.into_iter().next_back());
    let length = newest.and_then(|file| std::fs::metadata(file.path).ok());
    length.map_or(0, |metadata| metadata.len())
}

/// Returns the file and its size; `None` if the log now continues
/// after a checkpoint from another machine.
fn write(
    stored: &MachineStorage<impl LogStorage>,
    checkpoint: Checkpoint,
    pace: Pace,
) -> Result<Option<(CheckpointFile, u64)>, CheckpointError> {
    let file = stored.checkpoints.write_owned(checkpoint, pace)?;
    if !super::leads_into(&file, stored.log.first()) {
        return Ok(None);
    }
    let metadata =
        if_found(std::fs::metadata(&file.path)).map_err(IoError::at("read", &file.path))?;
    Ok(metadata.map(|metadata| (file, metadata.len())))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;
    use std::time::Duration;

    use etcd_base::util::timeout;
    use etcd_log::{Command, Index, KeyPath, LogId, LogTime, MemoryLog, Write};
    use tempfile::TempDir;

    use super::*;
    use crate::directory::disk_space::{DiskSpace, Reserve};

    #[tokio::test]
    async fn checkpoint_is_not_written_into_the_reserve() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let disk = DiskSpace::watch(dir.path().to_owned(), Reserve { free: u64::MAX, ballast: 0 });
        let checkpoints = CheckpointStore::new(dir.path().to_owned(), 10).with_disk(disk);
        let written = checkpoints.write(&Checkpoint::empty(State::new(10)));
        let error = ErrorChain(&written.unwrap_err()).to_string();
        assert!(error.contains("reserved for the log"), "{error}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "no temporary file is left");
    }

    const RESERVE: u64 = 1 << 20;
    static VOLUME: AtomicU64 = AtomicU64::new(0);
    static LEAST_FREE: AtomicU64 = AtomicU64::new(u64::MAX);

    /// Measures a volume of the size `VOLUME` that has only this directory.
    fn measure(dir: &Path) -> io::Result<(u64, u64)> {
        let mut used = 0;
        for file in std::fs::read_dir(dir)? {
            used += file?.metadata()?.len();
        }
        let volume = VOLUME.load(Ordering::Relaxed);
        let free = volume.saturating_sub(used);
        LEAST_FREE.fetch_min(free, Ordering::Relaxed);
        Ok((free, volume))
    }

    #[tokio::test]
    async fn checkpoint_that_does_not_fit_ends_before_writes_are_refused() {
        timeout::begin();
        let mut random = vec![0; 8 << 20];
        getrandom::fill(&mut random).unwrap();
        let value: String = random.iter().map(|byte| char::from(byte & 0x7f)).collect();
        let set = Command::Set { key: KeyPath::root().child("a"), value: value.into(), ttl: None };
        let mut state = State::new(10);
        state.commit(&Batch::new(LogTime(1), vec![set]));

        // The space ends before the first sync, or after the second.
        for space in [1 << 20, 5 << 20] {
            VOLUME.store(RESERVE + space, Ordering::Relaxed);
            let dir = TempDir::new().unwrap();
            let reserve = Reserve { free: RESERVE, ballast: 0 };
            let disk = DiskSpace::watch_with(dir.path().to_owned(), reserve, measure);
            let checkpoints = CheckpointStore::new(dir.path().to_owned(), 10).with_disk(disk);
            let pace = Pace::beside(LoggedBytes::default(), || true);

            let written = checkpoints.write_owned(Checkpoint::empty(state.clone()), pace);
            let error = ErrorChain(&written.unwrap_err()).to_string();
            assert!(error.contains("reserved for the log"), "{error}");
            assert!(LEAST_FREE.load(Ordering::Relaxed) >= RESERVE, "with {space} bytes");
        }
    }

    #[tokio::test]
    async fn space_is_estimated_from_an_existing_checkpoint() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let checkpoints = CheckpointStore::new(dir.path().to_owned(), 10);
        let stored =
            MachineStorage { log: MemoryLog::new(), checkpoints, disk: DiskSpace::default() };
        let start = || {
            CheckpointWriter::start(
                stored.clone(),
                CheckpointDistance::Fixed(1),
                None,
                |_, _, _| {},
            )
        };
        assert_eq!(start().space_needed(&State::new(10)), 1);
        let file = stored.checkpoints.write(&Checkpoint::empty(State::new(10))).unwrap();
        let length = std::fs::metadata(file.path).unwrap().len();
        assert_eq!(start().space_needed(&State::new(10)), length);
    }

    /// Begins a checkpoint that takes long, and logs this much meanwhile. Returns whether it then has to hurry.
    fn hurries_after(logged_bytes: usize, max_distance: u64, free_bytes: u64) -> bool {
        let dir = TempDir::new().unwrap();
        let checkpoints = CheckpointStore::new(dir.path().to_owned(), 10);
        checkpoints.set_max_distance(max_distance);
        let disk = DiskSpace::simulated(100);
        disk.set_free(free_bytes);
        let stored = MachineStorage { log: MemoryLog::new(), checkpoints, disk };
        let mut writer =
            CheckpointWriter::start(stored, CheckpointDistance::Fixed(8000), None, |_, _, _| {});
        let set = |bytes: usize| {
            let key = KeyPath::root().child("a");
            let value = "v".repeat(bytes).into();
            Batch::new(LogTime(1), vec![Command::Set { key, value, ttl: None }])
        };
        let mut state = State::new(10);
        state.commit(&set(9 << 20));
        let must_hurry = writer.must_hurry(&state);

        // The writer's task does not run before this test yields.
        for (entry, bytes) in [(1, 8000), (2, logged_bytes)] {
            writer.add(RaftIndex(entry), &set(bytes), 1);
            writer.start_due(RaftIndex(entry), &state, || Checkpoint::empty(state.clone()));
        }
        must_hurry()
    }

    #[tokio::test]
    async fn checkpoint_hurries_for_the_next_one_and_for_the_disk() {
        timeout::begin();
        let ample = 1 << 40;
        assert!(!hurries_after(4000, ample, ample));
        assert!(hurries_after(8000, ample, ample), "the next one is due");
        assert!(hurries_after(4000, 16_000, ample), "the log is long for this disk");
        assert!(hurries_after(0, ample, 100), "only the reserve is free");
    }

    #[test]
    fn checkpoint_overtaken_by_a_received_one_is_not_reported() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let checkpoints = CheckpointStore::new(dir.path().to_owned(), 10);
        let stored =
            MachineStorage { log: MemoryLog::new(), checkpoints, disk: DiskSpace::default() };
        let upto = LogId { index: RaftIndex(9), ..LogId::default() };
        let install = Write::Install { upto, index: Index(9) };
        stored.log.write_and_wait(install, Duration::from_secs(10)).unwrap();
        assert_eq!(
            write(&stored, Checkpoint::empty(State::new(10)), Pace::default()).unwrap(),
            None
        );
    }
}
