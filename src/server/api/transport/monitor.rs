//! Notices that the client of an HTTP/1 connection is idle, slow, or gone.
//!
//! While a request is handled, the monitor reads ahead, so a silent client costs nothing: the socket wakes
//! the connection when anything arrives. After a client has closed its sending side, the socket reports
//! nothing more, although the client may still wait for its response. Then it is checked periodically for
//! an error, such as a failed keepalive; and when all slots are taken, such a client counts as gone.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::connection_state::ConnectionState;
use super::full_flag::FullFlag;
use super::request_guard::MAX_HEADER_BYTES;
use super::socket::{Socket, SocketState};

/// How long headers may take to arrive, and how long a connection may be idle while all slots are
/// taken.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection may be idle otherwise. Load balancers and clients reuse connections for 60
/// to 90 s; if the server closed one earlier, their next request could fail.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// The interval of periodic checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Why a connection ends before its client closes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CloseReason {
    Idle,
    HeaderTimeout,
    ClientGone,
    Shutdown,
    /// Another client needs the slot.
    Evicted,
}

/// The monitor of one connection.
pub(super) struct Monitor {
    socket: Socket,
    connection: Arc<ConnectionState>,
    /// Set while other clients wait for the slot.
    full_flags: Vec<FullFlag>,
    /// The number of completed requests, whether a part of the next one has arrived, and whether a
    /// response is still being written.
    progress: (u64, bool, bool),
    progress_at: Instant,
    is_half_closed: bool,
    timer: Pin<Box<Sleep>>,
}

impl Monitor {
    pub(super) fn new(
        socket: Socket,
        connection: Arc<ConnectionState>,
        full_flags: Vec<FullFlag>,
    ) -> Self {
        let (progress, progress_at) = ((0, false, false), Instant::now());
        let timer = Box::pin(sleep(CHECK_INTERVAL));
        Self { socket, connection, full_flags, progress, progress_at, is_half_closed: false, timer }
    }

    /// Waits for a reason to end the connection. It must be polled after whatever serves the connection.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        if self.connection.is_idle() {
            self.poll_timeout(cx)
        } else {
            self.poll_gone(cx).map(|_| CloseReason::ClientGone)
        }
    }

    /// Waits until the next request is overdue.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        let has_part = |it: &SocketState| !it.unread.is_empty() || !it.guard.copy.is_empty();
        let has_part = has_part(&self.socket.state());
        let is_writing = self.socket.state().is_writing;
        let progress = (self.connection.requests(), has_part, is_writing);
        if progress != self.progress {
            (self.progress, self.progress_at) = (progress, Instant::now());
        }
        if is_writing {
            // The socket wakes the connection, and has a timeout of its own.
            return Poll::Pending;
        }
        loop {
            ready!(self.poll_check(cx));
            let timeout =
                if has_part || self.is_contended() { HEADER_TIMEOUT } else { IDLE_TIMEOUT };
            let deadline = self.progress_at + timeout;
            if deadline <= Instant::now() {
                return Poll::Ready(if has_part {
                    CloseReason::HeaderTimeout
                } else {
                    CloseReason::Idle
                });
            }
            let next = deadline.min(self.timer.deadline());
            self.timer.as_mut().reset(next);
        }
    }

    /// Waits until the client of the request in progress is gone, which may show as an error.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.socket.state();
        // While a body arrives, its reader notices the end of the connection.
        while !self.is_half_closed
            && socket.guard.body_left == 0
            && socket.unread.len() < MAX_HEADER_BYTES
        {
            self.is_half_closed = !ready!(socket.poll_read_ahead(cx))?;
            // hyper may be waiting for what was read.
            cx.waker().wake_by_ref();
        }
        drop(socket);
        if self.is_half_closed && self.connection.ends_at_half_close.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        loop {
            ready!(self.poll_check(cx));
            let has_failed = self.socket.state().raw().take_error()?.is_some();
            if has_failed || (self.is_half_closed && self.is_contended()) {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Waits until a periodic check is due.
    fn poll_check(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        ready!(self.timer.as_mut().poll(cx));
        self.timer.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        Poll::Ready(())
    }

    fn is_contended(&self) -> bool {
        self.full_flags.iter().any(FullFlag::is_full)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use etcd_base::memory::Memory;
    use etcd_base::tls::testing::{Port, connected};
    use etcd_base::util::timeout;
    use socket2::SockRef;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;
    use tokio::time::timeout;

    use super::super::socket::Wire;
    use super::*;

    fn monitor(wire: Wire) -> Monitor {
        let connection = ConnectionState::new(Memory::of(0));
        Monitor::new(Socket::new(wire), connection, vec![FullFlag::default()])
    }

    async fn plain() -> (TcpStream, Monitor) {
        let (client, server, _) = connected().await;
        (client, monitor(Wire::Plain(server)))
    }

    async fn end(monitor: &mut Monitor) -> CloseReason {
        poll_fn(|cx| monitor.poll(cx)).await
    }

    /// Asserts that the connection outlasts ten checks, and returns how often it was polled meanwhile.
    async fn outlast_checks(monitor: &mut Monitor) -> usize {
        let mut polls = 0;
        let counted = poll_fn(|cx| {
            polls += 1;
            monitor.poll(cx)
        });
        assert!(timeout(10 * CHECK_INTERVAL, counted).await.is_err());
        polls
    }

    #[tokio::test(start_paused = true)]
    async fn silent_client_causes_no_wakeups() {
        timeout::begin();
        let (mut client, mut monitor) = plain().await;
        let _request = monitor.connection.begin_request();
        assert_eq!(outlast_checks(&mut monitor).await, 2, "at the start and at the end");
        // After the client has closed its sending side, the connection is checked periodically.
        client.shutdown().await.unwrap();
        while outlast_checks(&mut monitor).await < 10 {}
        SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
        drop(client);
        assert_eq!(end(&mut monitor).await, CloseReason::ClientGone);
    }

    /// Load balancers reuse connections for 60 s, and clients for up to 90 s.
    #[tokio::test(start_paused = true)]
    async fn idle_connection_outlasts_load_balancers_unless_slots_are_full() {
        timeout::begin();
        for (is_full, seconds) in [(false, 120), (true, 30)] {
            for is_used in [false, true] {
                let (_client, mut monitor) = plain().await;
                if is_used {
                    let _request = monitor.connection.begin_request();
                    outlast_checks(&mut monitor).await;
                }
                monitor.full_flags[0].set(is_full);
                let begun = Instant::now();
                assert_eq!(end(&mut monitor).await, CloseReason::Idle);
                assert_eq!(begun.elapsed().as_secs(), seconds, "{is_used} {is_full}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_begins_when_the_response_is_written() {
        timeout::begin();
        let (_client, mut monitor) = plain().await;
        monitor.socket.state().is_writing = true;
        assert!(timeout(2 * IDLE_TIMEOUT, end(&mut monitor)).await.is_err());
        monitor.socket.state().is_writing = false;
        let written = Instant::now();
        assert_eq!(end(&mut monitor).await, CloseReason::Idle);
        assert_eq!(written.elapsed().as_secs(), IDLE_TIMEOUT.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn incomplete_headers_have_less_time_than_idle_connection() {
        timeout::begin();
        let (_client, mut monitor) = plain().await;
        assert!(timeout(Duration::from_secs(65), end(&mut monitor)).await.is_err());
        monitor.socket.state().guard.record(b"GET / HTTP/1.1\r\n");
        let begun = Instant::now();
        assert_eq!(end(&mut monitor).await, CloseReason::HeaderTimeout);
        assert_eq!(begun.elapsed().as_secs(), HEADER_TIMEOUT.as_secs());
    }

    /// The end of the data is inside the TLS stream, after everything that the client has sent.
    #[tokio::test]
    async fn closed_tls_client_is_detected_when_slots_are_full() {
        timeout::begin();
        let port = Port::create();
        let (here, there, address) = connected().await;
        let shaking = tokio::join!(port.tls.accept(there), port.client.connect(&address, here));
        let (mut monitor, mut client) =
            (monitor(Wire::Tls(shaking.0.unwrap().0)), shaking.1.unwrap());
        let _request = monitor.connection.begin_request();
        tokio::time::pause();
        monitor.full_flags[0].set(true);
        client.write_all(b"next").await.unwrap();
        while monitor.socket.state().unread.is_empty() {
            outlast_checks(&mut monitor).await;
        }
        assert_eq!(monitor.socket.read(&mut [0; 16]).await.unwrap(), 4, "no data is lost");
        monitor.full_flags[0].set(false);
        client.shutdown().await.unwrap();
        while !monitor.is_half_closed {
            outlast_checks(&mut monitor).await;
        }
        outlast_checks(&mut monitor).await;
        monitor.full_flags[0].set(true);
        assert_eq!(end(&mut monitor).await, CloseReason::ClientGone);
    }
}
