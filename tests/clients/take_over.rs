//! `etcd restore` takes over the keys, revisions, leases and accounts of a snapshot.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, number, revision};
use crate::clients::etcdctl::Etcdctl;
use crate::support::etcd3::Etcd;
use crate::support::port::kept_port;
use crate::support::require::{ETCD_3_4, require};
use crate::support::{Server, etcd};

/// Restores a snapshot. Returns the output, or the error.
pub(crate) fn restore(file: &Path, dir: &Path, more: &str) -> Result<String, String> {
    let mut command = etcd(&["restore"]);
    let output =
        command.arg(file).arg("-d").arg(dir).args(more.split_whitespace()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns all keys at a revision, and the current revision.
pub(crate) fn keys_at(caller: &Caller, at: u64) -> (Value, u64) {
    let mut response =
        caller.succeed("kv/range", &json!({"key": "AA==", "range_end": "AA==", "revision": at}));
    (response["kvs"].take(), revision(&response))
}

/// Writes keys that no path names, a large one, and versions. The last revision is a deletion.
pub(crate) fn fill(caller: &Caller) {
    caller.succeed("lease/grant", &json!({"ID": -7, "TTL": 900}));
    for key in ["foo", "/app", "/app/port", "/routes/", "/a//b", "foo", "/gone", "foo"] {
        caller.put(key, key);
    }
    caller.put("/large", &"x".repeat(1200 << 10));
    caller.succeed("kv/put", &json!({"key": "/wA=", "value": "/wD+", "lease": -7}));
    caller.succeed("kv/deleterange", &json!({"key": bytes("/gone")}));
}

/// Returns a snapshot of this store, its keys and its revision.
fn own_snapshot(dir: &TempDir) -> (PathBuf, (Value, u64)) {
    let (server, file) = (Server::start(&dir.path().join("first")), dir.path().join("keys.db"));
    let caller = Caller::of(&server.url);
    fill(&caller);
    caller.save_snapshot(&file);
    (file, keys_at(&caller, 0))
}

/// Checks that a restore from a snapshot of this store has its keys, at a later revision. Returns that.
fn assert_restored(server: &Server, (keys, saved): &(Value, u64)) -> u64 {
    let (found, revision) = keys_at(&Caller::of(&server.url), 0);
    assert_eq!(found, *keys);
    assert!(revision > *saved, "{revision} after {saved}");
    revision
}

/// As with kubeadm, each member's own settings list only those that were there before it.
#[test]
#[ignore = "slow_clients"]
fn members_that_are_restored_with_one_list_form_one_cluster() {
    let dir = TempDir::new().unwrap();
    let (file, expected) = own_snapshot(&dir);
    let peers = [(); 3].map(|()| format!("http://127.0.0.1:{}", kept_port()));
    let names = ["c", "a", "b"];
    let members = [0, 1, 2].map(|at| format!("{}={}", names[at], peers[at]));
    let mut servers = [0, 1, 2].map(|at| {
        let (name, data) = (names[at], dir.path().join(names[at]));
        let output = restore(
            &file,
            &data,
            &format!("--name {name} --initial-cluster {}", members.join(",")),
        );
        assert_eq!(output.unwrap().contains("gets the data from a"), name != "a");
        let mut command = etcd(&["--name", name, "-c", "0", "--listen-peer-urls", &peers[at]]);
        Server::launch(
            command.args(["--initial-cluster", &members[..=at].join(",")]).arg("-d").arg(data),
        )
    });
    let [last, others @ ..] = servers.each_mut().map(|server| {
        server.wait_until_ready();
        assert_restored(server, &expected)
    });
    assert_eq!(others, [last; 2]);
    let [first, second] = [0, 2].map(|at| Caller::of(&servers[at].url));
    assert_eq!(revision(&first.put("foo", "next")), last + 1);
    // A client that has seen the last revision misses nothing.
    let watch = json!({"create_request": {"key": bytes("foo"), "start_revision": last + 1}});
    let events = second.stream("watch", &watch).nth(1).unwrap();
    let changed = &events["events"][0]["kv"];
    assert_eq!((number(&changed["create_revision"]), number(&changed["version"])), (2, 4));
    assert_eq!(keys_at(&second, last).0, expected.0);
    let lease = second.succeed("lease/timetolive", &json!({"ID": -7, "keys": true}));
    assert_eq!(lease["keys"], json!(["/wA="]));

    let verified = etcd(&["log", "verify", "-d"]).arg(dir.path().join("a")).output().unwrap();
    assert!(verified.status.success(), "{verified:?}");
}

/// Restores a member of a cluster with these peer ports.
fn restore_member(file: &Path, dir: &TempDir, name: &str, [a, b]: [u16; 2]) -> Command {
    let members = format!("a=http://127.0.0.1:{a},b=http://127.0.0.1:{b}");
    let (data, port) = (dir.path().join(name), if name == "a" { a } else { b }.to_string());
    restore(file, &data, &format!("--name {name} --initial-cluster {members}")).unwrap();
    let mut command = etcd(&["--name", name, "-c", "0", "-s", &port, "-d"]);
    command.arg(data);
    command
}

/// Without its vote, the cluster would never begin, and no client could delete keys.
#[test]
fn restored_member_gets_its_vote_although_the_data_exceeds_its_limit() {
    let dir = TempDir::new().unwrap();
    let (file, expected) = own_snapshot(&dir);
    let ports = [(); 2].map(|()| kept_port());
    let mut first = Server::launch(&mut restore_member(&file, &dir, "a", ports));
    let mut small = restore_member(&file, &dir, "b", ports);

    let second = Server::start_command(small.args(["--data-limit", "1MiB"]));
    first.wait_until_ready();
    assert_restored(&second, &expected);
    assert_eq!(first.delete("/v1/keys/large").status, 200);
}

#[test]
#[ignore = "slow_clients"]
fn leases_do_not_end_while_the_first_member_waits_for_the_others() {
    let dir = TempDir::new().unwrap();
    let (first, file) = (Server::start(&dir.path().join("first")), dir.path().join("keys.db"));
    Caller::of(&first.url).succeed("lease/grant", &json!({"ID": 7, "TTL": 8}));
    Caller::of(&first.url).save_snapshot(&file);
    let ports = [(); 2].map(|()| kept_port());
    let mut server = Server::launch(&mut restore_member(&file, &dir, "a", ports));
    // The line is repeated after ten seconds.
    for _ in 0..2 {
        server.startup_log.clear();
        server.wait_for_log("refusing writes until");
    }
    let second = Server::start_command(&mut restore_member(&file, &dir, "b", ports));
    let lease = Caller::of(&second.url).succeed("lease/timetolive", &json!({"ID": 7}));
    assert_eq!(number(&lease["grantedTTL"]), 8, "{lease}");
}

#[test]
fn restored_members_never_end_up_in_other_clusters() {
    let dir = TempDir::new().unwrap();
    let ((file, _), ports) = (own_snapshot(&dir), [(); 2].map(|()| kept_port()));
    // The first member was not restored, and has created an empty cluster.
    let empty =
        Server::start_with(&dir.path().join("a"), &["-c", "0", "-s", &ports[0].to_string()]);
    let error = Server::launch(&mut restore_member(&file, &dir, "b", ports)).wait_for_log("etcd: ");
    assert!(error.contains("was not restored like this machine"), "{error}");

    let alone = dir.path().join("alone");
    assert!(restore(&file, &alone, "").unwrap().contains("the only member"));
    let members = format!("default=http://127.0.0.1:{},a={}", ports[1], empty.peer_url);
    let mut command = etcd(&["-c", "0", "-s", "0", "--initial-cluster", &members, "-d"]);
    let error = Server::launch(command.arg(alone)).wait_for_log("etcd: ");
    assert!(error.contains("restored as the only member"), "{error}");
}

#[test]
fn doubtful_snapshots_are_refused_and_leave_nothing() {
    let dir = TempDir::new().unwrap();
    let ((file, expected), into) = (own_snapshot(&dir), dir.path().join("restored"));
    let (whole, other) = (fs::read(&file).unwrap(), dir.path().join("other.db"));
    let database = &whole[..whole.len() - 32];
    let at = database.windows(6).position(|bytes| bytes == b"/large").unwrap();
    let reserved = [&database[..at], b"/_etcd", &database[at + 6..]].concat();
    for (content, more, cause) in [
        (&b"a text"[..], "", "neither a snapshot"),
        (&whole[..whole.len() - 1], "", "truncated"),
        (database, "", "--skip-hash-check"),
        (&reserved, "--skip-hash-check", "/_etcd"),
        (&whole, "--name c --initial-cluster a=http://127.0.0.1:1", "no member c"),
        (&whole, "--at 3", "no times"),
    ] {
        fs::write(&other, content).unwrap();
        let error = restore(&other, &into, more).unwrap_err();
        assert!(error.contains(cause) && !into.exists(), "{error}");
    }
    assert!(restore(&file, &dir.path().join("first"), "").unwrap_err().contains("first"));

    fs::write(&other, database).unwrap();
    restore(&other, &into, "--skip-hash-check").unwrap();
    assert_restored(&Server::start(&into), &expected);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn history_and_accounts_come_from_etcd_and_accounts_go_back() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    let first = Etcd::start(&path("first"));
    let theirs = Caller::of(&first.url);
    fill(&theirs);
    theirs.succeed("kv/compaction", &json!({"revision": 8, "physical": true}));
    // Earlier versions name a lease that has ended.
    theirs.succeed("lease/revoke", &json!({"ID": -7}));
    let [root, _] = theirs.enable_auth();
    let permission = json!({"permType": "READ", "key": bytes("/app"), "range_end": bytes("/aq")});
    root.succeed("auth/role/add", &json!({"name": "dev"}));
    root.succeed("auth/role/grant", &json!({"name": "dev", "perm": permission}));
    root.succeed("auth/user/grant", &json!({"user": "alice", "role": "dev"}));
    root.save_snapshot(&path("theirs.db"));
    let assert_has_accounts = |url: &str| {
        let alice = Caller::of(url).log_in("alice", "secret");
        assert_eq!(
            list(&alice.succeed("kv/range", &json!({"key": bytes("/app")}))["kvs"]).len(),
            1
        );
        assert!(
            alice.fail("kv/range", &json!({"key": bytes("foo")})).contains("permission denied")
        );
        Caller::of(url).fail("auth/authenticate", &json!({"name": "root", "password": "wrong"}));
        let root = Caller::of(url).log_in("root", "secret");
        assert_eq!(root.succeed("auth/role/list", &json!({}))["roles"], json!(["dev", "root"]));
        root
    };

    let output = restore(&path("theirs.db"), &path("ours"), "").unwrap();
    let summary = "revision 13, with the history from revision 8 on\nkeys: 6, leases: 0, users: 2";
    assert!(output.contains(summary), "{output}");
    let again = etcd(&["restore"]).arg(path("theirs.db")).arg("-d").arg(path("again")).output();
    assert!(String::from_utf8(again.unwrap().stderr).unwrap().contains("--bump-revision"));
    let server = Server::start(&path("ours"));
    let ours = assert_has_accounts(&server.url);
    for at in 8..=13 {
        assert_eq!(keys_at(&ours, at), keys_at(&root, at));
    }
    assert!(ours.fail("kv/range", &json!({"key": "AA==", "revision": 7})).contains("compacted"));

    ours.save_snapshot(&path("ours.db"));
    let [file, back] = ["ours.db", "back"].map(|name| path(name).display().to_string());
    Etcdctl(server.url.clone()).run(&format!("snapshot restore {file} --data-dir {back}"));
    let second = Etcd::start(&path("back"));
    assert_eq!(keys_at(&assert_has_accounts(&second.url), 0), keys_at(&ours, 0));
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn key_that_is_too_long_is_not_left_out() {
    let dir = TempDir::new().unwrap();
    let folder = require(&ETCD_3_4);
    let [data, file, into] = ["first", "keys.db", "ours"].map(|name| dir.path().join(name));
    let first = Etcd::start_with(folder, &data, &["--max-request-bytes", "10000000"]);
    Caller::of(&first.url).put(&"k".repeat(9 << 20), "value");
    Etcdctl(first.url.clone()).run(&format!("snapshot save {}", file.display()));
    let error = restore(&file, &into, "").unwrap_err();
    assert!(error.contains("a key of revision 2 exceeds") && !into.exists(), "{error}");
}

#[test]
fn root_needs_no_password() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.succeed("auth/user/add", &json!({"name": "root", "options": {"no_password": true}}));
    caller.succeed("auth/user/grant", &json!({"user": "root", "role": "root"}));
    caller.succeed("auth/enable", &json!({}));
    for password in ["", "*"] {
        caller.fail("auth/authenticate", &json!({"name": "root", "password": password}));
    }
    caller.fail("kv/put", &json!({"key": bytes("/a")}));
}
