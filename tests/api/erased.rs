//! What clients get around an erased value, both before and after it has left the files.

use std::fs;
use std::io::{BufRead as _, BufReader};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, etcd, eventually};

/// Writes keys from revision 2 on, and erases the earlier values of `/pw`. Runs a check while the files
/// still have them, and again afterwards.
fn around_pass(keys: &[&str], ring_size: &str, check: impl Fn(&Server)) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--ring-size", ring_size]);
    for key in keys {
        server.put(&format!("/v1/keys{key}"), &[("value", "x")]);
    }
    // A pass changes nothing before it has written this file.
    let obstacle = dir.path().join("checkpoints/erased.json");
    fs::create_dir_all(&obstacle).unwrap();
    assert_eq!(server.post("/v1/erase/pw", &[]).status, 200);
    check(&server);
    assert!(!has_erased(&server));
    fs::remove_dir(obstacle).unwrap();
    eventually("the files are clean", || has_erased(&server));
    check(&server);
}

pub(crate) fn has_erased(server: &Server) -> bool {
    let machines = server.get("/v1/machines?detail=true&verbose=true").body;
    serde_json::from_str::<Value>(&machines).unwrap()[0]["status"]["erasure"]["done"] != 0
}

fn v3(server: &Server, method: &str, request: &Value) -> impl Iterator<Item = Value> + use<> {
    let call = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/{method}", server.url));
    let body = call.send(request.to_string()).unwrap().into_body().into_reader();
    BufReader::new(body).lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap())
}

fn encoded(key: &str) -> String {
    BASE64_STANDARD.encode(key)
}

/// Watches all keys with their previous values. Describes each event, and the end of the watch.
fn watch(server: &Server, first: u64) -> impl Iterator<Item = String> {
    let create = json!({"key": encoded("/a"), "range_end": encoded("/z"),
                        "start_revision": first, "prev_kv": true});
    v3(server, "watch", &json!({"create_request": create})).flat_map(|line| {
        let events = line["result"]["events"].as_array().into_iter().flatten().map(|event| {
            let previous = if event["prev_kv"].is_null() { "" } else { " with prev_kv" };
            format!("{}{previous}", event["kv"]["mod_revision"].as_str().unwrap())
        });
        let end = line["result"]["compact_revision"].as_str();
        events.chain(end.map(|next| format!("continue at {next}"))).collect::<Vec<_>>()
    })
}

#[test]
fn watch_skips_only_the_revisions_with_erased_values() {
    for ring_size in ["1", "100"] {
        around_pass(&["/a", "/pw", "/pw", "/b", "/pw", "/c", "/d"], ring_size, |server| {
            assert_eq!(watch(server, 3).next().unwrap(), "continue at 5");
            assert_eq!(watch(server, 2).take(2).collect::<Vec<_>>(), ["2", "continue at 5"]);
        });
    }
}

#[test]
fn watch_omits_an_erased_previous_value() {
    for ring_size in ["1", "100"] {
        around_pass(&["/a", "/pw", "/pw", "/a"], ring_size, |server| {
            let mut events = watch(server, 4);
            assert_eq!(events.next().unwrap(), "4");
            assert_eq!(events.next().unwrap(), "5 with prev_kv");
        });
    }
}

#[test]
fn transaction_that_reads_an_erased_value_writes_nothing() {
    around_pass(&["/pw", "/pw", "/a"], "100", |server| {
        let txn = |request| v3(server, "kv/txn", &request).next().unwrap();
        let put = |key| json!({"request_put": {"key": encoded(key)}});
        let read = |revision: u64, keys_only: bool| {
            let range =
                json!({"key": encoded("/pw"), "revision": revision, "keys_only": keys_only});
            json!({"request_range": range})
        };
        for erased in [read(2, false), json!({"request_txn": {"success": [read(2, false)]}})] {
            let refused = txn(json!({"success": [put("/refused"), erased]}));
            assert!(refused.to_string().contains("has been compacted"), "{refused}");
        }
        assert_eq!(server.get("/v1/keys/refused").status, 404);
        let readable = [put("/a"), read(2, true), read(3, false)];
        let executed = txn(json!({"success": readable, "failure": [read(2, false)]}));
        assert_eq!(executed["succeeded"], true, "{executed}");
    });
}

#[test]
fn retry_of_a_revert_gets_the_first_response() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for value in ["1", "2"] {
        server.put("/v1/keys/a", &[("value", value)]);
    }
    let revert = || server.ask("POST", "/v1/undo/a?at=rev:2", &[("Idempotency-Key", "k")]);
    let first = revert();
    assert_eq!(first.status, 200, "{}", first.body);
    assert_eq!(server.post("/v1/erase/unrelated", &[]).status, 200);
    assert_eq!(revert().body, first.body);
    eventually("the files are clean", || has_erased(&server));
    assert_eq!(revert().body, first.body);
}

#[test]
fn minutes_of_a_retention_are_spelled_out() {
    let dir = TempDir::new().unwrap();
    let flags = ["-c", "0", "-s", "0", "--auto-compaction-retention", "1h"];
    let server = Server::start_with(dir.path(), &flags);
    for (age, shown) in [("6m", "6m (6 minutes)"), ("60m", "1h")] {
        let printed = etcd(&["retain", "/audit/", age, "-u", &server.url]).output().unwrap().stdout;
        assert_eq!(
            String::from_utf8(printed).unwrap(),
            format!("earlier values of /audit/* are erased after {shown}\n")
        );
    }
}
