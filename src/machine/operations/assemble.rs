//! Assembles a machine from its parts. A server process and a simulation both use this.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::retention_types::Settings;
use etcd_base::util::blocking::busy;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::task;
use etcd_cluster::consensus::checkpoints::snapshot::Checkpoints;
use etcd_cluster::consensus::local_log::state_machine::StateMachine;
use etcd_cluster::consensus::{
    Consensus, ConsensusError, ConsensusOptions, Environment, LeaderValidation, NodeIdentity,
};
use etcd_cluster::peers::Peers;
use etcd_cluster::publishing::log_clock::LogClock;
use etcd_cluster::publishing::published::{self, StateReader};
use etcd_cluster::reads_and_writes::data_limit::Limits;
use etcd_log::{LogId, LogStorage, LogTime, RaftIndex};
use etcd_projections::State;
use etcd_storage::backup::BackupTask;
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointFile, CheckpointWriter};
use etcd_storage::directory::clock_file::ClockFile;
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::erasure_pass::{LogFiles, Progress};
use etcd_storage::events::{EventStore, EventWriter};
use tokio::sync::mpsc;

use super::handle::Foundation;
use super::{Node, PeerAutoTls};
use crate::upkeep::{BackfillSource, Situation, Trimmer, Upkeep, UpkeepOptions};

/// The parts of a machine.
#[derive(Debug)]
pub struct NodeParts<L> {
    /// Its identity.
    pub identity: NodeIdentity,
    /// The network, the clock and the timing.
    pub environment: Environment,
    /// Its log and its checkpoints.
    pub stored: MachineStorage<L>,
    /// Where it starts.
    pub start: StartPoint,
    /// Restores history that is missing from the log.
    pub backfill: BackfillSource,
    /// The amount of log between two checkpoints.
    pub checkpoint_distance: CheckpointDistance,
    /// How much history is kept.
    pub retention: Settings,
    /// The event store, if there is one.
    pub events: Option<EventStore>,
    /// The file that keeps the difference between the clocks across restarts, if there is one.
    pub clock_file: Option<ClockFile>,
    /// The certificates for peer connections, if the machine issues them itself.
    pub peer_auto_tls: Option<PeerAutoTls>,
    /// The backup of its log; `None` if the log is not on disk.
    pub backup_task: Option<BackupTask>,
    /// How much data it takes.
    pub limits: Limits,
    /// Its memory.
    pub memory: Memory,
}

/// The state from which a machine starts.
#[derive(Debug)]
pub struct StartPoint {
    /// The checkpoint.
    pub checkpoint: Checkpoint,
    /// The file of the checkpoint; `None` for the initial state.
    pub file: Option<CheckpointFile>,
    /// The last entry that Raft need not read from the log.
    pub starts_after: Option<LogId>,
}

/// Assembles a machine and starts it. The caller makes it reachable for other machines.
///
/// # Errors
///
/// If its log or its checkpoints cannot be used.
pub async fn start<L: LogStorage>(
    mut parts: NodeParts<L>,
) -> Result<(Node, Consensus), ConsensusError> {
    // A copy of the state must not remain: replaying the log would then copy all that it changes.
    let nothing = Checkpoint::empty(State::new(1));
    let checkpoint = std::mem::replace(&mut parts.start.checkpoint, nothing);
    let write_times = parts.environment.metrics.event_writes();
    parts.events = parts.events.map(|events| events.timed(write_times));
    parts.events.iter().for_each(|events| events.use_memory(&parts.memory));
    let stored_time = stored_time(&parts.stored.log, &checkpoint);
    let reached = reached_time(stored_time, parts.environment.clock.now());
    let trimmer = busy(true, || trimmer(&parts, &checkpoint, reached));
    let NodeParts { identity, environment, stored, start, .. } = &parts;
    let StartPoint { file, starts_after, .. } = start;
    let current = Checkpoints::new(stored.checkpoints.clone(), &checkpoint, file.as_ref());
    let network = Arc::clone(&environment.network);
    let metrics = environment.metrics.clone();
    let peers = Peers::with_metrics(identity.machine.node, identity.cluster, network, metrics)
        .with_min_timeout(environment.timing.for_links(Duration::ZERO));
    let (publisher, reader) =
        published::channel(checkpoint.state, checkpoint.applied, parts.memory.clone());
    let recording = parts.events.as_ref().and_then(|events| record(events, &stored.disk));
    if let Some(events) = &parts.events {
        events.note_erasures(&reader.erasures());
    }
    let stores_events = recording.is_some();
    let replayed = stored.log.state().last.map(|last| last.index);
    let counter = environment.metrics.commit_counter(identity.machine.node, replayed);
    let publisher = publisher.storing(recording.clone()).counting(counter);
    let stored_clock = parts.clock_file.as_ref().and_then(ClockFile::read);
    let log_clock = LogClock::resumed(environment.clock.clone(), stored_clock);
    let (sender, written) = mpsc::unbounded_channel();
    let (noted, distance) = (current.clone(), parts.checkpoint_distance);
    let write_times = environment.metrics.raft.checkpoint_writes.clone();
    let writer = CheckpointWriter::start(
        stored.clone(),
        distance,
        recording,
        move |checkpoint, file, took| {
            write_times.observe(took.as_secs_f64());
            noted.written(checkpoint, file);
            // The receiver is gone once the engine has stopped.
            let _sent = sender.send(file.clone());
        },
    )
    .using(parts.memory.clone());
    let state_machine = StateMachine::new(checkpoint.membership, publisher, current, writer)
        .of_machine(identity.cluster, identity.reads);
    // Boxed: the future is large, and would enlarge that of every caller.
    let consensus = Box::pin(Consensus::start(ConsensusOptions {
        identity: identity.clone(),
        environment: environment.clone(),
        stored: stored.clone(),
        starts_after: *starts_after,
        state_machine,
        written,
        peers: peers.clone(),
        leader_validation: LeaderValidation::new(log_clock.clone(), reader.clone())
            .with_stored_time(stored_time),
        published: reader.clone(),
    }))
    .await?;
    parts.events = parts.events.filter(|_| stores_events);
    let clock_file = parts.clock_file.take();
    let node = start_tasks(parts, trimmer, consensus.clone(), peers, reader, log_clock);
    node.maintain_backup(reached);
    if let Some(file) = clock_file {
        task::spawn(node.clone().store_clock(file, stored_clock));
    }
    Ok((node, consensus))
}

/// Starts the tasks of a machine, on top of its consensus engine.
fn start_tasks<L: LogStorage>(
    parts: NodeParts<L>,
    trimmer: Trimmer<L>,
    consensus: Consensus,
    peers: Peers,
    published: StateReader,
    log_clock: LogClock,
) -> Node {
    let foundation = Foundation {
        identity: parts.identity,
        environment: parts.environment,
        limits: parts.limits,
        disk: parts.stored.disk.clone(),
        log: LogSource::new(parts.stored.log.clone()),
        events: parts.events.clone(),
        peer_auto_tls: parts.peer_auto_tls,
        backup_task: parts.backup_task.clone(),
        consensus: consensus.clone(),
        peers: peers.clone(),
        published: published.clone(),
        log_clock: log_clock.clone(),
        is_replay: false,
    };
    let checkpoints = parts.stored.checkpoints.clone();
    let node = Node::on(foundation, |shutdown| {
        Upkeep::start(UpkeepOptions {
            events: parts.events,
            stored: parts.stored,
            backfill: parts.backfill,
            trimmer,
            backup: parts.backup_task,
            published,
            clock: log_clock,
            consensus,
            peers,
            shutdown,
        })
    });
    task::spawn(node.clone().log_cluster_events());
    task::spawn(node.clone().guard_watches());
    task::spawn(node.clone().enforce_retention(checkpoints));
    task::spawn(node.clone().measure_leader_lag());
    node
}

/// Returns the time of the last batch in the log, whether it is committed or not.
fn stored_time(log: &impl LogStorage, start: &Checkpoint) -> LogTime {
    let after = |id: Option<LogId>| id.map_or(0, |id| id.index.next().0);
    let read = |at| log.entries(RaftIndex(at)..RaftIndex(at + 1), 0).ok()?.pop();
    let mut newest_first = (after(start.applied)..after(log.state().last)).rev().map_while(read);
    let last = newest_first.find_map(|entry| Some(entry.batch()?.time));
    last.unwrap_or(start.state.position().time)
}

/// Returns a time that both the log and the clock have reached. A new machine has only its clock.
fn reached_time(stored: LogTime, now: LogTime) -> LogTime {
    if stored == LogTime(0) { now } else { stored.min(now) }
}

/// Returns the trimmer of the files. On a full disk, it first makes room for what Raft writes at its start.
fn trimmer<L: LogStorage>(
    parts: &NodeParts<L>,
    start: &Checkpoint,
    reached: LogTime,
) -> Trimmer<L> {
    let NodeParts { stored, events, retention, checkpoint_distance, .. } = parts;
    let clock = parts.environment.clock.clone();
    let mut trimmer = Trimmer::new(
        stored.clone(),
        events.clone(),
        *retention,
        *checkpoint_distance,
        clock,
        reached,
    );
    if stored.disk.is_low() {
        let applied = start.applied.map(|id| id.index);
        let situation = Situation {
            applied,
            // Raft does not read sealed entries before the checkpoint.
            purged: applied,
            is_mixed: Progress::read(&stored.checkpoints).files == LogFiles::Mixed,
            backed_up: parts.backup_task.as_ref().and_then(BackupTask::backed_up),
            time: start.state.position().time,
            data_bytes: start.state.quotas().total(),
            ..Situation::default()
        };
        if let Err(error) = trimmer.trim(&situation) {
            tracing::warn!("cannot free disk space: {}", ErrorChain(&error));
        }
    }
    trimmer
}

/// Starts to store events. Without them, this machine cannot read the past.
fn record(events: &EventStore, disk: &DiskSpace) -> Option<Arc<EventWriter>> {
    match EventWriter::start(events.clone(), disk.clone()) {
        Ok(writer) => Some(Arc::new(writer)),
        Err(error) => {
            tracing::warn!(
                "cannot store events, so the past cannot be read here: {}",
                ErrorChain(&error)
            );
            None
        }
    }
}
