//! The start of the engine: creating a group, the check of the directory, and the background tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{Index, LogId, LogStorage, RaftIndex};
use etcd_projections::State;
use etcd_storage::checkpoint::{
    CheckpointDistance, CheckpointError, CheckpointFile, CheckpointStore,
};
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::erasure_pass::Progress;
use futures_util::FutureExt as _;
use openraft::errors::{InitializeError, RaftError};
use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use tokio::sync::{RwLock, Semaphore, mpsc, watch};
use tokio::time::Instant;

use super::checkpoints::incoming_checkpoints::IncomingCheckpoints;
use super::checkpoints::snapshot::Checkpoints;
use super::engine::{
    Consensus, ConsensusError, ConsensusParts, MAX_APPENDS, MAX_HEARTBEATS, failed,
};
use super::environment::{Environment, NodeIdentity};
use super::exclusion::Exclusions;
use super::exclusion::landmarks::Landmarks;
use super::leadership::{self, Inbox};
use super::local_log::log_store::{LogStart, LogStore};
use super::local_log::state_machine::StateMachine;
use super::local_log::unreadable::Unreadable;
use super::read_index::ReadQuorum;
use super::replication::backlog::{Backlog, apply_committed};
use super::replication::connection::{Connections, Network};
use super::timing::Timing;
use super::validation::leader_validation::LeaderValidation;
use super::validation::message_validation::{MessageValidator, check_stored_vote};
use crate::peers::Peers;
use crate::publishing::published::StateReader;

/// What the engine starts from.
pub struct ConsensusOptions<L> {
    pub identity: NodeIdentity,
    pub environment: Environment,
    pub stored: MachineStorage<L>,
    /// The last entry that Raft need not read from the log.
    pub starts_after: Option<LogId>,
    pub state_machine: StateMachine,
    /// Checkpoints, as they are written.
    pub written: mpsc::UnboundedReceiver<CheckpointFile>,
    pub peers: Peers,
    pub leader_validation: LeaderValidation,
    pub published: StateReader,
}

impl Consensus {
    /// Starts the engine, and applies the entries that are known to be committed. A founder creates
    /// the group if the log is empty. A voter campaigns when it hears from no leader.
    pub async fn start<L: LogStorage>(
        options: ConsensusOptions<L>,
    ) -> Result<Self, ConsensusError> {
        let ConsensusOptions { identity, stored, peers, mut state_machine, .. } = options;
        let Environment { hints, timing, clock, .. } = options.environment;
        let (me, address) = (identity.machine.node, identity.machine.peer_address());
        let log = stored.log.clone();
        let unsynced = state_machine.unsynced.clone();
        let permanent_failure = state_machine.permanent_failure.clone();
        check_stored_vote(&log.state())
            .map_err(|error| failed("continue from its stored vote", error, &permanent_failure))?;
        let disk = stored.disk.clone();
        let checkpoints = state_machine.checkpoints.clone();
        let store = log_store_of(&stored, &state_machine, LogStart(options.starts_after));
        let incoming_checkpoints = store.incoming_checkpoints.clone();
        let unreadable = store.unreadable.clone();
        let landmarks = Landmarks::new(log.clone(), state_machine.terms.clone());
        landmarks.start_from(options.published.applied());
        let network = Network::new(peers.clone(), clock, timing, checkpoints.store.clone());
        let network = Arc::new(network.with(landmarks));
        let (config, connections) = (config(&timing), Connections(Arc::clone(&network)));
        let distance = state_machine.writer.distance();
        let applied = apply_committed(&store, &mut state_machine).boxed().await;
        applied.map_err(|error| failed("start", error, &permanent_failure))?;
        refuse_redacted(&checkpoints.store, &options.published.now().state)
            .map_err(|error| failed("start", error, &permanent_failure))?;
        let raft = Raft::new(me.0, config, connections, store, state_machine).boxed().await;
        let raft = raft.map_err(|error| failed("start", error, &permanent_failure))?;
        let watched = log.clone();
        let validator = validator_of(log.clone());
        let (mailbox, inbox) = leadership::channel();
        let parts = ConsensusParts {
            server_metrics: raft.server_metrics(),
            raft,
            me,
            address: Arc::from(address),
            peers,
            liveness: network.liveness.clone(),
            leadership: mailbox,
            network,
            timing,
            incoming_checkpoints,
            exclusions: Exclusions::new(log.state()),
            log_state: Box::new(move || log.state()),
            has_lost_files: Box::new(move || watched.vanished_file().is_some()),
            validator,
            appends: Arc::new(Semaphore::new(MAX_APPENDS)),
            backlog: Backlog::default(),
            heartbeats: Arc::new(Semaphore::new(MAX_HEARTBEATS)),
            is_checked: watch::Sender::new(false),
            proposing: RwLock::default(),
            read_quorum: ReadQuorum::default(),
            disk,
            pauses: unsynced.pauses.clone(),
            unsynced,
            leader_validation: options.leader_validation,
            published: options.published,
            permanent_failure,
            is_stopping: false.into(),
            begun: Instant::now(),
        };
        let consensus = Self { parts: Arc::new(parts) };
        consensus.take_part(identity.creates_cluster).await?;
        consensus.spawn_tasks(distance, options.written, unreadable, checkpoints, inbox, hints);
        Ok(consensus)
    }

    /// Creates the group if this is its founder, and checks that this machine may take part in it.
    async fn take_part(&self, is_founder: bool) -> Result<(), ConsensusError> {
        if is_founder {
            self.found(self.address.to_string()).await?;
        }
        self.learn_addresses().await?;
        let checked = self.check_no_duplicate().await;
        checked.map_err(|exclusion| failed("start", exclusion, &self.permanent_failure))
    }

    /// Passes the addresses of the members in the log to the connections.
    async fn learn_addresses(&self) -> Result<(), ConsensusError> {
        // After this response openraft's metrics hold the membership.
        let responded = self.raft.is_initialized().boxed().await;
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
        checkpoints: Checkpoints,
        inbox: Inbox,
        hints: Vec<String>,
    ) {
        task::spawn(self.clone().check_at_start());
        task::spawn(self.clone().purge_checkpointed(distance, written));
        task::spawn(self.clone().purge_unreadable(unreadable));
        task::spawn(leadership::run(self.clone(), inbox, hints));
        task::spawn(super::contact::round_trip::run(self.clone()));
        task::spawn(self.clone().repair_checkpoints(checkpoints));
    }

    /// Creates a group of one, unless the log has a group already.
    async fn found(&self, address: String) -> Result<(), ConsensusError> {
        let founder = BTreeMap::from([(self.me.0, BasicNode { addr: address })]);
        match self.raft.initialize(founder).boxed().await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(failed("found a cluster", error, &self.permanent_failure)),
        }
    }
}

fn log_store_of<L: LogStorage>(
    stored: &MachineStorage<L>,
    state_machine: &StateMachine,
    start: LogStart,
) -> LogStore<L> {
    let checkpoints = state_machine.checkpoints.store.clone();
    LogStore {
        log: stored.log.clone(),
        starts_after: Some(start),
        redacted_upto: redacted_upto(stored),
        incoming_checkpoints: IncomingCheckpoints::new(checkpoints, stored.disk.clone()),
        unsynced: state_machine.unsynced.clone(),
        unreadable: Unreadable::default(),
        permanent_failure: state_machine.permanent_failure.clone(),
        required_format: stored.checkpoints.required_format().clone(),
    }
}

fn validator_of(log: impl LogStorage) -> MessageValidator {
    // Entries that cannot be read are not compared. Their readers report the error.
    MessageValidator::new(move |range, max| log.entries(range, max).unwrap_or_default())
}

fn config(timing: &Timing) -> Arc<Config> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    // openraft's election timer is off. It uses these times only as the lease of a leader: for so
    // long after a heartbeat, it may propose, and the follower refuses its vote to others.
    let lease = millis(timing.election.0);
    let heartbeat = millis(timing.heartbeat);
    let config = Config {
        cluster_name: "etcd".to_owned(),
        heartbeat_interval: heartbeat,
        // Recent entries make a heartbeat needless. Both intervals together have to stay well below the lease.
        heartbeat_min_interval: Some(heartbeat.min(lease.saturating_sub(heartbeat)) / 4),
        election_timeout_min: lease.saturating_sub(1),
        election_timeout_max: lease,
        // Checkpoints are triggered by bytes of log, and no entry is purged before history can be
        // read from elsewhere.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_elect: false,
        // A restarted leader would campaign without a pre-vote, and before the check for duplicates.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    Arc::new(config.validate().expect("the times were checked when they were given"))
}

/// Ensures that no checkpoint is sent that an erasure may have redacted. This machine may have started from such
/// a checkpoint, if the later ones are damaged.
fn refuse_redacted(checkpoints: &CheckpointStore, state: &State) -> Result<(), CheckpointError> {
    let begun = Progress::read(checkpoints).newest_begun(state.tree().erasures().last());
    // A recovery may have cut the erasure off the log, and a checkpoint of the state must remain possible.
    let erased = begun.min(state.position().index);
    if erased > Index(0) { checkpoints.refuse_before(erased) } else { Ok(()) }
}

/// Returns the last entry that an erasure may have redacted.
/// It is at most the commit point, since no checkpoint can be written beyond that.
fn redacted_upto<L: LogStorage>(stored: &MachineStorage<L>) -> Option<RaftIndex> {
    let progress = Progress::read(&stored.checkpoints);
    let committed = stored.log.state().committed?;
    (progress.last > RaftIndex(0)).then_some(progress.last.min(committed.index))
}
