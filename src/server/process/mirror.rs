//! What `--mirror` adds to a start: it refuses other data, protects the peer port, and makes a new cluster a mirror.
//!
//! A mirror stays protected after a start without `--mirror`, a restore or a fork. If it has several machines and the
//! operator's own certificates, a machine refuses to start without their flags.

use std::path::Path;

use etcd_base::tls::{PeerCheck, authorities_of};
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::printable::Printable;
use etcd_log::{LogReader, Payload, RaftIndex};
use etcd_machine::mirror::MirrorOptions;
use etcd_machine::operations::Node;
use etcd_projections::{KeyTree, State};
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::{DataDir, DataDirError, Identity};
use etcd_storage::directory::other_etcd::OtherEtcd;
use etcd_storage::directory::recovery::RecoveryError;

use super::earlier_cluster::stored_members;
use super::error::ServeError;
use super::options::Options;
use super::plan::PlanError;

/// Refuses the directory of an etcd, which may be running. Call this before locking it, which changes it.
pub(super) fn refuse_directory_of_etcd(options: &Options) -> Result<(), PlanError> {
    if options.mirror.is_some() && OtherEtcd::find(&options.data_dir).is_some() {
        return Err(PlanError::MirrorInEtcd(options.data_dir.clone()));
    }
    Ok(())
}

/// Decides whether a mirror is protected. If so, enables `--peer-auto-tls` unless it has TLS between machines.
/// Otherwise any process could join it, and read its log.
pub(super) fn protect_peer_port(dir: &DataDir, options: &mut Options) -> Result<(), ServeError> {
    let was_protected = !options.start_empty && dir.is_of_protected_mirror();
    let is_new = options.join.is_empty() && (options.start_empty || dir.identity()?.is_none());
    // An existing mirror keeps its clients, and reports a condition instead.
    if let Some(mirror) = &mut options.mirror {
        mirror.is_protected |= mirror.has_private_socket && (is_new || was_protected);
    }
    let is_protected = was_protected || options.mirror.as_ref().is_some_and(|it| it.is_protected);
    if !is_protected || authorities_of(dir.path())?.is_some() {
        return Ok(());
    }
    if options.tls.peer_check == PeerCheck::Unverified {
        return Err(PlanError::MirrorWithUnverifiedPeers.into());
    }
    if options.tls.is_for_peers() {
        return Ok(());
    }
    // A directory keeps this TLS for good, so one that is refused must not get it. If its log cannot be read, the
    // recovery reports that.
    if !options.start_empty && dir.identity()?.is_some() {
        if has_other_data(dir).unwrap_or_default() {
            return Err(ServeError::NoMirror(dir.path().to_owned()));
        }
        let members = stored_members(dir).unwrap_or_default();
        if members.len() > 1 && !dir.tls_required().exists() {
            return Err(PlanError::MirrorWithoutTls.into());
        }
    }
    tracing::info!(
        "using --peer-auto-tls, since the source of this mirror needs credentials or has a private socket"
    );
    options.tls.own = true;
    Ok(())
}

/// Returns whether a directory has a stopped machine that cannot become a mirror. One that cannot be read counts,
/// so that its start reports that.
pub fn is_ordinary_store(path: &Path) -> bool {
    match DataDir::open_read_only(path) {
        Ok(dir) => !dir.is_of_mirror() && has_other_data(&dir).unwrap_or(true),
        Err(DataDirError::InUse(_)) => false,
        Err(_) => path.join("node.json").exists(),
    }
}

/// Returns whether a directory has had keys, and is not a mirror. Replays its log only until that is known.
fn has_other_data(dir: &DataDir) -> Result<bool, RecoveryError> {
    let (log, _) = LogReader::open(&dir.wal(), &dir.archive(), &mut |_| {})?;
    let newest = CheckpointStore::new(dir.checkpoints(), 1).newest(|_| true)?;
    let (next, mut state) = newest.map_or_else(
        || (log.first(), State::new(1)),
        |(checkpoint, file)| (file.raft_index.next(), checkpoint.state),
    );
    let is_undecided = |tree: &KeyTree| tree.mirror().is_none() && tree.is_unused();
    for entry in log.iter(next..RaftIndex(u64::MAX)).map_while(Result::ok) {
        if !is_undecided(state.tree()) {
            break;
        }
        if let Payload::Batch(batch) = &entry.payload {
            state.commit(batch);
        }
    }
    Ok(state.tree().mirror().is_none() && !state.tree().is_unused())
}

/// Keeps a mirror off etcd's port, also if it is started without `--mirror`.
pub(super) fn spare_port_of_etcd(dir: &DataDir, options: &mut Options) {
    if dir.is_of_mirror() {
        options.listen.clients_if_free = None;
    }
}

/// Completes the start of a machine whose cluster is a mirror. Logs how to open one that refuses its clients.
pub(super) fn finish_start(node: &Node, dir: &DataDir) {
    let is_protected = node.current().state.tree().mirror().map(|it| it.source.is_protected);
    if let Some(is_protected) = is_protected {
        node.mark_if_not_recording();
        if let Err(error) = dir.note_mirror(is_protected) {
            tracing::warn!("cannot mark the directory as that of a mirror: {}", ErrorChain(&error));
        }
    }
    if node.is_closed_mirror() {
        let dir = Printable(dir.path().display());
        tracing::warn!(
            "refusing clients while authentication is disabled, since the source of this mirror needs credentials or has a private socket; give commands -d {dir}, or run etcd user add root -d {dir} and etcd auth enable -d {dir}"
        );
    }
}

/// The start of a machine with `--mirror`.
pub(super) struct MirrorStart {
    /// Whether the directory had an identity.
    is_known: bool,
    /// Whether the machine has created its cluster.
    is_founder: bool,
    is_protected: bool,
}

impl MirrorStart {
    /// Starts the recorder of a machine that has `--mirror`. It waits until the cluster is a mirror.
    pub(crate) fn of(
        node: &Node,
        options: Option<MirrorOptions>,
        identity: &Identity,
        is_known: bool,
    ) -> Option<Self> {
        let options = options?;
        let is_protected = options.is_protected;
        node.start_recorder(options);
        Some(Self { is_known, is_founder: !identity.joined, is_protected })
    }

    /// Refuses a directory with other data, before the machine writes any command. Returns whether it has to
    /// make the cluster a mirror. A machine that has just joined another cluster stays: that may need its vote.
    pub(crate) async fn check(self, node: &Node, dir: &DataDir) -> Result<bool, ServeError> {
        if self.is_known && !node.can_mirror().await {
            return Err(ServeError::NoMirror(dir.path().to_owned()));
        }
        let is_mirror = node.current().state.tree().mirror().is_some();
        if self.is_founder || is_mirror {
            dir.note_mirror(self.is_protected)?;
        }
        Ok(self.is_founder && !is_mirror)
    }
}
