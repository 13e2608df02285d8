//! The socket of a client, with or without TLS.
//!
//! hyper shares it with the connection, which reads ahead: to recognise the protocol, and to notice a
//! client that leaves while its request is handled. hyper then gets those bytes first.
//!
//! hyper refuses oversized headers itself, and has no setting for that response. The socket withholds it, and
//! the connection sends it last, with its error code. If it is not recognised, it only lacks the code.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::os::set_send_timeout;
use etcd_cluster::peers::Stream;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;

use super::error_code::{ErrorCode, X_ETCD_ERROR};
use super::request_guard::RequestGuard;

/// TCP keepalive: the idle time before the first probe, the interval, and the number of probes. It
/// also detects a client that has closed its sending side and then disappeared: its system forgets
/// the connection after a minute, and then resets it.
const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_secs(30), Duration::from_secs(15), 4);

/// How long sent data may stay unacknowledged before the connection breaks.
const SEND_TIMEOUT: Duration = Duration::from_mins(2);

/// The socket of a client. Clones share it, and belong to one task.
#[derive(Clone, Debug)]
pub(in crate::api) struct Socket(Arc<Mutex<SocketState>>);

#[derive(Debug)]
pub(super) struct SocketState {
    wire: Wire,
    /// What was read ahead.
    pub(super) unread: Vec<u8>,
    pub(super) guard: RequestGuard,
    /// Whether the last write had to wait for the client.
    pub(super) is_writing: bool,
    /// The response to oversized headers, until hyper has ended.
    withheld: Vec<u8>,
    /// Whether a body that ends with the connection has begun, and is not completely written.
    has_open_body: bool,
}

#[derive(Debug)]
pub(in crate::api) enum Wire {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    Unix(UnixStream),
    UnixTls(Box<TlsStream<UnixStream>>),
}

impl Socket {
    pub(in crate::api) fn new(wire: Wire) -> Self {
        let state = SocketState {
            wire,
            unread: vec![],
            guard: RequestGuard::default(),
            is_writing: false,
            withheld: vec![],
            has_open_body: false,
        };
        // If the connection is already closed, the first read fails as well.
        let _prepared = state.tcp().map(prepare);
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, SocketState> {
        lock(&self.0)
    }
}

impl SocketState {
    pub(super) fn tcp(&self) -> Option<&TcpStream> {
        match &self.wire {
            Wire::Plain(stream) => Some(stream),
            Wire::Tls(stream) => Some(stream.get_ref().0),
            Wire::Unix(_) | Wire::UnixTls(_) => None,
        }
    }

    /// Returns the socket of the operating system.
    pub(super) fn raw(&self) -> SockRef<'_> {
        match &self.wire {
            Wire::Plain(stream) => stream.into(),
            Wire::Tls(stream) => stream.get_ref().0.into(),
            Wire::Unix(stream) => stream.into(),
            Wire::UnixTls(stream) => stream.get_ref().0.into(),
        }
    }

    pub(super) fn is_plain(&self) -> bool {
        matches!(self.wire, Wire::Plain(_) | Wire::Unix(_))
    }

    /// Makes closing the socket reset the connection. The system then does so for a killed process too.
    pub(super) fn reset_on_close(&self) {
        // This fails only if the connection is already closed.
        let _set = self.raw().set_linger(Some(Duration::ZERO));
    }

    /// Notes the beginning of a body that only the end of the connection delimits. Until
    /// [`Self::complete_body`], any end is a reset, so that a part does not look like the whole.
    pub(super) fn open_body(&mut self) {
        self.has_open_body = true;
        self.reset_on_close();
    }

    /// Notes that all responses are written, so that closing the socket still delivers them.
    pub(super) fn complete_body(&mut self) {
        if std::mem::take(&mut self.has_open_body) {
            // This fails only if the connection is already closed.
            let _set = self.raw().set_linger(None);
        }
    }

    pub(super) fn has_open_body(&self) -> bool {
        self.has_open_body
    }

    /// Reads ahead. Returns `false` if the client has closed its sending side.
    pub(super) fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut bytes = [MaybeUninit::uninit(); 4 << 10];
        let mut bytes = ReadBuf::uninit(&mut bytes);
        match ready!(self.stream().poll_read(cx, &mut bytes)) {
            // Many clients end TLS without its closing message.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            read => read?,
        }
        self.unread.extend_from_slice(bytes.filled());
        Poll::Ready(Ok(!bytes.filled().is_empty()))
    }

    /// Makes everything after the last checked request unread again.
    pub(super) fn rewind(&mut self) {
        self.unread.splice(..0, std::mem::take(&mut self.guard.copy));
    }

    /// Returns what has to be sent after hyper has ended. Nothing further is withheld.
    pub(super) fn take_withheld(&mut self) -> Vec<u8> {
        self.guard.copy.clear();
        std::mem::take(&mut self.withheld)
    }

    /// Withholds these bytes if they are hyper's response to oversized headers. Returns whether they are.
    fn withhold(&mut self, bytes: &[u8]) -> bool {
        // A stored value may look like a response, so the request counts too.
        if bytes.starts_with(b"HTTP/1.1 431 ")
            && self.guard.may_exceed_limits()
            && let Some(headers) = bytes.strip_suffix(b"\r\n\r\n")
        {
            let code = format!("\r\n{X_ETCD_ERROR}: {}\r\n\r\n", ErrorCode::HeadTooLarge.name());
            self.withheld = [headers, code.as_bytes()].concat();
            return true;
        }
        false
    }

    fn write<T>(&mut self, write: impl FnOnce(Pin<&mut dyn Stream>) -> Poll<T>) -> Poll<T> {
        let written = write(self.stream());
        self.is_writing = written.is_pending();
        written
    }

    fn stream(&mut self) -> Pin<&mut dyn Stream> {
        match &mut self.wire {
            Wire::Plain(stream) => Pin::new(stream),
            Wire::Tls(stream) => Pin::new(stream),
            Wire::Unix(stream) => Pin::new(stream),
            Wire::UnixTls(stream) => Pin::new(stream),
        }
    }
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
    SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    set_send_timeout(stream, SEND_TIMEOUT)
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (socket, before) = (&mut *self.state(), buffer.filled().len());
        if socket.unread.is_empty() {
            ready!(socket.stream().poll_read(cx, buffer))?;
        } else {
            let rest = socket.unread.split_off(socket.unread.len().min(buffer.remaining()));
            buffer.put_slice(&std::mem::replace(&mut socket.unread, rest));
        }
        socket.guard.record(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut socket = self.state();
        if socket.withhold(bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        socket.write(|stream| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut socket = self.state();
        if let [bytes] = slices
            && socket.withhold(bytes)
        {
            return Poll::Ready(Ok(bytes.len()));
        }
        socket.write(|stream| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.state().stream().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.state().write(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = self.state();
        if socket.withheld.is_empty() {
            socket.stream().poll_shutdown(cx)
        } else {
            Poll::Ready(Ok(()))
        }
    }
}
