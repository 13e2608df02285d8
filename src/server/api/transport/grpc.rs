//! gRPC over HTTP/2: the frame around a message, and the status of a response.
//!
//! ```text
//! request   headers │ 0 │ length │ message │ end
//! response  headers │ 0 │ length │ message │ trailers: grpc-status: 0
//! failure   headers: grpc-status: 5, grpc-message: …  │ end
//!                     1      4
//! ```
//!
//! A stream has any number of messages in either direction. This is all that the protocol adds to HTTP/2
//! (`PROTOCOL-HTTP2.md` of gRPC). So it needs no library. `grpc_request` reads the requests.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use etcd_base::memory::Pool;
use etcd_machine::operations::ReadPermit;
use hyper::body::{Body, Frame};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use prost::Message;

use super::connection_state::ConnectionState;
use super::message_stream::{MessageStream, PIECE_BYTES, Pace, Status, StreamPart};
use super::response::TruncatedBody;
use super::slow_readers::PIECE_TIMEOUT;

/// The content type of requests and responses. Requests may name an encoding after it.
const GRPC: &str = "application/grpc";

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The length of the frame around a message, without the message.
pub(super) const FRAME_BYTES: usize = 5;

/// The longest timeout of a call.
const MAX_TIMEOUT: Duration = Duration::from_hours(24);

/// How long the only message of a response may wait for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// Returns its name, as gRPC for Go writes it.
    pub(in crate::api) fn name(self) -> &'static str {
        match self {
            Self::Unknown => "Unknown",
            Self::InvalidArgument => "InvalidArgument",
            Self::DeadlineExceeded => "DeadlineExceeded",
            Self::NotFound => "NotFound",
            Self::PermissionDenied => "PermissionDenied",
            Self::ResourceExhausted => "ResourceExhausted",
            Self::FailedPrecondition => "FailedPrecondition",
            Self::OutOfRange => "OutOfRange",
            Self::Unimplemented => "Unimplemented",
            Self::Internal => "Internal",
            Self::Unavailable => "Unavailable",
            Self::Unauthenticated => "Unauthenticated",
        }
    }

    /// Returns the code that stands for an HTTP status of an error.
    pub(in crate::api) fn of_http(status: StatusCode) -> Self {
        match status {
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => Self::InvalidArgument,
            StatusCode::REQUEST_TIMEOUT => Self::DeadlineExceeded,
            StatusCode::NOT_FOUND => Self::NotFound,
            StatusCode::FORBIDDEN => Self::PermissionDenied,
            StatusCode::METHOD_NOT_ALLOWED => Self::Unimplemented,
            StatusCode::SERVICE_UNAVAILABLE => Self::Unavailable,
            _ => Self::Unknown,
        }
    }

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

/// Why a call failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::api) struct Failure(pub(in crate::api) Code, pub(in crate::api) &'static str);

impl fmt::Display for Failure {
    /// Writes it as clients of gRPC show it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc error: code = {} desc = {}", self.0.name(), self.1)
    }
}

/// Clients repeat a read after this code.
pub(in crate::api) const NO_MEMORY: Failure =
    Failure(Code::Unavailable, "etcdserver: no memory for the response; try again");
const TOO_LARGE: Failure = Failure(Code::ResourceExhausted, "the response is larger than 4 GiB");

/// Returns whether an HTTP/2 request is a gRPC call.
pub(in crate::api) fn is_call<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let encoding = content_type.and_then(|it| it.strip_prefix(GRPC.as_bytes()));
    request.method() == Method::POST && matches!(encoding, Some([] | [b'+' | b';', ..]))
}

/// Parses the timeout of a call.
pub(in crate::api) fn parse_timeout(text: &str) -> Option<Duration> {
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

/// The encoding of a message, in parts.
pub(in crate::api) type Parts = Box<dyn Iterator<Item = Bytes> + Send>;

/// Returns the response with a message. A large one has its permit, or else other memory, until it is sent. Its
/// parts are encoded when the client takes them. Without memory, the call fails as `unsent`.
pub(in crate::api) async fn respond<M: Message + 'static>(
    message: M,
    parts: fn(M) -> Parts,
    (permit, unsent): (Option<ReadPermit>, Failure),
    connection: &Arc<ConnectionState>,
) -> Response<GrpcBody> {
    let length = message.encoded_len();
    if length <= PIECE_BYTES {
        let mut frame = Vec::new();
        write_framed_with(length, &message, &mut frame);
        let (rest, trailers) = (frame.into(), Some(status(Ok(()))));
        return response(GrpcBody { rest, trailers, messages: None });
    }
    if u32::try_from(length).is_err() {
        return failed(TOO_LARGE);
    }
    let memory =
        connection.memory.reserve(Pool::Responses, if permit.is_some() { 0 } else { length });
    let Ok(memory) = tokio::time::timeout(MEMORY_TIMEOUT, memory).await else {
        return failed(unsent);
    };
    let parts = std::iter::once(Bytes::copy_from_slice(&frame_start(length))).chain(parts(message));
    let hold = permit.as_ref().map_or_default(|permit| permit.hold.clone());
    stream_response(MessageStream::spawn(Arc::clone(connection), |output| async move {
        let _held = (memory, permit);
        let sent = output.send(FRAME_BYTES + length, parts, Pace::PieceByPiece, PIECE_TIMEOUT);
        hold.unless_ended(sent).await.map(drop).ok_or(unsent)
    }))
}

/// Returns the response with the messages of a stream.
pub(in crate::api) fn stream_response(messages: MessageStream) -> Response<GrpcBody> {
    response(GrpcBody { messages: Some(messages), ..GrpcBody::default() })
}

/// Appends a message of a stream with its frame, and with `further` fields that are encoded already. Watches
/// send what is large in fragments.
pub(in crate::api) fn write_framed<M: Message>(message: &M, further: &[u8], out: &mut Vec<u8>) {
    write_framed_with(message.encoded_len() + further.len(), message, out);
    out.extend_from_slice(further);
}

fn write_framed_with(length: usize, message: &impl Message, out: &mut Vec<u8>) {
    out.reserve(FRAME_BYTES + length);
    out.extend_from_slice(&frame_start(length));
    message.encode(out).expect("the buffer grows");
}

/// Returns what precedes a message of this length.
fn frame_start(length: usize) -> [u8; FRAME_BYTES] {
    let mut start = [0; FRAME_BYTES];
    start[1..].copy_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    start
}

/// Returns the response to a call that failed.
pub(in crate::api) fn failed(failure: Failure) -> Response<GrpcBody> {
    let mut response = response(GrpcBody::default());
    response.headers_mut().extend(status(Err(failure)));
    response.extensions_mut().insert(failure.0);
    response
}

/// Returns the status of a call, as headers or trailers.
fn status(status: Status) -> HeaderMap {
    let Err(Failure(code, text)) = status else {
        return HeaderMap::from_iter([(STATUS, HeaderValue::from_static("0"))]);
    };
    let text = utf8_percent_encode(text, ENCODED).to_string();
    let text = HeaderValue::try_from(text).expect("it has visible characters only");
    HeaderMap::from_iter([(STATUS, HeaderValue::from(code as u16)), (MESSAGE, text)])
}

/// Returns the code of a response that has failed from its beginning.
pub(in crate::api) fn code_of(response: &Response<GrpcBody>) -> Option<Code> {
    response.extensions().get().copied()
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
    messages: Option<MessageStream>,
}

impl Body for GrpcBody {
    type Data = Bytes;
    type Error = TruncatedBody;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, TruncatedBody>>> {
        let frame = if let Some(messages) = &mut self.messages {
            match ready!(messages.poll_part(cx))? {
                StreamPart::Piece { bytes, .. } => Some(Frame::data(bytes)),
                StreamPart::End(end) => {
                    self.messages = None;
                    Some(Frame::trailers(status(end)))
                }
            }
        } else if self.rest.is_empty() {
            self.trailers.take().map(Frame::trailers)
        } else {
            Some(Frame::data(std::mem::take(&mut self.rest)))
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.trailers.is_none() && self.messages.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_a_unit() {
        assert_eq!(parse_timeout("7S"), Some(Duration::from_secs(7)));
        assert_eq!(parse_timeout("1500m"), Some(Duration::from_millis(1500)));
        assert_eq!(parse_timeout("99999999u"), Some(Duration::from_micros(99_999_999)));
        assert_eq!(parse_timeout("99999999H"), Some(MAX_TIMEOUT));
        for wrong in ["", "S", "7", "7s", "-1S", "7.5S", "100000000S", "18446744073709551615S"] {
            assert_eq!(parse_timeout(wrong), None, "{wrong}");
        }
    }
}
