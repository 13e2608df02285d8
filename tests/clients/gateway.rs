//! The JSON gateway: one truth for the clients of etcd and of the v1 API.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, text};
use crate::support::{Server, WAIT_TIMEOUT, eventually};

fn succeed(server: &Server, method: &str, request: &Value) -> Value {
    Caller::of(&server.url).succeed(method, request)
}

fn put(server: &Server, key: &str, value: &str) -> Value {
    Caller::of(&server.url).put(key, value)
}

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    (dir, server)
}

#[test]
fn both_apis_see_the_same_keys_and_their_past() {
    let (_dir, server) = fresh();
    put(&server, "/app/port", "80");
    let found = server.get("/v1/keys/app/port");
    assert!(found.body.contains(r#""value":"80""#), "{}", found.body);
    let index = found.header("x-etcd-index");
    server.post("/v1/keys/app/port", &[("value", "81")]);
    let (key, revision) = (bytes("/app/port"), 2);
    let now = succeed(&server, "kv/range", &json!({"key": key}));
    assert_eq!(
        (text(&now["kvs"][0]["value"]), &now["kvs"][0]["version"]),
        ("81".into(), &json!("2"))
    );
    let past = succeed(&server, "kv/range", &json!({"key": key, "revision": revision}));
    assert_eq!(text(&past["kvs"][0]["value"]), "80");
    let history = server.get("/v1/history/app/port");
    assert_eq!(history.body.matches(r#""key":"/app/port""#).count(), 2, "{}", history.body);
    // A transaction is one command, which the v1 API shows as its events.
    let steps = json!([
        {"request_put": {"key": bytes("/app/a"), "value": bytes("1")}},
        {"request_delete_range": {"key": key, "prev_kv": true}},
        {"request_range": {"key": bytes("/app/"), "range_end": bytes("/app0")}},
    ]);
    let compare = json!([{"key": key, "target": "VALUE", "value": bytes("81")}]);
    let done = succeed(&server, "kv/txn", &json!({"compare": compare, "success": steps}));
    assert_eq!(done["succeeded"], true);
    assert_eq!(text(&done["responses"][1]["response_delete_range"]["prev_kvs"][0]["value"]), "81");
    assert_eq!(done["responses"][2]["response_range"]["count"], "1");
    assert_eq!(server.get("/v1/keys/app/port").status, 404);
    // The past of both is readable after a restart, too.
    let url = server.url.clone();
    assert_eq!(Caller::of(&url).call("kv/compaction", &json!({"revision": 3})).0, 200);
    let (status, gone) =
        Caller::of(&url).call("kv/range", &json!({"key": key, "revision": revision}));
    assert_eq!((status, gone["code"].as_u64()), (400, Some(11)), "{gone}");
    assert!(gone["error"].as_str().unwrap().contains("compacted"), "{gone}");
    let then = server.get(&format!("/v1/keys/app/port?at={index}"));
    assert!(then.body.contains(r#""value":"80""#), "{}", then.body);
}

/// The watch is answered with lines, one for each group of revisions.
fn watch(server: &Server, request: &Value) -> impl Iterator<Item = Value> + use<> {
    Caller::of(&server.url).stream("watch", request)
}

/// Reads changes until this many have come, as kind, key and revision.
fn changes(
    responses: &mut impl Iterator<Item = Value>,
    count: usize,
) -> Vec<(String, String, String)> {
    let mut changes = Vec::new();
    while changes.len() < count {
        let response = responses.next().unwrap();
        for event in response["events"].as_array().into_iter().flatten() {
            let kind = event["type"].as_str().unwrap_or("PUT").to_owned();
            let revision = event["kv"]["mod_revision"].as_str().unwrap().to_owned();
            changes.push((kind, text(&event["kv"]["key"]), revision));
        }
    }
    changes
}

fn change(kind: &str, key: &str, revision: u64) -> (String, String, String) {
    (kind.to_owned(), key.to_owned(), revision.to_string())
}

#[test]
fn watch_begins_in_the_past_and_continues_over_a_restart() {
    let (dir, server) = fresh();
    put(&server, "/a", "1");
    put(&server, "foo", "2");
    server.post("/v1/keys/b", &[("value", "3"), ("ttl", "1")]);
    let all = json!({"create_request": {"key": "AA==", "range_end": "AA==", "start_revision": 2}});
    let mut responses = watch(&server, &all);
    assert_eq!(responses.next().unwrap()["created"], true);
    let expected = [
        change("PUT", "/a", 2),
        change("PUT", "foo", 3),
        change("PUT", "/b", 4),
        change("DELETE", "/b", 5),
    ];
    assert_eq!(changes(&mut responses, 4), expected, "an expired key is a deleted one");
    drop(responses);
    server.stop("-TERM");
    let server = Server::start(dir.path());
    put(&server, "/c", "4");
    let mut responses = watch(&server, &all);
    assert_eq!(responses.next().unwrap()["created"], true);
    assert_eq!(changes(&mut responses, 5), [&expected[..], &[change("PUT", "/c", 6)]].concat());
    // The next one is live.
    put(&server, "/d", "5");
    assert_eq!(changes(&mut responses, 1), [change("PUT", "/d", 7)]);
}

#[test]
#[ignore = "slow_clients"]
fn keys_end_with_their_lease() {
    let (_dir, server) = fresh();
    let granted = succeed(&server, "lease/grant", &json!({"ID": 7, "TTL": 5}));
    assert_eq!((&granted["ID"], &granted["TTL"]), (&json!("7"), &json!("5")));
    for key in ["/one", "two"] {
        succeed(&server, "kv/put", &json!({"key": bytes(key), "value": "", "lease": 7}));
    }
    let left = succeed(&server, "lease/timetolive", &json!({"ID": 7, "keys": true}));
    assert_eq!(left["keys"], json!([bytes("/one"), bytes("two")]));
    // Kept alive for twice its lifetime.
    for _ in 0..8 {
        let kept = succeed(&server, "lease/keepalive", &json!({"ID": 7}));
        assert_eq!(kept["result"]["TTL"], "5");
        std::thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(server.get("/v1/keys/one").status, 200);
    let all = json!({"create_request": {"key": "AA==", "range_end": "AA==", "prev_kv": true}});
    let mut responses = watch(&server, &all);
    assert_eq!(responses.next().unwrap()["created"], true);
    assert_eq!(
        changes(&mut responses, 2),
        [change("DELETE", "/one", 4), change("DELETE", "two", 4)]
    );
    assert_eq!(server.get("/v1/keys/one").status, 404);
    let gone = succeed(&server, "lease/keepalive", &json!({"ID": 7}));
    assert_eq!(gone["result"].get("TTL"), None, "0 stands for a lease that has ended");
}

/// While a machine stands still, no client can extend a lease. So none ends because of that.
#[test]
#[ignore = "slow_clients"]
fn lease_outlives_pauses_and_restarts() {
    let (dir, server) = fresh();
    succeed(&server, "lease/grant", &json!({"ID": 7, "TTL": 10}));
    succeed(&server, "kv/put", &json!({"key": bytes("/a"), "value": "", "lease": 7}));
    let longer_than_the_lease = Duration::from_secs(12);
    server.signal("-STOP");
    std::thread::sleep(longer_than_the_lease);
    server.signal("-CONT");
    assert_eq!(server.get("/v1/keys/a").status, 200);
    server.kill();
    std::thread::sleep(longer_than_the_lease);
    let server = Server::start(dir.path());
    assert_eq!(server.get("/v1/keys/a").status, 200);
    let left = succeed(&server, "lease/timetolive", &json!({"ID": 7}));
    assert!(left["TTL"].as_str().is_some_and(|left| left.parse::<i64>().unwrap() > 0), "{left}");
    eventually("the end of the lease", || server.get("/v1/keys/a").status == 404);
}

#[test]
fn invalid_requests_get_the_reason() {
    let (_dir, server) = fresh();
    let refused = |method: &str, request: Value| {
        let (status, response) = Caller::of(&server.url).call(method, &request);
        let text = response["error"].as_str().unwrap_or_default().to_owned();
        assert_eq!(response["message"], text, "{response}");
        (status, text)
    };
    for (method, request, status, expected) in [
        ("kv/put", json!({"value": "eA=="}), 400, "etcdserver: key is not provided"),
        ("kv/put", json!({"key": "?"}), 400, "not Base64"),
        ("kv/put", json!({"key": "eA==", "lease": 9}), 404, "requested lease not found"),
        ("kv/put", json!({"key": "L19ldGNkL2E="}), 403, "permission denied"),
        ("kv/range", json!({"key": "eA==", "revision": 9}), 400, "future revision"),
        ("kv/txn", json!({"success": [{"request_put": {"key": "x!"}}]}), 400, "request_put"),
        ("kv/txn", json!({"compare": [{"key": "eA==", "target": "NO"}]}), 400, "CompareTarget"),
        ("kv/txn", json!({"compare": [{"key": "eA==", "mod_revision": "a"}]}), 400, "mod_revision"),
        ("watch", json!({"create_request": {"key": 3}}), 400, "create_request"),
    ] {
        let (found, text) = refused(method, request.clone());
        assert!(found == status && text.contains(expected), "{method} {request}: {found} {text}");
    }
    // Names of fields may be in either form, and `null` stands for no value.
    let request = json!({"key": "eA==", "countOnly": true, "rangeEnd": null, "limit": null});
    assert_eq!(succeed(&server, "kv/range", &request).get("count"), None);
    for (body, status) in [
        ("\u{feff}{\"key\": \"eA==\"}\r\n".into(), 200),
        ("{\"key\": \"eA==\"}".encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(), 400),
    ] {
        let agent = server.agent(WAIT_TIMEOUT);
        let response = agent.post(format!("{}/v3/kv/range", server.url)).send(&body[..]).unwrap();
        assert_eq!(response.status(), status, "{body:?}");
    }
    assert_eq!(server.get("/v3/kv/range").status, 405);
    assert_eq!(server.get("/v3/none").status, 404);
}
