//! Logs refused TLS handshakes: the address of the client, the cause, and the remedy.
//!
//! ```text
//! refused TLS handshake from 10.0.0.7:51234 on port 4001: the client sent no certificate; give it …
//! ```
//!
//! A client that retries is logged once a minute for each port and cause, and all clients together
//! get at most [`MAX_LINES`] a minute. A client that only disconnects, such as a probe, is not refused.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use tokio::net::TcpStream;

use super::ALGORITHMS;
use super::flag_names::{FlagNames, PortKind};
use super::restrictions::RestrictedAuthority;
use crate::util::lock::lock;
use crate::util::network::network;

/// The interval of the rate limit.
const INTERVAL: Duration = Duration::from_mins(1);

/// The maximum number of lines in an interval.
const MAX_LINES: usize = 30;

/// The rate limit of the process, since all ports write to one log.
static LIMIT: Mutex<LineLimit> = Mutex::new(LineLimit::new());

/// The remedy for a client that sends no certificate because the algorithm of its key is not offered.
const UNOFFERED_KEY: &str = if cfg!(feature = "aws-lc-rs") {
    ""
} else {
    "; a key of P-521 needs a build with --features aws-lc-rs"
};

/// Why a handshake is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefusalCause {
    NoCertificate,
    UnknownAuthority,
    RestrictedAuthority,
    Expired,
    NotValidYet,
    Revoked,
    WrongUsage,
    InvalidCertificate,
    UnsupportedAlgorithm,
    /// The client does not accept the certificate of this machine.
    NotTrusted,
    /// The client considers the certificate of this machine expired or revoked.
    OwnInvalid,
    PlainOnTlsPort,
    TlsOnPlainPort,
    NoCommonVersion,
    NoCommonCipher,
    NoCommonProtocol,
    Timeout,
    Other,
}

/// The ends of an accepted connection. A failed handshake consumes the connection itself.
#[derive(Clone, Copy, Debug)]
pub struct HandshakeAddresses {
    /// `None` if the client had already disconnected.
    ends: Option<Ends>,
    kind: PortKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ends {
    /// The client's address and the local port.
    Tcp(SocketAddr, u16),
    Unix,
}

impl HandshakeAddresses {
    /// Those of a client at a Unix socket, which has no address.
    pub const UNIX: Self = Self { ends: Some(Ends::Unix), kind: PortKind::Clients };

    /// Returns the ends of a connection to a port of this kind.
    pub fn of(stream: &TcpStream, kind: PortKind) -> Self {
        let ends = stream.peer_addr().ok().zip(stream.local_addr().ok());
        Self { ends: ends.map(|(client, local)| Ends::Tcp(client, local.port())), kind }
    }

    /// Logs a refusal.
    pub fn log_refusal(self, cause: RefusalCause) {
        self.log(cause, "");
    }

    /// Logs a failed handshake, unless the client has only disconnected.
    pub fn log_failure(self, error: &io::Error) {
        match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
            // At a port, the first byte has shown this before the handshake.
            Some(Error::InvalidMessage(InvalidMessage::InvalidContentType))
                if self.ends == Some(Ends::Unix) =>
            {
                self.log_refusal(RefusalCause::PlainOnTlsPort);
            }
            Some(error) => self.log(RefusalCause::of(error), &format!(" ({error})")),
            None if error.kind() == io::ErrorKind::TimedOut => self.log(RefusalCause::Timeout, ""),
            None => {}
        }
    }

    fn log(self, cause: RefusalCause, detail: &str) {
        let (source, port, place) = match self.ends {
            None => return,
            Some(Ends::Tcp(client, port)) => {
                let client = SocketAddr::new(client.ip().to_canonical(), client.port());
                (network(client.ip()), port, format!("from {client} on port {port}"))
            }
            Some(Ends::Unix) => (Ipv4Addr::UNSPECIFIED.into(), 0, "on a Unix socket".to_owned()),
        };
        let admitted = lock(&LIMIT).admit((source, port, cause), Instant::now());
        let omitted = match admitted {
            None => return,
            Some(0) => String::new(),
            Some(count) => format!(" (and {count} more since the last such line)"),
        };
        let of_etcd = cause.remedy_of_etcd(self.kind);
        let remedy = of_etcd.filter(|_| self.kind.flag_names() == FlagNames::Etcd);
        let remedy = remedy.unwrap_or(cause.remedy(self.kind));
        let may_have_key = (cause, self.kind) == (RefusalCause::NoCertificate, PortKind::Clients);
        let (cause, more) = (cause.description(), if may_have_key { UNOFFERED_KEY } else { "" });
        tracing::warn!("refused TLS handshake {place}{omitted}: {cause}{detail}; {remedy}{more}");
    }
}

impl RefusalCause {
    pub(super) fn of(error: &Error) -> Self {
        match error {
            Error::NoCertificatesPresented => Self::NoCertificate,
            Error::InvalidCertificate(error) => Self::of_certificate(error),
            Error::AlertReceived(alert) => Self::of_alert(*alert),
            Error::NoApplicationProtocol => Self::NoCommonProtocol,
            Error::PeerIncompatible(
                PeerIncompatible::Tls12NotOffered
                | PeerIncompatible::Tls12NotOfferedOrEnabled
                | PeerIncompatible::SupportedVersionsExtensionRequired
                // TLS 1.1 and earlier lack this extension.
                | PeerIncompatible::SignatureAlgorithmsExtensionRequired,
            ) => Self::NoCommonVersion,
            Error::PeerIncompatible(_) => Self::NoCommonCipher,
            _ => Self::Other,
        }
    }

    fn of_certificate(error: &CertificateError) -> Self {
        use CertificateError as Fault;
        match error {
            // Another CA of the same name fails at the signature.
            Fault::UnknownIssuer | Fault::BadSignature => Self::UnknownAuthority,
            Fault::Expired | Fault::ExpiredContext { .. } => Self::Expired,
            Fault::NotValidYet | Fault::NotValidYetContext { .. } => Self::NotValidYet,
            Fault::Other(cause) if cause.0.is::<RestrictedAuthority>() => Self::RestrictedAuthority,
            Fault::Revoked => Self::Revoked,
            Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => Self::WrongUsage,
            Fault::UnsupportedSignatureAlgorithmContext { .. }
            | Fault::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Self::UnsupportedAlgorithm
            }
            _ => Self::InvalidCertificate,
        }
    }

    fn of_alert(alert: AlertDescription) -> Self {
        use AlertDescription as Alert;
        match alert {
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError => Self::NotTrusted,
            Alert::CertificateExpired | Alert::CertificateRevoked => Self::OwnInvalid,
            Alert::ProtocolVersion => Self::NoCommonVersion,
            _ => Self::Other,
        }
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            Self::NoCertificate => "the client sent no certificate",
            Self::UnknownAuthority => "the client's certificate is from an unknown CA",
            Self::RestrictedAuthority => {
                "the client's certificate is from a CA that may not issue it"
            }
            Self::Expired => "the client's certificate has expired",
            Self::NotValidYet => "the client's certificate is not valid yet",
            Self::Revoked => "the client's certificate is revoked",
            Self::WrongUsage => "the client's certificate is not issued for clients",
            Self::InvalidCertificate => "the client's certificate is invalid",
            Self::UnsupportedAlgorithm => "the client's certificate has an unsupported algorithm",
            Self::NotTrusted => "the client does not trust this machine's certificate",
            Self::OwnInvalid => "the client finds this machine's certificate expired or revoked",
            Self::PlainOnTlsPort => "the client does not use TLS",
            Self::TlsOnPlainPort => "this port does not use TLS",
            Self::NoCommonVersion => "no common TLS version",
            Self::NoCommonCipher => "no common cipher suite, key exchange or signature algorithm",
            Self::NoCommonProtocol => "no common application protocol (ALPN)",
            Self::Timeout => "the client did not finish in time",
            Self::Other => "protocol error",
        }
    }

    /// Returns the remedy with the flags of etcd, if it is another one.
    pub(super) fn remedy_of_etcd(self, kind: PortKind) -> Option<&'static str> {
        use PortKind::{Clients, Peers};
        let is_invalid = matches!(
            self,
            Self::Expired | Self::Revoked | Self::WrongUsage | Self::InvalidCertificate
        );
        Some(match (self, kind) {
            (_, Clients) if is_invalid || self == Self::NoCertificate => {
                "give it a valid client certificate of a CA in --trusted-ca-file"
            }
            (_, Peers) if is_invalid => "replace its --peer-cert-file",
            (Self::UnknownAuthority, Clients) => {
                "add the CA that has signed it to --trusted-ca-file"
            }
            (Self::UnknownAuthority | Self::NotTrusted, Peers) => {
                "all machines need the same --peer-trusted-ca-file, and each --peer-cert-file must name the host in --initial-advertise-peer-urls"
            }
            (Self::NotTrusted, Clients) => {
                "give the client the CA of --cert-file (--cacert), and use a host name that the certificate has"
            }
            (Self::OwnInvalid, Clients) => "check the client's clock, or replace --cert-file",
            (Self::OwnInvalid, Peers) => "check the clocks, or replace --peer-cert-file",
            (Self::PlainOnTlsPort, Peers) => {
                "start the other machine with https://, and --peer-cert-file or --peer-auto-tls as here"
            }
            (Self::TlsOnPlainPort, Clients) => {
                "use http://; https:// in --listen-client-urls, with --cert-file and --key-file, enables TLS for clients"
            }
            (Self::TlsOnPlainPort, Peers) => {
                "start all machines with https:// in --listen-peer-urls and with --peer-cert-file, or none"
            }
            (Self::NoCommonVersion, Clients) => {
                "the client must support TLS 1.2, or the version in --tls-min-version"
            }
            _ => return None,
        })
    }

    pub(super) fn remedy(self, kind: PortKind) -> &'static str {
        use PortKind::{Clients, Peers};
        match (self, kind) {
            (Self::NoCertificate | Self::WrongUsage | Self::InvalidCertificate, Clients) => {
                "give it a client certificate of a CA in --client-ca-file, for example from etcd cert client USER"
            }
            (Self::UnknownAuthority, Clients) => {
                "add its CA to --client-ca-file, or give it a certificate from etcd cert client USER"
            }
            (Self::Expired | Self::Revoked, Clients) => {
                "give it a new one, for example from etcd cert client USER --renew"
            }
            (Self::NoCertificate | Self::NoCommonProtocol, Peers) => {
                "this is the peer port, for machines of the cluster; clients must use the client port"
            }
            (Self::UnknownAuthority, Peers) => {
                "all machines need the same --server-ca-file, or the same --cluster-secret"
            }
            (
                Self::Expired | Self::Revoked | Self::WrongUsage | Self::InvalidCertificate,
                Peers,
            ) => {
                "replace its --server-cert, for example with etcd cert machine NAME --host HOST --renew"
            }
            (Self::RestrictedAuthority, _) => {
                "use a CA whose usages permit keyCertSign and clientAuth, and whose pathlen permits its intermediates"
            }
            (Self::UnsupportedAlgorithm, _) => ALGORITHMS,
            (Self::NotValidYet, _) => "check the clocks of this machine and of the CA",
            (Self::NotTrusted, Clients) => {
                "give the client the CA of this machine (--ca-file, or curl --cacert), and use a host name that the certificate has"
            }
            (Self::NotTrusted, Peers) => {
                "all machines need the same --server-ca-file or --cluster-secret, and the certificate must name the host in --advertise-peer"
            }
            (Self::OwnInvalid, _) => {
                "check the client's clock, or replace the certificate, for example with etcd cert machine NAME --host HOST --renew"
            }
            (Self::PlainOnTlsPort, Clients) => "use https://",
            (Self::PlainOnTlsPort, Peers) => {
                "start the other machine with --server-cert, --cluster-secret or --join-token; clients must use the client port"
            }
            (Self::TlsOnPlainPort, Clients) => {
                "use http://; --auto-tls or --client-cert enables TLS for clients, but not for monitoring"
            }
            (Self::TlsOnPlainPort, Peers) => {
                "start all machines with --server-cert or --peer-auto-tls, or none"
            }
            (Self::NoCommonVersion, Clients) => {
                "the client must support TLS 1.2, or the version in --tls-min"
            }
            (Self::NoCommonVersion, Peers) => {
                "machines use TLS 1.3; clients must use the client port"
            }
            (Self::NoCommonCipher, _) => "enable ECDHE with AES-GCM or ChaCha20 in the client",
            (Self::NoCommonProtocol, Clients) => {
                "clients must offer h2 or http/1.1; for machines, -C requires the peer port"
            }
            (Self::Timeout, _) => "check the load of the client, and the network",
            (Self::Other, _) => "look for the reason in the client's log",
        }
    }
}

/// What makes refusals alike: the client's network, the local port, and the cause.
type RefusalKey = (IpAddr, u16, RefusalCause);

/// The rate limit of the lines.
struct LineLimit {
    /// The start of the interval.
    since: Option<Instant>,
    /// What was logged in the interval.
    logged: BTreeSet<RefusalKey>,
    /// The number of refusals since the last line.
    omitted: u64,
}

impl LineLimit {
    const fn new() -> Self {
        Self { since: None, logged: BTreeSet::new(), omitted: 0 }
    }

    /// Counts a refusal. If it is to be logged, returns the number of those omitted before it.
    fn admit(&mut self, key: RefusalKey, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now.duration_since(since) >= INTERVAL) {
            self.since = Some(now);
            self.logged.clear();
        }
        if self.logged.len() < MAX_LINES && self.logged.insert(key) {
            return Some(std::mem::take(&mut self.omitted));
        }
        self.omitted += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(host: u8, cause: RefusalCause) -> RefusalKey {
        (IpAddr::from([10, 0, 0, host]), 4001, cause)
    }

    #[test]
    fn repeated_refusal_is_logged_once_in_an_interval_and_counted() {
        let (mut limit, now) = (LineLimit::new(), Instant::now());
        assert_eq!(limit.admit(key(1, RefusalCause::Expired), now), Some(0));
        assert_eq!(limit.admit(key(1, RefusalCause::Expired), now), None);
        assert_eq!(limit.admit(key(1, RefusalCause::Revoked), now), Some(1));
        assert_eq!(limit.admit(key(2, RefusalCause::Expired), now), Some(0));
        assert_eq!(limit.admit(key(1, RefusalCause::Expired), now + INTERVAL), Some(0));
    }

    #[test]
    fn many_clients_get_a_limited_number_of_lines() {
        let (mut limit, now) = (LineLimit::new(), Instant::now());
        let lines = (0..100).filter_map(|host| limit.admit(key(host, RefusalCause::Other), now));
        assert_eq!(lines.count(), MAX_LINES);
        let omitted = 100 - MAX_LINES as u64;
        assert_eq!(limit.admit(key(99, RefusalCause::Other), now + INTERVAL), Some(omitted));
    }
}
