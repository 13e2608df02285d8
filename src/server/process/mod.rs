//! Runs a machine: start, serve, stop.
//!
//! ```text
//! lock the directory ─▶ bind the ports ─▶ check the log ─▶ read the checkpoint ─▶ replay the log
//!                                                                                     │
//! exit ◀─ sync ◀─ finish requests, end watches ◀─ hand over ◀─ signal ◀─ serve ◀──────┘
//! ```
//!
//! Health checks are answered as soon as the ports are bound; clients are served only after the
//! start.
//!
//! A failed write to the log ends the process immediately: see `end_process`.

mod admin_socket;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod allocator;
mod auto_tls;
mod bootstrap;
mod earlier_cluster;
mod early;
mod error;
mod founding;
mod hidden_data;
mod listen;
mod local_parts;
mod mirror;
mod options;
mod peer_auto_tls;
mod plan;
mod prepare;
mod recovery;
mod script_lines;
mod security;
mod served_replay;
mod service_manager;
mod signals;
mod socket_file;
mod stop;

use std::convert::Infallible;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use etcd_base::memory::{Memory, MemoryPlan};
use etcd_base::retention_types::Settings;
use etcd_base::util::clock::Clock;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::pauses::running_timeout;
use etcd_base::util::{stderr, task};
use etcd_cluster::consensus::{Consensus, Environment, NodeIdentity};
use etcd_cluster::reads_and_writes::data_limit::Limits;
use etcd_log::{Index, LogError, LogFormat, LogStorage as _, Wal};
use etcd_machine::operations::Node;
use etcd_machine::operations::assemble::{self, NodeParts, StartPoint};
use etcd_machine::upkeep::BackfillSource;
use etcd_projections::Position;
use etcd_storage::backup::{BackupSource, BackupTask, Drafts, Recipient};
use etcd_storage::checkpoint::{Checkpoint, CheckpointFile, CheckpointStore};
use etcd_storage::directory::clock_file::ClockFile;
use etcd_storage::directory::data_dir::{DataDir, DataDirError, Identity};
use etcd_storage::directory::disk_space::DiskSpace;
use etcd_storage::directory::founding_file::FoundingFile;
use etcd_storage::directory::identity::RequiredFormat;
use etcd_storage::directory::machine_storage::MachineStorage;
use etcd_storage::directory::marker::{self, Marker};
use etcd_storage::directory::recovery::start_state;
use etcd_storage::events::EventStore;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet, block_in_place};

use crate::api::{self, Stage, Startup};

use admin_socket::AdminSocket;
use error::{exclude_running, failed_start, system};
use listen::{Listeners, Ports, describe};
use local_parts::LocalParts;
use mirror::{MirrorStart, refuse_directory_of_etcd, spare_port_of_etcd};
use recovery::Recovery;
use signals::{log_reloads, stop_signal};
use stop::OpenPorts;

#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub use allocator::configure_allocator;
pub use error::ServeError;
pub use error::end_process;
pub use mirror::is_ordinary_store;
pub use options::{EtcdFeatures, ListenAddresses, Options, TlsOptions};
pub use prepare::{StartTools, ToolResult};
pub use security::{client_tls, peer_tls};
pub use served_replay::serve_replay;
pub use signals::{survive_file_size_limit, survive_hangup};

/// How long the log may take to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long work that may be abandoned is given to end by itself.
const ABANDON_TIMEOUT: Duration = Duration::from_millis(100);

/// Runs a machine until it is stopped.
///
/// # Errors
///
/// If it cannot start, if consensus fails, or if the log cannot be closed. A failed write to the
/// log ends the process immediately.
pub fn run(mut options: Options, tools: StartTools) -> Result<(), ServeError> {
    stderr::start_queue().map_err(system("start threads"))?;
    refuse_directory_of_etcd(&options)?;
    let data_dir = DataDir::open(&options.data_dir)?.with_log_format(options.log_format);
    marker::refuse_unfinished(data_dir.path())?;
    spare_port_of_etcd(&data_dir, &mut options);
    raise_file_limit();
    let plan = *Memory::with_workers(options.workers).plan();
    if let Some(wanted) = options.workers.filter(|wanted| *wanted > plan.workers()) {
        tracing::warn!("--workers is {wanted}, but the memory allows only {}", plan.workers());
    }
    let runtime = runtime_for(&plan)?;
    // Abandoned tasks may still write when this function returns, so only the end of the process
    // releases the lock of the directory.
    let data_dir: &'static DataDir = Box::leak(Box::new(data_dir));
    let is_for_scripts = options.logs_ready_line;
    // On a worker thread, because the log wakes this task often.
    let served =
        runtime.block_on(async { task::spawn(start_and_run(data_dir, options, tools)).await });
    // An incomplete checkpoint or a replay can be abandoned.
    runtime.shutdown_timeout(ABANDON_TIMEOUT);
    let served = served.unwrap_or_else(resume_panic);
    if is_for_scripts && let Err(error) = &served {
        script_lines::log_end(error);
    }
    served
}

fn raise_file_limit() {
    if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
}

/// Starts as many threads as the memory allows.
fn runtime_for(plan: &MemoryPlan) -> Result<Runtime, ServeError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(plan.workers())
        .max_blocking_threads(plan.blocking_threads())
        .enable_all()
        .build()
        .map_err(system("start threads"))
}

/// Resumes the panic of an awaited task.
fn resume_panic<T>(failure: JoinError) -> T {
    std::panic::resume_unwind(failure.into_panic())
}

async fn start_and_run(
    data_dir: &'static DataDir,
    options: Options,
    tools: StartTools,
) -> Result<(), ServeError> {
    let mut stop = pin!(stop_signal()?);
    task::spawn(log_reloads());
    let startup = Startup::default();
    let notifier = task::spawn(service_manager::notify(startup.clone()));
    // In a task of its own, so that a signal is handled while a long log is read.
    let mut starting = task::spawn(Server::start(data_dir, options, tools, startup.clone()));
    let ended = tokio::select! {
        server = &mut starting => {
            let server = server.unwrap_or_else(resume_panic)?;
            server.run(data_dir, &startup, stop).await
        }
        () = stop.as_mut() => {
            tracing::info!("stopped during startup");
            Ok(())
        }
    };
    startup.close();
    // Lets it send its last message to the service manager.
    let _in_time = tokio::time::timeout(ABANDON_TIMEOUT, notifier).await;
    ended
}

/// A machine that is ready to serve.
struct Server {
    node: Node,
    consensus: Consensus,
    wal: Wal,
    listeners: Listeners,
    identity: Identity,
    recovery: Recovery,
    logs_ready_line: bool,
    mirror: Option<MirrorStart>,
}

/// Completes a directory whose log is open: a new one gets its identity.
fn settle(
    data_dir: &DataDir,
    wal: &Wal,
    identity: &Identity,
    is_known: bool,
) -> Result<(), DataDirError> {
    if !is_known {
        // The finding was about the previous identity.
        Marker::Excluded.remove(data_dir.path())?;
        data_dir.claim(identity, LogFormat::FIRST)?;
    } else if let Err(error) = data_dir.keep_etcd_out() {
        // A machine has to start on a full disk, too.
        tracing::warn!("cannot keep etcd 3 out of the data directory: {}", ErrorChain(&error));
    }
    wal.require_files(vec![data_dir.archive(), data_dir.path().join("node.json")]);
    Ok(marker::clear_unstarted(data_dir.path())?)
}

impl Server {
    async fn start(
        data_dir: &DataDir,
        mut options: Options,
        tools: StartTools,
        startup: Startup,
    ) -> Result<Self, ServeError> {
        let started = Instant::now();
        // `--force-new-cluster` empties the list, but the probes must notice if the lost machines return.
        let listed = options.join.clone();
        let LocalParts { listeners, security, identity, is_known, wal, recovered, metrics } =
            LocalParts::open(data_dir, &mut options, tools, &startup).await?;
        listeners.warn()?;
        security.log_hint(&listeners.addresses.clients);
        let network = Arc::new(security.sockets());
        settle(data_dir, &wal, &identity, is_known)?;
        let (checkpoints, checkpoint, file) =
            open_checkpoints(data_dir, &wal, options.ring_capacity)?;
        let (position, applied) = (checkpoint.state.position(), checkpoint.applied);
        let events = block_in_place(|| open_events(data_dir, &identity, position));
        let (from, has_list) = (position.index, !options.join.is_empty() || !options.may_found);
        let filled = wal.clone();
        let reader = wal.reader();
        let memory = Memory::with_workers(options.workers);
        let starts_after = applied.min(reader.last_archived().max(reader.state().purged));
        let disk = DiskSpace::watch(data_dir.path().to_owned(), options.reserve);
        let checkpoints = checkpoints.with_disk(disk.clone());
        let backup = backup_task(data_dir, &identity, &wal, &checkpoints, &options);
        let starting = assemble::start(NodeParts {
            identity: NodeIdentity {
                cluster: identity.cluster,
                machine: describe(&identity, &listeners.addresses),
                reads: options.log_format,
                compatible_with: options.compatible_with,
                creates_cluster: !identity.joined,
            },
            environment: Environment {
                network,
                hints: if options.join.is_empty() { listed } else { options.join },
                timing: options.timing,
                clock: Clock::default(),
                metrics,
            },
            stored: MachineStorage { log: wal.clone(), checkpoints, disk },
            start: StartPoint { checkpoint, file, starts_after },
            backfill: BackfillSource(Arc::new(move || Some(Box::new(filled.backfill()?)))),
            retention: Settings {
                retain: options.retain,
                segment_bytes: options.segment_bytes.into(),
            },
            checkpoint_distance: options.checkpoint_distance,
            events,
            clock_file: Some(ClockFile::of(data_dir.path())),
            peer_auto_tls: security.own(),
            backup_task: Some(backup),
            limits: Limits::of(memory.plan(), options.data_limit, options.quota),
            memory,
        });
        let (node, consensus) = starting.await.map_err(|error| failed_start(data_dir, error))?;
        options.join_policy.accepts_plain = listeners.peer_port.accepts_plain();
        node.prepare_joins(options.join_policy, FoundingFile::of(data_dir.path()))
            .map_err(DataDirError::from)?;
        node.set_replaced_clusters(marker::replaced_clusters(data_dir.path()));
        node.set_metrics_policy(options.metrics_policy);
        security.recycle_connections(&node);
        options.of_etcd.enable(&node);
        startup.reach(Stage::CatchingUp(node.clone()));
        let recovery = Recovery { recovered, from, started, joined: identity.joined, has_list };
        let logs_ready_line = options.logs_ready_line;
        let mirror = MirrorStart::of(&node, options.mirror, &identity, is_known);
        Ok(Self { node, consensus, wal, listeners, identity, recovery, logs_ready_line, mirror })
    }

    /// Serves until it is stopped, or consensus fails. A new machine serves clients only after it has
    /// caught up, and a new cluster only after a majority of its machines has a vote.
    async fn run(
        self,
        data_dir: &DataDir,
        startup: &Startup,
        stop: impl Future<Output = ()>,
    ) -> Result<(), ServeError> {
        let Self { node, consensus, wal, listeners, identity, recovery, logs_ready_line, mirror } =
            self;
        let Listeners { ports, client_port, peer_port, has_fixed_peer_port, .. } = listeners;
        let Ports { clients, peers, monitoring, page, files: _files } = ports;
        let (close_peers, peers_close) = watch::channel(false);
        let peers = api::serve_peers(peers, node.clone(), peer_port, peers_close.into());
        let peers = task::spawn(peers);
        task::spawn(node.clone().log_conditions());
        let mut serving = JoinSet::new();
        if !monitoring.is_empty() {
            // Also while the machine is not ready.
            let tls = client_port.tls.clone();
            task::spawn_in(&mut serving, api::serve_monitoring(monitoring, node.clone(), tls));
        }
        let admin_socket = OnceLock::new();
        let serve = async {
            node.check_not_outdated(has_fixed_peer_port).await?;
            admin_socket.get_or_init(|| AdminSocket::open(data_dir.path(), node.clone()));
            if let Some(listener) = page {
                let page = api::serve_page(listener, node.clone(), client_port.clone());
                task::spawn_in(&mut serving, page);
            }
            let is_new = prepare_new(&node, mirror, data_dir).await?;
            startup.reach(Stage::Serving(node.clone()));
            task::spawn_in(&mut serving, api::serve_clients(clients, node.clone(), client_port));
            if !is_new {
                node.introduce().await;
                node.until_in_role().await;
            }
            node.log_metrics_access();
            mirror::finish_start(&node, data_dir);
            recovery.report(wal.reader().archived(), &node);
            if logs_ready_line {
                script_lines::log_ready(&node);
            }
            std::future::pending::<Result<Infallible, ServeError>>().await
        };
        let ended = tokio::select! {
            () = stop => {
                tracing::info!("stopping");
                Ok(())
            }
            failure = consensus.failure() => return Err(failure.into()),
            () = consensus.until_removed() => Err(ServeError::Removed),
            found = consensus.until_excluded() => Err(exclude_running(data_dir, &consensus, found).await),
            outdated = node.until_outdated() => Err(outdated.into()),
            Err(error) = serve => Err(error),
        };
        if matches!(ended, Err(ServeError::Removed)) {
            data_dir.update_identity(&Identity { removed: true, ..identity })?;
        }
        let ports = OpenPorts { clients: serving, peers, close_peers };
        stop::finish(ports, &node, &consensus, startup, ended.is_ok()).await;
        // One that is found during the stop counts, too.
        let ended = match (ended, consensus.exclusion()) {
            (Ok(()), Some(late)) => Err(exclude_running(data_dir, &consensus, late).await),
            (ended, _) => ended,
        };
        close(wal).await?;
        ended?;
        tracing::info!("stopped; the log is complete on disk");
        Ok(())
    }
}

/// Waits until a new machine may serve clients. Returns whether it is new.
async fn prepare_new(
    node: &Node,
    mirror: Option<MirrorStart>,
    dir: &DataDir,
) -> Result<bool, ServeError> {
    let becomes_mirror = if let Some(it) = mirror { it.check(node, dir).await? } else { false };
    let is_empty = node.current().state.position().index == Index(0);
    if !is_empty && !node.is_founding() && !becomes_mirror {
        return Ok(false);
    }
    node.introduce().await;
    // No client may write before that.
    if becomes_mirror && !node.become_mirror().await {
        return Err(ServeError::NoMirror(dir.path().to_owned()));
    }
    node.until_in_role().await;
    node.until_bootstrapped().await;
    Ok(true)
}

/// Returns the task that backs up the log.
fn backup_task(
    data_dir: &DataDir,
    identity: &Identity,
    wal: &Wal,
    checkpoints: &CheckpointStore,
    options: &Options,
) -> BackupTask {
    let recipient = options.backup_recipient.clone();
    // No erasure would find the values in what the last process has left.
    let _removed = std::fs::remove_dir_all(data_dir.drafts());
    if let Err(error) = Recipient::record(recipient.as_ref(), data_dir.path()) {
        tracing::warn!("cannot record whether backups are encrypted: {}", ErrorChain(&error));
    }
    let source = BackupSource {
        cluster: identity.cluster,
        replaces: marker::replaced_clusters(data_dir.path()),
        node: identity.node,
        dir: data_dir.path().to_owned(),
        log: wal.reader(),
        checkpoints: checkpoints.clone(),
        end: None,
    };
    BackupTask::new(source, Drafts::Within(data_dir.drafts()), recipient, options.backup.clone())
}

/// Opens the checkpoints. Returns them with the one from which the machine starts, and its file.
fn open_checkpoints(
    data_dir: &DataDir,
    wal: &Wal,
    ring_capacity: usize,
) -> Result<(CheckpointStore, Checkpoint, Option<CheckpointFile>), ServeError> {
    let store = CheckpointStore::new(data_dir.checkpoints(), ring_capacity)
        .with_required_format(RequiredFormat::of(data_dir.path()));
    let (checkpoint, file) = block_in_place(|| start_state(data_dir, &store, wal, ring_capacity))?;
    store.required_format().note(checkpoint.state.format())?;
    Ok((store, checkpoint, file))
}

/// Opens the event store. It is only a cache, so the machine runs without it if that fails.
fn open_events(data_dir: &DataDir, identity: &Identity, at: Position) -> Option<EventStore> {
    let opened = EventStore::open(&data_dir.events(), identity.cluster, at);
    let warn = |error| {
        tracing::warn!(
            "cannot store events, so the past cannot be read here: {}",
            ErrorChain(&error)
        );
    };
    opened.map_err(warn).ok()
}

/// Closes the log.
async fn close(wal: Wal) -> Result<(), ServeError> {
    if let Some(path) = wal.vanished_file() {
        return Err(ServeError::Vanished(path));
    }
    let dir = wal.reader().dir().to_owned();
    let closed = tokio::task::spawn_blocking(move || wal.close());
    match running_timeout(CLOSE_TIMEOUT, closed).await {
        Ok(Ok(closed)) => Ok(closed?),
        Ok(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
        Err(_) => Err(LogError::Stalled { dir, seconds: CLOSE_TIMEOUT.as_secs() }.into()),
    }
}
