//! gRPC over HTTP/2: the frame around a message, and the status of a response.
//!
//! ```text
//! request   headers │ 0 │ length │ message │ end
//! answer    headers │ 0 │ length │ message │ trailers: grpc-status: 0
//! failure   headers: grpc-status: 5, grpc-message: …  │ end
//!                     1      4
//! ```
//!
//! A stream has any number of messages in either direction. This is all that the protocol adds to HTTP/2
//! (`PROTOCOL-HTTP2.md` of gRPC). So it needs no library.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{self, Stream, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::connection_state::{ConnectionState, InProgress};
use super::slow_readers::{PIECE_BYTES, PIECE_TIMEOUT, Unsent};
use crate::node::ReadPermit;
use crate::util::task;

/// The content type of requests and responses. Requests may name an encoding after it.
pub(in crate::api) const GRPC: &str = "application/grpc";

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The length of the frame around a message, without the message.
const FRAME_BYTES: usize = 5;

/// The maximum size of a message that a client sends on a stream. They have a key or two.
const STREAMED_BYTES: usize = 16 << 10;

/// How many times the bytes of one message are read, about thrice for a field. An empty field needs two
/// bytes, but a hundred times as much memory once it is decoded.
const MAX_READS: usize = 200_000;

/// The longest timeout of a call.
const MAX_TIMEOUT: Duration = Duration::from_hours(24);

/// How long a message of a stream may wait to be read. A client may be busy with the last one.
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(1);

/// How long the only message of a response may wait for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

/// The largest piece that h2 copies into its buffer. After a larger one, the trailers need a system
/// call and a packet of their own.
const BUFFERED_PIECE_BYTES: usize = 255;

/// Up to this size of a response, small pieces cost less than that.
const SMALL_RESPONSE_BYTES: usize = 1 << 10;

/// Encoded in the text of a failure.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// A status code of gRPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

impl Code {
    /// Returns the HTTP status that stands for it, as in etcd's gateway.
    pub(in crate::api) fn http_status(self) -> StatusCode {
        match self {
            Self::InvalidArgument | Self::FailedPrecondition | Self::OutOfRange => {
                StatusCode::BAD_REQUEST
            }
            Self::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::PermissionDenied => StatusCode::FORBIDDEN,
            Self::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Self::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Self::Unknown | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
        }
    }
}

/// The requests of a stream.
pub(in crate::api) type Requests<M> = Pin<Box<dyn Stream<Item = Result<M, Failure>> + Send>>;

/// The other end of [`ResponseSender`].
pub(in crate::api) type ResponseStream<M> = ReceiverStream<Result<(M, Option<Unsent>), Failure>>;

/// Takes the responses of a stream. It holds only one, so that a slow client delays those that follow.
pub(in crate::api) struct ResponseSender<M> {
    sender: mpsc::Sender<Result<(M, Option<Unsent>), Failure>>,
    connection: Arc<ConnectionState>,
}

impl<M> ResponseSender<M> {
    /// Sends a small response. Returns whether the client is still there.
    pub(in crate::api) async fn send(&self, message: M) -> bool {
        self.sender.send(Ok((message, None))).await.is_ok()
    }

    /// Makes a response of about this size when there is memory for it, and sends it.
    pub(in crate::api) async fn send_large(&self, bytes: usize, make: impl FnOnce() -> M) -> bool {
        let unsent = tokio::select! {
            unsent = Unsent::reserve(bytes, None, &self.connection, MESSAGE_TIMEOUT) => unsent,
            () = self.closed() => return false,
        };
        self.sender.send(Ok((make(), unsent))).await.is_ok()
    }

    /// Waits until the client has gone.
    pub(in crate::api) async fn closed(&self) {
        self.sender.closed().await;
    }
}

/// Why a call failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct Failure(pub(in crate::api) Code, pub(in crate::api) &'static str);

impl fmt::Display for Failure {
    /// Writes it as clients of gRPC show it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc error: code = {:?} desc = {}", self.0, self.1)
    }
}

const MALFORMED: Failure = Failure(Code::Internal, "malformed message");
pub(in crate::api) const TOO_MANY_FIELDS: Failure =
    Failure(Code::InvalidArgument, "the message has too many fields");
const BUSY: Failure = Failure(Code::ResourceExhausted, "too many answers wait to be read");
const TOO_LARGE: Failure = Failure(Code::ResourceExhausted, "the answer is larger than 4 GiB");
const TOO_LONG: Failure =
    Failure(Code::ResourceExhausted, "a message of a stream is larger than 16 KiB");
const COMPRESSED: Failure = Failure(Code::Unimplemented, "compressed messages are not supported");

/// Decodes the only message of a request.
pub(in crate::api) fn decode<M: Message + Default>(body: Vec<u8>) -> Result<M, Failure> {
    let mut body = Bytes::from(body);
    if body.len() < FRAME_BYTES {
        return Err(MALFORMED);
    }
    let (is_compressed, length) = (body.get_u8() != 0, body.get_u32());
    if is_compressed {
        return Err(COMPRESSED);
    }
    if body.len() != length as usize {
        return Err(MALFORMED);
    }
    let mut body = CountedReads { body, left: MAX_READS };
    let message = M::decode(&mut body);
    if body.left == 0 {
        return Err(TOO_MANY_FIELDS);
    }
    message.map_err(|_| MALFORMED)
}

/// A message that ends when it was read too many times.
struct CountedReads {
    body: Bytes,
    left: usize,
}

impl Buf for CountedReads {
    fn remaining(&self) -> usize {
        self.chunk().len()
    }

    fn chunk(&self) -> &[u8] {
        if self.left == 0 { &[] } else { &self.body }
    }

    fn advance(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(1);
        self.body.advance(bytes);
    }
}

/// Decodes the messages of a stream as they arrive.
pub(in crate::api) fn requests<M>(body: Incoming) -> Requests<M>
where
    M: Message + Default + 'static,
{
    Box::pin(stream::try_unfold((body, BytesMut::new()), async |(mut body, mut received)| {
        loop {
            let length = received.get(1..FRAME_BYTES).map(|length| {
                length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
            });
            if length.is_some_and(|length| length > STREAMED_BYTES) {
                return Err(TOO_LONG);
            }
            if let Some(length) = length.filter(|length| received.len() >= FRAME_BYTES + length) {
                let frame = received.split_to(FRAME_BYTES + length);
                return Ok(Some((decode(frame.to_vec())?, (body, received))));
            }
            match body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        received.extend_from_slice(&data);
                    }
                }
                // The client has ended its side, or has disappeared.
                Some(Err(_)) | None => return Ok(None),
            }
        }
    }))
}

/// Returns the response with the messages that a task sends, until it ends.
pub(in crate::api) fn stream_response<M: Message + 'static>(
    messages: ResponseStream<M>,
) -> Response<GrpcBody> {
    let messages = messages.map(|reply| {
        let (message, unsent) = reply?;
        Ok((framed(&message).ok_or(TOO_LARGE)?, unsent))
    });
    response(GrpcBody { messages: Some(Box::pin(messages)), ..GrpcBody::default() })
}

/// Returns the messages that a task sends, until it ends. Its failure is the last one.
pub(in crate::api) fn responses<M, F>(
    connection: Arc<ConnectionState>,
    serve: impl FnOnce(ResponseSender<M>) -> F,
) -> ResponseStream<M>
where
    M: Send + 'static,
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let (sender, messages) = mpsc::channel(1);
    let serving = serve(ResponseSender { sender: sender.clone(), connection });
    task::spawn(async move {
        if let Err(failure) = serving.await {
            // The client may be gone.
            let _sent = sender.send(Err(failure)).await;
        }
    });
    ReceiverStream::new(messages)
}

/// Returns the timeout that a client has set.
pub(in crate::api) fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT)?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    // The protocol permits no longer number.
    let count = number.parse::<u64>().ok().filter(|count| *count < 100_000_000)?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
    .map(|timeout| timeout.min(MAX_TIMEOUT))
}

/// Returns the response with a message. A large one has a permit until it is sent.
pub(in crate::api) async fn respond(
    message: &impl Message,
    permit: Option<ReadPermit>,
    connection: &Arc<ConnectionState>,
) -> Response<GrpcBody> {
    let unsent = Unsent::reserve(message.encoded_len(), permit, connection, PIECE_TIMEOUT);
    let Ok(unsent) = tokio::time::timeout(MEMORY_TIMEOUT, unsent).await else {
        return failed(BUSY);
    };
    let Some(rest) = framed(message) else { return failed(TOO_LARGE) };
    response(GrpcBody { rest, trailers: Some(succeeded()), unsent, ..GrpcBody::default() })
}

/// Encodes a message with its frame; `None` if it is too long for one.
fn framed(message: &impl Message) -> Option<Bytes> {
    let length = message.encoded_len();
    let frame_length = u32::try_from(length).ok()?;
    let mut frame = BytesMut::with_capacity(FRAME_BYTES + length);
    frame.extend_from_slice(&[0]);
    frame.extend_from_slice(&frame_length.to_be_bytes());
    message.encode(&mut frame).expect("the buffer grows");
    Some(frame.freeze())
}

/// Returns the trailers of a call that succeeded.
fn succeeded() -> HeaderMap {
    HeaderMap::from_iter([(STATUS, HeaderValue::from_static("0"))])
}

/// Returns the response to a call that failed.
pub(in crate::api) fn failed(failure: Failure) -> Response<GrpcBody> {
    let mut response = response(GrpcBody::default());
    response.headers_mut().extend(status(failure));
    response.extensions_mut().insert(failure.0);
    response
}

/// Returns the status of a call that failed, as headers or trailers.
fn status(Failure(code, text): Failure) -> HeaderMap {
    let text = utf8_percent_encode(text, ENCODED).to_string();
    let text = HeaderValue::try_from(text).expect("it has visible characters only");
    HeaderMap::from_iter([(STATUS, HeaderValue::from(code as u16)), (MESSAGE, text)])
}

/// Returns the HTTP status that stands for the status of a response, for metrics.
pub(in crate::api) fn http_status(response: &Response<GrpcBody>) -> StatusCode {
    let code = response.extensions().get::<Code>();
    code.map_or_else(|| response.status(), |code| code.http_status())
}

/// Returns the response to a request that is no gRPC call.
pub(in crate::api) fn not_grpc() -> Response<GrpcBody> {
    let rest = Bytes::from_static(b"HTTP/2 Is For gRPC Only: Use HTTP/1.1\n");
    let mut response = Response::new(GrpcBody { rest, ..GrpcBody::default() });
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}

fn response(body: GrpcBody) -> Response<GrpcBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(GRPC));
    response
}

/// The body of a response: a message or several, then the trailers.
#[derive(Default)]
pub(in crate::api) struct GrpcBody {
    rest: Bytes,
    trailers: Option<HeaderMap>,
    /// Counts the response until it is sent.
    unsent: Option<Unsent>,
    messages: Option<Messages>,
    /// Counts the call until its response was sent.
    _call: Option<InProgress>,
}

/// The messages of a stream, with their frames.
type Messages = Pin<Box<dyn Stream<Item = Result<(Bytes, Option<Unsent>), Failure>> + Send>>;

impl GrpcBody {
    /// Counts a call until this was sent.
    pub(in crate::api) fn of_call(self, call: InProgress) -> Self {
        Self { _call: Some(call), ..self }
    }
}

impl Body for GrpcBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            // The last message was sent.
            self.unsent = None;
        }
        if self.rest.is_empty()
            && let Some(messages) = &mut self.messages
        {
            match ready!(messages.as_mut().poll_next(cx)) {
                Some(Ok((message, unsent))) => (self.rest, self.unsent) = (message, unsent),
                ended => {
                    self.trailers =
                        Some(ended.and_then(Result::err).map_or_else(succeeded, status));
                    self.messages = None;
                }
            }
        }
        if self.rest.is_empty() {
            return Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))));
        }
        if let Some(unsent) = &self.unsent {
            unsent.progress();
        }
        let is_small = self.trailers.is_some() && self.rest.len() <= SMALL_RESPONSE_BYTES;
        let length = self.rest.len().min(if is_small { BUFFERED_PIECE_BYTES } else { PIECE_BYTES });
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.trailers.is_none() && self.messages.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(text: &str) -> Option<Duration> {
        let mut headers = HeaderMap::new();
        headers.insert(TIMEOUT, HeaderValue::from_str(text).unwrap());
        timeout(&headers)
    }

    #[test]
    fn time_limits_have_a_unit() {
        assert_eq!(limit("7S"), Some(Duration::from_secs(7)));
        assert_eq!(limit("1500m"), Some(Duration::from_millis(1500)));
        assert_eq!(limit("99999999u"), Some(Duration::from_micros(99_999_999)));
        assert_eq!(limit("99999999H"), Some(MAX_TIMEOUT));
        for wrong in ["", "S", "7", "7s", "-1S", "7.5S", "100000000S", "18446744073709551615S"] {
            assert_eq!(limit(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn message_must_fill_its_frame() {
        let decode = |bytes: &[u8]| decode::<String>(bytes.to_vec());
        assert_eq!(decode(b"\0\0\0\0\x03\x0a\x01a"), Ok("a".to_owned()));
        assert_eq!(decode(b"\x01\0\0\0\x03\x0a\x01a"), Err(COMPRESSED));
        for wrong in [
            &b""[..],
            b"\0\0\0",
            b"\0\0\0\0\x02\x0a\x01a",
            b"\0\0\0\0\x04\x0a\x01a",
            b"\0\0\0\0\x01\x0a",
        ] {
            assert_eq!(decode(wrong), Err(MALFORMED), "{wrong:?}");
        }
    }
}
