//! The sockets at which clients connect. They share one service, and its limits.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::task::{Context, Poll};

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::util::accept::{accept_last, accept_next};
use crate::util::rate_limit::RateLimit;

/// The port at which clients look for etcd.
pub const ETCD_PORT: u16 = 2379;

/// The default port for clients, at which the commands of this program look for a machine.
pub const CLIENT_PORT: u16 = 4001;

/// How one client port differs from others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortRole {
    /// Whether `/version` and the health checks respond as in etcd v3.
    pub is_etcd: bool,
    /// Whether it has no TLS, even if others have.
    pub is_plain: bool,
}

/// A socket at which clients connect.
#[derive(Debug)]
pub enum ClientListener {
    /// A port.
    Tcp(TcpListener, PortRole),
    /// A Unix socket. It responds as etcd does, and has no TLS.
    Unix(UnixListener),
}

/// A connection of a client.
#[derive(Debug)]
pub(super) enum Accepted {
    Tcp(TcpStream, PortRole),
    Unix(UnixStream),
}

impl From<TcpListener> for ClientListener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener, PortRole::default())
    }
}

impl ClientListener {
    /// Waits for the next connection to any of these sockets.
    pub(super) async fn accept_any(
        all: &[Self],
        description: &str,
        failed: &RateLimit,
    ) -> Accepted {
        let next = || {
            poll_fn(|cx| {
                let mut polled = all.iter().map(|listener| listener.poll_accept(cx));
                polled.find(Poll::is_ready).unwrap_or(Poll::Pending).map_ok(|it| (it, ()))
            })
        };
        accept_next(next, description, failed).await
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        match self {
            Self::Tcp(port, role) => port.poll_accept(cx).map_ok(|it| Accepted::Tcp(it.0, *role)),
            Self::Unix(socket) => socket.poll_accept(cx).map_ok(|it| Accepted::Unix(it.0)),
        }
    }

    /// Closes the socket. Returns up to `max` of the connections that wait at a port.
    pub(super) fn close(self, max: usize) -> Vec<Accepted> {
        let Self::Tcp(listener, role) = self else { return Vec::new() };
        accept_last(listener, max).into_iter().map(|it| Accepted::Tcp(it, role)).collect()
    }
}

impl Accepted {
    /// Returns the address of the client; `None` if it has already disconnected. Clients of a Unix
    /// socket are on this computer.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Tcp(stream, _) => Some(stream.peer_addr().ok()?.ip().to_canonical()),
            Self::Unix(_) => Some(Ipv4Addr::LOCALHOST.into()),
        }
    }
}
