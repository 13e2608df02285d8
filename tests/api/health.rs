//! The response of `/health` while a machine has no vote yet: an operator who relies on it may stop
//! another machine.
//!
//! With three processes, this state is very short. So this test uses a single machine whose log
//! begins with a joint configuration of itself and itself. It leads and serves reads, and leaves
//! the joint configuration once it is registered as a member.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types;
use etcd_base::util::clock::Clock;
use etcd_cluster::consensus::{Environment, NodeIdentity, Timing};
use etcd_cluster::peers::Sockets;
use etcd_log::{
    ClusterId, Entry, LogFormat, LogId, LogStorage as _, Machine, Membership, MemoryLog, NodeId,
    Payload, Write,
};
use etcd_machine::operations::Limits;
use etcd_machine::operations::Node;
use etcd_machine::operations::assemble::{self, NodeParts, StartPoint};
use etcd_machine::upkeep::BackfillSource;
use etcd_projections::State;
use etcd_server::api::{self, ClientPort};
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore};
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::machine_storage::MachineStorage;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::support::{WAIT_TIMEOUT, agent, unhealthy};

const ME: NodeId = NodeId(1);

/// The capacity of the event ring.
const RING: usize = 10;

/// A log that begins with a joint configuration.
fn log_in_joint_configuration() -> MemoryLog {
    let voters = vec![BTreeSet::from([ME]); 2];
    let nodes = BTreeMap::from([(ME, Arc::from("127.0.0.1:1"))]);
    let payload = Payload::Membership(Membership { voters, nodes });
    let log = MemoryLog::new();
    let first = Entry { id: LogId::default(), payload };
    log.write(Write::Append(vec![Arc::new(first)]), Box::new(drop));
    log
}

async fn start(dir: &Path, log: MemoryLog, creates_cluster: bool) -> Node {
    let machine = Machine {
        name: Arc::from("one"),
        node: ME,
        peer_url: Arc::from("http://127.0.0.1:1"),
        client_url: Arc::from("http://127.0.0.1:1"),
    };
    let parts = NodeParts {
        identity: NodeIdentity {
            cluster: ClusterId(1),
            machine,
            reads: LogFormat::NEWEST,
            compatible_with: None,
            creates_cluster,
        },
        environment: Environment {
            network: Arc::new(Sockets::Plain),
            hints: Vec::new(),
            timing: Timing::default(),
            clock: Clock::default(),
            metrics: Metrics::default(),
        },
        stored: MachineStorage {
            log,
            checkpoints: CheckpointStore::new(dir.to_owned(), RING),
            disk: DiskSpace::default(),
        },
        start: StartPoint {
            checkpoint: Checkpoint::empty(State::new(RING)),
            file: None,
            starts_after: None,
        },
        backfill: BackfillSource(Arc::new(|| None)),
        retention: retention_types::Settings::default(),
        checkpoint_distance: CheckpointDistance::Fixed(1 << 20),
        events: None,
        clock_file: None,
        peer_auto_tls: None,
        backup_task: None,
        limits: Limits { footprint: u64::MAX, capacity: None, quota: None },
        memory: Memory::of(16 << 30),
    };
    assemble::start(parts).await.unwrap().0
}

#[test]
fn machine_without_a_vote_is_not_healthy() {
    let (dir, runtime) = (TempDir::new().unwrap(), Runtime::new().unwrap());
    let (node, address) = runtime.block_on(async {
        let node = start(dir.path(), log_in_joint_configuration(), true).await;
        let clients = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = clients.local_addr().unwrap();
        tokio::spawn(api::serve_clients(vec![clients.into()], node.clone(), ClientPort::default()));
        (node, address)
    });
    let ask = |path| {
        let mut reply = agent(WAIT_TIMEOUT).get(format!("http://{address}{path}")).call().unwrap();
        (reply.status().as_u16(), reply.body_mut().read_to_string().unwrap())
    };
    // Linearizable reads work, so it leads.
    assert_eq!(ask("/v1/keys/a?timeout=60").0, 404);
    let without = (503, unhealthy("this machine has no vote yet"));
    assert_eq!(ask("/health?timeout=60"), without);
    runtime.block_on(async {
        node.introduce().await;
        node.until_in_role().await;
    });
    assert_eq!(ask("/health?timeout=60"), (200, "{\"health\":\"true\"}\n".to_owned()));
    node.close();
}

/// Health checks use one of a few reserved connections, so their timeout is bounded.
#[test]
fn health_check_has_a_bounded_timeout() {
    let (dir, runtime) = (TempDir::new().unwrap(), Runtime::new().unwrap());
    let address = runtime.block_on(async {
        // It waits to join a cluster, so there is no leader.
        let node = start(dir.path(), MemoryLog::new(), false).await;
        let clients = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = clients.local_addr().unwrap();
        tokio::spawn(api::serve_clients(vec![clients.into()], node, ClientPort::default()));
        address
    });
    let a_year = format!("http://{address}/health?timeout=31536000");
    // The response comes before the client's own timeout.
    assert_eq!(agent(WAIT_TIMEOUT).get(a_year).call().unwrap().status().as_u16(), 503);
}
