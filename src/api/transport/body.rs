//! Reads request bodies, within limits on their size, their time and their total memory.
//!
//! When the memory for bodies is used up, a request waits, and its data stays in the buffers of its
//! connection.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::{Request, header};
use tokio::time::timeout;

use super::body_timeout::{BodyTimeout, TimedOut};
use super::connection_state::ConnectionState;
use super::memory_budget::Reserved;

/// How long a client may keep the server waiting for a body, and how long a body may wait for
/// memory. The first grows with the bytes received, up to twice its base.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How much of a body that is too large is read and discarded, so that the client reads the response
/// before the connection closes.
const DISCARD_BYTES: usize = 64 << 20;

/// How long the client may keep the server waiting for it.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(3);

/// How much of a body that a response does not need is skipped. That costs less than a new connection.
const SKIP_BYTES: u64 = 64 << 10;

/// How long the response waits for it.
const SKIP_TIMEOUT: Duration = Duration::from_secs(1);

/// Bodies up to this size are not counted, since a connection uses more memory than that anyway.
const SMALL_BYTES: usize = 4 << 10;

/// A body, and the memory that is reserved for it.
pub(in crate::api) type ReadBody = (Vec<u8>, Option<Reserved>);

/// Why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyError {
    /// It exceeds its limit.
    TooLarge,
    /// The client did not send it in time.
    TimedOut,
    /// The connection broke.
    Incomplete,
    /// There was no memory for it in time.
    NoMemory,
}

/// Reads a body of at most `max` bytes. Memory is reserved for its announced length, or else for `max`
/// once it is no longer small.
pub(in crate::api) async fn read(
    body: &mut Incoming,
    max: usize,
    connection: &ConnectionState,
) -> Result<ReadBody, BodyError> {
    let announced = body.size_hint().exact().map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    if announced.is_some_and(|announced| announced > max) {
        return Err(BodyError::TooLarge);
    }
    let (mut bytes, mut reserved, mut time) = (Vec::new(), None, BodyTimeout::new(TIMEOUT));
    while !body.is_end_stream() {
        if reserved.is_none() && announced.unwrap_or(bytes.len()) > SMALL_BYTES {
            let memory = connection.memory.requests.reserve(announced.unwrap_or(max));
            // Boxed, since most bodies are small.
            let memory = Box::pin(timeout(TIMEOUT, memory)).await;
            reserved = Some(memory.map_err(|_| BodyError::NoMemory)?);
        }
        let data = time.wait(next_data(body)).await.map_err(|TimedOut| BodyError::TimedOut)?;
        let Some(data) = data? else { break };
        if bytes.len() + data.len() > max {
            return Err(BodyError::TooLarge);
        }
        bytes.reserve_exact(announced.unwrap_or(0).saturating_sub(bytes.len()));
        bytes.extend_from_slice(&data);
        time.extend(data.len(), max);
    }
    Ok((bytes, reserved))
}

/// As [`read`], for HTTP/1, whose clients read no response before they have sent the whole body.
pub(in crate::api) async fn read_or_discard(
    request: &mut Request<Incoming>,
    max: usize,
    connection: &ConnectionState,
) -> Result<ReadBody, BodyError> {
    let read = read(request.body_mut(), max, connection).await;
    if matches!(read, Err(BodyError::TooLarge)) {
        // A client that expects `100 Continue` has not sent a body whose length is too large.
        let has_length = request.body().size_hint().exact().is_some();
        if !(has_length && request.headers().contains_key(header::EXPECT)) {
            Box::pin(discard(request.body_mut())).await;
        }
    }
    read
}

/// Skips the unread rest of a body if it is small, and returns whether the body has ended. If not, hyper
/// closes the connection, and the response has to say so: a client would send its next write on that
/// connection, and not learn the outcome.
pub(in crate::api) async fn skip_rest(request: &mut Request<Incoming>) -> bool {
    let is_small = request.body().size_hint().upper().is_some_and(|rest| rest <= SKIP_BYTES);
    if is_small && !request.headers().contains_key(header::EXPECT) {
        let _in_time = timeout(SKIP_TIMEOUT, discard(request.body_mut())).await;
    }
    request.body().is_end_stream()
}

/// Discards the rest of a body. A timeout does not change the response.
async fn discard(body: &mut Incoming) {
    let (mut length, mut time) = (0, BodyTimeout::new(DISCARD_TIMEOUT));
    while length <= DISCARD_BYTES
        && let Ok(Ok(Some(data))) = time.wait(next_data(body)).await
    {
        length += data.len();
    }
}

async fn next_data(body: &mut Incoming) -> Result<Option<Bytes>, BodyError> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(|_| BodyError::Incomplete)?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}
