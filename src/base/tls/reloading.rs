//! The TLS configuration of a port, which is replaced when its files change. If the new files are missing or
//! invalid, the previous configuration stays in use. So it does if other machines would refuse the new certificate:
//! the cluster would stop once its connections are replaced. New revocation lists of its CAs apply in both cases.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector, server};

use super::expiry::{Deadlines, Reminders};
use super::files::{Contents, Material, TlsFault, TlsFileError, TlsFiles, TrustedAuthorities};
use super::flag_names::PortKind;
use super::identity::CertificateIdentity;
use super::peer_check::{AnyCertificate, PeerCheck};
use super::protocols::ClientProtocols;
use super::refusal::{HandshakeAddresses, RefusalCause};
use super::revocation::{client_verifier, server_verifier};
use super::session::{ServerConnection, Session};
use super::{ALGORITHMS, host_of, provider};
use crate::metrics::Metrics;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;

/// The interval at which the files are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of sessions that can be resumed, which halves the cost of a handshake.
const SESSIONS: usize = 4096;

/// The use of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Clients use HTTP, with these versions of TLS.
    Clients(ClientProtocols),
    /// The machines of the cluster use the peer protocol with TLS 1.3, and present certificates.
    Peers {
        /// The check of these certificates.
        check: PeerCheck,
        /// Whether machines without a certificate are accepted, so that they can join.
        allow_joining: bool,
    },
}

impl Purpose {
    fn versions_and_provider(
        &self,
    ) -> (Vec<&'static SupportedProtocolVersion>, Arc<CryptoProvider>) {
        match self {
            Self::Clients(protocols) => (protocols.versions(), protocols.provider()),
            Self::Peers { .. } => (vec![&TLS13], provider()),
        }
    }

    /// Returns the verifier of those who connect to the port, if they need a certificate.
    fn client_verifier(
        &self,
        authorities: Option<&TrustedAuthorities>,
    ) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsFault> {
        let allow_joining = match self {
            Self::Peers { check: PeerCheck::Unverified, .. } => {
                return Ok(Some(AnyCertificate::new()));
            }
            Self::Peers { allow_joining, .. } => *allow_joining,
            Self::Clients(_) => false,
        };
        authorities.map(|it| client_verifier(it, allow_joining)).transpose()
    }

    /// Returns the verifier of the machines that this one connects to.
    fn server_verifier(
        &self,
        authorities: Option<&TrustedAuthorities>,
    ) -> Result<Option<Arc<dyn ServerCertVerifier>>, TlsFault> {
        match self {
            Self::Peers { check: PeerCheck::Unverified, .. } => Ok(Some(AnyCertificate::new())),
            Self::Peers { .. } => authorities.map(server_verifier).transpose(),
            Self::Clients(_) => Ok(None),
        }
    }

    /// Returns the names of the protocols for ALPN (RFC 7301). The first that a client offers is
    /// used: a proxy may offer both, and need HTTP/2 for gRPC.
    fn protocols(&self) -> Vec<Vec<u8>> {
        match self {
            Self::Clients(_) => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Self::Peers { .. } => vec![b"etcd-peer/1".to_vec()],
        }
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Clients(_) => "clients",
            Self::Peers { .. } => "peers",
        })
    }
}

/// The TLS configuration of a port. Clones share it.
#[derive(Clone)]
pub struct ReloadableTls(Arc<Inner>);

struct Inner {
    files: TlsFiles,
    purpose: Purpose,
    /// The `host:port` at which other machines connect, if new certificates are checked for it.
    peer_address: OnceLock<String>,
    current: watch::Sender<Arc<Current>>,
}

/// The configuration that is in use.
pub(super) struct Current {
    contents: Contents,
    /// The port's certificate, and its intermediates.
    chain: Vec<CertificateDer<'static>>,
    acceptor: TlsAcceptor,
    /// For connections to other machines; `None` for client ports.
    connector: Option<TlsConnector>,
    pub(super) clients: Option<Arc<dyn ClientCertVerifier>>,
    pub(super) servers: Option<Arc<dyn ServerCertVerifier>>,
    deadlines: Deadlines,
    /// Counts the changes of certificate authorities and revocation lists.
    pub(super) authorities_changed: u64,
    /// Whether the certificates of machines must name them.
    pub(super) is_strict: bool,
    /// The check of the certificates of machines; `None` for client ports.
    pub(super) check: Option<PeerCheck>,
}

impl ReloadableTls {
    /// Reads the files of a port.
    ///
    /// # Errors
    ///
    /// If a file is missing or invalid.
    pub fn open(files: TlsFiles, purpose: Purpose) -> Result<Self, TlsFileError> {
        let current = Arc::new(Current::make(&files, files.read()?, &purpose, None)?);
        let current = watch::Sender::new(current);
        Ok(Self(Arc::new(Inner { files, purpose, peer_address: OnceLock::new(), current })))
    }

    /// Refuses new certificates from now on that other machines would refuse at `host:port`.
    pub fn check_renewals_for(&self, address: String) {
        self.0.peer_address.get_or_init(|| address);
    }

    /// Returns why machines with the same settings would refuse the certificate of this peer port, if they reach
    /// it at `host:port`.
    pub fn objection_of_peers(&self, address: &str) -> Option<String> {
        let current = Arc::clone(&self.0.current.borrow());
        self.objection_to(&current, address)
    }

    fn objection_to(&self, current: &Current, address: &str) -> Option<String> {
        let ((own, between), now) = (current.chain.split_first()?, UnixTime::now());
        let (host, identity) = (host_of(address).ok()?, CertificateIdentity::of(own)?);
        let as_server = current.servers.as_ref()?.verify_server_cert(own, between, &host, &[], now);
        let as_client = current.clients.as_ref()?.verify_client_cert(own, between, now);
        let why = match as_server.and(as_client) {
            Err(error) if RefusalCause::of(&error) == RefusalCause::UnsupportedAlgorithm => {
                format!("unsupported algorithm; {ALGORITHMS}")
            }
            Err(error) => error.to_string(),
            Ok(_) if current.is_strict && identity.machines.is_empty() => {
                "it lacks the URI etcd:NAME".to_owned()
            }
            Ok(_) => current.check.as_ref()?.objection(own, &identity)?.to_owned(),
        };
        let (flag, ca) = if self.0.files.are_of_etcd {
            ("--peer-cert-file", "--peer-trusted-ca-file")
        } else {
            ("--server-cert", "--server-ca-file")
        };
        Some(format!(
            "other machines with these settings would refuse {flag}: {why}; it must be from a CA in {ca}, for servers and clients, and for the host {}",
            host.to_str()
        ))
    }

    /// Performs the handshake on an accepted connection. Returns the session if the client has
    /// presented a certificate. Logs a refusal.
    ///
    /// # Errors
    ///
    /// If the handshake fails or takes too long.
    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(Box<server::TlsStream<TcpStream>>, Option<Session>)> {
        self.accept_at_port(stream, true).await
    }

    /// As [`Self::accept`]. Unless it `serves_http2`, it chooses HTTP/1.1 if the client offers it.
    pub async fn accept_at_port(
        &self,
        stream: TcpStream,
        serves_http2: bool,
    ) -> io::Result<(Box<server::TlsStream<TcpStream>>, Option<Session>)> {
        let kind = match self.0.purpose {
            Purpose::Clients(_) => PortKind::Clients,
            Purpose::Peers { .. } => PortKind::Peers,
        };
        let endpoints = HandshakeAddresses::of(&stream, kind);
        self.handshake(stream, serves_http2).await.inspect_err(|error| endpoints.log_failure(error))
    }

    /// As [`Self::accept_at_port`], for any stream. It logs nothing.
    pub async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        serves_http2: bool,
    ) -> io::Result<(Box<server::TlsStream<S>>, Option<Session>)> {
        let changes = self.0.current.subscribe();
        let current = Arc::clone(&changes.borrow());
        let acceptor = if serves_http2 {
            current.acceptor.clone()
        } else {
            let mut config = ServerConfig::clone(current.acceptor.config());
            config.alpn_protocols.reverse();
            Arc::new(config).into()
        };
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream));
        let stream = Box::new(handshake.await??);
        let chain = stream.get_ref().1.peer_certificates();
        let session =
            chain.map(|chain| Session::new(changes, &current, chain, None)).transpose()?;
        Ok((stream, session))
    }

    /// Performs the handshake with the machine at `host:port`.
    ///
    /// # Errors
    ///
    /// If the handshake fails, or the certificate is not issued for this host.
    ///
    /// # Panics
    ///
    /// If this is the configuration of a client port.
    pub async fn dial(&self, address: &str, stream: TcpStream) -> io::Result<ServerConnection> {
        let changes = self.0.current.subscribe();
        let current = Arc::clone(&changes.borrow());
        let connector = current.connector.as_ref().expect("it is a peer port");
        let name = host_of(address)?;
        let handshake = connector.connect(name.clone(), stream);
        let stream = Box::new(tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await??);
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let session = Session::new(changes, &current, chain, Some(name))?;
        Ok(ServerConnection::new(stream, session))
    }

    /// Checks the files periodically and on SIGHUP, and applies changes. Each error is logged once.
    pub async fn watch_files(self, metrics: Metrics) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        let mut refused = None;
        let mut reminders = Reminders::default();
        let port = self.0.purpose.to_string();
        loop {
            let deadlines = self.0.current.borrow().deadlines;
            reminders.log_due(&port, &self.0.files, deadlines);
            metrics.certificate(&port, deadlines.certificate);
            metrics.authority(&port, deadlines.authority);
            let hung_up = async {
                match &mut hangup {
                    Some(hangup) => hangup.recv().await,
                    None => std::future::pending().await,
                }
            };
            // Check the files after the interval or the signal.
            let _woken = tokio::time::timeout(CHECK_INTERVAL, hung_up).await;
            self.check_files(&mut refused).await;
        }
    }

    /// Reads the files now, and applies changes.
    ///
    /// # Errors
    ///
    /// If a file is missing or invalid. The previous configuration then stays in use.
    pub async fn refresh(&self) -> Result<(), TlsFileError> {
        let tls = self.clone();
        blocking(move || tls.reload()).await.map(drop)
    }

    async fn check_files(&self, refused: &mut Option<String>) {
        let tls = self.clone();
        let purpose = &self.0.purpose;
        match blocking(move || tls.reload()).await {
            Ok(is_new) => {
                *refused = None;
                if is_new {
                    tracing::info!("TLS for {purpose}: loaded new certificates and keys");
                }
            }
            Err(error) => {
                let text = ErrorChain(&error).to_string();
                if refused.as_ref() != Some(&text) {
                    tracing::error!(
                        "TLS for {purpose}: cannot load new certificates, keeping the old ones: {text}"
                    );
                    *refused = Some(text);
                }
            }
        }
    }

    /// Reads the files. Returns whether they have changed.
    fn reload(&self) -> Result<bool, TlsFileError> {
        let before = Arc::clone(&self.0.current.borrow());
        let reloaded = self.reload_all(&before);
        // A revoked certificate must not stay valid because of a fault in another file.
        if reloaded.is_err()
            && let Some(contents) = self.0.files.with_new_lists(&before.contents)
            && self.load(contents, &before).is_ok()
        {
            tracing::info!("TLS for {}: loaded new revocation lists", self.0.purpose);
        }
        reloaded
    }

    fn reload_all(&self, before: &Current) -> Result<bool, TlsFileError> {
        let contents = self.0.files.read()?;
        if before.contents == contents {
            return Ok(false);
        }
        self.load(contents, before)?;
        Ok(true)
    }

    /// Replaces the configuration, unless the contents are invalid.
    fn load(&self, contents: Contents, before: &Current) -> Result<(), TlsFileError> {
        let Inner { files, purpose, peer_address, current } = &*self.0;
        let next = Current::make(files, contents, purpose, Some(before))?;
        if let Some(address) = peer_address.get()
            && !before.contents.has_same_certificate(&next.contents)
            && let Some(objection) = self.objection_to(&next, address)
            && self.objection_to(before, address).is_none()
        {
            let fault = TlsFault::RefusedByPeers(objection);
            return Err(TlsFileError { path: files.cert.clone(), fault });
        }
        current.send_replace(Arc::new(next));
        Ok(())
    }
}

impl Current {
    fn make(
        files: &TlsFiles,
        contents: Contents,
        purpose: &Purpose,
        before: Option<&Self>,
    ) -> Result<Self, TlsFileError> {
        let material = files.parse(&contents)?;
        // The validity is only checked for a new certificate: after the current one has expired,
        // changed revocation lists must still be applied.
        if before.is_none_or(|before| !before.contents.has_same_certificate(&contents)) {
            files.check_validity(&material.identity, SystemTime::now())?;
        }
        let changed = before.map_or(0, |before| {
            let is_same = before.contents.has_same_authorities(&contents);
            before.authorities_changed + u64::from(!is_same)
        });
        let with_path = |fault: TlsFault| {
            let path = files.crl.as_ref().or(files.ca.as_ref()).unwrap_or(&files.cert);
            TlsFileError { path: path.clone(), fault }
        };
        let current = Self::of(material, contents, purpose).map_err(with_path)?;
        Ok(Self { authorities_changed: changed, ..current })
    }

    fn of(material: Material, contents: Contents, purpose: &Purpose) -> Result<Self, TlsFault> {
        let Material { own, identity, authorities, is_shared } = material;
        let deadlines = Deadlines {
            certificate: identity.until,
            authority: authorities.as_ref().and_then(|it| it.certificates.first_expiry()),
            revocation_list: contents.next_update(),
        };
        let chain = own.cert.clone();
        let own = Arc::new(SingleCertAndKey::from(own));
        let clients = purpose.client_verifier(authorities.as_ref())?;
        let (versions, provider) = purpose.versions_and_provider();
        let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)?;
        let server = match &clients {
            Some(verifier) => server.with_client_cert_verifier(Arc::clone(verifier)),
            None => server.with_no_client_auth(),
        };
        let mut server = server.with_cert_resolver(Arc::clone(&own) as _);
        server.alpn_protocols = purpose.protocols();
        if clients.is_some() {
            // A resumed session presents no certificate, so revocation lists would not apply to it.
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        } else {
            server.session_storage = ServerSessionMemoryCache::new(SESSIONS);
        }
        let (servers, mut connector) = (purpose.server_verifier(authorities.as_ref())?, None);
        if let Some(verifier) = &servers {
            let mut client = ClientConfig::builder_with_provider(provider)
                .with_protocol_versions(&versions)?
                .dangerous()
                .with_custom_certificate_verifier(Arc::clone(verifier))
                .with_client_cert_resolver(own);
            client.alpn_protocols = purpose.protocols();
            client.resumption = Resumption::disabled();
            connector = Some(TlsConnector::from(Arc::new(client)));
        }
        let check = match purpose {
            Purpose::Peers { check, .. } => Some(check.clone()),
            Purpose::Clients(_) => None,
        };
        let is_strict = check.as_ref().is_some_and(|it| it.needs_name(&identity, is_shared));
        let acceptor = TlsAcceptor::from(Arc::new(server));
        let authorities_changed = 0;
        Ok(Self {
            contents,
            chain,
            acceptor,
            connector,
            clients,
            servers,
            deadlines,
            authorities_changed,
            is_strict,
            check,
        })
    }
}

impl fmt::Debug for ReloadableTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloadableTls").field("files", &self.0.files).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::future;

    use super::*;
    use crate::tls::testing::{Port, connected};
    use crate::util::timeout;

    /// The certificate is revoked after the handshake has begun with the previous configuration.
    #[tokio::test]
    async fn client_revoked_during_handshake_is_detected() {
        timeout::begin();
        let Port { tls, client, folder, authority, .. } = &Port::create();
        let (here, there, address) = connected().await;
        let mut accepting = Box::pin(tls.accept(there));
        tokio::select! {
            biased;
            _ = &mut accepting => unreachable!("the client has sent nothing"),
            () = future::ready(()) => {}
        }
        folder.revoke(authority, "client").unwrap();
        assert!(tls.reload().unwrap(), "the list has changed");
        let (accepted, connected) = tokio::join!(accepting, client.connect(&address, here));
        let (_stream, session) = accepted.unwrap();
        connected.unwrap();
        tokio::time::timeout(CHECK_INTERVAL, session.unwrap().until_expired()).await.unwrap();
    }
}
