//! The options of a machine.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{LogFormat, MemberRole, Retain};

use super::error::ServeError;
use crate::api::{Limits, Origin, RequestIdUse};
use crate::backup::BackupUrl;
use crate::consensus::Timing;
use crate::security::JoinToken;
use crate::storage::checkpoint::CheckpointDistance;
use crate::storage::data_dir::{DataDir, Identity};
use crate::storage::disk_space::Reserve;
use crate::tls::{ClusterSecret, TlsFiles, TlsVersion};

/// The TLS options of the ports.
#[derive(Clone, Debug, Default)]
pub struct TlsOptions {
    /// The files of the client port; `None` without TLS.
    pub clients: Option<TlsFiles>,
    /// Whether the client port uses a self-issued certificate.
    pub auto: bool,
    /// The minimum version of TLS for clients.
    pub min_version: TlsVersion,
    /// The files of the peer port; `None` without TLS.
    pub peers: Option<TlsFiles>,
    /// Whether certificates must name their machine. By default, they must if this machine's own
    /// does.
    pub strict: Option<bool>,
    /// Whether machines may also connect without TLS.
    pub plain_too: bool,
    /// Whether the machines issue the certificates of their peer ports themselves.
    pub own: bool,
    /// The certificate authorities of a cluster that does.
    pub cluster_secret: Option<ClusterSecret>,
    /// The join token for a cluster that does.
    pub join_token: Option<JoinToken>,
    /// The validity of self-issued certificates.
    pub certificate_life: Duration,
}

/// The options of a machine.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of a new machine.
    pub name: String,
    /// Whether the name was given explicitly, and not derived from the directory.
    pub is_named: bool,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The address on which it listens, and which it advertises.
    pub address: IpAddr,
    /// The client port; 0 for any free one.
    pub client_port: u16,
    /// The second client port; 0 for any free one, and `None` for that of etcd if the client port is
    /// the default one.
    pub etcd_port: Option<u16>,
    /// The peer port; 0 for any free one.
    pub peer_port: u16,
    /// The address of the monitoring port, which has neither TLS nor authentication.
    pub metrics_address: Option<SocketAddr>,
    /// The advertised address for other machines, if it differs: `host:port`.
    pub advertise_peer: Option<String>,
    /// The advertised address for clients, if it differs: `host:port`.
    pub advertise_client: Option<String>,
    /// The origins of web pages that may use the client port.
    pub cors: Vec<Origin>,
    /// The allowed host names of the client port, besides addresses and `localhost`. If there are
    /// none, a port on another address than loopback allows any.
    pub allowed_hosts: Vec<String>,
    /// The limits of each client.
    pub limits: Limits,
    /// The duration from which a request is logged as slow.
    pub slow: Duration,
    /// The interval at which idle watches of etcd v3 report their progress, if they are asked to.
    pub watch_progress_interval: Duration,
    /// Whether the client port serves the web page.
    pub has_page: bool,
    /// The use of `X-Request-Id` in writes.
    pub request_id_use: RequestIdUse,
    /// An additional port for the web page.
    pub page_port: Option<u16>,
    /// The TLS options of the ports.
    pub tls: TlsOptions,
    /// The machines through which a new machine joins.
    pub join: Vec<String>,
    /// The role that a new machine requests when it joins.
    pub role: MemberRole,
    /// The number of events in the watch ring.
    pub ring_capacity: usize,
    /// The amount of log between two checkpoints. It limits the replay at a start.
    pub checkpoint_distance: CheckpointDistance,
    /// The allocated size of a segment of the log.
    pub segment_bytes: u32,
    /// How much history is kept.
    pub retain: Retain,
    /// The URL of the backup, and its interval.
    pub backup_to: Option<(BackupUrl, Duration)>,
    /// The heartbeat interval and the election timeout.
    pub timing: Timing,
    /// The disk space that is reserved.
    pub reserve: Reserve,
    /// The data limit, in bytes; `None` to derive it from the memory.
    pub data_limit: Option<u64>,
    /// The newest log format that the machine reads. An earlier one simulates an earlier version.
    pub log_format: LogFormat,
    /// Whether the existing data is moved aside.
    pub start_empty: bool,
}

impl Options {
    /// Checks an explicitly given name against that of an existing machine.
    pub(crate) fn check_name(
        &self,
        identity: &Identity,
        data_dir: &DataDir,
    ) -> Result<(), ServeError> {
        if !self.is_named || *identity.name == *self.name {
            return Ok(());
        }
        let (known, requested) = (Arc::clone(&identity.name), self.name.clone());
        Err(ServeError::OtherName { dir: data_dir.path().to_owned(), known, requested })
    }
}
