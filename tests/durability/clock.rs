//! A TTL keeps its length even if the wall clock is corrected and the machine restarts. The tests
//! run a real machine with an adjustable clock.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types;
use etcd_base::util::clock::Clock;
use etcd_cluster::authentication::Principal;
use etcd_cluster::consensus::{Consensus, Environment, NodeIdentity, Timing};
use etcd_cluster::peers::Sockets;
use etcd_log::{
    ClusterId, Command, Entry, KeyPath, LogFormat, LogId, LogStorage as _, LogTime, Machine,
    Membership, MemoryLog, NodeId, Payload, Ttl, Write,
};
use etcd_machine::operations::Limits;
use etcd_machine::operations::assemble::{self, NodeParts, StartPoint};
use etcd_machine::operations::{Freshness, Node};
use etcd_machine::upkeep::BackfillSource;
use etcd_projections::State;
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore};
use etcd_storage::directory::clock_file::ClockFile;
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::machine_storage::MachineStorage;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::support::{WAIT_TIMEOUT, eventually, timeout};

const ME: NodeId = NodeId(1);
const HOUR: i64 = 3600;
/// How far the stored difference of the clocks may be off, in seconds.
const STORED_ERROR: i64 = 5;
const DAY: i64 = 24 * HOUR;

/// A machine that can be restarted, and how many seconds its wall clock is ahead.
struct Restartable {
    dir: TempDir,
    log: MemoryLog,
    ahead: Arc<AtomicI64>,
}

impl Restartable {
    fn new(ahead: i64) -> Self {
        timeout::begin();
        let (dir, ahead) = (TempDir::new().unwrap(), Arc::new(AtomicI64::new(ahead)));
        Self { dir, log: bootstrapped_log(), ahead }
    }

    fn set_clock(&self, ahead: i64) {
        self.ahead.store(ahead, Ordering::Relaxed);
    }

    fn clock(&self) -> Clock {
        let ahead = Arc::clone(&self.ahead);
        Clock::new(move || {
            let by = ahead.load(Ordering::Relaxed) * 1_000_000_000;
            LogTime(Clock::default().now().0.saturating_add_signed(by))
        })
    }

    /// Starts the machine, runs a function with it, and stops it with all of its tasks: one that
    /// lived on would see the clock change.
    fn run(&self, work: impl FnOnce(&Running<'_>)) {
        let runtime = Runtime::new().unwrap();
        let parts = parts(self.dir.path(), self.log.clone(), self.clock());
        let (node, consensus) = runtime.block_on(assemble::start(parts)).unwrap();
        runtime.block_on(node.introduce());
        work(&Running { runtime: &runtime, node: &node });
        node.close();
        runtime.block_on(stop(&consensus));
    }

    fn difference(&self) -> ClockFile {
        ClockFile::of(self.dir.path())
    }
}

async fn stop(consensus: &Consensus) {
    tokio::time::timeout(WAIT_TIMEOUT, consensus.shutdown()).await.unwrap();
}

struct Running<'a> {
    runtime: &'a Runtime,
    node: &'a Node,
}

impl Running<'_> {
    fn set(&self, key: &str, ttl: u64) {
        let (key, value) = (KeyPath::clean(key).unwrap(), Arc::from("x"));
        let command = Command::Set { key, value, ttl: Ttl::new(ttl) };
        let client = self.node.client(Principal::Owner);
        self.runtime.block_on(client.propose(command, WAIT_TIMEOUT)).unwrap();
    }

    /// Whether a key exists, after a write has put the current time into the log.
    fn has(&self, key: &str) -> bool {
        self.set("/tick", 0);
        let (client, key) = (self.node.client(Principal::Owner), KeyPath::clean(key).unwrap());
        let read = client.read(&key, Freshness::Linearizable, WAIT_TIMEOUT);
        self.runtime.block_on(read).unwrap().state.tree().entry(&key).is_some()
    }
}

/// Returns the log of a new cluster of one machine.
pub(crate) fn bootstrapped_log() -> MemoryLog {
    let voters = vec![BTreeSet::from([ME])];
    let nodes = BTreeMap::from([(ME, Arc::from("127.0.0.1:1"))]);
    let payload = Payload::Membership(Membership { voters, nodes });
    let log = MemoryLog::new();
    let first = Entry { id: LogId::default(), payload };
    log.write(Write::Append(vec![Arc::new(first)]), Box::new(drop));
    log
}

/// Returns the parts of that machine.
pub(crate) fn parts(dir: &Path, log: MemoryLog, clock: Clock) -> NodeParts<MemoryLog> {
    let machine = Machine {
        name: Arc::from("one"),
        node: ME,
        peer_url: Arc::from("http://127.0.0.1:1"),
        client_url: Arc::from("http://127.0.0.1:1"),
    };
    let reads = LogFormat::NEWEST;
    NodeParts {
        identity: NodeIdentity {
            cluster: ClusterId(1),
            machine,
            reads,
            compatible_with: None,
            creates_cluster: true,
        },
        environment: Environment {
            network: Arc::new(Sockets::Plain),
            hints: Vec::new(),
            timing: Timing::default(),
            clock,
            metrics: Metrics::default(),
        },
        stored: MachineStorage {
            log,
            checkpoints: CheckpointStore::new(dir.join("checkpoints"), 10),
            disk: DiskSpace::default(),
        },
        start: StartPoint {
            checkpoint: Checkpoint::empty(State::new(10)),
            file: None,
            starts_after: None,
        },
        backfill: BackfillSource(Arc::new(|| None)),
        retention: retention_types::Settings::default(),
        checkpoint_distance: CheckpointDistance::Fixed(1 << 20),
        events: None,
        clock_file: Some(ClockFile::of(dir)),
        peer_auto_tls: None,
        backup_task: None,
        limits: Limits { footprint: u64::MAX, capacity: None, quota: None },
        memory: Memory::of(16 << 30),
    }
}

#[test]
fn ttl_is_unchanged_by_a_clock_correction_and_a_restart() {
    let machine = Restartable::new(-DAY);
    machine.run(|running| {
        running.set("/before", 0);
        machine.set_clock(0);
        running.set("/key", 3600);
        eventually("the difference is stored", || machine.difference().read().is_some());
    });
    machine.run(|running| assert!(running.has("/key"), "its TTL is one hour"));
    // Half an hour passes while the machine is stopped, and then another one.
    machine.set_clock(HOUR / 2);
    machine.run(|running| assert!(running.has("/key")));
    machine.set_clock(HOUR + STORED_ERROR);
    machine.run(|running| assert!(!running.has("/key"), "its TTL has ended"));
}

#[test]
fn key_expires_in_time_although_the_clock_was_set_back() {
    let machine = Restartable::new(DAY);
    machine.run(|running| {
        running.set("/key", 3600);
        machine.set_clock(0);
        running.set("/after", 0);
        eventually("the difference is stored", || machine.difference().read().is_some());
    });
    machine.run(|running| assert!(running.has("/key")));
    // Meanwhile, the log clock runs a tenth slower.
    machine.set_clock(HOUR + HOUR / 4);
    machine.run(|running| assert!(!running.has("/key"), "its TTL has ended"));
}

#[test]
fn stored_difference_is_removed_once_the_clocks_agree() {
    let machine = Restartable::new(-DAY);
    machine.run(|running| {
        running.set("/before", 0);
        machine.set_clock(0);
        running.set("/after", 0);
        eventually("the difference is stored", || machine.difference().read().is_some());
        machine.set_clock(-DAY);
        eventually("the file is removed", || machine.difference().read().is_none());
    });
}
