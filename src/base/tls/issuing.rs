//! Issues certificates: creates certificate authorities, and signs certificates and revocation
//! lists.
//!
//! Keys are ECDSA with P-256, which all TLS implementations support. The certificate of a machine
//! is valid for servers and clients and names the machine (`etcd:NAME`); that of a client is valid
//! for clients only, and its common name is the user.

use std::fmt;
use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SanType, SerialNumber,
};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};

use super::identity::{self, CertificateIdentity};

/// The validity of a certificate authority.
const AUTHORITY_LIFE: Duration = Duration::from_hours(10 * 365 * 24);

/// How far in the past a validity starts, to allow for clock skew.
const SKEW: Duration = Duration::from_mins(5);

/// A certificate cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The text is neither a host name nor an address.
    #[error("{0:?} is not a host name or address")]
    Host(String),
    /// The certificate authority or its key is invalid, or signing failed.
    #[error("cannot sign with the certificate authority")]
    CertificateAuthority(#[from] rcgen::Error),
}

/// A certificate and its key in PEM. Its [`fmt::Debug`] output reveals neither.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IssuedCertificate {
    /// The certificate.
    pub certificate: String,
    /// The key, which is secret.
    pub key: String,
}

impl fmt::Debug for IssuedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IssuedCertificate")
    }
}

impl IssuedCertificate {
    /// Returns whether its validity starts later than that of `other`; false if either is
    /// malformed.
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        self.not_before() > other.not_before()
    }

    fn not_before(&self) -> Option<SystemTime> {
        let der = CertificateDer::from_pem_slice(self.certificate.as_bytes()).ok()?;
        Some(CertificateIdentity::of(&der)?.from)
    }
}

/// A certificate authority with its key.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    /// How its certificate identifies the key. Its revocation lists must use the same identifier.
    key: KeyIdMethod,
}

impl CertificateAuthority {
    /// Creates a certificate authority.
    ///
    /// # Errors
    ///
    /// If the system provides no randomness.
    pub fn generate() -> Result<IssuedCertificate, IssueError> {
        Self::generate_after(None)
    }

    /// Creates a certificate authority that is newer than `other`. Its name contains a part of its
    /// key identifier, because TLS implementations find revocation lists by the name of the issuer.
    pub(super) fn generate_after(
        other: Option<&IssuedCertificate>,
    ) -> Result<IssuedCertificate, IssueError> {
        let key = generate_key()?;
        let identifier = CertificateParams::default().key_identifier(&key);
        let number = identifier.iter().take(4).fold(0, |sum, byte| sum << 8 | u32::from(*byte));
        Self::generate_with(&key, &format!("etcd authority {number:08x}"), other)
    }

    /// Creates a certificate authority with a given name.
    #[cfg(test)]
    pub(super) fn generate_as(name: &str) -> Result<IssuedCertificate, IssueError> {
        Self::generate_with(&generate_key()?, name, None)
    }

    fn generate_with(
        key: &KeyPair,
        name: &str,
        other: Option<&IssuedCertificate>,
    ) -> Result<IssuedCertificate, IssueError> {
        let mut params = named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, AUTHORITY_LIFE);
        if let Some(from) = other.and_then(IssuedCertificate::not_before) {
            // Certificates store times in whole seconds.
            params.not_before = params.not_before.max((from + Duration::from_secs(1)).into());
        }
        let certificate = params.self_signed(key)?;
        Ok(IssuedCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
    }

    /// Parses a certificate authority and its key.
    ///
    /// # Errors
    ///
    /// If one of them is malformed.
    pub fn read(pair: &IssuedCertificate) -> Result<Self, IssueError> {
        let own = CertificateDer::from_pem_slice(pair.certificate.as_bytes()).ok();
        let identifier = own.and_then(|own| identity::Issuer::authority(&own)?.key);
        let issuer = Issuer::from_ca_cert_pem(&pair.certificate, KeyPair::from_pem(&pair.key)?)?;
        Ok(Self { issuer, key: identifier.map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified) })
    }

    /// Issues the certificate of a machine for its peer and client port, valid for the given host
    /// names and addresses.
    ///
    /// # Errors
    ///
    /// If a host is neither a valid name nor an address.
    pub fn machine(
        &self,
        name: &str,
        hosts: &[String],
        life: Duration,
    ) -> Result<IssuedCertificate, IssueError> {
        let mut params = server(name, hosts)?;
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let uri = Ia5String::try_from(CertificateIdentity::uri(name));
        params.subject_alt_names.push(SanType::URI(uri?));
        self.sign(params, life)
    }

    /// Issues a certificate for a client port only.
    ///
    /// # Errors
    ///
    /// As [`Self::machine`].
    pub fn client_port(
        &self,
        name: &str,
        hosts: &[String],
        life: Duration,
    ) -> Result<IssuedCertificate, IssueError> {
        let params = server(name, hosts)?;
        self.sign(params, life)
    }

    /// Issues the certificate of a client.
    ///
    /// # Errors
    ///
    /// If signing fails.
    pub fn client(&self, user: &str, life: Duration) -> Result<IssuedCertificate, IssueError> {
        let mut params = named(user);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, life)
    }

    /// Issues a revocation list for these serial numbers, in PEM.
    ///
    /// # Errors
    ///
    /// If signing fails.
    pub fn revoke(&self, serials: &[Vec<u8>]) -> Result<String, IssueError> {
        let now = SystemTime::now();
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        });
        let number = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let list = CertificateRevocationListParams {
            this_update: (now - SKEW).into(),
            next_update: (now + AUTHORITY_LIFE).into(),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: self.key.clone(),
        };
        Ok(list.signed_by(&self.issuer)?.pem()?)
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        life: Duration,
    ) -> Result<IssuedCertificate, IssueError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, life);
        let key = generate_key()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(IssuedCertificate { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn server(name: &str, hosts: &[String]) -> Result<CertificateParams, IssueError> {
    let mut params = named(name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let sans = hosts.iter().map(|host| match host.parse::<IpAddr>() {
        Ok(address) => Ok(SanType::IpAddress(address)),
        Err(_) => match Ia5String::try_from(host.as_str()) {
            Ok(name) => Ok(SanType::DnsName(name)),
            Err(_) => Err(IssueError::Host(host.clone())),
        },
    });
    params.subject_alt_names = sans.collect::<Result<_, _>>()?;
    Ok(params)
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn set_validity(params: &mut CertificateParams, life: Duration) {
    let now = SystemTime::now();
    params.not_before = (now - SKEW).into();
    params.not_after = (now + life).into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_curve_p_256() {
        let authority = CertificateAuthority::generate().unwrap();
        let hosts = ["localhost".to_owned()];
        let machine =
            CertificateAuthority::read(&authority).unwrap().machine("node1", &hosts, SKEW).unwrap();
        for issued in [authority, machine] {
            let key = KeyPair::from_pem(&issued.key).unwrap();
            assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }
}
