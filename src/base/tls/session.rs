//! The identity of the other side of a connection, until its certificate expires or is revoked.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::client;

use super::identity::{CertificateIdentity, CommonName};
use super::reloading::Current;

/// The maximum time between two checks of the expiry, because the clock may be adjusted.
const MAX_WAIT: Duration = Duration::from_mins(1);

/// A duration that no process reaches.
const NEVER: Duration = Duration::from_hours(100 * 365 * 24);

/// The verified identity of the other side of a connection.
#[derive(Clone)]
pub struct Session {
    changes: watch::Receiver<Arc<Current>>,
    /// The certificate and its intermediates.
    chain: Arc<[CertificateDer<'static>]>,
    /// The host, if the other side is the server.
    host: Option<ServerName<'static>>,
    identity: Arc<CertificateIdentity>,
    /// Why the certificate is of no machine, whichever it names.
    objection: Option<&'static str>,
    /// The number of changes that the last verification included.
    authorities_changed: u64,
    /// When the next certificate of the chain expires. Not all intermediates may be needed.
    until: SystemTime,
}

impl Session {
    /// Creates a session that was verified with `current`. The configuration may have changed
    /// since.
    pub(super) fn new(
        changes: watch::Receiver<Arc<Current>>,
        current: &Current,
        chain: &[CertificateDer<'_>],
        host: Option<ServerName<'static>>,
    ) -> io::Result<Self> {
        let unreadable = || io::Error::other("cannot read a certificate");
        let own = chain.first().ok_or_else(unreadable)?;
        let identity = CertificateIdentity::of(own).ok_or_else(unreadable)?;
        let objection = current.check.as_ref().and_then(|it| it.objection(own, &identity));
        let chain: Arc<[_]> =
            chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
        let until = next_expiry(&chain, SystemTime::now());
        let (authorities_changed, identity) = (current.authorities_changed, Arc::new(identity));
        Ok(Self { changes, chain, host, identity, objection, authorities_changed, until })
    }

    /// Returns whether the certificate is valid for the machine of this name.
    pub fn is_valid_for(&self, machine: &str) -> bool {
        self.is_named(|name| name == machine)
    }

    /// Returns whether the certificate is valid for any machine. A machine that has just joined is
    /// not known everywhere yet.
    pub fn may_be_machine(&self) -> bool {
        self.is_named(|name| !name.is_empty())
    }

    /// Returns whether the certificate has such a name, or has none and needs none.
    fn is_named(&self, is_match: impl Fn(&str) -> bool) -> bool {
        if self.objection.is_some() {
            return false;
        }
        let names = &self.identity.machines;
        if names.is_empty() {
            return !self.changes.borrow().is_strict;
        }
        names.iter().any(|name| is_match(name))
    }

    /// Returns the machines that the certificate names.
    pub fn machines(&self) -> &[String] {
        &self.identity.machines
    }

    /// Returns the user that the certificate names; `None` if it is that of a machine.
    pub fn user(&self, which: CommonName) -> Option<&str> {
        self.identity.common_name(which).filter(|_| self.identity.machines.is_empty())
    }

    /// Checks that the other side is a machine, and the one with this name if it is given.
    ///
    /// # Errors
    ///
    /// If the certificate is not valid for it.
    pub fn require_name(&self, name: Option<&str>) -> io::Result<()> {
        let is_match = name.map_or_else(|| self.may_be_machine(), |name| self.is_valid_for(name));
        let wrong = || io::Error::new(io::ErrorKind::PermissionDenied, self.describe());
        if is_match { Ok(()) } else { Err(wrong()) }
    }

    /// Describes the subject of the certificate, for a refusal.
    pub fn describe(&self) -> String {
        match (self.objection, &*self.identity.machines) {
            (Some(objection), _) => objection.to_owned(),
            (None, []) => "its certificate names no machine, expected the URI etcd:NAME".to_owned(),
            (None, names) => format!("its certificate is of {}", names.join(", ")),
        }
    }

    /// Waits until the certificate is no longer valid.
    pub async fn until_expired(mut self) {
        while !self.is_invalid() {
            let left = self.until.duration_since(SystemTime::now()).unwrap_or_default();
            tokio::select! {
                changed = self.changes.changed() => {
                    if changed.is_err() {
                        // The configuration is dropped when the machine stops.
                        return std::future::pending().await;
                    }
                    self.changes.mark_changed();
                    // After a change, all sessions are verified; other tasks must run in between.
                    tokio::task::yield_now().await;
                }
                () = tokio::time::sleep(left.min(MAX_WAIT)) => {}
            }
        }
    }

    /// Returns whether the certificate is no longer valid. Cheap if nothing has changed.
    fn is_invalid(&mut self) -> bool {
        let now = SystemTime::now();
        let has_expired = self.until <= now;
        if !has_expired && !self.changes.has_changed().unwrap_or(false) {
            return false;
        }
        let changed = self.changes.borrow_and_update().authorities_changed;
        if !has_expired && changed == self.authorities_changed {
            return false;
        }
        (self.authorities_changed, self.until) = (changed, next_expiry(&self.chain, now));
        !self.is_verified()
    }

    fn is_verified(&self) -> bool {
        let current = Arc::clone(&self.changes.borrow());
        let Some((own, between)) = self.chain.split_first() else { return false };
        let now = UnixTime::now();
        match &self.host {
            None => current
                .clients
                .as_ref()
                .is_some_and(|clients| clients.verify_client_cert(own, between, now).is_ok()),
            Some(host) => current.servers.as_ref().is_some_and(|servers| {
                servers.verify_server_cert(own, between, host, &[], now).is_ok()
            }),
        }
    }
}

/// Returns when the next certificate of a chain expires; a distant time if all have.
fn next_expiry(chain: &[CertificateDer<'_>], now: SystemTime) -> SystemTime {
    let good_until =
        chain.iter().filter_map(|certificate| Some(CertificateIdentity::of(certificate)?.until));
    // The last second of the validity is included (RFC 5280, 4.1.2.5).
    let expiries = good_until.map(|last| last + Duration::from_secs(1));
    expiries.filter(|expiry| *expiry > now).min().unwrap_or(now + NEVER)
}

/// A connection to a server, which fails once the server's certificate is no longer valid.
pub struct ServerConnection {
    stream: Box<client::TlsStream<TcpStream>>,
    session: Session,
}

impl ServerConnection {
    pub(super) fn new(stream: Box<client::TlsStream<TcpStream>>, session: Session) -> Self {
        Self { stream, session }
    }

    /// Returns the identity of the server.
    pub fn session(&self) -> &Session {
        &self.session
    }

    fn check(&mut self) -> io::Result<()> {
        if self.session.is_invalid() {
            let text = "certificate is no longer accepted";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
        }
        Ok(())
    }
}

impl AsyncRead for ServerConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ServerConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
