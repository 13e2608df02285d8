//! TLS on the client port: handshakes with valid and invalid certificates, and invalid files at the start.

mod created_certificates;
mod renewal;
mod revocation;

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion};
use tempfile::TempDir;
use ureq::tls::TlsConfig;

use super::transcript::assert_transcript;
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::{Server, WAIT_TIMEOUT, etcd};

/// Starts a machine with TLS on the client port.
fn start(dir: &TempDir, own: &Signed, more: &[&str], trust: TlsConfig) -> Server {
    let mut command = etcd(&["-c", "0", "-s", "0"]);
    command.arg("-d").arg(dir.path().join("node")).arg("-clientCert").arg(&own.cert);
    command.arg("-clientKey").arg(&own.key).args(more);
    let mut server = Server::start_command(&mut command);
    server.trust = Some(trust);
    server
}

fn text(path: &std::path::Path) -> &str {
    path.to_str().unwrap()
}

/// Requests the version; `None` if there is no response.
fn version(server: &Server, trust: TlsConfig) -> Option<u16> {
    let config = ureq::Agent::config_builder().timeout_global(Some(WAIT_TIMEOUT)).tls_config(trust);
    let requests = config.build().new_agent().get(format!("{}/version", server.url)).call();
    requests.ok().map(|reply| reply.status().as_u16())
}

#[test]
fn transcript_is_the_same_over_tls() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let server = start(&dir, &own, &[], ca.trust(None));
    assert!(server.url.starts_with("https://127.0.0.1:"), "{}", server.url);
    assert_transcript(&server, 0);
    assert_eq!(server.get("/v1/machines").body, server.url);
}

#[test]
fn client_needs_a_valid_certificate() {
    let (ca, foreign, dir) = (Ca::new(), Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let (ca_file, crl) = (ca.file(), ca.revoke(&[66]));
    let more = ["--client-ca-file", text(&ca_file), "--client-crl", text(&crl)];
    let client = CertSpec { name: "alice", usages: &[ClientAuth], ..CertSpec::default() };
    let good = ca.sign("good", &client);
    let server = start(&dir, &own, &more, ca.trust(Some(&good)));
    let foreigner = foreign.sign("foreign", &client);
    let expired = ca.sign("expired", &CertSpec { valid_days: (-9, -1), ..client.clone() });
    let future = ca.sign("future", &CertSpec { valid_days: (1, 9), ..client.clone() });
    let revoked = ca.sign("revoked", &CertSpec { serial: 66, ..client.clone() });
    let for_servers = ca.sign("server", &CertSpec { usages: &[ServerAuth], ..client.clone() });
    let elsewhere = ca.sign("elsewhere", &CertSpec { address: "10.9.9.9", ..client.clone() });
    let machine = ca.sign("machine", &CertSpec { uri: Some("etcd:node9"), ..client });
    for (what, shown, is_accepted) in [
        ("none", None, false),
        ("good", Some(&good), true),
        ("foreign", Some(&foreigner), false),
        ("expired", Some(&expired), false),
        ("future", Some(&future), false),
        ("revoked", Some(&revoked), false),
        ("for servers", Some(&for_servers), false),
        // A server does not check the address in a client's certificate.
        ("of another host", Some(&elsewhere), true),
        ("of a machine", Some(&machine), true),
    ] {
        let expected = is_accepted.then_some(200);
        assert_eq!(version(&server, ca.trust(shown)), expected, "a certificate: {what}");
    }
    assert_eq!(
        version(&server, foreign.trust(Some(&good))),
        None,
        "the client does not trust this server"
    );
    assert_eq!(server.get("/health").status, 200);
}

#[test]
fn client_with_the_wrong_protocol_gets_an_error() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let server = start(&dir, &own, &[], ca.trust(None));
    let plain = server.url.replace("https://", "http://");
    let reply = crate::support::agent(WAIT_TIMEOUT).get(format!("{plain}/v1/keys/a")).call();
    let mut reply = reply.unwrap();
    assert_eq!(reply.status(), 400);
    let body = reply.body_mut().read_to_string().unwrap();
    assert_eq!(body, "this port speaks TLS: use https://\n");
    // A client that first sends a large body gets the same response.
    let mut stream = TcpStream::connect(plain.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(b"POST /v1/keys/a HTTP/1.1\r\ncontent-length: 500000\r\n\r\n").unwrap();
    stream.write_all(&vec![b'x'; 500_000]).unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    assert!(reply.ends_with("\r\n\r\nthis port speaks TLS: use https://\n"), "{reply}");

    let dir = TempDir::new().unwrap();
    let plain = Server::start(dir.path());
    for url in [&plain.url, &plain.peer_url] {
        let mut stream = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        stream.write_all(&[0x16, 3, 1, 0, 5, 1, 0, 0, 1, 0]).unwrap();
        let mut received = Vec::new();
        stream.read_to_end(&mut received).unwrap();
        assert_eq!(received, [0x15, 3, 3, 0, 2, 2, 40], "an alert, at {url}");
    }
}

/// Silent handshakes count as connections, and each has its own timeout.
#[test]
fn silent_handshakes_delay_no_other_client() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let server = start(&dir, &own, &[], ca.trust(None));
    let address = server.url.trim_start_matches("https://").to_owned();
    let hello = [0x16, 3, 1, 2, 0, 1];
    let mut silent: Vec<_> = (0..1000)
        .map(|number| {
            let mut stream = TcpStream::connect(&address).unwrap();
            stream.write_all(&hello[..number % 2 * hello.len()]).unwrap();
            stream
        })
        .collect();
    for _ in 0..20 {
        assert_eq!(version(&server, ca.trust(None)), Some(200));
    }
    for stream in &mut silent {
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        // The server ends the handshake with an alert, a close or a reset.
        if let Err(error) = stream.read_to_end(&mut Vec::new()) {
            assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        }
    }
}

/// Performs a handshake with a single version of TLS.
fn shake_hands(
    server: &Server,
    ca: &Ca,
    version: &'static SupportedProtocolVersion,
) -> io::Result<()> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(etcd_base::tls::provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let host = "127.0.0.1".try_into().unwrap();
    let mut tls = ClientConnection::new(Arc::new(config), host).unwrap();
    let mut stream = TcpStream::connect(server.url.trim_start_matches("https://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    while tls.is_handshaking() {
        tls.complete_io(&mut stream)?;
    }
    Ok(())
}

#[test]
fn tls_1_2_is_accepted_unless_a_flag_excludes_it() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let both = start(&dir, &own, &[], ca.trust(None));
    for version in [&TLS12, &TLS13] {
        shake_hands(&both, &ca, version).unwrap();
    }
    let dir = TempDir::new().unwrap();
    let newest = start(&dir, &own, &["--tls-min", "1.3"], ca.trust(None));
    shake_hands(&newest, &ca, &TLS13).unwrap();
    let refused = shake_hands(&newest, &ca, &TLS12).unwrap_err().to_string();
    assert!(refused.contains("ProtocolVersion"), "{refused}");
    // Without TLS, `--tls-min` is an error.
    let plain = etcd(&["--tls-min", "1.3"]).output().unwrap();
    let printed = String::from_utf8(plain.stderr).unwrap();
    assert_eq!(plain.status.code(), Some(2), "{printed}");
    assert!(printed.contains("<--client-cert <FILE>|--auto-tls>"), "{printed}");
}

#[test]
fn invalid_tls_file_is_named_and_prevents_the_start() {
    let (ca, other, dir) = (Ca::new(), Ca::new(), TempDir::new().unwrap());
    let good = ca.sign("good", &CertSpec::default());
    let expired = ca.sign("expired", &CertSpec { valid_days: (-9, -1), ..CertSpec::default() });
    let future = ca.sign("future", &CertSpec { valid_days: (1, 9), ..CertSpec::default() });
    let empty = dir.path().join("empty");
    std::fs::write(&empty, "").unwrap();
    let broken = dir.path().join("broken");
    std::fs::write(&broken, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
        .unwrap();
    let missing = dir.path().join("missing");
    let other_key = other.sign("good", &CertSpec::default()).key;
    let refused = |cert: &std::path::Path, key: &std::path::Path, more: &[&str]| {
        let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
        command.arg(dir.path().join("node")).arg("--client-cert").arg(cert);
        command.arg("--client-key").arg(key).args(more);
        let output = command.output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{printed}");
        printed.lines().last().unwrap().to_owned()
    };
    for (cert, key, named, why) in [
        (&missing, &good.key, &missing, "No such file or directory"),
        (&good.cert, &missing, &missing, "No such file or directory"),
        (&empty, &good.key, &empty, "no certificate"),
        (&good.cert, &empty, &empty, "no key in the file"),
        (&good.cert, &other_key, &other_key, "not the key of"),
        (&expired.cert, &expired.key, &expired.cert, "certificate expired at"),
        (&future.cert, &future.key, &future.cert, "certificate is not valid before"),
    ] {
        let printed = refused(cert, key, &[]);
        assert!(printed.contains(text(named)) && printed.contains(why), "{printed}");
    }
    for (file, why) in
        [(&empty, "no certificate"), (&broken, "not accepted"), (&missing, "No such file")]
    {
        let printed = refused(&good.cert, &good.key, &["--client-ca-file", text(file)]);
        assert!(printed.contains(text(file)) && printed.contains(why), "{printed}");
    }
    let crl = ["--client-ca-file", text(&good.cert), "--client-crl", text(&empty)];
    let printed = refused(&good.cert, &good.key, &crl);
    assert!(printed.contains("no revocation list in the file"), "{printed}");
    // A certificate without a key is an error, and does not lead to a port without TLS.
    let alone = etcd(&["--client-cert", text(&good.cert)]).output().unwrap();
    assert_eq!(alone.status.code(), Some(2));
    assert!(!dir.path().join("node/wal").exists(), "no data was written");
}
