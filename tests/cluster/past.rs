//! The past in a cluster: every machine returns the same history, even one that joined later, and
//! any of them can restore an earlier state.

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::{Reply, Server, eventually};

/// Checkpoints are so frequent that a new machine starts from one.
const ARGS: [&str; 6] = ["--checkpoint-bytes", "50kB", "--segment-bytes", "64KiB", "-m", "10"];

fn set(server: &Server, key: &str, value: &str) {
    let reply = server.post(&format!("/v1/keys{key}"), &[("value", value), ("timeout", "60")]);
    assert_eq!(reply.status, 200, "{}", reply.body);
}

/// Restores a key with an idempotency key, so that the request can be retried.
fn restore(server: &Server, key: &str, at: u64) -> Reply {
    let id = format!("restore-{}-{at}", key.replace('/', "-"));
    server.ask("POST", &format!("/v1/undo{key}?at={at}&timeout=60"), &[("idempotency-key", &id)])
}

fn index(reply: &Reply) -> u64 {
    let line: Value = serde_json::from_str(&reply.body).unwrap();
    line["index"].as_u64().unwrap_or_else(|| panic!("{}", reply.body))
}

/// The response to a read of the past, once the machine has read that from the log.
fn read_past(server: &Server, path: &str) -> String {
    let mut body = String::new();
    eventually("the history has been read from the log", || {
        let reply = server.get(path);
        body.clone_from(&reply.body);
        if reply.status != 200 {
            assert_eq!((reply.status, &*body), (503, "history is still being read from the log\n"));
        }
        reply.status == 200
    });
    body
}

/// A machine that joined later fetches the history from the others. Meanwhile, it must not report
/// it as deleted.
#[test]
#[ignore = "slow_cluster"]
fn all_machines_return_the_same_history() {
    let mut cluster = Cluster::start(2, &ARGS);
    let value = "v".repeat(200);
    for number in 0..900 {
        let server = cluster.server(number % 2);
        set(server, &format!("/many/{}", number % 100), &format!("{value}{number}"));
    }
    let back = restore(cluster.server(1), "/many", 500);
    assert_eq!(back.status, 200, "{}", back.body);
    let newest = index(&back);
    cluster.add();
    let paths = [
        "/v1/keys/many?recursive=true&at=60".to_owned(),
        format!("/v1/keys/many?recursive=true&at={}", newest - 1),
        format!("/v1/keys/many?recursive=true&at={newest}"),
        format!("/v1/history/?recursive=true&to={newest}"),
        "/v1/history/many/7?reverse=true&limit=5".to_owned(),
        format!("/v1/diff/many?from=100&to={newest}"),
        format!("/v1/diff/many?from=500&to={newest}"),
    ];
    for path in paths {
        // The machine that has to read the history comes first.
        let all: Vec<_> = (0..3).rev().map(|at| read_past(cluster.server(at), &path)).collect();
        assert!(all.iter().all(|body| *body == all[0]), "{path}");
        assert_eq!(path.contains("from=500"), all[0].is_empty(), "{path}");
    }
}

/// Every machine counts from the same current time. A follower asks the leader for it, and needs no
/// leader for a stale read.
#[test]
fn relative_times_count_from_now_on_every_machine() {
    let mut cluster = Cluster::start(3, &[]);
    set(cluster.server(0), "/cfg", "bad");
    set(cluster.server(0), "/cfg", "good");
    let is_good = |server: &Server, more: &str| {
        let reply = server.get(&format!("/v1/keys/cfg?at=-1s{more}"));
        reply.status == 200 && reply.body.contains("\"value\":\"good\"")
    };
    for machine in 0..3 {
        let server = cluster.server(machine);
        eventually("the value was good a second ago", || is_good(server, ""));
        let future = server.get("/v1/keys/cfg?at=2199-01-01T00:00:00Z");
        assert!(future.status == 400 && future.body.contains("; the time is "), "{}", future.body);
        let restored = server.post("/v1/undo/cfg", &[("at", "-1s")]);
        assert!(restored.body.contains("\"changed\":0"), "{}", restored.body);
    }
    let alone = (cluster.leader() + 1) % 3;
    (1..3).for_each(|other| cluster.kill((alone + other) % 3));
    assert!(is_good(cluster.server(alone), "&stale=true"));
}

/// The machine that receives the request computes the restore, and the leader adds it to the log,
/// even if it is larger than other commands.
#[test]
#[ignore = "slow_cluster"]
fn restore_sent_to_a_follower_is_forwarded_to_the_leader() {
    let cluster = Cluster::start(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    let (follower, other) = (cluster.server(follower), cluster.server((follower + 1) % 3));
    let big = "b".repeat(700_000);
    for number in 0..4 {
        set(other, &format!("/p/{number}"), &big);
    }
    let at = index(&other.post("/v1/keys/mark", &[("value", "x")]));
    for number in 0..4 {
        assert_eq!(other.delete(&format!("/v1/keys/p/{number}")).status, 200);
    }
    let back = restore(follower, "/p", at);
    let expected = format!(
        "{{\"action\":\"RESTORE\",\"key\":\"/p\",\"at\":{at},\"changed\":4,\"index\":{}}}\n",
        at + 5
    );
    assert_eq!((back.status, back.body), (200, expected));
    let held = follower.get("/v1/keys/p?recursive=true&stale=true").body;
    assert_eq!(held.matches(&big).count(), 4);
    assert_eq!(other.get(&format!("/v1/diff/p?from={at}")).body, "");
}
