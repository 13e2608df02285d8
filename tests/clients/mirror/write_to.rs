//! `etcd undo --write-to`: a mirror plans, and the command writes to a real etcd.

use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::checks::fill;
use super::pair::{Pair, all_keys};
use super::relay::relay;
use crate::clients::caller::{Caller, bytes, list, number, revision, text};
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{Server, etcd, eventually};

/// Runs an undo with these words, which writes to a URL.
fn undo_to(pair: &Pair, url: &str, words: &str) -> Output {
    let mut line = vec!["undo", "--json", "--settle", "0ms", "--write-to", url];
    line.extend(words.split(' '));
    if !line.contains(&"--dry-run") {
        line.push("--yes");
    }
    pair.run(&line)
}

fn undo(pair: &Pair, words: &str) -> Output {
    undo_to(pair, &pair.source.url, words)
}

/// Returns the last line of an undo that has succeeded.
#[track_caller]
fn result(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    last_line(output)
}

fn last_line(output: &Output) -> Value {
    serde_json::from_str(String::from_utf8_lossy(&output.stdout).lines().last().unwrap()).unwrap()
}

/// Checks the exit status and a part of the messages, and returns those.
#[track_caller]
fn ends(output: &Output, status: i32, part: &str) -> String {
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(status) && messages.contains(part), "{output:?}");
    messages
}

fn get(caller: &Caller, key: &str) -> Value {
    caller.succeed("kv/range", &json!({"key": bytes(key)}))["kvs"][0].clone()
}

/// Returns all keys with their values.
fn contents(caller: &Caller) -> Vec<[Value; 2]> {
    list(&all_keys(caller, 0)).iter().map(|it| [it["key"].clone(), it["value"].clone()]).collect()
}

/// Deletes the keys below a directory, and returns the revision before that.
fn delete_below(caller: &Caller, directory: &str) -> u64 {
    let (key, end) = (bytes(&format!("{directory}/")), bytes(&format!("{directory}0")));
    revision(&caller.succeed("kv/deleterange", &json!({"key": key, "range_end": end}))) - 1
}

fn any_bytes_come_back_in_one_revision(pair: &Pair) {
    let source = pair.etcd();
    let (key, value) = (STANDARD.encode(b"\xff\0\n%k"), STANDARD.encode(b"\0\xfe\\x00"));
    source.succeed("kv/put", &json!({"key": key, "value": value}));
    source.put("/app/empty", "");
    let (at, before) = (revision(&source.put("/app/port", "80")), contents(&source));
    source.succeed("kv/deleterange", &json!({"key": key}));
    source.put("/app/empty", "full");
    source.put("/app/new", "1");
    // More keys than a flat transaction may have.
    for (count, changed) in [(0, 4), (300, 301)] {
        fill(&source, "/many", count, 1);
        let last = revision(&source.put("/app/port", "443"));
        let preview = undo(pair, &format!("--all --at rev:{at} --dry-run"));
        ends(&preview, 0, "");
        assert_eq!(String::from_utf8_lossy(&preview.stdout).lines().count(), 1 + changed);
        let done = result(&undo(pair, &format!("--all --at rev:{at}")));
        assert_eq!((&done["changed"], &done["revision"]), (&json!(changed), &json!(last + 1)));
        assert_eq!(contents(&source), before);
        assert_eq!(contents(&pair.copy()), before, "the command waits for the mirror");
    }
}

fn parts_stop_at_a_conflict_and_continue(pair: &Pair) {
    let source = pair.etcd();
    // The first exceeds the limit of etcd, and the second also that of gRPC.
    fill(&source, "/large", 200, 8 << 10);
    fill(&source, "/larger", 300, 8 << 10);
    let at = delete_below(&source, "/large");
    let deletion = delete_below(&source, "/larger") + 1;
    for directory in ["/large", "/larger"] {
        ends(&undo(pair, &format!("{directory} --at rev:{at}")), 1, "add --in-parts");
    }
    assert_eq!(pair.catch_up(), deletion, "nothing is written");

    let url =
        relay(pair, ("/larger/000", 1), |source| source.put("/larger/299", "new").is_object());
    let words = format!("/larger --from rev:{deletion} --to rev:{deletion} --in-parts");
    let stopped = ends(&undo_to(pair, &url, &words), 5, "/larger/299 has changed");
    let written =
        contents(&source).iter().filter(|[_, value]| value.to_string().len() > 99).count();
    assert!(written > 0 && stopped.contains(&format!("undid {written} of 300")), "{stopped}");
    let rest = undo(pair, &words);
    ends(&rest, 5, "1 left alone");
    assert_eq!(last_line(&rest)["changed"], 299 - written);
    assert_eq!(text(&get(&source, "/larger/299")["value"]), "new");
    let done = result(&undo(pair, &format!("/large --at rev:{at} --in-parts")));
    assert_eq!((&done["changed"], &done["transactions"]), (&json!(200), &json!(2)));
}

fn leases_come_back_on_request(pair: &Pair) {
    let source = pair.etcd();
    for (id, key) in [(71, "/leased/alive"), (72, "/leased/ended"), (72, "/leased/shared")] {
        source.call("lease/grant", &json!({"ID": id, "TTL": 900}));
        source.succeed("kv/put", &json!({"key": bytes(key), "value": bytes("1"), "lease": id}));
    }
    pair.catch_up();
    let granted = |caller: &Caller| {
        number(&caller.succeed("lease/timetolive", &json!({"ID": 72}))["grantedTTL"])
    };
    eventually("the mirror has the TTL", || granted(&pair.copy()) == 900);
    let at = delete_below(&source, "/leased");
    source.succeed("lease/revoke", &json!({"ID": 72}));
    let leases = || {
        ["alive", "ended", "shared"]
            .map(|it| number(&get(&source, &format!("/leased/{it}"))["lease"]))
    };
    ends(&undo(pair, &format!("/leased --at rev:{at}")), 5, "3 left alone");
    assert_eq!(get(&source, "/leased/alive"), Value::Null);
    let deletion = format!("--from rev:{0} --to rev:{0}", at + 1);
    for (changed, selection) in [(3, deletion), (0, format!("--at rev:{at}"))] {
        let done = result(&undo(pair, &format!("/leased {selection} --leases")));
        assert_eq!((&done["changed"], leases()), (&json!(changed), [71, 72, 72]));
    }
    assert_eq!(granted(&source), 900);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn undo_is_one_revision_with_exact_bytes() {
    let pair = Pair::start();
    any_bytes_come_back_in_one_revision(&pair);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn large_undo_needs_parts_and_can_be_run_again() {
    let pair = Pair::start();
    parts_stop_at_a_conflict_and_continue(&pair);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn keys_get_their_leases_only_on_request() {
    let pair = Pair::start();
    leases_come_back_on_request(&pair);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn undo_writes_to_etcd_3_7() {
    let folder = require(&ETCD_3_7);
    let mut pair = Pair::without_mirror(folder);
    pair.start_mirror(&[]);
    pair.catch_up();
    any_bytes_come_back_in_one_revision(&pair);
    parts_stop_at_a_conflict_and_continue(&pair);
    leases_come_back_on_request(&pair);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn conflict_writes_nothing_and_a_lost_connection_is_not_retried() {
    let pair = Pair::start();
    let source = pair.etcd();
    for count in [50, 200] {
        fill(&source, "/app", count, 1);
        let words = format!("/app --at rev:{}", delete_below(&source, "/app"));
        let url = relay(&pair, ("/app/000", 1), |source| source.put("/app/049", "new").is_object());
        let messages = ends(&undo_to(&pair, &url, &words), 5, "/app/049 has changed");
        assert!(messages.contains(&format!("undid 0 of {count} keys")), "{messages}");
        assert_eq!(contents(&source).len(), 1);
    }
    let words = format!("/app --from rev:{} --to -0s", pair.catch_up());
    let url = relay(&pair, ("/app/049", 1), |_| false);
    let messages = ends(&undo_to(&pair, &url, &words), 6, "is unknown");
    let (_, time) = messages.trim_end().split_once("plan with --to ").unwrap();
    assert_eq!(result(&undo(&pair, &words.replace("-0s", time)))["changed"], 1);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn conflict_after_the_check_of_a_nested_transaction_is_reported_with_what_is_written() {
    let pair = Pair::start();
    let source = pair.etcd();
    fill(&source, "/app", 150, 1);
    let words = format!("/app --at rev:{}", delete_below(&source, "/app"));
    // The flat transaction, which is too large, names the key three times, and the check twice.
    let url = relay(&pair, ("/app/049", 6), |source| source.put("/app/049", "new").is_object());
    ends(&undo_to(&pair, &url, &words), 5, "undid 149 of 150 keys");
    assert_eq!(text(&get(&source, "/app/049")["value"]), "new");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn only_the_source_of_a_mirror_is_written_to() {
    let folder = require(&ETCD_3_4);
    let mut pair = Pair::without_mirror(folder);
    let at = format!("rev:{}", revision(&pair.etcd().put("/a", "1")));
    pair.start_mirror(&[]);
    pair.catch_up();
    pair.etcd().put("/a", "2");
    let (last, url) = (pair.catch_up(), pair.source.url.as_str());
    ends(&pair.run(&["undo", "/a", "--at", &at]), 1, &format!("add --write-to {url}"));
    for too_early in ["/a --at -10m", "--all --from 1"] {
        ends(&undo(&pair, too_early), 1, "before the mirror's first copy");
    }
    ends(&undo(&pair, &format!("--from {at} --by bob")), 1, "a mirror knows no users");

    let other = Pair::without_mirror(&pair.source.folder);
    other.etcd().put("/a", "1");
    other.etcd().put("/a", "2");
    ends(&undo_to(&pair, &other.source.url, &format!("/a --at {at}")), 1, "it is of cluster");
    assert_eq!(text(&get(&other.etcd(), "/a")["value"]), "2");

    let plain = Server::start(&pair.dir.path().join("plain"));
    let line = ["undo", "--all", "--at", "0", "-u", &plain.url, "--write-to", url];
    ends(&etcd(&line).output().unwrap(), 1, "is not a mirror");
    assert_eq!(pair.catch_up(), last);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn operator_needs_permission_to_write() {
    let folder = require(&ETCD_3_4);
    let mut pair = Pair::without_mirror(folder);
    pair.start_mirror(&[]);
    pair.catch_up();
    fill(&pair.etcd(), "/app", 200, 1);
    let at = delete_below(&pair.etcd(), "/app");
    pair.catch_up();
    let source = pair.etcd();
    for (name, permission, key, end) in
        [("reader", "READ", "\0", "\0"), ("operator", "READWRITE", "/app/", "/app0")]
    {
        let perm = json!({"permType": permission, "key": bytes(key), "range_end": bytes(end)});
        source.succeed("auth/role/add", &json!({"name": name}));
        source.succeed("auth/role/grant", &json!({"name": name, "perm": perm}));
        source.succeed("auth/user/add", &json!({"name": name, "password": "secret"}));
        source.succeed("auth/user/grant", &json!({"user": name, "role": name}));
    }
    let [root, _] = source.enable_auth();
    let password = pair.dir.path().join("password");
    std::fs::write(&password, "secret\n").unwrap();
    let password = password.to_str().unwrap();
    pair.start_mirror(&["--mirror-user", "reader", "--mirror-password-file", password]);
    let run = |key: &str, variable: &str, flags: &[&str]| {
        let mut command = etcd(&["undo", key, "--at", &format!("rev:{at}"), "--json"]);
        command.args(["--yes", "--settle", "0ms"]);
        command.args(["--write-to", &pair.source.url]).args(flags).env("ETCDCTL_USER", variable);
        command.arg("-d").arg(pair.mirror_dir()).output().unwrap()
    };
    // A flat transaction, and a nested one.
    for key in ["/app/000", "/app"] {
        ends(&run(key, "reader:secret", &[]), 1, "permission denied");

        let mut asking = etcd(&["undo", key, "--at", &format!("rev:{at}")]);
        asking.args(["--write-to", &pair.source.url]).env("ETCDCTL_USER", "reader:secret");
        let asked = asking.arg("-d").arg(pair.mirror_dir()).output().unwrap();
        assert!(!ends(&asked, 1, "permission denied").contains("[y/N]"));
    }
    ends(&run("/app", "", &[]), 1, "--write-user");
    assert_eq!(contents(&root).len(), 0);
    let flags = ["--write-user", "operator", "--write-password-file", password];
    assert_eq!(result(&run("/app", "reader:secret", &flags))["changed"], 200);
    assert_eq!(contents(&root).len(), 200);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn values_are_compared_after_a_divergence() {
    let mut pair = Pair::start();
    pair.etcd().put("/a", "1");
    let at = revision(&pair.etcd().put("/b", "1"));
    pair.etcd().put("/a", "2");
    pair.catch_up();
    pair.source.kill();
    let earlier = pair.dir.path().join("earlier");
    let copied = Command::new("cp").arg("-a").args([&pair.source.dir, &earlier]).status();
    assert!(copied.unwrap().success());
    pair.source.start();
    pair.etcd().put("/b", "lost");
    pair.etcd().put("/c", "lost");
    pair.catch_up();
    pair.kill_mirror();
    pair.source.kill();
    pair.source.dir = earlier;
    pair.source.start();
    // It has the same revision as the lost value.
    pair.etcd().put("/b", "other");
    pair.start_mirror(&[]);

    let left_alone = undo(&pair, &format!("/b --at rev:{at}"));
    ends(&left_alone, 5, "1 left alone");
    assert!(String::from_utf8_lossy(&left_alone.stdout).contains(r#""hazard":"rewritten""#));
    assert_eq!(text(&get(&pair.etcd(), "/b")["value"]), "other");
    // The mirror does not record the first run, but reads the keys of etcd again.
    for changed in [1, 0] {
        assert_eq!(result(&undo(&pair, &format!("/a /c --at rev:{at}")))["changed"], changed);
        assert_eq!(text(&get(&pair.etcd(), "/a")["value"]), "1");
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn undo_passes_a_gap_but_does_not_end_in_one() {
    let mut pair = Pair::start();
    pair.etcd().put("/app/a", "1");
    let before = contents(&pair.etcd());
    let (at, _) = pair.leave_gap(|source| {
        for key in ["/app/a", "/app/b", "/app/c"] {
            source.put(key, "2");
        }
    });
    ends(&undo(&pair, &format!("/app --at rev:{}", at + 1)), 1, "is in a gap of the mirror");
    assert_eq!(result(&undo(&pair, &format!("/app --at rev:{at}")))["changed"], 3);
    assert_eq!(contents(&pair.etcd()), before);
}
