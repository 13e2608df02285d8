//! A client port with TLS for tests, and a client with a certificate.
#![allow(dead_code, reason = "some of it is only for the tests of this crate")]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

use super::issuing::CertificateAuthority;
use super::{CertFolder, ClientProtocols, ClientTls, Purpose, ReloadableTls, TlsFiles};

const DAY: Duration = Duration::from_hours(24);

/// A client port with its certificates.
pub struct Port {
    pub tls: ReloadableTls,
    pub client: ClientTls,
    pub(super) folder: CertFolder,
    pub(super) authority: CertificateAuthority,
    _dir: TempDir,
}

impl Port {
    /// Creates a port with a revocation list that does not contain the client's certificate.
    pub fn create() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let folder = CertFolder::new(dir.path());
        let authority = folder.authority_or_create().unwrap();
        let host = ["127.0.0.1".to_owned()];
        folder.issue("port", &authority.client_port("port", &host, DAY).unwrap()).unwrap();
        folder.issue("client", &authority.client("client", DAY).unwrap()).unwrap();
        let crl = folder.revoke(&authority, "port").unwrap();
        let ((cert, key), (ca, _)) = (folder.paths("port"), folder.authority_paths());
        let client = ClientTls::open(&ca, Some(folder.paths("client"))).unwrap();
        let files = TlsFiles { cert, key, ca: Some(ca), crl: Some(crl), ..TlsFiles::default() };
        let tls = ReloadableTls::open(files, Purpose::Clients(ClientProtocols::default())).unwrap();
        Self { tls, client, folder, authority, _dir: dir }
    }
}

/// Returns both ends of a new connection, and its address.
pub async fn connected() -> (TcpStream, TcpStream, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let here = TcpStream::connect(&address).await.unwrap();
    (here, listener.accept().await.unwrap().0, address)
}
