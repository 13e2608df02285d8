//! Certificates for tests: a certificate authority that signs valid and invalid ones.
#![allow(dead_code, reason = "each test program uses only a part")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, RevokedCertParams, SanType, SerialNumber,
};
use tempfile::TempDir;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};

const DAY: Duration = Duration::from_hours(24);

/// A certificate authority and the directory of its files.
pub struct Ca {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// The contents of a certificate.
#[derive(Clone)]
pub struct CertSpec<'a> {
    /// The common name.
    pub name: &'a str,
    /// A second common name, after that one.
    pub second_name: Option<&'a str>,
    /// The IP address in the subject alternative names.
    pub address: &'a str,
    /// The URI in the subject alternative names, which names a machine.
    pub uri: Option<&'a str>,
    /// The extended key usages.
    pub usages: &'a [ExtendedKeyUsagePurpose],
    /// The period of validity, in days from now.
    pub valid_days: (i32, i32),
    /// The remaining validity in seconds, instead of the end above.
    pub valid_seconds: Option<u64>,
    /// The serial number.
    pub serial: u64,
}

impl Default for CertSpec<'_> {
    fn default() -> Self {
        Self {
            name: "node1",
            second_name: None,
            address: "127.0.0.1",
            uri: None,
            usages: &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            valid_days: (-1, 90),
            valid_seconds: None,
            serial: 1,
        }
    }
}

/// The files of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Signed {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Ca {
    /// Creates a CA with a new key.
    pub fn new() -> Self {
        Self::named(&format!("{:?}", Instant::now()))
    }

    /// The same, with this common name.
    pub fn named(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let (dir, issuer) = (TempDir::new().unwrap(), Issuer::new(params, key));
        std::fs::write(dir.path().join("ca.crt"), &pem).unwrap();
        Self { dir, issuer, pem }
    }

    /// The file with the CA certificate.
    pub fn file(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// The CA certificate as PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Signs a certificate and writes it and its key to files of this name.
    pub fn sign(&self, file: &str, spec: &CertSpec<'_>) -> Signed {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, spec.name);
        if let Some(name) = spec.second_name {
            // By its OID, since a second `CommonName` would replace the first.
            params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), name);
        }
        params.subject_alt_names = vec![SanType::IpAddress(spec.address.parse().unwrap())];
        if let Some(uri) = spec.uri {
            params.subject_alt_names.push(SanType::URI(Ia5String::try_from(uri).unwrap()));
        }
        params.extended_key_usages = spec.usages.to_vec();
        params.serial_number = Some(SerialNumber::from(spec.serial));
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) =
            (day(spec.valid_days.0).into(), day(spec.valid_days.1).into());
        if let Some(seconds) = spec.valid_seconds {
            params.not_after = (SystemTime::now() + Duration::from_secs(seconds)).into();
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let signed = Signed {
            cert: self.dir.path().join(format!("{file}.crt")),
            key: self.dir.path().join(format!("{file}.key")),
        };
        let cert = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(&signed.key, key.serialize_pem()).unwrap();
        std::fs::write(&signed.cert, cert.pem()).unwrap();
        signed
    }

    /// Writes a revocation list with these serial numbers.
    pub fn revoke(&self, serials: &[u64]) -> PathBuf {
        self.revoke_until(serials, 30)
    }

    /// The same, for a list that is due to be replaced this many days from now.
    pub fn revoke_until(&self, serials: &[u64], days: i32) -> PathBuf {
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: day(-1).into(),
            reason_code: None,
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: day(days - 31).into(),
            next_update: day(days).into(),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let path = self.dir.path().join("revoked.crl");
        std::fs::write(&path, params.signed_by(&self.issuer).unwrap().pem().unwrap()).unwrap();
        path
    }

    /// Writes a revocation list as `openssl ca` does by default: it names its issuer, but not the key of that.
    pub fn revoke_with_openssl(&self, serial: u8) -> PathBuf {
        let path = |name: &str| self.dir.path().join(name);
        let settings = "[ca]\ndefault_ca = ca\ndatabase = index\ncrlnumber = number\n";
        let entry = format!("R\t491231000000Z\t200101000000Z\t{serial:02X}\tunknown\t/CN=any\n");
        std::fs::write(path("settings"), settings).unwrap();
        std::fs::write(path("index"), entry).unwrap();
        std::fs::write(path("number"), "01\n").unwrap();
        std::fs::write(path("ca.key"), self.issuer.key().serialize_pem()).unwrap();

        let mut command = Command::new("openssl");
        command.args(["ca", "-gencrl", "-config", "settings", "-md", "sha256", "-crldays", "30"]);
        command.args(["-cert", "ca.crt", "-keyfile", "ca.key", "-out", "revoked.crl"]);
        let done = command.current_dir(&self.dir).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        path("revoked.crl")
    }

    /// The TLS configuration of a client that trusts this CA and may present a certificate.
    pub fn trust(&self, own: Option<&Signed>) -> TlsConfig {
        trust(self.pem.as_bytes(), own)
    }
}

impl Signed {
    fn client_cert(&self) -> ClientCert {
        let (cert, key) = (read(&self.cert), read(&self.key));
        let cert = Certificate::from_pem(&cert).unwrap().to_owned();
        ClientCert::new_with_certs(&[cert], PrivateKey::from_pem(&key).unwrap())
    }

    /// Replaces the contents of the files.
    pub fn replace(&self, other: &Self) {
        std::fs::copy(&other.key, &self.key).unwrap();
        std::fs::copy(&other.cert, &self.cert).unwrap();
    }
}

/// The TLS configuration of a client that trusts a CA and may present a certificate.
pub fn trust(authority: &[u8], own: Option<&Signed>) -> TlsConfig {
    let root = Certificate::from_pem(authority).unwrap().to_owned();
    let provider = etcd_base::tls::provider();
    let config = TlsConfig::builder()
        .root_certs(RootCerts::Specific(Arc::new(vec![root])))
        .unversioned_rustls_crypto_provider(provider);
    config.client_cert(own.map(Signed::client_cert)).build()
}

fn read(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap()
}

/// A time this many days from now.
fn day(days: i32) -> SystemTime {
    let span = DAY * days.unsigned_abs();
    if days < 0 { SystemTime::now() - span } else { SystemTime::now() + span }
}
