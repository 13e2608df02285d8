//! Reads what a mirror has recorded: its gaps, and its events beside those of etcd.

use chrono::{DateTime, Utc};
use serde_json::{Value, json};

use super::pair::{Pair, all_keys};
use crate::clients::caller::{Caller, bytes, list, number, revision};
use crate::support::{Server, eventually};

/// A gap, as a key below `/_etcd/mirror/gaps` has it.
#[derive(Debug)]
pub(super) struct Gap {
    pub(super) cause: String,
    pub(super) from: Bound,
    /// `None` while it is open.
    pub(super) to: Option<Bound>,
}

/// A state next to a gap.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    pub(super) index: u64,
    pub(super) time: DateTime<Utc>,
    pub(super) revision: u64,
}

/// Returns all gaps, beginning with the first copy.
pub(super) fn gaps(mirror: &Server) -> Vec<Gap> {
    let keys: Value = serde_json::from_str(&mirror.get("/v1/keys/_etcd/mirror/gaps").body).unwrap();
    let parse = |key: &Value| {
        let words: Vec<_> = key["value"].as_str().unwrap().split(' ').collect();
        let bound = |at: usize| Bound {
            index: words[at].parse().unwrap(),
            time: words[at + 2].parse().unwrap(),
            revision: words[at + 3].parse().unwrap(),
        };
        Gap { cause: words[1].to_owned(), from: bound(3), to: (words.len() > 7).then(|| bound(7)) }
    };
    list(&keys).iter().map(parse).collect()
}

/// Returns the gaps after the first copy that lack changes. On a busy computer, any change may be late.
pub(super) fn listings(mirror: &Server) -> Vec<Gap> {
    gaps(mirror).into_iter().filter(|gap| gap.cause != "first" && gap.cause != "late").collect()
}

/// Checks that changes are missing only once, and returns the states around that gap.
pub(super) fn assert_one_gap(mirror: &Server, cause: &str, around: (u64, u64)) -> (Bound, Bound) {
    let found = listings(mirror);
    let [gap] = &found[..] else { panic!("{found:?}") };
    let (from, to) = (gap.from, gap.to.unwrap());
    assert_eq!((gap.cause.as_str(), (from.revision, to.revision)), (cause, around));
    (from, to)
}

/// Waits for a log line of the mirror, which may also precede the end of its start.
pub(super) fn logged(mirror: &mut Server, text: &str) -> String {
    let earlier = mirror.startup_log.iter().find(|line| line.contains(text)).cloned();
    earlier.unwrap_or_else(|| mirror.wait_for_log(text))
}

/// Returns the first linearizable read of a key that succeeds.
pub(super) fn read_current(caller: &Caller, key: &str) -> Value {
    let mut response = (0, Value::Null);
    eventually("a linearizable read succeeds", || {
        response = caller.call("kv/range", &json!({"key": bytes(key)}));
        response.0 == 200
    });
    response.1
}

/// Sets a key, and returns the revision.
pub(crate) fn put(etcd: &Caller, key: &str, value: &str) -> u64 {
    revision(&etcd.put(key, value))
}

/// Puts a multiple of 50 keys below a directory, with values of this length.
pub(crate) fn fill(etcd: &Caller, directory: &str, count: usize, length: usize) {
    let value = bytes(&"v".repeat(length));
    for first in (0..count).step_by(50) {
        let keys = (first..first + 50).map(|at| bytes(&format!("{directory}/{at:03}")));
        let puts = keys.map(|key| json!({"request_put": {"key": key, "value": value}}));
        etcd.succeed("kv/txn", &json!({"success": puts.collect::<Vec<_>>()}));
    }
}

pub(crate) fn compact(etcd: &Caller, revision: u64) {
    etcd.succeed("kv/compaction", &json!({"revision": revision, "physical": true}));
}

/// Runs a command against the mirror, checks its exit status, and returns all that it has printed.
#[track_caller]
pub(super) fn run(pair: &Pair, line: &str, code: i32) -> String {
    let output = pair.run(&line.split(' ').collect::<Vec<_>>());
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

/// Deletes a key, and returns the revision.
pub(super) fn delete(etcd: &Caller, key: &str) -> u64 {
    revision(&etcd.succeed("kv/deleterange", &json!({"key": bytes(key)})))
}

/// Returns the responses of a watch of all keys from a revision on.
pub(super) fn watch(caller: &Caller, first: u64) -> impl Iterator<Item = Value> + use<> {
    let all = bytes("\0");
    let request = json!({"key": all, "range_end": all, "start_revision": first});
    caller.stream("watch", &json!({"create_request": request}))
}

pub(super) fn revision_of(event: &Value) -> u64 {
    number(&event["kv"]["mod_revision"])
}

/// Returns the events from one revision to another. Each revision must arrive in one response.
pub(super) fn events(caller: &Caller, first: u64, last: u64) -> Vec<Value> {
    let (mut responses, mut events, mut reached) = (watch(caller, first), Vec::new(), first - 1);
    while reached < last {
        let response = responses.next().unwrap();
        assert_ne!(response["canceled"], true, "{response}");
        let arrived = list(&response["events"]);
        assert!(arrived.iter().all(|event| revision_of(event) > reached), "{response}");
        reached = arrived.last().map_or(reached, revision_of);
        events.extend(arrived.iter().filter(|event| revision_of(event) <= last).cloned());
    }
    events
}

/// Returns the events of a watch, which must end as compacted.
pub(super) fn events_before_gap(responses: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut events = Vec::new();
    for response in responses {
        events.extend_from_slice(list(&response["events"]));
        if response["canceled"] == true {
            assert_ne!(number(&response["compact_revision"]), 0, "{response}");
            return events;
        }
    }
    panic!("the watch was not cancelled after {events:?}");
}

/// Checks that a mirror gets the keys that etcd has now, and its events from a revision on.
pub(super) fn assert_equal(etcd: &Caller, copy: &Caller, first: u64) {
    let last = revision(&read_current(etcd, "a"));
    read_current(copy, "a");
    assert_eq!(all_keys(copy, last), all_keys(etcd, last));
    assert_eq!(events(copy, first, last), events(etcd, first, last));
}

/// Checks the same of a pair.
pub(super) fn assert_follows(pair: &Pair, first: u64) {
    assert_equal(&pair.etcd(), &pair.copy(), first);
}
