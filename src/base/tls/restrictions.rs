//! The restrictions of a CA that etcd applies to clients, and webpki does not: all those of a trusted CA, and the key
//! usage of an intermediate.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_parser::prelude::X509Certificate;

use super::provider;
use super::signature::parse;

/// Each path to a trusted CA has one that may not issue the certificate.
#[derive(Debug, thiserror::Error)]
#[error("restricted CA")]
pub(super) struct RestrictedAuthority;

/// Checks that the certificate of a client has a valid path on which every CA may issue it.
pub(super) fn check_restrictions(
    trusted: &[CertificateDer<'_>],
    own: &CertificateDer<'_>,
    between: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let own = EndEntityCert::try_from(own).map_err(|_| CertificateError::BadEncoding)?;
    let algorithms = provider().signature_verification_algorithms.all;
    for root in trusted {
        let Ok(anchor) = anchor_from_trusted_cert(root) else { continue };
        let check = |path: &VerifiedPath<'_>| {
            let issuers =
                path.intermediate_certificates().map(webpki::Cert::der).chain([root.clone()]);
            let is_permitted = issuers
                .zip(0..)
                .all(|(it, below)| parse(&it).is_ok_and(|it| may_issue_for_clients(&it, below)));
            is_permitted.then_some(()).ok_or(webpki::Error::UnknownIssuer)
        };
        let anchors = [anchor];
        let usage = KeyUsage::client_auth();
        if own
            .verify_for_usage(algorithms, &anchors, between, now, usage, None, Some(&check))
            .is_ok()
        {
            return Ok(());
        }
    }
    Err(CertificateError::Other(OtherError(Arc::new(RestrictedAuthority))).into())
}

/// Returns whether a CA may issue the certificates of clients through so many intermediates.
pub(super) fn may_issue_for_clients(issuer: &X509Certificate<'_>, below: u32) -> bool {
    let max_below = issuer.basic_constraints().map(|it| it?.value.path_len_constraint);
    let usages = issuer.extended_key_usage();
    max_below.is_ok_and(|max| max.is_none_or(|max| below <= max))
        && issuer.key_usage().is_ok_and(|it| it.is_none_or(|it| it.value.key_cert_sign()))
        && usages.is_ok_and(|it| it.is_none_or(|it| it.value.any || it.value.client_auth))
}
