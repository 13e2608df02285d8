//! Creates the identity of a machine with a new data directory, which creates a cluster or joins
//! one.

use std::io;
use std::path::Path;
use std::sync::Arc;

use etcd_cluster::peers::Connect;
use etcd_log::{ClusterId, LogError, LogReader, MemberRole, sync_dir};
use etcd_machine::join::{Accepted, Applicant};
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::{DataDir, DataDirError, Identity};
use etcd_storage::directory::founding_file::{Founding, FoundingFile};
use etcd_storage::directory::marker::is_unstarted;
use etcd_storage::directory::recovery::RecoveryError;
use etcd_storage::directory::restored_file::RestoredFile;

use super::error::{ServeError, system};
use super::founding::{BootstrapMode, Search};
use super::hidden_data::check_hides_no_data;
use super::listen::{Listeners, describe};
use super::options::Options;

/// Makes a machine that `etcd restore` has prepared join the members that were named there. Refuses
/// to start one that was restored alone among others, which would each be a cluster, unless that is
/// forced.
pub(super) fn follow_restore(data_dir: &DataDir, options: &mut Options) -> Result<(), ServeError> {
    let restored = RestoredFile::read(data_dir.path()).map_err(DataDirError::from)?;
    let Some(RestoredFile { origin, others, .. }) = restored.filter(|_| !options.start_empty)
    else {
        return Ok(());
    };
    if others.is_empty() && options.lists_others() && !options.force_new_cluster {
        return Err(ServeError::RestoredAlone);
    }
    if data_dir.identity()?.is_none() {
        (options.join, options.may_found, options.origin) = (others, false, Some(origin));
    }
    Ok(())
}

/// Gives a restored machine the name with which it is first started. One of several members keeps its name:
/// if all were restored under that of the first, each would create a cluster.
pub(super) fn name_restored(
    data_dir: &DataDir,
    options: &Options,
    known: Identity,
) -> Result<Identity, DataDirError> {
    let dir = data_dir.path();
    if !options.is_named || *known.name == *options.name || !is_unstarted(dir) {
        return Ok(known);
    }
    let has_others = RestoredFile::read(dir)?.is_some_and(|restored| !restored.others.is_empty());
    if has_others || options.lists_others() {
        return Err(DataDirError::RestoredForOther(dir.to_owned(), known.name.to_string()));
    }
    let named = Identity { name: Arc::from(&*options.name), ..known };
    data_dir.update_identity(&named)?;
    Ok(named)
}

/// Creates the identity of a new machine. With `-C`, it joins the cluster of the listed machines, or
/// creates it with them.
pub(crate) async fn bootstrap(
    data_dir: &DataDir,
    options: &Options,
    listeners: &Listeners,
    network: Arc<dyn Connect>,
) -> Result<Identity, ServeError> {
    remove_interrupted_start(data_dir)?;
    let joining = data_dir.pending_join()?;
    if options.join.is_empty() {
        // A machine that has begun to join may already be a member, so it must not create another
        // cluster.
        return match joining {
            Some(identity) => Err(ServeError::Joining(identity.name)),
            None if options.may_found => {
                check_hides_no_data(options)?;
                Ok(Identity::founder(&options.name))
            }
            None => Err(ServeError::NoCluster),
        };
    }
    let mut identity = joining.unwrap_or_else(|| Identity {
        cluster: ClusterId(0),
        joined: true,
        ..Identity::founder(&options.name)
    });
    options.check_name(&identity, data_dir)?;
    let machine = describe(&identity, &listeners.addresses);
    if options.may_found && options.join.iter().any(|listed| listed == machine.peer_address()) {
        // Another listed machine may create the cluster, once this one responds.
        check_hides_no_data(options)?;
    }
    data_dir.save_pending_join(&identity)?;
    tracing::info!(
        "machine {} looks for its cluster at {}; liveness check: {}/livez",
        machine.name,
        options.join.join(", "),
        machine.client_url
    );
    let mut applicant = Applicant {
        machine,
        reads: options.log_format,
        is_replica: options.role == MemberRole::Replica,
    };
    loop {
        let search = Search::new(&applicant, &options.join, options.origin, Arc::clone(&network));
        match search.run(listeners).await {
            Ok(BootstrapMode::Accepted(Accepted::Joined(cluster))) => {
                return Ok(Identity { cluster, ..identity });
            }
            Ok(BootstrapMode::Accepted(Accepted::Added(node))) => {
                tracing::info!("this machine was added as member {node}");
                (identity.node, applicant.machine.node) = (node, node);
                data_dir.save_pending_join(&identity)?;
            }
            Ok(BootstrapMode::Create { .. }) if !options.may_found => {
                return Err(ServeError::NoCluster);
            }
            Ok(BootstrapMode::Create { machines }) => {
                check_hides_no_data(options)?;
                return found(data_dir, &identity.name, machines, &options.join);
            }
            Err(refused) => {
                // The next attempt may use another name.
                data_dir.clear_pending_join()?;
                return Err(refused.into());
            }
        }
    }
}

/// Creates the identity of a machine that creates a cluster with others. Its id is new, because a
/// cluster that it has tried to join may know the previous one.
fn found(
    data_dir: &DataDir,
    name: &str,
    machines: usize,
    list: &[String],
) -> Result<Identity, ServeError> {
    let identity = Identity::founder(name);
    if machines > 1 {
        let founding = Founding::new(identity.cluster, machines, list.to_vec());
        FoundingFile::of(data_dir.path()).write(&founding).map_err(DataDirError::from)?;
    }
    Ok(identity)
}

/// Removes the empty log that an interrupted first start has left. A log with data but without
/// `node.json` is an error, since its owner is unknown.
fn remove_interrupted_start(data_dir: &DataDir) -> Result<(), ServeError> {
    let (log, recovered) = LogReader::open(&data_dir.wal(), &data_dir.archive(), &mut |_| {})?;
    let state = log.state();
    if state.last.is_some() || state.vote.is_some() {
        return Err(ServeError::Ownerless(data_dir.wal()));
    }
    let checkpoints = CheckpointStore::new(data_dir.checkpoints(), 1).list();
    if !checkpoints.map_err(RecoveryError::from)?.is_empty() {
        return Err(ServeError::Ownerless(data_dir.checkpoints()));
    }
    if recovered.node.is_some() {
        remove_log(&data_dir.wal())?;
    }
    Ok(())
}

/// Removes the log of an interrupted first start. The high-water mark goes first, because without
/// the log it would indicate a loss of data.
fn remove_log(wal: &Path) -> Result<(), ServeError> {
    let failed = "remove the log of an interrupted start";
    match std::fs::remove_file(wal.join("witness")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(system(failed)(error)),
        _ => {}
    }
    sync_dir(wal).map_err(LogError::from)?;
    std::fs::remove_dir_all(wal).map_err(system(failed))
}
