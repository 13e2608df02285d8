//! The certificates that etcd accepts, and webpki does not. On a port, only the flags of etcd enable these rules.
//! They also refuse the clients of a CA with `restrictions`.
//!
//! | certificate | is accepted |
//! |---|---|
//! | one that is itself in the file of CAs | within its dates, usages and hosts |
//! | a client's of X.509 v1, which has no extensions | within its dates, if a CA in that file has signed it, or its intermediates |
//!
//! A revocation list in DER counts as in etcd: by serial numbers alone, with any signature. For the certificates
//! above, so does one in PEM.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{ExtendedKeyUsage, ParsedExtension, X509Certificate, X509Version};

use super::provider;
use super::restrictions::{check_restrictions, may_issue_for_clients};
use super::revocation::{is_revoked, signature_methods};
use super::signature::{check_issued_by, check_signature, is_issued_by, parse};
use super::trusted::TrustedCertificates;

/// The maximum number of intermediates of X.509 v1, as in webpki. It bounds the signatures that a handshake verifies.
const MAX_INTERMEDIATES: usize = 6;

/// What these rules need of the files of a port.
#[derive(Debug, Default)]
pub(super) struct EtcdRules {
    /// The file of CAs.
    pub(super) trusted: Arc<TrustedCertificates>,
    /// The serial numbers in a revocation list in DER.
    pub(super) revoked: Vec<Vec<u8>>,
    /// Those in lists in PEM.
    pub(super) revoked_in_pem: Vec<Vec<u8>>,
}

/// Applies the rules beside another verifier.
#[derive(Debug)]
pub(super) struct WithEtcdRules<V> {
    pub(super) strict: V,
    pub(super) rules: Arc<EtcdRules>,
}

/// Returns whether usages include the one that is needed.
type Usage = fn(&ExtendedKeyUsage<'_>) -> bool;

impl EtcdRules {
    /// Refuses a chain with a certificate that the list in DER has.
    fn check_chain(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        if self.revoked.is_empty() {
            return Ok(());
        }
        [own]
            .into_iter()
            .chain(between)
            .try_for_each(|it| check_unlisted(&parse(it)?, &self.revoked))
    }

    /// Checks all of a certificate but its issuer and its hosts.
    fn check(
        &self,
        certificate: &X509Certificate<'_>,
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (now, validity) = (now.as_secs().cast_signed(), certificate.validity());
        let usages = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        let fault = if now < validity.not_before.timestamp() {
            CertificateError::NotValidYet
        } else if now > validity.not_after.timestamp() {
            CertificateError::Expired
        } else if usages.is_some_and(|it| !it.value.any && !usage(it.value)) {
            CertificateError::InvalidPurpose
        } else {
            return check_unlisted(certificate, &self.revoked_in_pem);
        };
        Err(fault.into())
    }

    /// Checks that valid CAs lead from the certificate of a client to one in the file. The intermediates may be in
    /// any order; of several that fit, the first counts.
    fn check_path<'c>(
        &self,
        mut signed: X509Certificate<'c>,
        between: &'c [CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let between = between.iter().take(MAX_INTERMEDIATES).flat_map(|it| parse(it));
        let mut unused: Vec<_> = between.filter(is_intermediate).collect();
        let (mut below, mut fault) = (0, CertificateError::UnknownIssuer);
        loop {
            let is_valid = |issuer: &X509Certificate<'_>| {
                may_issue_for_clients(issuer, below)
                    && matches!(issuer.name_constraints(), Ok(None))
                    && self.check(issuer, |it| it.client_auth, now).is_ok()
            };
            for authority in self.trusted.authorities().filter(is_valid) {
                match check_issued_by(&signed, &authority) {
                    Ok(()) => return Ok(()),
                    Err(CertificateError::UnknownIssuer) => {}
                    Err(other) => fault = other,
                }
            }
            let Some(next) = unused.iter().position(|it| is_valid(it) && is_issued_by(&signed, it))
            else {
                return Err(fault.into());
            };
            (signed, below) = (unused.remove(next), below + 1);
        }
    }
}

fn parse_v1(certificate: &[u8]) -> Option<X509Certificate<'_>> {
    parse(certificate)
        .ok()
        .filter(|it| it.version() == X509Version::V1 && it.extensions().is_empty())
}

fn check_unlisted(certificate: &X509Certificate<'_>, revoked: &[Vec<u8>]) -> Result<(), Error> {
    let is_listed = revoked.iter().any(|serial| serial == certificate.raw_serial());
    if is_listed { Err(CertificateError::Revoked.into()) } else { Ok(()) }
}

/// Returns whether a certificate says that it is a CA, and has no critical extension that these rules would overlook.
fn is_intermediate(shown: &X509Certificate<'_>) -> bool {
    use ParsedExtension::{BasicConstraints, ExtendedKeyUsage, KeyUsage};
    let mut critical = shown.extensions().iter().filter(|it| it.critical);
    shown.is_ca()
        && critical.all(|it| {
            matches!(it.parsed_extension(), BasicConstraints(_) | KeyUsage(_) | ExtendedKeyUsage(_))
        })
}

impl<V: ClientCertVerifier> ClientCertVerifier for WithEtcdRules<V> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.rules.check_chain(own, between)?;
        let trusted = &self.rules.trusted;
        match self.strict.verify_client_cert(own, between, now) {
            Ok(_) if trusted.contains(own) => {}
            Ok(_) => check_restrictions(trusted.issuers(), own, between, now)?,
            Err(refusal) if is_revoked(&refusal) => return Err(refusal),
            Err(refusal) => {
                if !trusted.contains(own) {
                    self.rules.check_path(parse_v1(own).ok_or(refusal)?, between, now)?;
                }
                self.rules.check(&parse(own)?, |it| it.client_auth, now)?;
            }
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = parse_v1(certificate) else {
            return self.strict.verify_tls12_signature(message, certificate, signed);
        };
        let mut schemes = provider().signature_verification_algorithms.mapping.iter();
        let algorithms = schemes.find(|(scheme, _)| *scheme == signed.scheme);
        check_signature(&own, algorithms.map_or(&[], |it| it.1), message, signed.signature())?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(own) = parse_v1(certificate) else {
            return self.strict.verify_tls13_signature(message, certificate, signed);
        };
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(
            message,
            &own.public_key().raw.into(),
            signed,
            &algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.strict.supported_verify_schemes()
    }
}

impl<V: ServerCertVerifier> ServerCertVerifier for WithEtcdRules<V> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.rules.check_chain(own, between)?;
        let verified = self.strict.verify_server_cert(own, between, host, ocsp, now);
        if verified.as_ref().err().is_none_or(is_revoked) || !self.rules.trusted.contains(own) {
            return verified;
        }
        self.rules.check(&parse(own)?, |it| it.server_auth, now)?;
        verify_server_name(&ParsedCertificate::try_from(own)?, host)?;
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!(strict);
}
