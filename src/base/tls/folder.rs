//! A folder with a certificate authority and the certificates that it has issued.
//!
//! ```text
//! certs/ca.crt        the certificate of the authority, which machines and clients trust
//!       ca.key        its key, which can issue certificates for any name
//!       node1.crt     the certificate of a machine or a client
//!       node1.key
//!       issued.txt    the serial number and the name of each issued certificate
//!       revoked.crl   the revocation list
//! ```

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER_PERMISSIVE;
use etcd_log::{DurableFile, IoError, create_dir_durably};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};

use super::identity::{CertificateIdentity, revoked};
use super::issuing::{CertificateAuthority, IssueError, IssuedCertificate};
use crate::util::text_file::text;

/// The name of the certificate authority's own files.
const AUTHORITY: &str = "ca";

/// The file that lists the issued certificates.
const ISSUED: &str = "issued.txt";

/// A folder of certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertFolder(PathBuf);

/// An operation on a folder of certificates failed.
#[derive(Debug, thiserror::Error)]
pub enum CertError {
    /// The name is that of the certificate authority.
    #[error("the name {AUTHORITY} is reserved for the certificate authority")]
    Reserved,
    /// The name contains control characters, and `issued.txt` has one name per line.
    #[error("invalid name {0:?}: it has control characters")]
    Unprintable(String),
    /// A file exists, and would be overwritten.
    #[error("{} already exists, nothing was changed", .0.display())]
    Exists(PathBuf),
    /// A file cannot be read or written.
    #[error(transparent)]
    Io(#[from] IoError),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Issue(#[from] IssueError),
}

impl CertFolder {
    /// Refers to a folder, which need not exist yet.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self(dir.into())
    }

    /// Returns the path of the folder.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the paths of a certificate and its key.
    pub fn paths(&self, name: &str) -> (PathBuf, PathBuf) {
        (self.0.join(format!("{name}.crt")), self.0.join(format!("{name}.key")))
    }

    /// Returns the paths of the certificate authority and its key.
    pub fn authority_paths(&self) -> (PathBuf, PathBuf) {
        self.paths(AUTHORITY)
    }

    /// Returns the certificate authority, if there is one.
    ///
    /// # Errors
    ///
    /// If it cannot be read.
    pub fn authority(&self) -> Result<Option<CertificateAuthority>, CertError> {
        let pair = self.issued_authority()?;
        Ok(pair.map(|pair| CertificateAuthority::read(&pair)).transpose()?)
    }

    /// Returns the certificate and key of the certificate authority, in PEM.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn issued_authority(&self) -> Result<Option<IssuedCertificate>, CertError> {
        let (certificate, key) = self.authority_paths();
        let certificate = read(&certificate)?;
        Ok(certificate
            .zip(read(&key)?)
            .map(|(certificate, key)| IssuedCertificate { certificate, key }))
    }

    /// Stores a certificate authority that was created elsewhere.
    pub(super) fn adopt_authority(&self, pair: &IssuedCertificate) -> Result<(), CertError> {
        create_dir_durably(&self.0)?;
        self.write(AUTHORITY, pair)
    }

    /// Returns the certificate authority, and creates it if there is none.
    ///
    /// # Errors
    ///
    /// If it cannot be read or written.
    ///
    /// # Panics
    ///
    /// If another process deletes it at the same time.
    pub fn authority_or_create(&self) -> Result<CertificateAuthority, CertError> {
        if let Some(authority) = self.authority()? {
            return Ok(authority);
        }
        self.create_authority()?;
        Ok(self.authority()?.expect("it was just created"))
    }

    /// Creates the certificate authority and the folder.
    ///
    /// # Errors
    ///
    /// If there is one already, or it cannot be written.
    pub fn create_authority(&self) -> Result<(), CertError> {
        self.refuse_overwriting(AUTHORITY)?;
        self.adopt_authority(&CertificateAuthority::generate()?)
    }

    /// Revokes all certificates that were issued for a name. Returns the path of the revocation
    /// list.
    ///
    /// # Errors
    ///
    /// If there is no such certificate, or the list cannot be read or written.
    pub fn revoke(
        &self,
        authority: &CertificateAuthority,
        name: &str,
    ) -> Result<PathBuf, CertError> {
        let ((certificate, _), list) = (self.paths(name), self.0.join("revoked.crl"));
        let mut named = self.issued(name)?;
        if named.is_empty() {
            // The certificate may have been issued from another folder with the same authority.
            let pem = read(&certificate)?.unwrap_or_default();
            let der = CertificateDer::from_pem_slice(pem.as_bytes());
            let identity = der.ok().and_then(|der| CertificateIdentity::of(&der));
            named.push(identity.ok_or_else(|| unreadable(&certificate))?.serial);
        }
        let mut serials = match read(&list)? {
            None => Vec::new(),
            Some(pem) => {
                let der = CertificateRevocationListDer::from_pem_slice(pem.as_bytes());
                der.ok().and_then(|der| revoked(&der)).ok_or_else(|| unreadable(&list))?
            }
        };
        named.retain(|serial| !serials.contains(serial));
        serials.extend(named);
        replace(&list, &authority.revoke(&serials)?, 0o644)?;
        Ok(list)
    }

    /// Checks that a certificate can be issued for a name.
    ///
    /// # Errors
    ///
    /// If the name is that of the certificate authority, or contains control characters.
    pub fn validate_name(name: &str) -> Result<(), CertError> {
        if name == AUTHORITY {
            return Err(CertError::Reserved);
        }
        if name.contains(char::is_control) {
            return Err(CertError::Unprintable(name.to_owned()));
        }
        Ok(())
    }

    /// Checks that neither a certificate nor its key exists.
    ///
    /// # Errors
    ///
    /// If one of them does.
    pub fn refuse_overwriting(&self, name: &str) -> Result<(), CertError> {
        let (certificate, key) = self.paths(name);
        let existing = [certificate, key].into_iter().find(|path| path.exists());
        existing.map_or(Ok(()), |path| Err(CertError::Exists(path)))
    }

    /// Writes an issued certificate, and records its serial number, so that it can be revoked even
    /// after it has been replaced.
    ///
    /// # Errors
    ///
    /// If the certificate is malformed, or a file cannot be written.
    pub fn issue(&self, name: &str, pair: &IssuedCertificate) -> Result<(), CertError> {
        let der = CertificateDer::from_pem_slice(pair.certificate.as_bytes());
        let identity = der.ok().and_then(|der| CertificateIdentity::of(&der));
        let serial = identity.ok_or_else(|| unreadable(&self.paths(name).0))?.serial;
        let issued = self.0.join(ISSUED);
        let text = read(&issued)?.unwrap_or_default();
        replace(
            &issued,
            &format!("{text}{} {name}\n", HEXLOWER_PERMISSIVE.encode(&serial)),
            0o644,
        )?;
        self.write(name, pair)
    }

    /// Returns the serial numbers of all certificates that were issued for a name.
    fn issued(&self, name: &str) -> Result<Vec<Vec<u8>>, CertError> {
        let text = read(&self.0.join(ISSUED))?.unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        let own = lines.filter(|(_, issued)| *issued == name);
        Ok(own
            .filter_map(|(serial, _)| HEXLOWER_PERMISSIVE.decode(serial.as_bytes()).ok())
            .collect())
    }

    /// Writes a key, readable only by its owner, and then the certificate. Each file is replaced
    /// atomically.
    ///
    /// # Errors
    ///
    /// If a file cannot be written.
    pub fn write(&self, name: &str, pair: &IssuedCertificate) -> Result<(), CertError> {
        let (certificate, key) = self.paths(name);
        replace(&key, &pair.key, 0o600)?;
        replace(&certificate, &pair.certificate, 0o644)
    }
}

pub(super) fn unreadable(path: &Path) -> CertError {
    let error = io::Error::new(io::ErrorKind::InvalidData, "unexpected content");
    IoError::at("read", path)(error).into()
}

pub(super) fn read(path: &Path) -> Result<Option<String>, CertError> {
    match fs::read(path).and_then(text) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => Ok(Some(read.map_err(IoError::at("read", path))?)),
    }
}

pub(super) fn replace(path: &Path, text: &str, mode: u32) -> Result<(), CertError> {
    Ok(DurableFile::at(path).with_mode(mode).write(|mut file| file.write_all(text.as_bytes()))?)
}
