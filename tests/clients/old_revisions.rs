//! Reads at old revisions of a real process, which indexes its events in the background.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, revision};
use crate::support::{Server, eventually};

fn has_index(dir: &Path) -> bool {
    let mut files = fs::read_dir(dir.join("events")).unwrap().flatten();
    files.any(|file| file.path().extension().is_some_and(|it| it == "index"))
}

/// Returns the responses to various reads at a revision, or at the current one for 0.
fn responses(caller: &Caller, at: u64) -> Vec<Value> {
    let requests = [
        json!({"limit": 3}),
        json!({"count_only": true}),
        json!({"keys_only": true}),
        json!({"limit": 2, "sort_order": "DESCEND", "sort_target": "VALUE", "keys_only": true}),
        json!({"limit": 2, "sort_order": "DESCEND", "sort_target": "MOD"}),
        json!({"limit": 2, "min_mod_revision": 50, "keys_only": true}),
    ];
    let mut responses = vec![caller.succeed("maintenance/hashkv", &json!({"revision": at}))];
    for mut request in requests {
        (request["key"], request["range_end"]) = (json!(bytes("/p/1")), json!(bytes("/p0")));
        request["revision"] = json!(at);
        responses.push(caller.succeed("kv/range", &request));
        let txn = caller.succeed("kv/txn", &json!({"success": [{"request_range": request}]}));
        responses.push(txn["responses"][0]["response_range"].clone());
    }
    responses.push(caller.succeed("kv/range", &json!({"key": bytes("/p/7"), "revision": at})));
    for response in &mut responses {
        response["header"].take();
    }
    responses
}

#[test]
fn old_revision_is_the_same_after_overwrites_a_deletion_and_a_crash() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    let put = |round: usize, key: usize| {
        let value = format!("{:04}", (key * 37 + round) % 100).repeat(10_000);
        revision(&caller.put(&format!("/p/{key}"), &value))
    };
    let then = (0..60).map(|key| put(0, key)).fold(0, u64::max);
    let expected = responses(&caller, 0);
    assert_eq!((list(&expected[1]["kvs"]).len(), &expected[1]["count"]), (3, &json!("59")));
    for key in 30..90 {
        put(1, key);
    }
    assert!(responses(&caller, then) == expected, "after overwrites");
    caller.succeed("kv/deleterange", &json!({"key": bytes("/p/"), "range_end": bytes("/p0")}));
    eventually("events are indexed", || has_index(dir.path()));
    assert!(responses(&caller, then) == expected, "after the deletion");
    server.stop("-KILL");
    let server = Server::start(dir.path());
    assert!(responses(&Caller::of(&server.url), then) == expected, "after a crash");
}

/// From the second read on, the current keys answer for a key that has not changed.
#[test]
fn unchanged_key_is_readable_for_as_long_as_a_changed_one() {
    let dir = TempDir::new().unwrap();
    let flags = "-c 0 -s 0 --segment-bytes 4096 --checkpoint-bytes 8000 --retain 1KiB";
    let server = Server::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    let caller = Caller::of(&server.url);
    caller.put("/unchanged", "old");
    let then = revision(&caller.put("/changed", "old"));
    caller.put("/changed", "new");
    let read = |key| caller.call("kv/range", &json!({"key": bytes(key), "revision": then}));
    for key in ["/unchanged", "/changed", "/unchanged"] {
        assert_eq!(read(key).1["kvs"][0]["value"], bytes("old"), "{key}");
    }

    eventually("the revision is no longer kept", || {
        caller.put("/changed", &"v".repeat(2000));
        [read("/changed").0, read("/unchanged").0] == [400, 400]
    });
}
