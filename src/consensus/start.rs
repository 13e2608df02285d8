//! The start of the engine: creating a group, duplicate detection, and the background tasks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_log::{LogId, LogStorage, NodeId, RaftIndex};
use openraft::error::{InitializeError, RaftError};
use openraft::{BasicNode, Config, Raft, RaftMetrics, SnapshotPolicy};
use tokio::sync::{RwLock, Semaphore, mpsc};
use tokio::time::Instant;

use super::connection::Connections;
use super::election::{self, Hints};
use super::engine::{
    Consensus, ConsensusError, ConsensusParts, MAX_APPENDS, MAX_HEARTBEATS, failed,
};
use super::environment::{Environment, NodeIdentity};
use super::heartbeat;
use super::in_flight::InFlight;
use super::incoming_checkpoints::IncomingCheckpoints;
use super::leader_validation::LeaderValidation;
use super::liveness::Liveness;
use super::log_store::{LogStart, LogStore};
use super::message_validation::{MessageValidator, check_stored_vote};
use super::network::Network;
use super::send_checkpoint::PIECE_TIMEOUT;
use super::sent_checkpoints::OwnCheckpoints;
use super::state_machine::StateMachine;
use super::timing::Timing;
use super::types::TypeConfig;
use super::unreadable::Unreadable;
use super::unsynced::Unsynced;
use crate::peers::Peers;
use crate::state::published::StateReader;
use crate::storage::checkpoint::{CheckpointDistance, CheckpointFile};
use crate::storage::machine_storage::MachineStorage;
use crate::util::task;

/// How long to wait for a checkpoint that covers unreadable entries. After that, replication asks
/// for them again.
const COVER_TIMEOUT: Duration = Duration::from_mins(1);

type EngineMetrics = RaftMetrics<u64, BasicNode>;

/// What the engine starts from.
pub(crate) struct ConsensusOptions<L> {
    pub(crate) identity: NodeIdentity,
    pub(crate) environment: Environment,
    pub(crate) stored: MachineStorage<L>,
    /// The last entry that Raft need not read from the log.
    pub(crate) starts_after: Option<LogId>,
    pub(crate) state_machine: StateMachine,
    /// The entries that are not on this machine's disk yet. The state machine waits for them.
    pub(crate) unsynced: Unsynced,
    /// Checkpoints, as they are written.
    pub(crate) written: mpsc::UnboundedReceiver<CheckpointFile>,
    pub(crate) peers: Peers,
    pub(crate) leader_validation: LeaderValidation,
    pub(crate) published: StateReader,
}

impl Consensus {
    /// Starts the engine, and applies the entries that are known to be committed. A founder creates
    /// the group if the log is empty. A voter campaigns when it hears from no leader.
    ///
    /// # Panics
    ///
    /// If the machine has the id [`NodeId::NONE`].
    pub(crate) async fn start<L: LogStorage>(
        options: ConsensusOptions<L>,
    ) -> Result<Self, ConsensusError> {
        let ConsensusOptions { identity, stored, peers, unsynced, .. } = options;
        let Environment { hints, timing, clock, .. } = options.environment;
        let (me, address) = (identity.machine.node, identity.machine.peer_address());
        let (log, unreadable) = (stored.log.clone(), Unreadable::default());
        let (in_flight, liveness) = (InFlight::default(), Liveness::default());
        let permanent_failure = options.state_machine.permanent_failure.clone();
        assert_ne!(me, NodeId::NONE, "this id ends a leadership: see `Consensus::enter_term`");
        check_stored_vote(&log.state())
            .map_err(|error| failed("continue from its stored vote", error, &permanent_failure))?;
        let incoming_checkpoints =
            IncomingCheckpoints::new(stored.checkpoints.clone(), stored.disk.clone());
        let store = LogStore {
            log: log.clone(),
            me,
            starts_after: Some(LogStart(options.starts_after)),
            in_flight: in_flight.clone(),
            incoming_checkpoints: incoming_checkpoints.clone(),
            unsynced: unsynced.clone(),
            unreadable: unreadable.clone(),
            permanent_failure: permanent_failure.clone(),
            required_format: stored.checkpoints.required_format().clone(),
        };
        let entries = (in_flight.clone(), unsynced.clone(), unreadable.clone());
        let network = Network::new(peers.clone(), liveness.clone(), entries, clock.clone());
        let (config, sent_checkpoints) = (config(&timing), network.sent_checkpoints.clone());
        let connections = Connections(Arc::new(network));
        let distance = options.state_machine.writer.distance();
        let raft = Raft::new(me.0, config, connections, store, options.state_machine).await;
        let raft = raft.map_err(|error| failed("start", error, &permanent_failure))?;
        let note_checkpoints = Box::new(move || stored.note_checkpoints(|_| true));
        let compared = log.clone();
        // Entries that cannot be read are not compared. Their readers report the error.
        let validator = MessageValidator::new(move |range, max| {
            compared.entries(range, max).unwrap_or_default()
        });
        let parts = ConsensusParts {
            server_metrics: raft.server_metrics(),
            raft,
            me,
            address: Arc::from(address),
            peers,
            liveness,
            timing,
            clock,
            incoming_checkpoints,
            sent_checkpoints,
            log_state: Box::new(move || log.state()),
            note_checkpoints,
            validator,
            appends: Arc::new(Semaphore::new(MAX_APPENDS)),
            heartbeats: Arc::new(Semaphore::new(MAX_HEARTBEATS)),
            in_flight,
            round_trip: Mutex::default(),
            proposing: RwLock::default(),
            unsynced,
            leader_validation: options.leader_validation,
            published: options.published,
            permanent_failure,
            begun: Instant::now(),
        };
        let consensus = Self { parts: Arc::new(parts) };
        if identity.creates_cluster {
            consensus.found(address.to_owned()).await?;
        }
        consensus.learn_addresses().await?;
        consensus.check_no_duplicate(address).await?;
        let hints = Hints { address: address.into(), others: hints };
        consensus.spawn_tasks(distance, options.written, unreadable, hints);
        Ok(consensus)
    }

    /// Passes the addresses of the members in the log to the connections.
    async fn learn_addresses(&self) -> Result<(), ConsensusError> {
        // After this response openraft's metrics hold the membership.
        let responded = self.raft.is_initialized().await;
        responded.map_err(|error| failed("start", error, &self.permanent_failure))?;
        for (node, address) in &self.membership().nodes {
            self.peers.learn(*node, address);
        }
        Ok(())
    }

    /// Starts the background tasks, which end with the engine.
    fn spawn_tasks(
        &self,
        distance: CheckpointDistance,
        written: mpsc::UnboundedReceiver<CheckpointFile>,
        unreadable: Unreadable,
        hints: Hints,
    ) {
        task::spawn(self.clone().purge_checkpointed(distance, written));
        task::spawn(self.clone().replace_unreadable(unreadable));
        task::spawn(election::run(self.clone(), hints));
        task::spawn(heartbeat::run(self.clone()));
        task::spawn(super::round_trip::run(self.clone()));
    }

    /// Creates a group of one, unless the log has a group already.
    async fn found(&self, address: String) -> Result<(), ConsensusError> {
        let founder = BTreeMap::from([(self.me.0, BasicNode { addr: address })]);
        match self.raft.initialize(founder).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(failed("found a cluster", error, &self.permanent_failure)),
        }
    }

    /// Fails if a machine that has moved still runs at its old address, on the directory of which
    /// this one is a copy: both processes would share one vote.
    ///
    /// This must be known before the machine votes, so it relies on the local log alone. Addresses
    /// that only the other members know are checked later (`members::duplicates`).
    async fn check_no_duplicate(&self, address: &str) -> Result<(), ConsensusError> {
        match self.membership().nodes.get(&self.me) {
            Some(known) if **known != *address && self.peers.has_duplicate_at(known).await => {
                let duplicate = format!("another process of this machine runs at {known}");
                Err(failed("start", duplicate, &self.permanent_failure))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Notifies openraft of each new checkpoint, and purges the entries up to the previous one,
    /// unless a follower needs them after its last checkpoint. One that is further behind gets a
    /// checkpoint.
    ///
    /// Nothing is purged while history is missing here. A follower may be the last machine that has
    /// it, and a checkpoint would replace that follower's log.
    async fn purge_checkpointed(
        self,
        distance: CheckpointDistance,
        mut written: mpsc::UnboundedReceiver<CheckpointFile>,
    ) {
        let mut own = OwnCheckpoints::default();
        while let Some(file) = written.recv().await {
            own.set_distance(distance.bytes(self.published.now().state.quotas().total()));
            // This fails only if openraft has failed, which `failure` reports.
            let _triggered = self.raft.trigger().snapshot().await;
            let known = self.raft.metrics().borrow().replication.clone().unwrap_or_default();
            let has = |node: NodeId| {
                let last = RaftIndex(known.get(&node.0)?.map_or(0, |id| id.index));
                self.liveness.has_reached(node, PIECE_TIMEOUT).then_some(last)
            };
            let purgeable = self.sent_checkpoints.purgeable(&mut own, file.raft_index, has);
            if let Some(upto) = purgeable.filter(|_| (self.log_state)().missing.is_none()) {
                let _purged = self.raft.trigger().purge_log(upto.0).await;
            }
        }
    }

    /// Purges the entries that this machine cannot read for others, so that openraft sends a
    /// checkpoint instead. Ends with the engine.
    async fn replace_unreadable(self, unreadable: Unreadable) {
        loop {
            let upto = tokio::select! {
                upto = unreadable.next() => upto.0,
                () = self.stopped() => return,
            };
            let is_covered =
                |metrics: &EngineMetrics| metrics.snapshot.is_some_and(|last| last.index >= upto);
            if !is_covered(&self.raft.metrics().borrow()) {
                // Sealed entries are applied, so the next checkpoint covers them.
                let _triggered = self.raft.trigger().snapshot().await;
                let covered = until(&self.raft, is_covered);
                let _in_time = tokio::time::timeout(COVER_TIMEOUT, covered).await;
            }
            let _purged = self.raft.trigger().purge_log(upto).await;
        }
    }
}

/// Waits until openraft's metrics meet a condition, or openraft has stopped.
async fn until(raft: &Raft<TypeConfig>, condition: impl Fn(&EngineMetrics) -> bool) {
    let _has_ended = raft.metrics().wait_for(|metrics| condition(metrics)).await.is_err();
}

fn config(timing: &Timing) -> Arc<Config> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    // openraft's election timer is off. It uses these times only as the lease during which a
    // follower refuses its vote after it has heard from a leader.
    let lease = millis(timing.election.0);
    let config = Config {
        cluster_name: "etcd".to_owned(),
        // This is also openraft's timeout of an append.
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: lease.saturating_sub(1),
        election_timeout_max: lease,
        // Checkpoints are triggered by bytes of log, and no entry is purged before history can be
        // read from elsewhere.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_elect: false,
        ..Config::default()
    };
    Arc::new(config.validate().expect("the times were checked when they were given"))
}
