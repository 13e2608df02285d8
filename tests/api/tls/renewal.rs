//! Certificates that are replaced, or that expire, while clients are connected.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use tempfile::TempDir;
use ureq::tls::TlsConfig;

use super::{start, text, version};
use crate::support::certs::{Ca, CertSpec};
use crate::support::{Server, StopOnDrop, eventually};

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

/// A connection ends when the client's certificate expires, even if no file changes.
#[test]
#[ignore = "slow_machine"]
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
