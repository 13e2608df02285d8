//! The client and monitoring ports while a machine starts.
//!
//! ```text
//! reading its log ─▶ joining a cluster ─▶ catching up ─▶ serving
//! └────────── health, metrics and the version ─────────┘  everything
//! ```
//!
//! Other requests wait for a limited time, since most starts are short, and are then served
//! normally or answered 503. Each connection carries one request, so that the next one reaches the
//! regular port. A 503 from here may lack the usual headers.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Memory;
use etcd_base::metrics::{Metrics, Readings};
use etcd_base::tls::ReloadableTls;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_cluster::authentication::Principal;
use etcd_machine::operations::{Node, Shutdown, Visitor};
use futures_util::FutureExt as _;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use super::client_listener::{Accepted, ClientListener};
use super::client_port::ClientPort;
use super::clients::{Clients, Service, accept_tls, until_expired};
use super::dispatch::respond;
use super::error_form::ErrorForm;
use super::transport::connection_state::ConnectionState;
use super::transport::error_code::ErrorCode;
use super::transport::http1::{HandlerResult, Http1};
use super::transport::response::{Body, Response};
use super::v1;
use super::v1::Probe;
use super::v1::problem::Problem;
use super::v1::request::REQUEST_TIMEOUT;
use super::v3;

/// The maximum number of connections.
const SLOTS: usize = 64;

/// The maximum number of waiting requests. The other connections are left for health checks.
const WAITING: usize = SLOTS / 2;

/// How long a connection may take to send its request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a request waits while the machine joins, which can take hours if the cluster is down.
const JOINING_TIMEOUT: Duration = Duration::from_secs(1);

/// The stage of the start.
#[derive(Clone, Debug, Default)]
pub(crate) enum Stage {
    /// The machine reads its certificates and its log.
    #[default]
    Recovering,
    /// The machine waits for the cluster to accept it.
    Joining,
    /// The machine is a member of its cluster. A new one is still a learner.
    CatchingUp(Node),
    /// The machine serves clients.
    Serving(Node),
}

impl Stage {
    /// Returns the node, once the machine is a member of its cluster.
    pub(crate) fn node(&self) -> Option<&Node> {
        match self {
            Self::Recovering | Self::Joining => None,
            Self::CatchingUp(node) | Self::Serving(node) => Some(node),
        }
    }

    /// Returns why clients are not served.
    fn reason(&self) -> &'static str {
        match self {
            Self::Recovering | Self::Serving(_) => "this machine is starting",
            Self::Joining => "this machine is joining: its cluster has not accepted it yet",
            Self::CatchingUp(node) if node.is_founding() => v1::NEW_CLUSTER,
            Self::CatchingUp(_) => "this machine has no vote yet",
        }
    }
}

/// The start of a machine. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Startup {
    stage: Arc<watch::Sender<Stage>>,
    shutdown: Arc<watch::Sender<bool>>,
}

impl Startup {
    /// Sets the stage.
    pub(crate) fn reach(&self, stage: Stage) {
        self.stage.send_replace(stage);
    }

    /// Returns a receiver of the stage.
    pub(crate) fn stages(&self) -> watch::Receiver<Stage> {
        self.stage.subscribe()
    }

    fn stage(&self) -> Stage {
        self.stage.borrow().clone()
    }

    /// Signals that the machine stops.
    pub(crate) fn close(&self) {
        self.shutdown.send_replace(true);
    }

    /// Returns the shutdown signal, which works in every stage.
    pub(crate) fn shutdown(&self) -> Shutdown {
        Shutdown::from(self.shutdown.subscribe())
    }

    /// Serves the client port until the machine takes it over, and completes the accepted requests.
    pub(crate) async fn serve_clients(
        self,
        listener: ClientListener,
        port: ClientPort,
        metrics: Metrics,
    ) {
        let early = EarlyPort {
            startup: self,
            tls: port.tls.clone(),
            port: Some(port),
            metrics,
            waiting: Semaphore::new(WAITING),
            memory: Memory::of(0),
        };
        early.serve(listener, |stage| matches!(stage, Stage::Serving(_))).await;
    }

    /// Serves the monitoring port until the machine takes it over.
    pub(crate) async fn serve_monitoring(
        self,
        listener: ClientListener,
        tls: Option<ReloadableTls>,
        metrics: Metrics,
    ) {
        let early = EarlyPort::for_monitoring(self, tls, metrics);
        early.serve(listener, |stage| stage.node().is_some()).await;
    }
}

/// A port of a starting machine.
struct EarlyPort {
    startup: Startup,
    /// The configuration of the client port; `None` for the monitoring port, which serves
    /// only health and metrics.
    port: Option<ClientPort>,
    tls: Option<ReloadableTls>,
    metrics: Metrics,
    waiting: Semaphore,
    /// For the requests that arrive before the machine has its own.
    memory: Memory,
}

impl EarlyPort {
    fn for_monitoring(startup: Startup, tls: Option<ReloadableTls>, metrics: Metrics) -> Self {
        Self {
            startup,
            port: None,
            tls,
            metrics,
            waiting: Semaphore::new(0),
            memory: Memory::of(0),
        }
    }

    async fn serve(self, listener: ClientListener, is_over: impl Fn(&Stage) -> bool) {
        let (early, listener, failed) = (Arc::new(self), [listener], RateLimit::default());
        let (mut stage, mut shutdown) = (early.startup.stage.subscribe(), early.startup.shutdown());
        let mut connections = JoinSet::new();
        loop {
            let stream = tokio::select! {
                // A connection that arrives after the start belongs to the machine.
                biased;
                _ = stage.wait_for(&is_over) => break,
                () = shutdown.begun() => break,
                Some(_) = connections.join_next() => continue,
                stream = ClientListener::accept_any(&listener, "client connections", &failed), if connections.len() < SLOTS => stream,
            };
            task::spawn_in(&mut connections, Arc::clone(&early).serve_connection(stream));
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
    }

    /// Serves one connection.
    async fn serve_connection(self: Arc<Self>, stream: Accepted) {
        let (address, role) =
            (stream.address().unwrap_or(Ipv4Addr::UNSPECIFIED.into()), stream.role());
        let awaits_authentication =
            self.port.as_ref().is_some_and(|it| it.awaits_authentication(&stream));
        let accepted = match self.tls.as_ref().filter(|_| !role.is_plain) {
            None => Ok(Some((stream.into_plain(), None))),
            Some(tls) => accept_tls(tls, stream, false).await,
        };
        let (socket, session) = match accepted {
            Ok(Some(accepted)) => accepted,
            Ok(None) => return,
            Err(error) => return tracing::debug!("TLS handshake failed: {error}"),
        };
        let user = self.port.as_ref().and_then(|port| port.certificate_user(session.as_ref()));
        let principal = user.unwrap_or(Principal::Anonymous);
        let has_certificate = session.is_some();
        let visitor =
            Arc::new(Visitor { address, principal, awaits_authentication, has_certificate });
        let state = ConnectionState::new(self.memory.clone());
        let handler = |request| {
            self.respond(&state, &visitor, role.is_etcd, request).map(|mut response| {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(header::CONNECTION, close);
                HandlerResult::Ready(response)
            })
        };
        let http1 =
            Http1 { socket, state: Arc::clone(&state), full_flags: vec![], accepts_http2: false };
        let evicted = tokio::time::sleep(HEADER_TIMEOUT);
        http1.serve(handler, self.startup.shutdown(), evicted, until_expired(session)).await;
    }

    async fn respond(
        &self,
        state: &Arc<ConnectionState>,
        visitor: &Arc<Visitor>,
        is_etcd_port: bool,
        request: Request<Incoming>,
    ) -> hyper::Response<Body> {
        let error_form = ErrorForm::of(request.uri().path());
        let response = if let Some(response) = self.health(request.uri().path(), is_etcd_port) {
            response
        } else if let Some(port) = &self.port {
            if let Some(node) = self.node().await {
                let clients = Clients::new(node, port.clone()).with_visitor(Arc::clone(visitor));
                return respond(&clients, Service::Full, state, request).await.response().await;
            }
            error_form.respond(self.unready())
        } else {
            error_form.respond(Problem::unknown_path())
        };
        response.into_http_of(None)
    }

    /// Responds to health checks and requests for metrics or the version.
    fn health(&self, path: &str, is_etcd_port: bool) -> Option<Response> {
        let response = match (path, v1::probe(path)) {
            (_, Some(Probe::Live)) => v1::live(),
            ("/version", _) if is_etcd_port => v3::version(),
            ("/version", _) => v1::version(),
            ("/health", _) => ErrorForm::Health.respond(self.unready()),
            (_, Some(Probe::Ready(_))) => {
                let why = self.startup.stage().reason();
                let lines = format!("[-]started failed: {why}\nnot ready\n");
                Response::error_lines(ErrorCode::NotReady, lines)
            }
            ("/metrics", _) => Response::metrics(self.metrics.text(Readings::new(false))),
            _ => return None,
        };
        Some(response)
    }

    fn unready(&self) -> Problem {
        Problem::unavailable(ErrorCode::NotReady, self.startup.stage().reason())
    }

    /// Waits for the machine to serve, up to the timeout.
    async fn node(&self) -> Option<Node> {
        let _permit = self.waiting.try_acquire().ok()?;
        let is_joining = matches!(self.startup.stage(), Stage::Joining);
        let timeout = if is_joining { JOINING_TIMEOUT } else { REQUEST_TIMEOUT };
        let mut stage = self.startup.stage.subscribe();
        let serving = stage.wait_for(|stage| matches!(stage, Stage::Serving(_)));
        let stage = tokio::time::timeout(timeout, serving).await.ok()?.ok()?;
        stage.node().cloned()
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Otherwise a client that connects once the machine is ready could get only one response.
    #[tokio::test]
    async fn connection_after_the_start_is_left_to_the_machine() {
        timeout::begin();
        // Of several branches that are ready, `select!` may choose any.
        for _ in 0..40 {
            let machine = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            machine.set_nonblocking(true).unwrap();
            let shared = TcpListener::from_std(machine.try_clone().unwrap()).unwrap();
            let _client = TcpStream::connect(machine.local_addr().unwrap()).await.unwrap();
            let (startup, metrics) = (Startup::default(), Metrics::default());
            let early = EarlyPort::for_monitoring(startup, None, metrics);
            early.serve(shared.into(), |_| true).await;
            // The system may list a connection a moment after its client knows of it.
            let machine = TcpListener::from_std(machine).unwrap();
            let accepted = tokio::time::timeout(Duration::from_secs(30), machine.accept()).await;
            assert!(
                matches!(accepted, Ok(Ok(_))),
                "the port of the start has taken the connection"
            );
        }
    }
}
