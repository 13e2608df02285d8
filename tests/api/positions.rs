//! Where a watch begins: every response about keys names its event, and a position of another history is refused.

use serde_json::Value;
use tempfile::TempDir;

use crate::support::Server;
use crate::support::cluster::Cluster;

/// Starts a machine with a ring of ten events, and sets `/d/a`. That is event 3 and command 3.
fn machine() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", "10"]);
    assert_eq!(server.post("/v1/keys/d/a", &[("value", "1")]).number("x-etcd-event"), 3);
    (dir, server)
}

/// Returns the action and the event of each line.
fn lines(body: &str) -> Vec<String> {
    let lines = body.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.map(|line| format!("{} {}", line["action"].as_str().unwrap(), line["event"])).collect()
}

#[test]
fn every_response_about_keys_names_its_event() {
    let (_dir, server) = machine();
    for (method, path, status) in [
        ("GET", "/v1/keys/d/a", 200),
        ("HEAD", "/v1/keys/d/a?raw=true", 200),
        ("GET", "/v1/keys/d", 200),
        ("GET", "/v1/list/d", 200),
        ("GET", "/v1/keys/d?recursive=true", 200),
        ("GET", "/v1/keys/d/a?at=3", 200),
        ("GET", "/v1/history/d/a", 200),
        ("GET", "/v1/diff/d?from=2", 200),
        ("GET", "/v1/watch/d?stream=true&timeout=0", 200),
        ("POST", "/v1/undo/d?at=3", 200),
        ("POST", "/v1/undo/d?at=2&if_index=2", 409),
        ("GET", "/v1/keys/missing", 404),
        ("GET", "/v1/keys/missing?recursive=true", 404),
        ("GET", "/v1/keys/missing?at=3", 404),
        ("DELETE", "/v1/keys/missing", 404),
        ("PUT", "/v1/keys/d/a?value=2&prevExist=false", 400),
    ] {
        let reply = server.ask(method, path, &[]);
        assert_eq!((reply.status, reply.header("x-etcd-event")), (status, "3"), "{method} {path}");
    }
    let unchanged = server.ask("GET", "/v1/keys/d/a", &[("If-None-Match", "*")]);
    assert_eq!((unchanged.status, unchanged.header("x-etcd-event")), (304, "3"));
    let failed = server.ask("DELETE", "/v1/keys/d/a", &[("If-None-Match", "*")]);
    assert_eq!((failed.status, failed.header("x-etcd-event")), (412, "3"));
    let failed = server.ask("GET", "/v1/keys/d/a", &[("If-Match", "\"tag\"")]);
    assert_eq!((failed.status, failed.header("x-etcd-event")), (412, "3"));
}

#[test]
fn part_of_a_history_names_no_event_beyond_it() {
    let (_dir, server) = machine();
    server.post("/v1/keys/d/a", &[("value", "2")]);
    for (form, event) in [("to=3", "3"), ("limit=1", ""), ("limit=1&reverse=true", "4")] {
        let history = server.get(&format!("/v1/history/d/a?{form}"));
        assert_eq!((history.status, history.header("x-etcd-event")), (200, event), "{form}");
    }
}

#[test]
fn write_of_several_keys_names_its_last_event() {
    let (_dir, server) = machine();
    server.post("/v1/keys/d/b", &[("value", "2")]);
    for (method, path) in [("DELETE", "/v1/keys/d?recursive=true"), ("POST", "/v1/undo/d?at=4")] {
        let reply = server.ask(method, path, &[]);
        let newest = server.get("/v1/watch/d?timeout=0").number("x-etcd-event");
        assert_eq!((reply.status, reply.number("x-etcd-event")), (200, newest), "{path}");
    }
}

#[test]
fn response_that_no_state_decided_names_no_event() {
    let (_dir, server) = machine();
    for path in ["/version", "/v1/keys/d?limit=none", "/v2/keys/d", "/v1/watch/d?index=9&timeout=0"]
    {
        assert_eq!(server.get(path).header("x-etcd-event"), "", "{path}");
    }
}

#[test]
fn watch_from_a_refusal_sees_the_release_of_the_lock() {
    let (_dir, server) = machine();
    for _ in 0..200 {
        server.post("/v1/keys/lock", &[("value", "holder")]);
        let (attempt, release) = std::thread::scope(|scope| {
            let release = scope.spawn(|| server.delete("/v1/keys/lock"));
            let attempt =
                server.post("/v1/keys/lock", &[("value", "next"), ("prevExist", "false")]);
            (attempt, release.join().unwrap())
        });
        if attempt.status != 200 {
            assert!(attempt.number("x-etcd-index") < release.number("x-etcd-index"));
            let after = attempt.number("x-etcd-event");
            let woken = server.get(&format!("/v1/watch/lock?after={after}&timeout=0"));
            assert_eq!(woken.body, release.body);
        }
    }
}

#[test]
fn repeated_refusal_names_the_event_of_the_first() {
    let (_dir, server) = machine();
    let path = "/v1/keys/d/a?value=2&prevExist=false";
    let attempt = || server.ask("PUT", path, &[("Idempotency-Key", "attempt")]);
    let first = attempt();
    server.delete("/v1/keys/d/a");
    for _ in 0..20 {
        server.post("/v1/keys/other", &[("value", "x")]);
    }
    let again = attempt();
    assert_eq!((again.header("x-etcd-replayed"), &again.body), ("true", &first.body));
    assert_eq!((again.number("x-etcd-index"), again.number("x-etcd-event")), (4, 3));
}

#[test]
fn position_beyond_the_newest_event_is_refused() {
    let (_dir, server) = machine();
    for path in [
        "/v1/watch/d?after=999",
        "/v1/watch/d?after=999&timeout=0",
        "/v1/watch/d?after=999&stream=true",
        "/v1/keys/d?after=999&stream=true&recursive=true",
    ] {
        let refused = server.get(path);
        let text = "watch after event: 999 is not in this cluster; the newest is 3\n";
        assert_eq!((refused.status, &*refused.body), (410, text), "{path}");
    }
    assert_eq!(server.ask("GET", "/v1/watch/d", &[("Last-Event-ID", "4")]).status, 410);
    assert_eq!(server.get("/v1/watch/d?after=3&timeout=0").status, 204);
}

#[test]
fn position_of_another_cluster_is_refused() {
    let ((_dir, server), (_other_dir, other)) = (machine(), machine());
    let cluster = server.get("/v1/keys/d").header("x-etcd-cluster-id").to_owned();
    let path = format!("/v1/watch/d?after=2&cluster={cluster}");
    let own = server.get(&path);
    assert_eq!((own.status, own.header("x-etcd-ignored")), (200, ""));
    let refused = other.get(&path);
    let text = "watch: the position is from another cluster\n";
    assert_eq!((refused.status, &*refused.body), (410, text));
}

#[test]
fn follower_refuses_a_position_only_with_a_majority() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let (follower, third) = ((leader + 1) % 3, (leader + 2) % 3);
    for _ in 0..50 {
        let set = cluster.server(leader).post("/v1/keys/k", &[("value", "x")]);
        let path = format!("/v1/watch/k?after={}&timeout=0", set.number("x-etcd-event"));
        assert_eq!(cluster.server(follower).get(&path).status, 204);
    }
    assert_eq!(cluster.server(follower).get("/v1/watch/k?after=999").status, 410);

    cluster.kill(leader);
    cluster.kill(third);
    assert_eq!(cluster.server(follower).get("/v1/watch/k?after=999&timeout=0.1").status, 204);
    let mut stream = cluster.server(follower).lines("/v1/watch/k?after=999&stream=true", &[]);
    cluster.launch(third, &[]);
    let last = stream.next().unwrap();
    assert!(last.starts_with(r#"{"error":"watch after event: 999 is not in"#), "{last}");
}

#[test]
fn stream_marks_where_the_past_ends() {
    let (_dir, server) = machine();
    server.post("/v1/keys/d/b", &[("value", "2")]);
    // The watch has to read the event store, and its last events there do not match.
    for _ in 0..20 {
        server.post("/v1/keys/other", &[("value", "x")]);
    }
    for (path, past) in [
        ("/v1/watch/d?index=1", &["SET 3", "SET 4"][..]),
        ("/v1/watch/other?after=23&action=set,refresh", &["SET 24"]),
        ("/v1/watch/other?after=23", &["SET 24"]),
        ("/v1/watch/unused?after=0", &[]),
        ("/v1/keys/d?recursive=true&after=3", &["SET 4"]),
    ] {
        let stream = server.lines(&format!("{path}&stream=true&caught_up=true"), &[]);
        let body = stream.take(past.len() + 1).collect::<Vec<_>>().join("\n");
        assert_eq!(lines(&body), [past, &["CAUGHT_UP 24"]].concat(), "{path}");
    }

    let mut stream = server.lines("/v1/watch/d?stream=true&caught_up=true", &[]);
    assert_eq!(lines(&stream.next().unwrap()), ["CAUGHT_UP 24"]);
    server.delete("/v1/keys/d/a");
    assert_eq!(lines(&stream.next().unwrap()), ["DELETE 25"]);
}

#[test]
fn streams_forbid_buffering() {
    let (_dir, server) = machine();
    for path in ["/v1/watch/d?stream=true", "/v1/keys/d?recursive=true&stream=true"] {
        let reply = server.get(&format!("{path}&timeout=0.1"));
        assert_eq!((reply.status, reply.header("x-accel-buffering")), (200, "no"), "{path}");
    }
}

#[test]
fn words_of_fields_have_any_letter_case() {
    let (_dir, server) = machine();
    assert_eq!(lines(&server.get("/v1/keys/d?recursive=True").body), ["GET null"]);
    assert_eq!(server.get("/v1/watch/d?after=0&action=SET").number("x-etcd-event"), 3);
    let created = server.post("/v1/keys/d/b", &[("value", "2"), ("prevExist", "False")]);
    assert_eq!(created.status, 200);
}

#[test]
fn frozen_errors_have_a_hint() {
    let (_dir, server) = machine();
    for (method, path, body, hint) in [
        ("GET", "/v2/keys/d", "404 page not found\n", "etcd 2 is not served"),
        ("POST", "/v1/restore/d?at=2", "404 page not found\n", "Use /v1/undo"),
        ("GET", "/keys/d", "404 page not found\n", "/v1/openapi.yaml"),
        ("DELETE", "/v1/keys/d", "not a file: /d\n", "dir=true"),
        ("DELETE", "/v1/keys/d?dir=true", "not empty: /d\n", "recursive=true"),
    ] {
        let reply = server.ask(method, path, &[]);
        assert_eq!(reply.body, body, "{path}");
        assert!(reply.header("x-etcd-hint").contains(hint), "{path}");
    }
}
