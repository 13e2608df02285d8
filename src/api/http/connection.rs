//! One HTTP connection, which is served until it ends or is evicted.
//!
//! `clients` and `peer_port` decide which connections are accepted; `request_guard` checks requests
//! before hyper parses them.

use std::future::Future;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWrite as _;
use tokio::net::TcpStream;

use super::head::HEAD_BYTES;
use super::http1::{Handler, Http1};
use super::http2_stream::Http2Stream;
use super::linger::linger;
use super::request_guard::RequestGuard;
use crate::node::Shutdown;
use crate::util::when_woken::WhenWoken;

/// TCP keepalive: the idle time before the first probe, the interval, and the number of probes. It
/// also detects a client that has closed its sending side and then disappeared: its system forgets
/// the connection after a minute, and then resets it.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(30), Duration::from_secs(15), 4);

/// The response to a connection that is evicted before it has sent a request.
const UNAVAILABLE: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    content-type: text/plain; charset=utf-8\r\nretry-after: 1\r\nx-etcd-error: overloaded\r\n\
    connection: close\r\ncontent-length: 21\r\n\r\nToo Many Connections\n";

/// How long sent data may stay unacknowledged before the connection breaks.
const SEND_LIMIT: Duration = Duration::from_mins(2);

/// Why a connection ends before the client closes it.
enum CloseReason {
    /// A response cannot be completed.
    Aborted,
    Shutdown,
    /// The credentials of the client are no longer valid.
    Expired,
    /// Another client needs the slot.
    Evicted,
}

/// Serves one connection until it ends, the machine closes, or `expired` completes, which means
/// that the credentials of the client are no longer valid. If `evicted` completes before a request
/// has arrived, the connection is closed. The socket is configured immediately.
///
/// Returns the connection at once if the client speaks HTTP/2.
pub(in crate::api) fn connection<S, G, V>(
    guard: RequestGuard,
    service: S,
    mut shutdown: Shutdown,
    evicted: G,
    expired: V,
) -> impl Future<Output = Option<Http2Stream>> + use<S, G, V>
where
    G: Future<Output = ()>,
    V: Future<Output = ()>,
    S: Handler + 'static,
{
    // Outside the future, which would otherwise reserve memory for the arguments as well.
    let (prepared, state) = (prepare(guard.tcp()), guard.state());
    let mut served = Http1::new(guard, service);
    async move {
        if let Err(error) = prepared {
            tracing::debug!("connection lost: {error}");
            return None;
        }
        let close_reason = async {
            tokio::select! {
                () = state.aborted() => CloseReason::Aborted,
                () = shutdown.begun() => CloseReason::Shutdown,
                () = expired => CloseReason::Expired,
                () = evicted => CloseReason::Evicted,
            }
        };
        let mut close_reason = WhenWoken::new(close_reason);
        let ended = tokio::select! {
            biased;
            ended = &mut served => ended,
            end = &mut close_reason => match end {
                CloseReason::Aborted => {
                    reset(served.into_guard().tcp());
                    return None;
                }
                CloseReason::Shutdown => {
                    served.close_after_response();
                    log_end((&mut served).await);
                    return None;
                }
                CloseReason::Expired => {
                    tracing::debug!("closing connection: the client's certificate is no longer accepted");
                    reset(served.into_guard().tcp());
                    return None;
                }
                CloseReason::Evicted if state.has_request() => (&mut served).await,
                CloseReason::Evicted => {
                    send_unavailable(&mut served.into_guard());
                    return None;
                }
            }
        };
        // It occupies a reserve slot.
        drop(close_reason);
        log_end(ended);
        let mut guard = served.into_guard();
        if guard.is_http2() {
            return Some(guard.into_http2());
        }
        if state.is_aborted() {
            reset(guard.tcp());
            return None;
        }
        // Boxed, since few connections reach this point, and all others would reserve memory for
        // it.
        Box::pin(linger(&mut guard.socket)).await;
        None
    }
}

/// Makes the connection end with a reset, so that a truncated body is not taken for a complete one
/// where only the end of the connection marks its end.
fn reset(stream: &TcpStream) {
    // This fails only if the connection is already closed.
    let _set = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

/// Logs the end of a connection at debug level: clients disconnect at any time.
fn log_end(ended: io::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!("connection closed: {error}");
    }
}

/// Writes the response to an evicted connection, without waiting.
fn send_unavailable(guard: &mut RequestGuard) {
    let mut context = Context::from_waker(Waker::noop());
    let mut socket = Pin::new(&mut guard.socket);
    // The send buffer of a new socket has room for these few bytes.
    let _sent = socket.as_mut().poll_write(&mut context, UNAVAILABLE);
    let _flushed = socket.poll_flush(&mut context);
    // Closing a socket with unread data resets the connection, and the response may be lost.
    let mut unread = [MaybeUninit::uninit(); HEAD_BYTES];
    let _read = SockRef::from(guard.tcp()).recv(&mut unread);
}

/// Configures the socket of a connection.
///
/// # Errors
///
/// If the connection is already closed.
pub(in crate::api) fn prepare(stream: &TcpStream) -> io::Result<()> {
    // Responses are written whole, so waiting for more data would only delay them.
    stream.set_nodelay(true)?;
    // A watch may be silent for days, so only keepalive detects a client that has disappeared.
    let (idle, interval, retries) = KEEPALIVE;
    let keepalive =
        TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(retries);
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(SEND_LIMIT))
}
