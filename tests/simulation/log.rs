//! A log on a disk that loses unsynced writes in a crash: `MemoryLog`, or the real one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use etcd_log::{
    BackfillError, Done, Entry, Fetched, Index, LogError, LogFile, LogId, LogState, LogStorage,
    MemoryLog, NodeId, RaftIndex, Redact, Wal, Write,
};
use etcd_machine::upkeep::FillHistory;
use etcd_storage::directory::disk_space::DiskSpace;
use tokio::sync::Notify;

use super::config::Config;
use super::dice::Dice;
use super::real_log::RealDisk;

/// The contents of a machine's disk, across crashes: all writes in order, and how many of them are
/// synced.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fault of its own")]
pub(crate) struct Disk {
    written: Vec<Write>,
    synced: usize,
    /// History from before an installed checkpoint, fetched from another machine.
    archive: BTreeMap<RaftIndex, Arc<Entry>>,
    /// What erasures have left of written entries.
    redacted: BTreeMap<RaftIndex, Arc<Entry>>,
    pub(crate) space: DiskSpace,
    /// When it was last seen full.
    pub(crate) was_full: Option<Duration>,
    /// What every sync takes in addition.
    pub(crate) latency: Duration,
    /// The longest sync.
    pub(crate) slowest: Duration,
    /// Whether syncs hang.
    pub(crate) hangs: bool,
    /// Whether its files are gone, so that no write is acknowledged.
    pub(crate) has_vanished: bool,
    /// Whether missing history is not fetched yet, as if there were very much of it.
    pub(crate) holds_backfill: bool,
    /// The disk under the real log, if that is used. All other contents are then empty.
    pub(crate) real: Option<RealDisk>,
    /// The log in memory of the last process.
    opened: Option<MemoryLog>,
    /// If it is a copy, the number of writes that it began with.
    copied: Option<usize>,
    /// Whether all machines with some part of the history may be lost.
    may_lose_history: bool,
}

impl Disk {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            written: Vec::new(),
            synced: 0,
            archive: BTreeMap::new(),
            redacted: BTreeMap::new(),
            space: DiskSpace::simulated(1 << 20),
            latency: Duration::from_micros(100),
            slowest: config.max_sync,
            was_full: None,
            hangs: false,
            has_vanished: false,
            holds_backfill: false,
            real: config.segment_bytes.map(RealDisk::new),
            opened: None,
            copied: None,
            may_lose_history: config.has_copies,
        }
    }

    /// Fills an empty disk with writes that were made elsewhere.
    pub(crate) fn fill(&mut self, written: Vec<Write>) {
        self.synced = written.len();
        self.copied = Some(written.len());
        self.written = written;
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.copied.is_some()
    }

    /// Whether it is a copy on which no machine has voted or appended.
    pub(crate) fn is_untouched_copy(&self) -> bool {
        self.copied == Some(self.written.len())
    }

    /// The log in memory of the last process.
    pub(crate) fn opened(&self) -> Option<MemoryLog> {
        self.opened.clone()
    }

    /// The last entry that Raft no longer sends to a follower.
    pub(crate) fn purged(&self) -> Option<RaftIndex> {
        let state = match &self.real {
            Some(real) => real.reader()?.state(),
            None => self.opened.as_ref()?.state(),
        };
        state.purged.map(|id| id.index)
    }

    /// Whether a crash could lose a write of the log in memory.
    pub(crate) fn is_writing(&self) -> bool {
        self.synced < self.written.len()
    }

    /// Whether a crash could lose this entry of it.
    pub(crate) fn may_lose(&self, id: LogId) -> bool {
        self.written[self.synced..].iter().any(
            |write| matches!(write, Write::Append(entries) if entries.iter().any(|it| it.id == id)),
        )
    }

    /// Simulates a power failure: synced writes stay, and a random part of the unsynced ones.
    pub(crate) fn lose_tail(&mut self, dice: &Dice) {
        if let Some(real) = &mut self.real {
            return real.crash(dice);
        }
        let unsynced = self.written.len() - self.synced;
        let kept = self.synced + dice.below(unsynced + 1);
        self.written.truncate(kept);
        self.synced = kept;
    }
}

/// The log of a machine while its process runs.
#[derive(Clone)]
pub(crate) struct SimLog {
    store: Store,
    disk: Arc<Mutex<Disk>>,
    waiting: Arc<(Mutex<VecDeque<Done>>, Notify)>,
}

/// The log that holds the entries.
#[derive(Clone)]
enum Store {
    Memory(MemoryLog),
    Real(Box<Wal>),
}

impl SimLog {
    /// Opens the contents of the disk and starts the task that syncs.
    pub(crate) fn open(disk: &Arc<Mutex<Disk>>, node: NodeId, dice: &Dice) -> Self {
        let store = disk.lock().unwrap().open(node);
        let log = Self { store, disk: Arc::clone(disk), waiting: Arc::default() };
        tokio::spawn(log.clone().sync(dice.clone()));
        log
    }

    /// The last entry that Raft need not read from the log, if the machine starts from this
    /// checkpoint.
    pub(crate) fn starts_after(&self, applied: Option<LogId>) -> Option<LogId> {
        match &self.store {
            // The real log seals nothing while history is missing.
            Store::Memory(memory) if memory.state().missing.is_some() => {
                applied.min(memory.state().purged)
            }
            Store::Memory(_) => applied,
            Store::Real(wal) => {
                let reader = wal.reader();
                applied.min(reader.last_archived().max(reader.state().purged))
            }
        }
    }

    /// Returns a writer for the history from before an installed checkpoint, if some is missing.
    pub(crate) fn filler(&self) -> Option<Box<dyn FillHistory>> {
        if self.disk.lock().unwrap().holds_backfill {
            return None;
        }
        match &self.store {
            Store::Memory(memory) => Some(Box::new(SimFiller::new(self, memory)?)),
            Store::Real(wal) => Some(Box::new(wal.backfill()?)),
        }
    }

    /// Syncs everything written before the sync began, and then acknowledges it.
    async fn sync(self, dice: Dice) {
        loop {
            let (waiting, notify) = &*self.waiting;
            let (callbacks, written) = {
                let disk = self.disk.lock().unwrap();
                (std::mem::take(&mut *waiting.lock().unwrap()), disk.written.len())
            };
            if callbacks.is_empty() {
                notify.notified().await;
                continue;
            }
            let Disk { latency, slowest, .. } = *self.disk.lock().unwrap();
            let max = u64::try_from(slowest.as_millis()).unwrap();
            tokio::time::sleep(dice.millis(0, max) + latency).await;
            while self.is_hanging() || self.vanished_file().is_some() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            self.disk.lock().unwrap().synced = written;
            for done in callbacks {
                done(Ok(()));
            }
            if let Some(real) = &self.disk.lock().unwrap().real {
                real.mark_acknowledged();
            }
        }
    }
}

impl Disk {
    /// Opens the contents of the disk.
    fn open(&mut self, node: NodeId) -> Store {
        if let Some(real) = &mut self.real {
            return Store::Real(Box::new(real.open(node)));
        }
        let memory = MemoryLog::new();
        for write in &self.written {
            memory.write(write.clone(), Box::new(drop));
        }
        self.opened = Some(memory.clone());
        Store::Memory(memory)
    }

    fn after_erasures(&self, entries: Vec<Arc<Entry>>) -> Vec<Arc<Entry>> {
        entries
            .into_iter()
            .map(|entry| self.redacted.get(&entry.id.index).cloned().unwrap_or(entry))
            .collect()
    }

    /// Copies the contents; `None` for the real log.
    pub(crate) fn copy(&self, config: &Config) -> Option<Self> {
        if self.real.is_some() {
            return None;
        }
        let (archive, redacted) = (self.archive.clone(), self.redacted.clone());
        let mut copy = Self { archive, redacted, ..Self::new(config) };
        copy.fill(self.written.clone());
        Some(copy)
    }

    /// Returns the entries from the first one on; `None` while history from before a checkpoint is
    /// missing.
    pub(crate) fn history(&self) -> Option<Vec<Arc<Entry>>> {
        if let Some(real) = &self.real {
            return real.history();
        }
        let memory = MemoryLog::new();
        for write in &self.written {
            memory.write(write.clone(), Box::new(drop));
        }
        let first = LogStorage::first(&memory);
        let rest = memory.entries(first..RaftIndex(u64::MAX), usize::MAX).ok()?;
        let entries = self.archive.values().cloned().chain(self.after_erasures(rest));
        memory.state().missing.is_none().then(|| entries.collect())
    }
}

impl LogStorage for SimLog {
    fn is_hanging(&self) -> bool {
        self.disk.lock().unwrap().hangs
    }

    fn vanished_file(&self) -> Option<PathBuf> {
        self.disk.lock().unwrap().has_vanished.then(|| PathBuf::from("wal"))
    }

    fn state(&self) -> LogState {
        let state = match &self.store {
            Store::Memory(memory) => memory.state(),
            Store::Real(wal) => return wal.state(),
        };
        let oldest = if self.first() == RaftIndex(0) { Default::default() } else { state.oldest };
        LogState { oldest, ..state }
    }

    fn entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Entry>>, LogError> {
        let memory = match &self.store {
            Store::Memory(memory) => memory,
            Store::Real(wal) => return wal.entries(range, max_bytes),
        };
        let first = LogStorage::first(memory);
        if range.start >= first || memory.state().missing.is_some() {
            return Ok(self.disk.lock().unwrap().after_erasures(memory.entries(range, max_bytes)?));
        }
        let archive = &self.disk.lock().unwrap().archive;
        Ok(archive.range(range).map(|(_, entry)| Arc::clone(entry)).take(64).collect())
    }

    fn write(&self, write: Write, done: Done) {
        let done = match &self.store {
            Store::Memory(memory) => {
                memory.write(write.clone(), Box::new(drop));
                let mut disk = self.disk.lock().unwrap();
                if let Write::Install { .. } = write {
                    disk.archive.clear();
                }
                disk.written.push(write);
                done
            }
            Store::Real(wal) => {
                let (sender, written) = mpsc::channel();
                wal.write(write, Box::new(move |result| drop(sender.send(result))));
                Box::new(move |_| done(written.recv().unwrap_or(Err(LogError::Closed))))
            }
        };
        self.waiting.0.lock().unwrap().push_back(done);
        self.waiting.1.notify_one();
    }

    fn first(&self) -> RaftIndex {
        match &self.store {
            Store::Memory(memory) if memory.state().missing.is_some() => LogStorage::first(memory),
            Store::Memory(_) => RaftIndex(0),
            Store::Real(wal) => wal.first(),
        }
    }

    fn files(&self) -> Vec<LogFile> {
        match &self.store {
            Store::Memory(memory) => memory.files(),
            Store::Real(wal) => wal.files(),
        }
    }

    fn prepend(&self, before: Index, entries: Fetched<'_>) -> Result<(), LogError> {
        match &self.store {
            Store::Memory(memory) => memory.prepend(before, entries),
            Store::Real(wal) => wal.prepend(before, entries),
        }
    }

    fn note_checkpoints(&self, newest: Option<RaftIndex>, all: Option<RaftIndex>) {
        match &self.store {
            // The log in memory is never trimmed.
            Store::Memory(_) => {}
            Store::Real(wal) => wal.note_checkpoints(newest, all),
        }
    }

    fn rewrite_last(
        &self,
        range: Range<RaftIndex>,
        redact: Redact<'_>,
    ) -> Result<RaftIndex, LogError> {
        if let Store::Real(wal) = &self.store {
            let first = wal.rewrite_last(range, redact)?;
            // The eraser records this in files that no crash sets back, so a crash must come later.
            if let Some(real) = &self.disk.lock().unwrap().real {
                real.mark_acknowledged();
            }
            return Ok(first);
        }
        let (disk, mut before) = (&mut *self.disk.lock().unwrap(), Index(0));
        for entry in disk.history().ok_or(LogError::NotRewritable("a part of it is missing"))? {
            let index = entry.id.index;
            if let Some(redacted) = range.contains(&index).then(|| redact(&entry, before)).flatten()
            {
                let place = if disk.archive.contains_key(&index) {
                    &mut disk.archive
                } else {
                    &mut disk.redacted
                };
                place.insert(index, Arc::new(redacted));
            }
            before.0 += entry.commands();
        }
        Ok(range.start)
    }

    fn note_committed(&self, upto: LogId) {
        match &self.store {
            Store::Memory(memory) => memory.note_committed(upto),
            Store::Real(wal) => wal.note_committed(upto),
        }
    }
}

/// Backfills the history from before an installed checkpoint.
struct SimFiller {
    log: SimLog,
    memory: MemoryLog,
    next: RaftIndex,
    upto: LogId,
}

impl SimFiller {
    /// Returns `None` if nothing is missing.
    fn new(log: &SimLog, memory: &MemoryLog) -> Option<Self> {
        let upto = memory.state().missing?;
        let next = log.disk.lock().unwrap().archive.keys().next_back().map(|last| last.next());
        let next = next.unwrap_or_default();
        if next > upto.index {
            log.write(Write::Backfill { upto }, Box::new(drop));
            return None;
        }
        Some(Self { log: log.clone(), memory: memory.clone(), next, upto })
    }
}

impl FillHistory for SimFiller {
    fn missing_range(&self) -> (RaftIndex, RaftIndex) {
        (self.next, self.upto.index)
    }

    fn skip_to(&mut self, next: RaftIndex, _before: Index) -> Result<(), BackfillError> {
        assert!(next <= self.next, "the simulated log deletes no history");
        Ok(())
    }

    fn push(&mut self, entry: Vec<u8>) -> Result<bool, BackfillError> {
        let entry = Entry::decode(&entry).map_err(BackfillError::Foreign)?;
        assert_eq!(entry.id.index, self.next, "entries arrive in order");
        if self.memory.state().missing != Some(self.upto) {
            return Err(BackfillError::Overtaken);
        }
        self.log.disk.lock().unwrap().archive.insert(self.next, Arc::new(entry));
        self.next = self.next.next();
        let is_last = self.next > self.upto.index;
        if is_last {
            self.log.write(Write::Backfill { upto: self.upto }, Box::new(drop));
        }
        Ok(is_last)
    }

    fn give_up(&mut self) -> Result<(), BackfillError> {
        let mut disk = self.log.disk.lock().unwrap();
        assert!(disk.may_lose_history, "the simulated log deletes no history");
        disk.holds_backfill = true;
        Ok(())
    }
}
