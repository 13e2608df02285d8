//! Revocation lists apply whatever is wrong with the other files, but only to the certificates of their CA.

use std::path::{Path, PathBuf};

use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use tempfile::TempDir;

use super::{start, text, version};
use crate::support::certs::{Ca, CertSpec, Signed};
use crate::support::require::{OPENSSL, require};
use crate::support::{Server, etcd, eventually};

/// Revocations take effect even if the machine's own certificate has expired.
#[test]
#[ignore = "slow_machine"]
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
fn start_with_list(dir: &TempDir, ca: &Ca, own: &Signed, list: &Path) -> Server {
    let client = ca.sign("carol", &CertSpec { name: "carol", serial: 7, ..CertSpec::default() });
    let ca_file = ca.file();
    let more = ["--client-ca-file", text(&ca_file), "--client-crl", text(list)];
    start(dir, own, &more, ca.trust(Some(&client)))
}

/// Damages the files of a running machine, and checks that it still takes a new revocation list.
fn assert_revocation_is_effective_after(damage: impl Fn(&Ca, &Signed)) {
    let ca = Ca::new();
    let dir = TempDir::new().unwrap();
    let own = ca.sign("own", &CertSpec::default());
    let other = ca.sign("dave", &CertSpec { name: "dave", serial: 8, ..CertSpec::default() });
    let mut server = start_with_list(&dir, &ca, &own, &ca.revoke(&[66]));
    let trust = server.trust.clone().unwrap();
    assert_eq!(version(&server, trust.clone()), Some(200));

    damage(&ca, &own);
    ca.revoke(&[66, 7]);
    server.signal("-HUP");
    server.wait_for_log("TLS for clients: loaded new revocation lists");
    assert_eq!(version(&server, trust), None);
    assert_eq!(version(&server, ca.trust(Some(&other))), Some(200));
}

#[test]
fn revocation_is_effective_although_the_key_is_invalid() {
    assert_revocation_is_effective_after(|_, own| std::fs::write(&own.key, "nonsense").unwrap());
}

#[test]
fn revocation_is_effective_although_the_key_is_missing() {
    assert_revocation_is_effective_after(|_, own| std::fs::remove_file(&own.key).unwrap());
}

#[test]
fn revocation_is_effective_although_the_ca_file_is_invalid() {
    assert_revocation_is_effective_after(|ca, _| std::fs::write(ca.file(), "nonsense").unwrap());
}

/// The lists of a new CA say nothing of the certificates of the one that stays in use.
fn assert_revocation_outlasts_a_failed_change(
    ca: &Ca,
    next: &Ca,
    revoke: impl Fn(&Ca, u8) -> PathBuf,
) {
    let dir = TempDir::new().unwrap();
    let own = ca.sign("own", &CertSpec::default());
    let list = revoke(ca, 66);
    let mut server = start_with_list(&dir, ca, &own, &list);

    std::fs::write(&own.key, "nonsense").unwrap();
    std::fs::copy(next.file(), ca.file()).unwrap();
    std::fs::copy(revoke(next, 1), &list).unwrap();
    server.signal("-HUP");
    server.wait_for_log("keeping the old ones");

    assert_eq!(server.get("/version").status, 200);
    let revoked = ca.sign("dave", &CertSpec { name: "dave", serial: 66, ..CertSpec::default() });
    assert_eq!(version(&server, ca.trust(Some(&revoked))), None);
    let valid = ca.sign("erin", &CertSpec { name: "erin", serial: 1, ..CertSpec::default() });
    assert_eq!(version(&server, ca.trust(Some(&valid))), Some(200));
}

#[test]
fn revocation_outlasts_a_failed_change_of_the_ca() {
    let revoke = |ca: &Ca, serial| ca.revoke(&[u64::from(serial)]);
    assert_revocation_outlasts_a_failed_change(&Ca::new(), &Ca::new(), revoke);
}

/// Nothing but their signatures tells the lists of these two apart.
#[test]
#[ignore = "slow_machine: needs OpenSSL"]
fn revocation_outlasts_a_failed_change_to_a_ca_of_the_same_name() {
    require(&OPENSSL);
    let ca = Ca::named("ca");
    let next = Ca::named("ca");
    assert_revocation_outlasts_a_failed_change(&ca, &next, Ca::revoke_with_openssl);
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
