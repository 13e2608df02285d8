//! What the socket and the request handler of an HTTP/1 connection share. hyper is between them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};

use tokio::sync::Notify;

use super::head::Refusal;
use super::header_lines::HeaderLines;
use super::same_origin::AllowedHost;

/// The state that the request guard shares with the request handler.
#[derive(Debug, Default)]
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
