//! An HTTP/1 connection: hyper serves its requests, and is dropped while a watch waits.
//!
//! ```text
//!             data arrives               a watch begins
//! ─▶ idle ──────────────────▶ hyper ─────────────────────▶ parked
//!      ▲                                                      │
//!      └──────────────────── its response is written ─────────┘
//! ```
//!
//! hyper keeps two buffers of 8 KiB for a connection, which is most of the memory of a watch. A
//! *parked* connection has only its socket and the response that it waits for (`parked`).
//!
//! hyper holds no data when it is dropped: the guard gives it one request at a time, and a connection is
//! only parked when the body is read and all earlier responses are written.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::{Builder, Connection, Parts};
use hyper::service::HttpService;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncWrite as _;

use super::connection_state::ConnectionState;
use super::head::HEAD_BYTES;
use super::parked::ParkedResponse;
use super::request_guard::RequestGuard;

/// A handler of requests that hyper accepts.
pub(in crate::api) trait Handler:
    HttpService<
        Incoming,
        Error: Into<Box<dyn Error + Send + Sync>>,
        ResBody: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
    > + Unpin
{
}

impl<S> Handler for S where
    S: HttpService<
            Incoming,
            Error: Into<Box<dyn Error + Send + Sync>>,
            ResBody: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
        > + Unpin
{
}

/// A connection. As a future, it completes when the connection ends.
pub(super) struct Http1<S: Handler> {
    /// Absent only while it is replaced.
    stage: Option<Stage<S>>,
    state: Arc<ConnectionState>,
}

enum Stage<S: Handler> {
    Idle(RequestGuard, S),
    Hyper(Box<Connection<TokioIo<RequestGuard>, S>>),
    Parked(RequestGuard, S, ParkedResponse),
}

impl<S: Handler> Http1<S> {
    pub(super) fn new(guard: RequestGuard, handler: S) -> Self {
        Self { state: guard.state(), stage: Some(Stage::Idle(guard, handler)) }
    }

    /// Ends the connection after the current response, or at once if there is none.
    pub(super) fn close_after_response(&mut self) {
        if matches!(self.stage, Some(Stage::Idle(..))) {
            // It closes the socket in the same way as that of any other idle connection.
            self.enter_hyper();
        }
        self.state.forbid_parking();
        match &mut self.stage {
            Some(Stage::Hyper(served)) => Pin::new(&mut **served).graceful_shutdown(),
            Some(Stage::Parked(_, _, response)) => response.is_last = true,
            Some(Stage::Idle(..)) | None => {}
        }
    }

    /// Stops serving, and returns the connection.
    pub(super) fn into_guard(mut self) -> RequestGuard {
        self.take_parts().0
    }

    fn take_parts(&mut self) -> (RequestGuard, S) {
        match self.stage.take().expect("a stage is replaced at once") {
            Stage::Idle(guard, handler) | Stage::Parked(guard, handler, _) => (guard, handler),
            Stage::Hyper(served) => {
                let Parts { io, service, .. } = served.into_parts();
                (io.into_inner(), service)
            }
        }
    }

    #[cold]
    fn enter_hyper(&mut self) {
        let (guard, handler) = self.take_parts();
        let mut builder = Builder::new();
        builder.half_close(true).max_buf_size(HEAD_BYTES);
        let served = builder.serve_connection(TokioIo::new(guard), handler);
        self.stage = Some(Stage::Hyper(Box::new(served)));
    }

    /// Parks the connection for a response, or makes it idle if there is none.
    #[cold]
    fn wait_outside_hyper(&mut self, response: Option<ParkedResponse>) {
        let (guard, handler) = self.take_parts();
        self.stage = Some(match response {
            Some(response) => Stage::Parked(guard, handler, response),
            None => Stage::Idle(guard, handler),
        });
    }
}

impl<S: Handler> Future for Http1<S> {
    type Output = io::Result<()>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            match this.stage.as_mut().expect("a stage is replaced at once") {
                Stage::Idle(guard, _) => {
                    ready!(guard.poll_data(cx));
                    this.enter_hyper();
                }
                Stage::Hyper(served) => {
                    let polled = Pin::new(&mut **served).poll(cx).map_err(io::Error::other);
                    // Also taken if hyper has ended: it refers to the state, and would never be freed.
                    match this.state.take_parked().filter(|_| polled.is_pending()) {
                        Some(response) => {
                            this.wait_outside_hyper(Some(ParkedResponse::new(response)));
                        }
                        None => return polled,
                    }
                }
                Stage::Parked(guard, _, response) => {
                    ready!(response.poll_write(Pin::new(&mut *guard), cx))?;
                    if response.is_last {
                        return Pin::new(guard).poll_shutdown(cx);
                    }
                    this.wait_outside_hyper(None);
                }
            }
        }
    }
}
