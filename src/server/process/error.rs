//! The errors that prevent a machine from starting, or stop it.
//!
//! The process prints a [`ServeError`] and exits. A failed write to the log ends the process
//! immediately.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::health::remedy::START_EMPTY;
use etcd_base::tls::{CertError, TlsFileError};
use etcd_base::util::error_chain::{ErrorChain, print_error};
use etcd_base::util::stderr;
use etcd_cluster::consensus::{Consensus, ConsensusError, Exclusion};
use etcd_log::LogError;
use etcd_machine::join::JoinRefused;
use etcd_machine::operations::Outdated;
use etcd_storage::directory::data_dir::{DataDir, DataDirError};
use etcd_storage::directory::marker;
use etcd_storage::directory::recovery::RecoveryError;

use super::plan::PlanError;

/// Why a machine cannot start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The name is not a valid part of a key.
    #[error("invalid machine name {0:?}: it must be one part of a key")]
    Name(String),
    /// The machine has begun to join a cluster, and is now started without `-C`.
    #[error(
        "machine {0} has not finished joining a cluster; name the cluster with -C, or start anew with -i"
    )]
    Joining(Arc<str>),
    /// The directory belongs to a machine with another name.
    #[error(
        "{} belongs to machine {known}, not to {requested}; omit -n, choose another directory, or start anew with -i",
        dir.display()
    )]
    OtherName {
        /// The data directory.
        dir: PathBuf,
        /// The name in the directory.
        known: Arc<str>,
        /// The name in the options.
        requested: String,
    },
    /// The election timeout is too short for the heartbeat interval.
    #[error("--election must start at three times --heartbeat or more, which is {} ms, not at {} ms", 3 * heartbeat.as_millis(), min.as_millis())]
    Election {
        /// The interval of the heartbeats.
        heartbeat: Duration,
        /// The minimum election timeout.
        min: Duration,
    },
    /// The machine listens on all addresses, and none is advertised.
    #[error(
        "other machines cannot use the address -a {0}; set --advertise-peer and --advertise-client"
    )]
    Unadvertised(IpAddr),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A TLS file is missing or invalid.
    #[error("cannot set up TLS")]
    Tls(#[from] TlsFileError),
    /// The machines issue their own certificates, and this one cannot get their certificate authority.
    #[error(
        "-C with --peer-auto-tls requires --cluster-secret or --join-token; for a new cluster, set ETCD_CLUSTER_SECRET on all machines to the output of one etcd ca create; to join a cluster, run etcd ca export -d DIR or etcd join-token -d DIR on a member"
    )]
    NoAuthority,
    /// The machine cannot issue its own certificate.
    #[error("cannot create the certificate of this machine")]
    Certificate(#[from] CertError),
    /// A port is not available.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address of the port.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// A Unix socket is not available.
    #[error("cannot listen on {}", path.display())]
    ListenOnSocket {
        /// The path of the socket.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A new machine has to join a cluster, and knows no other machine.
    #[error(
        "this machine has no data, and --initial-cluster-state is existing, so it does not create a cluster; list a running member in --initial-cluster, or restore its data"
    )]
    NoCluster,
    /// A machine was restored as a cluster of its own, and its settings list other members.
    #[error(
        "this machine was restored as the only member, but its settings list others; restore each member with the same --initial-cluster, or start this one alone first, with --force-new-cluster"
    )]
    RestoredAlone,
    /// `--mirror` names the directory of a cluster with keys of its own.
    #[error("{} has other data; --mirror needs a new directory, or that of a mirror", .0.display())]
    NoMirror(PathBuf),
    /// A member of etcd cannot be adopted, or a new cluster cannot be forced.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The log cannot be opened or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A file of the data directory was removed or replaced while the machine ran.
    #[error("{} has vanished while this machine ran, so its log is not complete on disk", .0.display())]
    Vanished(PathBuf),
    /// The state cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The directory contains data, but no `node.json`.
    #[error("{}: there is data, but no node.json that says which machine it belongs to", .0.display())]
    Ownerless(PathBuf),
    /// Consensus failed.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The cluster has refused the machine.
    #[error(transparent)]
    Join(#[from] JoinRefused),
    /// The machine was removed from its cluster while it ran.
    #[error("this machine was removed from its cluster; to join again, {START_EMPTY}")]
    Removed,
    /// The data directory is an older copy or a second one, or has another history.
    #[error("{0}; this process stops")]
    Excluded(Exclusion),
    /// An earlier process has found that.
    #[error("{}: this machine must stay out of its cluster, since an earlier start has found: {reason}", dir.display())]
    WasExcluded {
        /// The data directory.
        dir: PathBuf,
        /// The recorded finding.
        reason: String,
    },
    /// A sole member has an empty or an old store.
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// The machine was removed from its cluster before this start.
    #[error("{}: this machine was removed from its cluster; to join again, {START_EMPTY}", .0.display())]
    WasRemoved(PathBuf),
    /// Another system call failed.
    #[error("cannot {action}")]
    System {
        /// The attempted action, as a verb.
        action: &'static str,
        /// The cause.
        source: io::Error,
    },
}

/// Records an exclusion, so that it also prevents later starts. Returns the error that ends this one.
fn exclude(data_dir: &DataDir, exclusion: Exclusion) -> ServeError {
    if let Err(error) = marker::record_exclusion(data_dir.path(), &exclusion) {
        tracing::error!("cannot record that this machine must stay out: {}", ErrorChain(&error));
    }
    ServeError::Excluded(exclusion)
}

/// Returns the error for an exclusion that a running machine has found, and records it unless it is in doubt.
pub(super) async fn exclude_running(
    data_dir: &DataDir,
    consensus: &Consensus,
    exclusion: Exclusion,
) -> ServeError {
    if consensus.confirms(&exclusion).await {
        exclude(data_dir, exclusion)
    } else {
        ServeError::Excluded(exclusion)
    }
}

/// Converts a failure of consensus to start, and records it if it is an exclusion.
pub(super) fn failed_start(data_dir: &DataDir, error: ConsensusError) -> ServeError {
    match error.exclusion() {
        Some(exclusion) => exclude(data_dir, exclusion.clone()),
        None => error.into(),
    }
}

/// Ends the process after a failed write to the log. The content of the disk is then unknown, so
/// nothing more may be acknowledged.
#[expect(clippy::exit, reason = "a log that cannot be written leaves nothing to unwind for")]
pub fn end_process(error: &LogError) {
    tracing::error!("cannot write the log, stopping this machine");
    print_error(error);
    stderr::flush();
    std::process::exit(1);
}

/// Adds the attempted action, as a verb, to an error of the operating system.
pub(crate) fn system(action: &'static str) -> impl FnOnce(io::Error) -> ServeError {
    move |source| ServeError::System { action, source }
}
