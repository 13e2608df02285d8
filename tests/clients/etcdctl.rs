//! etcdctl 3.4, with the output that it has with etcd.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;

use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use tempfile::TempDir;

use crate::support::certs::{Ca, CertSpec};
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, require};
use crate::support::users::enable_auth;
use crate::support::{KillOnDrop, Server, etcd, eventually, program};

/// The client of the server at a URL.
pub(crate) struct Etcdctl(pub(crate) String);

impl Etcdctl {
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = program(&require(&ETCD_3_4).join("etcdctl"), args);
        command.env("ETCDCTL_API", "3").env("ETCDCTL_ENDPOINTS", &self.0);
        command.env("ETCDCTL_DIAL_TIMEOUT", "1m").env("ETCDCTL_COMMAND_TIMEOUT", "1m");
        command
    }

    /// Runs a command line, whose words are separated by spaces. Returns its output.
    pub(crate) fn run(&self, line: &str) -> String {
        let args: Vec<_> = line.split(' ').collect();
        let done = self.command(&args).output().unwrap();
        let [out, err] = [done.stdout, done.stderr].map(|text| String::from_utf8(text).unwrap());
        out + &err
    }
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn commands_have_the_output_of_etcd() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let etcdctl = Etcdctl(server.url.clone());
    let script = [
        ("put /app/port 80", "OK\n"),
        ("put /app/port 81 --prev-kv", "OK\n/app/port\n80\n"),
        ("get /app/port --rev=2", "/app/port\n80\n"),
        ("put foo bar", "OK\n"),
        ("get --prefix /app", "/app/port\n81\n"),
        ("get --from-key a --keys-only", "foo\n\n"),
        ("del foo --prev-kv", "1\nfoo\nbar\n"),
        ("compaction 3", "compacted revision 3\n"),
        ("get none", ""),
        ("lock lock1 echo done", "done\n"),
    ];
    for (line, expected) in script {
        let output = etcdctl.run(line);
        assert_eq!(output, expected, "{line}");
    }
    assert!(etcdctl.run("get /app/port --rev=2").contains("required revision has been compacted"));
    assert!(etcdctl.run("endpoint health").contains("is healthy"));
    assert!(etcdctl.run("endpoint status --cluster").contains(", 3.6.0, "));
    // An elected leader gives way when it ends.
    let mut elected = etcdctl.command(&["elect", "team", "one"]).spawn().unwrap();
    eventually("the election", || etcdctl.run("get --prefix team").contains("one"));
    crate::support::signal(elected.id(), "-INT");
    assert!(elected.wait().is_ok());
    eventually("the end", || etcdctl.run("get --prefix team").is_empty());
}

/// HTTP/2 and HTTP/1.1 share a port with TLS, too.
#[test]
#[ignore = "tools: needs etcd 3.4"]
fn connections_can_have_tls() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let mut server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--auto-tls"]);
    let authority = dir.path().join("tls/ca.crt");
    server.trust = Some(crate::support::certs::trust(&std::fs::read(&authority).unwrap(), None));
    let etcdctl = Etcdctl(server.url.clone());
    let line = format!("--cacert={} put /a b", authority.display());
    assert_eq!(etcdctl.run(&line), "OK\n");
    assert!(etcdctl.run(&line.replace("put /a b", "endpoint status")).contains(", 3.6.0, "));
    assert!(server.get("/v1/keys/a").body.contains(r#""value":"b""#));
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn client_certificate_has_the_permissions_of_its_user() {
    require(&ETCD_3_4);
    let (ca, dir) = (Ca::new(), TempDir::new().unwrap());
    let own = ca.sign("own", &CertSpec::default());
    let alice = CertSpec { name: "alice", usages: &[ClientAuth], ..CertSpec::default() };
    let alice = ca.sign("alice", &alice);
    let mut command = etcd(&["-c", "0", "-s", "0", "-d"]);
    command.arg(dir.path()).arg("--client-cert").arg(&own.cert);
    command.arg("--client-key").arg(&own.key).arg("--client-ca-file").arg(ca.file());
    let mut server = Server::start_command(&mut command);
    server.trust = Some(ca.trust(Some(&alice)));
    enable_auth(&server);
    let [ca, cert, key] = [ca.file(), alice.cert, alice.key].map(|it| it.display().to_string());
    let put = |name| format!("--cacert={ca} --cert={cert} --key={key} put {name} 1");
    let etcdctl = Etcdctl(server.url.clone());
    assert_eq!(etcdctl.run(&put("/app/a")), "OK\n");
    assert!(etcdctl.run(&put("/other")).contains("permission denied"));
}

/// A mirror copies the existing keys, also binary ones, and then every change.
#[test]
#[ignore = "tools: needs etcd 3.4"]
fn keys_are_mirrored_from_etcd_and_back() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start(&dir.path().join("theirs"));
    let server = Server::start(&dir.path().join("ours"));
    let [theirs, ours] = [&etcd.url, &server.url].map(|url| Etcdctl(url.clone()));
    for (from, to, prefix) in [(&theirs, &ours, "in/"), (&ours, &theirs, "/out/")] {
        let run = |etcdctl: &Etcdctl, line: &str| etcdctl.run(&line.replace('*', prefix));
        run(from, "put *a 1");
        run(from, "put *b 2");
        let binary = [prefix.as_bytes(), b"\xff"].concat();
        let put = from.command(&["put"]).arg(OsStr::from_bytes(&binary)).arg("9").output();
        assert!(put.unwrap().status.success());
        let mirror = from.command(&["make-mirror", "--prefix", prefix, &to.0]).spawn();
        let _mirror = KillOnDrop(mirror.unwrap());
        let values = || run(to, "get --prefix * --print-value-only");
        eventually("the copy", || values() == "1\n2\n9\n");
        run(from, "del *a");
        run(from, "put *c 3");
        eventually("the changes", || values() == "2\n3\n9\n");
    }
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn users_and_roles_are_those_of_the_v1_api() {
    require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let etcdctl = Etcdctl(server.url.clone());
    for (line, expected) in [
        ("auth enable", "root user does not exist"),
        ("user add root:r", "User root created"),
        ("auth enable", "Authentication Enabled"),
        ("get /app/a", "user name is empty"),
        ("--user=root:wrong get /app/a", "authentication failed, invalid user ID or password"),
        ("--user=root:r user add alice:a", "User alice created"),
        ("--user=root:r role add dev", "Role dev created"),
        ("--user=root:r role grant-permission dev readwrite /app/ --prefix", "Role dev updated"),
        ("--user=root:r user grant-role alice dev", "Role dev is granted to user alice"),
        ("--user=alice:a role get dev", "[/app/, /app0) (prefix /app/)"),
        ("--user=alice:a put /app/a 1", "OK"),
        ("--user=alice:a put /other 1", "permission denied"),
        ("--user=root:r defrag", "Finished defragmenting"),
    ] {
        let output = etcdctl.run(line);
        assert!(output.contains(expected), "{line}: {output}");
    }
    let alice = server.client_as("alice", "a");
    assert!(alice.get("/v1/history/app/a").body.contains(r#""by":"alice""#));
    assert_eq!(alice.set("/other", "1").status, 403);
}
