//! What a simulated machine keeps across its restarts: its identity, its files and its clock, and the
//! faults that change them.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_base::util::clock::Clock;
use etcd_log::{ClusterId, KeyPath, LogFormat, LogTime, NodeId, RaftIndex};
use etcd_projections::{CheckpointItem, KeyRevisions, State, TreeEntry};
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};
use tempfile::TempDir;
use tokio::time::Instant;

use super::client::KEYS;
use super::config::Config;
use super::dice::Dice;
use super::log::Disk;

/// The port of a machine before it first moves.
const PORT: u16 = 7001;

/// The start of every simulation, since 1970.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_373_500_000);

/// Everything a machine has on disk, and its clock.
#[derive(Debug)]
pub(crate) struct MachineStorage {
    pub(crate) config: Arc<Config>,
    pub(crate) identity: Mutex<Option<Identity>>,
    /// The id that the cluster has given it, if it was added before its start.
    pub(crate) added_as: Mutex<Option<NodeId>>,
    pub(crate) disk: Arc<Mutex<Disk>>,
    pub(crate) checkpoints: TempDir,
    /// How far its clock is ahead from the start.
    ahead: Duration,
    /// The seconds that a fault adds to that.
    jumped: Arc<AtomicI64>,
    /// For how long its computer was suspended.
    suspended: Arc<Mutex<Duration>>,
    /// The port at which it listens.
    port: AtomicU16,
    /// The event store. It is never synced, because it is a cache.
    pub(crate) events: TempDir,
    /// The directory of the clock file.
    pub(crate) clock: TempDir,
    /// Whether it reads only the log format of the last release.
    is_old: AtomicBool,
}

/// The identity of a machine, once it is in a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) founder: bool,
    pub(crate) node: NodeId,
}

impl MachineStorage {
    /// Creates the storage of a machine that was never started, with a clock this far ahead.
    pub(crate) fn new(ahead: Duration, config: &Arc<Config>) -> Self {
        Self {
            config: Arc::clone(config),
            identity: Mutex::default(),
            added_as: Mutex::default(),
            disk: Arc::new(Mutex::new(Disk::new(config))),
            checkpoints: memory_dir(),
            ahead,
            jumped: Arc::default(),
            suspended: Arc::default(),
            port: AtomicU16::new(PORT),
            events: memory_dir(),
            clock: memory_dir(),
            is_old: AtomicBool::new(false),
        }
    }

    /// Sets whether the machine runs an old version from its next start on.
    pub(crate) fn set_old(&self, is_old: bool) {
        self.is_old.store(is_old, Ordering::Relaxed);
    }

    /// The newest format of the log that the machine reads.
    pub(crate) fn reads(&self) -> LogFormat {
        let is_old = self.is_old.load(Ordering::Relaxed);
        if is_old { LogFormat::OLDEST_WRITTEN } else { LogFormat::NEWEST }
    }

    pub(crate) fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap()
    }

    /// The address of the machine from its next start on.
    pub(crate) fn address(&self, name: &str) -> String {
        format!("{name}:{}", self.port.load(Ordering::Relaxed))
    }

    /// Changes the address of the machine from its next start on.
    pub(crate) fn move_away(&self) {
        self.port.fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the address of the storage that it replaces.
    pub(crate) fn take_port_of(&self, replaced: &Self) {
        self.port.store(replaced.port.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Creates empty storage with the same clock.
    pub(crate) fn empty(&self) -> Self {
        Self::new(self.ahead, &self.config)
    }

    /// Sets how many seconds a fault puts the clock ahead, or behind if negative.
    pub(crate) fn jump(&self, seconds: i64) {
        self.jumped.store(seconds, Ordering::Relaxed);
    }

    /// Lets time pass for its wall clock and its uptime, but not for its timers.
    pub(crate) fn suspend(&self, time: Duration) {
        *self.suspended.lock().unwrap() += time;
    }

    /// Copies the storage; `None` for the real log, whose files may be incomplete at any time.
    pub(crate) fn copy(&self) -> Option<Self> {
        let copy = Self {
            identity: Mutex::new(*self.identity.lock().unwrap()),
            disk: Arc::new(Mutex::new(self.disk().copy(&self.config)?)),
            jumped: Arc::clone(&self.jumped),
            port: AtomicU16::new(self.port.load(Ordering::Relaxed)),
            ..self.empty()
        };
        for file in std::fs::read_dir(self.checkpoints.path()).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), copy.checkpoints.path().join(file.file_name())).unwrap();
        }
        Some(copy)
    }

    pub(crate) fn checkpoint_store(&self) -> CheckpointStore {
        CheckpointStore::new(self.checkpoints.path().to_owned(), self.config.ring)
    }

    pub(crate) fn has_checkpoint(&self) -> bool {
        self.newest_checkpoint().is_some()
    }

    /// The last entry in the newest checkpoint.
    pub(crate) fn newest_checkpoint(&self) -> Option<RaftIndex> {
        self.checkpoint_store().newest(|_| true).unwrap().map(|(_, file)| file.raft_index)
    }

    /// Removes a key from the newest checkpoint, as a memory error would. Returns the key, if there
    /// was one.
    pub(crate) fn lose_key(&self, dice: &Dice) -> Option<KeyPath> {
        let store = self.checkpoint_store();
        let (checkpoint, _) = store.newest(|_| true).unwrap()?;
        let Checkpoint { applied, membership, state } = checkpoint;
        let keys = KEYS.map(|key| KeyPath::clean(key).unwrap());
        let is_there =
            |key: &KeyPath| matches!(state.tree().entry(key), Some(TreeEntry::File { .. }));
        let there: Vec<_> = keys.into_iter().filter(is_there).collect();
        let lost = (!there.is_empty()).then(|| dice.pick(&there).clone())?;
        // The revisions are lost too, so that the next write diverges.
        let pieces = state.checkpoint_items().filter_map(|item| match item {
            CheckpointItem::File { key, .. } if key == lost => None,
            CheckpointItem::File { key, value, deadline, .. } => {
                let revisions = KeyRevisions::default();
                Some(CheckpointItem::File { key, value, deadline, revisions })
            }
            CheckpointItem::Revision(_) => None,
            other => Some(other),
        });
        let mut summary = state.snapshot_header();
        summary.nodes -= 1;
        let state = State::from_checkpoint(&summary, pieces, self.config.ring).unwrap();
        store.write(&Checkpoint { applied, membership, state }).unwrap();
        Some(lost)
    }

    /// Cuts a file of the event store short, or flips a bit in it.
    pub(crate) fn damage_events(&self, dice: &Dice) {
        let paths = std::fs::read_dir(self.events.path()).unwrap().map(|it| it.unwrap().path());
        let mut files: Vec<_> = paths.filter(|path| path.is_file()).collect();
        files.sort();
        let Some(file) = files.get(dice.below(files.len().max(1))) else { return };
        let mut bytes = std::fs::read(file).unwrap();
        let at = dice.below(bytes.len().max(1));
        match bytes.get_mut(at) {
            Some(byte) if dice.one_in(2) => *byte ^= 1,
            _ => bytes.truncate(at),
        }
        std::fs::write(file, bytes).unwrap();
    }

    pub(crate) fn clock(&self, elapsed: Duration) -> Clock {
        let started = Instant::now();
        let at_start = EPOCH + elapsed + self.ahead;
        let jumped = Arc::clone(&self.jumped);
        let suspended = Arc::clone(&self.suspended);
        let uptime = move || started.elapsed() + *suspended.lock().unwrap();
        let passed = uptime.clone();
        let wall = Clock::new(move || {
            let now = at_start + passed();
            let jumped = jumped.load(Ordering::Relaxed);
            let by = Duration::from_secs(jumped.unsigned_abs());
            let now = if jumped < 0 { now.saturating_sub(by) } else { now + by };
            LogTime(u64::try_from(now.as_nanos()).expect("the simulated time fits into 64 bits"))
        });
        wall.with_uptime(uptime)
    }
}

/// Creates a directory in memory if possible. The simulation decides what a crash loses, so a real
/// sync would only take time.
pub(crate) fn memory_dir() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap()
}
