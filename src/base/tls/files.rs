//! Reads certificates, keys, certificate authorities and revocation lists from PEM files (RFC
//! 7468).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::etcd_rules::EtcdRules;
use super::identity::{self, CertificateIdentity, Issuer, written};
use super::trusted::TrustedCertificates;
use super::{ALGORITHMS, provider};
use crate::util::text_file;

/// The files of a port's TLS configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate, followed by its intermediate certificates.
    pub cert: PathBuf,
    /// The key of the certificate.
    pub key: PathBuf,
    /// The certificate authorities that sign client certificates; `None` if clients need none.
    pub ca: Option<PathBuf>,
    /// The revocation lists.
    pub crl: Option<PathBuf>,
    /// The certificate authorities of the other port. If the two ports share one, certificates are
    /// distinguished by their names.
    pub ca_of_others: Option<PathBuf>,
    /// Whether the flags of etcd name them, so that its rules apply.
    pub are_of_etcd: bool,
}

/// A TLS file is missing or invalid.
#[derive(Debug, thiserror::Error)]
#[error("{}", path.display())]
pub struct TlsFileError {
    /// The path of the file.
    pub path: PathBuf,
    /// What is wrong with it.
    #[source]
    pub fault: TlsFault,
}

/// What is wrong with a TLS file.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file contains invalid PEM.
    #[error("not a PEM file: {0}")]
    Pem(#[from] rustls::pki_types::pem::Error),
    /// The file does not contain an item of the expected type.
    #[error("no {0} in the file")]
    Missing(&'static str),
    /// A certificate in the file is malformed.
    #[error("invalid certificate")]
    Certificate,
    /// The certificate has expired.
    #[error("certificate expired at {0}")]
    Expired(String),
    /// The certificate is not valid yet.
    #[error("certificate is not valid before {0}")]
    NotYet(String),
    /// A revocation list in the file is malformed.
    #[error("invalid revocation list")]
    RevocationList,
    /// rustls refuses the content.
    #[error("not accepted")]
    Refused(#[from] rustls::Error),
    /// No certificate verifier can be built from the content.
    #[error("not accepted")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    /// The provider has no algorithm for the key.
    #[error("invalid or unsupported key; {ALGORITHMS}")]
    UnsupportedKey,
    /// The key does not match the certificate.
    #[error("not the key of {}", .0.display())]
    KeyMismatch(PathBuf),
    /// Other machines accept the certificate that is in use, and would refuse this one.
    #[error("{0}")]
    RefusedByPeers(String),
}

/// The contents of the files when they were last read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Option<Vec<u8>>,
    crl: Option<Vec<u8>>,
    ca_of_others: Option<Vec<u8>>,
}

/// The parsed contents of the files.
#[derive(Debug)]
pub(super) struct Material {
    pub(super) own: Arc<CertifiedKey>,
    /// The identity and validity of the port's own certificate.
    pub(super) identity: CertificateIdentity,
    pub(super) authorities: Option<TrustedAuthorities>,
    /// Whether certificates for the other port are valid for this one, too.
    pub(super) is_shared: bool,
}

/// The trusted certificate authorities.
#[derive(Debug)]
pub(super) struct TrustedAuthorities {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) certificates: Arc<TrustedCertificates>,
    pub(super) revoked: Vec<CertificateRevocationListDer<'static>>,
    pub(super) of_etcd: Option<Arc<EtcdRules>>,
}

impl Contents {
    /// Returns whether the port's certificate is unchanged.
    pub(super) fn has_same_certificate(&self, other: &Self) -> bool {
        self.cert == other.cert
    }

    /// Returns whether the certificate authorities and revocation lists are unchanged.
    pub(super) fn has_same_authorities(&self, other: &Self) -> bool {
        (&self.ca, &self.crl, &self.ca_of_others) == (&other.ca, &other.crl, &other.ca_of_others)
    }

    /// Returns when the first of the revocation lists is due to be replaced.
    pub(super) fn next_update(&self) -> Option<SystemTime> {
        let file = self.crl.as_deref()?;
        match revoked(file) {
            Ok(in_pem) => in_pem.iter().filter_map(|list| identity::next_update(list)).min(),
            Err(_) => identity::next_update(file),
        }
    }
}

impl TlsFiles {
    /// Reads the files.
    pub(super) fn read(&self) -> Result<Contents, TlsFileError> {
        let read = |path: &PathBuf| at(path, read(path));
        Ok(Contents {
            cert: read(&self.cert)?,
            key: read(&self.key)?,
            ca: self.ca.as_ref().map(read).transpose()?,
            crl: self.crl.as_ref().map(read).transpose()?,
            ca_of_others: self.ca_of_others.as_ref().map(read).transpose()?,
        })
    }

    /// Returns the contents in use with the revocation lists that are in their file now, if those are new.
    ///
    /// If the file of authorities has changed too, the lists must be from the issuers of those in use. Others may lack
    /// what these have revoked.
    pub(super) fn with_new_lists(&self, in_use: &Contents) -> Option<Contents> {
        let old = in_use.crl.as_deref()?;
        let new = read(self.crl.as_deref()?).ok().filter(|new| new != old)?;
        let has_same_authorities = read(self.ca.as_deref()?).ok() == in_use.ca;
        if !has_same_authorities && issuers_of_lists(&new)? != issuers_of_lists(old)? {
            return None;
        }
        Some(Contents { crl: Some(new), ..in_use.clone() })
    }

    /// Parses the contents of the files.
    pub(super) fn parse(&self, contents: &Contents) -> Result<Material, TlsFileError> {
        let chain = at(&self.cert, certificates(&contents.cert))?;
        let identity = chain.first().and_then(|own| CertificateIdentity::of(own));
        let identity = at(&self.cert, identity.ok_or(TlsFault::Certificate))?;
        let own = at(&self.key, self.own(chain, contents))?;
        let authorities = match (&self.ca, &contents.ca) {
            (Some(path), Some(ca)) => {
                Some(self.authorities(path, ca, contents.crl.as_deref(), &own.cert)?)
            }
            _ => None,
        };
        let is_shared = match (&self.ca_of_others, &contents.ca, &contents.ca_of_others) {
            (Some(path), Some(ca), Some(others)) => {
                let (own, others) = (certificates(ca), at(path, certificates(others))?);
                own.is_ok_and(|own| own.iter().any(|own| others.contains(own)))
            }
            _ => false,
        };
        Ok(Material { own: Arc::new(own), identity, authorities, is_shared })
    }

    fn authorities(
        &self,
        path: &Path,
        ca: &[u8],
        lists: Option<&[u8]>,
        own: &[CertificateDer<'_>],
    ) -> Result<TrustedAuthorities, TlsFileError> {
        let (roots, mut in_pem) = (at(path, roots(ca))?, Vec::new());
        let certificates =
            Arc::new(TrustedCertificates::new(at(path, certificates(ca))?, own, path));
        let mut rules = EtcdRules { trusted: Arc::clone(&certificates), ..EtcdRules::default() };
        let lists = self.crl.as_ref().zip(lists);
        if let Some((crl, der)) =
            lists.filter(|it| self.are_of_etcd && Issuer::of_list(it.1).is_some())
        {
            rules.revoked = at(crl, identity::revoked(der).ok_or(TlsFault::RevocationList))?;
        } else if let Some((crl, pem)) = lists {
            in_pem = at(crl, revoked(pem))?;
            warn_of_other_authorities(&in_pem, crl, (ca, path));
            rules
                .revoked_in_pem
                .extend(in_pem.iter().filter_map(|it| identity::revoked(it)).flatten());
        }
        Ok(TrustedAuthorities {
            roots,
            certificates,
            revoked: in_pem,
            of_etcd: self.are_of_etcd.then(|| Arc::new(rules)),
        })
    }

    /// Checks that the port's certificate is valid at a time.
    pub(super) fn check_validity(
        &self,
        identity: &CertificateIdentity,
        now: SystemTime,
    ) -> Result<(), TlsFileError> {
        let fault = if identity.until < now {
            TlsFault::Expired(written(identity.until))
        } else if identity.from > now {
            TlsFault::NotYet(written(identity.from))
        } else {
            return Ok(());
        };
        at(&self.cert, Err(fault))
    }

    /// Combines the certificate and its key.
    fn own(
        &self,
        chain: Vec<CertificateDer<'static>>,
        contents: &Contents,
    ) -> Result<CertifiedKey, TlsFault> {
        CertifiedKey::from_der(chain, key(&contents.key)?, &provider()).map_err(|error| match error
        {
            rustls::Error::InconsistentKeys(_) => TlsFault::KeyMismatch(self.cert.clone()),
            rustls::Error::General(_) => TlsFault::UnsupportedKey,
            error => error.into(),
        })
    }
}

/// Reads a file.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsFault> {
    Ok(std::fs::read(path).and_then(text_file::decode)?)
}

/// Adds the path of the file to an error.
pub(super) fn at<T>(path: &Path, result: Result<T, TlsFault>) -> Result<T, TlsFileError> {
    result.map_err(|fault| TlsFileError { path: path.to_owned(), fault })
}

/// Returns the key in a file.
pub(super) fn key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, TlsFault> {
    match PrivateKeyDer::from_pem_slice(pem) {
        Err(rustls::pki_types::pem::Error::NoItemsFound) => Err(TlsFault::Missing("key")),
        key => Ok(key?),
    }
}

/// Returns all certificates in a file, of which there must be at least one.
pub(super) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsFault> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() { Err(TlsFault::Missing("certificate")) } else { Ok(found) }
}

/// Returns all certificate authorities in a file.
pub(super) fn roots(pem: &[u8]) -> Result<Arc<RootCertStore>, TlsFault> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(pem)? {
        roots.add(certificate)?;
    }
    Ok(Arc::new(roots))
}

/// Returns all revocation lists in a file.
fn revoked(pem: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsFault> {
    let found = CertificateRevocationListDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() { Err(TlsFault::Missing("revocation list")) } else { Ok(found) }
}

/// Returns the issuers of the revocation lists in a file; `None` if one lacks the key identifier that tells it from
/// others of the same name.
fn issuers_of_lists(file: &[u8]) -> Option<Vec<Issuer>> {
    let issuer = |list: &[u8]| Issuer::of_list(list).filter(|issuer| issuer.key.is_some());
    match revoked(file) {
        Ok(in_pem) => in_pem.iter().map(|list| issuer(list)).collect(),
        Err(_) => Some(vec![issuer(file)?]),
    }
}

/// Warns of revocation lists that no trusted root has signed. They may belong to an intermediate
/// authority, or be the wrong files.
fn warn_of_other_authorities(
    lists: &[CertificateRevocationListDer<'_>],
    path: &Path,
    (authorities, authorities_path): (&[u8], &Path),
) {
    let authorities = certificates(authorities).unwrap_or_default();
    let authorities: Vec<_> = authorities.iter().filter_map(|one| Issuer::authority(one)).collect();
    let issuers = lists.iter().filter_map(|list| Issuer::of_list(list));
    let others = issuers.filter(|issuer| !authorities.iter().any(|one| one.may_be(issuer))).count();
    if others > 0 {
        tracing::warn!(
            "{}: {others} of {} revocation lists are not from a certificate authority in {}; they only apply to certificates of intermediate authorities",
            path.display(),
            lists.len(),
            authorities_path.display()
        );
    }
}
