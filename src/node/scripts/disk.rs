//! The log of a scripted machine: in memory, with a disk that can hang, and a history that can be
//! truncated.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{
    Done, Entry, Index, LogError, LogId, LogState, LogStorage, MemoryLog, RaftIndex, Write,
};
use futures_util::FutureExt as _;

use crate::util::lock::lock;

/// A log in memory, which survives a restart of its machine. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    memory: MemoryLog,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The callbacks of writes that are not durable yet, while the disk hangs.
    waiting: Option<Vec<Done>>,
    /// The first entry that is kept as history.
    first: RaftIndex,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("first", &self.first).finish_non_exhaustive()
    }
}

impl Disk {
    /// Makes a log with these entries.
    pub(super) fn with(entries: Vec<Arc<Entry>>) -> Self {
        let disk = Self { memory: MemoryLog::new(), state: Arc::default() };
        disk.memory.write(Write::Append(entries), Box::new(drop));
        disk
    }

    /// Makes the disk hang: no write becomes durable.
    pub(super) fn pause(&self) {
        lock(&self.state).waiting.get_or_insert_default();
    }

    /// Completes all writes since then.
    pub(super) fn resume(&self) {
        let waiting = lock(&self.state).waiting.take();
        for done in waiting.into_iter().flatten() {
            sync(done);
        }
    }

    /// Drops the history before an entry.
    pub(super) fn keep_from(&self, first: RaftIndex) {
        lock(&self.state).first = first;
    }

    /// Returns the available entries from one on.
    pub(super) fn since(&self, first: RaftIndex) -> Vec<Arc<Entry>> {
        let first = first.max(LogStorage::first(&self.memory));
        self.memory.entries(first..RaftIndex(u64::MAX), usize::MAX).unwrap()
    }
}

/// Completes a write. That takes a microsecond: openraft would wait for its timer after two at one instant.
fn sync(done: Done) {
    let _yielded = tokio::time::advance(Duration::from_micros(1)).now_or_never();
    done(Ok(()));
}

impl LogStorage for Disk {
    fn state(&self) -> LogState {
        let first = LogStorage::first(self);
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
        let first = LogStorage::first(self);
        if range.start < first {
            return Err(LogError::NoLongerKept { wanted: range.start, first });
        }
        self.memory.entries(range, max_bytes)
    }

    fn write(&self, write: Write, done: Done) {
        self.memory.write(write, Box::new(drop));
        if let Some(waiting) = &mut lock(&self.state).waiting {
            return waiting.push(done);
        }
        sync(done);
    }

    fn first(&self) -> RaftIndex {
        let first = lock(&self.state).first;
        // After a received checkpoint, the history before it is missing.
        self.memory.state().missing.map_or(first, |missing| first.max(missing.index.next()))
    }

    fn note_checkpoints(&self, newest: Option<RaftIndex>, all: Option<RaftIndex>) {
        self.memory.note_checkpoints(newest, all);
    }

    fn note_committed(&self, upto: LogId) {
        self.memory.note_committed(upto);
    }
}
