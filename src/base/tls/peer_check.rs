//! Which certificates count as those of machines.
//!
//! A certificate of the peer port's authority may name its machine in the URI `etcd:NAME`; it is then
//! valid for that machine only. The checks differ in what they do with other certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::identity::{CertificateIdentity, CommonName};
use super::provider;

/// The check of the certificates of other machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PeerCheck {
    /// They must name their machine if this machine's own does, or if clients have the same authority.
    #[default]
    LikeOwn,
    /// They must name their machine.
    Named,
    /// They need not name their machine, unless clients have the same authority.
    AnyOfAuthority,
    /// They need not name their machine, whatever authority clients have. They must be issued for a
    /// server, and have an allowed name.
    Servers(AllowedNames),
    /// Any certificate is accepted: connections are encrypted, and not authenticated.
    Unverified,
}

/// The names that a certificate may have. An empty list allows any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedNames {
    /// The common names.
    pub common_names: Vec<String>,
    /// The host names and addresses, for one of which it must be valid.
    pub hosts: Vec<String>,
}

impl PeerCheck {
    /// Returns whether certificates must name their machine, given this machine's own, and whether
    /// clients have the same authority.
    pub(super) fn needs_name(&self, own: &CertificateIdentity, is_shared: bool) -> bool {
        match self {
            Self::LikeOwn => is_shared || !own.machines.is_empty(),
            Self::Named => true,
            Self::AnyOfAuthority => is_shared,
            Self::Servers(_) | Self::Unverified => false,
        }
    }

    /// Returns why a verified certificate is of no machine, whichever it names.
    pub(super) fn objection(
        &self,
        certificate: &CertificateDer<'_>,
        identity: &CertificateIdentity,
    ) -> Option<&'static str> {
        let Self::Servers(AllowedNames { common_names, hosts }) = self else { return None };
        let has_common_name = |name: &String| identity.common_name(CommonName::Last) == Some(name);
        if !identity.is_for_servers {
            Some("its certificate is for clients only")
        } else if !common_names.is_empty() && !common_names.iter().any(has_common_name) {
            Some("the common name of its certificate is not in --peer-cert-allowed-cn")
        } else if !hosts.is_empty() && !hosts.iter().any(|it| is_valid_for(certificate, it)) {
            Some("its certificate is valid for no host in --peer-cert-allowed-hostname")
        } else {
            None
        }
    }
}

fn is_valid_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let parsed = ParsedCertificate::try_from(certificate).ok().zip(ServerName::try_from(host).ok());
    parsed.is_some_and(|(certificate, host)| verify_server_name(&certificate, &host).is_ok())
}

/// The verifier of [`PeerCheck::Unverified`]. It only checks that the other side has the private key.
#[derive(Debug)]
pub(super) struct AnyCertificate(WebPkiSupportedAlgorithms);

impl AnyCertificate {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(provider().signature_verification_algorithms))
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _own: &CertificateDer<'_>,
        _between: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

impl ClientCertVerifier for AnyCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _own: &CertificateDer<'_>,
        _between: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
