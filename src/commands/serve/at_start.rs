//! `etcd restore` and `etcd recover` as steps of a start, which logs their results.

use std::path::Path;

use etcd_server::process::{StartTools, ToolResult};
use etcd_storage::directory::data_dir::{DataDir, Identity};
use etcd_storage::directory::release::Release;
use etcd_storage::etcd_files::member::RestoredMember;

use crate::recover::Survivor;
use crate::restore::take_over::{SnapshotRestore, Summary};

/// The tools for [`etcd_server::process::run`].
pub(crate) const AT_START: StartTools = StartTools { restore, recover };

fn restore(member: &RestoredMember, into: &Path) -> ToolResult {
    let RestoredMember { database: file, name, members } = member.clone();
    let into = into.to_owned();
    let restore =
        SnapshotRestore { file, without_hash: true, revision_bump: 0, into, name, members };
    let Summary { keys, revision, leases, users, .. } = restore.run_for_database(&restore.file)?;
    tracing::info!("restored {revision}; keys: {keys}, leases: {leases}, users: {users}");
    Ok(())
}

/// Unlike the command, it does not make TLS mandatory: the settings of this start are the machine's own.
fn recover(data_dir: &DataDir, identity: Identity, compatible_with: Option<Release>) -> ToolResult {
    let survivor = Survivor::open(data_dir, identity)?;
    let (log, identity) = survivor.create_cluster(compatible_with)?;
    tracing::warn!(
        "forced the new cluster {}, with this machine as its only member; kept all commands up to {}, of which {} may not have been acknowledged",
        identity.cluster,
        log.state.position().index,
        log.uncertain
    );
    Ok(())
}
