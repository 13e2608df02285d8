//! Reads request bodies, within limits on their size, their time and their total memory.
//!
//! When the memory for bodies is used up, a request waits, and its data stays in the buffers of its
//! connection.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use etcd_base::memory::Pool;
use etcd_base::memory::Reservation;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::{Request, header};
use tokio::time::timeout;

use super::body_timeout::{BodyTimeout, TimedOut};
use super::connection_state::ConnectionState;
use super::http2::CALL_WINDOW;

/// How long a connection may be silent while a body is incomplete, or waits for memory.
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

/// A body over this size counts three times: it stays in memory decoded, as a command, and as a message.
const COPIED_BYTES: usize = 4 << 20;

/// A body, and the memory that is reserved for it.
pub(in crate::api) type ReadBody = (Vec<u8>, Option<Reservation>);

/// Why a body was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyError {
    /// It exceeds its limit.
    TooLarge,
    /// The client did not send it in time.
    TimedOut,
    /// The connection broke.
    Incomplete,
    /// There was no memory for it in time.
    NoMemory,
}

/// Reads a body of at most `max` bytes. Once it is no longer small, memory is reserved for its length. That
/// is announced by a header, or by its first bytes (`length_of`). An unknown length counts as
/// [`COPIED_BYTES`] until the body exceeds that, and then as `max`.
pub(in crate::api) async fn read(
    body: &mut Incoming,
    max: usize,
    length_of: fn(&[u8]) -> Option<usize>,
    connection: &ConnectionState,
) -> Result<ReadBody, BodyError> {
    let mut announced =
        body.size_hint().exact().map(|it| usize::try_from(it).unwrap_or(usize::MAX));
    let (mut bytes, mut reserved, mut is_large) = (Vec::new(), None, false);
    let mut time = BodyTimeout::new(TIMEOUT, connection);
    loop {
        announced = announced.or_else(|| length_of(&bytes));
        let (length, limit) = (announced.unwrap_or(0).max(bytes.len()), announced.unwrap_or(max));
        if length > max || bytes.len() > limit.max(SMALL_BYTES) {
            return Err(BodyError::TooLarge);
        }
        if reserved.is_none() && length > SMALL_BYTES {
            reserved = reserve(announced.unwrap_or(max.min(COPIED_BYTES)), connection).await?;
        }
        if announced.is_none() && length > COPIED_BYTES && !std::mem::replace(&mut is_large, true) {
            reserved = Box::pin(reserve_instead(reserved, length, max, connection)).await?;
        }
        if body.is_end_stream() {
            break;
        }
        let data = time.wait(next_data(body)).await.map_err(|TimedOut| BodyError::TimedOut)?;
        let Some(data) = data? else { break };
        time.count(data.len());
        bytes.reserve_exact(length - bytes.len());
        bytes.extend_from_slice(&data);
    }
    Ok((bytes, reserved))
}

/// Reserves the memory for a body, unless it is small.
pub(super) async fn reserve(
    bytes: usize,
    connection: &ConnectionState,
) -> Result<Option<Reservation>, BodyError> {
    if bytes <= SMALL_BYTES {
        return Ok(None);
    }
    let _buffered = if connection.is_http2.load(Ordering::Relaxed) {
        let buffered =
            connection.memory.try_reserve(Pool::WaitingRequests, bytes.min(CALL_WINDOW as usize));
        Some(buffered.ok_or(BodyError::NoMemory)?)
    } else {
        None
    };
    let bytes = if bytes > COPIED_BYTES { 3 * bytes } else { bytes };
    let mut time = BodyTimeout::new(TIMEOUT, connection);
    // Boxed, since most bodies are small.
    let reserved = Box::pin(time.wait(connection.memory.reserve(Pool::Requests, bytes))).await;
    reserved.map(Some).map_err(|TimedOut| BodyError::NoMemory)
}

/// Replaces the reservation of `held` bytes by a larger one. A large body counts as waiting meanwhile: otherwise two
/// of them would wait for each other's memory.
pub(super) async fn reserve_instead(
    mut earlier: Option<Reservation>,
    held: usize,
    bytes: usize,
    connection: &ConnectionState,
) -> Result<Option<Reservation>, BodyError> {
    if held > COPIED_BYTES {
        let waiting = connection.memory.try_reserve(Pool::WaitingRequests, held);
        drop(earlier.replace(waiting.ok_or(BodyError::NoMemory)?));
    }
    reserve(bytes, connection).await
}

/// As [`read`], for HTTP/1, whose clients read no response before they have sent the whole body.
pub(in crate::api) async fn read_or_discard(
    request: &mut Request<Incoming>,
    max: usize,
    connection: &ConnectionState,
) -> Result<ReadBody, BodyError> {
    let read = read(request.body_mut(), max, |_| None, connection).await;
    if matches!(read, Err(BodyError::TooLarge)) {
        // A client that expects `100 Continue` has not sent a body whose length is too large.
        let has_length = request.body().size_hint().exact().is_some();
        if !(has_length && request.headers().contains_key(header::EXPECT)) {
            Box::pin(discard(request.body_mut(), connection)).await;
        }
    }
    read
}

/// Skips the unread rest of a body if it is small, and returns whether the body has ended. If not, hyper
/// closes the connection, and the response has to say so: a client would send its next write on that
/// connection, and not learn the outcome.
pub(in crate::api) async fn skip_rest(
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> bool {
    let is_small = request.body().size_hint().upper().is_some_and(|rest| rest <= SKIP_BYTES);
    if is_small && !request.headers().contains_key(header::EXPECT) {
        let _in_time = timeout(SKIP_TIMEOUT, discard(request.body_mut(), connection)).await;
    }
    request.body().is_end_stream()
}

/// Discards the rest of a body. A timeout does not change the response.
async fn discard(body: &mut Incoming, connection: &ConnectionState) {
    let (mut length, mut time) = (0, BodyTimeout::new(DISCARD_TIMEOUT, connection));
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

#[cfg(test)]
mod tests {
    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;

    /// h2 buffers the window of each request that waits. The smallest plan has 64 MiB for bodies at most.
    #[tokio::test(start_paused = true)]
    async fn few_requests_of_http2_wait_for_memory() {
        timeout::begin();
        let (connection, begun) = (ConnectionState::new(Memory::of(0)), Instant::now());
        connection.is_http2.store(true, Ordering::Relaxed);
        let request = async |_| (reserve(1 << 20, &connection).await, begun.elapsed());
        let results = join_all((0..77).map(request)).await;
        let results: Vec<_> =
            results.iter().map(|(result, took)| (result.is_ok(), *took)).collect();
        assert_eq!(results[..64], [(true, Duration::ZERO); 64]);
        assert_eq!(results[64..76], [(false, TIMEOUT); 12]);
        assert_eq!(results[76], (false, Duration::ZERO));
    }
}
