//! What a mirror records and refuses, and how it continues when a process is lost on either side.

use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, thread};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::checks::{
    assert_equal, assert_follows, delete, events, fill, gaps, listings, logged, put, read_current,
    run,
};
use super::pair::{Pair, all_keys};
use crate::clients::caller::{Caller, bytes, list, number, revision, text};
use crate::cluster::erasing::{MARKER, files_with_marker};
use crate::support::cluster::Cluster;
use crate::support::port::kept_address;
use crate::support::require::{ETCD_3_4, require};
use crate::support::{KillOnDrop, Server, StopOnDrop, eventually, program};

/// Keys that are not text, or not paths.
const ODD_KEYS: [&[u8]; 12] = [
    b"\0",
    b"/",
    b"//",
    b"/a",
    b"/a/",
    b"/a/b",
    b"/a/../b",
    b"/_etcdx",
    b"a b\n",
    b"\xc3\x28",
    b"\xff",
    b"\xff\xff\0",
];

fn put_step(key: &str, value: &str) -> Value {
    json!({"request_put": {"key": bytes(key), "value": bytes(value)}})
}

fn delete_step(key: &str, end: &str) -> Value {
    json!({"request_delete_range": {"key": bytes(key), "range_end": bytes(end)}})
}

/// Runs a transaction, and returns its revision.
fn transact(etcd: &Caller, steps: &[Value]) -> u64 {
    revision(&etcd.succeed("kv/txn", &json!({"success": steps})))
}

/// Grants lease 7, and attaches keys to it.
fn lease(etcd: &Caller, seconds: u64, keys: &[&str]) {
    etcd.succeed("lease/grant", &json!({"ID": 7, "TTL": seconds}));
    for key in keys {
        etcd.succeed("kv/put", &json!({"key": bytes(key), "lease": 7}));
    }
}

/// This store serves etcd v3 too, so this test needs no other program.
#[test]
fn mirror_of_this_store_copies_its_keys_and_records_its_changes() {
    let dir = TempDir::new().unwrap();
    let source = Server::start(&dir.path().join("source"));
    let etcd = Caller::of(&source.url);
    let copied = put(&etcd, "/a", "1");

    let flags = ["-c", "0", "-s", "0", "--mirror", &source.url];
    let mirror = Server::start_with(&dir.path().join("mirror"), &flags);
    eventually("the first copy is complete", || mirror.get("/v1/keys/a").status == 200);
    put(&etcd, "/b", "2");
    delete(&etcd, "/a");
    eventually("the deletion is recorded", || mirror.get("/v1/keys/a").status == 404);
    assert_equal(&etcd, &Caller::of(&mirror.url), copied + 1);
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn first_copy_under_writes_has_the_bytes_revisions_and_leases_of_etcd() {
    let folder = require(&ETCD_3_4);
    let mut pair = Pair::without_mirror(folder);
    let (etcd, stop) = (pair.etcd(), AtomicBool::new(false));
    fill(&etcd, "/many", 2100, 1);
    lease(&etcd, 1000, &["/empty"]);
    let odd_keys = ODD_KEYS.map(|key| STANDARD.encode(key));
    for key in &odd_keys {
        etcd.succeed("kv/put", &json!({"key": key}));
        etcd.succeed("kv/put", &json!({"key": key, "value": key, "lease": 7}));
    }
    thread::scope(|scope| {
        // Each write changes keys all over the range: in pages that are copied, and in those that are not.
        scope.spawn(|| {
            for round in (0..1000).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let key = |offset: u32| format!("/many/{:04}", (37 * round + offset) % 2100);
                transact(&etcd, &[put_step(&key(0), "new"), delete_step(&key(1000), "")]);
            }
        });
        let _stop = StopOnDrop(&stop);
        pair.start_mirror(&[]);
        pair.catch_up();
    });
    for key in &odd_keys {
        etcd.succeed("kv/put", &json!({"key": key, "value": STANDARD.encode(b"\xff\0")}));
        etcd.succeed("kv/put", &json!({"key": key}));
    }
    let copied = gaps(pair.server())[0].to.unwrap().revision;
    assert_follows(&pair, copied + 1);
    assert_eq!(all_keys(&pair.copy(), copied), all_keys(&etcd, copied));
    let earlier = pair.server().get("/v1/keys/many/0000?at=rev:2");
    assert_eq!(earlier.status, 410, "{}", earlier.body);
    assert!(earlier.body.contains("before the mirror's first copy"), "{}", earlier.body);
    assert_eq!(earlier.header("x-etcd-gap"), "first");
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn revision_is_atomic_and_keeps_the_order_of_its_changes() {
    let pair = Pair::start();
    let (etcd, copy) = (pair.etcd(), pair.copy());
    transact(&etcd, &[put_step("z", "1"), put_step("a", "2"), put_step("m", "3")]);
    // etcd refuses a key that occurs twice, except in these two forms.
    let nested = |step: Value| json!({"request_txn": {"success": [step]}});
    let created = transact(&etcd, &[nested(put_step("b", "1")), nested(delete_step("b", ""))]);
    let replaced = transact(&etcd, &[delete_step("z", "\0"), put_step("z", "again")]);
    lease(&etcd, 1000, &["/leased/1", "/leased/2"]);
    let lifetime = || copy.succeed("lease/timetolive", &json!({"ID": 7}));
    eventually("the mirror knows the lifetime", || lifetime()["grantedTTL"] == "1000");
    let revoked = revision(&etcd.succeed("lease/revoke", &json!({"ID": 7})));

    assert_follows(&pair, 2);
    assert_eq!(lifetime()["TTL"], "-1");
    for at in [created, replaced, revoked] {
        assert_eq!(events(&copy, at, at).len(), 2, "revision {at}");
    }
    for at in 2..=revoked {
        assert_eq!(all_keys(&copy, at), all_keys(&etcd, at), "revision {at}");
    }
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn deletion_that_needs_several_commands_is_atomic() {
    let pair = Pair::start();
    let (etcd, copy) = (pair.etcd(), pair.copy());
    fill(&etcd, "/many", 2100, 1);
    pair.catch_up();
    let steps = [put_step("before", "1"), delete_step("/many/", "/many0"), put_step("after", "1")];
    let deleted = transact(&etcd, &steps);
    let all = bytes("\0");
    let count = json!({"key": all, "range_end": all, "count_only": true, "serializable": true});
    eventually("the mirror has the deletion", || {
        let response = copy.succeed("kv/range", &count);
        let has_it = revision(&response) == deleted;
        assert_eq!(number(&response["count"]), if has_it { 2 } else { 2100 });
        has_it
    });
    assert_follows(&pair, deleted);
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn lease_expires_only_in_etcd() {
    let mut pair = Pair::start();
    let etcd = pair.etcd();
    lease(&etcd, 2, &["/leased"]);
    let keep_alive_for_two_lifetimes = |copy: Caller| {
        for _ in 0..16 {
            etcd.first_line("lease/keepalive", &json!({"ID": 7}));
            thread::sleep(Duration::from_millis(250));
            // On a busy computer, etcd may let it expire.
            let mirrored = read_current(&copy, "/leased");
            assert_eq!(all_keys(&etcd, revision(&mirrored)), mirrored["kvs"]);
        }
    };
    keep_alive_for_two_lifetimes(pair.copy());
    pair.start_mirror(&[]);
    keep_alive_for_two_lifetimes(pair.copy());
    eventually("the lease has expired in etcd", || all_keys(&etcd, 0).is_null());
    assert_follows(&pair, 2);
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn writes_are_refused_with_the_url_of_etcd() {
    let pair = Pair::start();
    let (mirror, url, key) = (pair.server(), &pair.source.url, bytes("/a"));
    lease(&pair.etcd(), 1000, &["/a"]);
    put(&pair.etcd(), "/a", "1");
    pair.catch_up();
    for (method, request) in [
        ("kv/put", json!({"key": key})),
        ("kv/deleterange", json!({"key": key})),
        ("kv/txn", json!({"success": [put_step("/a", "2")]})),
        ("lease/grant", json!({"TTL": 5})),
        ("lease/keepalive", json!({"ID": 7})),
        ("lease/revoke", json!({"ID": 7})),
        ("lock/lock", json!({"name": key, "lease": 7})),
        ("lock/unlock", json!({"key": key})),
        ("election/campaign", json!({"name": key, "lease": 7})),
    ] {
        let response = pair.copy().first_line(method, &request);
        assert!(response.contains(&format!("a mirror; write to {url}")), "{method}: {response}");
    }
    for reply in [
        mirror.put("/v1/keys/a", &[("value", "2")]),
        mirror.post("/v1/keys/b", &[("value", "2"), ("ttl", "5")]),
        mirror.delete("/v1/keys/a"),
        mirror.post("/v1/testAndSet/a", &[("prevValue", "1"), ("value", "2")]),
        mirror.post("/v1/undo/a", &[("at", "rev:2")]),
    ] {
        assert_eq!(
            (reply.status, reply.body),
            (403, format!("this is a mirror: write to {url}\n"))
        );
    }
    for args in [&["set", "/a", "2"][..], &["lock", "/lock", "--", "true"]] {
        let output = pair.run(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(url.as_str()), "{args:?}: {error}");
    }
    assert_follows(&pair, 2);
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn linearizable_read_has_the_last_write_or_fails() {
    let mut pair = Pair::start();
    let copy = pair.copy();
    for round in 0..30 {
        let written = put(&pair.etcd(), "/a", &round.to_string());
        assert_eq!(number(&read_current(&copy, "/a")["kvs"][0]["mod_revision"]), written);
    }
    pair.source.kill();
    let error = copy.fail("kv/range", &json!({"key": bytes("/a")}));
    assert!(error.contains("may be behind etcd; use a serializable read"), "{error}");
    assert_eq!(text(&all_keys(&copy, 0)[0]["value"]), "29");

    pair.source.start();
    put(&pair.etcd(), "/a", "back");
    assert_eq!(text(&read_current(&copy, "/a")["kvs"][0]["value"]), "back");
    assert_follows(&pair, 2);
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn erasure_and_retention_remove_values_although_etcd_has_not_compacted() {
    let mut pair = Pair::start();
    let (etcd, dir) = (pair.etcd(), pair.mirror_dir());
    let read = |key: &str, at: u64| pair.server().get(&format!("/v1/keys{key}?at=rev:{at}"));
    let wait_until_erased = |key: &str, at: u64| {
        eventually("no file has the value", || files_with_marker(&dir).is_empty());
        let reply = read(key, at);
        assert!(reply.status == 410 && reply.body.contains("was erased"), "{reply:?}");
    };
    let (kept, leaked) = (put(&etcd, "/other", "kept"), put(&etcd, "/password", MARKER));
    delete(&etcd, "/other");
    put(&etcd, "/password", "new");
    pair.catch_up();
    assert!(!files_with_marker(&dir).is_empty());
    run(&pair, "erase /password", 0);
    wait_until_erased("/password", leaked);

    run(&pair, "retain /secrets/ 0", 0);
    let leaked = put(&etcd, "/secrets/a", MARKER);
    put(&etcd, "/secrets/a", "new");
    let last = pair.catch_up();
    wait_until_erased("/secrets/a", leaked);
    assert!(read("/other", kept).body.contains(r#""value":"kept""#));

    // What is erased is no difference from etcd, and does not return from there.
    pair.start_mirror(&[]);
    pair.logged("the mirror equals etcd");
    assert_follows(&pair, last + 1);
    assert!(files_with_marker(&dir).is_empty());
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn restored_backup_has_the_same_revisions_and_continues() {
    let mut pair = Pair::start();
    let etcd = pair.etcd();
    lease(&etcd, 1000, &["/a", "/leased"]);
    put(&etcd, "/a", "saved");
    let saved = pair.catch_up();
    run(&pair, "backup make backup -d mirror", 0);
    put(&etcd, "/a", "after the backup");
    pair.catch_up();
    pair.kill_mirror();
    fs::remove_dir_all(pair.mirror_dir()).unwrap();

    let mut restore = crate::support::etcd(&["restore", "backup", "-d", "mirror"]);
    let restored = restore.current_dir(&pair.dir).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    pair.start_mirror(&[]);
    let last = put(&etcd, "/b", "after the restore");
    assert_follows(&pair, saved + 1);
    for at in 2..=last {
        assert_eq!(all_keys(&pair.copy(), at), all_keys(&etcd, at), "revision {at}");
    }
    assert!(listings(pair.server()).is_empty());
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn mirror_with_trimmed_history_resumes() {
    const SMALL: [&str; 4] =
        ["--segment-bytes=4096", "--checkpoint-bytes=8000", "--retain=1KiB", "--ring-size=10"];
    let folder = require(&ETCD_3_4);
    let mut pair = Pair::without_mirror(folder);
    pair.start_mirror(&SMALL);
    pair.catch_up();
    let (etcd, mut round) = (pair.etcd(), 0);
    eventually("the oldest history is deleted", || {
        put(&etcd, &format!("/k/{}", round % 20), &"v".repeat(500));
        round += 1;
        pair.catch_up();
        pair.server().get("/v1/keys/k/0?at=rev:2").body.contains("no longer kept")
    });
    pair.kill_mirror();
    let missed = delete(&etcd, "/k/0");
    pair.start_mirror(&SMALL);
    assert_follows(&pair, missed);
    pair.logged("the mirror equals etcd");
    assert!(listings(pair.server()).is_empty());
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn next_leader_of_a_mirror_continues() {
    let folder = require(&ETCD_3_4);
    let pair = Pair::without_mirror(folder);
    let mut cluster = Cluster::start(3, &["--mirror", &pair.source.url]);
    read_current(&Caller::of(&cluster.server(0).url), "a");
    let (etcd, leader) = (pair.etcd(), cluster.leader());
    for round in 0..40 {
        put(&etcd, &format!("/k/{}", round % 5), &round.to_string());
        if round == 20 {
            cluster.kill(leader);
        }
    }
    for machine in cluster.running() {
        assert_equal(&etcd, &Caller::of(&machine.url), 2);
    }
}

/// Starts an etcd of three members, and returns the client URL and the process of each.
fn start_members(folder: &Path, dir: &Path) -> Vec<(String, KillOnDrop)> {
    let url = || format!("http://{}", kept_address());
    let members = ["a", "b", "c"].map(|name| (name, url(), url()));
    let all = members.each_ref().map(|(name, _, peer)| format!("{name}={peer}")).join(",");
    let started = members.map(|(name, url, peer)| {
        let mut command = program(&folder.join("etcd"), &["--name", name]);
        command.args(["--initial-cluster", &all]).arg("--data-dir").arg(dir.join(name));
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        (url, KillOnDrop(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()))
    });
    for (url, _) in &started {
        let read = || Caller::of(url).try_call("kv/range", &json!({"key": bytes("a")}));
        eventually("the member serves", || read().is_ok_and(|(status, _)| status == 200));
    }
    started.into()
}

#[test]
#[ignore = "tools: needs etcd 3.4"]
fn follower_of_etcd_is_watched_and_another_member_replaces_it() {
    let folder = require(&ETCD_3_4);
    let dir = TempDir::new().unwrap();
    let mut members = start_members(folder, dir.path());
    let urls: Vec<_> = members.iter().map(|(url, _)| url.clone()).collect();
    let status = |at: usize| Caller::of(&urls[at]).succeed("maintenance/status", &json!({}));
    let term = status(0)["raftTerm"].take();
    let flags = ["-c", "0", "-s", "0", "--mirror", &urls.join(",")];
    let mut mirror = Server::start_with(&dir.path().join("mirror"), &flags);
    let line = logged(&mut mirror, "INFO mirroring ");
    let watched = urls.iter().position(|url| line.contains(&format!("{url} "))).unwrap();
    let its = status(watched);
    // On a busy computer, it may have been elected since.
    assert!(its["leader"] != its["header"]["member_id"] || its["raftTerm"] != term, "{its}");

    let etcd = Caller::of(&urls[(watched + 1) % 3]);
    for round in 0..20 {
        let request = json!({"key": bytes(&format!("/k/{round}"))});
        eventually("etcd writes", || etcd.call("kv/put", &request).0 == 200);
        if round == 10 {
            drop(members.remove(watched));
        }
    }
    let copy = Caller::of(&mirror.url);
    assert_equal(&etcd, &copy, 2);
    assert_eq!(list(&all_keys(&copy, 0)).len(), 20);
}
