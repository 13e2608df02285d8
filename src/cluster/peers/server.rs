//! The server side of the peer protocol: one task for each connection.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use etcd_base::util::blocking::{LONG_COMMAND_BYTES, busy};
use etcd_log::{ClusterId, NodeId};

use super::connection_slots::{ConnectionSlot, ConnectionSlots};
use super::encoding;
use super::frame::{self, Envelope, Frame, FrameError, FrameKind, MAX_BYTES, MAX_NON_MEMBER_BYTES};
use super::network::{self, Stream};
use super::protocol;
use super::refusal::PeerRefusal;
use super::request::Request;
use super::response::Response;

/// How long a connection may be idle before a member has used it.
const NON_MEMBER_IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum size of a response that is not streamed. None is expected to come near it.
const RESPONSE_BYTES: usize = 1 << 20;

/// How long the other machine may read nothing of a piece of a response.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval of keep-alives while a response is computed.
const KEEP_ALIVE: Duration = Duration::from_millis(300);

/// Responds to the requests of other machines.
pub trait Handler: Clone + Send + Sync + 'static {
    /// Returns the identity of this machine, and its cluster.
    fn identity(&self) -> (NodeId, ClusterId);

    /// Returns whether frames of a machine are accepted: it is a known member, or this machine is
    /// new and does not know the members yet.
    fn accepts_from(&self, node: NodeId) -> bool;

    /// Responds to a request.
    ///
    /// # Errors
    ///
    /// With the refusal that is sent instead of a response.
    fn respond(
        &self,
        request: Request,
        incoming: Incoming<'_>,
    ) -> impl Future<Output = Result<Response, PeerRefusal>> + Send;
}

/// A received request, apart from its message.
pub struct Incoming<'c> {
    /// The sender.
    pub from: NodeId,
    /// The bytes after the message.
    pub payload: Bytes,
    /// The size of the message and its payload.
    pub bytes: usize,
    stream: &'c mut dyn Stream,
    envelope: Envelope,
}

impl Incoming<'_> {
    /// Waits for the next piece of a streamed request. Returns `None` at its end.
    ///
    /// # Errors
    ///
    /// If the connection breaks.
    pub(crate) async fn next_piece(&mut self) -> Result<Option<Bytes>, FrameError> {
        match frame::read(&mut self.stream, None, |_| MAX_BYTES).await? {
            Some(Frame { kind: FrameKind::Piece, body, .. }) => Ok(Some(body)),
            Some(Frame { kind: FrameKind::End, .. }) => Ok(None),
            Some(_) | None => Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()),
        }
    }

    /// Runs `work`, and sends keep-alives to the requesting machine meanwhile.
    pub async fn busy<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = work.as_mut() => return done,
                // The work continues even if the other machine has disconnected.
                () = tokio::time::sleep(KEEP_ALIVE) => drop(self.send_piece(&[]).await),
            }
        }
    }

    /// Sends a piece of a streamed response.
    ///
    /// # Errors
    ///
    /// If the connection breaks, or the other machine does not read the piece in time.
    pub async fn send_piece(&mut self, piece: &[u8]) -> std::io::Result<()> {
        frame::write_within(PIECE_TIMEOUT, &mut self.stream, FrameKind::Piece, self.envelope, piece)
            .await
    }
}

/// Responds to the requests on a connection until it is closed or `stop` completes. A response in
/// progress is completed first.
///
/// # Errors
///
/// If the connection breaks, or a frame is invalid.
pub async fn serve(
    stream: Box<dyn Stream>,
    handler: impl Handler,
    stop: impl Future<Output = ()>,
) -> Result<(), FrameError> {
    let slot = ConnectionSlots::unbounded().take();
    serve_at(&slot, stream, handler, stop).await
}

/// As [`serve`], on a connection slot that may be evicted. A machine that is not a member may be
/// idle only for a short time.
///
/// # Errors
///
/// As [`serve`].
pub async fn serve_at(
    slot: &ConnectionSlot,
    stream: Box<dyn Stream>,
    handler: impl Handler,
    stop: impl Future<Output = ()>,
) -> Result<(), FrameError> {
    let mut stream = network::buffered(stream);
    let (mut stop, mut evicted) = (pin!(stop), pin!(slot.evicted()));
    loop {
        let frame = tokio::select! {
            frame = next_frame(slot, &mut stream, &handler) => frame,
            () = stop.as_mut() => return Ok(()),
            () = evicted.as_mut() => return Ok(()),
        };
        if let Err(FrameError::Version { .. }) = frame {
            // The connection ends, whether or not the refusal arrives.
            let _sent = protocol::refuse(&mut stream).await;
        }
        let Some(frame) = frame? else { return Ok(()) };
        slot.set_idle(false);
        let is_refused = tokio::select! {
            refused = respond(&mut stream, &handler, &frame) => refused?,
            () = evicted.as_mut() => return Ok(()),
        };
        slot.set_idle(true);
        if is_refused {
            // Pieces of the refused request may still arrive, and must not be read as requests.
            return Ok(());
        }
    }
}

/// Reads the next frame. Connections that no member has used have a timeout.
async fn next_frame(
    slot: &ConnectionSlot,
    stream: &mut Box<dyn Stream>,
    handler: &impl Handler,
) -> Result<Option<Frame>, FrameError> {
    let (me, cluster) = handler.identity();
    let max = |envelope: &Envelope| {
        let is_for_me = envelope.cluster == cluster && envelope.to == me;
        if is_for_me && handler.accepts_from(envelope.from) {
            // Mark the slot as busy now: receiving a large body may take long.
            slot.assign_to(envelope.from);
            slot.set_idle(false);
            MAX_BYTES
        } else {
            MAX_NON_MEMBER_BYTES
        }
    };
    let idle_timeout = (!slot.is_assigned()).then_some(NON_MEMBER_IDLE_TIMEOUT);
    frame::read(stream, idle_timeout, max).await
}

/// Responds to one frame. Returns whether the response is a refusal.
async fn respond(
    stream: &mut Box<dyn Stream>,
    handler: &impl Handler,
    frame: &Frame,
) -> Result<bool, FrameError> {
    let (me, cluster) = handler.identity();
    let envelope = Envelope { cluster, from: me, to: frame.envelope.from };
    let is_long = frame.body.len() > LONG_COMMAND_BYTES;
    let response = match busy(is_long, || open(frame, me, cluster)) {
        Ok((request, payload)) => {
            let from = frame.envelope.from;
            let bytes = frame.body.len();
            let incoming = Incoming { from, payload, bytes, stream: &mut *stream, envelope };
            handler.respond(request, incoming).await
        }
        Err(refusal) => Err(refusal),
    };
    let (kind, body) = encode(&response);
    frame::write(stream, kind, envelope, &body).await?;
    Ok(kind == FrameKind::PeerRefusal)
}

/// Encodes a response. A refusal may quote the request and so exceed the limit of a frame; it is
/// replaced by a short one.
fn encode(response: &Result<Response, PeerRefusal>) -> (FrameKind, Vec<u8>) {
    let (kind, body) = match response {
        Ok(response) => (FrameKind::Response, encoding::encode(response, &[])),
        Err(refusal) => (FrameKind::PeerRefusal, encoding::encode(refusal, &[])),
    };
    if body.len() <= RESPONSE_BYTES {
        return (kind, body);
    }
    let text = format!("a response of {} bytes exceeds the limit of {RESPONSE_BYTES}", body.len());
    (FrameKind::PeerRefusal, encoding::encode(&PeerRefusal::NotUnderstood(text), &[]))
}

/// Decodes the request of a frame, if the frame is addressed to this machine.
fn open(frame: &Frame, me: NodeId, cluster: ClusterId) -> Result<(Request, Bytes), PeerRefusal> {
    let Envelope { cluster: of, from: _, to } = frame.envelope;
    // The body is parsed only if the cluster matches or is unknown to the sender, as it is for a
    // machine that joins.
    if of != cluster && of != ClusterId(0) {
        return Err(PeerRefusal::OtherCluster(cluster));
    }
    if to != me && to != NodeId::NONE {
        return Err(PeerRefusal::OtherMachine(me));
    }
    if frame.kind != FrameKind::Request {
        return Err(PeerRefusal::NotUnderstood("expected a request".to_owned()));
    }
    let (request, payload): (Request, _) =
        encoding::decode(&frame.body).map_err(PeerRefusal::NotUnderstood)?;
    if of != cluster && !request.is_for_joining() {
        return Err(PeerRefusal::OtherCluster(cluster));
    }
    if to != me && !request.is_for_anyone() {
        return Err(PeerRefusal::OtherMachine(me));
    }
    let payload = frame.body.slice_ref(payload);
    Ok((request, payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const CLUSTER: ClusterId = ClusterId(7);

    fn opened(
        cluster: u64,
        to: u64,
        kind: FrameKind,
        request: &Request,
    ) -> Result<(), PeerRefusal> {
        let envelope = Envelope { cluster: ClusterId(cluster), from: NodeId(2), to: NodeId(to) };
        let frame = Frame { kind, envelope, body: encoding::encode(request, &[]).into() };
        open(&frame, ME, CLUSTER).map(drop)
    }

    /// An unreadable request is quoted in the refusal, which must still fit in a frame.
    #[test]
    fn response_is_no_longer_than_a_frame() {
        let short = Err(PeerRefusal::NotUnderstood("what?".to_owned()));
        let name = "x".repeat(RESPONSE_BYTES - 16);
        let request = encoding::encode(&std::collections::BTreeMap::from([(name, 0)]), &[]);
        let unread = encoding::decode::<Request>(&request).map(drop).unwrap_err();
        assert!(unread.len() > RESPONSE_BYTES, "the error quotes the whole request");
        for (response, max) in [(short, 40), (Err(PeerRefusal::NotUnderstood(unread)), 200)] {
            let (kind, body) = encode(&response);
            assert!(kind == FrameKind::PeerRefusal && body.len() < max, "{} bytes", body.len());
            assert!(encoding::decode::<PeerRefusal>(&body).is_ok());
        }
    }

    /// A request of a later version is refused with a reason.
    #[test]
    fn unknown_request_is_refused() {
        let envelope = Envelope { cluster: CLUSTER, from: NodeId(2), to: ME };
        let body = encoding::encode(&"requestOfALaterVersion", &[]).into();
        let opened = open(&Frame { kind: FrameKind::Request, envelope, body }, ME, CLUSTER);
        assert!(matches!(opened, Err(PeerRefusal::NotUnderstood(_))), "{opened:?}");
    }

    /// Checks which requests are accepted by cluster and receiver. Zero means "unknown".
    #[test]
    fn unknown_senders_may_send_few_requests() {
        let machine = etcd_log::Machine {
            name: "x".into(),
            node: NodeId(2),
            peer_url: "http://h:1".into(),
            client_url: "http://h:2".into(),
        };
        let join = Request::Join { machine, log_format: etcd_log::LogFormat::FIRST };
        let pre_vote = Request::PreVote { last: None, address: "h:1".into() };
        let (ok, other_cluster) = (Ok(()), Err(PeerRefusal::OtherCluster(CLUSTER)));
        let other_machine = Err(PeerRefusal::OtherMachine(ME));
        for (cluster, to, request, expected) in [
            (7, 1, &Request::Barrier, &ok),
            (7, 0, &Request::Barrier, &other_machine),
            (7, 3, &Request::Barrier, &other_machine),
            (0, 1, &Request::Barrier, &other_cluster),
            (8, 1, &Request::Barrier, &other_cluster),
            (7, 0, &pre_vote, &ok),
            (0, 0, &pre_vote, &other_cluster),
            (7, 3, &pre_vote, &other_machine),
            (0, 0, &join, &ok),
            (0, 3, &join, &other_machine),
            (8, 0, &join, &other_cluster),
        ] {
            let found = opened(cluster, to, FrameKind::Request, request);
            assert_eq!(&found, expected, "{request:?} to {to} of {cluster}");
        }
        let response = opened(7, 1, FrameKind::Response, &Request::Barrier);
        assert!(matches!(response, Err(PeerRefusal::NotUnderstood(_))));
    }
}
