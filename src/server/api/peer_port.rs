//! The peer port, which serves the other machines of the cluster, and the version and the members over HTTP.
//!
//! | client | plain port | port with TLS | port with both |
//! |---|---|---|---|
//! | machine without TLS | served | refused, with a hint to use TLS | served |
//! | machine with TLS | TLS alert | served as the machine that its certificate names | same |
//! | HTTP client | served | refused, with an explanation | served |

use std::future::{pending, ready};
use std::io;
use std::sync::Arc;

use etcd_base::memory::Memory;
use etcd_base::tls::{
    HandshakeAddresses, PortKind, RefusalCause, ReloadableTls, Session, peer_tls_flags,
};
use etcd_base::util::accept::accept_any;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_cluster::peers::{
    self, ConnectionSlot, ConnectionSlots, FrameError, Handler, Incoming, PeerRefusal, Request,
    Response, SAME_PROTOCOL, Secret, Stream,
};
use etcd_log::{ClusterId, Machine, NodeId};
use etcd_machine::operations::{Node, Shutdown};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::etcd_peer::{PeerCaller, list_members};
use super::transport::connection_budget::ConnectionBudget;
use super::transport::connection_state::ConnectionState;
use super::transport::error_code::ErrorCode;
use super::transport::http1::{HandlerResult, Http1};
use super::transport::protocol_detection::{
    HANDSHAKE, HANDSHAKE_FAILURE, close_with, first_byte, raw_error,
};
use super::transport::response;
use super::transport::socket::{Socket, Wire, prepare};
use super::v1::problem::Problem;

/// The protocols of the peer port.
#[derive(Clone, Debug, Default)]
pub(crate) enum PeerPort {
    /// Without TLS.
    #[default]
    Plain,
    /// With TLS and client certificates.
    Tls(ReloadableTls),
    /// With or without TLS, while a cluster changes from one to the other.
    Both(ReloadableTls),
}

impl PeerPort {
    /// Returns the TLS configuration.
    pub(super) fn tls(&self) -> Option<&ReloadableTls> {
        match self {
            Self::Plain => None,
            Self::Tls(tls) | Self::Both(tls) => Some(tls),
        }
    }

    /// Returns whether connections without TLS are served.
    pub(crate) fn accepts_plain(&self) -> bool {
        matches!(self, Self::Plain | Self::Both(_))
    }
}

/// Serves the peer port until `shutdown`. That comes after the machine has closed: the last writes of its
/// clients are only answered when the leader has sent their entries.
pub(crate) async fn serve_peers(
    listeners: Vec<TcpListener>,
    node: Node,
    port: PeerPort,
    mut shutdown: Shutdown,
) {
    let slots = ConnectionSlots::new(ConnectionBudget::divide().peers);
    let mismatch = Arc::new(RateLimit::default());
    let (mut connections, failed) = (JoinSet::new(), RateLimit::default());
    loop {
        let stream = tokio::select! {
            stream = accept_any(&listeners, "peer connections", &failed) => stream,
            // Removes finished connections from the set.
            Some(_) = connections.join_next() => continue,
            () = shutdown.begun() => break,
        };
        // A new connection always gets a slot: [`ConnectionSlots`] evicts another one if necessary.
        let (port, node, slot) = (port.clone(), node.clone(), slots.take());
        let (shutdown, mismatch) = (shutdown.clone(), Arc::clone(&mismatch));
        task::spawn_in(&mut connections, async move {
            let caller = PeerCaller::of(&stream);
            let served = serve_connection(port, node.clone(), slot, stream, shutdown).await;
            if let Err(error) = served {
                caller.check_failure(&error);
                report_failure(&error, &node, &mismatch);
            }
        });
        // After a start or a pause, many connections wait that their machines have given up. They must end
        // before they take all slots.
        tokio::task::yield_now().await;
    }
    while connections.join_next().await.is_some() {}
}

/// Logs why a connection ended. A protocol mismatch is a warning, since neither machine becomes
/// ready until it is resolved; it is rate limited.
fn report_failure(error: &io::Error, node: &Node, mismatch: &RateLimit) {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    match cause {
        Some(FrameError::Version { from, .. }) if mismatch.is_due() => {
            let name = node.known_name(*from).unwrap_or_else(|| Arc::from(from.to_string()));
            tracing::warn!("machine {name} is incompatible: {error}; {SAME_PROTOCOL}");
        }
        _ => tracing::debug!("peer connection closed: {error}"),
    }
}

async fn serve_connection(
    port: PeerPort,
    node: Node,
    slot: ConnectionSlot,
    stream: TcpStream,
    mut shutdown: Shutdown,
) -> io::Result<()> {
    let first = tokio::select! {
        first = first_byte(&stream) => first,
        () = shutdown.begun() => return Ok(()),
        () = slot.evicted() => return Ok(()),
    };
    let endpoints = HandshakeAddresses::of(&stream, PortKind::Peers);
    match (first, port.tls()) {
        (None, _) => Ok(()),
        (Some(HANDSHAKE), Some(tls)) => serve_with_tls(tls, &slot, stream, node, shutdown).await,
        (Some(HANDSHAKE), None) => {
            endpoints.log_refusal(RefusalCause::TlsOnPlainPort);
            close_with(stream, &HANDSHAKE_FAILURE).await;
            Ok(())
        }
        // Frames begin with `e`, as no HTTP method does.
        (Some(b'e'), _) if port.accepts_plain() => {
            serve_machine(&slot, stream, node, shutdown).await
        }
        (Some(b'e'), _) => {
            let handler = UncertifiedMachine { node, plain: Some(endpoints) };
            serve_machine(&slot, stream, handler, shutdown).await
        }
        (Some(_), _) if port.accepts_plain() => {
            let caller = PeerCaller::of(&stream);
            let (socket, state) =
                (Socket::new(Wire::Plain(stream)), ConnectionState::new(Memory::of(0)));
            let http1 = Http1 { socket, state, full_flags: vec![], accepts_http2: false };
            http1
                .serve(
                    |request| ready(serve_http(&request, caller, &node)),
                    shutdown,
                    slot.evicted(),
                    pending(),
                )
                .await;
            Ok(())
        }
        (Some(_), _) => {
            endpoints.log_refusal(RefusalCause::PlainOnTlsPort);
            let text = "this port is for machines of the cluster";
            close_with(stream, &raw_error(ErrorCode::InvalidRequest, text)).await;
            Ok(())
        }
    }
}

/// Responds to HTTP requests with the version or the members.
fn serve_http<B>(request: &hyper::Request<B>, caller: PeerCaller, node: &Node) -> HandlerResult {
    caller.check_path(request.uri().path());
    let response = match request.uri().path() {
        "/version" => response::Response::text(concat!("etcd ", env!("CARGO_PKG_VERSION"))),
        "/members" => list_members(node),
        _ => Problem::unknown_path().into_response(),
    };
    HandlerResult::Ready(response.into_http_of(None))
}

/// Serves a machine with TLS, until its certificate expires or is revoked.
async fn serve_with_tls(
    tls: &ReloadableTls,
    slot: &ConnectionSlot,
    stream: TcpStream,
    node: Node,
    mut shutdown: Shutdown,
) -> io::Result<()> {
    prepare(&stream)?;
    let accepted = tokio::select! {
        accepted = tls.accept(stream) => accepted?,
        () = shutdown.begun() => return Ok(()),
        () = slot.evicted() => return Ok(()),
    };
    let (stream, session) = match accepted {
        (stream, Some(session)) => (stream, session),
        // Only automatic TLS accepts clients without a certificate, so that they can join.
        (stream, None) => {
            let handler = UncertifiedMachine { node, plain: None };
            return serve_frames(slot, stream, handler, shutdown).await;
        }
    };
    let expired = session.clone().until_expired();
    let served = serve_frames(slot, stream, CertifiedMachine { node, session }, shutdown);
    tokio::select! {
        served = served => served,
        () = expired => Err(io::Error::other("certificate is no longer accepted")),
    }
}

/// Serves a machine without TLS.
async fn serve_machine(
    slot: &ConnectionSlot,
    stream: TcpStream,
    handler: impl Handler,
    shutdown: Shutdown,
) -> io::Result<()> {
    prepare(&stream)?;
    serve_frames(slot, Box::new(stream), handler, shutdown).await
}

async fn serve_frames(
    slot: &ConnectionSlot,
    stream: Box<dyn Stream>,
    handler: impl Handler,
    mut shutdown: Shutdown,
) -> io::Result<()> {
    peers::serve_at(slot, stream, handler, shutdown.begun()).await.map_err(io::Error::other)
}

/// Responds to a machine that has presented a certificate.
#[derive(Clone)]
struct CertifiedMachine {
    node: Node,
    session: Session,
}

impl CertifiedMachine {
    /// Returns whether the certificate is issued for a machine. If the machine is unknown here, it
    /// may have joined through another one; its certificate must then not name only known machines.
    ///
    /// An accepted member is exempt from that. It may have replaced a machine of the same name, which
    /// is known here only because this machine has not applied the whole log yet.
    fn is_valid_for(&self, node: NodeId) -> bool {
        if let Some(name) = self.node.known_name(node) {
            return self.session.is_valid_for(&name);
        }
        let names = self.session.machines();
        let is_new = names.iter().any(|name| !name.is_empty() && !self.node.knows_name(name));
        self.session.may_be_machine()
            && (names.is_empty() || is_new || self.node.accepts_from(node))
    }

    /// Returns whether the certificate is issued for a joining machine: it must cover its name, and
    /// the name of any known machine with the same id.
    fn may_join_as(&self, machine: &Machine) -> bool {
        let known = self.node.known_name(machine.node);
        self.session.is_valid_for(&machine.name)
            && known.is_none_or(|name| self.session.is_valid_for(&name))
    }
}

impl Handler for CertifiedMachine {
    fn identity(&self) -> (NodeId, ClusterId) {
        self.node.identity()
    }

    fn accepts_from(&self, node: NodeId) -> bool {
        self.is_valid_for(node) && self.node.accepts_from(node)
    }

    async fn respond(
        &self,
        request: Request,
        incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        let is_its_own = match &request {
            Request::Join { machine, .. }
            | Request::JoinAsReplica { machine, .. }
            | Request::Lists { machine, .. } => self.may_join_as(machine),
            Request::Move { machine } => {
                self.session.is_valid_for(&machine.name) && self.is_valid_for(incoming.from)
            }
            _ => self.is_valid_for(incoming.from),
        };
        if !is_its_own {
            return Err(PeerRefusal::Impossible(self.session.describe()));
        }
        match request {
            Request::Authorities { authorities } => self.node.adopt(authorities).await,
            request => self.node.respond(request, incoming).await,
        }
    }
}

/// Responds to a machine without a certificate. Over TLS, it may only exchange its join token for
/// one.
#[derive(Clone)]
struct UncertifiedMachine {
    node: Node,
    /// The ends of the connection, if it lacks TLS.
    plain: Option<HandshakeAddresses>,
}

impl Handler for UncertifiedMachine {
    fn identity(&self) -> (NodeId, ClusterId) {
        self.node.identity()
    }

    fn accepts_from(&self, _node: NodeId) -> bool {
        false
    }

    async fn respond(&self, request: Request, _: Incoming<'_>) -> Result<Response, PeerRefusal> {
        let text = match (self.plain.is_none(), request) {
            (true, Request::Admit { token, secret: Secret(secret) }) => {
                return self.node.admit(token, &secret).await;
            }
            (true, _) => "it requires a certificate",
            (false, Request::KnownAuthorities) => return self.node.known_authorities().await,
            (false, _) if self.node.makes_certificates() => {
                "it requires TLS: join with --join-token; etcd join-token creates one there"
            }
            (false, _) => {
                &format!("it requires TLS: set {}, without --peer-plain-too", peer_tls_flags())
            }
        };
        if let Some(endpoints) = self.plain {
            endpoints.log_refusal(RefusalCause::PlainOnTlsPort);
        }
        Err(PeerRefusal::Impossible(text.to_owned()))
    }
}
