//! The options of a machine.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::tls::{ClientProtocols, ClusterSecret, CommonName, PeerCheck, TlsFiles};
use etcd_cluster::authentication::{JoinToken, LoginSettings};
use etcd_cluster::consensus::Timing;
use etcd_log::{LogFormat, MemberRole, Retain};
use etcd_machine::mirror::MirrorOptions;
use etcd_machine::operations::{AutoCompaction, JoinPolicy, MetricsPolicy, Node};
use etcd_storage::backup::{Continuous, Recipient};
use etcd_storage::checkpoint::CheckpointDistance;
use etcd_storage::directory::data_dir::{DataDir, Identity};
use etcd_storage::directory::disk_space::Reserve;
use etcd_storage::directory::release::Release;
use etcd_storage::directory::restored_file::RestoreOrigin;

use super::error::ServeError;
use crate::api::{Limits, ListenAddress, Origin, PortRole, RequestLimits};

/// The addresses at which a machine listens. Port 0 stands for any free one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddresses {
    /// For clients; at least one. The first port is advertised by default, or else the first Unix socket.
    pub clients: Vec<(ListenAddress, PortRole)>,
    /// For clients, if it is free: the other one of the ports 4001 and 2379.
    pub clients_if_free: Option<SocketAddr>,
    /// For other machines; at least one. The first is advertised by default.
    pub peers: Vec<SocketAddr>,
    /// For metrics and health only, without authentication.
    pub monitoring: Vec<(ListenAddress, PortRole)>,
    /// For the web page.
    pub page: Option<SocketAddr>,
}

impl ListenAddresses {
    /// Returns the first port for clients; `None` if they have only Unix sockets.
    pub fn first_port(&self) -> Option<(SocketAddr, PortRole)> {
        self.clients.iter().find_map(|(address, role)| Some((address.as_port()?, *role)))
    }

    /// Checks that a certificate for clients is used, and warns of addresses that do not use it.
    ///
    /// # Errors
    ///
    /// The contradiction, in terms of etcd's flags: only they can make one.
    pub fn check_tls(&self, has_tls: bool) -> Result<(), String> {
        let secured = self.clients.iter().chain(&self.monitoring).any(|(_, role)| !role.is_plain);
        if has_tls && !secured {
            let text =
                "clients have a certificate, but no URL in --listen-client-urls has https://";
            return Err(text.to_owned());
        }
        if has_tls && self.clients.iter().any(|(_, role)| role.is_plain) {
            tracing::warn!("clients of http:// and unix:// URLs use neither TLS nor certificates");
        }
        Ok(())
    }
}

/// The TLS options of the ports.
#[derive(Clone, Debug)]
pub struct TlsOptions {
    /// The files of the client port; `None` without TLS.
    pub clients: Option<TlsFiles>,
    /// Whether the client port uses a self-issued certificate.
    pub auto: bool,
    /// The versions of TLS and the cipher suites for clients.
    pub protocols: ClientProtocols,
    /// The name in a client's certificate that is its user; `None` if certificates are no users.
    pub certificate_user: Option<CommonName>,
    /// The files of the peer port; `None` without TLS.
    pub peers: Option<TlsFiles>,
    /// The check of the certificates of other machines. With [`PeerCheck::Unverified`], the peer port has
    /// TLS without files.
    pub peer_check: PeerCheck,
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

impl TlsOptions {
    /// Returns whether clients use TLS.
    pub fn is_for_clients(&self) -> bool {
        self.clients.is_some() || self.auto
    }

    /// Returns whether the options enable TLS between machines. The data directory may do that, too.
    pub fn is_for_peers(&self) -> bool {
        self.peers.is_some() || self.has_own_authority() || self.peer_check == PeerCheck::Unverified
    }

    /// Returns whether the options make the machines issue their own certificates.
    pub fn has_own_authority(&self) -> bool {
        self.own || self.cluster_secret.is_some() || self.join_token.is_some()
    }
}

/// The features that only settings of etcd enable.
#[derive(Clone, Debug, Default)]
pub struct EtcdFeatures {
    /// The tokens of clients, and the hashes of their passwords.
    pub logins: LoginSettings,
    /// Which revisions remain readable for clients of etcd v3; `None` for all.
    pub auto_compaction: Option<AutoCompaction>,
    /// Whether clients of etcd v3 can change the members only after those have responded for a while.
    pub requires_stable_members: bool,
    /// Whether clients on other hosts are refused while authentication is disabled.
    pub awaits_authentication: bool,
    /// Whether the client ports do not serve the JSON gateway.
    pub disables_gateway: bool,
    /// The limits of requests that the flags ask for.
    pub request_limits: RequestLimits,
    /// All URLs for other machines, which the list of the members shows if there are several.
    pub peer_urls: Vec<String>,
    /// The same for clients.
    pub client_urls: Vec<String>,
}

impl EtcdFeatures {
    /// Enables them on a machine that does not serve clients yet.
    pub(super) fn enable(self, node: &Node) {
        node.set_advertised_urls(&self.peer_urls, &self.client_urls);
        for warning in self.request_limits.warnings(node.memory().plan()) {
            tracing::warn!("{warning}");
        }
        node.configure_logins(self.logins);
        if let Some(policy) = self.auto_compaction {
            node.enable_auto_compaction(policy);
        }
        if self.awaits_authentication {
            tracing::warn!(
                "ETCD_ROOT_PASSWORD is set: refusing clients on other hosts while authentication is disabled; unless a start script does so, run etcd user add root and etcd auth enable"
            );
        }
        if self.requires_stable_members {
            node.require_stable_members();
        }
    }
}

/// The options of a machine.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub struct Options {
    /// The name of a new machine.
    pub name: String,
    /// Whether the name was given explicitly, and not derived from the directory.
    pub is_named: bool,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The data directories of the settings that this one has overridden.
    pub overridden_dirs: Vec<PathBuf>,
    /// Whether no other store is meant to be on this computer.
    pub is_only_store: bool,
    /// The addresses at which it listens.
    pub listen: ListenAddresses,
    /// The advertised address for other machines, if it differs: `host:port`.
    pub advertise_peer: Option<String>,
    /// The advertised URL for clients, if it is not that of their first port.
    pub client_url: Option<String>,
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
    /// The TLS options of the ports.
    pub tls: TlsOptions,
    /// The machines through which a new machine joins.
    pub join: Vec<String>,
    /// Which other machines may join.
    pub join_policy: JoinPolicy,
    /// Who may read the metrics.
    pub metrics_policy: MetricsPolicy,
    /// Whether a new machine may create a cluster.
    pub may_found: bool,
    /// The origin of the cluster that a restored machine has to join.
    pub origin: Option<RestoreOrigin>,
    /// The role that a new machine requests when it joins.
    pub role: MemberRole,
    /// The number of events in the watch ring.
    pub ring_capacity: usize,
    /// The number of threads that serve requests; `None` for the default.
    pub workers: Option<usize>,
    /// The amount of log between two checkpoints. It limits the replay at a start.
    pub checkpoint_distance: CheckpointDistance,
    /// The allocated size of a segment of the log.
    pub segment_bytes: u32,
    /// How much history is kept; `None` for the default, as far as it fits.
    pub retain: Option<Retain>,
    /// The continuous backup.
    pub backup: Option<Continuous>,
    /// The public key for which all backups are encrypted.
    pub backup_recipient: Option<Recipient>,
    /// The heartbeat interval and the election timeout.
    pub timing: Timing,
    /// The disk space that is reserved.
    pub reserve: Reserve,
    /// The data limit, in bytes; `None` to derive it from the memory.
    pub data_limit: Option<u64>,
    /// The largest size of all keys and values, in bytes.
    pub quota: Option<u64>,
    /// The features that only settings of etcd enable.
    pub of_etcd: EtcdFeatures,
    /// The etcd that the cluster mirrors.
    pub mirror: Option<MirrorOptions>,
    /// Whether to log the line that scripts for etcd wait for.
    pub logs_ready_line: bool,
    /// The newest log format that the machine reads. An earlier one simulates an earlier version.
    pub log_format: LogFormat,
    /// The release that must stay able to use all that the machine writes.
    pub compatible_with: Option<Release>,
    /// Whether the existing data is moved aside.
    pub start_empty: bool,
    /// Whether the machine drops all other members, unless its last start had this option too.
    pub force_new_cluster: bool,
}

impl Options {
    /// Returns where other machines reach this one: `host:port`.
    pub fn peer_address(&self) -> String {
        self.advertise_peer.clone().unwrap_or_else(|| self.listen.peers[0].to_string())
    }

    /// Returns whether the settings list other members than this machine.
    pub fn lists_others(&self) -> bool {
        self.join.len() > usize::from(self.may_found)
    }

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
