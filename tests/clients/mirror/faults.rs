//! A mirror never shows a false history: what it has missed is a gap, and another history stops it.

use std::mem::replace;
use std::thread;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use serde_json::{Value, json};

use super::checks::{
    Bound, assert_follows, assert_one_gap, compact, delete, events, events_before_gap, fill, gaps,
    listings, put, watch,
};
use super::pair::{Pair, all_keys};
use super::relay::relay;
use crate::clients::caller::{Caller, bytes};
use crate::support::eventually;
use crate::support::port::kept_address;
use crate::support::require::{ETCD_3_4, ETCD_3_7, require};

fn timestamp(time: DateTime<Utc>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Nanos, true)
}

/// Returns the last time before the end of a gap.
fn just_before(end: Bound) -> String {
    timestamp(end.time - TimeDelta::nanoseconds(1))
}

/// Returns the value of a key at a point in time.
fn value_at(pair: &Pair, key: &str, at: &str) -> String {
    let reply = pair.server().get(&format!("/v1/keys{key}?at={at}"));
    assert_eq!(reply.status, 200, "{key} at {at}: {}", reply.body);
    serde_json::from_str::<Value>(&reply.body).unwrap()["value"].as_str().unwrap().to_owned()
}

/// Checks that a request of v1 fails with a status and a text.
fn assert_refused(pair: &Pair, path: &str, status: u16, text: &str) {
    let reply = pair.server().get(path);
    assert!(reply.status == status && reply.body.contains(text), "{path}: {reply:?}");
}

/// Checks that a stream of v1 has one event, which sets a key to 1, and then ends at a gap.
fn assert_ends_at_gap(lines: impl Iterator<Item = String>, key: &str) {
    let lines: Vec<_> = lines.collect();
    let [event, end] = &lines[..] else { panic!("{lines:?}") };
    assert!(event.contains(&format!(r#""key":"{key}","value":"1""#)), "{event}");
    assert!(end.contains("the mirror has a gap after index"), "{end}");
}

fn assert_no_linearizable_read(pair: &Pair) {
    let error = pair.copy().fail("kv/range", &json!({"key": bytes("/a")}));
    assert!(error.contains("the mirror may be behind etcd"), "{error}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn compaction_leaves_a_gap_that_no_read_or_watch_enters() {
    let mut pair = Pair::start();
    let etcd = pair.etcd();
    for key in ["/kept", "/twice", "/recreated", "/deleted"] {
        put(&etcd, key, "1");
    }
    let (keys_before, events_before) = (all_keys(&etcd, 0), events(&etcd, 2, 5));
    let (before, after) = pair.leave_gap(|etcd| {
        put(etcd, "/twice", "2");
        put(etcd, "/twice", "3");
        delete(etcd, "/recreated");
        put(etcd, "/recreated", "1");
        put(etcd, "/brief", "1");
        delete(etcd, "/brief");
        delete(etcd, "/deleted");
    });
    put(&etcd, "/later", "1");
    assert_follows(&pair, after + 1);
    let (copy, (from, to)) =
        (pair.copy(), assert_one_gap(pair.server(), "compacted", (before, after)));

    assert_eq!(all_keys(&copy, before), keys_before);
    assert_eq!(all_keys(&copy, after), all_keys(&etcd, after));
    for at in [from.index.to_string(), format!("rev:{before}")] {
        assert_eq!(value_at(&pair, "/twice", &at), "1");
    }
    for at in [to.index.to_string(), format!("rev:{after}"), timestamp(to.time)] {
        assert_eq!(value_at(&pair, "/twice", &at), "3");
    }
    let around =
        format!("gap of the mirror; the states around it are rev:{before} and rev:{after}");
    let indexes = (from.index + 1..to.index).map(|index| index.to_string());
    let revisions = (before + 1..after).map(|revision| format!("rev:{revision}"));
    for at in indexes.chain(revisions).chain([just_before(to)]) {
        assert_refused(&pair, &format!("/v1/keys/kept?at={at}"), 410, &around);
    }
    let error = copy.fail("kv/range", &json!({"key": bytes("/kept"), "revision": before + 1}));
    assert!(error.contains("required revision has been compacted"), "{error}");

    // These watches must end although no further change wakes them.
    assert_eq!(events_before_gap(watch(&copy, 2)), events_before);
    for first in [before + 1, after] {
        assert!(events_before_gap(watch(&copy, first)).is_empty());
    }
    let path = |key: &str, index: u64| format!("/v1/watch{key}?index={index}");
    let stream = pair.server().lines(&format!("{}&stream=true", path("/twice", 1)), &[]);
    assert_ends_at_gap(stream, "/twice");
    let continues = format!("it continues with {}", to.index + 1);
    assert_refused(&pair, &path("/twice", from.index + 1), 410, &continues);
    assert_eq!(pair.server().get(&path("/later", to.index + 1)).status, 200);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn backlog_is_caught_up_with_up_to_its_limit_and_is_a_gap_beyond() {
    let mut pair = Pair::start();
    let mut miss = |count: u32| {
        let before = pair.catch_up();
        pair.kill_mirror();
        for round in 0..count {
            put(&pair.etcd(), "/a", &round.to_string());
        }
        pair.start_mirror(&["--mirror-backlog", "5"]);
        (before, pair.catch_up())
    };
    miss(5);
    let (before, after) = miss(6);
    assert_one_gap(pair.server(), "backlog", (before, after));
    assert_eq!(events_before_gap(watch(&pair.copy(), 2)), events(&pair.etcd(), 2, before));
    assert_refused(&pair, &format!("/v1/keys/a?at=rev:{}", before + 1), 410, "in a gap");
    put(&pair.etcd(), "/a", "later");
    assert_follows(&pair, after + 1);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn running_watch_that_falls_behind_is_dropped() {
    let mut pair = Pair::start();
    pair.start_mirror(&["--mirror-backlog", "5"]);
    let etcd = pair.etcd();
    // A pause makes a gap only if the revision of etcd arrives before the changes are recorded.
    eventually("the mirror has dropped its watch", || {
        pair.catch_up();
        pair.server().signal("-STOP");
        (0..10).for_each(|_| fill(&etcd, "/many", 50, 8 << 10));
        pair.server().signal("-CONT");
        pair.catch_up();
        !listings(pair.server()).is_empty()
    });
    let gap = listings(pair.server()).remove(0);
    assert!(gap.cause == "backlog" && gap.to.unwrap().revision > gap.from.revision + 5, "{gap:?}");
    assert_follows(&pair, put(&etcd, "/a", "later"));
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn reserved_key_stops_the_mirror_until_it_is_deleted_and_open_watches_end() {
    let mut pair = Pair::start();
    let etcd = pair.etcd();
    let (of_v3, of_v1) =
        (watch(&pair.copy(), 2), pair.server().lines("/v1/watch/a?stream=true", &[]));
    let before = put(&etcd, "/a", "1");
    put(&etcd, "/_etcd/x", "1");
    put(&etcd, "/a", "2");
    pair.logged("cannot record /_etcd/x: keys below /_etcd are reserved");
    assert_eq!(all_keys(&pair.copy(), 0), all_keys(&etcd, before));

    let after = delete(&etcd, "/_etcd/x");
    assert_follows(&pair, after + 1);
    assert_one_gap(pair.server(), "unsupported", (before, after));
    assert_eq!(events_before_gap(of_v3), events(&etcd, before, before));
    assert_ends_at_gap(of_v1, "/a");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn data_limit_stops_the_mirror_until_it_is_raised() {
    let folder = require(&ETCD_3_4);
    let mut pair = Pair::without_mirror(folder);
    pair.start_mirror(&["--data-limit", "1MiB"]);
    pair.catch_up();
    for key in 0..8 {
        put(&pair.etcd(), &format!("/large/{key}"), &"v".repeat(200_000));
    }
    pair.logged("does not follow: cannot write the log: the data limit is reached");
    eventually("the pause is a gap", || gaps(pair.server()).iter().any(|gap| gap.to.is_none()));
    let last = json!({"key": bytes("/large/7"), "serializable": true});
    assert!(pair.copy().succeed("kv/range", &last)["kvs"].is_null());
    pair.start_mirror(&[]);
    assert_follows(&pair, 2);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn listing_continues_after_a_kill_and_its_partial_state_is_never_read() {
    let mut pair = Pair::start();
    let etcd = pair.etcd();
    put(&etcd, "/A/deleted", "1");
    let before = put(&etcd, "/z", "1");
    let keys_before = all_keys(&etcd, pair.catch_up());
    pair.kill_mirror();
    delete(&etcd, "/A/deleted");
    // These fill a command. The reserved key, which sorts after them, then holds up the listing.
    for key in 0..10 {
        put(&etcd, &format!("/A/{key}"), &"v".repeat(64 << 10));
    }
    put(&etcd, "/_etcd/x", "1");
    compact(&etcd, put(&etcd, "/z", "2"));
    pair.start_mirror(&[]);
    pair.logged("cannot record /_etcd/x");
    assert!(listings(pair.server())[0].to.is_none());
    assert_refused(&pair, "/v1/keys/z", 503, "the mirror is copying the keys");
    let error = pair.copy().fail("kv/range", &json!({"key": bytes("/z"), "serializable": true}));
    assert!(error.contains("the mirror is copying the keys"), "{error}");
    assert_eq!(all_keys(&pair.copy(), before), keys_before);

    pair.kill_mirror();
    delete(&etcd, "/A/0");
    put(&etcd, "/A/1", "changed after its copy");
    let after = delete(&etcd, "/_etcd/x");
    pair.start_mirror(&[]);
    assert_follows(&pair, after + 1);
    assert_one_gap(pair.server(), "compacted", (before, after));
    assert_eq!(all_keys(&pair.copy(), before), keys_before);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn late_changes_have_revisions_but_no_times() {
    let mut pair = Pair::start();
    put(&pair.etcd(), "/a", "1");
    pair.catch_up();
    pair.kill_mirror();
    let missed = put(&pair.etcd(), "/a", "2");
    let last = put(&pair.etcd(), "/a", "3");
    // The absence itself is the input: changes are late after five seconds.
    thread::sleep(Duration::from_millis(5100));
    pair.start_mirror(&[]);
    assert_follows(&pair, 2);
    eventually("the gap ends", || gaps(pair.server()).iter().all(|gap| gap.to.is_some()));
    let gap = gaps(pair.server()).pop().unwrap();
    let end = gap.to.unwrap();
    assert!(gap.cause == "late" && gap.from.revision < missed && end.revision == last, "{gap:?}");
    assert_refused(&pair, &format!("/v1/keys/a?at={}", just_before(end)), 410, "arrived late");
    assert_eq!(value_at(&pair, "/a", &timestamp(end.time)), "3");
    assert_eq!(value_at(&pair, "/a", &format!("rev:{missed}")), "2");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn time_of_an_outage_is_unknown_until_etcd_turns_out_to_be_unchanged() {
    let mut pair = Pair::start();
    put(&pair.etcd(), "/a", "1");
    pair.catch_up();
    pair.source.kill();
    let is_in_gap = |pair: &Pair| gaps(pair.server()).iter().any(|gap| gap.to.is_none());
    eventually("a gap begins", || is_in_gap(&pair));
    let during = timestamp(Utc::now());
    assert_refused(&pair, &format!("/v1/keys/a?at={during}"), 410, "was last current");
    pair.source.start();
    eventually("the gap ends", || !is_in_gap(&pair));
    assert_eq!(value_at(&pair, "/a", &during), "1");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn mirror_without_its_flag_warns_and_knows_no_later_time() {
    let mut pair = Pair::start();
    put(&pair.etcd(), "/a", "1");
    pair.catch_up();
    pair.start_without_flag();
    pair.logged("without --mirror, it records nothing");
    assert!(pair.mirror_dir().join("is-mirror").exists());
    eventually("a gap begins", || gaps(pair.server()).iter().any(|gap| gap.to.is_none()));
    assert_refused(
        &pair,
        &format!("/v1/keys/a?at={}", timestamp(Utc::now())),
        410,
        "was last current",
    );
    put(&pair.etcd(), "/a", "2");
    pair.start_mirror(&[]);
    assert_follows(&pair, 2);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn large_listed_value_can_be_read_after_it_is_replaced() {
    let mut pair = Pair::start();
    // A restart puts the events into files, in which a large previous value is only a reference.
    let restart = |pair: &mut Pair| {
        pair.catch_up();
        pair.mirror.take().unwrap().stop("-TERM");
        pair.start_mirror(&[]);
    };
    let (etcd, large) = (pair.etcd(), "v".repeat(1000));
    put(&etcd, "/other", "1");
    restart(&mut pair);
    let (_, after) = pair.leave_gap(|etcd| {
        put(etcd, "/large", &large);
        put(etcd, "/other", "2");
    });
    put(&etcd, "/other", "3");
    restart(&mut pair);
    put(&etcd, "/large", "small");
    restart(&mut pair);
    assert_eq!(value_at(&pair, "/large", &format!("rev:{after}")), large);
    let log = pair.mirror.take().unwrap().stop("-TERM").1.join("\n");
    assert!(!log.contains("damaged"), "{log}");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn another_cluster_at_the_url_is_not_followed() {
    let mut pair = Pair::start();
    put(&pair.etcd(), "/a", "1");
    let keys = all_keys(&pair.etcd(), pair.catch_up());
    pair.kill_mirror();
    pair.source.kill();
    // The id of a cluster depends on the peer addresses.
    let dir = replace(&mut pair.source.dir, pair.dir.path().join("other"));
    let peer = replace(&mut pair.source.peer, kept_address());
    pair.source.start();
    put(&pair.etcd(), "/a", "1");
    put(&pair.etcd(), "/a", "of the other cluster");
    pair.start_mirror(&[]);
    pair.logged("another cluster needs another data directory");
    assert_no_linearizable_read(&pair);
    assert_eq!(all_keys(&pair.copy(), 0), keys);

    pair.source.kill();
    (pair.source.dir, pair.source.peer) = (dir, peer);
    pair.source.start();
    put(&pair.etcd(), "/a", "2");
    assert_follows(&pair, 2);
}

/// Lets the mirror record revisions 2 to 4, kills it, and restores etcd to revision 2 with one of its programs.
/// Returns the keys of revision 4.
fn lose_writes(pair: &mut Pair, tool: &str, flags: &[&str]) -> Value {
    let (etcd, snapshot) = (pair.etcd(), pair.dir.path().join("snapshot.db"));
    put(&etcd, "/a", "saved");
    etcd.save_snapshot(&snapshot);
    put(&etcd, "/a", "lost");
    put(&etcd, "/last", "1");
    let keys = all_keys(&etcd, pair.catch_up());
    pair.kill_mirror();

    pair.source.restore(tool, &snapshot, flags);
    keys
}

/// Checks that the mirror stops for good once etcd is restored, and has got other writes.
fn assert_diverges(write: impl FnOnce(&Caller), evidence: &str) {
    assert_diverges_at(|pair| pair.source.url.clone(), write, evidence);
}

/// Checks the same of a mirror that reaches the restored etcd at a URL.
fn assert_diverges_at(url: fn(&Pair) -> String, write: impl FnOnce(&Caller), evidence: &str) {
    let mut pair = Pair::start();
    let keys = lose_writes(&mut pair, "etcdctl", &[]);
    write(&pair.etcd());
    let url = url(&pair);
    let own = replace(&mut pair.source.url, url);
    pair.start_mirror(&[]);
    pair.source.url = own;
    let line = pair.logged("ERROR the mirror has stopped");
    assert!(line.contains(evidence), "{line}");
    let assert_stopped = |pair: &Pair| {
        let reason = pair.server().get("/v1/keys/_etcd/mirror/diverged").body;
        assert!(reason.contains(evidence), "{reason}");
        assert_no_linearizable_read(pair);
        assert_eq!(all_keys(&pair.copy(), 4), keys);
        assert_eq!(value_at(pair, "/a", "rev:2"), "saved");
        assert_eq!(value_at(pair, "/a", "rev:3"), "lost");
    };
    assert_stopped(&pair);
    write_other_keys(&pair.etcd());
    pair.start_mirror(&[]);
    assert_stopped(&pair);
}

fn write_other_keys(etcd: &Caller) {
    for key in 0..4 {
        put(etcd, &format!("/other/{key}"), "1");
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn etcd_at_a_lower_revision_stops_the_mirror() {
    assert_diverges(|_| {}, "etcd is at revision 2, but has been at 4");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn etcd_with_another_history_stops_the_mirror() {
    // A comparison could find it first, but needs a second connection.
    let one_connection = |pair: &Pair| relay(pair, ("never", 0), |_| true);
    let evidence = "at revision 4, etcd has another change of /other/1";
    assert_diverges_at(one_connection, write_other_keys, evidence);
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn etcd_with_another_history_that_is_compacted_stops_the_mirror() {
    let write = |etcd: &Caller| {
        write_other_keys(etcd);
        compact(etcd, put(etcd, "/a", "other"));
    };
    assert_diverges(write, "at revision 3, etcd has another change of /other/0");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn comparison_after_a_reconnection_finds_what_the_watch_cannot() {
    // The last revision is the same in both histories, and so are all versions.
    let write = |etcd: &Caller| {
        put(etcd, "/a", "other");
        put(etcd, "/last", "1");
    };
    assert_diverges(write, "at revision 4, /a has another value");
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn comparison_is_not_misled_by_changes_that_hide_the_difference() {
    let write = |etcd: &Caller| {
        for (key, value) in [("/a", "other"), ("/last", "1"), ("/new", "1"), ("/a", "hidden")] {
            put(etcd, key, value);
        }
    };
    assert_diverges(write, "at revision 4, /a has another value");
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn restore_with_a_higher_revision_is_a_gap() {
    let folder = require(&ETCD_3_7);
    let mut pair = Pair::without_mirror(folder);
    pair.start_mirror(&[]);
    pair.catch_up();
    let keys = lose_writes(&mut pair, "etcdutl", &["--bump-revision=1000", "--mark-compacted"]);
    pair.start_mirror(&[]);
    pair.logged("etcd seems to have been restored");
    assert_one_gap(pair.server(), "compacted", (4, 1002));
    assert_eq!(value_at(&pair, "/a", "rev:1002"), "saved");
    assert_eq!(all_keys(&pair.copy(), 4), keys);
    put(&pair.etcd(), "/a", "later");
    assert_follows(&pair, 1003);
}
