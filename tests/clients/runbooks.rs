//! Procedures of etcd's operations guide work as written, or end in a message with the equivalent.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, revision, text};
use crate::clients::etcdctl::Etcdctl;
use crate::clients::take_over::{fill, keys_at, restore};
use crate::program::etcd_settings::{READY, start_all};
use crate::support::certs::{Ca, CertSpec};
use crate::support::port::kept_address;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{Server, etcd, program};

/// The addresses of a cluster, and a directory in which each member has a data directory with its name.
pub(crate) struct Site {
    dir: TempDir,
    /// The URLs of each member for peers and clients.
    urls: BTreeMap<String, [String; 2]>,
}

impl Site {
    pub(crate) fn new(names: &[&str]) -> Self {
        Self::with_scheme(names, "http")
    }

    /// The scheme is that of the peers.
    pub(crate) fn with_scheme(names: &[&str], scheme: &str) -> Self {
        let urls = || [scheme, "http"].map(|scheme| format!("{scheme}://{}", kept_address()));
        let urls = names.iter().map(|name| ((*name).to_owned(), urls())).collect();
        Self { dir: TempDir::new().unwrap(), urls }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn peer(&self, name: &str) -> &str {
        &self.urls[name][0]
    }

    /// Returns the value of `--initial-cluster`.
    pub(crate) fn members(&self) -> String {
        let members = self.urls.iter().map(|(name, [peer, _])| format!("{name}={peer}"));
        members.collect::<Vec<_>>().join(",")
    }

    /// Returns a command that runs in the directory, with arguments that are separated by spaces.
    pub(crate) fn program(&self, path: &Path, line: &str) -> Command {
        let mut command = program(path, &line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.dir.path());
        command
    }

    pub(crate) fn ours(&self, line: &str) -> Command {
        self.program(Path::new(env!("CARGO_BIN_EXE_etcd")), line)
    }

    fn flags(&self, name: &str, more: &str) -> String {
        let ([peer, client], members) = (&self.urls[name], self.members());
        format!(
            "--name {name} --data-dir {name} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {members} {more}"
        )
    }

    /// Returns the command for a member with this program.
    pub(crate) fn member(&self, name: &str, more: &str) -> Command {
        self.ours(&self.flags(name, more))
    }

    /// Returns the command for a member with the etcd in a folder.
    pub(crate) fn etcd(&self, folder: &Path, name: &str, more: &str) -> Command {
        self.program(&folder.join("etcd"), &self.flags(name, more))
    }

    pub(crate) fn start_etcd(&self, folder: &Path, name: &str, more: &str) -> Server {
        let [mut server] = start_all([self.etcd(folder, name, more)]);
        server.url.clone_from(&self.urls[name][1]);
        server
    }
}

/// Returns the error of a start that only an operator can make succeed.
pub(crate) fn refusal(command: &mut Command) -> String {
    let mut server = Server::launch(command);
    let error = server.wait_for_log("etcd: ");
    assert_eq!(server.wait().code(), Some(3), "{error}");
    error
}

/// Returns the flags for TLS between members.
pub(crate) fn peer_tls(ca: &Ca) -> String {
    let signed = ca.sign("peer", &CertSpec::default());
    let [cert, key, ca] = [signed.cert, signed.key, ca.file()].map(|it| it.display().to_string());
    format!("--peer-cert-file {cert} --peer-key-file {key} --peer-trusted-ca-file {ca}")
}

pub(crate) fn value(server: &Server, key: &str) -> String {
    let read = Caller::of(&server.url).succeed("kv/range", &json!({"key": bytes(key)}));
    text(&read["kvs"][0]["value"])
}

fn member_count(server: &Server) -> usize {
    list(&Caller::of(&server.url).succeed("cluster/member/list", &json!({}))["members"]).len()
}

fn has_logged(server: &Server, text: &str) -> bool {
    server.startup_log.iter().any(|line| line.contains(text))
}

fn directory_is_restored_only_if_complete(folder: &Path) {
    let site = Site::new(&["a"]);
    let (dir, into) = (site.path("a"), site.path("ours"));
    let assert_refused = |cause: &str| {
        let error = restore(&dir, &into, "").unwrap_err();
        assert!(error.contains(cause) && !into.exists(), "{error}");
    };
    // The database gets its writes only when etcd stops.
    let start = || site.start_etcd(folder, "a", "--backend-batch-interval 1h");
    let theirs = start();
    let caller = Caller::of(&theirs.url);
    fill(&caller);
    caller.put("/last", "only in the WAL");
    assert_refused("still running");
    theirs.kill();
    assert_refused("writes that the database lacks");

    start().stop("-TERM");
    let theirs = start();
    caller.succeed("lease/grant", &json!({"ID": 8, "TTL": 900}));
    theirs.kill();
    assert_refused("writes that the database lacks");

    // etcd 3.4 does not record that it has applied these.
    let theirs = start();
    caller.succeed("lease/grant", &json!({"ID": 9, "TTL": 900}));
    caller.succeed("lease/revoke", &json!({"ID": 8}));
    let expected = keys_at(&caller, 0);
    theirs.stop("-TERM");
    let wal = dir.join("member/wal/0000000000000000-0000000000000000.wal");
    let flip = || {
        let mut options = fs::File::options();
        let (file, mut byte) = (options.read(true).write(true).open(&wal).unwrap(), [0]);
        file.read_exact_at(&mut byte, 500_000).unwrap();
        file.write_all_at(&[!byte[0]], 500_000).unwrap();
    };
    flip();
    assert_refused("wrong checksum");
    flip();
    assert!(restore(&dir, &into, "").unwrap().contains("leases: 2"));
    assert_eq!(keys_at(&Caller::of(&Server::start(&into).url), 0), expected);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn directory_of_etcd_3_4_is_restored_only_if_complete() {
    let folder = require(&ETCD_3_4);
    directory_is_restored_only_if_complete(folder);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn directory_of_etcd_3_7_is_restored_only_if_complete() {
    let folder = require(&ETCD_3_7);
    directory_is_restored_only_if_complete(folder);
}

#[test]
#[ignore = "slow_clients"]
fn new_cluster_is_forced_once_each_time_the_flag_is_set() {
    const FORCE: &str = "--force-new-cluster --strict-reconfig-check=false";
    let site = Site::new(&["a", "b"]);
    let [a, b] = start_all(["a", "b"].map(|name| site.member(name, "")));
    let before = revision(&Caller::of(&b.url).put("/a", "kept"));
    b.kill();
    assert!(refusal(&mut site.member("b", FORCE)).contains("another member still runs"));
    a.kill();

    let [b] = start_all([site.member("b", FORCE)]);
    assert_eq!((value(&b, "/a"), member_count(&b)), ("kept".to_owned(), 1));
    assert!(revision(&Caller::of(&b.url).put("/a", "new")) > before);
    // The members may share their settings.
    assert!(refusal(&mut site.member("a", FORCE)).contains("another member still runs"));
    Caller::of(&b.url).succeed("cluster/member/add", &json!({"peerURLs": [site.peer("a")]}));
    fs::remove_dir_all(site.path("a")).unwrap();
    let [a] = start_all([site.member("a", "--initial-cluster-state existing")]);
    assert_eq!(value(&a, "/a"), "new");

    // After a power failure, the member that still has the flag starts first.
    let cluster = b.cluster().to_owned();
    drop((a, b));
    let mut b = Server::launch(&mut site.member("b", FORCE));
    b.wait_for_log("ignoring --force-new-cluster, since the last start had it too");
    let [a] = start_all([site.member("a", "")]);
    b.wait_for_log(READY);
    assert_eq!((b.cluster(), member_count(&b)), (&*cluster, 2));

    drop(b);
    drop((start_all([site.member("b", "")]), a));
    let [b] = start_all([site.member("b", FORCE)]);
    assert!(b.cluster() != cluster && member_count(&b) == 1);
}

#[test]
fn new_cluster_is_forced_after_a_restore_but_not_without_data() {
    let site = Site::new(&["a"]);
    let [empty] = start_all([site.member("a", "--force-new-cluster")]);
    assert!(has_logged(&empty, "since this machine has no data"));
    Caller::of(&empty.url).put("/a", "saved");
    Caller::of(&empty.url).save_snapshot(&site.path("keys.db"));
    let cluster = empty.cluster().to_owned();
    drop(empty);
    assert_eq!(start_all([site.member("a", "--force-new-cluster")])[0].cluster(), cluster);

    let other = Site::new(&["a", "b"]);
    let flags = format!("--name b --initial-cluster {}", other.members());
    restore(&site.path("keys.db"), &other.path("b"), &flags).unwrap();
    assert!(refusal(&mut other.member("b", "--force-new-cluster")).contains("one of several"));
    restore(&site.path("keys.db"), &other.path("a"), "").unwrap();
    let [a] = start_all([other.member("a", "--force-new-cluster")]);
    assert_eq!((value(&a, "/a"), member_count(&a)), ("saved".to_owned(), 1));
    Caller::of(&a.url).put("/a", "alone");
}

#[test]
fn new_cluster_is_not_forced_without_the_tls_of_its_members() {
    let (site, ca) = (Site::with_scheme(&["a", "b"], "https"), Ca::new());
    let tls = peer_tls(&ca);
    let [a, b] = start_all(["a", "b"].map(|name| site.member(name, &tls)));
    b.kill();
    assert!(refusal(&mut site.ours("-d b -c 0 -s 0 --force-new-cluster")).contains("use TLS"));
    let forced = || site.member("b", &format!("{tls} --force-new-cluster"));
    assert!(refusal(&mut forced()).contains("another member still runs"));
    a.kill();
    assert_eq!(member_count(&start_all([forced()])[0]), 1);
}

#[test]
fn member_with_automatic_tls_of_etcd_joins_after_a_recovery() {
    const TLS: &str = "--peer-auto-tls --strict-reconfig-check=false";
    let site = Site::with_scheme(&["a", "b"], "https");
    let [a, b] = start_all(["a", "b"].map(|name| site.member(name, TLS)));
    Caller::of(&a.url).put("/a", "kept");
    drop((a, b));
    assert!(site.ours("recover -d a --force-new-cluster").output().unwrap().status.success());
    fs::remove_dir_all(site.path("b")).unwrap();

    let [a] = start_all([site.member("a", TLS)]);
    assert!(has_logged(&a, "does not authenticate") && !has_logged(&a, "created a new CA"));
    Caller::of(&a.url).succeed("cluster/member/add", &json!({"peerURLs": [site.peer("b")]}));
    let [b] = start_all([site.member("b", &format!("{TLS} --initial-cluster-state existing"))]);
    assert_eq!(value(&b, "/a"), "kept");

    // Without the flags of etcd, the machine still requires TLS, and authenticates the others.
    drop((a, b));
    Server::launch(&mut site.ours("-d a -c 0 -s 0")).wait_for_log("created a new CA");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn maintenance_and_authentication_work_as_written() {
    require(&ETCD_3_4);
    let site = Site::new(&["a"]);
    let flags = "--quota-backend-bytes 16777216 --auto-compaction-retention 1h --snapshot-count 5 \
                 --experimental-initial-corrupt-check --experimental-corrupt-check-time 1h";
    let [server] = start_all([site.member("a", flags)]);
    let (etcdctl, backup) = (Etcdctl(server.url.clone()), site.path("backup.db"));
    let [save, status] = ["save", "status"].map(|it| format!("snapshot {it} {}", backup.display()));
    for (line, expected) in [
        ("put somekey 1", "OK"),
        ("put somekey 2", "OK"),
        ("compact 3", "compacted revision 3"),
        ("get --rev=2 somekey", "required revision has been compacted"),
        ("defrag --cluster", "Finished defragmenting"),
        ("alarm disarm", ""),
        (&save, "Snapshot saved"),
        (&status, ", 3, "),
        ("role add root", "Role root created"),
        ("role get root", "Role root"),
        ("user add root:123", "User root created"),
        ("user grant-role root root", "granted"),
        ("role add role0", "created"),
        ("role grant-permission role0 readwrite foo", "updated"),
        ("user add user0:123", "created"),
        ("user grant-role user0 role0", "granted"),
        ("auth enable", "Authentication Enabled"),
        ("--user=user0:123 put foo bar", "OK"),
        ("get foo", "user name is empty"),
        ("--user=user0:123 get foo1", "permission denied"),
        ("--user root:123 auth disable", "Authentication Disabled"),
    ] {
        let output = etcdctl.run(line);
        let is_refusal = line.contains("get ") && !line.starts_with("role");
        assert!(
            output.contains(expected) && output.contains("Error") == is_refusal,
            "{line}: {output}"
        );
    }
}

#[test]
fn proxies_name_their_equivalent() {
    for command in ["gateway", "grpc-proxy"] {
        let output = etcd(&[command, "start", "--discovery-srv=example.com"]).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains("run that of etcd 3 in front of this store"), "{error}");
        assert_eq!(output.status.code(), Some(2));
    }
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn proxies_of_etcd_work_and_downgrade_names_its_equivalent() {
    let folder = require(&ETCD_3_7);
    let site = Site::new(&["a"]);
    let [server] = start_all([site.member("a", "")]);
    let etcdctl = |endpoint: &str, line: &str| {
        let line = format!("--endpoints {endpoint} --dial-timeout 1m --command-timeout 1m {line}");
        let output = site.program(&folder.join("etcdctl"), &line).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for command in ["gateway", "grpc-proxy"] {
        let (address, url) = (kept_address(), &server.url);
        let line = format!("{command} start --endpoints {url} --listen-addr {address}");
        let _proxy = Server::launch(&mut site.program(&folder.join("etcd"), &line));
        assert!(etcdctl(&address, &format!("put /through {command}")).starts_with("OK"));
        assert_eq!(value(&server, "/through"), command);
    }
    let output = etcdctl(&server.url, "downgrade validate 3.5");
    assert!(output.contains("have --compatible-with, restart each"), "{output}");
}
