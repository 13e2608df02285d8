//! The same random requests to this program and to etcd 3.7. Only identities may differ.

use std::collections::BTreeSet;

use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::TokioExecutor;
use prost::Message as _;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, number, revision};
use crate::clients::choices::Choices;
use crate::clients::grpc::{field, number_field};
use crate::clients::http2::{WATCH, connect_with, framed};
use crate::clients::take_over::restore;
use crate::support::Server;
use crate::support::etcd3::Etcd;

/// The number of requests, unless the environment variable names another one.
const REQUESTS: u64 = 1500;
const REQUESTS_VARIABLE: &str = "ETCD_DIFFERENTIAL_REQUESTS";

/// The code of a read at a revision that is compacted, or in the future.
const OUT_OF_RANGE: u64 = 11;

/// Removes identities from a response, and the copy of an error's message that clients of etcd 3.4
/// read.
fn masked(mut response: Value) -> Value {
    response.as_object_mut().and_then(|response| response.remove("error"));
    if let Some(header) = response.get_mut("header").and_then(Value::as_object_mut) {
        for identity in ["cluster_id", "member_id", "raft_term"] {
            header.remove(identity);
        }
    }
    for unordered in ["leases", "perm"] {
        if let Some(list) = response.get_mut(unordered).and_then(Value::as_array_mut) {
            list.sort_by_key(Value::to_string);
        }
    }
    response
}

/// Removes the leases of keys, which etcd omits in most ranges with `keys_only`.
fn remove_leases(response: &mut Value) {
    match response {
        Value::Object(fields) => {
            fields.remove("lease");
            fields.values_mut().for_each(remove_leases);
        }
        Value::Array(elements) => elements.iter_mut().for_each(remove_leases),
        _ => {}
    }
}

/// Runs a test with a client of etcd and one of this program, and the number of requests.
fn with_both(test: impl FnOnce([Caller; 2], Choices, u64)) {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(&dir.path().join("theirs"));
    let server = Server::start(&dir.path().join("ours"));
    let count = std::env::var(REQUESTS_VARIABLE).map_or(REQUESTS, |count| count.parse().unwrap());
    assert!(count > 0, "{REQUESTS_VARIABLE} is 0");
    test(
        [&etcd.url, &server.url].map(|url| Caller::of(url)),
        Choices(0x9e37_79b9_7f4a_7c15),
        count,
    );
}

/// Sends a request to both, and returns their common response.
fn compare(both: &[Caller; 2], method: &str, request: &Value) -> Value {
    let [theirs, ours] = both.each_ref().map(|caller| {
        let (status, mut response) = caller.call(method, request);
        if request.to_string().contains("keys_only") {
            remove_leases(&mut response);
        }
        // Here, a call without credentials has the code `Unauthenticated`.
        if response["message"] == "etcdserver: user name is empty" {
            return (0, json!({"message": response["message"]}));
        }
        (status, masked(response))
    });
    // Of a write and a read that both fail, etcd names the first, and this program the write.
    let has_two_faults = method == "kv/txn"
        && theirs.1["code"] == OUT_OF_RANGE
        && ours.1["message"].as_str().is_some_and(|it| it.ends_with("not found"));
    if !has_two_faults {
        assert_eq!(ours, theirs, "{method} {request}");
    }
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
        let responses = caller.stream("watch", &json!({"create_request": watch}));
        let mut events = Vec::new();
        for event in responses.flat_map(|response| list(&response["events"]).to_vec()) {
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
#[ignore = "tools: builds etcd 3.7"]
fn keys_leases_and_watches_are_those_of_etcd() {
    with_both(|both, mut choices, count| {
        let (mut current, mut compacted, mut watches) = (1, 1, 0);
        for _ in 0..count {
            let (method, request) = choices.request(current);
            current = revision(&compare(&both, method, &request)).max(current);
            if method == "kv/compaction" {
                compacted = request["revision"].as_u64().unwrap_or(0).max(compacted);
            } else if choices.one_in(30) {
                compare_watch(&both, &mut choices, compacted);
                watches += 1;
            }
        }
        assert!(watches > 0, "no watch among {count} requests");
    });
}

/// etcd gets random requests. Then a machine is restored from its snapshot, and both get further ones.
#[test]
#[ignore = "tools: builds etcd 3.7"]
fn restored_snapshot_continues_as_etcd_does() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(&dir.path().join("theirs"));
    let (theirs, mut choices) = (Caller::of(&etcd.url), Choices(0x9e37_79b9_7f4a_7c15));
    let mut current = 1;
    // The first snapshot has no compaction.
    for round in 0..4 {
        let mut compacted = 1;
        for _ in 0..150 {
            let (method, request) = choices.request(current);
            if method != "kv/compaction" {
                current = revision(&theirs.call(method, &request).1).max(current);
            }
        }
        if round > 0 {
            compacted = revision(&theirs.put("/last", "1"));
            if round > 1 {
                compacted =
                    revision(&theirs.succeed(
                        "kv/deleterange",
                        &json!({"key": "AA==", "range_end": bytes("/m")}),
                    ));
            }
            theirs.succeed("kv/compaction", &json!({"revision": compacted, "physical": true}));
            // The last snapshot ends with its compaction.
            for _ in 0..if round < 3 { 20 } else { 0 } {
                theirs.call("kv/txn", &json!({"success": [{"request_put": choices.put()}]}));
                theirs.call("kv/deleterange", &choices.delete());
            }
        }
        let (file, ours) =
            (dir.path().join("snapshot.db"), dir.path().join(format!("ours{round}")));
        theirs.save_snapshot(&file);
        restore(&file, &ours, "").unwrap();
        let server = Server::start(&ours);
        let both = [theirs.clone(), Caller::of(&server.url)];
        current = revision(&compare(&both, "lease/leases", &json!({})));
        for at in compacted - 1..=current {
            compare(
                &both,
                "kv/range",
                &json!({"key": "AA==", "range_end": "AA==", "revision": at}),
            );
        }
        for _ in 0..5 {
            compare_watch(&both, &mut choices, compacted);
            let (method, request) = ("kv/put", choices.put());
            compare(&both, method, &request);
        }
    }
}

/// A client may cancel a watch twice, or after it has ended. That must not end a later one.
#[test]
#[ignore = "tools: builds etcd 3.7"]
fn watches_of_a_stream_get_the_ids_that_etcd_gives() {
    with_both(|both, _, _| {
        let create = |id| field(1, [field(1, "/a"), number_field(7, id)].concat());
        let cancel = |id| field(2, number_field(1, id));
        let requests = [create(0), create(2), cancel(0), create(0), cancel(0), create(0)];
        let [theirs, ours] = both.map(|caller| watch_responses(caller.url(), &requests, 5));
        assert_eq!(ours, theirs);
        assert_eq!(ours[4], WatchResponse { watch_id: 3, created: true, canceled: false });
    });
}

/// What a response of a watch says about its id.
#[derive(Clone, PartialEq, prost::Message)]
struct WatchResponse {
    #[prost(int64, tag = "2")]
    watch_id: i64,
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
}

/// Sends requests on one stream of gRPC, and returns its first responses. The gateway of etcd cannot do that: over
/// HTTP/1.1, it drops what it has not read of a body when it sends the first response.
fn watch_responses(url: &str, requests: &[Vec<u8>], count: usize) -> Vec<WatchResponse> {
    let body: Vec<u8> = requests.iter().flat_map(|request| framed(request)).collect();
    let request = Request::post(format!("{url}{WATCH}")).header("content-type", "application/grpc");
    let request = request.body(Full::from(body)).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let mut sender = connect_with(url, &Builder::new(TokioExecutor::new())).await;
        let mut body = sender.send_request(request).await.unwrap().into_body();
        let mut received = Vec::new();
        while decode_whole_frames(&received).len() < count {
            let frame = body.frame().await.unwrap().unwrap();
            received.extend(frame.into_data().unwrap());
        }
        decode_whole_frames(&received)
    })
}

fn decode_whole_frames(mut bytes: &[u8]) -> Vec<WatchResponse> {
    let mut responses = Vec::new();
    while let Some(([_, length @ ..], rest)) = bytes.split_first_chunk::<5>()
        && let Some((message, rest)) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        responses.push(WatchResponse::decode(message).unwrap());
        bytes = rest;
    }
    responses
}

#[test]
#[ignore = "tools: builds etcd 3.7"]
fn users_roles_and_permissions_are_those_of_etcd() {
    with_both(|both, mut choices, count| {
        let [[their_root, their_alice], [root, alice]] = both.map(|caller| caller.enable_auth());
        let (root, alice) = ([their_root, root], [their_alice, alice]);
        let mut permitted = 0;
        for _ in 0..count {
            let (method, request) = choices.account_request();
            if method == "auth/role/grant" {
                // etcd does not always replace the earlier permission on a range, but keeps both.
                let mut earlier = request["perm"].clone();
                earlier.as_object_mut().unwrap().remove("permType");
                earlier["role"] = request["name"].clone();
                compare(&root, "auth/role/revoke", &earlier);
            }
            compare(if choices.one_in(5) { &alice } else { &root }, method, &request);
            let method = choices.of(&["kv/range", "kv/put", "kv/deleterange"]);
            let mut request = choices.keys();
            request["prev_kv"] = json!(choices.one_in(2));
            if method == "kv/put" {
                // A put has no such field, and only etcd would ignore it.
                request.as_object_mut().unwrap().remove("range_end");
            }
            permitted += u64::from(compare(&alice, method, &request).get("message").is_none());
        }
        assert!((count / 10..count * 9 / 10).contains(&permitted), "{permitted} of {count}");
    });
}

#[test]
#[ignore = "tools: builds etcd 3.7"]
fn watch_from_a_negative_revision_is_cancelled_as_in_etcd() {
    with_both(|both, _, _| {
        let create = json!({"create_request": {"key": bytes("/a"), "start_revision": -1}});
        let [theirs, ours] = both.map(|caller| caller.stream("watch", &create).next().map(masked));
        assert_eq!(ours, theirs);
        assert_eq!(ours.unwrap()["canceled"], true);
    });
}

/// Returns whether a call is denied: for lack of credentials, or of a permission.
fn denial(caller: &Caller, method: &str, request: &Value) -> Option<&'static str> {
    let first = caller.first_line(method, request);
    ["user name is empty", "permission denied"].into_iter().find(|text| first.contains(text))
}

/// Returns calls of all methods. The lease 1 has the key `r/1`, the lease 2 has `w/1`, and 3 has none.
fn calls_of_every_method() -> Vec<(&'static str, Value)> {
    let mut calls = vec![("lease/grant", json!({"TTL": 600})), ("lease/leases", json!({}))];
    for (key, end) in [("r/1", ""), ("w/1", ""), ("x", ""), ("r/5", "r/2"), ("w/5", "w/2")] {
        let range = json!({"key": bytes(key), "range_end": bytes(end)});
        calls.push(("kv/range", range.clone()));
        calls.push(("kv/txn", json!({"failure": [{"request_range": range}]})));
        for prev_kv in [false, true] {
            let key = bytes(&key.replace('1', "0"));
            let write = json!({"key": key, "range_end": bytes(end), "prev_kv": prev_kv});
            calls.push(("kv/put", json!({"key": key, "prev_kv": prev_kv})));
            calls.push(("kv/deleterange", write.clone()));
            let nested = json!({"request_txn": {"failure": [{"request_delete_range": write}]}});
            calls.push(("kv/txn", json!({"success": [nested]})));
        }
    }
    for name in ["r", "w", "x"] {
        let (key, name) = (bytes(&format!("{name}/0")), json!({"name": bytes(name), "lease": 3}));
        calls.push(("kv/txn", json!({"compare": [{"key": key}]})));
        calls.push(("watch", json!({"create_request": {"key": key}})));
        calls.push(("election/leader", name));
        calls.push(("lock/unlock", json!({"key": key})));
        for method in ["election/proclaim", "election/resign"] {
            calls.push((method, json!({"leader": {"key": key, "rev": 2}})));
        }
    }
    for id in [1, 2, 3, 4] {
        let put = json!({"key": bytes("w/2"), "lease": id});
        calls.push(("kv/txn", json!({"failure": [{"request_put": put}]})));
        calls.push(("lease/keepalive", json!({"ID": id})));
        calls.extend(
            [false, true].map(|keys| ("lease/timetolive", json!({"ID": id, "keys": keys}))),
        );
    }
    calls.extend([1, 4].map(|id| ("lease/revoke", json!({"ID": id}))));
    calls.extend([-1, 2].map(|revision| ("kv/compaction", json!({"revision": revision}))));
    for action in ["GET", "ACTIVATE", "DEACTIVATE"] {
        calls.push(("maintenance/alarm", json!({"action": action})));
    }
    for name in ["alice", "root", "none", "not valid"] {
        let (user, role) = (json!({"name": name}), json!({"role": name}));
        let permission = json!({"name": name, "perm": {"key": bytes("x")}});
        calls.extend(["auth/user/get", "auth/user/delete"].map(|it| (it, user.clone())));
        calls.extend(["auth/role/get", "auth/role/delete"].map(|it| (it, role.clone())));
        let account = json!({"name": name, "password": "x"});
        calls.extend(["auth/user/add", "auth/user/changepw"].map(|it| (it, account.clone())));
        calls.push(("auth/user/grant", json!({"user": "alice", "role": name})));
        calls.push(("auth/user/revoke", json!({"name": "alice", "role": name})));
        calls.extend([("auth/role/add", user), ("auth/role/grant", permission)]);
        calls.push(("auth/role/revoke", json!({"role": name, "key": bytes("x")})));
    }
    let without_fields = "auth/enable auth/disable auth/status auth/user/list auth/role/list \
        cluster/member/list cluster/member/remove maintenance/defragment maintenance/hash \
        maintenance/hashkv maintenance/snapshot maintenance/transfer-leadership";
    calls.extend(without_fields.split(' ').map(|method| (method, json!({}))));
    calls
}

#[test]
#[ignore = "tools: builds etcd 3.7"]
fn every_method_is_denied_to_the_same_users_as_in_etcd() {
    with_both(|both, _, _| {
        let [theirs, ours] = both.map(|anonymous| {
            let [root, alice] = anonymous.enable_auth();
            for (id, key) in [(1, "r/1"), (2, "w/1"), (3, "")] {
                root.succeed("lease/grant", &json!({"ID": id, "TTL": 600}));
                root.call("kv/put", &json!({"key": bytes(key), "lease": id}));
            }
            root.succeed("auth/user/add", &json!({"name": "bob", "password": "secret"}));
            root.succeed("auth/role/add", &json!({"name": "alice"}));
            root.succeed("auth/user/grant", &json!({"user": "alice", "role": "alice"}));
            for (start, end, right) in [("r/", "r0", "READ"), ("w/", "w0", "WRITE")] {
                let perm = json!({"key": bytes(start), "range_end": bytes(end), "permType": right});
                root.succeed("auth/role/grant", &json!({"name": "alice", "perm": perm}));
            }
            let bob = anonymous.log_in("bob", "secret");
            [("no user", anonymous), ("no role", bob), ("alice", alice)]
        });
        let (mut differences, mut outcomes) = (Vec::new(), BTreeSet::new());
        for (method, request) in calls_of_every_method() {
            for ((user, theirs), (_, ours)) in theirs.iter().zip(&ours) {
                let [theirs, ours] = [theirs, ours].map(|it| denial(it, method, &request));
                outcomes.insert(theirs);
                if ours != theirs {
                    differences
                        .push(format!("{user}: {method} {request}: {ours:?}, not {theirs:?}"));
                }
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
        assert_eq!(outcomes.len(), 3);
    });
}
