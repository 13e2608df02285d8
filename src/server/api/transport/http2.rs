//! One HTTP/2 connection.
//!
//! Its limits are those of a client that multiplexes everything: a single connection can have
//! thousands of watches, and cancels calls all the time. What goes wrong with one stream must not end the
//! others, since they keep the leases of the client alive.

use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_machine::operations::Shutdown;
use hyper::body::{Body, Incoming};
use hyper::server::conn::http2;
use hyper::service::HttpService;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};

use super::authority::AuthorityFilter;
use super::connection_state::ConnectionState;
use super::cork::Cork;
use super::full_flag::FullFlag;
use super::monitor::{CHECK_INTERVAL, HEADER_TIMEOUT, IDLE_TIMEOUT};
use super::request_guard::MAX_HEADER_BYTES;
use super::socket::Socket;

/// The maximum number of concurrent calls on one connection.
const MAX_CALLS: u32 = 10_000;

/// The maximum number of calls that a client has cancelled and this machine has not seen yet. While
/// a machine is paused, all calls of a client may time out, and their retries too.
const MAX_CANCELLED: usize = 2 * MAX_CALLS as usize;

/// The maximum number of streams that this machine resets on one connection. The default of 1024 would
/// end each connection that lasts.
const MAX_RESET: usize = 1_000_000;

/// How many bytes of one request may wait to be read. A large value then takes one round trip. hyper's adaptive
/// window would begin at 64 KiB for the whole connection, which is too little for the next limit.
pub(super) const CALL_WINDOW: u32 = 1 << 20;

/// The same for a connection. h2 closes it if more than one small frame for each 512 of these bytes
/// waits, so it must allow for a call whose window is full of extensions of leases, of 8 bytes each.
const CONNECTION_WINDOW: u32 = CALL_WINDOW / 8 * 512;

/// The interval of pings, which detect a client that has disappeared.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// How long a client may be paused. TCP detects a missing computer earlier (`socket`).
const PING_TIMEOUT: Duration = Duration::from_mins(5);

/// Serves a connection until it ends, is idle, the machine closes, or the credentials of the
/// client have `expired`.
pub(in crate::api) async fn serve_http2<S, B>(
    socket: Socket,
    state: &ConnectionState,
    full_flags: &[FullFlag],
    service: S,
    mut shutdown: Shutdown,
    expired: impl Future<Output = ()>,
) where
    S: HttpService<Incoming, ResBody = B> + 'static,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    state.is_http2.store(true, Ordering::Relaxed);
    socket.state().guard.disable();
    let cork = Cork::new(socket.clone());
    let socket = tokio::io::join(AuthorityFilter::new(socket), cork.clone());
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(CALL_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(MAX_CALLS)
        .max_pending_accept_reset_streams(MAX_CANCELLED)
        .max_local_error_reset_streams(MAX_RESET)
        .max_header_list_size(u32::try_from(MAX_HEADER_BYTES).unwrap_or(u32::MAX))
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let mut served = pin!(builder.serve_connection(TokioIo::new(socket), service));
    let serving = async {
        tokio::select! {
            ended = served.as_mut() => ended,
            () = shutdown.begun() => {
                served.as_mut().graceful_shutdown();
                served.await
            }
            () = until_idle(state, full_flags) => {
                served.as_mut().graceful_shutdown();
                tokio::select! {
                    ended = served => ended,
                    // The client does not confirm the end.
                    () = until_idle(state, full_flags) => Ok(()),
                }
            }
            () = expired => {
                tracing::debug!("closing connection: the client's certificate is no longer accepted");
                Ok(())
            }
        }
    };
    if let Err(error) =
        cork.sending_during(serving).await.and_then(|it| it.map_err(io::Error::other))
    {
        tracing::debug!("connection closed: {error}");
    }
}

/// Waits until the connection has been idle for as long as one of HTTP/1 may be. Clients of gRPC keep theirs
/// for good, unless others wait for its slot.
async fn until_idle(state: &ConnectionState, full_flags: &[FullFlag]) {
    let (mut requests, mut idle) = (0, Duration::ZERO);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_idle = state.is_idle() && state.requests() == requests;
        (requests, idle) =
            (state.requests(), if is_idle { idle + CHECK_INTERVAL } else { Duration::ZERO });
        let timeout = if requests == 0 || full_flags.iter().any(FullFlag::is_full) {
            HEADER_TIMEOUT
        } else if state.has_calls.load(Ordering::Relaxed) {
            Duration::MAX
        } else {
            IDLE_TIMEOUT
        };
        if idle >= timeout {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::pending;

    use bytes::Bytes;
    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use http_body_util::Full;
    use hyper::Response;
    use hyper::service::service_fn;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::UnixStream;
    use tokio::sync::watch;
    use tokio::time::{Instant, timeout};

    use super::super::socket::Wire;
    use super::*;

    /// The preface of a client, its empty settings, and `GET http://a/` on the first stream.
    const REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
        \0\0\0\x04\0\0\0\0\0\
        \0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a";

    /// The client neither reads its response nor responds to a ping.
    #[tokio::test(start_paused = true)]
    async fn paused_client_keeps_its_connection_for_five_minutes() {
        timeout::begin();
        let (mut client, server) = UnixStream::pair().unwrap();
        client.write_all(REQUEST).await.unwrap();
        let state = ConnectionState::new(Memory::of(0));
        let _in_progress = state.begin_request();
        let respond = service_fn(async |_request| {
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(vec![0; 1 << 20]))))
        });
        let (_running, shutdown) = watch::channel(false);

        let begun = Instant::now();
        let socket = Socket::new(Wire::Unix(server));
        serve_http2(socket, &state, &[], respond, shutdown.into(), pending()).await;

        assert_eq!(begun.elapsed().as_secs() / 60, 5, "{:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn only_clients_of_grpc_keep_an_idle_connection() {
        timeout::begin();
        for (has_calls, is_full, seconds) in [
            (false, false, Some(130)),
            (false, true, Some(40)),
            (true, true, Some(40)),
            (true, false, None),
        ] {
            let (state, flags) = (ConnectionState::new(Memory::of(0)), [FullFlag::default()]);
            drop(state.begin_request());
            state.has_calls.store(has_calls, Ordering::Relaxed);
            flags[0].set(is_full);
            let begun = Instant::now();
            let closed = timeout(Duration::from_hours(1), until_idle(&state, &flags)).await;
            assert_eq!(closed.ok().map(|()| begun.elapsed().as_secs()), seconds);
        }
    }
}
