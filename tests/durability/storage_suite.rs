//! The storage test suite of openraft, for the log on disk and the one in memory.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use etcd::consensus::Unsynced;
use etcd::consensus::log_store::LogStore;
use etcd::consensus::snapshot::Checkpoints;
use etcd::consensus::state_machine::StateMachine;
use etcd::consensus::types::TypeConfig;
use etcd::state::published;
use etcd::storage::checkpoint::{
    Checkpoint, CheckpointDistance, CheckpointStore, CheckpointWriter,
};
use etcd::storage::disk_space::DiskSpace;
use etcd::storage::machine_storage::MachineStorage;
use etcd_log::{LogStorage, MemoryLog, NodeId, Wal, WalOptions};
use etcd_projections::State;
use openraft::StorageError;
use openraft::storage::RaftLogStorage as _;
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::support::timeout;

/// Not the node that the suite votes for, because a machine's own vote is demoted when it is read.
const ME: NodeId = NodeId(77);

fn state_machine(dir: &TempDir, log: &impl LogStorage) -> StateMachine {
    let start = Checkpoint::empty(State::new(10));
    let (publisher, _) = published::channel(start.state.clone(), None);
    let store = CheckpointStore::new(dir.path().join("checkpoints"), 10);
    let (log, disk) = (log.clone(), DiskSpace::default());
    let stored = MachineStorage { log, checkpoints: store.clone(), disk };
    let writer =
        CheckpointWriter::start(stored, CheckpointDistance::Fixed(u64::MAX), None, |_, _| {});
    let checkpoints = Checkpoints::new(store, &start, None);
    let unsynced = Unsynced::default();
    StateMachine::new(start.membership, publisher, unsynced, checkpoints, writer)
}

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore<Wal>, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore<Wal>, StateMachine), StorageError<u64>> {
        let dir = TempDir::new().unwrap();
        let on_fatal = Arc::new(|error| panic!("the log failed: {error}"));
        let (wal, archive) = (dir.path().join("wal"), dir.path().join("archive"));
        let options = WalOptions {
            cache_bytes: 1000,
            segment_bytes: 4096,
            ..WalOptions::new(wal, archive, ME, on_fatal)
        };
        let (wal, _) = Wal::open(&options).unwrap();
        let state_machine = state_machine(&dir, &wal);
        Ok((dir, LogStore::new(wal, ME), state_machine))
    }
}

struct InMemory;

impl StoreBuilder<TypeConfig, LogStore<MemoryLog>, StateMachine, TempDir> for InMemory {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStore<MemoryLog>, StateMachine), StorageError<u64>> {
        let dir = TempDir::new().unwrap();
        let log = MemoryLog::new();
        let state_machine = state_machine(&dir, &log);
        Ok((dir, LogStore::new(log, ME), state_machine))
    }
}

#[test]
fn log_on_disk_passes_the_openraft_suite() {
    timeout::begin();
    Suite::test_all(OnDisk).unwrap();
}

#[test]
fn log_in_memory_passes_the_openraft_suite() {
    timeout::begin();
    Suite::test_all(InMemory).unwrap();
}

/// After a restart, a machine must not continue to lead without an election.
#[tokio::test]
async fn own_committed_vote_is_not_committed_after_a_restart() {
    timeout::begin();
    let log = MemoryLog::new();
    let vote = etcd_log::Vote { term: etcd_log::Term(3), node: ME, committed: true };
    log.write(etcd_log::Write::Vote(vote), Box::new(drop));
    let read = LogStore::new(log.clone(), ME).read_vote().await.unwrap().unwrap();
    assert_eq!((read.committed, read.leader_id.term), (false, 3));
    let other = LogStore::new(log, NodeId(1)).read_vote().await.unwrap().unwrap();
    assert!(other.committed);
}
