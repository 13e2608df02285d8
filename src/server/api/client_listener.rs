//! The sockets at which clients connect. They share one service, and its limits.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::task::{Context, Poll};

use etcd_base::util::accept::{accept_last, accept_next};
use etcd_base::util::rate_limit::RateLimit;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::transport::socket::{Socket, Wire};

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

/// Where clients connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenAddress {
    /// A port; 0 stands for any free one.
    Port(SocketAddr),
    /// The file of a Unix socket.
    Socket(PathBuf),
}

impl ListenAddress {
    /// Returns the address if it is that of a port.
    pub fn as_port(&self) -> Option<SocketAddr> {
        if let Self::Port(address) = self { Some(*address) } else { None }
    }

    /// Returns whether only this computer can connect.
    pub fn is_local(&self) -> bool {
        self.as_port().is_none_or(|address| address.ip().is_loopback())
    }

    /// Returns the URL, with the scheme that etcd has for it.
    pub fn url(&self, has_tls: bool) -> String {
        let scheme = if self.as_port().is_some() { "http" } else { "unix" };
        format!("{scheme}{}://{self}", if has_tls { "s" } else { "" })
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(address) => address.fmt(f),
            Self::Socket(path) => path.display().fmt(f),
        }
    }
}

/// A socket at which clients connect.
#[derive(Debug)]
pub enum ClientListener {
    /// A port.
    Tcp(TcpListener, PortRole),
    /// A Unix socket.
    Unix(UnixListener, PortRole),
}

/// A connection of a client.
#[derive(Debug)]
pub(super) enum Accepted {
    Tcp(TcpStream, PortRole),
    Unix(UnixStream, PortRole),
}

impl From<TcpListener> for ClientListener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener, PortRole::default())
    }
}

impl ClientListener {
    /// Returns how it differs from others.
    pub fn role(&self) -> PortRole {
        let (Self::Tcp(_, role) | Self::Unix(_, role)) = self;
        *role
    }

    /// Returns the address to which it is bound.
    pub fn address(&self) -> io::Result<ListenAddress> {
        Ok(match self {
            Self::Tcp(port, _) => ListenAddress::Port(port.local_addr()?),
            Self::Unix(socket, _) => {
                let path = socket.local_addr()?.as_pathname().map(PathBuf::from);
                ListenAddress::Socket(path.unwrap_or_default())
            }
        })
    }

    /// Returns a second handle, so that the machine can take the socket over without closing it.
    pub(crate) fn share(&self) -> io::Result<Self> {
        Ok(match self {
            Self::Tcp(port, role) => {
                Self::Tcp(TcpListener::from_std(port.as_fd().try_clone_to_owned()?.into())?, *role)
            }
            Self::Unix(socket, role) => {
                let shared = socket.as_fd().try_clone_to_owned()?;
                Self::Unix(UnixListener::from_std(shared.into())?, *role)
            }
        })
    }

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
            Self::Unix(socket, role) => {
                socket.poll_accept(cx).map_ok(|it| Accepted::Unix(it.0, *role))
            }
        }
    }

    /// Closes the socket. Returns up to `max` of the connections that wait at a port.
    pub(super) fn close(self, max: usize) -> Vec<Accepted> {
        let Self::Tcp(listener, role) = self else { return Vec::new() };
        accept_last(listener, max).into_iter().map(|it| Accepted::Tcp(it, role)).collect()
    }
}

impl Accepted {
    pub(super) fn role(&self) -> PortRole {
        let (Self::Tcp(_, role) | Self::Unix(_, role)) = self;
        *role
    }

    /// Returns the socket for a connection without TLS.
    pub(super) fn into_plain(self) -> Socket {
        Socket::new(match self {
            Self::Tcp(stream, _) => Wire::Plain(stream),
            Self::Unix(stream, _) => Wire::Unix(stream),
        })
    }

    /// Returns the address of the client; `None` if it has already disconnected. Clients of a Unix
    /// socket are on this computer.
    pub(super) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Tcp(stream, _) => Some(stream.peer_addr().ok()?.ip().to_canonical()),
            Self::Unix(..) => Some(Ipv4Addr::LOCALHOST.into()),
        }
    }
}
