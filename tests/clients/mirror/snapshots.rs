//! `etcd snapshot` writes the keys of a point in time for etcd, and no tool returns a state from a gap.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use chrono::{SecondsFormat, Utc};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Pair;
use super::checks::{compact, gaps};
use crate::clients::caller::{Caller, bytes, list, number, revision};
use crate::clients::take_over::{fill, keys_at, restore};
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{Server, etcd, eventually, program};

/// Runs a command in a directory. Returns all that it prints, as an error if it fails.
fn run(dir: &TempDir, line: &str) -> Result<String, String> {
    let words: Vec<_> = line.split(' ').collect();
    let output = etcd(&words).current_dir(dir).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn assert_refused(dir: &TempDir, line: &str, expected: &str) {
    let error = run(dir, line).unwrap_err();
    assert!(error.contains(expected), "{line}: {error}");
}

/// Starts this program on a snapshot.
fn restored_here(dir: &TempDir, file: &str) -> Server {
    let into = dir.path().join(format!("{file}.here"));
    restore(&dir.path().join(file), &into, "").unwrap();
    Server::start(&into)
}

/// Returns the keys and the revision in a snapshot. The restored cluster continues at a later one.
fn keys_in(dir: &TempDir, file: &str) -> (Value, u64) {
    let into = dir.path().join(format!("{file}.keys"));
    let report = restore(&dir.path().join(file), &into, "").unwrap();
    let (saved, _) = report.strip_prefix("restored revision ").unwrap().split_once(';').unwrap();
    let (keys, _) = keys_at(&Caller::of(&Server::start(&into).url), 0);
    (keys, saved.parse().unwrap())
}

/// Starts etcd 3.4 on a snapshot.
fn restored_by_etcd(dir: &TempDir, file: &str) -> Etcd {
    let (folder, into) = (require(&ETCD_3_4), format!("{file}.etcd"));
    run_tool(dir, &folder.join("etcdctl"), &["snapshot", "restore", file, "--data-dir", &into]);
    Etcd::start(&dir.path().join(into))
}

fn run_tool(dir: &TempDir, tool: &Path, args: &[&str]) {
    let output = program(tool, args).env("ETCDCTL_API", "3").current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn now() -> String {
    Utc::now().to_rfc3339_opts(SecondsFormat::Nanos, true)
}

#[test]
#[ignore = "slow_clients"]
fn machine_directory_and_backup_give_the_same_past() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node"));
    let (caller, url) = (Caller::of(&server.url), server.url.clone());
    fill(&caller);
    let ((keys, at), time) = (keys_at(&caller, 0), now());
    caller.put("/large", "later");
    caller.succeed("lease/revoke", &json!({"ID": -7}));
    caller.succeed("auth/user/add", &json!({"name": "later", "password": "x"}));
    let newest = keys_at(&caller, 0);
    caller.succeed("kv/compaction", &json!({"revision": newest.1}));

    let report = run(&dir, &format!("snapshot --at rev:{at} -u {url} url.db")).unwrap();
    let counts = format!("wrote url.db: revision {at}, {} keys,", list(&keys).len());
    assert!(report.contains(&counts) && report.contains("--mark-compacted"), "{report}");
    let written = fs::read(dir.path().join("url.db")).unwrap();
    assert_refused(&dir, &format!("snapshot -u {url} url.db"), "url.db exists");
    assert_refused(&dir, &format!("snapshot --at rev:999 -u {url} no.db"), "is not reached");
    assert_refused(&dir, "snapshot save no.db", "run etcd snapshot FILE");
    run(&dir, &format!("snapshot --at {time} -d node socket.db")).unwrap();
    run(&dir, "snapshot -d node newest.db").unwrap();
    let key = run(&dir, "backup keygen key").unwrap();
    run(&dir, &format!("backup make backups -d node --recipient {}", key.trim())).unwrap();
    server.stop("-TERM");
    run(&dir, &format!("snapshot --at {time} -d node stopped.db")).unwrap();
    run(&dir, &format!("snapshot --at rev:{at} --backup backups -i key backup.db")).unwrap();
    assert_refused(&dir, "snapshot --at 999 -d node no.db", "is not reached");

    for file in ["url.db", "socket.db", "stopped.db", "backup.db"] {
        let path = dir.path().join(file);
        assert!(fs::read(&path).unwrap() == written, "{file}");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
    assert!(!dir.path().join("no.db").exists() && !dir.path().join("save").exists());
    assert_eq!(keys_in(&dir, "url.db"), (keys, at));
    assert_eq!(keys_in(&dir, "newest.db"), newest);
}

#[test]
fn only_root_gets_a_snapshot_with_the_passwords_of_that_time() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node"));
    let open = revision(&Caller::of(&server.url).put("/a", "0"));
    let [root, _] = Caller::of(&server.url).enable_auth();
    let at = revision(&root.put("/a", "1"));
    root.put("/a", "2");
    root.succeed("auth/user/changepw", &json!({"name": "alice", "password": "changed"}));
    let line = format!("snapshot --at rev:{at} -u {} old.db --user", server.url);
    assert_refused(&dir, &format!("{line} alice:changed"), "is not root");
    run(&dir, &format!("{line} root:secret")).unwrap();
    let restored = restored_here(&dir, "old.db");
    Caller::of(&restored.url).log_in("alice", "secret");

    let line = format!("snapshot --at rev:{open} -d node open.db");
    assert_refused(&dir, &line, "would lack authentication");
    server.stop("-TERM");
    assert_refused(&dir, &line, "would lack authentication");
    run(&dir, &format!("{line} --without-accounts")).unwrap();
}

#[test]
fn damage_after_the_point_does_not_hide_that_keys_need_credentials() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node"));
    let caller = Caller::of(&server.url);
    let at = revision(&caller.put("/a", "1"));
    caller.put("/a", "2");
    caller.put("/damaged", "1");
    caller.enable_auth();
    server.stop("-TERM");
    let log = run(&dir, "log export -d node").unwrap();
    fs::write(dir.path().join("log"), log.replace("/damaged", "\"")).unwrap();

    let line = format!("snapshot --at rev:{at} -d log open.db");
    assert_refused(&dir, &line, "may need credentials now");
    let report = run(&dir, &format!("{line} --without-accounts")).unwrap();
    assert!(report.contains("cannot read the log after command"), "{report}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_that_does_not_follow_says_what_it_lacks() {
    let mut pair = Pair::start();
    pair.etcd().put("/a", "1");
    pair.catch_up();
    pair.kill_mirror();
    let line = format!("snapshot -d mirror no.db --at {}", now());
    assert_refused(&pair.dir, &line, "name a revision, such as rev:2");
    assert!(run(&pair.dir, "snapshot -d mirror stopped.db").unwrap().contains("may be missing"));

    pair.start_without_flag();
    eventually("a gap begins", || gaps(pair.server()).iter().any(|gap| gap.to.is_none()));
    let report = run(&pair.dir, "snapshot -d mirror last.db").unwrap();
    assert!(report.contains("may be missing") && report.contains("revision 2,"), "{report}");
}

#[test]
fn erased_values_are_left_out_with_a_warning() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node"));
    let caller = Caller::of(&server.url);
    caller.put("/kept", "1");
    let (kept, at) = (keys_at(&caller, 0).0, revision(&caller.put("/secret", "hunter2")));
    caller.put("/secret", "rotated");
    run(&dir, "erase /secret -d node").unwrap();
    let (line, mut report) = (format!("snapshot --at rev:{at} -d node old.db"), String::new());
    eventually("a replay during which no file is replaced", || {
        report = run(&dir, &line).unwrap_or_default();
        !report.is_empty()
    });
    assert!(report.contains("are erased: 1, the first is /secret"), "{report}");
    assert_eq!(keys_in(&dir, "old.db"), (kept, at));
}

#[test]
#[ignore = "slow_clients"]
fn trimmed_history_gives_what_is_kept() {
    let dir = TempDir::new().unwrap();
    let small = ["--segment-bytes", "4096", "--checkpoint-bytes", "8000", "--retain", "1KiB"];
    let server = Server::start_with(&dir.path().join("node"), &small);
    let caller = Caller::of(&server.url);
    for key in 0..300 {
        caller.put(&format!("/k/{key}"), &"v".repeat(100));
    }
    eventually("the oldest history is deleted", || server.get("/v1/top?from=3").status == 410);
    let keys = keys_at(&caller, 0);
    assert_refused(&dir, "snapshot --at 3 -d node no.db", "is no longer kept");
    eventually("a replay during which no history is deleted", || {
        run(&dir, "snapshot -d node running.db").is_ok()
    });
    server.stop("-TERM");
    assert_refused(&dir, "snapshot --at 3 -d node no.db", "is no longer kept");
    run(&dir, "snapshot -d node stopped.db").unwrap();
    for file in ["running.db", "stopped.db"] {
        assert_eq!(keys_in(&dir, file), keys);
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn etcd_gets_its_past_back_without_the_users_of_the_mirror() {
    let pair = Pair::start();
    let source = pair.etcd();
    source.succeed("lease/grant", &json!({"ID": 7, "TTL": 900}));
    source.succeed("kv/put", &json!({"key": "/wA=", "value": "/wD+", "lease": 7}));
    source.put("/a", "1");
    source.put("/a", "2");
    pair.copy().succeed("auth/user/add", &json!({"name": "own", "password": "x"}));
    source.put("b", "3");
    let (keys, at) = keys_at(&source, 0);
    pair.catch_up();
    let granted = |caller: &Caller| {
        number(&caller.succeed("lease/timetolive", &json!({"ID": 7}))["grantedTTL"])
    };
    eventually("the mirror has the TTL", || granted(&pair.copy()) == 900);
    pair.copy().save_snapshot(&pair.dir.path().join("saved.db"));
    source.succeed("kv/deleterange", &json!({"key": "AA==", "range_end": bytes("c")}));
    pair.catch_up();

    run(&pair.dir, &format!("snapshot --at rev:{at} -d mirror before.db")).unwrap();
    for file in ["before.db", "saved.db"] {
        let restored = restored_by_etcd(&pair.dir, file);
        let theirs = Caller::of(&restored.url);
        assert_eq!(keys_at(&theirs, 0), (keys.clone(), at));
        assert_eq!(granted(&theirs), 900);
        assert!(list(&theirs.succeed("auth/user/list", &json!({}))["users"]).is_empty());
    }
    // The mirror has learnt the TTL only after this revision.
    run(&pair.dir, "snapshot --at rev:2 -d mirror first.db").unwrap();
    assert_eq!(granted(&Caller::of(&restored_by_etcd(&pair.dir, "first.db").url)), 900);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn protected_source_needs_a_choice_of_accounts() {
    let folder = require(&ETCD_3_4);
    let mut pair = Pair::without_mirror(folder);
    let [root, _] = pair.etcd().enable_auth();
    root.put("/a", "1");
    // etcd's snapshot has only what it has committed to its database, as a compaction does.
    compact(&root, 2);
    root.save_snapshot(&pair.dir.path().join("theirs.db"));
    let [theirs, own] = ["secret", "own"].map(|password| {
        let path = pair.dir.path().join(password);
        fs::write(&path, password).unwrap();
        path.display().to_string()
    });
    pair.start_mirror(&["--mirror-user", "root", "--mirror-password-file", &theirs]);
    let dir = &pair.dir;
    let mut add_root = etcd(&["user", "add", "root", "-d", "mirror"]);
    assert!(
        add_root
            .current_dir(dir)
            .stdin(fs::File::open(own).unwrap())
            .output()
            .unwrap()
            .status
            .success()
    );
    run(dir, "auth enable -d mirror").unwrap();
    eventually("the first copy", || run(dir, "get /a -d mirror").is_ok());

    assert_refused(dir, "snapshot -d mirror no.db", "--accounts-from");
    let saved = pair.copy().log_in("root", "own").first_line("maintenance/snapshot", &json!({}));
    assert!(saved.contains("use etcd snapshot FILE --accounts-from"), "{saved}");
    assert_refused(dir, "snapshot -d mirror no.db --accounts-from own", "the accounts in own");

    run(dir, "snapshot -d mirror open.db --without-accounts").unwrap();
    let open = restored_by_etcd(dir, "open.db");
    assert_eq!(keys_at(&Caller::of(&open.url), 0), keys_at(&root, 0));

    run(dir, "snapshot -d mirror closed.db --accounts-from theirs.db").unwrap();
    let (there, here) = (restored_by_etcd(dir, "closed.db"), restored_here(dir, "closed.db"));
    let [there, here] = [&there.url, &here.url].map(|url| {
        Caller::of(url).fail("kv/range", &json!({"key": bytes("/a")}));
        keys_at(&Caller::of(url).log_in("root", "secret"), 0)
    });
    assert_eq!(there, keys_at(&root, 0));
    assert_eq!(here.0, there.0);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn no_tool_returns_a_state_from_a_gap() {
    let mut pair = Pair::start();
    pair.etcd().put("/a", "1");
    let mut time = String::new();
    let (before, after) = pair.leave_gap(|source| {
        source.put("/b", "2");
        time = now();
        source.put("/a", "3");
    });
    let keys = keys_at(&pair.etcd(), 0);
    pair.etcd().put("/c", "4");
    pair.catch_up();
    let gap = format!("the states around it are rev:{before} and rev:{after}");
    let points = [format!("rev:{}", before + 1), time];
    for point in &points {
        assert_refused(&pair.dir, &format!("snapshot -d mirror no.db --at {point}"), &gap);
    }
    run(&pair.dir, &format!("snapshot -d mirror running.db --at rev:{after}")).unwrap();
    run(&pair.dir, "backup make backups -d mirror").unwrap();
    pair.kill_mirror();

    let dir = &pair.dir;
    for command in [
        "snapshot -d mirror no.db --at",
        "snapshot --backup backups no.db --at",
        "log diff -d mirror",
        &format!("log diff -d mirror rev:{before}"),
        "log replay -d mirror --at",
        "log fork mirror -d no --at",
        "restore backups -d no --at",
    ] {
        for point in &points {
            assert_refused(dir, &format!("{command} {point}"), &gap);
        }
    }
    // The fork has the end of the listing too, or its newest state would be refused.
    run(dir, &format!("log fork mirror -d forked --at rev:{after}")).unwrap();
    run(dir, "snapshot -d forked forked.db").unwrap();
    for file in ["running.db", "forked.db"] {
        assert_eq!(keys_in(dir, file), keys);
    }
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn etcdutl_restores_with_the_printed_command() {
    let folder = require(&ETCD_3_7);
    let mut pair = Pair::without_mirror(folder);
    fill(&pair.etcd());
    pair.start_mirror(&[]);
    pair.catch_up();
    let (keys, at) = keys_at(&pair.etcd(), 0);
    pair.etcd().put("/large", "later");
    pair.catch_up();
    let report = run(&pair.dir, &format!("snapshot --at rev:{at} -d mirror before.db")).unwrap();
    let advice = report.lines().find_map(|line| line.strip_prefix("  etcdutl ")).unwrap();
    run_tool(&pair.dir, &folder.join("etcdutl"), &advice.split(' ').collect::<Vec<_>>());
    let restored = Etcd::start_reference(&pair.dir.path().join("DIR"));
    // etcdutl counts from the last put.
    let (found, raised) = keys_at(&Caller::of(&restored.url), 0);
    assert!(found == keys && raised > 1_000_000_000, "{raised}: {found}");
}
