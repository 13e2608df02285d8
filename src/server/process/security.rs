//! The TLS configuration of the client and peer ports.

use std::time::Duration;

use etcd_base::metrics::Metrics;
use etcd_base::tls::{
    FlagNames, PeerCheck, PortKind, Purpose, ReloadableTls, TlsFileError, TlsFiles,
};
use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::task;
use etcd_cluster::peers::Sockets;
use etcd_machine::operations::{Node, PeerAutoTls};
use etcd_storage::directory::data_dir::DataDir;

use super::auto_tls::{AutoTls, check_interval, host_of, keep_renewing};
use super::error::ServeError;
use super::options::Options;
use super::peer_auto_tls;
use crate::api::PeerPort;

/// The TLS configuration of the ports.
#[derive(Clone, Debug)]
pub(super) struct Security {
    clients: Option<ReloadableTls>,
    /// The self-issued certificate of the client port, and of a peer port without verification.
    auto: Option<AutoTls>,
    has_auto_for_clients: bool,
    peers: Option<ReloadableTls>,
    /// The self-issued certificates of the peer port.
    own: Option<PeerAutoTls>,
    plain_too: bool,
}

impl Security {
    /// Reads the TLS files, and issues certificates where automatic TLS is enabled. A new machine
    /// may wait for its cluster here.
    pub(super) async fn open(
        data_dir: &DataDir,
        options: &Options,
        clients: Option<ReloadableTls>,
    ) -> Result<Self, ServeError> {
        let tls = &options.tls;
        // First, since the cluster may also provide the certificate authority of the client port.
        let own = peer_auto_tls::prepare(data_dir, options).await?;
        let is_unverified = tls.peer_check == PeerCheck::Unverified && own.is_none();
        let prepare = || AutoTls::prepare(&options.data_dir, hosts(options), tls.certificate_life);
        let auto = (tls.auto || is_unverified).then(prepare).transpose()?;
        let auto_files = |is_used: bool| auto.as_ref().filter(|_| is_used).map(AutoTls::files);
        let clients = match auto_files(tls.auto) {
            Some(files) => {
                Some(ReloadableTls::open(files, Purpose::Clients(tls.protocols.clone()))?)
            }
            None => clients,
        };
        let files = tls.peers.clone().or_else(|| auto_files(is_unverified));
        let peers = files.map(|files| peer_tls(options, files)).transpose()?;
        if let Some(peers) = &peers {
            let address = options.peer_address();
            if let Some(objection) = peers.objection_of_peers(&address) {
                tracing::warn!("{objection}");
            }
            peers.check_renewals_for(address);
        }
        if tls.clients.iter().chain(&tls.peers).any(|it| it.are_of_etcd && it.ca.is_some()) {
            tracing::info!(
                "as in etcd, certificates of X.509 v1 are accepted, and those that are in the file of CAs"
            );
        }
        let peers = peers.or_else(|| own.as_ref().map(|own| own.live.clone()));
        let (has_auto_for_clients, plain_too) = (tls.auto, tls.plain_too);
        Ok(Self { clients, auto, has_auto_for_clients, peers, own, plain_too })
    }

    /// Records whether the peer port needs TLS. A failure is only logged: a machine must also start on a full disk.
    pub(super) fn record(&self, data_dir: &DataDir) {
        if let Err(error) = data_dir.note_tls_only(self.peers.is_some() && !self.plain_too) {
            tracing::warn!("{}", ErrorChain(&error));
        }
    }

    /// Watches the TLS files and renews certificates until the process ends.
    pub(super) fn watch_files(&self, metrics: &Metrics) {
        for tls in self.clients.iter().chain(&self.peers) {
            task::spawn(tls.clone().watch_files(metrics.clone()));
        }
        if let Some(auto) = &self.auto {
            task::spawn(auto.clone().keep_renewing());
        }
        if let Some(own) = self.own.clone() {
            task::spawn(renew(own));
        }
    }

    /// Returns the self-issued certificates of the peer port.
    pub(super) fn own(&self) -> Option<PeerAutoTls> {
        self.own.clone()
    }

    /// Replaces the connections to other machines regularly, because each ends when the
    /// certificates with which it was made expire, and its requests fail.
    pub(super) fn recycle_connections(&self, node: &Node) {
        if self.peers.is_some() {
            let life = self.own.as_ref().map(|own| own.certificates.life());
            let interval = check_interval(life.unwrap_or(Duration::MAX));
            task::spawn(node.clone().recycle_connections(interval));
        }
    }

    /// Logs a command that trusts the self-issued certificate.
    pub(super) fn log_hint(&self, url: &str) {
        if let Some(auto) = self.auto.as_ref().filter(|_| self.has_auto_for_clients) {
            let authority = auto.authority();
            tracing::info!("try: curl --cacert {} {url}/version", authority.display());
        }
    }

    /// Returns the TLS configuration of the client port.
    pub(super) fn clients(&self) -> Option<ReloadableTls> {
        self.clients.clone()
    }

    /// Returns the configuration of the peer port.
    pub(super) fn peer_port(&self) -> PeerPort {
        match &self.peers {
            None => PeerPort::Plain,
            Some(tls) if self.plain_too => PeerPort::Both(tls.clone()),
            Some(tls) => PeerPort::Tls(tls.clone()),
        }
    }

    /// Returns the transport for connections to other machines.
    pub(super) fn sockets(&self) -> Sockets {
        match &self.peers {
            None => Sockets::Plain,
            Some(tls) if self.plain_too => Sockets::TlsWhereSpoken(tls.clone()),
            Some(tls) => Sockets::Tls(tls.clone()),
        }
    }
}

/// Reads the TLS files of the client port, if they are given.
pub fn client_tls(options: &Options) -> Result<Option<ReloadableTls>, TlsFileError> {
    let files = options.tls.clients.clone();
    let purpose = Purpose::Clients(options.tls.protocols.clone());
    files.map(|files| ReloadableTls::open(files, purpose)).transpose()
}

/// Reads the TLS files of the peer port.
pub fn peer_tls(options: &Options, files: TlsFiles) -> Result<ReloadableTls, TlsFileError> {
    let check = &options.tls.peer_check;
    let purpose = Purpose::Peers { check: check.clone(), allow_joining: false };
    ReloadableTls::open(files, purpose).inspect(|_| log_relaxed_check(check))
}

/// Lets advice about a port name the flags with which its TLS is set up, or else those of the addresses.
pub(super) fn choose_flag_names(options: &Options) {
    let (tls, has_urls_of_etcd) = (&options.tls, options.logs_ready_line);
    let choose = |files: Option<&TlsFiles>, is_automatic: bool| {
        let is_of_etcd = files.map_or(has_urls_of_etcd && !is_automatic, |it| it.are_of_etcd);
        if is_of_etcd { FlagNames::Etcd } else { FlagNames::Own }
    };
    PortKind::Clients.set_flag_names(choose(tls.clients.as_ref(), tls.auto));
    PortKind::Peers.set_flag_names(choose(tls.peers.as_ref(), tls.has_own_authority()));
}

/// Logs a check of other machines that is less strict than with this program's own flags.
fn log_relaxed_check(check: &PeerCheck) {
    match check {
        PeerCheck::Servers(names) if names.common_names.is_empty() && names.hosts.is_empty() => {
            tracing::warn!(
                "any server certificate of --peer-trusted-ca-file is accepted for any machine; restrict that with --peer-cert-allowed-cn or --peer-cert-allowed-hostname"
            );
        }
        PeerCheck::Servers(_) => tracing::info!(
            "a server certificate of --peer-trusted-ca-file with an allowed name is accepted for any machine"
        ),
        PeerCheck::Unverified => tracing::warn!(
            "--peer-auto-tls with --initial-cluster encrypts, but does not authenticate: anyone who reaches the peer port can act as a machine; add --cluster-secret to a new cluster"
        ),
        PeerCheck::LikeOwn | PeerCheck::Named | PeerCheck::AnyOfAuthority => {}
    }
}

/// Renews the certificate of the peer port for ever, and applies it immediately.
async fn renew(own: PeerAutoTls) {
    keep_renewing(own.certificates.life(), || {
        let PeerAutoTls { certificates, live } = own.clone();
        async move {
            blocking(move || certificates.renew()).await?;
            // An error is logged by the task that watches the files.
            let _refreshed = live.refresh().await;
            Ok(())
        }
    })
    .await;
}

/// Returns the host names and addresses at which clients reach the machine.
fn hosts(options: &Options) -> Vec<String> {
    let mut hosts: Vec<_> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).into();
    let own =
        options.listen.clients.iter().filter_map(|(address, _)| Some(address.as_port()?.ip()));
    hosts.extend(own.filter(|it| !it.is_unspecified()).map(|it| it.to_string()));
    hosts.extend(options.client_url.as_deref().and_then(|url| host_of(url.split_once("://")?.1)));
    hosts.extend(options.allowed_hosts.iter().cloned());
    hosts.sort();
    hosts.dedup();
    hosts
}
