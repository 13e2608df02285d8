//! Refused TLS handshakes are logged with address, cause and remedy, on every port.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use rcgen::ExtendedKeyUsagePurpose;
use tempfile::TempDir;

use crate::program::etcd_settings::command;
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::require::{CURL, require};
use crate::support::{Server, etcd};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Starts a machine that requires certificates on both ports. The serial number 13 is revoked.
fn start(dir: &Path, ca: &Ca) -> Server {
    let Signed { cert, key } = ca.sign("machine", &CertSpec::default());
    let mut command = etcd(&["-c", "0", "-s", "0", "--tls-min", "1.3", "-d", text(dir)]);
    for port in ["client", "server"] {
        let files = [("cert", &cert), ("key", &key), ("ca-file", &ca.file())];
        for (flag, file) in files.into_iter().chain([("crl", &ca.revoke(&[13]))]) {
            command.arg(format!("--{port}-{flag}")).arg(file);
        }
    }
    Server::start_command(&mut command)
}

/// Sends a request with curl. Returns whether it succeeds.
fn curl(url: &str, args: &[&str]) -> bool {
    require(&CURL);
    let mut curl = Command::new("curl");
    curl.args(["-sf", "--noproxy", "*"]).args(args).arg(format!("{url}/version"));
    curl.output().unwrap().status.success()
}

/// Waits for the next refusal in the log, and checks its port, cause and remedy.
fn expect(server: &mut Server, url: &str, cause: &str, remedy: &str) {
    server.startup_log.clear();
    let line = server.wait_for_log(" WARN refused TLS handshake from 127.0.0.1:");
    let port = format!(" on port {}", url.rsplit(':').next().unwrap());
    let (fault, advice) = line.split_once("; ").unwrap();
    assert!(fault.contains(&port) && fault.contains(cause) && advice.contains(remedy), "{line}");
}

/// Certificates that the machine refuses, with the cause.
fn invalid_certificates(ca: &Ca, other: &Ca) -> [(Signed, &'static str); 5] {
    let usual = CertSpec::default;
    let usages = &[ExtendedKeyUsagePurpose::ServerAuth];
    [
        (other.sign("foreign", &usual()), "unknown CA"),
        (ca.sign("old", &CertSpec { valid_days: (-9, -1), ..usual() }), "has expired"),
        (ca.sign("early", &CertSpec { valid_days: (1, 9), ..usual() }), "not valid yet"),
        (ca.sign("revoked", &CertSpec { serial: 13, ..usual() }), "is revoked"),
        (ca.sign("server", &CertSpec { usages, ..usual() }), "not issued for clients"),
    ]
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn client_port_logs_each_cause() {
    let (dir, ca, other) = (TempDir::new().unwrap(), Ca::new(), Ca::new());
    let server = &mut start(dir.path(), &ca);
    let (url, ca_file) = (server.url.clone(), ca.file());
    let trust = ["--cacert", text(&ca_file)];
    let with = |own: &Signed| {
        curl(&url, &[&trust[..], &["--cert", text(&own.cert), "--key", text(&own.key)]].concat())
    };
    assert!(!curl(&url, &trust));
    expect(server, &url, "sent no certificate", "--client-ca-file");
    let remedies = ["--client-ca-file", "--renew", "clocks", "--renew", "etcd cert client"];
    for ((own, cause), remedy) in invalid_certificates(&ca, &other).iter().zip(remedies) {
        assert!(!with(own));
        expect(server, &url, cause, remedy);
    }
    assert!(!curl(&url, &["--cacert", text(&other.file())]));
    expect(server, &url, "does not trust this machine's certificate", "--cacert");
    assert!(!curl(&url.replace("https:", "http:"), &[]));
    expect(server, &url, "the client does not use TLS", "use https://");
    assert!(!curl(&url, &[&trust[..], &["--tls-max", "1.2"]].concat()));
    expect(server, &url, "no common TLS version", "--tls-min");
    offer_protocol(&url, b"smtp");
    expect(server, &url, "no common application protocol", "h2 or http/1.1");
    assert!(with(&ca.sign("good", &CertSpec::default())));
}

/// Begins a handshake that offers only this application protocol.
fn offer_protocol(url: &str, protocol: &[u8]) {
    let provider = etcd_base::tls::provider();
    let config = rustls::ClientConfig::builder_with_provider(provider);
    let config = config.with_safe_default_protocol_versions().unwrap();
    let mut config =
        config.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    let name = "127.0.0.1".try_into().unwrap();
    let mut client = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = TcpStream::connect(url.trim_start_matches("https://")).unwrap();
    client.complete_io(&mut stream).unwrap_err();
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn peer_port_logs_each_cause() {
    let (dir, ca, other) = (TempDir::new().unwrap(), Ca::new(), Ca::new());
    let server = &mut start(dir.path(), &ca);
    let (url, ca_file) = (server.peer_url.clone(), ca.file());
    let trust = ["--no-alpn", "--cacert", text(&ca_file)];
    let remedies = ["--server-ca-file", "--renew", "clocks", "--renew", "--server-cert"];
    for ((own, cause), remedy) in invalid_certificates(&ca, &other).iter().zip(remedies) {
        let own = ["--cert", text(&own.cert), "--key", text(&own.key)];
        assert!(!curl(&url, &[&trust[..], &own].concat()));
        expect(server, &url, cause, remedy);
    }
    assert!(!curl(&url, &trust));
    expect(server, &url, "sent no certificate", "client port");
    assert!(!curl(&url, &trust[1..]));
    expect(server, &url, "no common application protocol", "client port");
    let (new, address) = (TempDir::new().unwrap(), url.trim_start_matches("https://"));
    let args = ["-c", "0", "-s", "0", "-C", address, "-d", text(new.path())];
    let _without_tls = Server::launch(&mut etcd(&args));
    expect(server, &url, "the client does not use TLS", "--server-cert");
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn ports_without_tls_log_handshakes() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--metrics-address", "127.0.0.1:0"];
    let server = &mut Server::start_with(dir.path(), &args);
    let logged = server.startup_log.iter().find_map(|line| line.split_once("monitoring: "));
    for (url, remedy) in [
        (logged.unwrap().1.to_owned(), "use http://"),
        (server.url.clone(), "use http://"),
        (server.peer_url.clone(), "--peer-auto-tls"),
    ] {
        assert!(!curl(&url.replace("http:", "https:"), &[]));
        expect(server, &url, "this port does not use TLS", remedy);
        assert!(curl(&url, &[]));
    }
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn advice_without_tls_names_the_flags_of_etcd_beside_its_urls() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let member = |name: &str, peers: &str, more: &str| {
        let urls = format!("--listen-client-urls http://127.0.0.1:0 --listen-peer-urls {peers}");
        command(&dir, &format!("--name {name} {urls} {more}"))
    };
    let server = &mut Server::start_command(&mut member("plain", "http://127.0.0.1:0", ""));
    for (url, remedy) in
        [(server.url.clone(), "--cert-file"), (server.peer_url.clone(), "--peer-cert-file")]
    {
        assert!(!curl(&url.replace("http:", "https:"), &[]));
        expect(server, &url, "this port does not use TLS", remedy);
    }

    let (Signed { cert, key }, ca) = (ca.sign("member", &CertSpec::default()), ca.file());
    let (cert, key, ca, first) = (text(&cert), text(&key), text(&ca), server.ports().1);
    let more = format!(
        "--peer-cert-file {cert} --peer-key-file {key} --peer-trusted-ca-file {ca} -C 127.0.0.1:{first}"
    );
    let mut with_tls = Server::launch(&mut member("tls", "https://127.0.0.1:0", &more));
    with_tls.wait_for_log("it does not use TLS: set https://, --peer-cert-file");
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn probes_and_repetitions_are_not_logged() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let server = start(dir.path(), &ca);
    for url in [&server.url, &server.peer_url] {
        drop(TcpStream::connect(url.trim_start_matches("https://")).unwrap());
    }
    for _ in 0..5 {
        assert!(!curl(&server.url.replace("https:", "http:"), &[]));
    }
    let (_, log) = server.stop("-TERM");
    assert_eq!(log.iter().filter(|line| line.contains("refused TLS")).count(), 1, "{log:#?}");
}
