//! Answers: a status, a body, and headers that describe the state from which they were read.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;

use bytes::Bytes;
use etcd_log::{EventNumber, Index, LogId, decode_value};
use etcd_projections::Position;
use http_body_util::{Either, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use tokio_stream::Stream;

use super::connection_state::ConnectionState;
use super::error_code::{ErrorCode, X_ETCD_ERROR};
use super::same_origin::AllowedOrigin;
use super::state_headers::{DescribedState, STATE_HEADERS, StateHeaders};
use crate::node::Node;
use crate::state::published::Published;
use crate::util::blocking::{LONG_BYTES, busy};
use crate::util::lock::lock;
use crate::util::printable::Printable;

/// A stream of the pieces of a body.
pub type Pieces = Pin<Box<dyn Stream<Item = Result<Frame<Bytes>, TruncatedBody>> + Send>>;

/// A body ends before its regular end. The connection is closed with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client did not read the answer in time")]
pub struct TruncatedBody;

/// The body of an answer: complete, or streamed.
pub type Body = Either<Full<Bytes>, StreamBody<Pieces>>;

const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4";
const EVENT_STREAM: &str = "text/event-stream";

/// The methods that pages of allowed origins may use.
const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE");

/// The headers that they may send, besides those that are always allowed.
const FOR_REQUESTS: HeaderValue = HeaderValue::from_static(
    "authorization, content-type, idempotency-key, if-match, if-none-match, last-event-id, x-request-id",
);

/// The headers that they may read.
const FOR_PAGES: HeaderValue = HeaderValue::from_static(
    "x-etcd-index, x-etcd-event, x-etcd-time, x-etcd-next, x-etcd-replayed, x-etcd-ignored, x-etcd-error, x-etcd-cluster-id, x-raft-index, x-raft-term, retry-after",
);

const X_ETCD_IGNORED: HeaderName = HeaderName::from_static("x-etcd-ignored");
const X_ETCD_NEXT: HeaderName = HeaderName::from_static("x-etcd-next");
const X_ETCD_REPLAYED: HeaderName = HeaderName::from_static("x-etcd-replayed");

/// An answer without the common headers.
pub struct Answer {
    status: StatusCode,
    content_type: Option<&'static str>,
    body: Body,
    /// The number of the event in the answer, or up to which a watch has read.
    event: Option<EventNumber>,
    /// The state that was read; `None` for the current state.
    read_at: Option<DescribedState>,
    /// Boxed, because an answer is moved many times on its way.
    rare: Option<Box<RareHeaders>>,
}

/// The headers that few answers have.
#[derive(Default)]
struct RareHeaders {
    /// The kind of the error, if it is one.
    error: Option<ErrorCode>,
    /// The index to report instead of that of the state.
    index: Option<Index>,
    /// The `start=` of the next part of a listing.
    next: Option<HeaderValue>,
    /// The fields of a read that had no effect.
    ignored: Option<HeaderValue>,
    extra: Option<(HeaderName, HeaderValue)>,
    /// The allowed origin that may read the answer.
    allowed_origin: Option<AllowedOrigin>,
    closes_connection: bool,
    /// Whether the body is a stream that may wait long between its pieces.
    lasts: bool,
}

impl Answer {
    fn new(status: StatusCode, content_type: Option<&'static str>, body: Body) -> Self {
        Self { status, content_type, body, event: None, read_at: None, rare: None }
    }

    /// Creates an answer of one line of JSON, and appends the newline.
    pub fn json(mut line: Vec<u8>) -> Self {
        line.push(b'\n');
        Self::new(StatusCode::OK, Some(JSON), Either::Left(Full::from(line)))
    }

    /// Creates an answer of one line of JSON with another status, and appends the newline.
    pub(in crate::api) fn json_with(status: StatusCode, line: Vec<u8>) -> Self {
        Self { status, ..Self::json(line) }
    }

    /// Creates an answer of one line of text, and appends the newline.
    pub fn text(line: impl fmt::Display) -> Self {
        Self::lines(one_line(line))
    }

    /// Creates a text answer without a newline, for programs that use the body as it is.
    pub fn raw_text(text: impl Into<Bytes>) -> Self {
        Self::new(StatusCode::OK, Some(TEXT), Either::Left(Full::new(text.into())))
    }

    /// Creates an answer of a stored value alone, byte for byte. Browsers show text and save other
    /// bytes; they run neither, since all answers forbid them to guess the type.
    pub(in crate::api) fn value(stored: &str) -> Self {
        let (kind, value) = busy(stored.len() > LONG_BYTES, || match decode_value(stored) {
            Cow::Borrowed(text) => (TEXT, text.to_vec()),
            Cow::Owned(bytes) => (BYTES, bytes),
        });
        Self::new(StatusCode::OK, Some(kind), Either::Left(Full::from(value)))
    }

    /// Creates an answer in the Prometheus text format.
    pub fn metrics(text: String) -> Self {
        Self::new(StatusCode::OK, Some(METRICS), Either::Left(Full::from(text)))
    }

    /// Creates an answer from a file that is compiled in.
    pub(in crate::api) fn file(kind: &'static str, text: &'static str) -> Self {
        Self::new(StatusCode::OK, Some(kind), Either::Left(Full::from(text)))
    }

    /// Creates an answer of several lines, without escaping.
    pub fn lines(lines: String) -> Self {
        Self::new(StatusCode::OK, Some(TEXT), Either::Left(Full::from(lines)))
    }

    /// Creates the answer to a request that fails, and appends the newline.
    pub(super) fn error(code: ErrorCode, line: impl fmt::Display) -> Self {
        Self::error_lines(code, one_line(line))
    }

    /// Creates the answer of several lines to a request that fails, without escaping.
    pub fn error_lines(code: ErrorCode, lines: String) -> Self {
        Self { status: code.status(), ..Self::lines(lines) }
            .with_rare(|rare| rare.error = Some(code))
    }

    /// Creates an empty answer with status 204.
    pub fn empty() -> Self {
        Self::new(StatusCode::NO_CONTENT, None, Either::Left(Full::default()))
    }

    /// Creates an answer from JSON that already has its newlines.
    pub fn json_lines(body: Vec<u8>) -> Self {
        Self::new(StatusCode::OK, Some(JSON), Either::Left(Full::from(body)))
    }

    /// Creates an answer of streamed JSON.
    pub fn pieces(pieces: Pieces) -> Self {
        Self::new(StatusCode::OK, Some(JSON), Either::Right(StreamBody::new(pieces)))
    }

    /// Creates an answer that lasts until one side closes it: lines of JSON, or server-sent events.
    pub fn stream(pieces: Pieces, server_sent_events: bool) -> Self {
        let content_type = if server_sent_events { EVENT_STREAM } else { JSON };
        let body = Either::Right(StreamBody::new(pieces));
        let answer = Self::new(StatusCode::OK, Some(content_type), body);
        let answer = answer.with_rare(|rare| rare.lasts = true);
        answer.with(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"))
    }

    /// Returns whether the status is 200.
    pub(super) fn is_ok(&self) -> bool {
        self.status == StatusCode::OK
    }

    /// Replaces the answer by one with status 304 about the same state.
    pub(super) fn not_modified(self) -> Self {
        Self { status: StatusCode::NOT_MODIFIED, read_at: self.read_at, ..Self::empty() }
    }

    /// Returns whether the answer is a stream that may wait long between its pieces.
    pub(in crate::api) fn lasts(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.lasts)
    }

    /// Adds the number of the event in the answer, or up to which a watch has read.
    pub fn with_event(self, event: Option<EventNumber>) -> Self {
        Self { event, ..self }
    }

    /// Replaces the reported index. A watch continues after it.
    pub fn with_index(self, index: Index) -> Self {
        self.with_rare(|rare| rare.index = Some(index))
    }

    /// Records that the answer was read from `state`.
    pub fn read_from(self, state: &Published) -> Self {
        self.read_at(state.state.position(), state.applied)
    }

    /// Records the position and entry of the state from which the answer was read.
    pub fn read_at(self, position: Position, applied: Option<LogId>) -> Self {
        Self { read_at: Some(DescribedState::new(position, applied.unwrap_or_default())), ..self }
    }

    /// Adds the `start=` of the next part of a listing.
    ///
    /// # Panics
    ///
    /// If it is not a valid header value.
    pub fn with_next(self, next: Option<&str>) -> Self {
        let next = next.map(|next| HeaderValue::try_from(next).expect("the value is encoded"));
        self.with_rare(|rare| rare.next = next)
    }

    /// Adds the fields of a read that had no effect, if there are any.
    pub(in crate::api) fn with_ignored(self, ignored: Option<HeaderValue>) -> Self {
        if ignored.is_some() { self.with_rare(|rare| rare.ignored = ignored) } else { self }
    }

    /// Marks the answer as that of an earlier request with the same idempotency key.
    pub(in crate::api) fn replayed(self) -> Self {
        self.with(X_ETCD_REPLAYED, HeaderValue::from_static("true"))
    }

    /// Adds a header. Only the last one added is kept.
    pub(in crate::api) fn with(self, name: HeaderName, value: HeaderValue) -> Self {
        self.with_rare(|rare| rare.extra = Some((name, value)))
    }

    /// Creates the answer to a CORS preflight request.
    pub(in crate::api) fn preflight() -> Self {
        Self::empty().with(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS)
    }

    /// Allows a page of another origin to read the answer.
    pub(in crate::api) fn allow_origin(self, origin: AllowedOrigin) -> Self {
        self.with_rare(|rare| rare.allowed_origin = Some(origin))
    }

    /// Closes the connection after the answer.
    pub fn closing(self) -> Self {
        self.with_rare(|rare| rare.closes_connection = true)
    }

    /// Builds the response, with headers that describe the state.
    pub fn into_response(self, node: &Node, cluster: &HeaderValue) -> Response<Body> {
        let state = self.described_state(node);
        self.into_response_at(state, cluster)
    }

    /// Builds the response that hyper writes to a connection next. The headers that describe the state
    /// may go to the connection as lines instead. `headers` is an empty map, which is reused.
    pub(in crate::api) fn into_response_on(
        self,
        connection: &ConnectionState,
        mut headers: HeaderMap,
        (node, cluster): (&Node, &HeaderValue),
    ) -> Response<Body> {
        let state_headers = self.state_headers(self.described_state(node), cluster);
        match lock(&connection.header_lines).begin_response() {
            Some(lines) => state_headers.write(lines),
            None => state_headers.insert_into(&mut headers),
        }
        if matches!(self.body, Either::Left(_)) {
            connection.note_answered();
        }
        self.into_response_with(headers)
    }

    /// Builds the response of a machine without a state, and omits the headers that describe it.
    pub(in crate::api) fn into_stateless_response(self) -> Response<Body> {
        let none = HeaderValue::from_static("");
        let mut response = self.into_response_of(Position::default(), LogId::default(), &none);
        for name in STATE_HEADERS {
            response.headers_mut().remove(name);
        }
        response
    }

    /// Builds the response, with headers for this position and entry.
    pub fn into_response_of(
        self,
        position: Position,
        applied: LogId,
        cluster: &HeaderValue,
    ) -> Response<Body> {
        self.into_response_at(DescribedState::new(position, applied), cluster)
    }

    fn into_response_at(self, state: DescribedState, cluster: &HeaderValue) -> Response<Body> {
        let mut headers = HeaderMap::new();
        self.state_headers(state, cluster).insert_into(&mut headers);
        self.into_response_with(headers)
    }

    /// Returns the state from which the answer was read, or else the current one.
    fn described_state(&self, node: &Node) -> DescribedState {
        self.read_at.unwrap_or_else(|| {
            let now = node.current();
            DescribedState::new(now.state.position(), now.applied.unwrap_or_default())
        })
    }

    fn state_headers<'c>(
        &self,
        mut state: DescribedState,
        cluster: &'c HeaderValue,
    ) -> StateHeaders<'c> {
        state.index = self.rare.as_ref().and_then(|rare| rare.index).unwrap_or(state.index);
        StateHeaders { content_type: self.content_type, state, cluster, event: self.event }
    }

    /// Builds the response, and adds the headers that only some answers have.
    fn into_response_with(self, mut headers: HeaderMap) -> Response<Body> {
        if let Some(rare) = self.rare {
            rare.insert_into(&mut headers);
        }
        let mut response = Response::new(self.body);
        *response.status_mut() = self.status;
        *response.headers_mut() = headers;
        response
    }

    /// Changes the parts that few answers have.
    fn with_rare(mut self, change: impl FnOnce(&mut RareHeaders)) -> Self {
        change(self.rare.get_or_insert_default());
        self
    }
}

impl RareHeaders {
    fn insert_into(self, headers: &mut HeaderMap) {
        if let Some(next) = self.next {
            headers.insert(X_ETCD_NEXT, next);
        }
        if let Some(ignored) = self.ignored {
            headers.insert(X_ETCD_IGNORED, ignored);
        }
        if let Some((name, value)) = self.extra {
            headers.insert(name, value);
        }
        if let Some(code) = self.error {
            headers.insert(X_ETCD_ERROR, code.into());
        }
        if let Some(allowed_origin) = self.allowed_origin {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, *allowed_origin);
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, FOR_REQUESTS);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, FOR_PAGES);
            headers.insert(header::VARY, HeaderValue::from_static("origin"));
        }
        if self.closes_connection {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Ends a line. Keys and field names in it may contain any text; control characters are escaped so
/// that it stays one line.
fn one_line(line: impl fmt::Display) -> String {
    format!("{}\n", Printable(line))
}
