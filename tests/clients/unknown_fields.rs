//! A write through the gateway refuses a field that it does not know, since that may be a misspelled condition.

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::support::Server;

#[test]
fn write_with_an_unknown_field_changes_nothing() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.put("/a", "kept");
    caller.succeed("auth/role/add", &json!({"name": "dev"}));
    let index = || server.get("/v1/keys/a").header("x-etcd-index").to_owned();
    let before = index();

    let key = bytes("/a");
    let put = json!({"request_put": {"key": key}});
    let misspelled = json!({"compares": [{"key": key}], "success": [put]});
    let txn_if = |compare| json!({"compare": [compare], "success": [put], "failure": [put]});
    let txn_of = |operation| json!({"success": [operation]});
    for (method, request, field) in [
        ("kv/txn", misspelled.clone(), "compares"),
        ("kv/txn", txn_of(json!({"request_txn": misspelled})), "compares"),
        ("kv/txn", txn_if(json!({"key": key, "target": "MOD", "revision": 2})), "revision"),
        ("kv/txn", txn_if(json!({"key": key, "version": 1, "results": "LESS"})), "results"),
        ("kv/txn", txn_if(json!({"key": key, "version": 1, "lease": 1})), "lease"),
        ("kv/txn", txn_of(json!({"request_put": {"key": key, "val": key}})), "val"),
        ("kv/txn", txn_of(json!({"request_put": {"key": key}, "compare": []})), "compare"),
        (
            "kv/txn",
            txn_of(json!({"request_put": {"key": key}, "request_delete_range": {"key": key}})),
            "request_delete_range",
        ),
        ("kv/put", json!({"key": key, "vaule": key}), "vaule"),
        ("kv/put", json!({"key": key, "value": key, "ttl": 5}), "ttl"),
        ("kv/deleterange", json!({"key": key, "mod_revision": 1}), "mod_revision"),
        ("kv/compaction", json!({"revision": 2, "dry_run": true}), "dry_run"),
        ("lease/grant", json!({"ttl": 600}), "ttl"),
        ("lock/lock", json!({"name": key, "lease_id": 7}), "lease_id"),
        ("election/campaign", json!({"name": key, "val": key}), "val"),
        ("auth/user/add", json!({"name": "bob", "passwd": "secret"}), "passwd"),
        ("auth/role/grant", json!({"name": "dev", "perm": {"key": key, "type": "WRITE"}}), "type"),
        ("cluster/member/add", json!({"peerURLs": [server.peer_url], "learner": true}), "learner"),
    ] {
        let (status, response) = caller.call(method, &request);
        let names_field = response.to_string().contains(&format!("`{field}`"));
        assert!(status == 400 && names_field, "{method} {request}: {response}");
    }
    // An operation without a known field has etcd's error.
    let unknown = txn_of(json!({"put": {"key": key}}));
    assert_eq!(caller.fail("kv/txn", &unknown), "etcdserver: key not found");
    assert_eq!(index(), before);
}

#[test]
fn other_spellings_and_null_are_known_and_reads_ignore_unknown_fields() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    let key = bytes("/a");

    let compare = json!({"key": key, "target": "CREATE", "createRevision": "0", "value": null});
    let put = json!({"requestPut": {"key": key, "prevKv": true, "ignore_lease": false}});
    let txn = json!({"compare": [compare], "success": [put], "retry": null});
    assert_eq!(caller.succeed("kv/txn", &txn)["succeeded"], true);

    assert_eq!(caller.succeed("kv/range", &json!({"key": key, "new": 1}))["count"], "1");
    let watch = json!({"create_request": {"key": key, "new": 1}, "new": 1});
    assert!(caller.first_line("watch", &watch).contains(r#""created":true"#));
}
