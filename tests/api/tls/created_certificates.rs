//! The certificates that the program creates: with `--auto-tls`, and with `etcd cert`.

use std::process::Command;

use tempfile::TempDir;

use super::{start, text, version};
use crate::support::certs::Signed;
use crate::support::port::kept_port;
use crate::support::{Server, etcd, eventually};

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
