//! The simulated environment of a script: real machines in one thread, whose time only advances
//! when the script says so.
//!
//! ```text
//! command of the script ─▶ machines run until all of them are idle
//!                          └─▶ responses received meanwhile: the output of the command
//! ```
//!
//! This makes the recorded output reproducible: nothing happens between two commands, all clocks
//! are that of the runtime, and the random generator has a fixed seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{
    ClusterId, Command, Entry, LogFormat, LogId, LogTime, Machine as Described, Membership, NodeId,
    Payload, RaftIndex,
};
use etcd_projections::{Position, State};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::disk::Disk;
use super::network::Network;
use crate::consensus::{Consensus, Environment, NodeIdentity, Timing};
use crate::metrics::Metrics;
use crate::node::Node;
use crate::node::assemble::{self, NodeParts, StartPoint};
use crate::storage::backfill::BackfillSource;
use crate::storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore};
use crate::storage::disk_space::DiskSpace;
use crate::storage::events::EventStore;
use crate::storage::machine_storage::MachineStorage;
use crate::util::clock::Clock;
use crate::util::lock::lock;

/// How many times the test yields to other tasks before the script continues: more than any work
/// needs that does not wait for time.
const TURNS: usize = 3000;

/// With this seed, the first machine is the first to stand for election.
const SEED: u64 = 5;

/// How long a new group gets to elect a leader.
const ELECTION: Duration = Duration::from_secs(1);

/// The cluster id of all machines.
const CLUSTER: ClusterId = ClusterId(1);

/// The time at which every script begins.
const BEGIN: LogTime = LogTime(1_000_000_000);

/// The output of background tasks, with the number of the request. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskOutput {
    lines: Arc<Mutex<Vec<(usize, String)>>>,
}

impl TaskOutput {
    pub(super) fn add(&self, request: usize, line: String) {
        lock(&self.lines).push((request, line));
    }

    /// Returns the output in the order of the requests, as the order of concurrent tasks is
    /// arbitrary.
    fn take(&self) -> String {
        let mut lines = std::mem::take(&mut *lock(&self.lines));
        lines.sort_by_key(|(request, _)| *request);
        lines.into_iter().map(|(_, line)| line + "\n").collect()
    }
}

/// A machine and its disk.
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) log: Disk,
    /// The first log entry that the script has not shown yet.
    pub(super) seen: RaftIndex,
    dir: TempDir,
    ring: usize,
    checkpoint_bytes: usize,
    running: Option<(Node, Consensus)>,
}

impl Machine {
    /// Returns the running machine.
    pub(super) fn node(&self) -> &Node {
        &self.running.as_ref().expect("it runs").0
    }

    /// Returns its checkpoint directory.
    pub(super) fn checkpoints(&self) -> CheckpointStore {
        CheckpointStore::new(self.dir.path().to_owned(), self.ring)
    }

    fn described(&self) -> Described {
        Described {
            name: Arc::from(&*self.name),
            node: id(&self.name),
            peer_url: Arc::from(format!("http://{}", self.name)),
            client_url: Arc::from(format!("http://{}:4001", self.name)),
        }
    }
}

/// All machines of a script.
pub(super) struct World {
    runtime: Runtime,
    pub(super) network: Network,
    pub(super) machines: BTreeMap<String, Machine>,
    pub(super) output: TaskOutput,
    begun: Instant,
}

impl World {
    pub(super) fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime of one thread");
        let begun = runtime.block_on(async { Instant::now() });
        let (network, output) = (Network::new(), TaskOutput::default());
        Self { runtime, network, machines: BTreeMap::new(), output, begun }
    }

    /// Makes a group of machines, and starts them. Each writes a checkpoint after this many bytes
    /// of batches.
    pub(super) fn found(&mut self, machines: usize, ring: usize, checkpoint_bytes: usize) {
        let names: Vec<_> = (1..=machines).map(|number| format!("n{number}")).collect();
        for name in &names {
            let (log, dir) = (Disk::with(vec![group(&names)]), TempDir::new().unwrap());
            let (seen, name) = (RaftIndex(0), name.clone());
            let machine = Machine { name, log, seen, dir, ring, checkpoint_bytes, running: None };
            self.machines.insert(machine.name.clone(), machine);
        }
        for name in &names {
            self.start(name);
        }
        self.pass(ELECTION);
        for machine in self.machines.values_mut() {
            machine.seen = machine.log.since(machine.seen).last().unwrap().id.index.next();
        }
    }

    /// Writes the members into the log, in one batch: the group already matches them.
    pub(super) fn introduce(&self) {
        let mut commands = vec![Command::Sync { cluster: CLUSTER, format: LogFormat::NEWEST }];
        commands.extend(self.machines.values().map(|machine| Command::Join(machine.described())));
        let node = self.machines["n1"].node().clone();
        let placed =
            self.run(async move { node.inner.proposer.propose_group(commands, true).await });
        placed.expect("the first machine leads");
    }

    /// Starts a machine from its log, without a checkpoint.
    pub(super) fn start(&mut self, name: &str) {
        let machine = &self.machines[name];
        let (begun, events) = (self.begun, machine.dir.path().join("events"));
        let since_begun = move || u64::try_from(begun.elapsed().as_nanos()).expect("not yet");
        let parts = NodeParts {
            identity: NodeIdentity {
                cluster: CLUSTER,
                machine: machine.described(),
                reads: LogFormat::NEWEST,
                creates_cluster: false,
            },
            environment: Environment {
                network: Arc::new(self.network.of(name)),
                hints: Vec::new(),
                timing: Timing { seed: Some(SEED), ..Timing::default() },
                clock: Clock::new(move || LogTime(BEGIN.0 + since_begun())),
                metrics: Metrics::default(),
            },
            stored: MachineStorage {
                log: machine.log.clone(),
                checkpoints: machine.checkpoints(),
                disk: DiskSpace::default(),
            },
            start: StartPoint {
                checkpoint: Checkpoint::empty(State::new(machine.ring)),
                file: None,
                starts_after: None,
            },
            backfill: BackfillSource(Arc::new(|| None)),
            checkpoint_distance: CheckpointDistance::Fixed(machine.checkpoint_bytes as u64),
            events: Some(EventStore::open(&events, CLUSTER, Position::default()).unwrap()),
            clock_file: None,
            peer_auto_tls: None,
            backup_task: None,
            data_limit: u64::MAX,
        };
        let running = self.run(assemble::start(parts)).unwrap();
        self.network.runs(name, running.0.clone());
        self.machines.get_mut(name).unwrap().running = Some(running);
    }

    /// Stops a machine, and keeps its disk.
    pub(super) fn stop(&mut self, name: &str) {
        let (node, consensus) = self.machines.get_mut(name).unwrap().running.take().unwrap();
        self.network.stops(name);
        self.run(async move {
            node.close();
            consensus.shutdown().await;
        });
    }

    /// Advances the time.
    pub(super) fn pass(&self, time: Duration) {
        self.run(async { tokio::time::sleep(time).await });
    }

    /// Runs a future, and then the machines until they are idle.
    pub(super) fn run<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(async {
            let done = work.await;
            rest().await;
            done
        })
    }

    /// Returns the result of a future if it needs no time.
    pub(super) fn at_once<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                done = work => Some(done),
                () = rest() => None,
            }
        })
    }

    /// Runs a future in the background.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        // In the runtime, so that tasks start in this order.
        self.runtime.block_on(async { tokio::spawn(work).abort_handle() })
    }

    /// Returns the output since the last call.
    pub(super) fn output(&self) -> String {
        self.output.take()
    }

    /// Returns the consensus handle of a machine while it runs.
    pub(super) fn consensus(&self, name: &str) -> Option<&Consensus> {
        self.machines[name].running.as_ref().map(|(_, consensus)| consensus)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let names: Vec<_> = self.machines.keys().cloned().collect();
        for name in names {
            if self.consensus(&name).is_some() {
                self.machines[&name].log.resume();
                self.stop(&name);
            }
        }
    }
}

/// Waits until all tasks are idle, or wait for time.
async fn rest() {
    for _ in 0..TURNS {
        tokio::task::yield_now().await;
    }
}

/// Makes the first entry of a log: the members of the group.
fn group(names: &[String]) -> Arc<Entry> {
    let voters = vec![names.iter().map(|name| id(name)).collect::<BTreeSet<_>>()];
    let nodes = names.iter().map(|name| (id(name), Arc::from(&**name))).collect();
    let payload = Payload::Membership(Membership { voters, nodes });
    Arc::new(Entry { id: LogId::default(), payload })
}

/// Returns the id of a machine, which is the number in its name.
pub(super) fn id(name: &str) -> NodeId {
    NodeId(name.trim_start_matches('n').parse().expect("n and a number"))
}
