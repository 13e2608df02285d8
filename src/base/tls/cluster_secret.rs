//! The cluster secret: the certificate authorities of automatic TLS, with their keys, as one word.
//!
//! ```text
//! etcdca1-  certificate . key  .  certificate . key  [ . certificate . key ]      each in base64
//!           for client ports      for peer ports       during a rotation
//! ```
//!
//! Machines that have it trust each other before there is a cluster. So all of them can start with
//! the same settings, and none has to create a cluster alone.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rustls::pki_types::pem::{PemObject as _, SectionKind};

use super::folder::CertError;
use super::issuing::{CertificateAuthority, IssuedCertificate};
use super::self_issued::Authorities;

/// The prefix of the text form, with its version.
const FORM: &str = "etcdca1-";

/// The length of a line in PEM (RFC 7468, section 2).
const LINE_BYTES: usize = 64;

/// The certificate authorities of a cluster. The [`Debug`] output contains no key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSecret {
    /// For the peer ports.
    pub peers: Authorities,
    /// For the client ports.
    pub clients: IssuedCertificate,
}

/// The text is not a complete cluster secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the whole line that etcd ca create or etcd ca export prints: {FORM}…")]
pub struct InvalidClusterSecret;

impl ClusterSecret {
    /// Combines certificate authorities, and creates one for client ports if there is none.
    ///
    /// # Errors
    ///
    /// If the system provides no randomness.
    pub fn of(peers: Authorities, clients: Option<IssuedCertificate>) -> Result<Self, CertError> {
        let clients = clients.map_or_else(CertificateAuthority::generate, Ok)?;
        Ok(Self { peers, clients })
    }

    /// Returns the text form, which contains the keys; `None` if a part is not PEM.
    pub fn reveal(&self) -> Option<String> {
        let pairs = [vec![self.clients.clone()], self.peers.clone().into()].concat();
        let parts = pairs.iter().flat_map(|pair| [&pair.certificate, &pair.key]).map(|pem| {
            let (_, der) = <(SectionKind, Vec<u8>)>::from_pem_slice(pem.as_bytes()).ok()?;
            Some(URL_SAFE_NO_PAD.encode(der))
        });
        Some(format!("{FORM}{}", parts.collect::<Option<Vec<_>>>()?.join(".")))
    }
}

impl FromStr for ClusterSecret {
    type Err = InvalidClusterSecret;

    fn from_str(text: &str) -> Result<Self, InvalidClusterSecret> {
        let encoded = text.trim().strip_prefix(FORM).ok_or(InvalidClusterSecret)?;
        let parts: Vec<_> = encoded.split('.').collect();
        let mut pairs = parts.chunks(2).map(|pair| authority(pair).ok_or(InvalidClusterSecret));
        let clients = pairs.next().ok_or(InvalidClusterSecret)??;
        let peers = pairs.collect::<Result<Vec<_>, _>>()?;
        Ok(Self { peers: peers.try_into().map_err(|_| InvalidClusterSecret)?, clients })
    }
}

/// Decodes a certificate and its key.
fn authority(parts: &[&str]) -> Option<IssuedCertificate> {
    let [certificate, key] = parts else { return None };
    let (certificate, key) = (pem("CERTIFICATE", certificate)?, pem("PRIVATE KEY", key)?);
    let pair = IssuedCertificate { certificate, key };
    CertificateAuthority::read(&pair).is_ok().then_some(pair)
}

/// Converts a part to the PEM that it was made from. Machines compare certificates as text.
fn pem(label: &str, part: &str) -> Option<String> {
    let text = STANDARD.encode(URL_SAFE_NO_PAD.decode(part).ok()?);
    let lines: Vec<_> = text.as_bytes().chunks(LINE_BYTES).map(String::from_utf8_lossy).collect();
    Some(format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_round_trips_through_text() {
        let one = Authorities::generate().unwrap();
        let [during_rotation, ..] = one.steps().unwrap();
        for peers in [one, during_rotation] {
            let secret = ClusterSecret::of(peers, None).unwrap();
            assert_eq!(secret.reveal().unwrap().parse(), Ok(secret.clone()));
            assert!(!format!("{secret:?}").contains("KEY"));
        }
    }

    #[test]
    fn incomplete_secret_is_refused() {
        let secret = ClusterSecret::of(Authorities::generate().unwrap(), None).unwrap();
        let text = secret.reveal().unwrap();
        assert!(text.len() > 1000);
        for length in 0..text.len() {
            assert!(text[..length].parse::<ClusterSecret>().is_err(), "{length} bytes");
        }
    }
}
