//! The client side of the peer protocol: requests to other machines, on idle connections from the
//! pool (`address_book`) or on new ones.
//!
//! The timeout of a request applies to connecting, and then again to sending and to the response, for as long as they
//! make no progress. Otherwise, on a long link, no request would succeed on a new connection, and none would ever
//! reach the pool.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::metrics::Metrics;
use etcd_base::util::blocking::{LARGE_BYTES, busy};
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_log::{ClusterId, NodeId};
use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::address_book::{AddressBook, Route};
use super::conversation::{Conversation, ResponsePart};
use super::encoding;
use super::error::CallError;
use super::frame::{Envelope, FrameKind};
use super::hints::UnconfirmedHints;
use super::network::{self, Connect, Stream};
use super::progress::ProgressTimeout;
use super::refusal::PeerRefusal;
use super::request::Request;
use super::response::{LeaderHint, Response};
use super::transfer::with_timeout;

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a machine that works on an append may be silent: about three of its keep-alive
/// intervals.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a machine may work on an append. One whose disk takes longer than this stops.
const BUSY_TIMEOUT: Duration = Duration::from_mins(2);

/// How long another process with this machine's identity may take to respond.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(1);

/// The connections to the other machines. Clones share them.
#[derive(Clone)]
pub struct Peers {
    inner: Arc<Inner>,
    /// No timeout is shorter, unless a client has set it.
    min_timeout: Duration,
}

struct Inner {
    me: NodeId,
    /// A random number that identifies this process.
    process: u64,
    cluster: ClusterId,
    network: Arc<dyn Connect>,
    book: AddressBook,
    hints: UnconfirmedHints,
    unsupported: UnsupportedMachines,
    /// The addresses of members at which a machine has responded that does not know this one.
    unknown_at: Mutex<BTreeSet<Arc<str>>>,
    /// Notified when one is added.
    found_unknown: Notify,
    metrics: Metrics,
}

/// The machines that were found to run a release before 0.9.0 (`unsupported`).
#[derive(Debug, Default)]
pub(super) struct UnsupportedMachines {
    /// Each with the limit for the warning about it.
    pub(super) found: Mutex<BTreeMap<NodeId, RateLimit>>,
    pub(super) heartbeat_warning: RateLimit,
}

type Connected = Result<Box<dyn Stream>, CallError>;

impl Peers {
    /// Creates an empty address book. The cluster of a machine that has not joined one yet is zero.
    pub fn new(me: NodeId, cluster: ClusterId, network: Arc<dyn Connect>) -> Self {
        Self::with_metrics(me, cluster, network, Metrics::default())
    }

    /// As [`Self::new`], and counts traffic in `metrics`.
    pub fn with_metrics(
        me: NodeId,
        cluster: ClusterId,
        network: Arc<dyn Connect>,
        metrics: Metrics,
    ) -> Self {
        let NodeId(process) = NodeId::random();
        Self {
            inner: Arc::new(Inner {
                me,
                process,
                cluster,
                network,
                book: AddressBook::default(),
                hints: UnconfirmedHints::default(),
                unsupported: UnsupportedMachines::default(),
                unknown_at: Mutex::default(),
                found_unknown: Notify::new(),
                metrics,
            }),
            min_timeout: Duration::ZERO,
        }
    }

    /// Sets the time that the links need for any exchange.
    pub fn with_min_timeout(self, min_timeout: Duration) -> Self {
        Self { min_timeout, ..self }
    }

    /// Returns a random number that distinguishes this process from others with the same identity,
    /// such as one that runs on a copy of the data directory.
    pub fn process(&self) -> u64 {
        self.inner.process
    }

    /// Returns the metrics of this machine.
    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// Returns the machines that run a release before 0.9.0.
    pub(super) fn unsupported(&self) -> &UnsupportedMachines {
        &self.inner.unsupported
    }

    /// Returns how metrics name another machine: by its id until its name is known.
    pub(crate) fn label_of(&self, node: NodeId) -> Arc<str> {
        self.inner.book.name(node).unwrap_or_else(|| node.to_string().into())
    }

    /// Records the address of a machine: `host:port`.
    pub fn learn(&self, node: NodeId, address: &str) {
        if node != self.inner.me {
            self.inner.book.set_address(node, address);
        }
    }

    /// Records the name of a machine. With TLS, its certificate must be issued for this name.
    pub(crate) fn set_name(&self, node: NodeId, name: &Arc<str>) {
        let has_changed = self.inner.book.set_name(node, name);
        if has_changed && node != self.inner.me {
            self.inner.metrics.add_machine(name);
        }
    }

    /// Stops the reuse of all existing connections, for example after the certificates have
    /// changed. Requests in progress complete on their connections.
    pub fn renew_connections(&self) {
        self.inner.book.renew_connections();
    }

    /// Returns the address of a machine.
    pub fn address(&self, node: NodeId) -> Option<Arc<str>> {
        self.inner.book.address(node)
    }

    /// Sends a request to a machine, followed by `payload`, and waits up to `timeout` for the
    /// response. An append may take longer, as long as the machine shows that it is working on it.
    ///
    /// # Errors
    ///
    /// If there is no response in time. [`CallError::is_without_effect`] tells whether the request
    /// may have been carried out.
    pub async fn ask(
        &self,
        node: NodeId,
        request: &Request,
        payload: &[u8],
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let is_long = request.is_long() || payload.len() > LARGE_BYTES;
        let body = busy(is_long, || encoding::encode_request(request, payload));
        let is_clients = matches!(request, Request::Member { .. } | Request::Leave { .. });
        let timeout = if is_clients { timeout } else { timeout.max(self.min_timeout) };
        let begun = Instant::now();
        let response = self.ask_in_bytes(node, request, &body, timeout).await;
        let metrics = &self.inner.metrics;
        let is_heartbeat = matches!(request, Request::Pulse { .. })
            || (matches!(request, Request::Append { .. }) && payload.is_empty());
        // Metrics are labelled by name, which is unknown until the log contains it.
        if let Some(name) = self.inner.book.name(node) {
            metrics.sent(&name, body.len());
            match &response {
                Ok(_) if is_heartbeat => metrics.round_trip(&name, begun.elapsed()),
                Ok(_) | Err(CallError::Refused { .. }) => {}
                Err(_) => metrics.request_failed(&name),
            }
        }
        response
    }

    async fn ask_in_bytes(
        &self,
        node: NodeId,
        request: &Request,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let route = self.route(node)?;
        if request.is_of_raft()
            && let Err(refusal) = self.check_supported(node)
        {
            return Err(CallError::Refused { to: route.to, refusal });
        }

        let stream = self.stream_for(&route, timeout).await?;
        let mut conversation = self.conversation(node, &route.to, stream);
        conversation.timeout = timeout;
        let response = self.exchange(&mut conversation, request, body).await;
        match &response {
            Ok(_) => self.inner.book.put_back(&route, conversation.stream),
            Err(error) if error.has_stalled() => self.inner.book.drop_idle(node),
            Err(error) if error.is_from_stranger() => {
                lock(&self.inner.unknown_at).insert(route.to);
                self.inner.found_unknown.notify_one();
            }
            Err(_) => {}
        }
        response
    }

    /// Waits until machines at the addresses of members refuse this one as unknown. Returns those addresses.
    pub(crate) async fn until_unknown_at(&self) -> BTreeSet<Arc<str>> {
        self.inner.found_unknown.notified().await;
        std::mem::take(&mut lock(&self.inner.unknown_at))
    }

    /// Sends a request, and waits for its response. Only an append may get keep-alives before that.
    async fn exchange(
        &self,
        conversation: &mut Conversation,
        request: &Request,
        body: &[u8],
    ) -> Result<Response, CallError> {
        conversation.send(FrameKind::Request, body).await?;
        let mut part = conversation.next().await?;

        let busy = ProgressTimeout::begin(BUSY_TIMEOUT);
        conversation.timeout = KEEP_ALIVE_TIMEOUT.max(self.min_timeout);
        loop {
            if let ResponsePart::Response(response) = part {
                return Ok(response);
            }
            if !matches!(request, Request::Append { .. }) {
                return Err(conversation.unexpected_stream());
            }
            let next = busy.wait(conversation.next()).await;
            part = next.unwrap_or_else(|_| Err(conversation.timed_out()))?;
        }
    }

    /// Connects to a machine unless there is an idle connection. Unlike a request, this certainly has
    /// had no effect if it is cancelled.
    pub(crate) async fn connect_ahead(&self, node: NodeId) -> Result<(), CallError> {
        let route = self.route(node)?;
        let stream = match self.inner.book.take_idle(node) {
            Some(stream) => stream,
            None => self.connect(node, &route.to).await?,
        };
        self.inner.book.put_back(&route, stream);
        Ok(())
    }

    /// Returns an idle connection, or a new one. A handshake that exceeds `timeout` continues for a
    /// later request.
    async fn stream_for(&self, route: &Route, timeout: Duration) -> Connected {
        if let Some(stream) = self.inner.book.take_idle(route.node) {
            return Ok(stream);
        }
        let this = self.clone();
        let Route { node, to, .. } = route.clone();
        let mut connecting = async move { this.connect(node, &to).await }.boxed();
        let connected = tokio::time::timeout(timeout, &mut connecting).await;
        connected.unwrap_or_else(|_| {
            task::spawn(self.clone().finish_connecting(route.clone(), connecting));
            Err(not_connected(&route.to))
        })
    }

    /// Adds a connection to the pool after a first request: the other machine closes unused ones.
    async fn finish_connecting(self, route: Route, connecting: impl Future<Output = Connected>) {
        let Ok(stream) = connecting.await else { return };
        let mut conversation = self.conversation(route.node, &route.to, stream);
        conversation.timeout = CONNECT_TIMEOUT.max(self.min_timeout);
        let body = encoding::encode_request(&Request::Process, &[]);
        if conversation.send(FrameKind::Request, &body).await.is_ok()
            && conversation.response().await.is_ok()
        {
            self.inner.book.put_back(&route, conversation.stream);
        }
    }

    /// Sends a request to an address, and returns the response with the identity of the machine
    /// there.
    ///
    /// # Errors
    ///
    /// As [`Self::ask`].
    pub async fn ask_at(
        &self,
        address: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<(NodeId, Response), CallError> {
        self.ask_of(NodeId::NONE, address, request, &[], timeout).await
    }

    /// Sends a request to an address at which a machine of any cluster may respond.
    pub(crate) async fn ask_any_cluster(
        &self,
        address: &str,
        request: &Request,
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let without_cluster =
            Self::new(self.inner.me, ClusterId(0), Arc::clone(&self.inner.network));
        let timeout = timeout.max(self.min_timeout);
        without_cluster.ask_at(address, request, timeout).await.map(|(_, response)| response)
    }

    /// Sends a request to the leader at the address that another machine reports. The address is
    /// not stored: only the log is authoritative for addresses. The number of unconfirmed addresses
    /// that are tried is limited, and only the named machine may respond.
    ///
    /// # Errors
    ///
    /// As [`Self::ask`], and if the hint is not followed.
    pub async fn ask_hinted(
        &self,
        hint: &LeaderHint,
        request: &Request,
        payload: &[u8],
        timeout: Duration,
    ) -> Result<Response, CallError> {
        let hints = &self.inner.hints;
        let is_known = self.address(hint.node).is_some_and(|known| known == hint.address);
        if !is_known && !hints.admit(hint) {
            let text = "the reported leader address is too long, or too many reported addresses were wrong";
            let source = io::Error::new(io::ErrorKind::InvalidInput, text);
            return Err(CallError::NotSent { to: Arc::from(hint.node.to_string()), source });
        }
        let responded = self.ask_of(hint.node, &hint.address, request, payload, timeout).await;
        if is_from_expected(&responded) {
            hints.confirm(hint);
        }
        responded.map(|(_, response)| response)
    }

    /// Sends a request to a machine at an address; `node` is zero if any machine may respond.
    pub(crate) async fn ask_of(
        &self,
        node: NodeId,
        address: &str,
        request: &Request,
        payload: &[u8],
        timeout: Duration,
    ) -> Result<(NodeId, Response), CallError> {
        let to = Arc::<str>::from(address);
        let body = encoding::encode_request(request, payload);
        let timeout = timeout.max(self.min_timeout);
        let connected = tokio::time::timeout(timeout, self.connect(node, &to)).await;
        let stream = connected.map_err(|_| not_connected(&to))??;
        let asking = async {
            let mut conversation = self.conversation(node, &to, stream);
            conversation.send(FrameKind::Request, &body).await?;
            let response = conversation.response().await?;
            Ok((conversation.envelope.to, response))
        };
        let responded = tokio::time::timeout(timeout, asking).await;
        let responded = responded.unwrap_or_else(|_| {
            let late = io::Error::from(io::ErrorKind::TimedOut);
            Err(CallError::Lost { to: Arc::clone(&to), source: late.into() })
        });
        self.note_release(node, request, &responded);
        responded
    }

    /// Waits until the host of an address is known.
    pub(crate) async fn look_up(&self, address: &str) {
        self.inner.network.look_up(address).await;
    }

    /// Returns whether another process with this machine's identity responds at an address.
    pub(crate) async fn has_duplicate_at(&self, address: &str) -> bool {
        self.look_up(address).await;
        let result = self.ask_at(address, &Request::Process, DUPLICATE_TIMEOUT).await;
        matches!(result, Ok((node, Response::Process { number }))
            if node == self.inner.me && number != self.inner.process)
    }

    /// Opens a streamed conversation on a connection of its own. `timeout` applies to each step.
    ///
    /// # Errors
    ///
    /// If the machine cannot be reached.
    pub async fn open_stream(
        &self,
        node: NodeId,
        request: &Request,
        payload: &[u8],
        timeout: Duration,
    ) -> Result<Conversation, CallError> {
        let to = self.address(node).ok_or_else(|| unknown(node))?;
        let stream = self.connect(node, &to).await?;
        let mut conversation = self.conversation(node, &to, stream);
        conversation.timeout = timeout.max(self.min_timeout);
        conversation.send(FrameKind::Request, &encoding::encode_request(request, payload)).await?;
        Ok(conversation)
    }

    fn conversation(&self, node: NodeId, to: &Arc<str>, stream: Box<dyn Stream>) -> Conversation {
        let Inner { me, cluster, .. } = *self.inner;
        let envelope = Envelope { cluster, from: me, to: node };
        Conversation { stream, envelope, to: Arc::clone(to), timeout: Duration::MAX }
    }

    /// Connects to a machine; `node` is zero if any machine may respond.
    async fn connect(&self, node: NodeId, to: &Arc<str>) -> Connected {
        let name = self.inner.book.name(node);
        let connecting = self.inner.network.connect(to, name.as_deref());
        let connected = with_timeout(CONNECT_TIMEOUT.max(self.min_timeout), connecting).await;
        connected
            .map(network::buffered)
            .map_err(|source| CallError::NotSent { to: Arc::clone(to), source })
    }

    fn route(&self, node: NodeId) -> Result<Route, CallError> {
        self.inner.book.route(node).ok_or_else(|| unknown(node))
    }
}

/// Returns whether the response comes from the machine that was asked.
pub(crate) fn is_from_expected<T>(responded: &Result<T, CallError>) -> bool {
    match responded {
        Ok(_) => true,
        Err(CallError::Refused { refusal, .. }) => {
            !matches!(refusal, PeerRefusal::OtherMachine(_) | PeerRefusal::OtherCluster(_))
        }
        Err(_) => false,
    }
}

fn not_connected(to: &Arc<str>) -> CallError {
    CallError::NotSent { to: Arc::clone(to), source: io::ErrorKind::TimedOut.into() }
}

fn unknown(node: NodeId) -> CallError {
    let text = format!("the address of machine {node} is unknown");
    let source = io::Error::new(io::ErrorKind::NotFound, text);
    CallError::NotSent { to: Arc::from(node.to_string()), source }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("me", &self.inner.me).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
