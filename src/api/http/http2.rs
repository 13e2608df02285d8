//! One HTTP/2 connection, which carries gRPC calls.
//!
//! Its limits are those of a client that multiplexes everything: a single connection can have
//! thousands of watches, and cancels calls all the time.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::HttpService;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::Notify;

use super::connection::prepare;
use super::grpc::GrpcBody;
use super::head::HEAD_BYTES;
use super::http2_stream::Http2Stream;
use crate::node::Shutdown;

/// The maximum number of concurrent calls on one connection.
const MAX_CALLS: u32 = 10_000;

/// The maximum number of calls that a client has cancelled and this machine has not seen yet. The
/// default of 20 ends the connections of ordinary clients.
const MAX_CANCELLED: usize = 1000;

/// The maximum number of streams that this machine resets on one connection. The default of 1024 would
/// end each connection that lasts.
const MAX_RESET: usize = 1_000_000;

/// How many bytes of one call may wait to be read.
const CALL_WINDOW: u32 = 64 << 10;

/// The same for a connection. h2 closes it if more than one small frame for each 512 of these bytes
/// waits, so it must allow for a call whose window is full of extensions of leases, of 8 bytes each.
const CONNECTION_WINDOW: u32 = CALL_WINDOW / 8 * 512;

/// The interval of pings, which detect a client that has disappeared.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// Serves a connection until it ends, the machine closes, it is `idle`, `expired` completes, or
/// `aborted` is notified.
pub(in crate::api) async fn serve_http2<S>(
    stream: Http2Stream,
    service: S,
    mut shutdown: Shutdown,
    idle: impl Future<Output = ()>,
    expired: impl Future<Output = ()>,
    aborted: Arc<Notify>,
) where
    S: HttpService<Incoming, ResBody = GrpcBody> + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    if let Err(error) = prepare(stream.tcp()) {
        return tracing::debug!("connection lost: {error}");
    }
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(CALL_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(MAX_CALLS)
        .max_pending_accept_reset_streams(MAX_CANCELLED)
        .max_local_error_reset_streams(MAX_RESET)
        .max_header_list_size(u32::try_from(HEAD_BYTES).unwrap_or(u32::MAX))
        .keep_alive_interval(PING_INTERVAL);
    let mut served = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = served.as_mut() => ended,
        () = shutdown.begun() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
        () = idle => {
            served.as_mut().graceful_shutdown();
            served.await
        }
        () = expired => return tracing::debug!("closing connection: the client's certificate is no longer accepted"),
        () = aborted.notified() => return tracing::debug!("closing connection: the client does not read its answers"),
    };
    if let Err(error) = ended {
        tracing::debug!("connection closed: {error}");
    }
}
