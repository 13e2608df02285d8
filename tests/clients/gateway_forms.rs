//! The forms of requests that the gateway of etcd takes, and those of its errors.

use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, text};
use crate::clients::link::slow_link;
use crate::support::etcd3::Etcd;
use crate::support::{Server, WAIT_TIMEOUT, agent, eventually};

/// Returns the status of a POST, and its last line.
fn post(url: &str, method: &str, headers: &[(&str, &str)], body: &str) -> (u16, Value) {
    let request = agent(5 * WAIT_TIMEOUT).post(format!("{url}/v3/{method}"));
    let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
    let mut response = request.send(body).unwrap();
    let body = response.body_mut().read_to_string().unwrap();
    let last = serde_json::from_str(body.lines().last().unwrap());
    (response.status().as_u16(), last.unwrap_or_else(|error| panic!("{body}: {error}")))
}

/// What etcd and this store both do.
fn has_the_forms_of_etcd(url: &str) {
    let caller = Caller::of(url);
    for ttl in ["100", "100.0", "1e2", r#""100""#, r#""100.0""#] {
        assert_eq!(post(url, "lease/grant", &[], &format!(r#"{{"TTL":{ttl}}}"#)).1["TTL"], "100");
    }
    assert_eq!(post(url, "lease/grant", &[], r#"{"TTL":100.5}"#).0, 400);
    caller.succeed("kv/put", &json!({"key": bytes("a"), "value": "-_8"}));
    assert_eq!(caller.succeed("kv/range", &json!({"key": bytes("a")}))["kvs"][0]["value"], "+/8=");

    // The version is compared with 0, not with the number in the field of another target.
    for (result, holds) in [("EQUAL", false), ("GREATER", true)] {
        let compare = json!({"key": bytes("a"), "target": "VERSION", "result": result, "lease": 1});
        let response = caller.succeed("kv/txn", &json!({"compare": [compare]}));
        assert_eq!(response["succeeded"] == true, holds, "{result}");
    }

    let lock = |lease| json!({"name": bytes("l"), "lease": lease});
    let campaign = |value| json!({"name": bytes("e"), "lease": 1, "value": bytes(value)});
    let key = |key| caller.succeed("kv/range", &json!({"key": bytes(key)}))["kvs"][0].clone();
    for id in [1, 2] {
        caller.succeed("lease/grant", &json!({"ID": id, "TTL": 600}));
    }
    for (value, version) in [("x", "1"), ("x", "1"), ("y", "2")] {
        caller.succeed("lock/lock", &lock(1));
        caller.succeed("election/campaign", &campaign(value));
        assert_eq!(key("l/1")["version"], "1");
        assert_eq!(
            (text(&key("e/1")["value"]), &key("e/1")["version"]),
            (value.into(), &json!(version))
        );
    }

    let waiter = lock(2).to_string();
    let (status, late) = post(url, "lock/lock", &[("Grpc-Timeout", "300m")], &waiter);
    assert_eq!((status, &late["code"]), (504, &json!(4)), "{late}");
    eventually("the waiter leaves", || key("l/2").is_null());
    assert_eq!(post(url, "lock/lock", &[("Grpc-Timeout", "soon")], &waiter).0, 400);
    assert_eq!(post(url, "kv/none", &[], "{}").1["code"], 5);

    caller.enable_auth();
    let session =
        caller.succeed("auth/authenticate", &json!({"name": "root", "password": "secret"}));
    let token = [("Grpc-Metadata-Token", session["token"].as_str().unwrap())];
    assert_eq!(post(url, "kv/range", &token, r#"{"key":"YQ=="}"#).1["count"], "1");
}

#[test]
fn gateway_has_the_forms_of_etcd() {
    let dir = TempDir::new().unwrap();
    has_the_forms_of_etcd(&Server::start(dir.path()).url);
}

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn etcd_has_these_forms() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(dir.path());
    has_the_forms_of_etcd(&etcd.url);
}

#[test]
fn all_errors_are_json() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let websocket = [("Connection", "Upgrade"), ("Upgrade", "websocket")];
    for (method, headers, status, code, message) in [
        ("GET", &[][..], 405, 12, "method not allowed"),
        ("GET", &websocket, 405, 12, "WebSocket is not supported"),
        ("POST", &[("Origin", "http://page.example")], 403, 7, "cross-site"),
    ] {
        let reply = server.ask(method, "/v3/watch", headers);
        let error: Value = serde_json::from_str(&reply.body).unwrap();
        assert_eq!((reply.status, &error["code"]), (status, &json!(code)), "{error}");
        assert!(error["message"].as_str().unwrap().starts_with(message), "{error}");
        assert_eq!(reply.header("content-type"), "application/json");
    }
    let (status, large) = post(&server.url, "kv/put", &[], &" ".repeat(3 << 20));
    assert_eq!((status, &large["message"]), (400, &json!("etcdserver: request is too large")));
    let watch = r#"{"create_request":{"key":"YQ=="}}"#;
    let (_, late) = post(&server.url, "watch", &[("Grpc-Timeout", "100m")], watch);
    assert_eq!(late["error"]["grpc_code"], 4, "{late}");
}

#[test]
#[ignore = "slow_clients"]
fn large_puts_share_a_slow_link() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let (url, value) = (slow_link(&server.url), bytes(&"x".repeat(300_000)));
    thread::scope(|scope| {
        for key in 0..40 {
            let put = json!({"key": bytes(&format!("/{key}")), "value": value}).to_string();
            let url = &url;
            scope.spawn(move || {
                let (status, response) = post(url, "kv/put", &[("Grpc-Timeout", "60S")], &put);
                assert_eq!(status, 200, "{response}");
            });
        }
    });
}
