//! The certificates that etcd accepts, and webpki does not. Only the flags of etcd enable these rules.
//!
//! | certificate | is accepted |
//! |---|---|
//! | one that is itself in the file of CAs | within its dates, usages and hosts |
//! | a client's of X.509 v1, which has no extensions | within its dates, if a CA in that file has signed it |
//!
//! A revocation list in DER counts as in etcd: by serial numbers alone, with any signature. For the certificates
//! above, so does one in PEM. webpki verifies all signatures, with the algorithms of rustls.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{ExtendedKeyUsage, FromDer as _, X509Certificate, X509Version};

use super::provider;
use super::revocation::{is_revoked, signature_methods};

/// What these rules need of the files of a port.
#[derive(Debug, Default)]
pub(super) struct EtcdRules {
    /// The file of CAs.
    trusted: Vec<CertificateDer<'static>>,
    /// The certificates in it that are no CAs.
    leaves: Vec<CertificateDer<'static>>,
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
    pub(super) fn new(trusted: Vec<CertificateDer<'static>>) -> Self {
        let leaves = trusted.iter().filter(|it| parse(it).is_ok_and(|it| !is_authority(&it)));
        Self { leaves: leaves.cloned().collect(), trusted, ..Self::default() }
    }

    fn is_trusted(&self, certificate: &CertificateDer<'_>) -> bool {
        self.trusted.iter().any(|trusted| trusted == certificate)
    }

    /// Refuses what etcd refuses, and webpki may accept: that takes each certificate in the file for a CA.
    fn check_chain(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        if self.revoked.is_empty() && self.leaves.is_empty() {
            return Ok(());
        }
        for shown in [own].into_iter().chain(between) {
            let shown = parse(shown)?;
            check_unlisted(&shown, &self.revoked)?;
            if !self.is_trusted(own) && issuers(&shown, &self.leaves).next().is_some() {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        Ok(())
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

    /// Checks that a valid CA in the file has signed the certificate of a client.
    fn check_issuer(&self, own: &X509Certificate<'_>, now: UnixTime) -> Result<(), Error> {
        let is_valid = |issuer| {
            may_issue_any(&issuer) && self.check(&issuer, |it| it.client_auth, now).is_ok()
        };
        let is_issued = issuers(own, &self.trusted).any(is_valid);
        if is_issued { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match X509Certificate::from_der(certificate) {
        Ok(([], parsed)) => Ok(parsed),
        _ => Err(CertificateError::BadEncoding.into()),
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

/// Returns those of some certificates that have signed another one.
fn issuers<'c>(
    own: &X509Certificate<'_>,
    candidates: &'c [CertificateDer<'_>],
) -> impl Iterator<Item = X509Certificate<'c>> {
    let (signed, signature) = (own.tbs_certificate.as_ref(), &own.signature_value.data);
    let algorithms = provider().signature_verification_algorithms.all;
    candidates.iter().filter_map(|it| parse(it).ok()).filter(move |issuer| {
        issuer.subject().as_raw() == own.issuer().as_raw()
            && has_signed(issuer, algorithms, signed, signature)
    })
}

/// Version 1 cannot say so, and counts as one.
fn is_authority(trusted: &X509Certificate<'_>) -> bool {
    trusted.is_ca() || trusted.version() == X509Version::V1
}

/// Returns whether a trusted certificate is a CA, and not restricted to some names.
fn may_issue_any(issuer: &X509Certificate<'_>) -> bool {
    is_authority(issuer)
        && issuer.key_usage().is_ok_and(|it| it.is_none_or(|it| it.value.key_cert_sign()))
        && matches!(issuer.name_constraints(), Ok(None))
}

fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let Ok(key) = RawPublicKeyEntity::try_from(&key) else { return false };
    algorithms.iter().any(|it| key.verify_signature(*it, message, signature).is_ok())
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
        self.strict.verify_client_cert(own, between, now).or_else(|refusal| {
            if is_revoked(&refusal) {
                return Err(refusal);
            }
            if !self.rules.is_trusted(own) {
                self.rules.check_issuer(&parse_v1(own).ok_or(refusal)?, now)?;
            }
            self.rules.check(&parse(own)?, |it| it.client_auth, now)?;
            Ok(ClientCertVerified::assertion())
        })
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
        if algorithms.is_some_and(|(_, it)| has_signed(&own, it, message, signed.signature())) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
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
        if verified.as_ref().err().is_none_or(is_revoked) || !self.rules.is_trusted(own) {
            return verified;
        }
        self.rules.check(&parse(own)?, |it| it.server_auth, now)?;
        verify_server_name(&ParsedCertificate::try_from(own)?, host)?;
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!(strict);
}
