//! Verifies single signatures, where webpki's check of a whole chain does not apply. webpki does the cryptography,
//! with the algorithms of rustls.

use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, Error};
use webpki::RawPublicKeyEntity;
use x509_parser::asn1_rs::Oid;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::provider;

/// Parses a certificate in DER.
pub(super) fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match X509Certificate::from_der(certificate) {
        Ok(([], parsed)) => Ok(parsed),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

/// Returns whether a certificate names an issuer, and has its signature.
pub(super) fn is_issued_by(own: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    check_issued_by(own, issuer).is_ok()
}

/// Checks that a certificate names an issuer, and has its signature.
pub(super) fn check_issued_by(
    own: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    if issuer.subject().as_raw() != own.issuer().as_raw() {
        return Err(CertificateError::UnknownIssuer);
    }
    let mut algorithms = provider().signature_verification_algorithms.all.to_vec();
    algorithms.retain(|it| {
        Oid::from_der(&it.signature_alg_id())
            .is_ok_and(|(_, id)| id == own.signature_algorithm.algorithm)
    });
    check_signature(issuer, &algorithms, own.tbs_certificate.as_ref(), &own.signature_value.data)
}

/// Checks that the key of a certificate has signed a message, with one of some algorithms.
pub(super) fn check_signature(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), CertificateError> {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let mut fault = CertificateError::UnsupportedSignatureAlgorithmContext {
        signature_algorithm_id: Vec::new(),
        supported_algorithms: Vec::new(),
    };
    for algorithm in algorithms {
        match key.verify_signature(*algorithm, message, signature) {
            Ok(()) => return Ok(()),
            Err(webpki::Error::InvalidSignatureForPublicKey) => {
                fault = CertificateError::BadSignature;
            }
            // The algorithm is for another kind of key.
            Err(_) => {}
        }
    }
    Err(fault)
}
