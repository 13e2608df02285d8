//! The same random requests to this program and to etcd 3.4. Only identities may differ.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::caller::{Caller, bytes, list, number, revision};
use crate::choices::Choices;
use crate::support::Server;
use crate::tools::Etcd;

/// The number of requests, unless the environment variable names another one.
const REQUESTS: u64 = 1500;
const REQUESTS_VARIABLE: &str = "ETCD_DIFFERENTIAL_REQUESTS";

/// Removes identities from an answer.
fn masked(mut answer: Value) -> Value {
    if let Some(header) = answer.get_mut("header").and_then(Value::as_object_mut) {
        for identity in ["cluster_id", "member_id", "raft_term"] {
            header.remove(identity);
        }
    }
    for unordered in ["leases", "perm"] {
        if let Some(list) = answer.get_mut(unordered).and_then(Value::as_array_mut) {
            list.sort_by_key(Value::to_string);
        }
    }
    answer
}

/// Runs a test with a client of etcd and one of this program, and the number of requests.
fn with_both(test: impl FnOnce([Caller; 2], Choices, u64)) {
    let dir = TempDir::new().unwrap();
    let Some(etcd) = Etcd::start(&dir.path().join("theirs")) else { return };
    let server = Server::start(&dir.path().join("ours"));
    let count = std::env::var(REQUESTS_VARIABLE).map_or(REQUESTS, |count| count.parse().unwrap());
    test(
        [&etcd.url, &server.url].map(|url| Caller::of(url)),
        Choices(0x9e37_79b9_7f4a_7c15),
        count,
    );
}

/// Sends a request to both, and returns their common answer.
fn compare(both: &[Caller; 2], method: &str, request: &Value) -> Value {
    let [theirs, ours] = both.each_ref().map(|caller| {
        let (status, answer) = caller.call(method, request);
        // Failed preconditions have the HTTP status of etcd 3.6, which is another one.
        (if answer["code"] == 9 { 0 } else { status }, masked(answer))
    });
    assert_eq!(ours, theirs, "{method} {request}");
    ours.1
}

/// Compares the events of a random watch from a revision on. A last write marks their end.
fn compare_watch(both: &[Caller; 2], choices: &mut Choices, first: u64) {
    let mut watch = choices.keys();
    watch["start_revision"] = json!(first);
    watch["prev_kv"] = json!(choices.one_in(2));
    watch["filters"] = json!(choices.of(&[&[][..], &[], &["NODELETE"]]));
    let last = revision(&compare(both, "kv/put", &json!({"key": watch["key"]})));
    let [theirs, ours] = both.each_ref().map(|caller| {
        let answers = caller.stream("watch", &json!({"create_request": watch}));
        let mut events = Vec::new();
        for event in answers.flat_map(|answer| list(&answer["events"]).to_vec()) {
            let is_last = number(&event["kv"]["mod_revision"]) == last;
            events.push(event);
            if is_last {
                return events;
            }
        }
        panic!("{watch} ends after {events:?}");
    });
    assert_eq!(ours, theirs, "{watch}");
}

#[test]
fn keys_leases_and_watches_are_those_of_etcd() {
    with_both(|both, mut choices, count| {
        let (mut current, mut compacted) = (1, 0);
        for _ in 0..count {
            let (method, request) = choices.request(current);
            current = revision(&compare(&both, method, &request)).max(current);
            if method == "kv/compaction" {
                compacted = request["revision"].as_u64().unwrap().max(compacted);
            } else if choices.one_in(50) {
                compare_watch(&both, &mut choices, compacted + 1);
            }
        }
    });
}

/// A client may cancel a watch twice, or after it has ended. That must not end a later one.
#[test]
fn watches_of_a_stream_get_the_ids_that_etcd_gives() {
    with_both(|both, _, _| {
        let create = |id: i64| json!({"create_request": {"key": bytes("/a"), "watch_id": id}});
        let cancel = |id: i64| json!({"cancel_request": {"watch_id": id}});
        let requests = [create(0), create(2), cancel(0), create(0), cancel(0), create(0)];
        let requests = requests.map(|request| request.to_string()).join("\n");
        let [theirs, ours] = both.map(|caller| {
            caller.stream("watch", &requests).take(5).map(masked).collect::<Vec<_>>()
        });
        assert_eq!(ours, theirs);
        assert_eq!(number(&ours[4]["watch_id"]), 3);
    });
}

#[test]
fn users_roles_and_rights_are_those_of_etcd() {
    with_both(|both, mut choices, count| {
        let [[their_root, their_alice], [root, alice]] = both.map(|caller| caller.enable_auth());
        let (root, alice) = ([their_root, root], [their_alice, alice]);
        let mut permitted = 0;
        for _ in 0..count {
            let (method, request) = choices.account_request();
            if method == "auth/role/grant" {
                // etcd does not always replace the earlier right on a range, but keeps both.
                let mut earlier = request["perm"].clone();
                earlier["role"] = request["name"].clone();
                compare(&root, "auth/role/revoke", &earlier);
            }
            compare(if choices.one_in(5) { &alice } else { &root }, method, &request);
            let method = choices.of(&["kv/range", "kv/put", "kv/deleterange"]);
            let mut request = choices.keys();
            request["prev_kv"] = json!(choices.one_in(2));
            // etcd 3.4 checks the right to an open range as if the range were empty.
            if request["range_end"] != bytes("\0") {
                permitted += u64::from(compare(&alice, method, &request).get("error").is_none());
            }
        }
        assert!((count / 10..count * 9 / 10).contains(&permitted), "{permitted} of {count}");
    });
}
