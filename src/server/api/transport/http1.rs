//! One HTTP/1 connection: hyper serves its requests, and is dropped while a watch waits.
//!
//! ```text
//!             data arrives           its first request is a watch
//! ─▶ idle ──────────────────▶ hyper ──────────────────────────────▶ parked
//!      ▲                                                               │
//!      └──────────────────── the response is written ──────────────────┘
//! ```
//!
//! hyper keeps two buffers of 8 KiB for a connection, which is most of the memory of a watch. A
//! *parked* connection has only its socket and the response that it waits for (`parked`).
//!
//! hyper does not tell when it has written a response. So a watch that follows other requests stays with
//! hyper, and nothing else writes to the socket, but for the timeout of a connection that has long been quiet.
//!
//! HTTP/1.0, in which nginx 1.22 forwards requests, has no chunks: a streamed body ends with its connection. That
//! connection is reset unless hyper has written the whole body.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use etcd_base::tls::{HandshakeAddresses, PortKind, RefusalCause};
use etcd_machine::operations::Shutdown;
use futures_util::{FutureExt as _, StreamExt as _};
use http_body_util::{Either, StreamBody};
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Method, Request, Version};
use hyper_util::rt::TokioIo;
use tokio::sync::oneshot;

use super::connection_state::{ConnectionState, InProgress};
use super::error_code::ErrorCode;
use super::full_flag::FullFlag;
use super::monitor::{CloseReason, Monitor};
use super::parked::{Deferred, ParkedResponse, can_park};
use super::protocol_detection::{
    HANDSHAKE, HANDSHAKE_FAILURE, close_at_once, close_with, raw_error,
};
use super::request_guard::MAX_HEADER_BYTES;
use super::response::{Body, Response};
use super::socket::Socket;

/// The beginning of an HTTP/2 connection (RFC 9113, section 3.4). It decides with TLS too: some clients offer
/// HTTP/2 in the handshake, and speak only HTTP/1.
const HTTP2: &[u8] = b"PRI * HTTP/2.0";

/// How long an idle connection stays open when the machine closes. A client cannot tell whether a request
/// was executed if the connection closes just as it sends one. So that request is still answered, with
/// `Connection: close`.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

/// The result of a request handler.
pub(in crate::api) enum HandlerResult {
    /// A response, which may be streamed.
    Ready(hyper::Response<Body>),
    /// A response that may take long.
    Deferred(Deferred),
}

impl HandlerResult {
    /// Waits for the response.
    pub(in crate::api) async fn response(self) -> hyper::Response<Body> {
        match self {
            Self::Ready(response) => response,
            Self::Deferred(response) => response.await,
        }
    }
}

/// A connection.
pub(in crate::api) struct Http1 {
    pub(in crate::api) socket: Socket,
    pub(in crate::api) state: Arc<ConnectionState>,
    /// Set while other clients wait for the slot of this one.
    pub(in crate::api) full_flags: Vec<FullFlag>,
    /// Whether a client may speak HTTP/2 instead.
    pub(in crate::api) accepts_http2: bool,
}

/// How a connection ends.
enum End {
    /// Its responses are written.
    Served,
    /// Before the next request has arrived.
    Unused(CloseReason),
    /// A response is incomplete, or the client's certificate is no longer accepted.
    Reset,
    Tls,
    Http2,
}

impl Http1 {
    /// Serves the connection until it ends, the machine closes, it is `evicted` from its slot, or the
    /// credentials of the client have `expired`. Returns the socket at once if the client speaks HTTP/2.
    pub(in crate::api) async fn serve<F: Future<Output = HandlerResult>>(
        self,
        handler: impl Fn(Request<Incoming>) -> F,
        shutdown: Shutdown,
        evicted: impl Future<Output = ()>,
        expired: impl Future<Output = ()>,
    ) -> Option<Socket> {
        let closing = async {
            let closed = async {
                shutdown.clone().begun().await;
                // Boxed: every connection would have the memory of the timer.
                Box::pin(tokio::time::sleep(LAST_REQUEST_TIMEOUT)).await;
            };
            tokio::select! {
                biased;
                () = closed => CloseReason::Shutdown,
                () = evicted => CloseReason::Evicted,
            }
        };
        let end = tokio::select! {
            biased;
            end = self.serve_requests(&handler, &shutdown, closing) => end,
            () = self.state.aborted() => End::Reset,
            () = expired => End::Reset,
        };
        let is_cut = self.state.is_aborted() || self.socket.state().has_open_body();
        let last_bytes = match if is_cut { End::Reset } else { end } {
            End::Http2 => return Some(self.socket),
            End::Reset => {
                self.socket.state().reset_on_close();
                tracing::debug!("connection reset: incomplete response or expired certificate");
                return None;
            }
            End::Unused(CloseReason::Evicted) => {
                close_at_once(
                    self.socket,
                    &raw_error(ErrorCode::Overloaded, "too many connections"),
                );
                return None;
            }
            End::Unused(CloseReason::HeaderTimeout) => {
                raw_error(ErrorCode::RequestTimeout, "headers timed out")
            }
            End::Tls => HANDSHAKE_FAILURE.to_vec(),
            End::Served | End::Unused(_) => self.socket.state().take_withheld(),
        };
        if shutdown.has_begun() {
            close_at_once(self.socket, &last_bytes);
        } else {
            // Boxed, since all connections would reserve memory for it.
            Box::pin(close_with(self.socket, &last_bytes)).await;
        }
        None
    }

    async fn serve_requests<F: Future<Output = HandlerResult>>(
        &self,
        handler: &impl Fn(Request<Incoming>) -> F,
        shutdown: &Shutdown,
        closing: impl Future<Output = CloseReason>,
    ) -> End {
        let (socket, state) = (self.socket.clone(), Arc::clone(&self.state));
        let mut monitor = Monitor::new(socket, state, self.full_flags.clone());
        let mut closing = pin!(closing.fuse());
        let mut close_reason = poll_fn(|cx| match closing.as_mut().poll(cx) {
            Poll::Pending => monitor.poll(cx),
            reason @ Poll::Ready(_) => reason,
        });
        loop {
            tokio::select! {
                biased;
                end = poll_fn(|cx| self.poll_protocol(cx)) => if let Some(end) = end { return end },
                reason = &mut close_reason => return End::Unused(reason),
            }
            // Boxed, so that its memory is free while the connection is idle or parked.
            let mut parked =
                match Box::pin(self.run_hyper(handler, shutdown, &mut close_reason)).await {
                    Ok(parked) => parked,
                    Err(end) => return end,
                };
            self.socket.state().rewind();
            let mut socket = pin!(self.socket.clone());
            loop {
                tokio::select! {
                    biased;
                    written = poll_fn(|cx| {
                        parked.is_last |= shutdown.has_begun();
                        parked.poll_write(socket.as_mut(), cx)
                    }) => {
                        if written.is_err() || parked.is_last {
                            return End::Served;
                        }
                        break;
                    }
                    reason = &mut close_reason => match reason {
                        CloseReason::ClientGone => return End::Served,
                        _ => parked.is_last = true,
                    },
                }
            }
        }
    }

    /// Waits for the first bytes of a request. Returns how the connection ends if they are not for hyper.
    fn poll_protocol(&self, cx: &mut Context<'_>) -> Poll<Option<End>> {
        let mut socket = self.socket.state();
        while socket.unread.len() < HTTP2.len() && HTTP2.starts_with(&socket.unread) {
            if !ready!(socket.poll_read_ahead(cx)).unwrap_or(false) {
                return Poll::Ready(Some(End::Served));
            }
        }
        let is_new = self.state.requests() == 0;
        Poll::Ready(if is_new && socket.is_plain() && socket.unread[0] == HANDSHAKE {
            if let Some(stream) = socket.tcp() {
                let addresses = HandshakeAddresses::of(stream, PortKind::Clients);
                addresses.log_refusal(RefusalCause::TlsOnPlainPort);
            }
            Some(End::Tls)
        } else {
            (is_new && self.accepts_http2 && socket.unread.starts_with(HTTP2)).then_some(End::Http2)
        })
    }

    /// Lets hyper serve requests. Returns the response for which the connection is parked, or its end.
    async fn run_hyper<F: Future<Output = HandlerResult>>(
        &self,
        handler: &impl Fn(Request<Incoming>) -> F,
        shutdown: &Shutdown,
        close_reason: &mut (impl Future<Output = CloseReason> + Unpin),
    ) -> Result<ParkedResponse, End> {
        let (park, parked) = oneshot::channel();
        // Only the first request gets it.
        let park = Cell::new(Some(park));
        let service =
            service_fn(move |request| self.respond(handler, shutdown, request, park.take()));
        let mut served = pin!(
            Builder::new()
                .half_close(true)
                .max_header_size(MAX_HEADER_BYTES)
                .max_buf_size(MAX_HEADER_BYTES)
                .serve_connection(TokioIo::new(self.socket.clone()), service)
        );
        let (mut parked, earlier_requests) = (parked.fuse(), self.state.requests());
        let mut is_closing = false;
        loop {
            tokio::select! {
                biased;
                ended = served.as_mut() => {
                    match ended {
                        Ok(()) => self.socket.state().complete_body(),
                        Err(error) => tracing::debug!("connection closed: {error}"),
                    }
                    return Err(End::Served);
                }
                Ok((response, request)) = &mut parked => {
                    return Ok(ParkedResponse::new(response, request, is_closing));
                }
                reason = &mut *close_reason => {
                    let is_over =
                        matches!(reason, CloseReason::ClientGone | CloseReason::HeaderTimeout);
                    if is_over || self.state.requests() == earlier_requests {
                        return Err(End::Unused(reason));
                    }
                    is_closing = true;
                    served.as_mut().graceful_shutdown();
                }
            }
        }
    }

    /// Checks a request, and passes it to the handler. A deferred response goes to `park` if possible.
    fn respond<'a, F: Future<Output = HandlerResult>, H: Fn(Request<Incoming>) -> F>(
        &'a self,
        handler: &'a H,
        shutdown: &'a Shutdown,
        request: Request<Incoming>,
        park: Option<oneshot::Sender<(Deferred, InProgress)>>,
    ) -> impl Future<Output = Result<hyper::Response<Body>, Infallible>> + use<'a, F, H> {
        let in_progress = self.state.begin_request();
        let (checked, is_last) = {
            let guard = &mut self.socket.state().guard;
            (guard.check(&request), guard.is_last)
        };
        let park = park.filter(|_| !is_last && can_park(&request));
        let lacks_chunks =
            request.version() == Version::HTTP_10 && request.method() != Method::HEAD;
        async move {
            let result = match checked {
                Ok(()) => handler(request).await,
                Err(text) => HandlerResult::Ready(
                    Response::error(ErrorCode::InvalidRequest, text).into_http_of(None),
                ),
            };
            let mut response = match (result, park) {
                (HandlerResult::Deferred(response), Some(park)) => {
                    // The receiver drops this future.
                    let _is_parked = park.send((response, in_progress)).is_ok();
                    return pending().await;
                }
                (result, _) => result.response().await,
            };
            if is_last || shutdown.has_begun() {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            if lacks_chunks && !has_length(&response) {
                self.socket.state().open_body();
            }
            Ok(response.map(|body| until_end(body, in_progress)))
        }
    }
}

/// Returns whether the length of a body is known before it is sent.
fn has_length(response: &hyper::Response<Body>) -> bool {
    matches!(response.body(), Either::Left(_))
        || response.headers().contains_key(header::CONTENT_LENGTH)
}

/// Counts a request as in progress until the end of its body, if that is streamed.
fn until_end(body: Body, request: InProgress) -> Body {
    let Either::Right(pieces) = body else { return body };
    Either::Right(StreamBody::new(Box::pin(pieces.inspect(move |_| {
        let _held = &request;
    }))))
}
