//! What the socket and the request handler of an HTTP/1 connection share. hyper is between them.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use tokio::sync::Notify;

use super::handler_allocation::Deferred;
use super::head::Refusal;
use super::header_lines::HeaderLines;
use super::same_origin::AllowedHost;
use crate::util::lock::lock;

/// The state that the request guard shares with the request handler.
#[derive(Default)]
pub(in crate::api) struct ConnectionState {
    refusal: OnceLock<Refusal>,
    has_request: AtomicBool,
    /// Whether hyper has the whole response to the last request.
    is_answered: AtomicBool,
    /// Notified when a response is aborted.
    aborted: Notify,
    is_aborted: AtomicBool,
    /// Whether a client that closes its sending side counts as gone.
    pub(in crate::api) ends_at_half_close: AtomicBool,
    /// The `Host` of the first request that was allowed.
    pub(in crate::api) allowed_host: AllowedHost,
    /// The header lines that the guard inserts into the next response.
    pub(super) header_lines: Mutex<HeaderLines>,
    /// The body of the last request, if it went past hyper.
    body: Handover<Vec<u8>>,
    /// The response for which the connection is to be parked (`http1`).
    parked: Handover<Deferred>,
    is_parking_forbidden: AtomicBool,
}

/// A value that one side leaves for the other. Looking for it takes no lock.
struct Handover<T> {
    value: Mutex<Option<T>>,
    is_there: AtomicBool,
}

impl<T> Handover<T> {
    fn put(&self, value: T) {
        *lock(&self.value) = Some(value);
        self.is_there.store(true, Ordering::Relaxed);
    }

    /// Both sides run in the task of the connection.
    fn take(&self) -> Option<T> {
        if !self.is_there.load(Ordering::Relaxed) {
            return None;
        }
        self.is_there.store(false, Ordering::Relaxed);
        lock(&self.value).take()
    }
}

impl<T> Default for Handover<T> {
    fn default() -> Self {
        Self { value: Mutex::default(), is_there: AtomicBool::default() }
    }
}

impl fmt::Debug for ConnectionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionState").finish_non_exhaustive()
    }
}

impl ConnectionState {
    /// Records that a request has reached the handler. Returns the reason if it stands in for an
    /// invalid one.
    pub(in crate::api) fn begin_request(&self) -> Option<Refusal> {
        self.has_request.store(true, Ordering::Relaxed);
        self.is_answered.store(false, Ordering::Relaxed);
        self.refusal.get().copied()
    }

    /// Records that the guard has accepted the head of another request.
    pub(super) fn expect_request(&self) {
        self.has_request.store(false, Ordering::Relaxed);
    }

    /// Records why the next request stands in for an invalid one. Nothing is checked after this, so
    /// there is only one reason.
    pub(super) fn refuse(&self, refusal: Refusal) {
        let _is_first = self.refusal.set(refusal);
    }

    /// Leaves the body of the next request for its handler.
    pub(super) fn put_body(&self, body: Vec<u8>) {
        self.body.put(body);
    }

    /// Takes the body of the request that hyper has just read, if it went past hyper.
    pub(super) fn take_body(&self) -> Option<Vec<u8>> {
        self.body.take()
    }

    /// Returns whether the connection can be parked now: it stays open, and hyper has nothing left to
    /// write.
    pub(in crate::api) fn may_park(&self) -> bool {
        !self.is_parking_forbidden.load(Ordering::Relaxed) && lock(&self.header_lines).is_flushed()
    }

    /// Forbids parking, because the connection closes after its current response.
    pub(in crate::api) fn forbid_parking(&self) {
        self.is_parking_forbidden.store(true, Ordering::Relaxed);
    }

    /// Has the connection parked for a response. hyper and the handler are dropped as soon as they wait.
    pub(in crate::api) fn park(&self, response: Deferred) {
        self.parked.put(response);
    }

    /// Takes the response for which the connection is to be parked.
    pub(super) fn take_parked(&self) -> Option<Deferred> {
        self.parked.take()
    }

    /// Records that hyper gets the whole response at once.
    pub(super) fn note_answered(&self) {
        self.is_answered.store(true, Ordering::Relaxed);
    }

    /// Returns whether hyper has the whole response to the last request.
    pub(super) fn is_answered(&self) -> bool {
        self.is_answered.load(Ordering::Relaxed)
    }

    /// Aborts the response: the connection is reset.
    pub(in crate::api) fn abort(&self) {
        self.is_aborted.store(true, Ordering::Relaxed);
        self.aborted.notify_one();
    }

    /// Waits until a response is aborted.
    pub(in crate::api) async fn aborted(&self) {
        self.aborted.notified().await;
    }

    /// Returns whether a response was aborted.
    pub(in crate::api) fn is_aborted(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed)
    }

    /// Returns whether the last accepted request has reached the handler.
    pub(in crate::api) fn has_request(&self) -> bool {
        self.has_request.load(Ordering::Relaxed)
    }
}
