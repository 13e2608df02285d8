//! The ports of a machine, and its advertised addresses.

use std::net::SocketAddr;
use std::sync::Arc;

use etcd_base::memory::Memory;
use etcd_base::tls::ReloadableTls;
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::Machine;
use etcd_storage::directory::data_dir::Identity;
use tokio::net::{TcpListener, TcpSocket};

use super::error::{ServeError, system};
use super::options::{ListenAddresses, Options};
use super::security::Security;
use super::socket_file::SocketFile;
use crate::api::{
    ClientListener, ClientPort, ETCD_PORT, ListenAddress, PeerPort, PortRole, SameOrigin,
};

/// The length of the accept queue, up to the limit of the system. A connection that does not fit is
/// retried after a second, and the usual 128 are too few for many simultaneous clients.
const MAX_WAITING: u32 = 4096;

/// The bound ports of a starting machine.
pub(super) struct Ports {
    /// At least one. Ports come before Unix sockets.
    pub(super) clients: Vec<ClientListener>,
    /// At least one.
    pub peers: Vec<TcpListener>,
    /// For metrics and health only.
    pub(super) monitoring: Vec<ClientListener>,
    /// For the web page only.
    pub(super) page: Option<TcpListener>,
    /// The files of the Unix sockets among them.
    pub(super) files: Vec<SocketFile>,
}

impl Ports {
    pub(super) fn bind(addresses: &ListenAddresses) -> Result<Self, ServeError> {
        let mut files = Vec::new();
        let mut bind = |(address, role): &(ListenAddress, PortRole)| match address {
            ListenAddress::Port(address) => Ok(ClientListener::Tcp(listen(*address)?, *role)),
            ListenAddress::Socket(path) => SocketFile::bind(path).map(|(socket, file)| {
                files.push(file);
                ClientListener::Unix(socket, *role)
            }),
        };
        let mut clients = addresses.clients.iter().map(&mut bind).collect::<Result<Vec<_>, _>>()?;
        let peers = addresses.peers.iter().copied().map(listen).collect::<Result<_, _>>()?;
        let monitoring = addresses.monitoring.iter().map(bind).collect::<Result<_, _>>()?;
        let page = addresses.page.map(listen).transpose()?;
        // Last, since another port may have this address.
        clients.extend(addresses.clients_if_free.and_then(listen_if_free));
        clients.sort_by_key(|listener| matches!(listener, ClientListener::Unix(..)));
        Ok(Self { clients, peers, monitoring, page, files })
    }

    /// Replaces port 0 in the advertised addresses with the port that is bound.
    pub(super) fn complete_advertised(&self, options: &mut Options) -> Result<(), ServeError> {
        let peer_port = local(&self.peers[0])?.port();
        for address in options.advertise_peer.iter_mut().chain(&mut options.of_etcd.peer_urls) {
            if let Some(host) = address.strip_suffix(":0") {
                *address = format!("{host}:{peer_port}");
            }
        }

        if let Some(url) = options.client_url.take() {
            options.client_url = self.complete_client_url(url)?;
        }
        for url in std::mem::take(&mut options.of_etcd.client_urls) {
            options.of_etcd.client_urls.extend(self.complete_client_url(url)?);
        }
        Ok(())
    }

    /// Replaces port 0 in a URL for clients with their first port, preferably one of that scheme. Returns
    /// `None` if they have only Unix sockets.
    fn complete_client_url(&self, url: String) -> Result<Option<String>, ServeError> {
        let host = match url.strip_suffix(":0") {
            Some(host) if url.starts_with("http") => host,
            _ => return Ok(Some(url)),
        };
        let is_plain = url.starts_with("http://");
        let ports = self.clients.iter().filter_map(|listener| match listener {
            ClientListener::Tcp(port, role) => Some((port, role)),
            ClientListener::Unix(..) => None,
        });
        match ports.min_by_key(|(_, role)| role.is_plain != is_plain) {
            Some((port, _)) => Ok(Some(format!("{host}:{}", local(port)?.port()))),
            None => Ok(None),
        }
    }

    /// Logs the local address of each port.
    pub(super) fn announce(&self) -> Result<(), ServeError> {
        let clients = self.clients.iter().enumerate().map(|(at, listener)| {
            let is_etcd = listener.role().is_etcd;
            let further = if is_etcd { "clients of etcd v3" } else { "clients of the v1 API" };
            (if at == 0 { "clients" } else { further }, listen_address(listener))
        });
        let port = |listener| local(listener).map(ListenAddress::Port);
        let all = clients
            .chain(self.peers.iter().map(|it| ("peers", port(it))))
            .chain(self.monitoring.iter().map(|it| ("monitoring", listen_address(it))))
            .chain(self.page.iter().map(|it| ("the web page", port(it))));
        for (purpose, address) in all {
            tracing::info!("listening on {} for {purpose}", address?);
        }
        Ok(())
    }
}

/// Returns the configuration of the client port.
pub(super) fn client_port(tls: Option<ReloadableTls>, options: &Options) -> ClientPort {
    let is_loopback = options.listen.clients.iter().all(|(at, _)| at.is_local());
    let (cors, hosts) = (options.cors.clone(), options.allowed_hosts.clone());
    let same_origin = SameOrigin::new(cors, hosts, is_loopback);
    let (limits, slow) = (options.limits, options.slow);
    let watch_progress_interval = options.watch_progress_interval;
    ClientPort {
        same_origin,
        tls,
        certificate_user: options.tls.certificate_user,
        limits,
        request_limits: options.of_etcd.request_limits.followed(Memory::default().plan()),
        slow,
        watch_progress_interval,
        has_page: options.has_page,
        has_gateway: !options.of_etcd.disables_gateway,
        awaits_authentication: options.of_etcd.awaits_authentication,
    }
}

/// The ports of a machine, with their configuration and advertised addresses.
pub(super) struct Listeners {
    pub(super) ports: Ports,
    pub addresses: Addresses,
    /// The configuration of the client port.
    pub(super) client_port: ClientPort,
    /// The configuration of the peer port.
    pub(super) peer_port: PeerPort,
    /// Whether the settings name the peer port, so that other machines can know it from an earlier start.
    pub(super) has_fixed_peer_port: bool,
}

impl Listeners {
    pub(crate) fn new(
        ports: Ports,
        options: &Options,
        security: &Security,
    ) -> Result<Self, ServeError> {
        let client_port = client_port(security.clients(), options);
        let peer_port = security.peer_port();
        let (clients, has_tls) = (&ports.clients[0], client_port.tls.is_some());
        // With TLS being optional, some machines may not support it yet.
        let wants_tls = matches!(peer_port, PeerPort::Tls(_));
        let addresses = Addresses {
            peers: url(&ports.peers[0], wants_tls, options.advertise_peer.as_deref())?,
            clients: match options.client_url.as_deref() {
                Some(url) => url.into(),
                None => listen_address(clients)?.url(has_tls && !clients.role().is_plain).into(),
            },
        };
        let has_fixed_peer_port = options.listen.peers[0].port() != 0;
        Ok(Self { ports, addresses, client_port, peer_port, has_fixed_peer_port })
    }

    /// Returns the URL of the web page, if it is served.
    pub(super) fn page_url(&self) -> Result<Option<String>, ServeError> {
        let clients = &*self.addresses.clients;
        let host = clients.rsplit_once(':').filter(|_| clients.starts_with("http"));
        let url = match (&self.ports.page, host) {
            (Some(page), Some((host, _))) => Some(format!("{host}:{}", local(page)?.port())),
            (Some(page), None) => {
                Some(url(page, self.client_port.tls.is_some(), None)?.to_string())
            }
            (None, host) => host.map(|_| clients.to_owned()),
        };
        Ok(url.filter(|_| self.client_port.has_page))
    }

    /// Warns of ports that are reachable from other hosts without TLS.
    pub(crate) fn warn(&self) -> Result<(), ServeError> {
        let clients = self.ports.clients.iter().map(|listener| {
            let has_tls = self.client_port.tls.is_some() && !listener.role().is_plain;
            ("clients", listen_address(listener), has_tls, "read and write every key")
        });
        let peers = self.ports.peers.iter().map(|listener| {
            let has_tls = matches!(self.peer_port, PeerPort::Tls(_));
            (
                "peers",
                local(listener).map(ListenAddress::Port),
                has_tls,
                "act as a machine of the cluster",
            )
        });
        for (of, address, has_tls, risk) in clients.chain(peers) {
            let address = address?;
            if !has_tls && !address.is_local() {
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
    pub peers: Arc<str>,
    /// The URL for clients.
    pub clients: Arc<str>,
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

/// Binds the second of the usual ports for clients. Another machine on this host, or etcd itself, may have it.
fn listen_if_free(address: SocketAddr) -> Option<ClientListener> {
    let is_etcd = address.port() == ETCD_PORT;
    let advice = if is_etcd {
        "clients of etcd v3 must use port 4001, or set --etcd-port"
    } else {
        "clients must use port 2379"
    };
    let warn = |error| tracing::warn!("{}; {advice}", ErrorChain(&error));
    Some(ClientListener::Tcp(
        listen(address).map_err(warn).ok()?,
        PortRole { is_etcd, is_plain: false },
    ))
}

fn listen(address: SocketAddr) -> Result<TcpListener, ServeError> {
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
fn local(listener: &TcpListener) -> Result<SocketAddr, ServeError> {
    listener.local_addr().map_err(system("determine the port"))
}

/// Returns the local address of a port or a Unix socket.
pub(super) fn listen_address(listener: &ClientListener) -> Result<ListenAddress, ServeError> {
    listener.address().map_err(system("determine the port"))
}
