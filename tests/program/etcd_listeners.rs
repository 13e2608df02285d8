//! Where a machine with etcd's flags serves clients and metrics: Unix sockets, and TLS for both.

use std::process::Command;

use tempfile::TempDir;

use crate::program::etcd_settings::{command, start_all};
use crate::support::Server;
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::port::kept_port;
use crate::support::require::{CURL, require};

/// Returns the body of a response with a good status. The arguments are separated by spaces.
fn curl(dir: &TempDir, line: &str) -> Option<String> {
    require(&CURL);
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--fail", "--noproxy", "*"]).args(line.split_whitespace());
    let output = curl.current_dir(dir).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Returns the flags of a machine that requires certificates of clients.
fn tls_flags(ca: &Ca) -> String {
    let Signed { cert, key } = ca.sign("server", &CertSpec::default());
    let (cert, key, ca) = (cert.display(), key.display(), ca.file());
    format!(
        "--cert-file {cert} --key-file {key} --trusted-ca-file {} --client-cert-auth",
        ca.display()
    )
}

/// Returns the flags with which curl trusts the CA, and those with which it also shows a certificate.
fn curl_flags(ca: &Ca, user: &str) -> [String; 2] {
    let Signed { cert, key } = ca.sign(user, &CertSpec { name: user, ..CertSpec::default() });
    let trust = format!("--cacert {}", ca.file().display());
    let identity = format!("{trust} --cert {} --key {}", cert.display(), key.display());
    [trust, identity]
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn machine_with_only_unix_sockets_opens_no_port_for_clients() {
    let dir = TempDir::new().unwrap();
    let line = "-s 0 --listen-client-urls unix://etcd.sock --advertise-client-urls unix://etcd.sock \
                --listen-metrics-urls unix://metrics.sock";
    let [server] = start_all([command(&dir, line)]);
    let listening = server.startup_log.iter().filter(|line| line.contains("listening on 127."));
    assert!(
        listening.map(|line| line.ends_with("for peers")).eq([true]),
        "{:#?}",
        server.startup_log
    );
    let ask = |socket, path| curl(&dir, &format!("--unix-socket {socket} http://localhost{path}"));
    assert!(ask("etcd.sock", r#"/v3/kv/put -d {"key":"YQ=="}"#).is_some());
    let members = ask("etcd.sock", "/v3/cluster/member/list -d {}").unwrap();
    assert!(members.contains(r#""clientURLs":["unix://etcd.sock"]"#), "{members}");
    assert!(ask("metrics.sock", "/metrics").unwrap().contains("etcd_server_has_leader 1"));
    assert_eq!(ask("metrics.sock", "/v3/cluster/member/list -d {}"), None);
    assert!(server.stop("-TERM").0.success());
    assert!(!dir.path().join("etcd.sock").exists() && !dir.path().join("metrics.sock").exists());
}

#[test]
#[ignore = "slow_machine: needs curl"]
fn unix_socket_with_tls_takes_the_certificate_as_the_user() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let line = format!("-s 0 --listen-client-urls unixs://etcd.sock {}", tls_flags(&ca));
    let [mut server] = start_all([command(&dir, &line)]);
    let ([trust, root], [_, other]) = (curl_flags(&ca, "root"), curl_flags(&ca, "other"));
    let call = |flags: &str, call: &str| {
        curl(&dir, &format!("{flags} --unix-socket etcd.sock https://127.0.0.1/v3/{call}"))
            .is_some()
    };
    let put = r#"kv/put -d {"key":"YQ=="}"#;
    assert!(call(&other, put) && !call(&trust, put));
    server.wait_for_log("refused TLS handshake on a Unix socket: the client sent no certificate");
    assert_eq!(curl(&dir, "--unix-socket etcd.sock http://localhost/version"), None);
    server.wait_for_log("refused TLS handshake on a Unix socket: the client does not use TLS");
    for request in [
        r#"auth/user/add -d {"name":"root","password":"secret"}"#,
        r#"auth/role/add -d {"name":"root"}"#,
        r#"auth/user/grant -d {"user":"root","role":"root"}"#,
        "auth/enable -d {}",
    ] {
        assert!(call(&root, request), "{request}");
    }
    assert!(call(&root, put) && !call(&other, put));
}

/// As in the manifests of `OpenShift`.
#[test]
#[ignore = "slow_machine: needs curl"]
fn metrics_with_tls_need_the_certificate_of_a_client_from_the_start_on() {
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let [secured, plain] = ["https", "http"].map(|it| format!("{it}://127.0.0.1:{}", kept_port()));
    let line = format!(
        "-s 0 --listen-client-urls https://127.0.0.1:0 --listen-metrics-urls {secured},{plain} {}",
        tls_flags(&ca)
    );
    let [trust, monitor] = curl_flags(&ca, "monitor");
    let assert_serves = |expected: &str| {
        for target in [format!("{monitor} {secured}"), plain.clone()] {
            assert!(curl(&dir, &format!("{target}/metrics")).unwrap().contains(expected));
            assert_eq!(curl(&dir, &format!("{target}/v1/machines")), None);
        }
        assert_eq!(curl(&dir, &format!("{trust} {secured}/metrics")), None);
        assert_eq!(curl(&dir, &format!("{}/metrics", secured.replace("https", "http"))), None);
    };
    let absent = format!("--initial-cluster b=http://127.0.0.1:{}", kept_port());
    let joining = format!("{line} {absent} --initial-cluster-state existing");
    let mut server = Server::launch(&mut command(&dir, &joining));
    server.wait_for_log("cannot join the cluster yet");
    assert_serves("etcd_server_has_leader 0");
    server.kill();
    let _server = start_all([command(&dir, &format!("{line} -d other"))]);
    assert_serves("etcd_server_has_leader 1");
}
