//! What a connection shares with the handlers of its requests, in HTTP/1 and HTTP/2.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use etcd_base::memory::{Memory, Pool, Reservation};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::renewals::Renewals;

/// The state of a connection.
#[derive(Debug)]
pub(in crate::api) struct ConnectionState {
    pub(in crate::api) memory: Memory,
    begun: AtomicU64,
    ended: AtomicU64,
    aborted: Notify,
    is_aborted: AtomicBool,
    /// When the client has last read a piece of a response (`slow_readers`).
    pub(super) read_at: Mutex<Instant>,
    /// The number of bytes of request bodies that have arrived (`body_timeout`).
    pub(super) received: AtomicU64,
    /// Whether it speaks HTTP/2, and whether it has carried a gRPC call.
    pub(super) is_http2: AtomicBool,
    pub(in crate::api) has_calls: AtomicBool,
    /// Whether a client that closes its sending side counts as gone.
    pub(in crate::api) ends_at_half_close: AtomicBool,
    pub(in crate::api) renewals: Mutex<Renewals>,
}

/// Counts a request as in progress, until this is dropped.
#[derive(Debug)]
pub(in crate::api) struct InProgress(Arc<ConnectionState>);

impl ConnectionState {
    pub(in crate::api) fn new(memory: Memory) -> Arc<Self> {
        Arc::new(Self {
            memory,
            begun: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            aborted: Notify::new(),
            is_aborted: AtomicBool::new(false),
            read_at: Mutex::new(Instant::now()),
            received: AtomicU64::new(0),
            is_http2: AtomicBool::new(false),
            has_calls: AtomicBool::new(false),
            ends_at_half_close: AtomicBool::new(false),
            renewals: Mutex::default(),
        })
    }

    /// Waits until there is memory for a large response. It must be made and counted without waiting again.
    /// The reservation stands for it while it is made.
    pub(in crate::api) async fn until_room(&self, bytes: usize) -> Reservation {
        self.memory.reserve(Pool::Responses, bytes).await
    }

    pub(in crate::api) fn begin_request(self: &Arc<Self>) -> InProgress {
        self.begun.fetch_add(1, Ordering::Relaxed);
        InProgress(Arc::clone(self))
    }

    /// Returns the number of requests that have begun.
    pub(super) fn requests(&self) -> u64 {
        self.begun.load(Ordering::Relaxed)
    }

    /// Returns whether no request is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.ended.load(Ordering::Relaxed) == self.requests()
    }

    /// Ends an HTTP/1 connection, because a response cannot be completed. In HTTP/2, only its stream ends.
    pub(super) fn abort(&self) {
        self.is_aborted.store(true, Ordering::Relaxed);
        self.aborted.notify_one();
    }

    /// Waits until the connection is aborted.
    pub(super) async fn aborted(&self) {
        self.aborted.notified().await;
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}
