//! Accepting connections when file descriptors may run out.

use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use super::rate_limit::RateLimit;

/// The pause after a failed attempt.
const PAUSE: Duration = Duration::from_millis(50);

/// Waits for the next TCP connection, as [`accept_next`].
pub async fn accept(
    listener: &TcpListener,
    description: &str,
    warning_limit: &RateLimit,
) -> TcpStream {
    accept_next(|| listener.accept(), description, warning_limit).await
}

/// Waits for the next connection to any of several ports, as [`accept_next`].
pub async fn accept_any(
    listeners: &[TcpListener],
    description: &str,
    warning_limit: &RateLimit,
) -> TcpStream {
    let next = || async {
        poll_fn(|cx| {
            let ready = |listener: &TcpListener| match listener.poll_accept(cx) {
                Poll::Ready(accepted) => Some(accepted),
                Poll::Pending => None,
            };
            listeners.iter().find_map(ready).map_or(Poll::Pending, Poll::Ready)
        })
        .await
    };
    accept_next(next, description, warning_limit).await
}

/// Closes a port. Returns up to `max` of the connections that wait there, whose clients may have sent a
/// request already. The others are reset.
pub fn accept_last(listener: TcpListener, max: usize) -> Vec<TcpStream> {
    // tokio may not know yet that a connection waits.
    let Ok(listener) = listener.into_std() else { return Vec::new() };
    let waiting: Vec<_> = listener.incoming().map_while(Result::ok).take(max).collect();
    drop(listener);
    let register = |stream: std::net::TcpStream| {
        stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream)).ok()
    };
    waiting.into_iter().filter_map(register).collect()
}

/// Waits for the next connection. Retries on errors such as a lack of file descriptors, which ends
/// when another connection closes. Logs them at a limited rate.
pub async fn accept_next<S, A, F: Future<Output = io::Result<(S, A)>>>(
    next: impl Fn() -> F,
    description: &str,
    warning_limit: &RateLimit,
) -> S {
    loop {
        match next().await {
            Ok((stream, _)) => return stream,
            Err(error) => {
                if warning_limit.is_due() {
                    tracing::warn!("cannot accept {description}: {error}");
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}
