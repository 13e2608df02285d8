//! Tells without a connection whether a client port accepts a certificate.

use std::path::Path;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate};
use x509_parser::public_key::PublicKey;

use super::files::{TlsFileError, TlsFiles, at, certificates, read};
use super::revocation::client_verifier;
use super::signature::parse;
use super::{ALGORITHMS, PortKind, RefusalCause, provider};

/// The size of the smallest key of RSA that the provider accepts.
const MIN_RSA_BITS: usize = 2048;

/// Returns why a client port with these files refuses the certificate in a file, and the remedy.
pub fn objection_to_client(port: &TlsFiles, path: &Path) -> Result<Option<String>, TlsFileError> {
    let chain = at(path, read(path).and_then(|pem| certificates(&pem)))?;
    let authorities = port.parse(&port.read()?)?.authorities;
    let Some((authorities, (own, between))) = authorities.zip(chain.split_first()) else {
        return Ok(None);
    };
    let verifier = at(&port.cert, client_verifier(&authorities, false))?;
    let cause = match verifier.verify_client_cert(own, between, UnixTime::now()) {
        Ok(_) if has_supported_key(own) => return Ok(None),
        Ok(_) => RefusalCause::UnsupportedAlgorithm,
        Err(error) => RefusalCause::of(&error),
    };
    if matches!(cause, RefusalCause::InvalidCertificate | RefusalCause::WrongUsage)
        && let Some(feature) = feature_of_etcd(&chain)
    {
        let path = path.display();
        return Ok(Some(format!(
            "{path}: unlike etcd, this store refuses {feature}; issue it again without that"
        )));
    }
    let remedy = match cause.remedy_of_etcd(PortKind::Clients).filter(|_| port.are_of_etcd) {
        _ if cause == RefusalCause::UnsupportedAlgorithm => ALGORITHMS,
        remedy => remedy.unwrap_or(cause.remedy(PortKind::Clients)),
    };
    Ok(Some(format!("{}: {}; {remedy}", path.display(), cause.description())))
}

/// Names what a client's certificate or one of its intermediates has that only etcd accepts.
fn feature_of_etcd(chain: &[CertificateDer<'_>]) -> Option<&'static str> {
    let chain: Vec<_> = chain.iter().flat_map(|it| parse(it)).collect();
    if chain.first()?.is_ca() {
        return Some("CA:TRUE in the certificate of a client");
    }
    chain.iter().flat_map(|it| it.extensions()).find_map(|it| match it.parsed_extension() {
        ParsedExtension::CertificatePolicies(_) if it.critical => Some("a critical policy"),
        ParsedExtension::ExtendedKeyUsage(usages) if usages.any && !usages.client_auth => {
            Some("anyExtendedKeyUsage in place of clientAuth, also in an intermediate")
        }
        _ => None,
    })
}

/// Returns whether the signature of a handshake with this certificate can be verified.
fn has_supported_key(certificate: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    let key = certificate.public_key();
    let is_short = matches!(key.parsed(), Ok(PublicKey::RSA(rsa)) if rsa.key_size() < MIN_RSA_BITS);
    let mut algorithms = provider().signature_verification_algorithms.all.iter();
    !is_short
        && algorithms.any(|it| memchr::memmem::find(key.raw, &it.public_key_alg_id()).is_some())
}
