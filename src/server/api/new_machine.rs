//! The peer port of a new machine, before it belongs to a cluster.
//!
//! It decides one question: whether the machine is new, and with which list of machines it was
//! started. All other requests are refused until the machine has found its cluster.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_base::tls::{HandshakeAddresses, PortKind, RefusalCause, peer_tls_flags};
use etcd_base::util::accept::accept_any;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_cluster::peers::{
    self, ConnectionSlot, ConnectionSlots, Handler, Incoming, PeerRefusal, Request, Response,
    Stream,
};
use etcd_log::{ClusterId, NodeId};
use tokio::net::{TcpListener, TcpStream};

use super::etcd_peer::PeerCaller;
use super::peer_port::PeerPort;
use super::transport::protocol_detection::{HANDSHAKE, HANDSHAKE_FAILURE, close_with, first_byte};
use super::transport::socket::prepare;

/// The maximum number of connections. Each carries one short request.
const SLOTS: usize = 128;

/// A new machine, as others see it. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct NewMachine {
    process: NodeId,
    list: Arc<[String]>,
    is_waiting: Arc<AtomicBool>,
    /// Whether the connection lacks TLS that this machine requires.
    lacks_tls: bool,
}

impl NewMachine {
    /// Creates a machine that was started with this list.
    pub(crate) fn new(list: &[String]) -> Self {
        let (process, list) = (NodeId::random(), list.into());
        Self { process, list, is_waiting: Arc::new(true.into()), lacks_tls: false }
    }

    /// Returns the id under which this process responds. It is not stored, so that processes on
    /// copies of one directory differ.
    pub(crate) fn process(&self) -> NodeId {
        self.process
    }

    /// Sets whether the machine reports that it is new.
    pub(crate) fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Ordering::SeqCst);
    }

    /// Serves the peer port until the returned future is dropped. Accepted connections are then
    /// still answered.
    pub(crate) async fn serve(&self, listeners: &[TcpListener], port: &PeerPort) -> Infallible {
        let (slots, failed) = (ConnectionSlots::new(SLOTS), RateLimit::default());
        loop {
            let stream = accept_any(listeners, "peer connections", &failed).await;
            let (machine, port, slot) = (self.clone(), port.clone(), slots.take());
            task::spawn(async move {
                let caller = PeerCaller::of(&stream);
                if let Err(error) = machine.serve_connection(&port, &slot, stream).await {
                    caller.check_failure(&error);
                    tracing::debug!("peer connection closed: {error}");
                }
            });
        }
    }

    async fn serve_connection(
        self,
        port: &PeerPort,
        slot: &ConnectionSlot,
        stream: TcpStream,
    ) -> io::Result<()> {
        prepare(&stream)?;
        let first = first_byte(&stream).await;
        let lacks_tls = !port.accepts_plain() && first != Some(HANDSHAKE);
        let endpoints = HandshakeAddresses::of(&stream, PortKind::Peers);
        if lacks_tls && first.is_some() {
            endpoints.log_refusal(RefusalCause::PlainOnTlsPort);
        }
        let stream: Box<dyn Stream> = match (first, port.tls()) {
            (None, _) => return Ok(()),
            (Some(HANDSHAKE), None) => {
                endpoints.log_refusal(RefusalCause::TlsOnPlainPort);
                close_with(stream, &HANDSHAKE_FAILURE).await;
                return Ok(());
            }
            (Some(HANDSHAKE), Some(tls)) => tls.accept(stream).await?.0,
            (Some(_), _) => Box::new(stream),
        };
        let served = peers::serve_at(slot, stream, Self { lacks_tls, ..self }, pending());
        served.await.map_err(io::Error::other)
    }
}

impl Handler for NewMachine {
    fn identity(&self) -> (NodeId, ClusterId) {
        (self.process, ClusterId(0))
    }

    fn accepts_from(&self, _node: NodeId) -> bool {
        false
    }

    async fn respond(&self, request: Request, _: Incoming<'_>) -> Result<Response, PeerRefusal> {
        match request {
            Request::Founding if self.lacks_tls => {
                Err(PeerRefusal::Impossible(format!("it requires TLS: set {}", peer_tls_flags())))
            }
            Request::Founding if self.is_waiting.load(Ordering::SeqCst) => {
                Ok(Response::New { list: self.list.to_vec() })
            }
            // A machine that joins asks again, here or elsewhere.
            _ => Err(PeerRefusal::NotReady),
        }
    }
}
