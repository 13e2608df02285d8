//! The machines of a script: the product's own code on a network and disks with scripted faults,
//! and on the runtime's paused clock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd::consensus::{Consensus, Environment, NodeIdentity, Timing};
use etcd::metrics::Metrics;
use etcd::node::Node;
use etcd::node::assemble::{self, NodeParts, StartPoint};
use etcd::server::join::{Accepted, Applicant, join};
use etcd::storage::backfill::BackfillSource;
use etcd::storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore};
use etcd::storage::disk_space::DiskSpace;
use etcd::storage::machine_storage::MachineStorage;
use etcd::util::clock::Clock;
use etcd_log::{ClusterId, LogFormat, LogStorage as _, LogTime, Machine, NodeId};
use etcd_projections::State;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::disk::{Disk, ScriptLog};
use super::text_form;
use super::wire::{Network, Wire, until};
use crate::machine::memory_dir;

const RING: usize = 20;

/// The start of every script, in seconds since 1970.
const EPOCH: u64 = 1_373_500_000;

/// The interval at which the roles of all machines are compared with the last ones.
const TICK: Duration = Duration::from_millis(1);

/// How long a removed machine still responds to earlier requests.
const LINGER: Duration = Duration::from_millis(100);

/// The longest time a script waits for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// All machines of a script.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) wire: Wire,
    hosts: BTreeMap<NodeId, Arc<Host>>,
    pub(super) seed: u64,
    pub(super) data_limit: Option<u64>,
    /// The last known role of each machine.
    roles: BTreeMap<NodeId, String>,
    /// The last known membership, as the leader has it.
    group: String,
}

/// The part of a machine that outlives its processes.
struct Host {
    me: NodeId,
    disk: Disk,
    checkpoints: TempDir,
    first_start: FirstStart,
    data_limit: Option<u64>,
    /// How far its clock has jumped.
    jumped: Arc<Mutex<Duration>>,
    has_joined: Mutex<bool>,
    running: Mutex<Option<Running>>,
}

/// What a machine does at its first start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstStart {
    Create,
    Join,
    JoinAsReplica,
    /// It has another id at first, and gets its own from the cluster.
    JoinAsAdded,
}

/// A process, and the channel that stops it.
struct Running {
    stopped: watch::Sender<bool>,
    /// `None` until it has joined.
    process: Option<(Node, Consensus)>,
}

impl Cluster {
    /// Starts a new machine, which creates the cluster or joins it.
    pub(super) fn add(&mut self, me: NodeId, first_start: FirstStart) {
        let (disk, checkpoints) = (Disk::default(), memory_dir());
        let (has_joined, running) =
            (Mutex::new(first_start == FirstStart::Create), Mutex::default());
        let (data_limit, jumped) = (self.data_limit, Arc::default());
        let host =
            Host { me, disk, checkpoints, first_start, data_limit, jumped, has_joined, running };
        self.hosts.insert(me, Arc::new(host));
        self.start(me);
    }

    /// Starts a process of a machine.
    pub(super) fn start(&self, me: NodeId) {
        let host = Arc::clone(&self.hosts[&me]);
        let others = self.hosts.keys().filter(|node| **node != me);
        let others: Vec<_> = others.map(|node| address(*node)).collect();
        let (sender, stopped) = watch::channel(false);
        *host.running.lock().unwrap() = Some(Running { stopped: sender, process: None });
        let (wire, seed) = (self.wire.clone(), self.seed);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = until(stopped.clone()) => {}
                () = run(host, wire, others, seed, stopped.clone()) => {}
            }
        });
    }

    /// Kills a process. Its disk keeps the synced writes.
    pub(super) fn kill(&self, me: NodeId) {
        stop(&self.hosts[&me], &self.wire);
    }

    pub(super) fn jump(&self, me: NodeId, time: Duration) {
        *self.hosts[&me].jumped.lock().unwrap() += time;
    }

    pub(super) fn disk(&self, me: NodeId) -> &Disk {
        &self.hosts[&me].disk
    }

    pub(super) fn names(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    pub(super) fn process(&self, me: NodeId) -> Option<(Node, Consensus)> {
        self.hosts.get(&me)?.running.lock().unwrap().as_ref()?.process.clone()
    }

    /// Lets time pass.
    pub(super) async fn run(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.tick().await;
        }
    }

    /// Lets time pass until a condition holds.
    pub(super) async fn until(&mut self, holds: impl Fn(&Self) -> bool) -> Result<(), String> {
        let begun = Instant::now();
        while !holds(self) {
            if begun.elapsed() > WAIT_TIMEOUT {
                return Err(format!("the condition was not reached:\n{}", self.wire.take_trace()));
            }
            self.tick().await;
        }
        Ok(())
    }

    /// Lets one tick pass and records changed roles and memberships.
    async fn tick(&mut self) {
        sleep(TICK).await;
        for me in self.names() {
            let Some((_, consensus)) = self.process(me) else {
                self.roles.remove(&me);
                continue;
            };
            let role = text_form::role(&consensus);
            if self.roles.get(&me) != Some(&role) {
                self.wire.note(format!("n{} {role}", me.0));
                self.roles.insert(me, role);
            }
            let group = text_form::group(&consensus.membership());
            if consensus.leads() && group != self.group {
                self.wire.note(format!("n{} has the members: {group}", me.0));
                self.group = group;
            }
        }
    }

    /// Whether a machine has this role, or its membership has this property.
    pub(super) fn is(&self, me: NodeId, what: &str) -> bool {
        let Some((_, consensus)) = self.process(me) else { return what == "is down" };
        let group = text_form::group(&consensus.membership());
        match what {
            voters if voters.starts_with("voters ") => group == voters,
            "has a learner" => group.contains("learners"),
            role => text_form::role(&consensus).starts_with(role),
        }
    }

    /// The state of each machine, one line each.
    pub(super) fn state(&self) -> String {
        let lines = self.hosts.keys().map(|me| {
            let Some((node, consensus)) = self.process(*me) else {
                return format!("n{} is down\n", me.0);
            };
            let (role, term) = (text_form::role(&consensus), consensus.term());
            let last = text_form::id(consensus.last_entry());
            let applied = node.now().state.position().index;
            let group = consensus.leads().then(|| text_form::group(&consensus.membership()));
            let group = group.map(|group| format!(", {group}")).unwrap_or_default();
            format!("n{} {role}: {term}, last {last}, applied {applied}{group}\n", me.0)
        });
        lines.collect()
    }
}

fn stop(host: &Host, wire: &Wire) {
    let Some(running) = host.running.lock().unwrap().take() else { return };
    host.disk.kill();
    wire.down(host.me);
    running.stopped.send_replace(true);
    if let Some((node, consensus)) = running.process {
        node.close();
        tokio::spawn(async move { consensus.shutdown().await });
    }
}

/// Runs a process of a machine until it is removed from the cluster.
async fn run(
    host: Arc<Host>,
    wire: Wire,
    others: Vec<String>,
    seed: u64,
    stopped: watch::Receiver<bool>,
) {
    let name = format!("n{}", host.me.0);
    let network = Arc::new(Network { wire: wire.clone(), me: host.me, stopped: stopped.clone() });
    let machine = Machine {
        name: Arc::from(&*name),
        node: host.me,
        peer_url: Arc::from(format!("http://{}", address(host.me))),
        client_url: Arc::from(format!("http://{name}:4001")),
    };
    if !*host.has_joined.lock().unwrap() {
        let is_replica = host.first_start == FirstStart::JoinAsReplica;
        let mut applicant =
            Applicant { machine: machine.clone(), reads: LogFormat::NEWEST, is_replica };
        if host.first_start == FirstStart::JoinAsAdded {
            applicant.machine.node.0 += 100;
        }
        while let Accepted::Added(node) =
            join(&applicant, &others, Arc::<Network>::clone(&network)).await.unwrap()
        {
            applicant.machine.node = node;
        }
        assert_eq!(applicant.machine, machine);
        *host.has_joined.lock().unwrap() = true;
    }
    let parts = parts(&host, machine, network, others, seed);
    let (node, consensus) = assemble::start(parts).await.unwrap();
    wire.up(&node, stopped);
    if let Some(running) = &mut *host.running.lock().unwrap() {
        running.process = Some((node.clone(), consensus.clone()));
    }
    let introduced = async {
        node.introduce().await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        error = consensus.failure() => wire.note(format!("{name} fails: {error}")),
        () = consensus.until_removed() => {
            wire.note(format!("{name} knows that it was removed"));
            node.close();
            sleep(LINGER).await;
        }
        () = introduced => {}
    }
    stop(&host, &wire);
}

fn parts(
    host: &Host,
    machine: Machine,
    network: Arc<Network>,
    hints: Vec<String>,
    seed: u64,
) -> NodeParts<ScriptLog> {
    let log = host.disk.open();
    let begun = Instant::now();
    // The clock must begin after the time of the last entry in the log.
    let entries = log.state().last.map_or(0, |last| last.index.0);
    let jumped = Arc::clone(&host.jumped);
    let clock = Clock::new(move || {
        let now = Duration::from_secs(EPOCH + entries) + begun.elapsed() + *jumped.lock().unwrap();
        LogTime(u64::try_from(now.as_nanos()).unwrap())
    });
    NodeParts {
        identity: NodeIdentity {
            cluster: ClusterId(1),
            machine,
            reads: LogFormat::NEWEST,
            creates_cluster: host.first_start == FirstStart::Create,
        },
        environment: Environment {
            network,
            hints,
            timing: Timing { seed: Some(seed), ..Timing::default() },
            clock,
            metrics: Metrics::default(),
        },
        stored: MachineStorage {
            log,
            checkpoints: CheckpointStore::new(host.checkpoints.path().to_owned(), RING),
            disk: DiskSpace::default(),
        },
        start: StartPoint {
            checkpoint: Checkpoint::empty(State::new(RING)),
            file: None,
            starts_after: None,
        },
        backfill: BackfillSource(Arc::new(|| None)),
        checkpoint_distance: CheckpointDistance::Fixed(u64::MAX),
        events: None,
        clock_file: None,
        peer_auto_tls: None,
        backup_task: None,
        data_limit: host.data_limit.unwrap_or(u64::MAX),
    }
}

/// The peer address of a machine.
fn address(node: NodeId) -> String {
    format!("n{}:7001", node.0)
}
