//! The request guard: validates the head of each request before hyper sees it.
//!
//! ```text
//! socket ─▶ complete and valid head ─▶ hyper ─▶ response
//!   │                                    ▲
//!   └─▶ invalid: a substitute request ───┘  whose response states the reason
//! ```
//!
//! A request that arrives in one piece, as nearly all do, is checked in hyper's read buffer and not
//! copied. Other heads are buffered here until they are complete. Bodies are counted, so that the
//! next head is found; after a chunked body nothing is checked, and the connection closes after the
//! response (see `clients`).
//!
//! If a request in one piece has a small body, that goes to the handler through [`ConnectionState`], and hyper
//! reads the head without `Content-Length`. hyper's channel for a body would wake the connection once more, and take
//! a tenth of the instructions of a write.
//!
//! An invalid request is replaced by a substitute, and [`ConnectionState`] holds the reason. So the
//! response is written by hyper, in order after those of earlier requests, and with the common
//! headers. If hyper itself refuses a request, its empty response is replaced by one with a text.
//!
//! The guard also writes the headers that do not go through hyper (`header_lines`).
//!
//! hyper does not read while a request is handled, so the guard detects clients that disconnect. A
//! silent client costs nothing: the socket wakes the connection when anything arrives. After a
//! client has closed its sending side, the socket reports nothing more, although the client may
//! still wait for its response. So the guard periodically checks the socket for an error, such as a
//! failed keepalive. When all connection slots are taken, a client that has closed its sending side
//! is treated as disconnected.

use std::future::Future as _;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

use super::body::SMALL_BYTES;
use super::connection_state::ConnectionState;
use super::full_flag::FullFlag;
use super::head::{self, Body, HEAD_BYTES, Head, Refusal};
use super::http2_stream::Http2Stream;
use super::protocol_detection::{HANDSHAKE, HANDSHAKE_FAILURE};
use super::socket::Socket;
use crate::util::lock::lock;

/// How long a head may take to arrive, and how long a connection may be idle while all slots are
/// taken.
const HEAD_LIMIT: Duration = Duration::from_secs(30);

/// How long a connection may be idle otherwise. Load balancers and clients reuse connections for 60
/// to 90 s; if the server closed one earlier, their next request could fail.
const IDLE_LIMIT: Duration = Duration::from_mins(2);

/// The interval of the checks of an idle connection, or of one whose client has sent more data or
/// closed its sending side while its request is handled.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The request that hyper reads instead of an invalid one.
const SUBSTITUTE: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";

/// The start of the empty response with which hyper refuses a request. The API has no such
/// response.
const EMPTY_REFUSAL: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n";

/// The response that replaces it.
const REFUSAL_WITH_TEXT: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8\r\n\
    x-etcd-error: invalid-request\r\nconnection: close\r\ncontent-length: 18\r\n\r\n\
    Malformed Request\n";

/// The beginning of an HTTP/2 connection without TLS (RFC 9113, section 3.4), up to the part that every
/// complete head has.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n";

/// The guard of one connection.
#[derive(Debug)]
pub(in crate::api) struct RequestGuard {
    pub(super) socket: Socket,
    state: Arc<ConnectionState>,
    full_flag: FullFlag,
    /// The same flag for the client's address, if its connections are limited.
    address_full_flag: Option<FullFlag>,
    /// Received data that hyper has not read yet.
    buffered: Vec<u8>,
    /// The remaining size of the current request.
    remaining: u64,
    /// Whether no more data is passed to hyper.
    is_closed: bool,
    /// Whether a client may speak HTTP/2.
    accepts_http2: bool,
    /// Whether the client speaks HTTP/2. Then everything received is in the buffer.
    is_http2: bool,
    /// The deadline for the next head.
    deadline: Option<Instant>,
    /// Wakes the connection for checks that the socket does not trigger; absent if none is due.
    timer: Option<Pin<Box<Sleep>>>,
}

impl RequestGuard {
    /// Creates the guard of a connection.
    pub(in crate::api) fn new(socket: Socket, full_flag: FullFlag) -> Self {
        let state = Arc::<ConnectionState>::default();
        lock(&state.header_lines).flushed();
        Self {
            socket,
            state,
            full_flag,
            address_full_flag: None,
            buffered: Vec::new(),
            remaining: 0,
            is_closed: false,
            accepts_http2: false,
            is_http2: false,
            deadline: None,
            timer: None,
        }
    }

    /// Also accepts clients that speak HTTP/2.
    pub(in crate::api) fn with_http2(self, accepts_http2: bool) -> Self {
        Self { accepts_http2, ..self }
    }

    /// Returns whether the client speaks HTTP/2.
    pub(super) fn is_http2(&self) -> bool {
        self.is_http2
    }

    /// Returns the connection of a client that speaks HTTP/2.
    pub(super) fn into_http2(self) -> Http2Stream {
        Http2Stream::new(self.socket, self.buffered)
    }

    /// Sets the flag for the client's address.
    pub(in crate::api) fn with_address_flag(self, address_full_flag: Option<FullFlag>) -> Self {
        Self { address_full_flag, ..self }
    }

    /// Returns whether other connections wait for a slot.
    fn is_contended(&self) -> bool {
        self.full_flag.is_full() || self.address_full_flag.as_ref().is_some_and(FullFlag::is_full)
    }

    /// Returns the shared state.
    pub(in crate::api) fn state(&self) -> Arc<ConnectionState> {
        Arc::clone(&self.state)
    }

    pub(in crate::api) fn tcp(&self) -> &TcpStream {
        self.socket.tcp()
    }

    /// Waits until there is something to read, which may be the end of an idle connection.
    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // With TLS, received data may have left the socket already.
        let is_silent = self.buffered.is_empty()
            && matches!(&self.socket, Socket::Plain(tcp) if tcp.poll_read_ready(cx).is_pending());
        self.is_closed |= is_silent && self.is_overdue(cx);
        if is_silent && !self.is_closed { Poll::Pending } else { Poll::Ready(()) }
    }

    /// Checks the head of the next request, unless the current one is still being read. Returns it if it
    /// is complete.
    fn check(&mut self, bytes: &[u8]) -> Result<Option<Head>, Refusal> {
        if self.remaining > 0 || self.is_closed {
            return Ok(None);
        }
        let is_first = self.accepts_http2 && !self.state.has_request();
        if is_first && bytes.starts_with(HTTP2) && matches!(self.socket, Socket::Plain(_)) {
            // For hyper, the connection ends here.
            (self.is_http2, self.is_closed, self.deadline) = (true, true, None);
            return Ok(None);
        }
        let head = head::check(bytes)?;
        if let Some(head) = head {
            self.remaining = match head.body {
                Body::Bytes(length) => length.saturating_add(head.length as u64),
                Body::Chunks => u64::MAX,
            };
            self.deadline = None;
            self.state.expect_request();
        }
        Ok(head)
    }

    /// Replaces the received data by the substitute request, and accepts no more.
    fn refuse(&mut self, refusal: Refusal) {
        self.state.refuse(refusal);
        self.buffered = SUBSTITUTE.to_vec();
        self.remaining = SUBSTITUTE.len() as u64;
        self.is_closed = true;
        self.deadline = None;
    }

    /// Checks buffered data, and passes on what belongs to a valid request. Returns whether there
    /// was any.
    fn forward_buffered(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        if self.buffered.is_empty() {
            return false;
        }
        let buffered = std::mem::take(&mut self.buffered);
        let checked = self.check(&buffered);
        self.buffered = buffered;
        if let Err(refusal) = checked {
            self.refuse(refusal);
        }
        let is_accepted = self.remaining > 0;
        if is_accepted {
            self.forward(buffer);
        }
        is_accepted
    }

    /// Checks the data in the buffer after `from`. Returns whether hyper may read it in place;
    /// otherwise it is moved to the guard's buffer, or refused.
    fn accept(&mut self, buffer: &mut ReadBuf<'_>, from: usize) -> bool {
        let fresh = &buffer.filled()[from..];
        if self.buffered.is_empty() {
            match self.check(fresh) {
                Ok(head) if fresh.len() as u64 <= self.remaining => {
                    self.count(fresh.len());
                    if let Some(head) = head.filter(|_| self.remaining == 0) {
                        self.divert_body(head, buffer, from);
                    }
                    return true;
                }
                Ok(_) => {
                    // An incomplete head has a time limit of its own.
                    self.deadline = (self.remaining == 0).then(|| Instant::now() + HEAD_LIMIT);
                }
                Err(refusal) => {
                    buffer.set_filled(from);
                    self.refuse(refusal);
                    return false;
                }
            }
        }
        self.buffered.extend_from_slice(fresh);
        buffer.set_filled(from);
        false
    }

    /// Takes a small body out of the whole request that the buffer has after `from`.
    fn divert_body(&self, head: Head, buffer: &mut ReadBuf<'_>, from: usize) {
        if matches!(head.body, Body::Bytes(1..=SMALL_BYTES)) {
            let (text, body) = buffer.filled_mut()[from..].split_at_mut(head.length);
            self.state.put_body(body.to_vec());
            let length = head.remove_length(text);
            buffer.set_filled(from + length);
        }
    }

    /// Passes on buffered data, up to the end of the request and the capacity of `buffer`.
    fn forward(&mut self, buffer: &mut ReadBuf<'_>) {
        let most = usize::try_from(self.remaining).unwrap_or(usize::MAX);
        let length = self.buffered.len().min(buffer.remaining()).min(most);
        buffer.put_slice(&self.buffered[..length]);
        self.count(length);
        if length == self.buffered.len() {
            // Frees the buffer, which is rarely needed again.
            self.buffered = Vec::new();
        } else {
            self.buffered.drain(..length);
        }
    }

    /// Subtracts data that was passed on from the size of the request.
    fn count(&mut self, length: usize) {
        // `u64::MAX` stands for a chunked body, whose end is unknown.
        if self.remaining < u64::MAX {
            self.remaining -= length as u64;
        }
    }

    /// Returns whether the deadline for the next head or the idle limit has passed. If not, the
    /// connection is woken for it.
    fn is_overdue(&mut self, cx: &mut Context<'_>) -> bool {
        if self.remaining > 0 {
            // The handler limits the time of the body.
            return false;
        }
        let is_idle = self.buffered.is_empty();
        let limit = if is_idle { IDLE_LIMIT } else { HEAD_LIMIT };
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + limit);
        if !self.is_check_due(cx) {
            return false;
        }
        let is_evictable = is_idle && self.is_contended();
        let sooner =
            if is_evictable { IDLE_LIMIT.saturating_sub(HEAD_LIMIT) } else { Duration::ZERO };
        deadline <= Instant::now() + sooner
    }

    /// Returns whether a periodic check is due. If not, the connection is woken for it. To be
    /// cheap, the timer is only reset after it has elapsed; the interval is short enough for every
    /// deadline.
    fn is_check_due(&mut self, cx: &mut Context<'_>) -> bool {
        if self.timer.as_ref().is_some_and(|timer| !timer.is_elapsed()) {
            // The timer still has the right waker, since one task owns the connection.
            return false;
        }
        let mut has_elapsed = false;
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(CHECK_INTERVAL)));
        // A reset timer must be polled once to register the waker.
        while timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            let pulse = now + CHECK_INTERVAL;
            let next = self.deadline.filter(|deadline| *deadline > now);
            timer.as_mut().reset(next.map_or(pulse, |deadline| deadline.min(pulse)));
            has_elapsed = true;
        }
        has_elapsed
    }

    /// Returns whether the socket will wake the connection when the client disconnects. After it
    /// has reported data, it does not report anything more.
    fn wakes_on_disconnect(&mut self, cx: &mut Context<'_>) -> bool {
        if self.tcp().poll_read_ready(cx).is_ready() {
            return false;
        }
        if self.deadline.is_none() {
            // An elapsed timer would cause one useless wakeup.
            self.timer.take_if(|timer| timer.is_elapsed());
        }
        true
    }

    /// Fails if the client has disconnected or, when all slots are taken, has closed its sending
    /// side.
    fn check_client(&mut self) -> io::Result<()> {
        if let Some(error) = self.tcp().take_error()? {
            return Err(error);
        }
        if self.is_contended() && self.is_half_closed() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    /// Returns whether the client has closed its sending side. Data that arrives instead is
    /// buffered.
    fn is_half_closed(&mut self) -> bool {
        let Socket::Tls(stream) = &mut self.socket else {
            let next = SockRef::from(self.tcp()).peek(&mut [MaybeUninit::uninit()]);
            return next.is_ok_and(|length| length == 0);
        };
        if self.buffered.len() >= HEAD_BYTES {
            return false;
        }
        // The end of the data is encrypted, so it must be read through TLS.
        let mut scratch = [0; 1024];
        let mut read = ReadBuf::new(&mut scratch);
        match Pin::new(stream).poll_read(&mut Context::from_waker(Waker::noop()), &mut read) {
            Poll::Ready(Ok(())) if read.filled().is_empty() => true,
            Poll::Ready(Ok(())) => {
                self.buffered.extend_from_slice(read.filled());
                false
            }
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        }
    }

    /// Replaces an empty response by one with a text.
    fn write_with_text(&mut self, cx: &mut Context<'_>, length: usize) -> Poll<io::Result<usize>> {
        // The send buffer is empty, so the response fits.
        ready!(Pin::new(&mut self.socket).poll_write(cx, REFUSAL_WITH_TEXT))?;
        self.is_closed = true;
        Poll::Ready(Ok(length))
    }

    /// Returns whether the client starts a TLS handshake on a plain port.
    fn is_tls(&self, fresh: &[u8]) -> bool {
        let begins = self.remaining == 0 && self.buffered.is_empty() && !self.is_closed;
        begins && fresh.first() == Some(&HANDSHAKE) && matches!(self.socket, Socket::Plain(_))
    }

    /// Sends a TLS alert, and accepts no more data.
    fn send_tls_alert(&mut self, cx: &mut Context<'_>) {
        tracing::debug!("TLS handshake on a port without TLS");
        // The send buffer is empty, so the alert fits.
        let _written = Pin::new(&mut self.socket).poll_write(cx, &HANDSHAKE_FAILURE);
        self.is_closed = true;
    }

    fn is_empty_refusal(&self, bytes: &[u8]) -> bool {
        !self.state.has_request() && bytes.starts_with(EMPTY_REFUSAL)
    }
}

impl AsyncRead for RequestGuard {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let guard = &mut *self;
        loop {
            if guard.forward_buffered(buffer) || guard.is_closed {
                return Poll::Ready(Ok(()));
            }
            let before = buffer.filled().len();
            if Pin::new(&mut guard.socket).poll_read(cx, buffer)?.is_pending() {
                if !guard.is_overdue(cx) {
                    return Poll::Pending;
                }
                if guard.buffered.is_empty() {
                    // An idle connection is closed without a response.
                    return Poll::Ready(Ok(()));
                }
                guard.refuse(Refusal::Slow);
                continue;
            }
            if guard.is_tls(&buffer.filled()[before..]) {
                buffer.set_filled(before);
                guard.send_tls_alert(cx);
                continue;
            }
            let has_ended = buffer.filled().len() == before;
            if has_ended || guard.accept(buffer, before) {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for RequestGuard {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if slices.first().is_some_and(|bytes| self.is_empty_refusal(bytes)) {
            return self.write_with_text(cx, slices.iter().map(|slice| slice.len()).sum());
        }
        let Self { state, socket, .. } = &mut *self;
        lock(&state.header_lines).poll_write(Pin::new(socket), cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    /// hyper and a parked response call this after each wakeup, once they have written all they have.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(&self.state.header_lines).flushed();
        let flushed = Pin::new(&mut self.socket).poll_flush(cx);
        // Once a whole response is sent, hyper reads again, and notices a disconnection itself.
        let is_sent = flushed.is_ready() && self.state.is_answered();
        if !is_sent && !self.wakes_on_disconnect(cx) {
            if self.state.ends_at_half_close.load(Ordering::Relaxed) && self.is_half_closed() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            if self.is_check_due(cx) {
                self.check_client()?;
            }
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_http2 {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
