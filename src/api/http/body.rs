//! Reads request bodies, within limits on their size and on their total memory.
//!
//! The bodies of all clients together use at most a quarter of the memory. When it is used up, a
//! request waits, and its data stays in the buffers of its connection.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::api_request::ApiRequest;
use super::body_timeout::{BodyTimeout, TimedOut};
use super::error_code::ErrorCode;
use super::problem::Problem;
use crate::node::Unavailable;
use crate::util::memory;

/// The maximum size of a body.
const BODY_BYTES: usize = 1 << 20;

/// How long a client may keep the server waiting for a body, and how long a body may wait for
/// memory. The longest body earns as much time again while it is received: in all, it has twice as
/// long.
const LIMIT: Duration = Duration::from_secs(5);

/// How much of a body that is too large is read and discarded, so that the client reads the answer
/// before the connection closes.
const DISCARD_BYTES: usize = 64 << 20;

/// How long the client may keep the server waiting for it.
const DISCARD_LIMIT: Duration = Duration::from_secs(3);

/// How much of a body that an answer does not need is skipped. That costs less than a new connection.
const SKIP_BYTES: u64 = 64 << 10;

/// How long the answer waits for it.
const SKIP_LIMIT: Duration = Duration::from_secs(1);

/// Bodies up to this size are not counted, since a connection uses more memory than that anyway.
pub(super) const SMALL_BYTES: u64 = 4 << 10;

/// The available memory for bodies, in KiB. All ports share it.
static MEMORY: LazyLock<Semaphore> = LazyLock::new(|| {
    let kib = usize::try_from(memory::limit() / (4 << 10)).unwrap_or(usize::MAX);
    Semaphore::new(kib.clamp(MIN_KIB as usize, Semaphore::MAX_PERMITS))
});

/// The minimum for all bodies: a few of the largest.
const MIN_KIB: u32 = 8 << 10;

/// Memory that is reserved for a body until the request is answered.
pub(super) type BodyMemory = SemaphorePermit<'static>;

/// Reads the body of a request, and reserves memory for it.
pub(super) async fn read(
    request: &mut ApiRequest,
) -> Result<(Vec<u8>, Option<BodyMemory>), Problem> {
    match request.small_body.take() {
        Some(body) => Ok((body, None)),
        None if request.body().is_end_stream() => Ok((Vec::new(), None)),
        // Boxed, since most bodies arrive with their head.
        None => Box::pin(receive(request)).await,
    }
}

/// Reads a body from hyper.
async fn receive(request: &mut ApiRequest) -> Result<(Vec<u8>, Option<BodyMemory>), Problem> {
    let expects_continue = request.rare_headers().get(&header::EXPECT).is_some();
    let body = request.body_mut();
    if body.size_hint().lower() > BODY_BYTES as u64 {
        // A client that expects `100 Continue` has not sent the body yet.
        if !expects_continue {
            Box::pin(discard(body)).await;
        }
        return Err(too_large());
    }
    let most = body.size_hint().upper().unwrap_or(u64::MAX).min(BODY_BYTES as u64);
    let reserved = if most > SMALL_BYTES { Some(reserve(most).await?) } else { None };
    let Some(bytes) = read_body(body).await? else {
        drop(reserved);
        Box::pin(discard(body)).await;
        return Err(too_large());
    };
    Ok((bytes, reserved))
}

/// Reads the message of a gRPC call, whose length is not announced. Returns `None` if it is too large,
/// the client does not send it in time, or there is no memory for it.
pub(in crate::api) async fn read_message(
    body: &mut Incoming,
    most: usize,
) -> Option<(Vec<u8>, Option<BodyMemory>)> {
    let (mut bytes, mut reserved, mut limit) = (Vec::new(), None, BodyTimeout::new(LIMIT));
    while let Some(data) = limit.wait(next_data(body)).await.ok()?.ok()? {
        if bytes.len() + data.len() > most {
            return None;
        }
        bytes.extend_from_slice(&data);
        if body.is_end_stream() {
            break;
        }
        if reserved.is_none() && bytes.len() as u64 > SMALL_BYTES {
            reserved = Some(reserve(most as u64).await.ok()?);
        }
        limit.extend(data.len(), most);
    }
    Some((bytes, reserved))
}

/// Skips the unread rest of a body if it is small, and returns whether the body has ended. If not, hyper
/// closes the connection, and the answer has to say so: a client would send its next write on that
/// connection, and not learn the outcome.
pub(in crate::api) async fn skip_rest(request: &mut ApiRequest) -> bool {
    let is_small = request.body().size_hint().upper().is_some_and(|rest| rest <= SKIP_BYTES);
    if is_small && !request.headers().contains_key(header::EXPECT) {
        let _in_time = tokio::time::timeout(SKIP_LIMIT, discard(request.body_mut())).await;
    }
    request.body().is_end_stream()
}

fn too_large() -> Problem {
    let text = "Body Too Large: The Limit Is 1 MiB";
    Problem::new(ErrorCode::TooLarge, text).closing()
}

/// Waits for memory for a body.
///
/// # Panics
///
/// If `bytes` exceeds the maximum size of a body.
async fn reserve(bytes: u64) -> Result<BodyMemory, Unavailable> {
    let kib = u32::try_from(bytes.div_ceil(1 << 10)).ok().filter(|kib| *kib <= MIN_KIB);
    let kib = kib.unwrap_or_else(|| panic!("a body of {bytes} bytes"));
    let reserved = tokio::time::timeout(LIMIT, MEMORY.acquire_many(kib)).await;
    let reserved = reserved.map_err(|_| Unavailable::Overloaded)?;
    Ok(reserved.expect("the semaphore is never closed"))
}

/// Reads a body. Returns `None` if it is too large.
async fn read_body(body: &mut Incoming) -> Result<Option<Vec<u8>>, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut bytes = Vec::with_capacity(announced.min(BODY_BYTES));
    let mut limit = BodyTimeout::new(LIMIT);
    let slow = |TimedOut| Problem::new(ErrorCode::RequestTimeout, "Body Timed Out").closing();
    while let Some(data) = limit.wait(next_data(body)).await.map_err(slow)?? {
        if bytes.len() + data.len() > BODY_BYTES {
            return Ok(None);
        }
        bytes.extend_from_slice(&data);
        if body.is_end_stream() {
            // `Content-Length` shows that this was the last part. Asking for more would cost another
            // wake-up.
            break;
        }
        limit.extend(data.len(), BODY_BYTES);
    }
    Ok(Some(bytes))
}

/// Discards the rest of a body, so that the client reads the answer.
async fn discard(body: &mut Incoming) {
    let (mut length, mut limit) = (0, BodyTimeout::new(DISCARD_LIMIT));
    // A timeout does not change the answer.
    while let Ok(Ok(Some(data))) = limit.wait(next_data(body)).await {
        length += data.len();
        if length > DISCARD_BYTES {
            break;
        }
    }
}

async fn next_data(body: &mut Incoming) -> Result<Option<Bytes>, Problem> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame.map_err(|_| Problem::invalid("Body Incomplete"))?.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}
