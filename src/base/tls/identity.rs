//! The identity, issuer and validity of a certificate.

use std::borrow::Cow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, SecondsFormat, Utc};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension, X509Extension};
use x509_parser::prelude::{FromDer as _, X509Version};
use x509_parser::revocation_list::CertificateRevocationList;

/// The scheme of a URI that names a machine.
const SCHEME: &str = "etcd";

/// The characters that need no encoding in a URI.
const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The identity and validity of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CertificateIdentity {
    /// The names of machines, from the alternative names of the form `etcd:NAME`. A malformed name
    /// is an empty string, which matches no machine.
    pub machines: Vec<String>,
    /// The common names, in their order; `None` for one that is not text.
    common_names: Vec<Option<String>>,
    /// Whether its extended key usages, if it has any, include that of a server. X.509 v1 can name no host.
    pub(crate) is_for_servers: bool,
    /// The serial number.
    pub serial: Vec<u8>,
    /// The start of the validity.
    pub from: SystemTime,
    /// The end of the validity.
    pub until: SystemTime,
}

/// Which common name counts, if a certificate has several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommonName {
    /// The first one, with this program's own flags.
    First,
    /// The last one, as in etcd.
    Last,
}

/// The issuer of a certificate or revocation list. Two certificate authorities may have the same
/// name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Issuer {
    /// The distinguished name, in DER.
    pub name: Vec<u8>,
    /// The key identifier, if there is one.
    pub key: Option<Vec<u8>>,
}

impl Issuer {
    /// Returns the issuer of a certificate in DER; `None` if it is malformed.
    pub(super) fn of(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let name = certificate.issuer().as_raw().to_vec();
        Some(Self { name, key: key_identifier(certificate.extensions(), false) })
    }

    /// Returns the issuer of a revocation list in DER; `None` if it is malformed.
    pub(super) fn of_list(list: &[u8]) -> Option<Self> {
        let (_, list) = CertificateRevocationList::from_der(list).ok()?;
        let name = list.issuer().as_raw().to_vec();
        Some(Self { name, key: key_identifier(list.extensions(), false) })
    }

    /// Returns the issuer that a certificate authority is, given its certificate in DER; `None` if
    /// it is malformed.
    pub(super) fn authority(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let name = certificate.subject().as_raw().to_vec();
        Some(Self { name, key: key_identifier(certificate.extensions(), true) })
    }

    /// Returns whether both are the same certificate authority, according to their identifiers.
    pub(super) fn may_be(&self, other: &Self) -> bool {
        let keys = self.key.as_ref().zip(other.key.as_ref());
        self.name == other.name && keys.is_none_or(|(own, other)| own == other)
    }
}

/// Returns the identifier of the certificate's own key or, if `is_own` is false, of its issuer's
/// key.
fn key_identifier(extensions: &[X509Extension<'_>], is_own: bool) -> Option<Vec<u8>> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(key) if is_own => Some(key.0.to_vec()),
        ParsedExtension::AuthorityKeyIdentifier(authority) if !is_own => {
            authority.key_identifier.as_ref().map(|key| key.0.to_vec())
        }
        _ => None,
    })
}

/// Returns the serial numbers in a revocation list in DER; `None` if it is malformed.
pub(super) fn revoked(list: &[u8]) -> Option<Vec<Vec<u8>>> {
    let ([], list) = CertificateRevocationList::from_der(list).ok()? else { return None };
    let serials = list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec());
    Some(serials.collect())
}

/// Returns when a revocation list in DER is due to be replaced; `None` if it does not say, or is malformed.
pub(super) fn next_update(list: &[u8]) -> Option<SystemTime> {
    let (_, list) = CertificateRevocationList::from_der(list).ok()?;
    Some(time(list.next_update()?.timestamp()))
}

impl CertificateIdentity {
    /// Parses a certificate in DER; `None` if it is malformed.
    pub(super) fn of(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let machines = names.filter_map(|name| match name {
            GeneralName::URI(uri) => {
                let (scheme, name) = uri.split_once(':')?;
                // A malformed name must still mark the certificate as that of a machine.
                let name = percent_decode_str(name).decode_utf8().map(Cow::into_owned);
                scheme.eq_ignore_ascii_case(SCHEME).then(|| name.unwrap_or_default())
            }
            _ => None,
        });
        let common_names = certificate.subject().iter_common_name();
        let validity = certificate.validity();
        let usages = certificate.extended_key_usage();
        Some(Self {
            machines: machines.collect(),
            common_names: common_names.map(|name| name.as_str().ok().map(str::to_owned)).collect(),
            is_for_servers: certificate.version() != X509Version::V1
                && usages.is_ok_and(|it| it.is_none_or(|it| it.value.server_auth || it.value.any)),
            serial: certificate.raw_serial().to_vec(),
            from: time(validity.not_before.timestamp()),
            until: time(validity.not_after.timestamp()),
        })
    }

    /// Returns the common name; `None` if there is none, or it is not text.
    pub(super) fn common_name(&self, which: CommonName) -> Option<&str> {
        match which {
            CommonName::First => self.common_names.first()?.as_deref(),
            CommonName::Last => self.common_names.last()?.as_deref(),
        }
    }

    /// Returns the URI for the certificate of a machine (RFC 3986).
    pub(super) fn uri(machine: &str) -> String {
        format!("{SCHEME}:{}", utf8_percent_encode(machine, UNRESERVED))
    }
}

/// Converts seconds since 1970. Earlier times become 1970, which is also in the past.
fn time(seconds: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// Formats a time as RFC 3339, without fractions of a second.
pub fn written(time: SystemTime) -> String {
    DateTime::<Utc>::from(time).to_rfc3339_opts(SecondsFormat::Secs, true)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::CertificateRevocationListDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;
    use crate::tls::issuing::CertificateAuthority;
    use crate::util::fuzz::fuzz;

    /// Clients can present arbitrary certificates, which are parsed or refused without a panic.
    #[test]
    fn fuzzed_certificates_are_parsed_or_refused() {
        let day = Duration::from_hours(24);
        let authority =
            CertificateAuthority::read(&CertificateAuthority::generate().unwrap()).unwrap();
        let hosts = ["127.0.0.1".to_owned(), "h.example".to_owned()];
        let pair = [
            authority.machine("node 1", &hosts, day).unwrap(),
            authority.client_port("port", &hosts, day).unwrap(),
            authority.client("alice", day).unwrap(),
        ];
        let mut good: Vec<Vec<u8>> = pair
            .iter()
            .map(|pair| CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap())
            .map(|certificate| certificate.to_vec())
            .collect();
        assert!(good.iter().all(|certificate| CertificateIdentity::of(certificate).is_some()));
        let list = authority.revoke(&[vec![1], vec![2, 3]]).unwrap();
        let list = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).unwrap();
        assert_eq!(revoked(&list).map(|serials| serials.len()), Some(2));
        good.push(list.to_vec());
        fuzz(&good, &["etcd:", "etcd:%FF", "\u{16}\u{3}"], |bytes| {
            if let Some(identity) = CertificateIdentity::of(bytes) {
                let _text = (written(identity.from), written(identity.until));
            }
            let _revoked = revoked(bytes);
            let _issuers = (Issuer::of(bytes), Issuer::of_list(bytes), Issuer::authority(bytes));
        });
    }
}
