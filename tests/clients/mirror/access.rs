//! The start of a mirror, its credentials for etcd, and who may read it.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;
use ureq::tls::TlsConfig;

use super::Pair;
use crate::clients::caller::{Caller, bytes};
use crate::support::certs::{Ca, CertSpec};
use crate::support::etcd3::as_only_member;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{KillOnDrop, Server, etcd, eventually, permanent_refusal, program};

/// The flags of a mirror that logs in. [`with_files`] writes the password.
const AS_ALICE: &str = "--mirror-user alice --mirror-password-file password";

/// A part of each message of a closed mirror.
const ADVICE: &str = "etcd auth enable -d ";

/// Starts an etcd, and writes the files that flags name.
fn with_files(folder: &Path) -> Pair {
    let pair = Pair::without_mirror(folder);
    for (name, text) in [("password", "secret"), ("wrong", "other"), ("hmac", &*"k".repeat(32))] {
        fs::write(pair.dir.path().join(name), text).unwrap();
    }
    pair
}

fn mirror_command(pair: &Pair, flags: &str) -> Command {
    let mut command = pair.mirror_command(&flags.split_whitespace().collect::<Vec<_>>());
    command.current_dir(&pair.dir);
    command
}

fn restart_mirror(pair: &mut Pair, flags: &str) {
    pair.kill_mirror();
    pair.mirror = Some(Server::start_command(&mut mirror_command(pair, flags)));
}

fn restart_source(pair: &mut Pair, flags: &str) {
    pair.source.kill();
    let command = program(&pair.source.folder.join("etcd"), &["--data-dir", "source"]);
    let mut command = as_only_member(command, &pair.source.url, &pair.source.peer);
    command.args(flags.split(' ')).current_dir(&pair.dir);
    let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    pair.source.process = Some(KillOnDrop(process));
}

/// Runs etcdctl as root, until etcd has started and accepts the command.
fn etcdctl(pair: &Pair, args: &[&str]) {
    let mut command = program(&pair.source.folder.join("etcdctl"), args);
    command.args(["--endpoints", &pair.source.url, "--user", "root:secret"]).current_dir(&pair.dir);
    if pair.source.url.starts_with("https") {
        command.args(["--cacert", "ca.crt", "--cert", "server.crt", "--key", "server.key"]);
    }
    eventually(&args.join(" "), || command.output().unwrap().status.success());
}

/// Waits until the admin socket of the mirror has this value for `/a`.
fn until_value(pair: &Pair, value: &str) {
    let read = || pair.run(&["get", "/a", "-d", "mirror"]).stdout;
    eventually(value, || read() == format!("{value}\n").as_bytes());
}

/// Runs a command whose input is the password.
fn run(pair: &Pair, line: &str) {
    let mut command = etcd(&line.split(' ').collect::<Vec<_>>());
    command.current_dir(&pair.dir).stdin(File::open(pair.dir.path().join("password")).unwrap());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

/// Returns the error of a start that must end with this status.
fn refused(status: i32, command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    text
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_reads_with_a_password_or_a_certificate() {
    let folder = require(&ETCD_3_4);
    read_with_credentials(folder);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn mirror_reads_the_reference_with_a_password_or_a_certificate() {
    let folder = require(&ETCD_3_7);
    read_with_credentials(folder);
}

fn read_with_credentials(folder: &Path) {
    let mut pair = with_files(folder);
    pair.etcd().enable_auth();
    let tokens = "--bcrypt-cost 4 --auth-token jwt,priv-key=hmac,sign-method=HS256,ttl=4s";
    restart_source(&mut pair, tokens);
    etcdctl(&pair, &["put", "/a", "first"]);
    etcdctl(&pair, &["role", "add", "reader"]);
    etcdctl(&pair, &["user", "grant-role", "alice", "reader"]);
    etcdctl(&pair, &["role", "grant-permission", "reader", "--prefix", "read", "/a"]);

    restart_mirror(&mut pair, "--mirror-user alice --mirror-password-file wrong");
    pair.logged("invalid user ID or password");
    restart_mirror(&mut pair, AS_ALICE);
    pair.logged("the mirror needs a user or a certificate that may read all keys");
    etcdctl(&pair, &["role", "grant-permission", "reader", "--prefix", "read", ""]);
    until_value(&pair, "first");

    // This token is younger than the one with which the mirror has begun to watch.
    let (alice, range) = (pair.etcd().log_in("alice", "secret"), json!({"key": bytes("/a")}));
    eventually("the token has expired", || alice.call("kv/range", &range).0 != 200);
    etcdctl(&pair, &["put", "/a", "second"]);
    until_value(&pair, "second");
    let log = pair.server().new_log_lines();
    assert!(!log.iter().any(|line| line.contains("auth token")), "{log:#?}");

    read_with_tls(pair);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn snapshot_takes_the_accounts_of_an_etcd_with_certificates_and_no_users() {
    let mut pair = with_files(require(&ETCD_3_4).as_path());
    pair.etcd().put("/a", "first");
    pair.save_snapshot();
    restart_with_certificates(&mut pair);
    until_value(&pair, "first");
    assert!(!pair.run(&["snapshot", "new.db", "-d", "mirror"]).status.success());
    run(&pair, "snapshot new.db -d mirror --accounts-from snapshot.db");
}

/// Makes both require client certificates. Returns that of alice.
fn restart_with_certificates(pair: &mut Pair) -> TlsConfig {
    let ca = Ca::new();
    fs::copy(ca.file(), pair.dir.path().join("ca.crt")).unwrap();
    let [_, alice] = ["server", "alice"].map(|name| {
        let signed = ca.sign(name, &CertSpec { name, ..CertSpec::default() });
        fs::copy(&signed.cert, pair.dir.path().join(format!("{name}.crt"))).unwrap();
        fs::copy(&signed.key, pair.dir.path().join(format!("{name}.key"))).unwrap();
        signed
    });
    pair.source.url = pair.source.url.replace("http:", "https:");
    let tls = "--cert-file server.crt --key-file server.key --trusted-ca-file ca.crt";
    restart_source(pair, &format!("{tls} --client-cert-auth"));
    let as_alice =
        "--mirror-ca-file ca.crt --mirror-cert-file alice.crt --mirror-key-file alice.key";
    restart_mirror(pair, &format!("{as_alice} {tls}"));
    ca.trust(Some(&alice))
}

/// Continues with an etcd that takes the common name of a certificate for its user.
fn read_with_tls(mut pair: Pair) {
    let trust = restart_with_certificates(&mut pair);
    etcdctl(&pair, &["put", "/a", "third"]);
    until_value(&pair, "third");

    etcdctl(&pair, &["put", "/a", "wrong"]);
    until_value(&pair, "wrong");
    let line =
        format!("undo /a --yes --settle 0ms --at rev:4 -d mirror --write-to {}", pair.source.url);
    let output = pair.run(&line.split(' ').collect::<Vec<_>>());
    assert!(String::from_utf8_lossy(&output.stderr).contains("set --write-ca-file"), "{output:?}");
    etcdctl(&pair, &["role", "grant-permission", "reader", "readwrite", "/a"]);
    let files = "--write-ca-file ca.crt --write-cert-file alice.crt --write-key-file alice.key";
    run(&pair, &format!("{line} {files}"));
    until_value(&pair, "third");

    // The mirror has no authentication, and admits a certificate even if that names no user there.
    pair.mirror.as_mut().unwrap().trust = Some(trust);
    assert!(pair.server().get("/v1/keys/a").body.contains("third"));
}

fn assert_closed(server: &Server) {
    for path in ["/v1/keys/a", "/v1/history/a", "/v1/watch/a?stream=true", "/metrics"] {
        for reply in [server.get(path), server.client_as("root", "secret").get(path)] {
            assert_eq!(reply.status, 403, "{path}: {}", reply.body);
            assert!(reply.body.contains(ADVICE), "{path}: {}", reply.body);
        }
    }
    assert_eq!(server.post("/v1/auth/users/eve", &[("password", "own")]).status, 403);
    let range = json!({"key": bytes("/a"), "serializable": true});
    assert!(Caller::of(&server.url).fail("kv/range", &range).contains(ADVICE));
    for path in ["/version", "/livez", "/page/main.js", "/v1/openapi.yaml"] {
        assert_eq!(server.get(path).status, 200, "{path}");
    }
    assert!(server.peer_url.starts_with("https://"), "{}", server.peer_url);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_with_credentials_is_closed_until_it_has_authentication() {
    let folder = require(&ETCD_3_4);
    let mut pair = with_files(folder);
    pair.etcd().put("/a", "first");
    restart_mirror(&mut pair, "");
    until_value(&pair, "first");
    assert_eq!(pair.server().get("/v1/keys/a").status, 200);

    restart_mirror(&mut pair, &format!("{AS_ALICE} -w 0"));
    assert_closed(pair.server());
    assert!(pair.logged("refusing clients").contains(ADVICE));
    let page = pair.logged("INFO page: ");
    let page = Caller::of(page.split_once("page: ").unwrap().1);
    assert!(page.fail("kv/range", &json!({"key": bytes("/a")})).contains(ADVICE));
    let get = ["--endpoints", &*pair.server().url, "get", "/a"];
    assert!(refused(1, &mut program(&folder.join("etcdctl"), &get)).contains(ADVICE));
    let (peer, joiner) =
        (pair.server().peer_url.replace("https://", ""), pair.dir.path().join("j"));
    let join = ["-c", "0", "-s", "0", "-C", &peer, "-d", joiner.to_str().unwrap()];
    assert!(permanent_refusal(&join).contains("it requires TLS"));
    pair.etcd().put("/a", "second");
    until_value(&pair, "second");

    run(&pair, "user add root -d mirror");
    run(&pair, "auth enable -d mirror");
    assert_eq!(pair.server().get("/v1/keys/a").status, 401);
    let root = pair.server().client_as("root", "secret");
    assert!(root.get("/v1/keys/a").body.contains("second"));
    let mut watch = root.lines("/v1/watch/a?stream=true");
    run(&pair, "auth disable -d mirror");
    pair.etcd().put("/a", "third");
    let end = watch.find(|line| line.contains("third") || line.contains("error"));
    assert_eq!(end.unwrap(), r#"{"error":"user or token required"}"#);
    assert_closed(pair.server());

    run(&pair, "backup make backups -d mirror");
    pair.kill_mirror();
    assert_closed(&Server::start(&pair.mirror_dir()));
    run(&pair, "restore backups -d restored");
    run(&pair, "log fork mirror -d forked --at rev:3");
    for copy in ["restored", "forked"].map(|name| pair.dir.path().join(name)) {
        assert!(copy.join("is-mirror").exists(), "{}", copy.display());
        let machine = Server::start(&copy);
        assert_closed(&machine);
        assert!(machine.peer_url.starts_with("https://"), "{}", machine.peer_url);
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn closed_mirror_admits_only_added_machines_without_tls() {
    let mut pair = with_files(require(&ETCD_3_4));
    restart_mirror(&mut pair, &format!("{AS_ALICE} --peer-auto-tls --peer-plain-too"));
    pair.etcd().put("/a", "first");
    until_value(&pair, "first");

    let peer = format!("127.0.0.1:{}", pair.server().ports().1);
    let joiner = pair.dir.path().join("j");
    let join = ["-c", "0", "-s", "0", "-C", &peer, "-d", joiner.to_str().unwrap()];
    let error = permanent_refusal(&join);
    assert!(error.contains("run etcd machine add"), "{error}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn peer_port_stays_closed_without_the_flags_of_its_certificates() {
    let folder = require(&ETCD_3_4);
    let (mut pair, ca) = (with_files(folder), Ca::new());
    let own = ca.sign("peer", &CertSpec::default());
    let [ca, cert, key] =
        [&ca.file(), &own.cert, &own.key].map(|it| Path::new(it).display().to_string());
    let tls = format!("--peer-trusted-ca-file {ca} --peer-cert-file {cert} --peer-key-file {key}");
    restart_mirror(&mut pair, &format!("{AS_ALICE} {tls}"));
    pair.start_without_flag();
    assert!(pair.server().peer_url.starts_with("https://"), "{}", pair.server().peer_url);
    restart_mirror(&mut pair, &format!("{AS_ALICE} {tls}"));
    pair.etcd().put("/a", "first");
    until_value(&pair, "first");

    // This machine has no credentials itself. With a CA of its own, it would be cut off.
    let (peer, dir) = (pair.server().peer_url.replace("https://", ""), pair.dir.path().join("j"));
    let flags = format!("-C {peer} --replica {tls}");
    let joined = Server::start_with(&dir, &flags.split(' ').collect::<Vec<_>>());
    eventually("it knows of the credentials", || dir.join("is-protected").exists());
    joined.kill();
    let error = refused(3, etcd(&["-c", "0", "-s", "0", "-d"]).arg(&dir));
    assert!(error.contains("needs TLS between its machines"), "{error}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_ignores_the_variables_of_etcd() {
    let folder = require(&ETCD_3_4);
    let pair = Pair::without_mirror(folder);
    let (url, peer) = (&*pair.source.url, format!("http://{}", pair.source.peer));
    let members = format!("one={peer}");
    let inherited = [
        ("ETCD_CERT_FILE", "absent.crt"),
        ("ETCD_CONFIG_FILE", "absent.yml"),
        ("ETCD_DATA_DIR", "source"),
        ("ETCD_INITIAL_CLUSTER", &*members),
        ("ETCD_LISTEN_CLIENT_URLS", url),
        ("ETCD_LISTEN_PEER_URLS", &*peer),
        ("ETCD_NAME", "one"),
    ];
    let names = inherited.map(|(name, _)| name).join(", ");
    pair.etcd().put("/a", "first");
    fs::write(pair.dir.path().join("own.toml"), format!("mirror = [\"{url}\"]")).unwrap();
    let untidy = format!(" {},", url.to_uppercase());
    for own in [("ETCD_MIRROR", &*untidy), ("ETCD_CONFIG", "own.toml")] {
        let mut command = etcd(&[]);
        command.envs(inherited).envs([own, ("ETCD_CLIENT_PORT", "0"), ("ETCD_PEER_PORT", "0")]);
        let mirror = Server::start_command(command.current_dir(&pair.dir));
        let log = mirror.startup_log.join("\n");
        assert!(log.contains(&format!("variables of etcd: {names};")), "{log}");
        assert!(log.contains(": machine mirror (") && log.contains("/mirror.etcd\n"), "{log}");
        eventually("the key is copied", || mirror.get("/v1/keys/a").body.contains("first"));
        mirror.kill();
    }
}

#[test]
fn invalid_settings_are_refused_with_their_cause() {
    let dir = tempfile::TempDir::new().unwrap();
    for (flags, cause) in [
        ("--mirror ,", "--mirror needs a URL"),
        ("--mirror 127.0.0.1:1,127.0.0.1:1/v3", "URL 2 of --mirror has a path"),
        ("--mirror https://127.0.0.1:1", "set --mirror-ca-file"),
        ("--mirror alice:secret@127.0.0.1:1", "set --mirror-user"),
        ("--mirror 127.0.0.1:1 --mirror-ca-file absent.crt", "absent.crt"),
        ("--mirror 127.0.0.1:1 --mirror-user alice --mirror-password-file absent", "absent"),
    ] {
        let mut command = etcd(&["-c", "0", "-s", "0"]);
        let error = refused(2, command.args(flags.split(' ')).current_dir(&dir));
        assert!(error.contains(cause) && !error.contains("secret"), "{flags}: {error}");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);

    fs::write(dir.path().join("etcd.yml"), "mirror: 127.0.0.1:1").unwrap();
    let error = refused(2, etcd(&["--config-file", "etcd.yml"]).current_dir(&dir));
    assert!(error.contains("mirror cannot be set in --config-file"), "{error}");

    fs::write(dir.path().join("password"), "secret").unwrap();
    let peer = "https://127.0.0.1:1";
    let line = format!(
        "-c 0 --mirror 127.0.0.1:1 {AS_ALICE} --peer-auto-tls --name a --initial-cluster a={peer} --initial-advertise-peer-urls {peer} --listen-peer-urls https://127.0.0.1:0"
    );
    let output = etcd(&line.split(' ').collect::<Vec<_>>()).current_dir(&dir).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("must verify its"), "{output:?}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn directory_with_other_data_is_refused() {
    let folder = require(&ETCD_3_4);
    let pair = with_files(folder);
    for more in [&[][..], &["-i"]] {
        let mut command = etcd(&["-c", "0", "-s", "0", "--mirror", &pair.source.url, "-d"]);
        let error = refused(3, command.arg(&pair.source.dir).args(more));
        assert!(error.contains("has the data of etcd"), "{error}");
        let names = fs::read_dir(&pair.source.dir).unwrap().map(|it| it.unwrap().file_name());
        assert_eq!(names.collect::<Vec<_>>(), ["member"]);
    }

    let other = Server::start(&pair.mirror_dir());
    assert_eq!(other.put("/v1/keys/a", &[("value", "mine")]).status, 200);
    other.kill();
    for flags in ["", AS_ALICE] {
        let error = refused(3, &mut mirror_command(&pair, flags));
        assert!(error.contains("has other data"), "{error}");
    }
    let other = Server::start(&pair.mirror_dir());
    assert!(other.peer_url.starts_with("http://"), "{}", other.peer_url);
    assert!(other.get("/v1/keys/a").body.contains("mine"));
    assert_eq!(other.put("/v1/keys/a", &[("value", "later")]).status, 200);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_without_its_flag_still_refuses_writes() {
    let mut pair = Pair::start();
    pair.etcd().put("/a", "first");
    pair.catch_up();
    pair.kill_mirror();
    let mirror = Server::start(&pair.mirror_dir());
    let reply = mirror.put("/v1/keys/a", &[("value", "mine")]);
    assert_eq!((reply.status, reply.header("x-etcd-error")), (403, "mirror"));
    assert!(reply.body.contains(&pair.source.url), "{}", reply.body);
    eventually("the key is read", || mirror.get("/v1/keys/a").body.contains("first"));
}
