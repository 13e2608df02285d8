//! A state with its event store, for tests that decide when blocks are written, indexed and deleted.
#![allow(dead_code, reason = "some of it is only for the tests of this crate")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::PathBuf;

use etcd_log::{
    Batch, Command, Index, KeyPath, LogFormat, LogTime, NodeId, PutLease, Txn, TxnStep,
};
use etcd_projections::{Position, State};
use tempfile::TempDir;

use super::fixtures::{CLUSTER, History, open, recorder};
use super::recorder::Recorder;
use super::{EventStore, Record};
use crate::directory::disk_space::DiskSpace;

/// A state and its store.
pub struct TestStore {
    dir: TempDir,
    pub store: EventStore,
    pub state: State,
    /// All records so far.
    pub history: History,
    recorder: Recorder,
    file_bytes: u64,
    /// The oldest position before the last restart. Expired files count as kept again until the next flush,
    /// but the log has deleted their commands.
    retained: Position,
}

impl TestStore {
    /// Creates a cluster, whose files are closed at a size.
    pub fn new(file_bytes: u64) -> Self {
        let dir = TempDir::new().unwrap();
        let store = open(dir.path(), &[]);
        let mut recorder = recorder(&store);
        recorder.close_at(file_bytes);
        let (state, history) = (State::new(1), Vec::new());
        let retained = Position::default();
        let mut this = Self { dir, store, state, history, recorder, file_bytes, retained };
        this.apply(vec![Command::Sync { cluster: CLUSTER, format: LogFormat::NEWEST }]);
        this
    }

    /// Applies a batch, a quarter of a second after the last one, and writes the full blocks.
    pub fn apply(&mut self, commands: Vec<Command>) {
        let before = self.state.position();
        let batch = Batch::new(LogTime(before.time.0 + 250_000_000), commands);
        let commits = self.state.commit(&batch);
        let records = Record::of_batch(&commits, &batch, NodeId(1), &self.state);
        assert!(self.store.push(before, records.clone()).is_accepted);
        self.history.push((before, records));
        self.recorder.run();
    }

    /// Writes all pending records, and deletes the history before a command.
    pub fn flush(&mut self, oldest: Index) {
        self.store.remove_before(oldest);
        self.store.pending().request_flush();
        self.recorder.run();
    }

    /// Does all background work, with this many blocks in a new run.
    pub fn keep_up(&self, blocks: usize) {
        let disk = DiskSpace::default();
        self.store.compact_expired(&disk, &|| false).unwrap();
        while self.store.index_by(blocks, &disk, &|| false).unwrap() {}
    }

    /// Restarts like a machine that was killed, and applies its last batches again: at least `replayed`.
    pub fn restart(&mut self, replayed: usize) {
        self.retained = self.oldest();
        let written = self.store.pending().first();
        let first = self.history.partition_point(|(before, _)| *before < written);
        let again = &self.history[first.min(self.history.len().saturating_sub(replayed))..];
        let at = again.first().map_or(self.state.position(), |(before, _)| *before);
        self.store = EventStore::open(self.dir.path(), CLUSTER, at).unwrap();
        self.recorder = recorder(&self.store);
        self.recorder.close_at(self.file_bytes);
        for (before, records) in again {
            assert!(self.store.push(*before, records.clone()).is_accepted);
        }
    }

    /// Restarts with an earlier state, whatever the files contain after it.
    pub fn restart_with(&mut self, state: State) {
        self.history.retain(|(before, _)| *before < state.position());
        self.state = state;
        self.restart(0);
    }

    /// Returns the position from which all records are stored.
    pub fn oldest(&self) -> Position {
        let stored = self.store.ranges().pop().map_or(self.state.position(), |range| range.start);
        stored.max(self.retained)
    }

    /// Returns the files with an extension, sorted by name.
    pub fn files(&self, extension: &str) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut paths: Vec<_> =
            paths.filter(|path| path.extension().is_some_and(|it| it == extension)).collect();
        paths.sort();
        paths
    }

    /// Returns the size of the directory.
    pub fn disk_bytes(&self) -> usize {
        let entries = fs::read_dir(self.dir.path()).unwrap();
        let bytes: u64 = entries.map(|entry| entry.unwrap().metadata().unwrap().len()).sum();
        usize::try_from(bytes).unwrap()
    }

    /// Empties the cache, and runs some reads. Returns how many blocks and nodes of the index they have
    /// read.
    pub fn cost_of(&self, read: impl FnOnce()) -> (usize, usize) {
        self.store.cache.evict_unused();
        self.store.cache.evict_unused();
        let used = || (self.store.cache.misses(), self.store.index_usage().1);
        let before = used();
        read();
        (used().0 - before.0, used().1 - before.1)
    }
}

/// Returns the step that sets a key without a lease.
pub fn put_step(key: &str, value: &str) -> TxnStep {
    let key = KeyPath::exact(key).unwrap();
    TxnStep::Put { key, value: Some(value.into()), lease: PutLease::None }
}

/// Returns the command that sets a key.
pub fn put(key: &str, value: &str) -> Command {
    Command::Txn(Txn::of(vec![put_step(key, value)]))
}

/// Returns a text of hexadecimal digits that follows from a seed. It compresses to half.
pub fn noise(seed: usize, length: usize) -> String {
    let word = |at: usize| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed as u64);
    (0..length / 16).map(|at| format!("{:016x}", word(at))).collect::<Vec<_>>().concat()
}
