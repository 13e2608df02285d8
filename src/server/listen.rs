//! The ports of a machine, and its advertised addresses.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use etcd_log::Machine;
use tokio::net::{TcpListener, TcpSocket};

use super::error::{ServeError, system};
use super::options::Options;
use super::security::Security;
use crate::api::{ClientPort, ETCD_PORT, MemoryBudget, PeerPort, SameOrigin};
use crate::storage::data_dir::Identity;
use crate::tls::ReloadableTls;
use crate::util::error_chain::ErrorChain;

/// The length of the accept queue, up to the limit of the system. A connection that does not fit is
/// retried after a second, and the usual 128 are too few for many simultaneous clients.
const MAX_WAITING: u32 = 4096;

/// The default client port.
const CLIENT_PORT: u16 = 4001;

/// The bound ports of a starting machine.
pub(super) struct Ports {
    pub(super) clients: TcpListener,
    /// The second port for clients.
    pub(super) etcd: Option<TcpListener>,
    pub(super) peers: TcpListener,
    /// For metrics and health only.
    pub(super) monitoring: Option<TcpListener>,
    /// For the web page only.
    pub(super) page: Option<TcpListener>,
}

impl Ports {
    pub(super) fn bind(options: &Options) -> Result<Self, ServeError> {
        let clients = listen(options.address, options.client_port)?;
        let peers = listen(options.address, options.peer_port)?;
        let etcd = listen_for_etcd(options)?;
        let monitoring = match options.metrics_address {
            Some(address) => Some(listen(address.ip(), address.port())?),
            None => None,
        };
        let page = match options.page_port {
            Some(port) => Some(listen(options.address, port)?),
            None => None,
        };
        Ok(Self { clients, etcd, peers, monitoring, page })
    }

    /// Logs the local address of each port.
    pub(super) fn announce(&self) -> Result<(), ServeError> {
        let ports = [
            ("clients", Some(&self.clients)),
            ("clients of etcd v3", self.etcd.as_ref()),
            ("peers", Some(&self.peers)),
            ("monitoring", self.monitoring.as_ref()),
            ("the web page", self.page.as_ref()),
        ];
        for (purpose, listener) in ports {
            if let Some(listener) = listener {
                tracing::info!("listening on {} for {purpose}", local(listener)?);
            }
        }
        Ok(())
    }

    /// Returns the configuration of the client port.
    pub(super) fn client_port(
        &self,
        tls: Option<ReloadableTls>,
        options: &Options,
    ) -> Result<ClientPort, ServeError> {
        let is_loopback = local(&self.clients)?.ip().is_loopback();
        let (cors, hosts) = (options.cors.clone(), options.allowed_hosts.clone());
        let same_origin = SameOrigin::new(cors, hosts, is_loopback);
        let (limits, slow) = (options.limits, options.slow);
        let (has_page, request_id_use) = (options.has_page, options.request_id_use);
        let watch_progress_interval = options.watch_progress_interval;
        Ok(ClientPort {
            same_origin,
            tls,
            limits,
            slow,
            watch_progress_interval,
            has_page,
            request_id_use,
            memory: MemoryBudget::default(),
        })
    }
}

/// The ports of a machine, with their configuration and advertised addresses.
pub(super) struct Listeners {
    pub(super) ports: Ports,
    pub(super) addresses: Addresses,
    /// The configuration of the client port.
    pub(super) client_port: ClientPort,
    /// The configuration of the peer port.
    pub(super) peer_port: PeerPort,
}

impl Listeners {
    pub(super) fn new(
        ports: Ports,
        options: &Options,
        security: &Security,
    ) -> Result<Self, ServeError> {
        let client_port = ports.client_port(security.clients(), options)?;
        let peer_port = security.peer_port();
        let (has_tls, advertised) = (client_port.tls.is_some(), &options.advertise_client);
        // With TLS being optional, some machines may not support it yet.
        let wants_tls = matches!(peer_port, PeerPort::Tls(_));
        let addresses = Addresses {
            peers: url(&ports.peers, wants_tls, options.advertise_peer.as_deref())?,
            clients: url(&ports.clients, has_tls, advertised.as_deref())?,
        };
        Ok(Self { ports, addresses, client_port, peer_port })
    }

    /// Returns the URL of the web page, if it is served.
    pub(super) fn page_url(&self) -> Result<Option<String>, ServeError> {
        let clients = &*self.addresses.clients;
        let url = match (&self.ports.page, clients.rsplit_once(':')) {
            (Some(page), Some((host, _))) => format!("{host}:{}", local(page)?.port()),
            _ => clients.to_owned(),
        };
        Ok(self.client_port.has_page.then_some(url))
    }

    /// Warns of ports that are reachable from other hosts without TLS.
    pub(super) fn warn(&self) -> Result<(), ServeError> {
        let has_tls = (self.client_port.tls.is_some(), matches!(self.peer_port, PeerPort::Tls(_)));
        let ports = [
            ("clients", &self.ports.clients, has_tls.0, "read and write every key"),
            ("peers", &self.ports.peers, has_tls.1, "act as a machine of the cluster"),
        ];
        for (of, listener, has_tls, risk) in ports {
            let address = local(listener)?;
            if !has_tls && !address.ip().is_loopback() {
                tracing::warn!(
                    "the port for {of} accepts connections from other computers at {address} without TLS: anyone who reaches it can {risk}"
                );
            }
        }
        Ok(())
    }
}

/// The advertised addresses of a machine.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    /// The URL for the other machines.
    pub(crate) peers: Arc<str>,
    /// The URL for clients.
    pub(crate) clients: Arc<str>,
}

/// Returns the description of a machine that is stored in the log.
pub(crate) fn describe(identity: &Identity, addresses: &Addresses) -> Machine {
    Machine {
        name: Arc::clone(&identity.name),
        node: identity.node,
        peer_url: Arc::clone(&addresses.peers),
        client_url: Arc::clone(&addresses.clients),
    }
}

/// Binds the second port for clients. Another machine on this host, or etcd itself, may have the
/// default one.
fn listen_for_etcd(options: &Options) -> Result<Option<TcpListener>, ServeError> {
    match options.etcd_port {
        Some(port) => listen(options.address, port).map(Some),
        None if options.client_port != CLIENT_PORT => Ok(None),
        None => {
            let listener = listen(options.address, ETCD_PORT);
            if let Err(error) = &listener {
                tracing::warn!(
                    "{}; clients of etcd v3 must use port {CLIENT_PORT}, or set --etcd-port",
                    ErrorChain(error)
                );
            }
            Ok(listener.ok())
        }
    }
}

fn listen(address: IpAddr, port: u16) -> Result<TcpListener, ServeError> {
    let address = SocketAddr::new(address, port);
    let listen = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        // Connections of the previous process may still be in TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(MAX_WAITING)
    };
    listen().map_err(|source| ServeError::Listen { address, source })
}

/// Returns the URL of a port, from its advertised or its own address.
fn url(
    listener: &TcpListener,
    has_tls: bool,
    advertised: Option<&str>,
) -> Result<Arc<str>, ServeError> {
    let scheme = if has_tls { "https" } else { "http" };
    let own = local(listener)?.to_string();
    Ok(format!("{scheme}://{}", advertised.unwrap_or(&own)).into())
}

/// Returns the local address of a port.
pub(super) fn local(listener: &TcpListener) -> Result<SocketAddr, ServeError> {
    listener.local_addr().map_err(system("determine the port"))
}
