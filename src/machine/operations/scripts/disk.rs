//! The disk of a scripted machine, in memory. Its syncs can hang, its history can be truncated, and
//! unsynced writes are lost when the process is killed.

use std::iter::from_fn;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{
    Done, Entry, Index, LogError, LogId, LogState, LogStorage, MemoryLog, RaftIndex, Write,
};
use futures_util::FutureExt as _;
use tokio::sync::{mpsc, watch};
use tokio::time::{advance, sleep};

/// A disk. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Disk {
    contents: Arc<Mutex<Contents>>,
    /// While the disk hangs, the number of writes after which it does.
    hangs_after: watch::Sender<Option<usize>>,
}

#[derive(Default)]
struct Contents {
    /// Whether the log does not hear of further commits.
    misses_commits: bool,
    /// How many writes the last copy of the disk has.
    copied: usize,
    /// The writes, each with the last entry that was known to be committed at that time.
    written: Vec<(Write, Option<LogId>)>,
    committed: Option<LogId>,
    synced: usize,
    /// How many times the machine was killed. Writes of earlier processes are ignored.
    kills: u32,
    /// The first entry that is kept as history.
    first: RaftIndex,
    /// The first entry that the script has not shown yet.
    unshown: RaftIndex,
}

impl Contents {
    fn replay(&self) -> MemoryLog {
        let memory = MemoryLog::new();
        for (write, committed) in &self.written {
            memory.write(write.clone(), Box::new(drop));
            if let Some(upto) = committed {
                memory.note_committed(*upto);
            }
        }
        memory
    }
}

impl Disk {
    /// Makes a disk whose log has this entry.
    pub(super) fn with(entry: Entry) -> Self {
        let written = vec![(Write::Append(vec![Arc::new(entry)]), None)];
        let contents = Contents { written, synced: 1, ..Contents::default() };
        Self { contents: Arc::new(Mutex::new(contents)), ..Self::default() }
    }

    pub(super) fn hang(&self) {
        self.hangs_after.send_replace(Some(0));
    }

    /// Completes the writes so far, and hangs again.
    pub(super) fn step(&self) {
        self.hangs_after.send_replace(Some(lock(&self.contents).written.len()));
    }

    pub(super) fn wake(&self) {
        self.hangs_after.send_replace(None);
    }

    /// Drops the history before an entry.
    pub(super) fn keep_from(&self, first: RaftIndex) {
        lock(&self.contents).first = first;
    }

    /// Prolongs the moment in which openraft has declared a commit to the followers, and not to the log.
    pub(super) fn miss_commits(&self) {
        lock(&self.contents).misses_commits = true;
    }

    pub(super) fn copy(&self) {
        let contents = &mut *lock(&self.contents);
        contents.copied = contents.synced;
    }

    /// Puts the last copy back, while no process runs.
    pub(super) fn set_back(&self) {
        let copied = lock(&self.contents).copied;
        lock(&self.contents).synced = copied;
        self.kill();
    }

    /// Loses the unsynced writes.
    pub(super) fn kill(&self) {
        let contents = &mut *lock(&self.contents);
        contents.kills += 1;
        contents.written.truncate(contents.synced);
        contents.committed = contents.written.last().and_then(|(_, committed)| *committed);
    }

    /// Returns the entries after those of the last call.
    pub(super) fn new_entries(&self) -> Vec<Arc<Entry>> {
        let mut contents = lock(&self.contents);
        let memory = contents.replay();
        let first = contents.unshown.max(LogStorage::first(&memory));
        let entries = memory.entries(first..RaftIndex(u64::MAX), usize::MAX).unwrap();
        contents.unshown = entries.last().map_or(first, |last| last.id.index.next());
        entries
    }

    /// Opens the log for a new process.
    pub(super) fn open(&self, sync_time: Duration) -> ScriptLog {
        let contents = lock(&self.contents);
        let (unsynced, callbacks) = mpsc::unbounded_channel();
        let memory = contents.replay();
        let log = ScriptLog { memory, disk: self.clone(), kills: contents.kills, unsynced };
        tokio::spawn(log.clone().sync(callbacks, sync_time));
        log
    }
}

/// The log of a machine while its process runs.
#[derive(Clone)]
pub(super) struct ScriptLog {
    memory: MemoryLog,
    disk: Disk,
    kills: u32,
    unsynced: mpsc::UnboundedSender<Done>,
}

impl ScriptLog {
    /// Syncs everything written before the sync began, and then acknowledges it.
    async fn sync(self, mut callbacks: mpsc::UnboundedReceiver<Done>, time: Duration) {
        let mut hangs_after = self.disk.hangs_after.subscribe();
        while let Some(first) = callbacks.recv().await {
            let mut waiting = vec![first];
            waiting.extend(from_fn(|| callbacks.try_recv().ok()));
            let written = lock(&self.disk.contents).written.len();
            if !time.is_zero() {
                sleep(time).await;
            }
            hangs_after.wait_for(|max| max.is_none_or(|max| written <= max)).await.unwrap();
            if !self.unless_killed(|contents| contents.synced = written) {
                return;
            }
            if time.is_zero() {
                // openraft would wait for its timer after two syncs at one instant.
                let _yielded = advance(Duration::from_micros(1)).now_or_never();
            }
            for done in waiting {
                done(Ok(()));
            }
        }
    }

    /// Changes the disk if this process still runs, and returns whether it does.
    fn unless_killed(&self, change: impl FnOnce(&mut Contents)) -> bool {
        let mut contents = lock(&self.disk.contents);
        let runs = contents.kills == self.kills;
        if runs {
            change(&mut contents);
        }
        runs
    }
}

impl LogStorage for ScriptLog {
    fn state(&self) -> LogState {
        let first = self.first();
        let state = self.memory.state();
        let Ok(before) = self.memory.entries(RaftIndex(0)..first, usize::MAX) else {
            return state;
        };
        let before = Index(before.iter().map(|entry| entry.commands()).sum());
        LogState { oldest: (first, before), ..state }
    }

    fn entries(
        &self,
        range: Range<RaftIndex>,
        max_bytes: usize,
    ) -> Result<Vec<Arc<Entry>>, LogError> {
        let first = self.first();
        if range.start < first {
            return Err(LogError::NoLongerKept { wanted: range.start, first });
        }
        self.memory.entries(range, max_bytes)
    }

    fn write(&self, write: Write, done: Done) {
        self.memory.write(write.clone(), Box::new(drop));
        self.unless_killed(|contents| contents.written.push((write, contents.committed)));
        // The receiver is gone after a kill.
        let _sent = self.unsynced.send(done);
    }

    fn first(&self) -> RaftIndex {
        let first = lock(&self.disk.contents).first;
        // After a received checkpoint, the history before it is missing.
        self.memory.state().missing.map_or(first, |missing| first.max(missing.index.next()))
    }

    fn note_checkpoints(&self, newest: Option<RaftIndex>, all: Option<RaftIndex>) {
        self.memory.note_checkpoints(newest, all);
    }

    fn note_committed(&self, upto: LogId) {
        if lock(&self.disk.contents).misses_commits {
            return;
        }
        self.memory.note_committed(upto);
        self.unless_killed(|contents| contents.committed = Some(upto));
    }
}
