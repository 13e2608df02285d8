//! Several watches on one stream: what clients rely on to lose no event, and to get none twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, number, revision};
use crate::support::{Server, StopOnDrop};

/// Starts a machine with keys below `/big` whose values have a million bytes each.
fn with_large_keys(count: usize) -> (TempDir, Server, Caller) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let value = "x".repeat(1_000_000);
    for number in 0..count {
        let response = server.post(&format!("/v1/keys/big/{number:02}"), &[("value", &value)]);
        assert_eq!(response.status, 200);
    }
    let caller = Caller::of(&server.url);
    (dir, server, caller)
}

/// Returns the request for a watch of a range, with further fields.
fn create(start: &str, end: &str, mut fields: Value) -> Value {
    (fields["key"], fields["range_end"]) = (json!(bytes(start)), json!(bytes(end)));
    json!({"create_request": fields})
}

fn stream(caller: &Caller, requests: &[Value]) -> impl Iterator<Item = Value> + use<> {
    caller.stream("watch", &requests.iter().map(Value::to_string).collect::<String>())
}

/// After a broken connection, a client continues after the last revision that it was sent.
#[test]
#[ignore = "slow_clients"]
fn progress_is_never_behind_an_event_that_was_sent() {
    let (_dir, _server, caller) = with_large_keys(16);
    let requests = [
        create("/live", "/livf", json!({})),
        // It is still catching up when the first one gets an event.
        create("/big", "/bih", json!({"start_revision": 2})),
        json!({"progress_request": {}}),
        create("/other", "/othes", json!({})),
    ];
    let (mut sent, mut notified) = (BTreeMap::new(), BTreeSet::new());
    for response in stream(&caller, &requests) {
        let is_for_all = response["watch_id"] == "-1";
        let ids = if is_for_all { vec![0, 1, 2] } else { vec![number(&response["watch_id"])] };
        if response["created"] == true {
            if ids == [2] {
                caller.put("/live", "1");
            }
            continue;
        }
        for id in ids {
            let before = sent.insert(id, revision(&response));
            assert!(before <= Some(revision(&response)), "{response} after revision {before:?}");
            if list(&response["events"]).is_empty() {
                assert!(revision(&response) >= 17, "{response}");
                notified.insert(id);
            }
        }
        if notified.len() == 3 {
            return;
        }
    }
    panic!("only the watches {notified:?} have progress");
}

/// A result of a watch may be older than the request that it seems to confirm.
#[test]
fn progress_is_never_ahead_of_an_event() {
    let (_dir, _server, caller) = with_large_keys(0);
    let mut requests = vec![create("/a", "/b", json!({"start_revision": 2}))];
    requests.resize(3000, json!({"progress_request": {}}));
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                caller.put("/a", "1");
            }
        });
        let mut last = 1;
        let responses = stream(&caller, &requests).filter(|response| response["created"] != true);
        for response in responses {
            for event in list(&response["events"]) {
                last += 1;
                assert_eq!(number(&event["kv"]["mod_revision"]), last);
            }
            // Each revision has an event.
            assert_eq!(revision(&response), last, "{response}");
            if last > 200 {
                return;
            }
        }
        panic!("the stream ends at revision {last}");
    });
}

/// An event is encoded once for the watches that it wakes, although they want different parts of it.
#[test]
fn each_watch_gets_its_own_form_of_a_change() {
    let (_dir, _server, caller) = with_large_keys(0);
    caller.put("/a", "old");
    let forms = [("/c", false), ("/c", false), ("/c", true), ("/b", true), ("/b", false)];
    let watches = forms.map(|(end, prev_kv)| create("/a", end, json!({"prev_kv": prev_kv})));
    let mut responses = stream(&caller, &watches);
    assert!(responses.by_ref().take(forms.len()).all(|response| response["created"] == true));
    let puts = ["/a", "/b"].map(|key| json!({"request_put": {"key": bytes(key)}}));
    caller.succeed("kv/txn", &json!({"success": puts}));
    let form = |response: Value| {
        let events = list(&response["events"]);
        (number(&response["watch_id"]), (events.len(), events[0]["prev_kv"].is_object()))
    };
    let found: BTreeMap<_, _> = responses.take(forms.len()).map(form).collect();
    let expected = [(2, false), (2, false), (2, true), (1, true), (1, false)];
    assert_eq!(found.into_values().collect::<Vec<_>>(), expected);
}

/// Small responses wait for each other, and large ones take another way to the connection.
#[test]
fn large_fragment_does_not_overtake_a_small_one() {
    let (_dir, _server, caller) = with_large_keys(1);
    let mut responses = stream(&caller, &[create("/a", "/c", json!({"fragment": true}))]);
    assert_eq!(responses.next().unwrap()["created"], true);
    // With the previous value, the second change exceeds a fragment.
    let puts = [("/a", 1), ("/big/00", 600_000)].map(|(key, length)| {
        json!({"request_put": {"key": bytes(key), "value": bytes(&"y".repeat(length))}})
    });
    caller.succeed("kv/txn", &json!({"success": puts}));
    let first_key = |response: Value| response["events"][0]["kv"]["key"].clone();
    let keys: Vec<_> = responses.take(2).map(first_key).collect();
    assert_eq!(keys, [bytes("/a"), bytes("/big/00")]);
}

/// A client joins fragments without regard to their watch, until one says that it is the last.
#[test]
#[ignore = "slow_clients"]
fn fragments_of_a_large_revision_follow_each_other() {
    const KEYS: usize = 70;
    let (_dir, _server, caller) = with_large_keys(KEYS);
    // The previous values make the revision large. A watch that does not ask for them may not read them.
    let requests = [
        create("/a", "/bih", json!({"prev_kv": true})),
        create("/a", "/bih", json!({"prev_kv": true})),
        create("/a", "/bih", json!({"prev_kv": true, "filters": ["NODELETE"]})),
        create("/big/00", "/big/03", json!({"fragment": true, "prev_kv": true})),
    ];
    let mut responses = stream(&caller, &requests);
    assert!(responses.by_ref().take(requests.len()).all(|response| response["created"] == true));
    let put = json!({"request_put": {"key": bytes("/a")}});
    let delete =
        json!({"request_delete_range": {"key": bytes("/big"), "range_end": bytes("/bih")}});
    caller.succeed("kv/txn", &json!({"success": [put, delete]}));
    let mut fragments: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for _ in &requests {
        let mut watch = None;
        for response in responses.by_ref() {
            let id = number(&response["watch_id"]);
            assert_eq!(*watch.get_or_insert(id), id, "after {fragments:?}");
            fragments.entry(id).or_default().push(list(&response["events"]).len());
            if response["fragment"] != true {
                break;
            }
        }
    }
    for id in [0, 1] {
        assert!(fragments[&id].len() > 1, "{fragments:?}");
        assert_eq!(fragments[&id].iter().sum::<usize>(), 1 + KEYS);
    }
    assert_eq!(fragments[&2], [1, 0]);
    assert_eq!(fragments[&3], [1, 1, 1]);
}

/// Kubernetes takes a missing previous value for the sign that it has to list its objects again.
#[test]
fn watch_from_the_compacted_revision_has_no_value_from_before_it() {
    let (_dir, _server, caller) = with_large_keys(0);
    let [_, second, _] = ["1", "2", "3"].map(|value| revision(&caller.put("a", value)));
    caller.succeed("kv/compaction", &json!({"revision": second}));
    let watch = create("a", "", json!({"start_revision": second, "prev_kv": true}));
    let events = stream(&caller, &[watch]).flat_map(|response| list(&response["events"]).to_vec());
    let previous: Vec<_> = events.take(2).map(|event| event["prev_kv"]["value"].clone()).collect();
    assert_eq!(previous, [Value::Null, json!(bytes("2"))]);
}

#[test]
fn watch_from_a_negative_revision_is_cancelled_as_compacted() {
    let (_dir, _server, caller) = with_large_keys(0);
    let watch = create("a", "", json!({"start_revision": -1}));
    let response = stream(&caller, &[watch]).next().unwrap();
    let reason = "etcdserver: mvcc: required revision has been compacted";
    assert_eq!((&response["canceled"], &response["cancel_reason"]), (&json!(true), &json!(reason)));
}
