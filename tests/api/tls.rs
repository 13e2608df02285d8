//! TLS on the client port: valid and invalid certificates, and files that are replaced while
//! clients are connected.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, SupportedProtocolVersion};
use tempfile::TempDir;
use ureq::tls::TlsConfig;

use super::transcript::assert_transcript;
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::port::kept_port;
use crate::support::{Server, StopOnDrop, WAIT_TIMEOUT, etcd, eventually};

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
    assert_eq!(body, "This Port Speaks TLS: Use https://\n");
    // A client that first sends a large body gets the same response.
    let mut stream = TcpStream::connect(plain.trim_start_matches("http://")).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(b"POST /v1/keys/a HTTP/1.1\r\ncontent-length: 500000\r\n\r\n").unwrap();
    stream.write_all(&vec![b'x'; 500_000]).unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    assert!(reply.ends_with("\r\n\r\nThis Port Speaks TLS: Use https://\n"), "{reply}");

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

#[test]
fn certificates_are_replaced_without_failed_requests() {
    let (ca, next, dir) = (Ca::new(), Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let bundle = dir.path().join("clients.crt");
    std::fs::write(&bundle, ca.pem()).unwrap();
    let client = CertSpec { name: "alice", usages: &[ClientAuth], ..CertSpec::default() };
    let (old, new) = (ca.sign("alice", &client), next.sign("alice", &client));
    let more = ["--client-ca-file", text(&bundle)];
    let server = start(&dir, &own, &more, ca.trust(Some(&old)));
    server.post("/v1/keys/a", &[("value", "1")]);
    let reload = |word: &str| {
        server.signal("-HUP");
        eventually("the files are reloaded", || {
            server.new_log_lines().iter().any(|line| line.contains(word))
        });
    };
    // Clients on new and on existing connections notice nothing.
    let (is_over, requests) = (AtomicBool::new(false), AtomicUsize::new(0));
    let until_response = || {
        let before = requests.load(Ordering::Relaxed);
        eventually("a request succeeds", || requests.load(Ordering::Relaxed) > before);
    };
    std::thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        scope.spawn(|| ask_until(&server, &is_over, &ca.trust(Some(&old)), &requests));
        until_response();
        own.replace(&ca.sign("another", &CertSpec { serial: 2, ..CertSpec::default() }));
        reload("TLS for clients: loaded new certificates and keys");
        std::fs::write(&bundle, format!("{}{}", ca.pem(), next.pem())).unwrap();
        reload("loaded new certificates");
        std::fs::write(&bundle, "nonsense").unwrap();
        reload("TLS for clients: cannot load new certificates, keeping the old ones");
        until_response();
    });
    std::fs::write(&bundle, format!("{}{}", ca.pem(), next.pem())).unwrap();
    server.signal("-HUP");
    // The watch on an existing connection continues as long as its certificate is trusted.
    let mut watch = server.lines("/v1/watch/a?stream=true&index=1", &[]);
    assert!(watch.next().is_some());

    server.post("/v1/keys/a", &[("value", "2")]);
    assert!(watch.next().is_some_and(|line| line.contains("\"value\":\"2\"")));

    std::fs::write(&bundle, next.pem()).unwrap();
    reload("loaded new certificates");
    assert_eq!(version(&server, ca.trust(Some(&old))), None);
    assert_eq!(version(&server, ca.trust(Some(&new))), Some(200));
    assert!(watch.ends_with_error(), "its certificate is no longer trusted");
}

/// Sends requests until `is_over` is set, and counts them. Each must succeed.
fn ask_until(server: &Server, is_over: &AtomicBool, trust: &TlsConfig, requests: &AtomicUsize) {
    while !is_over.load(Ordering::Relaxed) {
        assert_eq!(server.get("/v1/keys/a").status, 200);
        assert_eq!(version(server, trust.clone()), Some(200));
        requests.fetch_add(1, Ordering::Relaxed);
    }
}

/// Revocations take effect even if the machine's own certificate has expired.
#[test]
#[ignore = "slow"]
fn revocation_is_effective_although_the_server_certificate_has_expired() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec { valid_seconds: Some(10), ..CertSpec::default() });
    let (ca_file, crl) = (ca.file(), ca.revoke(&[66]));
    let client =
        CertSpec { name: "carol", usages: &[ClientAuth], serial: 7, ..CertSpec::default() };
    let carol = ca.sign("carol", &client);
    let more = ["--client-ca-file", text(&ca_file), "--client-crl", text(&crl)];
    let server = start(&dir, &own, &more, ca.trust(Some(&carol)));
    server.post("/v1/keys/a", &[("value", "1")]);
    let mut watch = server.lines("/v1/watch/a?stream=true&index=1", &[]);
    assert!(watch.next().is_some());
    eventually("the expired certificate is logged", || {
        server.signal("-HUP");
        server
            .new_log_lines()
            .iter()
            .any(|line| line.contains("ERROR") && line.contains("expired at"))
    });
    ca.revoke(&[66, 7]);
    server.signal("-HUP");
    assert!(watch.ends_with_error(), "the certificate is revoked");
}

/// Starts a machine with a revocation list. Its client has the serial number 7.
fn start_with_list(dir: &TempDir, ca: &Ca, own: &Signed, list: &std::path::Path) -> Server {
    let client = ca.sign("carol", &CertSpec { name: "carol", serial: 7, ..CertSpec::default() });
    let ca_file = ca.file();
    let more = ["--client-ca-file", text(&ca_file), "--client-crl", text(list)];
    start(dir, own, &more, ca.trust(Some(&client)))
}

#[test]
fn revocation_is_effective_although_the_key_is_invalid() {
    let ca = Ca::new();
    let dir = TempDir::new().unwrap();
    let own = ca.sign("own", &CertSpec::default());
    let mut server = start_with_list(&dir, &ca, &own, &ca.revoke(&[66]));
    let trust = server.trust.clone().unwrap();
    assert_eq!(version(&server, trust.clone()), Some(200));

    std::fs::write(&own.key, "nonsense").unwrap();
    ca.revoke(&[66, 7]);
    server.signal("-HUP");
    server.wait_for_log("TLS for clients: loaded new revocation lists");
    assert_eq!(version(&server, trust), None);

    let other = ca.sign("dave", &CertSpec { name: "dave", serial: 8, ..CertSpec::default() });
    assert_eq!(version(&server, ca.trust(Some(&other))), Some(200));
}

/// The lists of a new CA say nothing of the certificates of the one that stays in use.
#[test]
fn revocation_outlasts_a_failed_change_of_the_ca() {
    let ca = Ca::new();
    let dir = TempDir::new().unwrap();
    let own = ca.sign("own", &CertSpec::default());
    let list = ca.revoke(&[66]);
    let mut server = start_with_list(&dir, &ca, &own, &list);

    let next = Ca::new();
    std::fs::write(&own.key, "nonsense").unwrap();
    std::fs::copy(next.file(), ca.file()).unwrap();
    std::fs::copy(next.revoke(&[1]), &list).unwrap();
    server.signal("-HUP");
    server.wait_for_log("keeping the old ones");

    assert_eq!(server.get("/version").status, 200);
    let revoked = ca.sign("dave", &CertSpec { name: "dave", serial: 66, ..CertSpec::default() });
    assert_eq!(version(&server, ca.trust(Some(&revoked))), None);
}

#[test]
fn outdated_revocation_list_is_logged_and_still_applies() {
    let ca = Ca::new();
    let dir = TempDir::new().unwrap();
    let own = ca.sign("own", &CertSpec::default());
    let mut server = start_with_list(&dir, &ca, &own, &ca.revoke_until(&[66], -1));
    let warning = "revoked.crl is outdated since";
    if !server.startup_log.iter().any(|line| line.contains(warning)) {
        server.wait_for_log(warning);
    }

    assert_eq!(server.get("/version").status, 200);
    let revoked = ca.sign("dave", &CertSpec { name: "dave", serial: 66, ..CertSpec::default() });
    assert_eq!(version(&server, ca.trust(Some(&revoked))), None);
}

/// A connection ends when the client's certificate expires, even if no file changes.
#[test]
#[ignore = "slow"]
fn watch_ends_when_the_clients_certificate_expires() {
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let client = CertSpec { name: "alice", usages: &[ClientAuth], ..CertSpec::default() };
    let (short, long) =
        (CertSpec { valid_seconds: Some(10), ..client.clone() }, ca.sign("long", &client));
    let ca_file = ca.file();
    let mut server =
        start(&dir, &own, &["--client-ca-file", text(&ca_file)], ca.trust(Some(&long)));
    server.post("/v1/keys/a", &[("value", "1")]);
    server.trust = Some(ca.trust(Some(&ca.sign("short", &short))));
    let mut watch = server.lines("/v1/watch/a?stream=true&index=1", &[]);
    assert!(watch.next().is_some());
    assert!(watch.ends_with_error(), "the certificate has expired");
    assert_eq!(version(&server, ca.trust(Some(&long))), Some(200));
}

/// Performs a handshake with a single version of TLS.
fn shake_hands(
    server: &Server,
    ca: &Ca,
    version: &'static SupportedProtocolVersion,
) -> io::Result<()> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
    let config =
        ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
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

#[test]
fn machine_creates_its_own_certificate() {
    let dir = TempDir::new().unwrap();
    // With another peer port, the machine would move, and not be healthy until that is applied.
    let port = kept_port().to_string();
    let args = ["-c", "0", "-s", &port, "--auto-tls"];
    let mut server = Server::start_with(dir.path(), &args);
    let authority = dir.path().join("tls/ca.crt");
    let hint = format!("try: curl --cacert {} {}/version", authority.display(), server.url);
    assert!(
        server.startup_log.iter().any(|line| line.ends_with(&hint)),
        "{:#?}",
        server.startup_log
    );
    let pem = std::fs::read(&authority).unwrap();
    server.trust = Some(crate::support::certs::trust(&pem, None));
    assert_eq!(server.get("/health").status, 200);
    let key = std::fs::metadata(dir.path().join("tls/client.key")).unwrap();
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&key.permissions()) & 0o777, 0o600);
    // Clients that trust the CA need no new file after a restart.
    server.stop("-TERM");
    let mut server = Server::start_with(dir.path(), &args);
    server.trust = Some(crate::support::certs::trust(&pem, None));
    // After a restart, the election may still wait for the disk.
    eventually("the machine leads", || server.get("/v1/keys/").status == 200);
    let health = server.get("/health");
    assert_eq!(health.status, 200, "{}", health.body);
}

/// The three `cert` commands of the help text create files that a machine and a client can use.
#[test]
fn cert_commands_create_working_certificates() {
    let dir = TempDir::new().unwrap();
    let cert = |args: &[&str]| -> (Option<i32>, String) {
        let mut command: Command = etcd(&["cert"]);
        let output = command.args(args).current_dir(dir.path()).output().unwrap();
        let printed = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(printed).unwrap())
    };
    let (status, printed) = cert(&["machine", "node1", "--host", "127.0.0.1"]);
    assert_eq!(status, Some(1));
    assert!(printed.contains("no certificate authority in certs; create one"), "{printed}");
    let (status, printed) = cert(&["init"]);
    assert_eq!(status, Some(0), "{printed}");
    assert!(printed.starts_with("certs/ca.crt  CA certificate"), "{printed}");
    let (status, printed) = cert(&["machine", "node1", "--host", "127.0.0.1,localhost"]);
    assert_eq!(status, Some(0), "{printed}");
    assert!(printed.contains("certificate of machine node1 at 127.0.0.1, localhost"));
    let (status, printed) = cert(&["client", "alice"]);
    assert_eq!(status, Some(0), "{printed}");
    let (status, printed) = cert(&["client", "alice"]);
    assert_eq!(status, Some(1));
    let refused = "certs/alice.crt already exists, nothing was changed; use --renew to replace it";
    assert_eq!(printed.trim_end(), format!("etcd: {refused}"));
    assert_eq!(cert(&["client", "alice", "--renew"]).0, Some(0));
    assert_eq!(cert(&["machine", "a/b", "--host", "x"]).0, Some(2));
    let (status, printed) = cert(&["client", "two\nlines"]);
    assert_eq!(status, Some(1));
    let refused = r#"invalid name "two\nlines": it has control characters"#;
    assert_eq!(printed.trim_end(), format!("etcd: {refused}"));
    assert_eq!(cert(&["init"]).0, Some(1));

    let file = |name: &str| dir.path().join("certs").join(name);
    let own = Signed { cert: file("node1.crt"), key: file("node1.key") };
    let (alice, ca) = (Signed { cert: file("alice.crt"), key: file("alice.key") }, file("ca.crt"));
    let pem = std::fs::read(&ca).unwrap();
    let trust = crate::support::certs::trust(&pem, Some(&alice));
    assert_eq!(cert(&["client", "bob"]).0, Some(0));
    assert_eq!(cert(&["client", "carol"]).0, Some(0));
    let (status, printed) = cert(&["revoke", "bob"]);
    assert_eq!(status, Some(0), "{printed}");
    assert!(printed.starts_with("certs/revoked.crl  revocation list, with bob"), "{printed}");
    let crl = file("revoked.crl");
    let more = ["--client-ca-file", text(&ca), "--client-crl", text(&crl)];
    let server = start(&dir, &own, &more, trust);
    assert_eq!(server.get("/health").status, 200);
    let version_as = |name: &str| {
        let shown =
            Signed { cert: file(&format!("{name}.crt")), key: file(&format!("{name}.key")) };
        version(&server, crate::support::certs::trust(&pem, Some(&shown)))
    };
    assert_eq!([version_as("bob"), version_as("carol")], [None, Some(200)]);
    assert_eq!(cert(&["revoke", "carol"]).0, Some(0));
    server.signal("-HUP");
    eventually("the revocation list is reloaded", || version_as("carol").is_none());
    assert_eq!([version_as("bob"), version_as("alice")], [None, Some(200)]);
    assert_eq!(cert(&["revoke", "unknown"]).0, Some(1));
    let (status, printed) = cert(&["revoke", "ca"]);
    assert!(status == Some(1) && printed.contains("name ca is reserved"), "{printed}");
    // Revoking a name also revokes its replaced certificates.
    let stolen = Signed { cert: file("stolen.crt"), key: file("stolen.key") };
    std::fs::copy(&alice.cert, &stolen.cert).unwrap();
    std::fs::copy(&alice.key, &stolen.key).unwrap();
    assert_eq!(cert(&["client", "alice", "--renew"]).0, Some(0));
    assert_eq!([version_as("stolen"), version_as("alice")], [Some(200), Some(200)]);
    assert_eq!(cert(&["revoke", "alice"]).0, Some(0));
    server.signal("-HUP");
    eventually("both certificates are revoked", || {
        [version_as("stolen"), version_as("alice")] == [None, None]
    });
    assert_eq!(version(&server, crate::support::certs::trust(&pem, None)), None);
}

/// A machine gets the revocation list of another cluster's CA.
#[test]
fn revocation_list_of_another_ca_has_no_effect() {
    let dir = TempDir::new().unwrap();
    let cert = |folder: &str, args: &[&str]| {
        let mut command = etcd(&[&["cert"], args, &["-d", folder]].concat());
        assert!(command.current_dir(dir.path()).status().unwrap().success(), "{args:?}");
    };
    for folder in ["one", "other"] {
        cert(folder, &["init"]);
        cert(folder, &["machine", "node1", "--host", "127.0.0.1"]);
        cert(folder, &["client", "alice"]);
    }
    cert("one", &["revoke", "alice"]);
    let file = |name: &str| dir.path().join(name);
    let signed = |name: &str| Signed {
        cert: file(&format!("other/{name}.crt")),
        key: file(&format!("other/{name}.key")),
    };
    let (ca, crl) = (file("other/ca.crt"), file("one/revoked.crl"));
    let more = ["--client-ca-file", text(&ca), "--client-crl", text(&crl)];
    let trust = crate::support::certs::trust(&std::fs::read(&ca).unwrap(), Some(&signed("alice")));
    let server = start(&dir, &signed("node1"), &more, trust);
    assert_eq!(server.get("/health").status, 200);
    let logged = server.startup_log.join("\n");
    assert!(
        logged.contains("1 of 1 revocation lists are not from a certificate authority in "),
        "{logged}"
    );
}
