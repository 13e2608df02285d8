//! The storage test suite of openraft, for the log on disk and the one in memory.

use std::sync::Arc;

use etcd_cluster::consensus::checkpoints::snapshot::Checkpoints;
use etcd_cluster::consensus::local_log::log_store::LogStore;
use etcd_cluster::consensus::local_log::state_machine::StateMachine;
use etcd_cluster::consensus::types::TypeConfig;
use etcd_cluster::publishing::published;
use etcd_log::{LogStorage, MemoryLog, NodeId, Wal, WalOptions};
use etcd_projections::State;
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore, CheckpointWriter};
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::machine_storage::MachineStorage;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::support::timeout;

const ME: NodeId = NodeId(77);

fn state_machine(dir: &TempDir, log: &impl LogStorage) -> StateMachine {
    let start = Checkpoint::empty(State::new(10));
    let (publisher, _) =
        published::channel(start.state.clone(), None, etcd_base::memory::Memory::default());
    let store = CheckpointStore::new(dir.path().join("checkpoints"), 10);
    let (log, disk) = (log.clone(), DiskSpace::default());
    let stored = MachineStorage { log, checkpoints: store.clone(), disk };
    let writer =
        CheckpointWriter::start(stored, CheckpointDistance::Fixed(u64::MAX), None, |_, _, _| {});
    let checkpoints = Checkpoints::new(store, &start, None);
    StateMachine::new(start.membership, publisher, checkpoints, writer)
}

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore<Wal>, StateMachine, TempDir> for OnDisk {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStore<Wal>, StateMachine), StorageError<TypeConfig>> {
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
        Ok((dir, LogStore::new(wal), state_machine))
    }
}

struct InMemory;

impl StoreBuilder<TypeConfig, LogStore<MemoryLog>, StateMachine, TempDir> for InMemory {
    async fn build(
        &self,
    ) -> Result<(TempDir, LogStore<MemoryLog>, StateMachine), StorageError<TypeConfig>> {
        let dir = TempDir::new().unwrap();
        let log = MemoryLog::new();
        let state_machine = state_machine(&dir, &log);
        Ok((dir, LogStore::new(log), state_machine))
    }
}

#[tokio::test]
#[ignore = "slow_machine"]
async fn log_on_disk_passes_the_openraft_suite() {
    timeout::begin();
    Suite::test_all(OnDisk).await.unwrap();
}

#[tokio::test]
#[ignore = "slow_machine"]
async fn log_in_memory_passes_the_openraft_suite() {
    timeout::begin();
    Suite::test_all(InMemory).await.unwrap();
}
