//! `etcd undo` through a mirror, also after each kind of restore of its etcd.

use serde_json::json;

use super::checks::{delete, fill, put};
use super::pair::{Pair, all_keys};
use super::relay::relay;
use crate::clients::caller::{Caller, bytes, list, text};
use crate::program::undo::{after, interrupted};
use crate::support::port::kept_address;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};
use crate::support::{Server, etcd, etcd_with_memory, eventually};

const BUMP: [&str; 2] = ["--bump-revision=1000000000", "--mark-compacted"];

/// Returns the status of a command, and all that it prints.
fn run(pair: &Pair, line: &str) -> (i32, String) {
    let output = pair.run(&line.split_whitespace().collect::<Vec<_>>());
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), printed)
}

#[track_caller]
fn undo(pair: &Pair, words: &str, expected: i32) -> String {
    let line = format!("undo {words} --yes --settle 0ms --write-to {}", pair.source.url);
    let (status, printed) = run(pair, &line);
    assert_eq!(status, expected, "{printed}");
    printed
}

fn contents(etcd: &Caller) -> String {
    let all = all_keys(etcd, 0);
    let pairs = list(&all).iter().map(|it| format!("{}={}", text(&it["key"]), text(&it["value"])));
    pairs.collect::<Vec<_>>().join(" ")
}

fn until_restore_is_reported(pair: &Pair) {
    eventually("the status names the restore", || {
        let (_, status) = run(pair, "mirror status");
        status.contains("etcd was restored") && status.contains("etcd undo --lost")
    });
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn undo_spares_a_hotfix_and_leases_and_can_be_undone() {
    let pair = Pair::start();
    let source = pair.etcd();
    let at = format!("rev:{}", put(&source, "/app/a", "1"));
    put(&source, "/app/a", "2");
    source.succeed("lease/grant", &json!({"ID": 7, "TTL": 900}));
    source
        .succeed("kv/put", &json!({"key": bytes("/app/leader"), "value": bytes("n2"), "lease": 7}));
    pair.catch_up();
    assert!(run(&pair, &format!("undo /app --at {at} --yes")).1.contains("add --write-to"));
    assert!(undo(&pair, "--lost", 1).contains("shows no restore"));

    let mut asking = etcd(&["undo", "/app", "--at", &at, "--write-to", &pair.source.url]);
    asking.args(["-u", &pair.server().url]);
    let (status, out) = interrupted(asking, "1 key to undo", || drop(source.put("/app/a", "fix")));
    assert!(status == 5 && out.contains("! /app/a is left alone: changed"), "{out}");

    let out = undo(&pair, &format!("/app --at {at}"), 5);
    assert_eq!(contents(&source), "/app/a=1 /app/leader=n2");
    let (status, out) = run(&pair, &format!("{} --yes", after(&out, "to undo this: etcd ")));
    assert_eq!((status, &*contents(&source)), (0, "/app/a=fix /app/leader=n2"), "{out}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn way_back_spares_the_writes_between_parts() {
    let pair = Pair::start();
    let at = pair.catch_up();
    fill(&pair.etcd(), "/big", 210, 8 << 10);
    let filled = pair.catch_up();
    undo(&pair, &format!("/big --at rev:{at}"), 0);
    // The first attempt, which is too large, names each key three times.
    let url = relay(&pair, ("/big/200", 4), |source| source.put("/big/live", "1").is_object());
    let line = format!("undo /big --at rev:{filled} --in-parts -y --settle 0ms --write-to {url}");
    let (_, out) = run(&pair, &line);
    for command in after(&out, "to undo this: etcd undo ").split("; etcd undo ") {
        undo(&pair, command.split(" --write-to").next().unwrap(), 0);
    }
    assert_eq!(contents(&pair.etcd()), "/big/live=1", "{out}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn undo_that_needs_parts_is_not_asked_about() {
    let pair = Pair::start();
    let source = pair.etcd();
    fill(&source, "/many", 200, 1);
    fill(&source, "/big", 210, 8 << 10);
    let at = pair.catch_up();
    source.succeed("kv/deleterange", &json!({"key": bytes("/"), "range_end": bytes("0")}));
    let deleted = pair.catch_up();
    let ask = |words: &str| {
        run(&pair, &format!("undo {words} --at rev:{at} --write-to {}", pair.source.url)).1
    };

    let too_large = ask("/big");
    assert!(too_large.contains("add --in-parts") && !too_large.contains("[y/N]"));
    for words in ["/many/000", "/many", "/big --in-parts"] {
        assert!(ask(words).contains("[y/N]"), "{words}");
    }
    assert_eq!(pair.catch_up(), deleted, "nothing is written");
}

/// Restores etcd to before some writes, and writes there. The writes after the restore must survive.
fn lost_writes_return(flags: &[&str], has_new_id: bool) {
    let mut pair = Pair::without_mirror(require(&ETCD_3_7).as_path());
    let source = pair.etcd();
    for key in ["/changed", "/later-deleted", "/later-changed"] {
        put(&source, key, "saved");
    }
    pair.start_mirror(&[]);
    pair.catch_up();
    for key in ["/both", "/deleted"] {
        put(&source, key, "saved");
    }
    let snapshot = pair.save_snapshot();
    for key in ["/changed", "/both", "/created"] {
        put(&source, key, "lost");
    }
    delete(&source, "/deleted");
    pair.catch_up();
    pair.kill_mirror();

    if has_new_id {
        pair.source.peer = kept_address();
    }
    pair.source.restore("etcdutl", &snapshot, flags);
    let source = pair.etcd();
    for key in ["/later-created", "/later-changed", "/both"] {
        put(&source, key, "later");
    }
    delete(&source, "/later-deleted");
    pair.start_mirror(&[]);
    until_restore_is_reported(&pair);

    let mut words = "--lost".to_owned();
    if has_new_id {
        let refusal = undo(&pair, &words, 1);
        words = format!("--lost {}", after(&refusal, "if it has replaced the source, add "));
    }
    let out = undo(&pair, &words, 5);
    assert!(after(&out, "! /both is left alone").ends_with("(--include rewritten)"), "{out}");
    let rest = "/changed=lost /created=lost /later-changed=later /later-created=later";
    assert_eq!(contents(&source), format!("/both=later {rest}"), "{out}");

    let words = format!("/both {words} --include rewritten");
    let line = format!("undo {words} --write-to {} -u {}", pair.source.url, pair.server().url);
    let asking = etcd(&line.split_whitespace().collect::<Vec<_>>());
    let (status, out) = interrupted(asking, "1 key to undo", || drop(source.put("/both", "fix")));
    assert_eq!((status, contents(&source)), (5, format!("/both=fix {rest}")), "{out}");

    let out = undo(&pair, &words, 0);
    assert!(after(&out, "to undo this").contains("--write-to"), "{out}");
    assert_eq!(contents(&source), format!("/both=lost {rest}"));
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn lost_writes_return_after_a_plain_restore() {
    lost_writes_return(&[], false);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn lost_writes_return_after_a_restore_with_a_higher_revision() {
    lost_writes_return(&BUMP, false);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn lost_writes_return_to_a_new_id_only_with_a_flag() {
    lost_writes_return(&[], true);
    lost_writes_return(&BUMP, true);
}

/// The later keys of etcd fit into the memory of the mirror, and so do the lost ones, but not both.
#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn lost_writes_that_do_not_fit_beside_the_later_ones_are_refused() {
    let mut pair = Pair::without_mirror(require(&ETCD_3_7).as_path());
    put(&pair.etcd(), "/kept", "saved");
    pair.start_mirror(&[]);
    pair.catch_up();
    let snapshot = pair.save_snapshot();
    fill(&pair.etcd(), "/lost", 2000, 10_000);
    pair.catch_up();
    pair.kill_mirror();

    pair.source.peer = kept_address();
    pair.source.restore("etcdutl", &snapshot, &[]);
    fill(&pair.etcd(), "/later", 4000, 10_000);
    let mut small = etcd_with_memory(256, &[]);
    pair.mirror = Some(Server::start_command(small.args(pair.mirror_command(&[]).get_args())));
    until_restore_is_reported(&pair);

    let (status, printed) = run(&pair, "undo --lost --dry-run");
    assert!(status == 1 && printed.contains("of memory"), "{printed}");
    let (_, printed) = run(&pair, "undo /lost/007 --lost --dry-run");
    assert!(printed.contains("1 key to undo"), "{printed}");
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn restore_that_has_only_lost_new_keys_is_noticed_and_remembered() {
    let mut pair = Pair::without_mirror(require(&ETCD_3_7).as_path());
    pair.start_mirror(&[]);
    put(&pair.etcd(), "/a", "saved");
    pair.catch_up();
    let snapshot = pair.save_snapshot();
    put(&pair.etcd(), "/b", "lost");
    pair.catch_up();
    pair.source.restore("etcdutl", &snapshot, &BUMP);
    until_restore_is_reported(&pair);
    pair.start_mirror(&[]);
    until_restore_is_reported(&pair);
    assert!(run(&pair, "status --json").1.contains("mirror-source-restored"));

    // A second restore does not hide what the first has lost.
    pair.source.restore("etcdutl", &snapshot, &["--bump-revision=2000000000", BUMP[1]]);
    pair.catch_up();
    assert!(undo(&pair, "--lost", 0).contains("--lost=rev:N"));
    undo(&pair, "--lost=rev:3", 0);
    assert_eq!(contents(&pair.etcd()), "/a=saved /b=lost");

    delete(&pair.etcd(), "/b");
    undo(&pair, "--lost=rev:3", 5);
    assert_eq!(contents(&pair.etcd()), "/a=saved");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn diverged_mirror_does_not_write_to_another_etcd_with_the_same_id() {
    let mut pair = Pair::start();
    let snapshot = pair.save_snapshot();
    let at = put(&pair.etcd(), "/password", "production");
    delete(&pair.etcd(), "/password");
    pair.catch_up();
    pair.source.restore("etcdctl", &snapshot, &[]);
    until_restore_is_reported(&pair);

    // Its id comes from the peer URL in its snapshot, and it has the same revision too.
    let mut other = Pair::without_mirror(require(&ETCD_3_4).as_path());
    other.source.restore_as(&pair.source.peer, "etcdctl", &snapshot, &[]);
    let words = format!("/password --at rev:{at} --write-to {}", other.source.url);
    let (status, out) = run(&pair, &format!("undo --yes {words}"));
    assert!(status == 1 && out.contains("is not the source of the mirror: the "), "{out}");
    assert_eq!(contents(&other.etcd()), "");
    assert_eq!(run(&pair, &format!("undo --yes {words} {}", after(&out, ", add "))).0, 0);
    assert_eq!(contents(&other.etcd()), "/password=production");
}
