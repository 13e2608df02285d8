//! Responses: a status, a body, and headers that describe the state from which they were read.
//!
//! A response that a state has decided names the position of that state, so a watch from its event
//! gets every later change. Any other response describes the moment of sending, and names no event.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use etcd_base::util::printable::Printable;
use etcd_cluster::publishing::published::Published;
use etcd_log::{EventNumber, Index, LogId, Value};
use etcd_machine::operations::Node;
use etcd_projections::Position;
use http_body_util::{Either, Full, StreamBody};
use hyper::StatusCode;
use hyper::body::Frame;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use tokio_stream::Stream;

use super::connection_state::ConnectionState;
use super::error_code::{ErrorCode, X_ETCD_ERROR};
use super::slow_readers::{Counted, PIECE_BYTES, counted};
use super::state_headers::{DescribedState, stateless};

/// A stream of the pieces of a body.
pub(crate) type Pieces = Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, TruncatedBody>> + Send>>;

/// A body ends before its regular end. Its HTTP/1 connection or its HTTP/2 stream is reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client did not read the response in time")]
pub(crate) struct TruncatedBody;

/// The body of a response: complete, or streamed.
pub(crate) type Body = Either<Full<Bytes>, StreamBody<Pieces>>;

const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";
const BYTES: &str = "application/octet-stream";
const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4";
pub(in crate::api) const EVENT_STREAM: &str = "text/event-stream";

/// The methods that pages of allowed origins may use.
const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE");

/// The headers that they may send, besides those that are always allowed.
const FOR_REQUESTS: HeaderValue = HeaderValue::from_static(
    "authorization, content-type, idempotency-key, if-match, if-none-match, last-event-id, x-request-id",
);

/// The headers that they may read.
const FOR_PAGES: HeaderValue = HeaderValue::from_static(
    "x-etcd-index, x-etcd-event, x-etcd-time, x-etcd-next, x-etcd-oldest, x-etcd-prefix, x-etcd-replayed, x-etcd-ignored, x-etcd-hint, x-etcd-hazards, x-etcd-steps, x-etcd-error, x-etcd-gap, x-etcd-condition, x-etcd-cluster-id, x-raft-index, x-raft-term, retry-after",
);

const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const X_ETCD_IGNORED: HeaderName = HeaderName::from_static("x-etcd-ignored");
const X_ETCD_NEXT: HeaderName = HeaderName::from_static("x-etcd-next");
const X_ETCD_OLDEST: HeaderName = HeaderName::from_static("x-etcd-oldest");
const X_ETCD_PREFIX: HeaderName = HeaderName::from_static("x-etcd-prefix");
const X_ETCD_REPLAYED: HeaderName = HeaderName::from_static("x-etcd-replayed");

/// A response without the common headers.
pub(crate) struct Response {
    status: StatusCode,
    content_type: Option<&'static str>,
    body: Body,
    /// The event after which a watch continues.
    event: Option<EventNumber>,
    /// The position of the state that decided the response; `None` for the current state.
    position: Option<Position>,
    /// The last entry that this state has applied; `None` for the current state.
    applied: Option<LogId>,
    /// The index to report instead of that of the state.
    index: Option<Index>,
    /// The headers that few responses have.
    headers: Vec<(HeaderName, HeaderValue)>,
    /// Whether the body is a stream that may wait long between its pieces.
    lasts: bool,
}

impl Response {
    fn new(status: StatusCode, content_type: Option<&'static str>, body: Body) -> Self {
        Self {
            status,
            content_type,
            body,
            event: None,
            position: None,
            applied: None,
            index: None,
            headers: Vec::new(),
            lasts: false,
        }
    }

    /// Creates a response with status 200 and a complete body.
    pub(in crate::api) fn whole(content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self::new(StatusCode::OK, Some(content_type), Either::Left(Full::new(body.into())))
    }

    /// Creates a response of one line of JSON, and appends the newline.
    pub(crate) fn json(mut line: Vec<u8>) -> Self {
        line.push(b'\n');
        Self::whole(JSON, line)
    }

    /// Creates a response of one line of JSON with another status, and appends the newline.
    pub(in crate::api) fn json_with(status: StatusCode, line: Vec<u8>) -> Self {
        Self { status, ..Self::json(line) }
    }

    /// Creates a response of one line of text, and appends the newline.
    pub(crate) fn text(line: impl fmt::Display) -> Self {
        Self::lines(one_line(line))
    }

    /// Creates a text response without a newline, for programs that use the body as it is.
    pub(crate) fn raw_text(text: impl Into<Bytes>) -> Self {
        Self::whole(TEXT, text)
    }

    /// Creates a response of a stored value alone, byte for byte. Browsers show text and save other
    /// bytes; they run neither, since all responses forbid them to guess the type.
    pub(in crate::api) fn value(value: &Value) -> Self {
        Self::whole(if value.is_text() { TEXT } else { BYTES }, Bytes::from_owner(value.clone()))
    }

    /// Creates a response in the Prometheus text format.
    pub(crate) fn metrics(text: String) -> Self {
        Self::whole(METRICS, text)
    }

    /// Creates a response of several lines, without escaping.
    pub(crate) fn lines(lines: String) -> Self {
        Self::whole(TEXT, lines)
    }

    /// Creates the response to a request that fails, and appends the newline.
    pub(in crate::api) fn error(code: ErrorCode, line: impl fmt::Display) -> Self {
        Self::error_lines(code, one_line(line))
    }

    /// Creates the response of several lines to a request that fails, without escaping.
    pub(crate) fn error_lines(code: ErrorCode, lines: String) -> Self {
        Self { status: code.status(), ..Self::lines(lines) }
            .with(X_ETCD_ERROR, HeaderValue::from(code))
    }

    /// Creates an empty response with status 204.
    pub(crate) fn empty() -> Self {
        Self::new(StatusCode::NO_CONTENT, None, Either::Left(Full::default()))
    }

    /// Creates a response from JSON that already has its newlines.
    pub(crate) fn json_lines(body: Vec<u8>) -> Self {
        Self::whole(JSON, body)
    }

    /// Counts a complete body that is large, until it is sent.
    pub(in crate::api) fn counted(mut self, connection: &Arc<ConnectionState>) -> Self {
        let Either::Left(whole) = &mut self.body else { return self };
        let length = hyper::body::Body::size_hint(whole).lower();
        if length <= PIECE_BYTES as u64 {
            return self;
        }
        match counted(std::mem::take(whole).into_inner().unwrap_or_default(), connection) {
            Counted::Whole(bytes) => Self { body: Either::Left(Full::new(bytes)), ..self },
            Counted::InPieces(pieces) => {
                Self { body: Either::Right(StreamBody::new(pieces)), ..self }
                    .with(header::CONTENT_LENGTH, HeaderValue::from(length))
            }
        }
    }

    /// Creates a response of streamed JSON.
    pub(crate) fn pieces(pieces: Pieces) -> Self {
        Self::new(StatusCode::OK, Some(JSON), Either::Right(StreamBody::new(pieces)))
    }

    /// Creates a response that lasts until one side closes it: lines of JSON, or server-sent events.
    /// It forbids buffering, since a proxy like nginx would hold its lines back.
    pub(crate) fn stream(pieces: Pieces, server_sent_events: bool) -> Self {
        let content_type = if server_sent_events { EVENT_STREAM } else { NDJSON };
        let body = Either::Right(StreamBody::new(pieces));
        let response = Self::new(StatusCode::OK, Some(content_type), body);
        Self { lasts: true, ..response }.with(X_ACCEL_BUFFERING, HeaderValue::from_static("no"))
    }

    /// Labels the body as any number of lines of JSON.
    pub(in crate::api) fn of_json_lines(self) -> Self {
        Self { content_type: Some(NDJSON), ..self }
    }

    /// Creates a stream of the v3 gateway. Its lines are labelled `application/json`, as those of etcd 3.7 are.
    pub(in crate::api) fn gateway_stream(lines: Pieces) -> Self {
        Self { content_type: Some(JSON), ..Self::stream(lines, false) }
    }

    /// Replaces the body by one line of JSON, and appends the newline.
    pub(in crate::api) fn with_json(self, line: Vec<u8>) -> Self {
        let Self { content_type, body, .. } = Self::json(line);
        Self { content_type, body, ..self }
    }

    /// Returns whether the status is 200.
    pub(in crate::api) fn is_ok(&self) -> bool {
        self.status == StatusCode::OK
    }

    /// Replaces the response by one with status 304 about the same state.
    pub(in crate::api) fn not_modified(self) -> Self {
        self.replaced_by(Self { status: StatusCode::NOT_MODIFIED, ..Self::empty() })
    }

    /// Replaces the response by another one about the same state.
    pub(in crate::api) fn replaced_by(self, other: Self) -> Self {
        let Self { event, position, applied, .. } = self;
        Self { event, position, applied, ..other }
    }

    /// Returns whether the response is a stream that may wait long between its pieces.
    pub(in crate::api) fn lasts(&self) -> bool {
        self.lasts
    }

    /// Adds the number of the event up to which a watch has read.
    pub(crate) fn with_event(self, event: Option<EventNumber>) -> Self {
        Self { event, ..self }
    }

    /// Replaces the reported index. A watch continues after it.
    pub(crate) fn with_index(self, index: Index) -> Self {
        Self { index: Some(index), ..self }
    }

    /// Records that the response was read from `state`.
    pub(crate) fn read_from(self, state: &Published) -> Self {
        self.read_at(state.state.position(), state.applied)
    }

    /// Records the position and entry of the state from which the response was read.
    pub(crate) fn read_at(self, position: Position, applied: Option<LogId>) -> Self {
        Self { applied: Some(applied.unwrap_or_default()), ..self.decided_at(position) }
    }

    /// Records the position of the command or event that the response is about.
    pub(in crate::api) fn decided_at(self, position: Position) -> Self {
        Self { event: Some(position.event), position: Some(position), ..self }
    }

    /// Adds the `start=` of the next part of a listing.
    ///
    /// # Panics
    ///
    /// If it is not a valid header value.
    pub(crate) fn with_next(self, next: Option<&str>) -> Self {
        let next = next.map(|next| HeaderValue::try_from(next).expect("the value is encoded"));
        self.with(X_ETCD_NEXT, next)
    }

    /// Says that a history begins with this command, and not with the first.
    pub(in crate::api) fn with_oldest(self, oldest: Option<Index>) -> Self {
        self.with(X_ETCD_OLDEST, oldest.map(|index| HeaderValue::from(index.0)))
    }

    /// Adds the fields of a read that had no effect, if there are any.
    pub(in crate::api) fn with_ignored(self, ignored: Option<HeaderValue>) -> Self {
        self.with(X_ETCD_IGNORED, ignored)
    }

    /// Confirms that a read is limited to its `prefix=`. Clients of 0.9.0 require it.
    pub(in crate::api) fn with_prefix(self, is_prefix: bool) -> Self {
        self.with(X_ETCD_PREFIX, is_prefix.then(|| HeaderValue::from_static("true")))
    }

    /// Marks the response as that of an earlier request with the same idempotency key.
    pub(in crate::api) fn replayed(self) -> Self {
        self.with(X_ETCD_REPLAYED, HeaderValue::from_static("true"))
    }

    /// Adds a header, unless its value is `None`.
    pub(in crate::api) fn with(
        mut self,
        name: HeaderName,
        value: impl Into<Option<HeaderValue>>,
    ) -> Self {
        self.headers.extend(value.into().map(|value| (name, value)));
        self
    }

    /// Creates the response to a CORS preflight request.
    pub(in crate::api) fn preflight() -> Self {
        Self::empty().with(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS)
    }

    /// Allows a page of another origin to read the response.
    pub(in crate::api) fn allow_origin(self, origin: HeaderValue) -> Self {
        self.with(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin)
            .with(header::ACCESS_CONTROL_ALLOW_HEADERS, FOR_REQUESTS)
            .with(header::ACCESS_CONTROL_EXPOSE_HEADERS, FOR_PAGES)
            .with(header::VARY, HeaderValue::from_static("origin"))
    }

    /// Closes the connection after the response.
    pub(crate) fn closing(self) -> Self {
        self.with(header::CONNECTION, HeaderValue::from_static("close"))
    }

    /// Builds the HTTP message. Its headers describe the state that was read, or else the current one.
    pub(crate) fn into_http(mut self, node: &Node, cluster: &HeaderValue) -> hyper::Response<Body> {
        if self.applied.is_none() {
            let now = node.summary();
            self = self.sent_at(now.position, now.applied);
        }
        self.into_http_of(Some(cluster))
    }

    /// Records the current state. The headers describe it as far as no other state is recorded.
    fn sent_at(self, position: Position, applied: Option<LogId>) -> Self {
        let applied = self.applied.or(applied).unwrap_or_default();
        Self { position: self.position.or(Some(position)), applied: Some(applied), ..self }
    }

    /// Builds the HTTP message. Without a cluster, its headers describe no state.
    pub(crate) fn into_http_of(self, cluster: Option<&HeaderValue>) -> hyper::Response<Body> {
        let mut headers = match (self.position, self.applied, cluster) {
            (Some(Position { index, time, .. }), Some(applied), Some(cluster)) => {
                let index = self.index.unwrap_or(index);
                DescribedState { index, event: self.event, time, applied }
                    .headers(self.content_type, cluster)
            }
            _ => stateless(self.content_type),
        };
        for (name, value) in self.headers {
            // Several layers can each name a header on which the response depends.
            if name == header::VARY {
                headers.append(name, value);
            } else {
                headers.insert(name, value);
            }
        }
        let mut response = hyper::Response::new(self.body);
        (*response.status_mut(), *response.headers_mut()) = (self.status, headers);
        response
    }
}

/// Returns whether the `Accept` of a request begins with a content type.
pub(in crate::api) fn prefers(request: &HeaderMap, content_type: &str) -> bool {
    let accept = request.get(header::ACCEPT);
    accept.is_some_and(|accept| accept.as_bytes().starts_with(content_type.as_bytes()))
}

/// Ends a line. Keys and field names in it may contain any text; control characters are escaped so
/// that it stays one line.
fn one_line(line: impl fmt::Display) -> String {
    format!("{}\n", Printable(line))
}
