//! Answers that wait for their clients to read them.
//!
//! An HTTP/2 connection carries thousands of calls at once. If a client reads none of the answers, they stay
//! in memory. So larger answers share a limited amount of memory, and a connection whose client does not
//! read one for too long is aborted.

use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::connection_state::ConnectionState;
use crate::node::ReadPermit;
use crate::util::lock::lock;
use crate::util::memory;
use crate::util::task;

/// Smaller answers are not counted, since a call takes more memory than that anyway.
const SMALL_BYTES: usize = 4 << 10;

/// How long a piece of an answer may wait to be read.
const PIECE_LIMIT: Duration = Duration::from_secs(10);

/// How long a message of a stream may wait. A client may be busy with the last one.
const MESSAGE_LIMIT: Duration = Duration::from_mins(1);

/// How long an answer may take in all.
const LONGEST: Duration = Duration::from_mins(5);

/// How long an answer may wait for memory.
const MEMORY_LIMIT: Duration = Duration::from_secs(10);

/// The memory for unsent answers, in KiB: a sixteenth of all, and no more than clients that read need.
static MEMORY: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(all_kib()));

fn all_kib() -> usize {
    let kib = usize::try_from(memory::limit() / (16 << 10)).unwrap_or(usize::MAX);
    kib.clamp(64 << 10, 1 << 20)
}

/// A connection that can be aborted.
#[derive(Clone, Debug)]
pub(in crate::api) struct AbortableConnection {
    transport: Transport,
    /// When the client has last read a piece of any answer.
    read_at: Arc<Mutex<Instant>>,
}

#[derive(Clone, Debug)]
pub(in crate::api) enum Transport {
    Http1(Arc<ConnectionState>),
    Http2(Arc<Notify>),
}

impl AbortableConnection {
    pub(in crate::api) fn new(transport: Transport) -> Self {
        Self { transport, read_at: Arc::new(Mutex::new(Instant::now())) }
    }

    fn abort(&self) {
        match &self.transport {
            Transport::Http1(state) => state.abort(),
            Transport::Http2(aborted) => aborted.notify_one(),
        }
    }
}

/// An answer that was not sent yet. Its memory is free when this is dropped.
#[derive(Debug)]
pub(in crate::api) struct Unsent {
    connection: AbortableConnection,
    _sent: oneshot::Sender<()>,
}

/// There was no memory for an answer in time.
#[derive(Debug)]
pub(in crate::api) struct NoMemory;

impl Unsent {
    /// Waits for the memory of an answer, unless it is small. It also holds the permit of a large one.
    ///
    /// # Errors
    ///
    /// If there is none in time.
    pub(in crate::api) async fn reserve(
        bytes: usize,
        permit: Option<ReadPermit>,
        connection: &AbortableConnection,
    ) -> Result<Option<Self>, NoMemory> {
        let reserving = Self::reserve_for(bytes, permit, connection, PIECE_LIMIT);
        timeout(MEMORY_LIMIT, reserving).await.map_err(|_| NoMemory)
    }

    /// As [`Self::reserve`], for a message of a stream, which waits as long as necessary.
    pub(in crate::api) async fn reserve_message(
        bytes: usize,
        connection: &AbortableConnection,
    ) -> Option<Self> {
        Self::reserve_for(bytes, None, connection, MESSAGE_LIMIT).await
    }

    async fn reserve_for(
        bytes: usize,
        permit: Option<ReadPermit>,
        connection: &AbortableConnection,
        limit: Duration,
    ) -> Option<Self> {
        if bytes <= SMALL_BYTES && permit.is_none() {
            return None;
        }
        // One answer must not need the memory of all others.
        let kib = u32::try_from(bytes.div_ceil(1 << 10).min(all_kib() / 4)).unwrap_or(u32::MAX);
        let memory = MEMORY.acquire_many(kib).await.ok()?;
        let (sent, mut is_sent) = oneshot::channel();
        let (connection, begun) = (connection.clone(), Instant::now());
        let watched = connection.clone();
        task::spawn(async move {
            let _held = (memory, permit);
            let mut until = begun + limit;
            while timeout_at(until, &mut is_sent).await.is_err() {
                // Answers on one connection share its speed, so the others may come first.
                until = (*lock(&watched.read_at) + limit).min(begun + LONGEST);
                if until <= Instant::now() {
                    return watched.abort();
                }
            }
        });
        Some(Self { connection, _sent: sent })
    }

    /// Notes that a piece was read.
    pub(super) fn progress(&self) {
        *lock(&self.connection.read_at) = Instant::now();
    }
}
