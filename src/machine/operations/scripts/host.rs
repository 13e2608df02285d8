//! A scripted machine: its disk, its clock, and the processes that run on it one after another.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types;
use etcd_base::util::clock::Clock;
use etcd_base::util::lock::lock;
use etcd_cluster::consensus::{Environment, NodeIdentity, Timing};
use etcd_log::{ClusterId, LogFormat, LogTime, Machine, NodeId};
use etcd_projections::{Position, State};
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore};
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::events::EventStore;
use tempfile::TempDir;
use tokio::sync::OnceCell;
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::disk::{Disk, ScriptLog};
use super::network::Network;
use crate::join::{Accepted, Applicant, join};
use crate::operations::Limits;
use crate::operations::assemble::{self, NodeParts, StartPoint};
use crate::upkeep::BackfillSource;

/// The cluster id of all machines.
pub(super) const CLUSTER: ClusterId = ClusterId(1);

/// What the clocks show when a script begins.
const BEGIN: Duration = Duration::from_secs(1);

/// How long a removed machine still responds to earlier requests.
const LINGER: Duration = Duration::from_millis(100);

/// The settings that all machines of a script share; `None` is the default.
#[derive(Clone, Copy, Default)]
pub(super) struct Settings {
    pub(super) seed: u64,
    pub(super) sync_time: Duration,
    pub(super) ring: Option<usize>,
    pub(super) checkpoint_bytes: Option<u64>,
    pub(super) data_limit: Option<u64>,
}

/// How a machine becomes a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstStart {
    /// Its disk has the Raft group already. It logs no command about itself.
    Preset,
    Create,
    Join,
    JoinAsReplica,
    /// It has another id at first, and gets its own from the cluster.
    JoinAsAdded,
}

pub(super) struct Host {
    pub(super) disk: Disk,
    me: NodeId,
    first_start: FirstStart,
    settings: Settings,
    network: Network,
    dir: TempDir,
    /// How far its clock has jumped.
    jumped: Arc<Mutex<Duration>>,
    joined: OnceCell<()>,
    process: Mutex<Option<AbortHandle>>,
}

impl Host {
    pub(super) fn new(
        me: NodeId,
        first_start: FirstStart,
        disk: Disk,
        settings: Settings,
        network: Network,
    ) -> Self {
        Self {
            disk,
            me,
            first_start,
            settings,
            network,
            dir: TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap(),
            jumped: Arc::default(),
            joined: OnceCell::new(),
            process: Mutex::default(),
        }
    }

    /// Starts a process from the log, without a checkpoint.
    pub(super) fn start(self: &Arc<Self>, machines: Vec<NodeId>) {
        let others = machines.into_iter().filter(|other| *other != self.me);
        let process = tokio::spawn(Arc::clone(self).run(others.map(address).collect()));
        *lock(&self.process) = Some(process.abort_handle());
    }

    pub(super) fn kill(&self) {
        let Some(process) = lock(&self.process).take() else { return };
        process.abort();
        self.disk.kill();
        if let Some(node) = self.network.links().down(self.me) {
            node.close();
            tokio::spawn(async move { node.inner.consensus.shutdown().await });
        }
    }

    pub(super) fn jump(&self, time: Duration) {
        *lock(&self.jumped) += time;
    }

    pub(super) fn checkpoints(&self) -> CheckpointStore {
        CheckpointStore::new(self.dir.path().to_owned(), self.ring())
    }

    pub(super) fn machine(&self) -> Machine {
        Machine {
            name: format!("n{}", self.me.0).into(),
            node: self.me,
            peer_url: format!("http://{}", address(self.me)).into(),
            client_url: format!("http://n{}:4001", self.me.0).into(),
        }
    }

    fn ring(&self) -> usize {
        self.settings.ring.unwrap_or(5)
    }

    /// Runs a process until it fails or is removed from the cluster.
    async fn run(self: Arc<Self>, others: Vec<String>) {
        if !matches!(self.first_start, FirstStart::Preset | FirstStart::Create) {
            self.joined.get_or_init(|| self.join(&others)).await;
        }
        let (node, consensus) = assemble::start(self.parts(others)).await.unwrap();
        self.network.links().up.insert(self.me, node.clone());
        let introduced = async {
            node.introduce().await;
            pending::<()>().await;
        };
        let report = |what: &str| self.network.transcript.note(format!("n{} {what}", self.me.0));
        tokio::select! {
            biased;
            error = consensus.failure() => report(&format!("fails: {error}")),
            () = consensus.until_removed() => {
                report("knows that it was removed");
                node.close();
                sleep(LINGER).await;
            }
            () = introduced, if self.first_start != FirstStart::Preset => {}
        }
        self.kill();
    }

    async fn join(&self, others: &[String]) {
        let is_replica = self.first_start == FirstStart::JoinAsReplica;
        let mut applicant =
            Applicant { machine: self.machine(), reads: LogFormat::NEWEST, is_replica };
        if self.first_start == FirstStart::JoinAsAdded {
            applicant.machine.node.0 += 100;
        }
        while let Accepted::Added(node) =
            join(&applicant, others, self.network.endpoint(self.me)).await.unwrap()
        {
            applicant.machine.node = node;
        }
        assert_eq!(applicant.machine, self.machine());
    }

    fn parts(&self, hints: Vec<String>) -> NodeParts<ScriptLog> {
        let Settings { seed, sync_time, checkpoint_bytes, data_limit, .. } = self.settings;
        let transcript = self.network.transcript.clone();
        let jumped = Arc::clone(&self.jumped);
        let now = move || BEGIN + transcript.elapsed() + *lock(&jumped);
        let events = self.dir.path().join("events");
        NodeParts {
            identity: NodeIdentity {
                cluster: CLUSTER,
                machine: self.machine(),
                reads: LogFormat::NEWEST,
                compatible_with: None,
                creates_cluster: self.first_start == FirstStart::Create,
            },
            environment: Environment {
                network: self.network.endpoint(self.me),
                hints,
                timing: Timing { seed: Some(seed), ..Timing::default() },
                clock: Clock::new(move || LogTime(now().as_nanos().try_into().unwrap())),
                metrics: Metrics::default(),
            },
            stored: MachineStorage {
                log: self.disk.open(sync_time),
                checkpoints: self.checkpoints(),
                disk: DiskSpace::default(),
            },
            start: StartPoint {
                checkpoint: Checkpoint::empty(State::new(self.ring())),
                file: None,
                starts_after: None,
            },
            backfill: BackfillSource(Arc::new(|| None)),
            retention: retention_types::Settings::default(),
            checkpoint_distance: CheckpointDistance::Fixed(checkpoint_bytes.unwrap_or(u64::MAX)),
            events: Some(EventStore::open(&events, CLUSTER, Position::default()).unwrap()),
            clock_file: None,
            peer_auto_tls: None,
            backup_task: None,
            limits: Limits {
                footprint: data_limit.unwrap_or(u64::MAX),
                capacity: None,
                quota: None,
            },
            memory: Memory::of(16 << 30),
        }
    }
}

/// Returns the peer address of a machine.
pub(super) fn address(node: NodeId) -> String {
    format!("n{}:7001", node.0)
}
