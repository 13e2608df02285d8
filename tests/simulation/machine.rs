//! A machine of the simulation: the product's own code on a simulated disk, network and clock.
#![expect(
    deprecated,
    reason = "these items also lose the revisions, so that the next write diverges"
)]

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU16, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types;
use etcd_base::util::clock::Clock;
use etcd_cluster::authentication::Principal;
use etcd_cluster::consensus::{
    Consensus, ConsensusError, Environment, Exclusion, NodeIdentity, Timing,
};
use etcd_cluster::peers::{self, Connect};
use etcd_log::{
    ClusterId, Index, KeyPath, LogFormat, LogStorage as _, LogTime, Machine, NodeId, RaftIndex,
};
use etcd_machine::join::{Accepted, Applicant, JoinRefused, join};
use etcd_machine::operations::Limits;
use etcd_machine::operations::Node;
use etcd_machine::operations::assemble::{self, NodeParts, StartPoint};
use etcd_machine::upkeep::BackfillSource;
use etcd_projections::{SnapshotItem, State, TreeEntry};
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, CheckpointStore, leads_into};
use etcd_storage::directory::clock_file::ClockFile;
use etcd_storage::directory::machine_storage::MachineStorage as Storage;
use etcd_storage::events::EventStore;
use tempfile::TempDir;
use tokio::time::Instant;

use super::client::KEYS;
use super::config::Config;
use super::dice::Dice;
use super::forgetting::member_of;
use super::links::Links;
use super::log::{Disk, SimLog};
use super::members::is_replica;
use super::processes::Failure;
use super::world::World;
use super::{bursts, client, operator, past, probe, reads, users};

/// The id of the cluster.
pub(crate) const CLUSTER: ClusterId = ClusterId(1);

/// The port of a machine before it first moves.
const PORT: u16 = 7001;

/// The start of every simulation, since 1970.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_373_500_000);

/// Everything a machine has on disk, and its clock.
#[derive(Debug)]
pub(crate) struct MachineStorage {
    config: Arc<Config>,
    pub(crate) identity: Mutex<Option<Identity>>,
    /// The id that the cluster has given it, if it was added before its start.
    added_as: Mutex<Option<NodeId>>,
    pub(crate) disk: Arc<Mutex<Disk>>,
    pub(crate) checkpoints: TempDir,
    /// How far its clock is ahead from the start.
    ahead: Duration,
    /// The seconds that a fault adds to that.
    jumped: Arc<AtomicI64>,
    /// For how long its computer was suspended.
    suspended: Arc<Mutex<Duration>>,
    /// The port at which it listens.
    port: AtomicU16,
    /// The event store. It is never synced, because it is a cache.
    events: TempDir,
    /// The directory of the clock file.
    clock: TempDir,
    /// Whether it reads only the first format of the log, as an old version does.
    is_old: AtomicBool,
}

/// The identity of a machine, once it is in a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) founder: bool,
    pub(crate) node: NodeId,
}

impl MachineStorage {
    /// Creates the storage of a machine that was never started, with a clock this far ahead.
    pub(crate) fn new(ahead: Duration, config: &Arc<Config>) -> Self {
        Self {
            config: Arc::clone(config),
            identity: Mutex::default(),
            added_as: Mutex::default(),
            disk: Arc::new(Mutex::new(Disk::new(config))),
            checkpoints: memory_dir(),
            ahead,
            jumped: Arc::default(),
            suspended: Arc::default(),
            port: AtomicU16::new(PORT),
            events: memory_dir(),
            clock: memory_dir(),
            is_old: AtomicBool::new(false),
        }
    }

    /// Sets whether the machine runs an old version from its next start on.
    pub(crate) fn set_old(&self, is_old: bool) {
        self.is_old.store(is_old, Ordering::Relaxed);
    }

    /// The newest format of the log that the machine reads.
    pub(crate) fn reads(&self) -> LogFormat {
        let is_old = self.is_old.load(Ordering::Relaxed);
        if is_old { LogFormat::FIRST } else { LogFormat::NEWEST }
    }

    pub(crate) fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap()
    }

    /// The address of the machine from its next start on.
    pub(crate) fn address(&self, name: &str) -> String {
        format!("{name}:{}", self.port.load(Ordering::Relaxed))
    }

    /// Changes the address of the machine from its next start on.
    pub(crate) fn move_away(&self) {
        self.port.fetch_add(1, Ordering::Relaxed);
    }

    /// Takes the address of the storage that it replaces.
    pub(crate) fn take_port_of(&self, replaced: &Self) {
        self.port.store(replaced.port.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Creates empty storage with the same clock.
    pub(crate) fn empty(&self) -> Self {
        Self::new(self.ahead, &self.config)
    }

    /// Sets how many seconds a fault puts the clock ahead, or behind if negative.
    pub(crate) fn jump(&self, seconds: i64) {
        self.jumped.store(seconds, Ordering::Relaxed);
    }

    /// Lets time pass for its wall clock and its uptime, but not for its timers.
    pub(crate) fn suspend(&self, time: Duration) {
        *self.suspended.lock().unwrap() += time;
    }

    /// Copies the storage; `None` for the real log, whose files may be incomplete at any time.
    pub(crate) fn copy(&self) -> Option<Self> {
        let copy = Self {
            identity: Mutex::new(*self.identity.lock().unwrap()),
            disk: Arc::new(Mutex::new(self.disk().copy(&self.config)?)),
            jumped: Arc::clone(&self.jumped),
            port: AtomicU16::new(self.port.load(Ordering::Relaxed)),
            ..self.empty()
        };
        for file in std::fs::read_dir(self.checkpoints.path()).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), copy.checkpoints.path().join(file.file_name())).unwrap();
        }
        Some(copy)
    }

    pub(crate) fn checkpoint_store(&self) -> CheckpointStore {
        CheckpointStore::new(self.checkpoints.path().to_owned(), self.config.ring)
    }

    pub(crate) fn has_checkpoint(&self) -> bool {
        self.newest_checkpoint().is_some()
    }

    /// The last entry in the newest checkpoint.
    pub(crate) fn newest_checkpoint(&self) -> Option<RaftIndex> {
        self.checkpoint_store().newest(|_| true).unwrap().map(|(_, file)| file.raft_index)
    }

    /// Removes a key from the newest checkpoint, as a memory error would. Returns the key, if there
    /// was one.
    pub(crate) fn lose_key(&self, dice: &Dice) -> Option<KeyPath> {
        let store = self.checkpoint_store();
        let (checkpoint, _) = store.newest(|_| true).unwrap()?;
        let Checkpoint { applied, membership, state } = checkpoint;
        let keys = KEYS.map(|key| KeyPath::clean(key).unwrap());
        let is_there =
            |key: &KeyPath| matches!(state.tree().entry(key), Some(TreeEntry::File { .. }));
        let there: Vec<_> = keys.into_iter().filter(is_there).collect();
        let lost = (!there.is_empty()).then(|| dice.pick(&there).clone())?;
        let is_lost = |item: &SnapshotItem| match item {
            SnapshotItem::File { key, .. } => *key == lost,
            _ => false,
        };
        let pieces: Vec<_> = state.snapshot_items().filter(|item| !is_lost(item)).collect();
        let mut summary = state.snapshot_header();
        summary.nodes -= 1;
        let state = State::from_snapshot(&summary, pieces, self.config.ring).unwrap();
        store.write(&Checkpoint { applied, membership, state }).unwrap();
        Some(lost)
    }

    /// Cuts a file of the event store short, or flips a bit in it.
    pub(crate) fn damage_events(&self, dice: &Dice) {
        let paths = std::fs::read_dir(self.events.path()).unwrap().map(|it| it.unwrap().path());
        let mut files: Vec<_> = paths.filter(|path| path.is_file()).collect();
        files.sort();
        let Some(file) = files.get(dice.below(files.len().max(1))) else { return };
        let mut bytes = std::fs::read(file).unwrap();
        let at = dice.below(bytes.len().max(1));
        match bytes.get_mut(at) {
            Some(byte) if dice.one_in(2) => *byte ^= 1,
            _ => bytes.truncate(at),
        }
        std::fs::write(file, bytes).unwrap();
    }

    fn clock(&self, elapsed: Duration) -> Clock {
        let started = Instant::now();
        let at_start = EPOCH + elapsed + self.ahead;
        let jumped = Arc::clone(&self.jumped);
        let suspended = Arc::clone(&self.suspended);
        let uptime = move || started.elapsed() + *suspended.lock().unwrap();
        let passed = uptime.clone();
        let wall = Clock::new(move || {
            let now = at_start + passed();
            let jumped = jumped.load(Ordering::Relaxed);
            let by = Duration::from_secs(jumped.unsigned_abs());
            let now = if jumped < 0 { now.saturating_sub(by) } else { now + by };
            LogTime(u64::try_from(now.as_nanos()).expect("the simulated time fits into 64 bits"))
        });
        wall.with_uptime(uptime)
    }
}

/// Creates a directory in memory if possible. The simulation decides what a crash loses, so a real
/// sync would only take time.
pub(crate) fn memory_dir() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap()
}

/// Runs a machine until it crashes or is removed from the cluster.
pub(crate) async fn run(world: World, name: String, through: Vec<String>) -> Result<(), Failure> {
    let stored = world.stored(&name);
    let (name, address) = (Arc::<str>::from(&*name), stored.address(&name));
    let described = described(member_of(&name), &address);
    let known = *stored.identity.lock().unwrap();
    let identity = match known {
        Some(identity) => identity,
        None if through.is_empty() => {
            Identity { cluster: CLUSTER, founder: true, node: described.node }
        }
        None => match join_cluster(&world, &described, &through).await {
            Ok(identity) => identity,
            // One history may have removed the machine that another one has never seen.
            Err(refused) if world.has_split() => {
                world.stop_for_good(&name, &refused);
                return Ok(());
            }
            Err(refused) => return Err(refused.into()),
        },
    };
    let described = Machine { node: identity.node, ..described };
    *stored.identity.lock().unwrap() = Some(identity);
    let through = world.choose_hints(&name, known.is_none().then_some(through));
    let parts = parts(&world, &stored, described, identity, world.links().of(&name), through)?;
    let (node, consensus) = match Box::pin(assemble::start(parts)).await {
        Ok(started) => started,
        Err(error) => return fail(&world, &name, error),
    };
    if identity.cluster != CLUSTER {
        node.set_replaced_clusters(vec![CLUSTER]);
    }
    world.up(&name, &node, &consensus);
    tokio::spawn(listen(world.links().clone(), address, node.clone()));
    if world.config().has_copies {
        let client = node.client(Principal::Owner);
        tokio::spawn(reads::witness(world.clone(), Arc::clone(&name), client, consensus.clone()));
    }
    let serving = serve(&world, &name, &node, &consensus);
    tokio::select! {
        failure = consensus.failure() => return fail(&world, &name, failure),
        () = consensus.until_removed() => {}
        exclusion = consensus.until_excluded() => return stay_out(&world, &name, exclusion),
        () = serving => {}
    }
    world.note(format_args!("{name} was removed"));
    world.check_removal(&name, &consensus)?;
    world.removed(&name);
    node.close();
    Ok(())
}

/// Ends a machine whose engine has failed, or does not start. Fails unless a fault explains that.
fn fail(world: &World, name: &str, error: ConsensusError) -> Result<(), Failure> {
    if world.is_damaged(name) {
        world.stopped(name, &error);
    } else if let Some(exclusion) = error.exclusion().filter(|_| world.config().has_copies) {
        world.excluded(name, exclusion)?;
    } else if error.is_permanent() && world.has_contradicted_a_leader(name) {
        // If a term was used twice, the ids of two histories agree, and only a check of the state tells them apart.
        world.stop_for_good(name, &error);
    } else {
        return Err(error.into());
    }
    Ok(())
}

/// Ends a machine that has excluded itself. Fails if its finding is false.
fn stay_out(world: &World, name: &str, exclusion: Exclusion) -> Result<(), Failure> {
    if world.config().has_copies {
        return Ok(world.excluded(name, &exclusion)?);
    }
    if let Exclusion::Duplicate(address) | Exclusion::ReportedDuplicate(address) = &exclusion {
        world.note(format_args!("{name} is announced at {address}, and stops"));
        world.superseded(name);
    } else if world.running_set_back().as_deref() == Some(name) {
        world.stopped(name, &exclusion);
    } else {
        return Err(exclusion.into());
    }
    Ok(())
}

/// Asks to join until a cluster accepts the machine, with the id that it was added with, if it was.
async fn join_cluster(
    world: &World,
    machine: &Machine,
    through: &[String],
) -> Result<Identity, JoinRefused> {
    let (name, stored) = (&machine.name, world.stored(&machine.name));
    loop {
        let node = stored.added_as.lock().unwrap().unwrap_or(machine.node);
        let machine = Machine { node, ..machine.clone() };
        let applicant = Applicant { machine, reads: stored.reads(), is_replica: is_replica(name) };
        let accepted = tokio::select! {
            biased;
            accepted = join(&applicant, through, world.links().of(name)) => accepted,
            current = addresses_if_all_are_gone(world, name, through) => {
                join(&applicant, &current, world.links().of(name)).await
            }
        };
        match accepted {
            Ok(Accepted::Joined(cluster)) => return Ok(Identity { cluster, founder: false, node }),
            Ok(Accepted::Added(node)) => *stored.added_as.lock().unwrap() = Some(node),
            // A service manager starts it again.
            Err(refused) if refused.to_string().contains("a learner was added") => {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            Err(refused) => return Err(refused),
        }
    }
}

/// Returns the addresses of the other machines if none of them has a listed one. Those have died or
/// moved, so an operator would pass these after a while.
async fn addresses_if_all_are_gone(world: &World, name: &str, listed: &[String]) -> Vec<String> {
    loop {
        tokio::time::sleep(Duration::from_secs(15)).await;
        let current = world.addresses_but(name);
        if !current.is_empty() && !current.iter().any(|address| listed.contains(address)) {
            return current;
        }
    }
}

/// Runs a second process of a machine on a copy of its storage, at another address, until one of
/// the two stops.
pub(crate) async fn run_copy(
    world: World,
    of: String,
    host: String,
    stored: Arc<MachineStorage>,
) -> Result<(), Failure> {
    let identity = stored.identity.lock().unwrap().unwrap();
    let described = Machine { node: identity.node, ..described(&of, &stored.address(&host)) };
    let through = world.addresses_but(&of);
    let parts = parts(&world, &stored, described, identity, world.links().of(&host), through)?;
    world.note(format_args!("{host} is a copy of {of}"));
    let (node, consensus) = match Box::pin(assemble::start(parts)).await {
        Ok(started) => started,
        Err(error) => {
            let Some(why) = error.exclusion() else { return Err(error.into()) };
            world.note(format_args!("{host} does not start: {why}"));
            return Ok(());
        }
    };
    tokio::spawn(listen(world.links().clone(), stored.address(&host), node.clone()));
    let introduced = async {
        node.introduce().await;
        world.note(format_args!("{host} has registered the address of {of}"));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        failure = consensus.failure() => return Err(failure.into()),
        () = consensus.until_removed() => world.note(format_args!("{host} was removed")),
        exclusion = consensus.until_excluded() => {
            if let Exclusion::Duplicate(address) | Exclusion::ReportedDuplicate(address) = exclusion {
                world.note(format_args!("{host} finds {of} at {address}, and stops"));
            } else {
                world.note(format_args!("{host} is older than {of}, and stops"));
            }
        }
        () = introduced => {}
    }
    node.close();
    Ok(())
}

/// Describes a machine as the members list has it.
pub(crate) fn described(name: &str, address: &str) -> Machine {
    // Derived from the name, because no name is used twice.
    let node = NodeId(name.bytes().fold(7, |id, byte| id * 31 + u64::from(byte)));
    Machine {
        name: Arc::from(name),
        node,
        peer_url: Arc::from(format!("http://{address}")),
        client_url: Arc::from(format!("http://{name}:4001")),
    }
}

/// Starts the clients. Those of a new machine have to wait until it is a member.
async fn serve(world: &World, name: &Arc<str>, node: &Node, consensus: &Consensus) {
    let read = || {
        world.spawn_client(reads::run(
            world.clone(),
            Arc::clone(name),
            node.client(Principal::Owner),
        ))
    };
    let is_new = node.now().state.position().index == Index(0);
    if !is_new && !world.is_damaged(name) {
        read();
    }
    node.introduce().await;
    world.ready(name);
    if world.is_damaged(name) {
        tokio::spawn(probe::once(node.client(Principal::Owner)));
    }
    while world.is_damaged(name) {
        // No client may use the damaged state.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    if is_new {
        read();
    }
    let clients = users::client(world, node);
    world.spawn_client(users::run(world.clone(), Arc::clone(name), node.clone()));
    for _ in 0..world.config().clients {
        world.spawn_client(client::run(world.clone(), Arc::clone(name), clients.clone()));
    }
    tokio::spawn(operator::run(world.clone(), Arc::clone(name), clients.clone()));
    if world.config().has_erasures {
        tokio::spawn(crate::erasures::run(world.clone(), node.clone()));
    }
    if world.config().has_bursts {
        tokio::spawn(bursts::run(world.clone(), node.clone(), consensus.clone()));
    }
    world.spawn_client(past::compare(world.clone(), name.to_string(), node.clone()));
    world.spawn_client(crate::positions::run(world.clone(), name.to_string(), clients.clone()));
    tokio::spawn(probe::small(world.clone(), Arc::clone(name), clients.clone()));
    tokio::spawn(probe::large(world.clone(), Arc::clone(name), clients.clone()));
    if world.config().v3_clients > 0 {
        super::v3::spawn(world, name, &clients);
    }
    let watching =
        world.spawn_client(client::keep_watching(world.clone(), Arc::clone(name), clients));
    if watching.await.is_err() {
        // The cluster has split, and the machine continues without these clients.
        std::future::pending::<()>().await;
    }
}

/// Accepts connections of other machines.
pub(crate) async fn listen(links: Links, address: String, node: Node) {
    let mut accepted = links.listen(address);
    while let Some(stream) = accepted.recv().await {
        let node = node.clone();
        tokio::spawn(async move {
            // The other machine sees that the connection has ended.
            let _ended = peers::serve(stream, node, std::future::pending()).await;
        });
    }
}

/// Assembles the parts of a machine from its storage.
fn parts(
    world: &World,
    stored: &MachineStorage,
    machine: Machine,
    identity: Identity,
    network: Arc<dyn Connect>,
    through: Vec<String>,
) -> Result<NodeParts<SimLog>, Failure> {
    let log = SimLog::open(&stored.disk, machine.node, &world.dice());
    let filled = log.clone();
    let checkpoints = stored.checkpoint_store();
    checkpoints.remove_temporary()?;
    checkpoints.clean_up_received(log.state().committed.map(|id| id.index))?;
    let first = log.first();
    let newest = checkpoints.newest(|file| leads_into(file, first))?;
    let (checkpoint, file) = newest.map_or_else(
        || (Checkpoint::empty(State::new(stored.config.ring)), None),
        |(checkpoint, file)| (checkpoint, Some(file)),
    );
    let at = checkpoint.state.position();
    let events = EventStore::open(stored.events.path(), identity.cluster, at)?;
    Ok(NodeParts {
        identity: NodeIdentity {
            cluster: identity.cluster,
            machine,
            reads: stored.reads(),
            compatible_with: None,
            creates_cluster: identity.founder,
        },
        environment: Environment {
            network,
            hints: through,
            timing: Timing { seed: Some(world.dice().number()), ..stored.config.timing },
            clock: stored.clock(world.elapsed()),
            metrics: Metrics::default(),
        },
        start: StartPoint { starts_after: log.starts_after(checkpoint.applied), checkpoint, file },
        stored: Storage { log, checkpoints, disk: stored.disk().space.clone() },
        backfill: BackfillSource(Arc::new(move || filled.filler())),
        retention: retention_types::Settings::default(),
        checkpoint_distance: CheckpointDistance::Fixed(stored.config.checkpoint_bytes),
        events: Some(events),
        clock_file: Some(ClockFile::of(stored.clock.path())),
        peer_auto_tls: None,
        backup_task: None,
        limits: Limits { footprint: stored.config.data_limit, capacity: None, quota: None },
        memory: Memory::of(16 << 30),
    })
}
