//! Automatic TLS between machines, which issue their certificates themselves.
//!
//! ```text
//! DIR/peer-tls/authorities.pem     the trusted authorities, each with its key; the first one signs
//!              machine.crt         the certificate of this machine, renewed before it expires
//!              machine.key
//! ```
//!
//! Every machine has the keys of the certificate authorities, so that each can let others join. The
//! keys are sent only between machines; they are neither logged nor sent to clients. The
//! certificate authority for client ports (`--auto-tls`), if there is one, is shared in the same
//! way, so that clients need only one file for all machines.
//!
//! A rotation has three steps, each on all machines: trust both authorities, sign with the new one,
//! and stop trusting the old one.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_log::create_dir_durably;
use ring::digest;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};

use super::files::TlsFiles;
use super::folder::{CertError, CertFolder, replace};
use super::issuing::{CertificateAuthority, IssuedCertificate};

/// The name of the machine's own certificate.
const MACHINE: &str = "machine";

/// The last lines of a certificate and a key in PEM.
const ENDS: [&str; 2] = ["-----END CERTIFICATE-----", "-----END PRIVATE KEY-----"];

/// The SHA-256 hash of a certificate, which identifies a certificate authority.
pub type Fingerprint = [u8; digest::SHA256_OUTPUT_LEN];

/// The trusted certificate authorities, with their keys, in PEM. The first one signs.
///
/// The [`fmt::Debug`] output shows only their number.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<IssuedCertificate>", into = "Vec<IssuedCertificate>")]
pub struct Authorities(Vec<IssuedCertificate>);

/// There is no certificate authority, or one has no certificate or several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one certificate for each certificate authority")]
pub struct InvalidAuthorities;

impl TryFrom<Vec<IssuedCertificate>> for Authorities {
    type Error = InvalidAuthorities;

    fn try_from(pair: Vec<IssuedCertificate>) -> Result<Self, InvalidAuthorities> {
        let is_one = |pair: &IssuedCertificate| only_certificate(&pair.certificate).is_some();
        let are_some = !pair.is_empty() && pair.iter().all(is_one);
        if are_some { Ok(Self(pair)) } else { Err(InvalidAuthorities) }
    }
}

impl From<Authorities> for Vec<IssuedCertificate> {
    fn from(Authorities(pair): Authorities) -> Self {
        pair
    }
}

impl Authorities {
    /// Creates a certificate authority.
    ///
    /// # Errors
    ///
    /// If the system provides no randomness.
    pub fn generate() -> Result<Self, CertError> {
        Ok(Self(vec![CertificateAuthority::generate()?]))
    }

    /// Returns the certificate authority that signs.
    fn signer(&self) -> &IssuedCertificate {
        self.0.first().expect("the list is not empty")
    }

    /// Returns the fingerprint of the certificate authority that signs.
    ///
    /// # Panics
    ///
    /// Never: each has one certificate.
    pub fn fingerprint(&self) -> Fingerprint {
        let certificate = only_certificate(&self.signer().certificate);
        fingerprint(&certificate.expect("each has one certificate"))
    }

    /// Returns whether certificates that `others` sign are trusted.
    pub fn trusts(&self, others: &Self) -> bool {
        self.0.iter().any(|known| known.certificate == others.signer().certificate)
    }

    /// Returns the certificates without the keys.
    pub fn certificates(&self) -> Vec<String> {
        self.0.iter().map(|pair| pair.certificate.clone()).collect()
    }

    /// Returns the steps of a rotation, as the certificate authorities after each. If a rotation is
    /// in progress, it is continued.
    ///
    /// # Errors
    ///
    /// If the system provides no randomness.
    pub fn steps(&self) -> Result<[Self; 3], CertError> {
        let (old, new) = match &self.0[..] {
            [] | [_] => {
                (self.signer().clone(), CertificateAuthority::generate_after(Some(self.signer()))?)
            }
            // The newer one is the target, whether or not it already signs.
            [first, second, ..] if first.is_newer_than(second) => (second.clone(), first.clone()),
            [first, second, ..] => (first.clone(), second.clone()),
        };
        let both = Self(vec![old.clone(), new.clone()]);
        Ok([both, Self(vec![new.clone(), old]), Self(vec![new])])
    }

    fn pem(&self) -> String {
        self.0.iter().flat_map(|pair| [&*pair.certificate, &pair.key]).collect()
    }

    /// Parses certificates, each followed by its key.
    fn parse(pem: &str) -> Option<Self> {
        let mut rest = pem;
        let mut next = |end: &str| {
            let (part, after) = rest.split_at(rest.find(end)? + end.len());
            rest = after;
            Some(format!("{}\n", part.trim_start()))
        };
        let mut authorities = Vec::new();
        while let Some(certificate) = next(ENDS[0]) {
            authorities.push(IssuedCertificate { certificate, key: next(ENDS[1])? });
        }
        Self::try_from(authorities).ok()
    }
}

impl fmt::Debug for Authorities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} certificate authorities", self.0.len())
    }
}

/// Returns the fingerprint of a certificate.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> Fingerprint {
    let mut fingerprint = Fingerprint::default();
    fingerprint.copy_from_slice(digest::digest(&digest::SHA256, certificate).as_ref());
    fingerprint
}

/// Parses a text with exactly one certificate in PEM. Any other in the text would be trusted
/// without its fingerprint having been checked.
pub fn only_certificate(pem: &str) -> Option<CertificateDer<'static>> {
    let mut found = CertificateDer::pem_slice_iter(pem.as_bytes());
    let certificate = found.next()?.ok()?;
    found.next().is_none().then_some(certificate)
}

/// The certificates that a machine issues for its own peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelfIssuedCertificates {
    folder: CertFolder,
    /// The folder of the certificate authority for client ports.
    clients: CertFolder,
    /// The name of the machine.
    name: String,
    /// The host names and addresses at which the others reach the machine.
    hosts: Vec<String>,
    /// The validity of a certificate.
    life: Duration,
}

impl SelfIssuedCertificates {
    /// Refers to the certificates in a data directory.
    pub fn new(data_dir: &Path, name: String, hosts: Vec<String>, life: Duration) -> Self {
        let folder = CertFolder::new(data_dir.join("peer-tls"));
        Self { folder, clients: client_folder(data_dir), name, hosts, life }
    }

    /// Returns the trusted certificate authorities, if there are any.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn authorities(&self) -> Result<Option<Authorities>, CertError> {
        authorities_in(self.folder.path())
    }

    /// Returns the certificate authority for client ports, if there is one.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn client_authority(&self) -> Result<Option<IssuedCertificate>, CertError> {
        self.clients.issued_authority()
    }

    /// Stores the client port authority of the cluster.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn adopt_client_authority(&self, authority: &IssuedCertificate) -> Result<(), CertError> {
        self.clients.adopt_authority(authority)
    }

    /// Stores the certificate authorities to trust, and issues a certificate with the first.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn adopt(&self, authorities: &Authorities) -> Result<(), CertError> {
        let (dir, path) = (self.folder.path(), file(self.folder.path()));
        let pair = self.issue(authorities)?;
        create_dir_durably(dir)?;
        // The authority must be trusted before its certificate is used.
        replace(&path, &authorities.pem(), 0o600)?;
        self.folder.write(MACHINE, &pair)
    }

    /// Renews the certificate of the machine.
    ///
    /// # Errors
    ///
    /// If the certificate authorities cannot be read, or a file cannot be written.
    pub fn renew(&self) -> Result<(), CertError> {
        let Some(authorities) = self.authorities()? else { return Ok(()) };
        self.folder.write(MACHINE, &self.issue(&authorities)?)
    }

    fn issue(&self, authorities: &Authorities) -> Result<IssuedCertificate, CertError> {
        let signer = CertificateAuthority::read(authorities.signer())?;
        Ok(signer.machine(&self.name, &self.hosts, self.life)?)
    }

    /// Returns the TLS files of the peer port.
    pub fn files(&self) -> TlsFiles {
        let (cert, key) = self.folder.paths(MACHINE);
        TlsFiles { cert, key, ca: Some(file(self.folder.path())), ..TlsFiles::default() }
    }

    /// Returns the validity of a certificate.
    pub fn life(&self) -> Duration {
        self.life
    }
}

/// Returns the certificate authorities in a data directory; `None` without automatic TLS.
///
/// # Errors
///
/// If they cannot be read.
pub fn authorities_of(data_dir: &Path) -> Result<Option<Authorities>, CertError> {
    authorities_in(&data_dir.join("peer-tls"))
}

/// Returns the folder with the certificates of the client port.
pub fn client_folder(data_dir: &Path) -> CertFolder {
    CertFolder::new(data_dir.join("tls"))
}

fn authorities_in(dir: &Path) -> Result<Option<Authorities>, CertError> {
    let path = file(dir);
    let Some(pem) = super::folder::read(&path)? else { return Ok(None) };
    let read = Authorities::parse(&pem);
    read.map(Some).ok_or_else(|| super::folder::unreadable(&path))
}

fn file(dir: &Path) -> PathBuf {
    dir.join("authorities.pem")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_can_be_resumed_after_each_step() {
        let old = Authorities::generate().unwrap();
        let steps = old.steps().unwrap();
        let counts = |authorities: &Authorities| authorities.certificates();
        let [both, turned, new] = &steps;
        let (old, new_one) = (counts(&old)[0].clone(), counts(new)[0].clone());
        assert_eq!(counts(both), [old.clone(), new_one.clone()]);
        assert_eq!(counts(turned), [new_one.clone(), old]);
        assert_eq!(counts(new), [new_one]);
        assert_eq!(both.steps().unwrap(), steps, "a rotation is resumed");
        assert_eq!(turned.steps().unwrap(), steps);
        assert_eq!(format!("{both:?}"), "2 certificate authorities");
        // An unknown certificate authority is not trusted.
        let other = Authorities::generate().unwrap();
        assert!(both.trusts(turned) && both.trusts(new) && !both.trusts(&other));
    }

    /// An attacker on the network could add another certificate authority to the expected one.
    #[test]
    fn text_with_several_certificates_is_refused() {
        let certificate = |of: &Authorities| of.certificates().remove(0);
        let (known, other) = (Authorities::generate().unwrap(), Authorities::generate().unwrap());
        let (known_pem, other_pem) = (certificate(&known), certificate(&other));
        let read = only_certificate(&known_pem).unwrap();
        assert_eq!(fingerprint(&read), known.fingerprint());
        assert_eq!(only_certificate(&format!("{known_pem}{other_pem}")), None);
        assert_eq!(only_certificate(""), None);
        let empty = serde_json::from_str::<Authorities>("[]");
        assert!(empty.is_err(), "an empty list is invalid");
    }

    #[test]
    fn authorities_round_trip_through_text() {
        let dir = tempfile::TempDir::new().unwrap();
        let life = Duration::from_hours(1);
        let own =
            SelfIssuedCertificates::new(dir.path(), "n".into(), vec!["127.0.0.1".into()], life);
        assert_eq!(own.authorities().unwrap(), None);
        let both = &Authorities::generate().unwrap().steps().unwrap()[0];
        own.adopt(both).unwrap();
        assert_eq!(own.authorities().unwrap().as_ref(), Some(both));
        assert_eq!(authorities_of(dir.path()).unwrap().as_ref(), Some(both));
        assert!(Authorities::parse("x").is_none());
    }
}
