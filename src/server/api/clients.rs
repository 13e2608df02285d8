//! The client port: its connections, and their limits.
//!
//! ```text
//! connection ─▶ regular slot free? ─▶ served
//!                      └─▶ reserve slot: health and metrics are served; all else gets 503
//! ```
//!
//! A client that cannot be served is answered 503 instead of being left waiting. The reserve slots
//! are few and have a short timeout; when all are taken, a new connection evicts the oldest one
//! that has not sent its request.
//!
//! The number of slots follows from the limit on open files, minus those that the machine itself
//! needs (`transport::connection_budget`).

use std::future::pending;
use std::io;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::Arc;

use etcd_base::metrics::ShedReason;
use etcd_base::tls::{HandshakeAddresses, PortKind, RefusalCause, ReloadableTls, Session};
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_cluster::authentication::Principal;
use etcd_machine::operations::{Node, Shutdown, Visitor};
use futures_util::future::Either;
use hyper::Request;
use hyper::header::HeaderValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

use super::access_log::AccessLog;
use super::client_listener::{Accepted, ClientListener};
use super::client_port::ClientPort;
use super::dispatch::{is_monitoring, respond};
use super::multiplexed::serve_multiplexed;
use super::reserve_slots::ReserveSlots;
use super::transport::connection_budget::ConnectionBudget;
use super::transport::connection_state::ConnectionState;
use super::transport::error_code::ErrorCode;
use super::transport::full_flag::FullFlag;
use super::transport::http1::Http1;
use super::transport::limits::{AddressLimits, CountedConnection, RequestRates};
use super::transport::protocol_detection::{HANDSHAKE, close_with, first_byte, raw_error};
use super::transport::socket::{Socket, Wire};
use super::v1::problem::Problem;
use super::v3::CallCounters;

/// Which requests a connection may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// All requests, on a regular slot.
    Full,
    /// One request for health or metrics, on a reserve slot.
    HealthOnly,
    /// Requests for health and metrics, without authentication.
    Monitoring,
}

impl Service {
    /// Refuses a request that this service does not include.
    pub(super) fn permit<B>(self, request: &Request<B>) -> Result<(), Problem> {
        match self {
            Self::HealthOnly if !is_monitoring(request) => {
                Err(Problem::unavailable(ErrorCode::Overloaded, "too many connections").closing())
            }
            Self::Monitoring if !is_monitoring(request) => Err(Problem::unknown_path()),
            Self::Full | Self::HealthOnly | Self::Monitoring => Ok(()),
        }
    }
}

/// The maximum number of connections to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClientSlots {
    /// Connections with full service.
    pub(super) regular: usize,
    /// Connections that are only served health and metrics, when all regular slots are taken.
    pub(super) reserve: usize,
}

/// Serves the client ports until the machine closes; requests in progress are then completed.
pub async fn serve_clients(listeners: Vec<ClientListener>, node: Node, port: ClientPort) {
    let ConnectionBudget { regular, reserve, .. } = ConnectionBudget::divide();
    let slots = ClientSlots { regular, reserve };
    serve_port(listeners, "client connections", slots, Clients::new(node, port)).await;
}

/// Accepts connections to one port or several while there are free slots.
pub(super) async fn serve_port(
    listeners: Vec<ClientListener>,
    description: &str,
    slots: ClientSlots,
    clients: Clients,
) {
    let Port { node, full_flag, address_limits, service, .. } = &*clients.port;
    clients.port.request_slots.add_permits(slots.regular);
    // Connections close after the port, so that their clients do not connect to it again.
    let (port_closed, shutdown) = watch::channel(false);
    let (mut machine_closes, shutdown) = (node.shutdown(), Shutdown::from(shutdown));
    let mut regular = JoinSet::new();
    let mut reserve = ReserveSlots::new(slots.reserve);
    let (full, failed) = (RateLimit::default(), RateLimit::default());
    let admit = |stream: Accepted, regular: &mut JoinSet<()>, reserve: &mut ReserveSlots| {
        let is_full = regular.len() >= slots.regular;
        if !is_full && let Ok(counted) = address_limits.admit(|| stream.address()) {
            let client = Clients { counted, ..clients.clone() };
            task::spawn_in(regular, client.serve(*service, stream, shutdown.clone(), pending()));
            return;
        }
        node.metrics().shed(ShedReason::Connections);
        if is_full && full.is_due() {
            tracing::warn!("refusing {description}: limit of {} reached", slots.regular);
        }
        reserve.admit(&clients, stream, shutdown.clone());
    };
    loop {
        full_flag.set(regular.len() >= slots.regular);
        let has_free_slot = regular.len() < slots.regular || reserve.has_free_slot();
        let stream = tokio::select! {
            stream = ClientListener::accept_any(&listeners, description, &failed), if has_free_slot => stream,
            // Removes finished connections from the sets.
            Some(_) = regular.join_next() => continue,
            Some(_) = reserve.connections.join_next() => continue,
            () = machine_closes.begun() => break,
        };
        admit(stream, &mut regular, &mut reserve);
    }
    for listener in listeners {
        for stream in listener.close(slots.regular.saturating_sub(regular.len())) {
            admit(stream, &mut regular, &mut reserve);
        }
    }
    port_closed.send_replace(true);
    while regular.join_next().await.is_some() {}
    while reserve.connections.join_next().await.is_some() {}
}

/// A handle with which a connection or request is served.
#[derive(Clone)]
pub(super) struct Clients {
    pub(super) port: Arc<Port>,
    pub(super) visitor: Arc<Visitor>,
    /// Whether the connection is one to the port for clients of etcd.
    pub(super) is_etcd_port: bool,
    /// Counts the connection towards the limit of its address, until it is dropped.
    counted: Option<Arc<CountedConnection>>,
}

/// The configuration and state that all connections of a port share.
pub(super) struct Port {
    pub(super) node: Node,
    /// The service of connections on regular slots.
    service: Service,
    pub(super) config: ClientPort,
    pub(super) cluster: HeaderValue,
    /// Set while all regular slots are taken.
    pub(super) full_flag: FullFlag,
    address_limits: AddressLimits,
    /// The slots of HTTP/2 requests other than gRPC calls, and their limits for each address. There are as
    /// many as for connections.
    request_slots: Arc<Semaphore>,
    request_limits: AddressLimits,
    pub(super) rates: Option<RequestRates>,
    pub(super) access_log: AccessLog,
    pub(super) calls: CallCounters,
}

impl Clients {
    pub(super) fn new(node: Node, port: ClientPort) -> Self {
        Self::with(node, port, Service::Full)
    }

    /// Serves health and metrics only. A certificate is no user there.
    pub(super) fn for_monitoring(node: Node, tls: Option<ReloadableTls>) -> Self {
        let port = ClientPort { tls, certificate_user: None, ..ClientPort::default() };
        Self::with(node, port, Service::Monitoring)
    }

    fn with(node: Node, config: ClientPort, service: Service) -> Self {
        let cluster = HeaderValue::try_from(node.cluster().to_string());
        let cluster = cluster.expect("hexadecimal digits are valid in a header");
        let visitor = Arc::new(Visitor::new(Ipv4Addr::UNSPECIFIED.into(), Principal::Anonymous));
        let port = Port {
            access_log: AccessLog::new(node.metrics().clone(), config.slow),
            calls: CallCounters::new(node.metrics()),
            full_flag: FullFlag::default(),
            address_limits: AddressLimits::new(config.limits.connections),
            request_slots: Arc::new(Semaphore::new(0)),
            request_limits: AddressLimits::new(config.limits.connections),
            rates: config.limits.requests.map(RequestRates::new),
            node,
            service,
            config,
            cluster,
        };
        Self { port: Arc::new(port), visitor, is_etcd_port: false, counted: None }
    }

    /// Serves the owner of the data directory. Web pages cannot reach the admin socket.
    pub(super) fn for_owner(node: Node) -> Self {
        let visitor = Arc::new(Visitor::new(Ipv4Addr::LOCALHOST.into(), Principal::Owner));
        Self { visitor, ..Self::new(node, ClientPort::default()) }
    }

    /// Sets the address and user of the client.
    pub(super) fn with_visitor(self, visitor: Arc<Visitor>) -> Self {
        Self { visitor, ..self }
    }

    /// Returns the state for a new connection.
    pub(super) fn new_connection(&self) -> Arc<ConnectionState> {
        ConnectionState::new(self.port.node.memory().clone())
    }

    /// Returns the flags that are set while other clients wait for the slot of this connection.
    pub(super) fn full_flags(&self) -> Vec<FullFlag> {
        let of_address = self.counted.as_ref().map(|counted| counted.full_flag.clone());
        of_address.into_iter().chain([self.port.full_flag.clone()]).collect()
    }

    /// Takes the slot of an HTTP/2 request that is no gRPC call; `None` if none is free.
    pub(super) fn request_slot(
        &self,
    ) -> Option<(OwnedSemaphorePermit, Option<Arc<CountedConnection>>)> {
        let slot = Arc::clone(&self.port.request_slots).try_acquire_owned().ok()?;
        Some((slot, self.port.request_limits.admit_address(self.visitor.address).ok()?))
    }

    /// Serves a connection until it ends, or until `evicted` completes before a request has
    /// arrived.
    pub(super) fn serve<G: Future<Output = ()> + Send>(
        mut self,
        service: Service,
        stream: Accepted,
        shutdown: Shutdown,
        evicted: G,
    ) -> impl Future<Output = ()> + use<G> {
        let address = stream.address().unwrap_or(self.visitor.address);
        // The monitoring port reveals no data, and a served replay has a check of its own (`served_replay`).
        let is_open = self.port.service == Service::Monitoring || self.port.node.is_replay();
        let principal = if is_open { Principal::Owner } else { Principal::Anonymous };
        let awaits_authentication = self.port.config.awaits_authentication(&stream);
        self.visitor =
            Arc::new(Visitor { awaits_authentication, ..Visitor::new(address, principal) });
        let role = stream.role();
        self.is_etcd_port = role.is_etcd;
        if let Some(tls) = self.port.config.tls.clone().filter(|_| !role.is_plain) {
            // Boxed, so that connections without TLS do not reserve memory for the handshake.
            return Either::Right(Box::pin(
                self.serve_tls(tls, service, stream, shutdown, evicted),
            ));
        }
        Either::Left(self.serve_http(service, stream.into_plain(), shutdown, evicted, pending()))
    }

    /// Performs the TLS handshake, then serves the connection.
    async fn serve_tls(
        mut self,
        tls: ReloadableTls,
        service: Service,
        stream: Accepted,
        mut shutdown: Shutdown,
        evicted: impl Future<Output = ()> + Send,
    ) {
        let mut evicted = Box::pin(evicted);
        let accepted = tokio::select! {
            accepted = accept_tls(&tls, stream, service == Service::Full) => accepted,
            () = evicted.as_mut() => return,
            () = shutdown.begun() => return,
        };
        match accepted {
            Ok(Some((socket, session))) => {
                if session.is_some() {
                    let user = self.port.config.certificate_user(session.as_ref());
                    let principal = user.unwrap_or_else(|| self.visitor.principal.clone());
                    self.visitor =
                        Arc::new(Visitor { principal, has_certificate: true, ..*self.visitor });
                }
                let expired = until_expired(session);
                self.serve_http(service, socket, shutdown, evicted, expired).await;
            }
            Ok(None) => {}
            Err(error) => tracing::debug!("TLS handshake failed: {error}"),
        }
    }

    async fn serve_http(
        self,
        service: Service,
        socket: Socket,
        shutdown: Shutdown,
        evicted: impl Future<Output = ()>,
        expired: impl Future<Output = ()>,
    ) {
        let (full_flags, mut expired) = (self.full_flags(), pin!(expired));
        let (state, accepts_http2) = (self.new_connection(), service == Service::Full);
        let http1 = Http1 { socket, state: Arc::clone(&state), full_flags, accepts_http2 };
        let handler = |request| respond(&self, service, &state, request);
        if let Some(socket) =
            http1.serve(handler, shutdown.clone(), evicted, expired.as_mut()).await
        {
            Box::pin(serve_multiplexed(self, socket, shutdown, expired)).await;
        }
    }
}

/// Performs the TLS handshake. A client that speaks plain HTTP at a port gets a response that
/// names `https://`, and the result is `None`.
pub(super) async fn accept_tls(
    tls: &ReloadableTls,
    stream: Accepted,
    serves_http2: bool,
) -> io::Result<Option<(Socket, Option<Session>)>> {
    let stream = match stream {
        Accepted::Tcp(stream, _) => stream,
        Accepted::Unix(stream, _) => {
            let accepted = tls.handshake(stream, serves_http2).await;
            let (stream, session) =
                accepted.inspect_err(|error| HandshakeAddresses::UNIX.log_failure(error))?;
            return Ok(Some((Socket::new(Wire::UnixTls(stream)), session)));
        }
    };
    match first_byte(&stream).await {
        Some(HANDSHAKE) => {
            let (stream, session) = tls.accept_at_port(stream, serves_http2).await?;
            Ok(Some((Socket::new(Wire::Tls(stream)), session)))
        }
        Some(_) => {
            HandshakeAddresses::of(&stream, PortKind::Clients)
                .log_refusal(RefusalCause::PlainOnTlsPort);
            let refusal = raw_error(ErrorCode::TlsRequired, "this port speaks TLS: use https://");
            close_with(stream, &refusal).await;
            Ok(None)
        }
        None => Ok(None),
    }
}

/// Waits until the client certificate expires or is revoked.
pub(super) async fn until_expired(session: Option<Session>) {
    match session {
        Some(session) => session.until_expired().await,
        None => pending().await,
    }
}
