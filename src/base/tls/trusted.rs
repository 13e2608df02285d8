//! The file of CAs. webpki takes each certificate in it for a CA, so a client whose own certificate is listed there
//! could issue one for any user. Here, one that is no CA issues none.
//!
//! Release 0.9.0 also works with a CA that lacks `CA:TRUE`, and refusing that would lock out clients, or split a
//! cluster during an upgrade. So a certificate still issues if it has signed the port's own, or looks like a root.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error, OtherError};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::identity::CertificateIdentity;
use super::signature::{is_issued_by, parse};

/// The certificates in a file of CAs.
#[derive(Debug, Default)]
pub(super) struct TrustedCertificates {
    /// Those that may issue others.
    issuers: Vec<CertificateDer<'static>>,
    /// Those that may not.
    leaves: Vec<CertificateDer<'static>>,
}

impl TrustedCertificates {
    /// Sorts the certificates of the file at `path`, and logs those that are no CAs. `own` is the port's chain.
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        own: &[CertificateDer<'_>],
        path: &Path,
    ) -> Self {
        let may_issue = |certificate: &CertificateDer<'_>| {
            let Some(leaf) = parse(certificate).ok().filter(|it| !is_authority(it)) else {
                return true;
            };
            let mut others = own.iter().filter(|it| *it != certificate).flat_map(|it| parse(it));
            let counts_as_ca = looks_like_root(&leaf) || others.any(|it| is_issued_by(&it, &leaf));
            let (path, name) = (path.display(), leaf.subject().to_string());
            if counts_as_ca {
                tracing::warn!(
                    "{path}: {name:?} is no CA, but counts as one, so its key can issue any certificate; give a CA CA:TRUE, and a client an extended key usage"
                );
            } else {
                tracing::warn!(
                    "{path}: {name:?} is no CA, so certificates that it signs are refused"
                );
            }
            counts_as_ca
        };
        let (issuers, leaves) = certificates.into_iter().partition(may_issue);
        Self { issuers, leaves }
    }

    /// Sorts what a client trusts: CAs, and the certificates of servers themselves.
    pub(super) fn of_client(certificates: Vec<CertificateDer<'static>>) -> Self {
        let may_issue = |it: &CertificateDer<'_>| {
            parse(it).is_ok_and(|it| is_authority(&it) || looks_like_root(&it))
        };
        let (issuers, leaves) = certificates.into_iter().partition(may_issue);
        Self { issuers, leaves }
    }

    /// Takes each certificate for a CA.
    pub(super) fn all_issuers(issuers: Vec<CertificateDer<'static>>) -> Self {
        Self { issuers, leaves: Vec::new() }
    }

    /// Returns the CAs, and the certificates that count as such.
    pub(super) fn issuers(&self) -> &[CertificateDer<'static>] {
        &self.issuers
    }

    /// Returns whether the certificate is itself in the file.
    pub(super) fn contains(&self, certificate: &CertificateDer<'_>) -> bool {
        self.issuers.iter().chain(&self.leaves).any(|trusted| trusted == certificate)
    }

    /// Returns the CAs.
    pub(super) fn authorities(&self) -> impl Iterator<Item = X509Certificate<'_>> {
        self.issuers.iter().flat_map(|it| parse(it)).filter(is_authority)
    }

    /// Returns when the first CA expires. It stays trusted, as in RFC 5280.
    pub(super) fn first_expiry(&self) -> Option<SystemTime> {
        self.issuers.iter().filter_map(|it| CertificateIdentity::of(it)).map(|it| it.until).min()
    }

    /// Refuses a certificate if one that is no CA has signed it, or one of its intermediates.
    pub(super) fn check_issuers(
        &self,
        own: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        if self.leaves.is_empty() || self.contains(own) {
            return Ok(());
        }
        for shown in [own].into_iter().chain(between) {
            let shown = parse(shown)?;
            if self.leaves.iter().flat_map(|it| parse(it)).any(|leaf| is_issued_by(&shown, &leaf)) {
                let cause = OtherError(Arc::new(webpki::Error::EndEntityUsedAsCa));
                return Err(CertificateError::Other(cause).into());
            }
        }
        Ok(())
    }
}

/// Returns whether a certificate is its own issuer, and names neither hosts nor usages as a client's or server's would.
fn looks_like_root(trusted: &X509Certificate<'_>) -> bool {
    trusted.subject().as_raw() == trusted.issuer().as_raw()
        && matches!(trusted.subject_alternative_name(), Ok(None))
        && matches!(trusted.extended_key_usage(), Ok(None))
}

/// Version 1 cannot say so, and counts as one, as in etcd.
fn is_authority(trusted: &X509Certificate<'_>) -> bool {
    trusted.is_ca() || trusted.version() == X509Version::V1
}
