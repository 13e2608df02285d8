//! `etcd check` finds the obstacles while a real etcd serves, and the differences after the move.

mod v2;

use std::fs;
use std::path::Path;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, revision};
use crate::clients::etcdctl::Etcdctl;
use crate::clients::take_over::restore;
use crate::program::etcd_settings::{command, start_all};
use crate::support::certs::{Ca, CertSpec};
use crate::support::port::{kept_address, kept_port};
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{KillOnDrop, Server, etcd, eventually, program};

/// A member of etcd, in a working directory of its own.
struct Member {
    process: KillOnDrop,
    dir: TempDir,
    url: String,
    /// Its flags. Its name and its data directory are variables.
    flags: String,
}

impl Member {
    fn launch(folder: &Path, (name, peer): (&str, &str), url: String, more: &str) -> Self {
        let flags = format!(
            "--listen-client-urls {url} --advertise-client-urls={url} -listen-peer-urls {peer} \
             --initial-advertise-peer-urls {peer} --bcrypt-cost 4 {more}"
        );
        let (dir, mut command) = (TempDir::new().unwrap(), program(&folder.join("etcd"), &[]));
        command.args(flags.split_whitespace()).current_dir(&dir).stderr(Stdio::null());
        command.env("ETCD_NAME", name).env("ETCD_DATA_DIR", "lib/data").stdout(Stdio::null());
        Self { process: KillOnDrop(command.spawn().unwrap()), dir, url, flags }
    }

    /// Starts the only member of a cluster.
    fn start(folder: &Path) -> Self {
        let (url, peer) = (free_url(), free_url());
        let member =
            Self::launch(folder, ("a", &peer), url, &format!("--initial-cluster a={peer}"));
        eventually("etcd serves", || member.serves());
        member
    }

    fn serves(&self) -> bool {
        let response = Caller::of(&self.url).try_call("kv/range", &json!({"key": bytes("a")}));
        response.is_ok_and(|(status, _)| status == 200)
    }

    /// Checks its process, from another working directory.
    fn check_process(&self, more: &str) -> Checked {
        check(Path::new("/"), &format!("--pid {} {more}", self.process.0.id()))
    }

    fn check(&self, line: &str) -> Checked {
        check(self.dir.path(), line)
    }
}

fn free_url() -> String {
    format!("http://{}", kept_address())
}

/// The exit status and the output of a check.
#[derive(Debug)]
struct Checked {
    status: i32,
    text: String,
}

fn check(dir: &Path, line: &str) -> Checked {
    let output = etcd(&["check"]).args(line.split_whitespace()).current_dir(dir).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!text.contains("secret"), "{text}");
    Checked { status: output.status.code().unwrap(), text }
}

impl Checked {
    /// Asserts the status, and that there are these findings and no others but warnings. `…` stands for any text.
    #[track_caller]
    fn has(&self, status: i32, findings: &[&str]) {
        let Self { text, .. } = self;
        let matches = |line: &str, finding: &str| {
            let mut parts = finding.split('…');
            parts.try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
        };
        for finding in findings {
            assert!(text.lines().any(|line| matches(line, finding)), "no {finding} in\n{text}");
        }
        let levels = ["obstacle: ", "difference: ", "unchecked: "];
        for line in text.lines().filter(|line| levels.iter().any(|it| line.starts_with(it))) {
            assert!(findings.iter().any(|it| matches(line, it)), "unexpected {line} in\n{text}");
        }
        assert_eq!(self.status, status, "{text}");
    }
}

/// Writes more keys than a few pages have, and a large value.
fn fill(caller: &Caller) {
    let put =
        |at| json!({"request_put": {"key": bytes(&format!("/app/{at:03}")), "value": "eA=="}});
    caller.succeed("kv/txn", &json!({"success": (0..100).map(put).collect::<Vec<_>>()}));
    caller.put("/large", &"x".repeat(300_000));
    caller.succeed("lease/grant", &json!({"ID": 7, "TTL": 900}));
    caller.succeed("kv/put", &json!({"key": "/wA=", "lease": 7}));
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn process_command_line_and_files_give_one_result_and_change_nothing() {
    let folder = require(&ETCD_3_4);
    let member = Member::start(folder);
    let (caller, dir) = (Caller::of(&member.url), member.dir.path());
    fill(&caller);
    let words: Vec<_> = member.flags.split([' ', '=']).filter(|it| !it.is_empty()).collect();
    let (url, peer) = (&member.url, words[5]);
    let variables = format!(
        "\u{feff}# etcd's settings\r\nexport ETCD_NAME='a' # here\r\nETCD_DATA_DIR=\"lib/data\"\r\n\r\n\
         ETCD_LISTEN_CLIENT_URLS={url}\r\nETCD_DISCOVERY_PASSWORD=secret"
    );
    fs::write(dir.join("variables"), variables).unwrap();
    let yaml = format!("\u{feff}name: a\r\ndata-dir: lib/data\r\nlisten-client-urls: {url}\r\n");
    fs::write(dir.join("yaml"), yaml).unwrap();
    let state = || {
        let current = revision(&caller.succeed("maintenance/status", &json!({})));
        (current, ["", "lib/data"].map(|it| fs::read_dir(dir.join(it)).unwrap().count()))
    };
    let before = state();

    for checked in [
        member.check_process("--json"),
        member.check(&format!("--json -- etcd --name a --data-dir lib/data {}", member.flags)),
        member.check("--json --file variables"),
        member.check("--json --file yaml"),
    ] {
        let report: Value = serde_json::from_str(&checked.text).unwrap();
        assert_eq!((checked.status, &report["result"]), (0, &json!("passed")), "{report}");
        assert!(list(&report["findings"]).iter().all(|it| it["level"] == "warning"), "{report}");
        let expected = json!({
            "name": "a", "dataDirectory": dir.canonicalize().unwrap().join("lib/data"), "endpoint": url,
            "members": format!("a={peer}"), "revision": 4, "keys": 102, "leases": 1, "dataBytes": 300_908,
            "largestKeyBytes": 8, "largestValueBytes": 300_000,
        });
        for (name, value) in expected.as_object().unwrap() {
            assert_eq!(&report["facts"][name], value, "{name} in {report}");
        }
    }
    assert_eq!(state(), before);
}

/// There are enough keys to narrow the ranges, also to prefixes that end with the highest byte.
#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn each_of_many_keys_is_read_once() {
    let folder = require(&ETCD_3_4);
    let member = Member::start(folder);
    let (caller, path) = (Caller::of(&member.url), |name| member.dir.path().join(name));
    let numbered = |prefix: &'static [u8]| {
        (0..2400_u16).map(move |at| [prefix, &(at * 27).to_be_bytes()].concat())
    };
    let borders = [&b"\0"[..], b"a", b"a\xff", b"b", b"b\0", b"\xff", b"\xff\xff\xff\xff"];
    let keys = numbered(b"a\xff").chain(numbered(b"\xff\xff")).chain(borders.map(Vec::from));
    let puts: Vec<_> =
        keys.map(|key| json!({"request_put": {"key": STANDARD.encode(key)}})).collect();
    for puts in puts.chunks(128) {
        caller.succeed("kv/txn", &json!({"success": puts}));
    }
    member.check_process("").has(0, &["keys…4807"]);

    caller.save_snapshot(&path("keys.db"));
    restore(&path("keys.db"), &path("ours"), "").unwrap();
    let server = Server::start(&path("ours"));
    member.check(&format!("--snapshot keys.db -u {}", server.url)).has(0, &["keys…4807"]);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn all_obstacles_are_reported_at_once() {
    let folder = require(&ETCD_3_4);
    let member = Member::start(folder);
    let caller = Caller::of(&member.url);
    fill(&caller);
    for key in ["/_etcd", "/_etcd/a\n", "/_etcd-free"] {
        caller.put(key, "secret");
    }
    for name in ["guest", "bell\u{7}"] {
        caller.succeed("auth/user/add", &json!({"name": name, "password": "secret"}));
    }
    caller.succeed("auth/role/add", &json!({"name": "r".repeat(5000)}));
    let line = format!(
        "-- etcd {} --name a --data-dir lib --wal-dir wal --discovery-srv example --colour secret \
         --listen-metrics-urls http://a:secret@b:1 --auto-compaction-retention soon --peer-client-cert-auth \
         --quota-backend-bytes 200000 --disk-reserve 900PB",
        member.flags
    );
    member.check(&line).has(
        9,
        &[
            "obstacle: settings: --wal-dir…--data-dir",
            "obstacle: settings: --discovery-srv…--initial-cluster",
            "obstacle: settings: …--colour",
            "obstacle: settings: --listen-metrics-urls",
            "obstacle: settings: --auto-compaction-retention",
            "obstacle: settings: --peer-client-cert-auth needs",
            "obstacle: directory: the data is in …/lib/data, but…set --data-dir",
            "obstacle: accounts: user \"guest\" needs another name",
            "obstacle: accounts: user \"bell\\u{7}\" needs another name",
            "obstacle: accounts: role \"rrr…needs another name",
            "obstacle: keys: cannot restore \"/_etcd\":…delete",
            "obstacle: keys: cannot restore \"/_etcd/a\\n\":…delete",
            "obstacle: sizes: the data…reaches --quota-backend-bytes",
            "obstacle: sizes: the disk of…enlarge the volume",
            "failed, 14 obstacles",
        ],
    );
}

#[test]
fn each_contradiction_among_the_flags_of_one_port_is_reported() {
    let (dir, port) = (TempDir::new().unwrap(), kept_port());
    let has = |flags: &str, findings: &[&str]| {
        let always = ["obstacle: directory: ", "unchecked: endpoint: "];
        let line = format!("-u 127.0.0.1:{port} -- etcd {flags}");
        check(dir.path(), &line).has(9, &[findings, &always].concat());
    };
    has(
        "--listen-client-urls https://0.0.0.0:1 --listen-metrics-urls unixs://metrics --client-cert-auth \
         --tls-min-version TLS1.3 --tls-max-version TLS1.2 --listen-peer-urls https://127.0.0.1:2 \
         --peer-client-cert-auth --auth-token none --heartbeat 500 --election 600-700",
        &[
            "settings: https://0.0.0.0:1 needs --cert-file",
            "settings: unixs://metrics needs --cert-file",
            "settings: clients cannot use the address 0.0.0.0",
            "settings: --client-cert-auth needs",
            "settings: --tls-max-version is below",
            "settings: https://127.0.0.1:2 needs --peer-cert-file",
            "settings: --peer-client-cert-auth needs",
            "settings: --auth-token",
            "settings: …heartbeat",
            "failed, 10 obstacles",
        ],
    );
    has(
        "-c 1 --listen-client-urls http://127.0.0.1:1 --advertise-client a:1 --advertise-client-urls http://a:1 \
         --client-colour --client-size 1 --cert-file a.crt --key-file a.key --client-crl-file a.crl \
         --peer-cert-file b.crt --peer-key-file b.key --listen-peer-urls http://127.0.0.1:2",
        &[
            "settings: …cannot be used with…--listen-client-urls",
            "settings: …cannot be used with…--advertise-client-urls",
            "settings: …--client-colour",
            "settings: …--client-size",
            "settings: …not provided…--trusted-ca-file",
            "settings: …not provided…--peer-trusted-ca-file",
            "settings: …http://127.0.0.1:2 has none",
            "obstacle: certificates: …a.",
            "obstacle: certificates: …b.",
        ],
    );
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn check_agrees_with_the_restore_and_the_start() {
    follow_remedies_with(require(&ETCD_3_4).as_path());
}

/// It keeps a deletion at the revision of a compaction.
#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn check_agrees_with_the_restore_from_etcd_3_7() {
    follow_remedies_with(require(&ETCD_3_7).as_path());
}

fn follow_remedies_with(folder: &Path) {
    let member = Member::start(folder);
    let (caller, path) = (Caller::of(&member.url), |name| member.dir.path().join(name));
    let restored = || {
        caller.save_snapshot(&path("keys.db"));
        restore(&path("keys.db"), &path("ours"), "")
    };
    fill(&caller);
    caller.put("/_etcd/a", "1");
    let current = revision(&caller.succeed("kv/deleterange", &json!({"key": bytes("/_etcd/a")})));
    member
        .check_process("")
        .has(9, &["history of deleted key \"/_etcd/a\"; run etcdctl compaction"]);
    assert!(restored().unwrap_err().contains("/_etcd/a"));

    caller.succeed("kv/compaction", &json!({"revision": current, "physical": true}));
    let report: Value = serde_json::from_str(&member.check_process("--json").text).unwrap();
    assert_eq!(report["result"], "passed", "{report}");
    restored().unwrap();
    let server = Server::start(&path("ours"));
    let status = Caller::of(&server.url).succeed("maintenance/status", &json!({}));
    let real: u64 = status["dbSize"].as_str().unwrap().parse().unwrap();
    let estimate = report["facts"]["footprintBytes"].as_u64().unwrap();
    assert!(estimate.abs_diff(real) < real / 50, "{estimate} for {real}");

    let limited = |limit| {
        member.check(&format!("-- --name a -d lib/data --data-limit {limit} {}", member.flags))
    };
    limited(2 << 20).has(0, &["passed"]);
    caller.put("/larger", &"x".repeat(1400 << 10));
    limited(2 << 20).has(0, &["warning: sizes: the footprint…is close to the data limit"]);
    limited(1 << 20).has(9, &["obstacle: sizes: the footprint…reaches the data limit"]);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn certificates_and_members_are_checked_over_tls_with_a_user() {
    let ca = Ca::new();
    let folder = require(&ETCD_3_4);
    let client = |name, valid_days| {
        ca.sign(name, &CertSpec { name, usages: &[ClientAuth], valid_days, ..CertSpec::default() })
    };
    let (root, expired) = (client("root", (-1, 9)), client("expired", (-9, -1)));
    let own = ca.sign("own", &CertSpec::default());
    let (authority, cert, key) = (ca.file(), own.cert.display(), own.key.display());
    let (authority, tls_url) = (authority.display(), || format!("https://{}", kept_address()));
    let peers = [tls_url(), tls_url()];
    let more = format!(
        "--initial-cluster a={},b={} --client-cert-auth --trusted-ca-file {authority} --cert-file {cert} \
         --key-file {key} --peer-trusted-ca-file {authority} --peer-cert-file {cert} --peer-key-file {key}",
        peers[0], peers[1]
    );
    let [a, _b] = [("a", &*peers[0]), ("b", &*peers[1])]
        .map(|member| Member::launch(folder, member, tls_url(), &more));
    let (root_cert, root_key) = (root.cert.display(), root.key.display());
    let etcdctl = |line: &str| {
        Etcdctl(a.url.clone())
            .run(&format!("--cacert {authority} --cert {root_cert} --key {root_key} {line}"))
    };
    eventually("etcd serves", || etcdctl("put a 1").contains("OK"));
    let members = format!("members…a={},b={}", peers[0], peers[1]);
    a.check_process("").has(0, &[&members, "warning: certificates: any server certificate"]);

    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        etcdctl(line);
    }
    a.check_process("").has(6, &["unchecked: endpoint: …--user", "incomplete"]);
    a.check_process("--user root:wrong").has(6, &["unchecked: endpoint: …authentication failed"]);
    a.check_process("--user root:secret").has(0, &["passed"]);
    let as_root = format!("--ca-file {authority} --cert-file {root_cert} --key-file {root_key}");
    a.check_process(&format!("{as_root} --client {}", expired.cert.display()))
        .has(9, &["obstacle: certificates: …expired.crt…has expired…--trusted-ca-file"]);

    // etcd reads the advertised URL only at its first start.
    let stale = "--initial-advertise-peer-urls https://127.0.0.2:1";
    let line = format!("{as_root} -u {} -- --name a -d lib/data {} {stale}", a.url, a.flags);
    a.check(&format!("{line} --key-file {root_key}")).has(
        9,
        &[
            "obstacle: certificates: …root.key: not the key of",
            "obstacle: certificates: other machines…would refuse --peer-cert-file…127.0.0.2",
            "obstacle: members: …would announce 127.0.0.2:1",
        ],
    );
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn unix_socket_with_tls_has_the_name_of_its_file() {
    let ca = Ca::new();
    let folder = require(&ETCD_3_4);
    let own = ca.sign("own", &CertSpec::default());
    let [authority, cert, key] = [ca.file(), own.cert, own.key].map(|it| it.display().to_string());
    let tls = format!("--trusted-ca-file {authority} --cert-file {cert} --key-file {key}");
    let (url, peer) = ("unixs://127.0.0.1:1", free_url());
    let more = format!("--initial-cluster a={peer} {tls}");
    let member = Member::launch(folder, ("a", &peer), url.to_owned(), &more);
    eventually("etcd serves", || member.check_process("").status == 0);
    member.check_process("").has(0, &[&format!("endpoint…{url}"), "keys…0"]);

    // These are in another directory than the process, and belong to this store.
    let dir = TempDir::new().unwrap();
    let line = format!("-s 0 --listen-client-urls unixs://127.0.0.1,unixs://other.sock {tls}");
    let _server = start_all([command(&dir, &line)]);
    let at = |url| check(dir.path(), &format!("--pid {} -u {url}", member.process.0.id()));
    for url in ["unixs://127.0.0.1", "unixs:./127.0.0.1"] {
        at(url).has(0, &["members…default="]);
    }
    at("unixs://other.sock").has(6, &["unchecked: endpoint: …not valid for name…other.sock"]);
}

/// Moves the data of an etcd, and then changes it in every way.
fn compare_after_a_move_from(folder: &Path) {
    let member = Member::start(folder);
    let (theirs, path) = (Caller::of(&member.url), |name| member.dir.path().join(name));
    fill(&theirs);
    theirs.succeed("lease/grant", &json!({"ID": 8, "TTL": 900}));
    theirs.succeed("kv/deleterange", &json!({"key": bytes("/app/050")}));
    let [root, _] = theirs.enable_auth();
    let permission = json!({"permType": "READWRITE", "key": bytes("/a"), "range_end": bytes("/b")});
    root.succeed("auth/role/add", &json!({"name": "dev"}));
    root.succeed("auth/role/grant", &json!({"name": "dev", "perm": permission}));
    root.succeed("auth/user/grant", &json!({"user": "alice", "role": "dev"}));
    member.check_process("--user root:secret").has(0, &["users…2", "passed"]);
    root.save_snapshot(&path("keys.db"));
    let compare =
        |url: &str| member.check(&format!("--snapshot keys.db -u {url} --user root:secret"));
    compare(&member.url).has(0, &["warning: endpoint: it is not this store"]);

    restore(&path("keys.db"), &path("ours"), "").unwrap();
    let server = Server::start(&path("ours"));
    let same = compare(&server.url);
    same.has(0, &["keys…101", "authentication…enabled"]);
    assert!(same.text.ends_with("\npassed\n"), "{same:?}");

    let ours = Caller::of(&server.url).log_in("root", "secret");
    ours.succeed("lease/revoke", &json!({"ID": 7}));
    let ended =
        ["warning: keys: \"\\xff\\x00\": ended with lease 7", "warning: leases: 7: has ended"];
    compare(&server.url).has(0, &ended);

    ours.put("/app/001", "secret");
    ours.put("/new", "secret");
    ours.succeed("kv/deleterange", &json!({"key": bytes("/app/099")}));
    ours.succeed("lease/revoke", &json!({"ID": 8}));
    for id in [8, 9] {
        ours.succeed("lease/grant", &json!({"ID": id, "TTL": 500}));
    }
    let permission = json!({"permType": "READ", "key": bytes("/a"), "range_end": bytes("/b")});
    ours.succeed("auth/role/grant", &json!({"name": "dev", "perm": permission}));
    ours.succeed("auth/user/grant", &json!({"user": "alice", "role": "root"}));
    ours.succeed("auth/disable", &json!({}));
    compare(&server.url).has(
        9,
        &[
            "difference: keys: \"/app/001\": another value, mod revision 7 instead of 2, version 2 instead of 1",
            "difference: keys: \"/new\": not in the snapshot",
            "difference: keys: \"/app/099\": missing",
            "difference: leases: 8: a lifetime of 500 s instead of 900 s",
            "difference: leases: 9: not in the snapshot",
            "difference: accounts: authentication is disabled",
            "difference: accounts: role \"dev\": lacks write on \"/a\" up to \"/b\"",
            "difference: accounts: user \"alice\": also has the role \"root\"",
        ],
    );

    let empty = Server::start(&path("empty"));
    fs::write(path("variables"), "ETCD_ROOT_PASSWORD=secret").unwrap();
    member
        .check(&format!("--file variables -u {} -- -d lib/data", empty.url))
        .has(9, &["obstacle: settings: ETCD_ROOT_PASSWORD is set, but authentication is disabled"]);
    let findings = ["revision: 1 is below 5", ": missing", "keys: and 1 more", "is disabled"];
    compare(&empty.url).has(9, &findings);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn comparison_names_each_difference() {
    compare_after_a_move_from(require(&ETCD_3_4).as_path());
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn comparison_names_each_difference_from_etcd_3_7() {
    compare_after_a_move_from(require(&ETCD_3_7).as_path());
}

#[test]
fn what_cannot_be_read_never_passes() {
    let (dir, url) = (TempDir::new().unwrap(), free_url());
    fs::write(dir.path().join("quote"), "ETCD_NAME=a\nETCD_ROOT_PASSWORD=\"secret\n").unwrap();
    fs::write(dir.path().join("pod"), "apiVersion: v1\nkind: Pod\n").unwrap();
    for (line, error) in [
        (String::new(), "required"),
        ("--snapshot pod".to_owned(), "required"),
        ("--file none".to_owned(), "cannot read none"),
        ("--file quote".to_owned(), "quote: line 2"),
        ("--file pod".to_owned(), "--pid"),
        ("--pid 4000000000".to_owned(), "there is no process"),
        (format!("--pid {}", std::process::id()), "name the process of etcd itself"),
        (format!("--snapshot pod -u {url}"), "cannot read…pod"),
        ("--snapshot pod -u root:secret@127.0.0.1".to_owned(), "--user"),
    ] {
        check(dir.path(), &line).has(2, &[error]);
    }
    let findings =
        ["obstacle: directory: …default.etcd has no member/snap/db", "unchecked: endpoint: …-u"];
    check(dir.path(), &format!("-- etcd --listen-client-urls {url}")).has(9, &findings);
}
