//! What the API server of Kubernetes requires of etcd (KEP-4743), at the size of a real cluster.
//!
//! ```text
//! writers     create, update and delete objects, each by a condition on its last revision
//! caches      one for each namespace: built from a watch with previous values and progress notifications
//! meanwhile   lists in pages, compactions, events that end with a lease; the leader is killed
//! at the end  each list equals the caches as they were at its revision
//! ```

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;

use serde_json::{Value, json};

use crate::clients::caller::{bytes, list, number, revision, text};
use crate::clients::failover::Failover;
use crate::support::cluster::Cluster;
use crate::support::eventually;

const OBJECTS: u64 = 5000;
const NAMESPACES: u64 = 200;
const WRITERS: u64 = 25;
const PAGE: u64 = 500;

/// Objects by their keys.
type Objects = BTreeMap<String, Value>;

fn below(directory: &str) -> Value {
    json!({"key": bytes(&format!("{directory}/")), "range_end": bytes(&format!("{directory}0"))})
}

/// Sets or deletes a key that has this last revision. Returns its new one; 0 if it is deleted.
fn change(client: &Failover, key: &str, expected: u64, value: Option<&str>) -> u64 {
    let key = bytes(key);
    let step = match value {
        Some(value) => json!({"request_put": {"key": key, "value": bytes(value)}}),
        None => json!({"request_delete_range": {"key": key}}),
    };
    let compare = json!({"key": key, "target": "MOD", "mod_revision": expected});
    let txn = json!({"compare": [compare], "success": [step], "failure": [{"request_range": {"key": key}}]});
    let response = client.call("kv/txn", &txn);
    if response["succeeded"] == true {
        return value.map_or(0, |_| revision(&response));
    }
    // Each key has one writer, so an attempt whose response was lost has succeeded.
    let found = &response["responses"][0]["response_range"]["kvs"][0];
    assert_eq!(text(&found["value"]), value.unwrap_or_default(), "{response}");
    number(&found["mod_revision"])
}

/// Creates a writer's share of the objects, updates every fifth, and deletes every tenth.
fn write(client: &Failover, writer: u64, acknowledged: &AtomicU64) {
    for object in writer * OBJECTS / WRITERS..(writer + 1) * OBJECTS / WRITERS {
        let key = format!("/registry/pods/{}/{object}", object % NAMESPACES);
        let mut last = 0;
        for (every, value) in [(1, Some("pending")), (5, Some("running")), (10, None)] {
            if object % every == 0 {
                last = change(client, &key, last, value);
                acknowledged.fetch_max(last, SeqCst);
            }
        }
    }
}

/// Lists all objects in pages, and returns them with their revision.
fn list_all(client: &Failover) -> (u64, Objects) {
    let (mut request, mut objects) = (below("/registry/pods"), Objects::new());
    request["limit"] = json!(PAGE);
    let mut page = client.call("kv/range", &request);
    let (at, count) = (revision(&page), number(&page["count"]));
    loop {
        assert_eq!(number(&page["count"]) + objects.len() as u64, count, "{}", page["error"]);
        objects.extend(list(&page["kvs"]).iter().map(|kv| (text(&kv["key"]), kv.clone())));
        if page["more"] != true {
            return (at, objects);
        }
        request["revision"] = json!(at);
        request["key"] = json!(bytes(&format!("{}\0", objects.keys().next_back().unwrap())));
        page = client.call("kv/range", &request);
    }
}

/// Folds the events up to a revision. Each must name the object that it replaces.
fn cache_at(events: &[Value], at: u64) -> Objects {
    let mut objects = Objects::new();
    for event in events.iter().filter(|event| number(&event["kv"]["mod_revision"]) <= at) {
        let key = text(&event["kv"]["key"]);
        let before = if event["type"] == "DELETE" {
            objects.remove(&key)
        } else {
            objects.insert(key, event["kv"].clone())
        };
        assert_eq!(before.unwrap_or_default(), event["prev_kv"]);
    }
    objects
}

/// Compacts as Kubernetes does, after recording that in a key. Returns the new revision of that key.
fn compact(client: &Failover, recorded: u64, upto: u64) -> u64 {
    let recorded = change(client, "compact_rev_key", recorded, Some(&upto.to_string()));
    client.call("kv/compaction", &json!({"revision": upto}));
    let old = client.call("kv/range", &json!({"key": bytes("x"), "revision": upto - 1}));
    assert_eq!(old["error"], "etcdserver: mvcc: required revision has been compacted");
    recorded
}

/// Writes an object that must end with its lease.
fn write_event(client: &Failover, name: u64) {
    let key = bytes(&format!("/registry/pods/0/event-{name}"));
    eventually("an event is written before its lease ends", || {
        let lease = client.call("lease/grant", &json!({"TTL": 2}))["ID"].take();
        client.call("kv/put", &json!({"key": key, "lease": lease})).get("error").is_none()
    });
}

#[test]
#[ignore = "slow_clients"]
fn caches_miss_nothing_and_lists_are_never_stale_while_the_leader_is_killed() {
    let mut cluster = Cluster::start(3, &["--watch-progress", "1s"]);
    let (client, acknowledged, end) =
        (&Failover::of(&cluster), &AtomicU64::new(0), &AtomicU64::new(u64::MAX));
    let reached: Vec<_> = (0..NAMESPACES).map(|_| AtomicU64::new(0)).collect();
    let watch = |namespace: usize| {
        let mut all = Vec::new();
        client.watch(below(&format!("/registry/pods/{namespace}")), 1, |events, at| {
            all.extend_from_slice(events);
            reached[namespace].store(at, SeqCst);
            at < end.load(SeqCst)
        });
        all
    };
    thread::scope(|scope| {
        let watches: Vec<_> = (0..reached.len()).map(|at| scope.spawn(move || watch(at))).collect();
        let writer = |writer| {
            let own = Failover::of(&cluster);
            scope.spawn(move || write(&own, writer, acknowledged))
        };
        let writers: Vec<_> = (0..WRITERS).map(writer).collect();
        let (mut lists, mut recorded) = (Vec::new(), 0);
        for part in 1..=5 {
            eventually("the writers advance", || acknowledged.load(SeqCst) > OBJECTS * part / 5);
            write_event(client, part);
            if part == 2 {
                cluster.kill(cluster.leader());
            }
            let known = acknowledged.load(SeqCst);
            let (at, objects) = list_all(client);
            assert!(at >= known, "a list at {at} after a write at {known}");
            lists.push((at, objects));
            let slowest = reached.iter().map(|at| at.load(SeqCst)).min();
            recorded = compact(client, recorded, slowest.unwrap().max(2));
        }
        for writer in writers {
            writer.join().unwrap();
        }
        eventually("the leases end", || {
            list(&client.call("lease/leases", &json!({}))["leases"]).is_empty()
        });
        let (last, objects) = list_all(client);
        // Only a progress notification ends the watch of a quiet namespace.
        end.store(last, SeqCst);
        assert_eq!(objects.len() as u64, OBJECTS * 9 / 10);
        let events: Vec<_> = watches.into_iter().flat_map(|watch| watch.join().unwrap()).collect();
        for (at, objects) in lists.into_iter().chain([(last, objects)]) {
            assert!(cache_at(&events, at) == objects, "the caches differ from the list at {at}");
        }
    });
}
