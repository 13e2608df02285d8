//! A served replay: a machine whose log has ended. It can only be read, and its time stands still.
//!
//! ```text
//!                 ┌─▶ a copy of the log ─┐
//! each batch ─────┼─▶ the event store ───┼─▶ a machine, whose consensus engine never joins a group
//!                 └─▶ some states ───────┘
//! ```
//!
//! It has only what was replayed, in memory and in files without a name. So it knows nothing after its last command,
//! needs its source no more, and leaves nothing behind, however it ends. It has no network, and no upkeep.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::util::clock::Clock;
use etcd_base::util::task;
use etcd_cluster::consensus::checkpoints::snapshot::Checkpoints;
use etcd_cluster::consensus::local_log::state_machine::StateMachine;
use etcd_cluster::consensus::{
    Consensus, ConsensusError, ConsensusOptions, Environment, LeaderValidation, NodeIdentity,
    Timing,
};
use etcd_cluster::peers::{Connect, Connecting, Peers};
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published;
use etcd_cluster::reads_and_writes::data_limit::Limits;
use etcd_log::{Batch, ClusterId, IoError, LogFormat, LogId, Machine, MemoryLog, NodeId};
use etcd_projections::{Commit, Position, State};
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore, CheckpointWriter};
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::log_copy::{LogCopy, LogCopyWriter};
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::events::{EventFiller, EventStore, Record};
use tokio::sync::mpsc;

use super::Node;
use super::handle::Foundation;
use crate::upkeep::{KeptStates, Upkeep};

/// The name of a served replay, as clients of etcd v3 see it.
const NAME: &str = "replay";

/// Collects what a served replay needs of each batch.
pub struct ReplayCollector {
    log: LogCopyWriter,
    events: EventFiller,
    states: KeptStates,
    first: Position,
    reached: Position,
    memory: Memory,
}

/// A log that is ready to be served.
#[derive(Debug)]
pub struct ServedReplay {
    state: State,
    applied: Option<LogId>,
    log: LogCopy,
    events: EventStore,
    states: KeptStates,
    memory: Memory,
}

impl ReplayCollector {
    /// Begins with the state before the first batch.
    pub fn begin(first: &State) -> Result<Self, IoError> {
        let memory = Memory::with_workers(None);
        let position = first.position();
        let log = LogCopyWriter::create(position.index)?;
        let store = EventStore::unnamed(position);
        store.use_memory(&memory);
        let events = store.fill(position, DiskSpace::default())?;
        let states = KeptStates::new(first, log.last(), memory.clone());
        Ok(Self { log, events, states, first: position, reached: position, memory })
    }

    /// Adds a batch, with its commits and the state after it.
    pub fn push(
        &mut self,
        batch: &Arc<Batch>,
        proposer: NodeId,
        commits: &[Commit],
        state: &State,
    ) -> Result<(), IoError> {
        self.events.note_listings(state.tree());
        self.events.push(self.reached, Record::of_batch(commits, batch, proposer, state));
        self.reached = state.position();
        self.log.push(Arc::clone(batch))?;
        self.states.note(batch, state, self.log.last());
        Ok(())
    }

    /// Ends with the state after the last batch.
    pub fn finish(self, state: State) -> Result<ServedReplay, IoError> {
        let Self { log, events, states, first, reached, memory } = self;
        let applied = log.last();
        let events = events.into_complete_store(first..reached)?;
        Ok(ServedReplay { state, applied, log: log.finish()?, events, states, memory })
    }
}

impl ServedReplay {
    /// Returns the state at which it stands.
    pub fn state(&self) -> &State {
        &self.state
    }

    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Starts its machine, which clients reach at a URL. The caller serves the port.
    pub async fn start(self, client_url: &str) -> Result<Node, ConsensusError> {
        let Self { state, applied, log, events, states, memory } = self;
        let identity = identity(&state, client_url);
        let time = state.position().time;
        let environment = Environment {
            network: Arc::new(NoNetwork),
            hints: Vec::new(),
            timing: Timing::default(),
            clock: Clock::new(move || time),
            metrics: Metrics::default(),
        };
        let log_clock = LogClock::new(environment.clock.clone());
        let peers = Peers::with_metrics(
            identity.machine.node,
            identity.cluster,
            Arc::clone(&environment.network),
            environment.metrics.clone(),
        );
        let consensus = idle_engine(&identity, &environment, &peers, &log_clock).await?;

        events.use_memory(&memory);
        let (publisher, reader) = published::channel(state, applied, memory);
        let log = LogSource::new(log);
        let upkeep = Upkeep::of_replay(log.clone(), states, reader.clone());
        let foundation = Foundation {
            identity,
            environment,
            limits: Limits { footprint: u64::MAX, capacity: None, quota: None },
            disk: DiskSpace::default(),
            log,
            events: Some(events.clone()),
            peer_auto_tls: None,
            backup_task: None,
            consensus,
            peers,
            published: reader,
            log_clock,
            is_replay: true,
        };
        task::spawn(async move {
            // Without it, readers would take the machine for one that shuts down.
            let _publisher = publisher;
            events.keep_up(DiskSpace::default(), || false).await;
        });
        Ok(Node::on(foundation, |_| upkeep))
    }
}

fn identity(state: &State, client_url: &str) -> NodeIdentity {
    NodeIdentity {
        cluster: state.cluster().unwrap_or(ClusterId(0)),
        machine: Machine {
            name: NAME.into(),
            node: NodeId::random(),
            peer_url: client_url.into(),
            client_url: client_url.into(),
        },
        reads: LogFormat::NEWEST,
        compatible_with: None,
        creates_cluster: false,
    }
}

/// Starts an engine with an empty log and a state of its own. It waits for ever to be added to a group.
async fn idle_engine(
    identity: &NodeIdentity,
    environment: &Environment,
    peers: &Peers,
    log_clock: &LogClock,
) -> Result<Consensus, ConsensusError> {
    let checkpoints = CheckpointStore::new(PathBuf::new(), 1);
    let stored = MachineStorage { log: MemoryLog::new(), checkpoints, disk: DiskSpace::default() };
    let empty = Checkpoint::empty(State::new(1));
    let current = Checkpoints::new(stored.checkpoints.clone(), &empty, None);
    let (publisher, reader) = published::channel(empty.state, None, Memory::default());
    let never = CheckpointDistance::Fixed(u64::MAX);
    let writer = CheckpointWriter::start(stored.clone(), never, None, |_, _, _| {});
    let options = ConsensusOptions {
        identity: identity.clone(),
        environment: environment.clone(),
        stored,
        starts_after: None,
        state_machine: StateMachine::new(empty.membership, publisher, current, writer),
        written: mpsc::unbounded_channel().1,
        peers: peers.clone(),
        leader_validation: LeaderValidation::new(log_clock.clone(), reader.clone()),
        published: reader,
    };
    Box::pin(Consensus::start(options)).await
}

/// The machines in a log may still run, and must not be contacted.
#[derive(Debug)]
struct NoNetwork;

impl Connect for NoNetwork {
    fn connect<'a>(&'a self, _: &'a str, _: Option<&'a str>) -> Connecting<'a> {
        Box::pin(async { Err(io::Error::other("a replay contacts no machine")) })
    }
}
