//! A machine of the simulation: the product's own code on a simulated disk, network and clock.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::metrics::Metrics;
use etcd_base::retention_types;
use etcd_cluster::authentication::Principal;
use etcd_cluster::consensus::{
    Consensus, ConsensusError, Environment, Exclusion, NodeIdentity, Timing,
};
use etcd_cluster::peers::{self, Connect};
use etcd_log::{ClusterId, Index, LogStorage as _, Machine, NodeId};
use etcd_machine::join::{Accepted, Applicant, JoinRefused, join};
use etcd_machine::operations::Limits;
use etcd_machine::operations::Node;
use etcd_machine::operations::assemble::{self, NodeParts, StartPoint};
use etcd_machine::upkeep::BackfillSource;
use etcd_projections::State;
use etcd_storage::checkpoint::{Checkpoint, CheckpointDistance, leads_into};
use etcd_storage::directory::clock_file::ClockFile;
use etcd_storage::directory::machine_storage::MachineStorage as Storage;
use etcd_storage::events::EventStore;

use super::forgetting::member_of;
use super::links::Links;
use super::log::SimLog;
use super::machine_storage::{Identity, MachineStorage};
use super::members::is_replica;
use super::processes::Failure;
use super::world::World;
use super::{bursts, client, operator, past, probe, reads, users};

/// The id of the cluster.
pub(crate) const CLUSTER: ClusterId = ClusterId(1);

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
        outdated = node.until_outdated() => return Ok(world.excluded(&name, &outdated)?),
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
