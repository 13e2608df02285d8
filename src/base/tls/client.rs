//! TLS for clients of a machine: the trusted certificate authorities, and an optional client
//! certificate. As in etcd, a server's own certificate may be trusted, and that of the client may be of X.509 v1.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsConnector, client};

use super::etcd_rules::EtcdRules;
use super::files::{TlsFault, TlsFileError, TrustedAuthorities, at, certificates, key, read};
use super::revocation::server_verifier;
use super::trusted::TrustedCertificates;
use super::{host_of, provider};

/// The TLS configuration of a client. Clones share it.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads the trusted certificate authorities, and the client certificate with its key, if any.
    ///
    /// # Errors
    ///
    /// If a file is missing or invalid.
    pub fn open(ca: &Path, own: Option<(PathBuf, PathBuf)>) -> Result<Self, TlsFileError> {
        // The CA of a machine may lack its mark: see `trusted`.
        Self::read(&[ca.to_owned()], TrustedCertificates::all_issuers, own)
    }

    /// As [`Self::open`], for an etcd. A certificate that is no CA vouches only for itself.
    pub fn for_etcd(
        trusted: &[PathBuf],
        own: Option<(PathBuf, PathBuf)>,
    ) -> Result<Self, TlsFileError> {
        Self::read(trusted, TrustedCertificates::of_client, own)
    }

    fn read(
        trusted: &[PathBuf],
        sort: fn(Vec<CertificateDer<'static>>) -> TrustedCertificates,
        own: Option<(PathBuf, PathBuf)>,
    ) -> Result<Self, TlsFileError> {
        let all = trusted.iter().map(|path| chain(path)).collect::<Result<Vec<_>, _>>()?.concat();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(all.iter().cloned());
        let certificates = Arc::new(sort(all));
        let rules = EtcdRules { trusted: Arc::clone(&certificates), ..EtcdRules::default() };
        let verifier = server_verifier(&TrustedAuthorities {
            roots: Arc::new(roots),
            certificates,
            revoked: Vec::new(),
            of_etcd: Some(Arc::new(rules)),
        });
        let config = verifier.and_then(|verifier| {
            let config = ClientConfig::builder_with_provider(provider());
            let config = config.with_safe_default_protocol_versions()?.dangerous();
            Ok(config.with_custom_certificate_verifier(verifier))
        });
        let config = at(trusted.first().map_or(Path::new(""), PathBuf::as_path), config)?;
        let config = match own {
            None => config.with_no_client_auth(),
            Some((cert, key)) => {
                let own = SingleCertAndKey::from(identity(&cert, &key)?);
                config.with_client_cert_resolver(Arc::new(own))
            }
        };
        Ok(Self(Arc::new(config)))
    }

    /// Returns the configuration for gRPC.
    pub fn with_http2(&self) -> Self {
        let mut config = ClientConfig::clone(&self.0);
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self(Arc::new(config))
    }

    /// Trusts a single certificate authority, and presents no certificate.
    ///
    /// # Errors
    ///
    /// If it is not a valid certificate authority.
    pub fn trusting(authority: CertificateDer<'static>) -> Result<Self, TlsFault> {
        let mut roots = RootCertStore::empty();
        roots.add(authority)?;
        let config =
            ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = config?.with_root_certificates(roots);
        Ok(Self(Arc::new(config.with_no_client_auth())))
    }

    /// Returns the rustls configuration.
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0)
    }

    /// Performs the TLS handshake with the server at `host:port`.
    ///
    /// # Errors
    ///
    /// If the handshake fails, or the certificate is not issued for this host.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        address: &str,
        stream: S,
    ) -> io::Result<Box<client::TlsStream<S>>> {
        let connector = TlsConnector::from(self.config());
        Ok(Box::new(connector.connect(host_of(address)?, stream).await?))
    }
}

fn chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    at(path, read(path).and_then(|pem| certificates(&pem)))
}

/// Reads a certificate and its key.
fn identity(cert: &Path, own_key: &Path) -> Result<CertifiedKey, TlsFileError> {
    let signer = read(own_key).and_then(|pem| key(&pem)).and_then(|key| {
        provider().key_provider.load_private_key(key).map_err(|_| TlsFault::UnsupportedKey)
    });
    let own = CertifiedKey::new(chain(cert)?, at(own_key, signer)?);
    // Any other error means that rustls cannot parse the certificate, as for X.509 v1.
    if own.keys_match() == Err(rustls::InconsistentKeys::KeyMismatch.into()) {
        return at(own_key, Err(TlsFault::KeyMismatch(cert.to_owned())));
    }
    Ok(own)
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientTls")
    }
}
