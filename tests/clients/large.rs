//! Deletions and restores of more keys and bytes than one entry holds.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number, revision};
use crate::support::cluster::Cluster;
use crate::support::{Server, eventually};

/// With their directories, more than 100,000.
const KEYS: u64 = 34_000;

/// Returns the range of the keys in a directory.
fn range_below(directory: &str) -> Value {
    json!({"key": bytes(&format!("{directory}/")), "range_end": bytes(&format!("{directory}0"))})
}

fn below(directory: &str) -> Value {
    let mut request = range_below(directory);
    request["count_only"] = json!(true);
    request
}

fn fill(caller: &Caller) {
    let put = |key| json!({"request_put": {"key": bytes(&format!("/deep/{key}/status/v"))}});
    for keys in (0..KEYS).collect::<Vec<_>>().chunks(128) {
        caller.succeed("kv/txn", &json!({"success": keys.iter().map(put).collect::<Vec<_>>()}));
    }
}

#[test]
#[ignore = "slow_clients"]
fn many_keys_are_deleted_and_come_back_with_one_revision_each() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    fill(&caller);
    let index = server.get("/v1/keys/deep?limit=1").header("x-etcd-index").to_owned();
    let now = || {
        let response = caller.succeed("kv/range", &below("/deep"));
        (revision(&response), number(&response["count"]))
    };
    let (full, _) = now();

    // On a busy computer, the response may time out. Only then may a read precede the deletion.
    let (status, response) = caller.call("kv/deleterange", &range_below("/deep"));
    if status != 200 {
        assert_eq!(response["error"], "etcdserver: request timed out");
        eventually("the deletion", || {
            let (status, response) = caller.call("kv/range", &below("/deep"));
            status == 200 && revision(&response) > full
        });
    }
    assert_eq!(now(), (full + 1, 0));
    let restored = server.post("/v1/restore/deep", &[("at", &index)]);
    assert!(restored.body.contains(&format!(r#""changed":{KEYS}"#)), "{}", restored.body);
    assert_eq!(now(), (full + 2, KEYS));
    let deleted = server.delete("/v1/keys/deep?recursive=true&timeout=60");
    assert_eq!((deleted.status, now()), (200, (full + 3, 0)), "{}", deleted.body);
}

#[test]
#[ignore = "slow_clients"]
fn restore_of_many_bytes_is_staged_through_a_follower_once_the_format_permits_it() {
    let value = "v".repeat(1 << 20);
    let restore = |server: &Server| {
        let caller = Caller::of(&server.url);
        (0..9).for_each(|key| drop(caller.put(&format!("/big/{key}"), &value)));
        let index = server.get("/v1/keys/").header("x-etcd-index").to_owned();
        caller.succeed("kv/deleterange", &range_below("/big"));
        let path = format!("/v1/restore/big?at={index}");
        [(); 2].map(|()| server.ask("POST", &path, &[("idempotency-key", "once")]))
    };
    let dir = TempDir::new().unwrap();
    let [refused, _] =
        restore(&Server::start_with(dir.path(), &["-c", "0", "-s", "0", "--plays-format", "8"]));
    assert!(refused.body.contains("bytes exceed the limit"), "{}", refused.body);

    let cluster = Cluster::start(3, &[]);
    let [first, again] = restore(cluster.server((cluster.leader() + 1) % 3));
    assert!(first.body.contains(r#""changed":9"#), "{}", first.body);
    assert_eq!(again.body, first.body);
    for server in cluster.running() {
        assert_eq!(server.get("/v1/keys/big/8?raw=true").body, value);
    }
}
