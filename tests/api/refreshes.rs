//! Refreshes move the deadline of a key, without an event. Recursive deletes remove a directory
//! with everything below it.

use serde_json::Value;
use tempfile::TempDir;

use crate::api::past::{json, set};
use crate::support::{Lines, Reply, Server, eventually};

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", "10"]);
    (dir, server)
}

fn refresh(server: &Server, key: &str, ttl: &str) -> Reply {
    let reply = server.put(&format!("/v1/keys{key}"), &[("refresh", "true"), ("ttl", ttl)]);
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply
}

/// The remaining time to live of a key, in seconds; 0 if it does not expire.
fn ttl(server: &Server, path: &str) -> u64 {
    let read = server.get(path);
    assert_eq!(read.status, 200, "{path}: {}", read.body);
    json(&read.body)["ttl"].as_u64().unwrap_or_default()
}

fn next(stream: &mut Lines) -> Value {
    json(&stream.next().expect("the stream continues"))
}

/// Without `value`, and as the clients of etcd 2 send it.
#[test]
fn refresh_moves_the_deadline_and_keeps_the_value() {
    let (_dir, server) = fresh();
    server.post("/v1/keys/job", &[("value", "a"), ("ttl", "100")]);
    let refreshed = refresh(&server, "/job", "1000");
    let line = json(&refreshed.body);
    let begins = r#"{"action":"REFRESH","key":"/job","expiration":""#;
    assert!(refreshed.body.starts_with(begins), "{}", refreshed.body);
    assert_eq!((&line["ttl"], &line["index"]), (&999.into(), &4.into()));
    assert_eq!(refreshed.header("x-etcd-event"), "3", "the last event is the set");
    let read = json(&server.get("/v1/keys/job").body);
    assert!(read["value"] == "a" && read["ttl"].as_u64() > Some(900), "{read}");
    let of_etcd_2 = [("refresh", "true"), ("prevExist", "true"), ("ttl", "50"), ("prevValue", "a")];
    assert_eq!(server.put("/v1/keys/job", &of_etcd_2).status, 200);
    assert!(ttl(&server, "/v1/keys/job") < 50);
}

#[test]
fn refresh_that_cannot_succeed_is_refused() {
    let (_dir, server) = fresh();
    set(&server, "/job", "a");
    for (path, status, body) in [
        ("/job?refresh=true&ttl=5&prevValue=b", 400, "Test a==b fails"),
        ("/none?refresh=true&ttl=5", 404, "404 page not found"),
        ("/_etcd/cluster?refresh=true&ttl=5", 403, "reserved for the system: /_etcd/cluster"),
        ("/job?refresh=true", 400, "refresh: ttl required"),
        ("/job?refresh=true&ttl=5&value=b", 400, "refresh: value and refresh cannot be combined"),
        ("/job?refresh=true&ttl=5&prevExist=false", 400, "refresh: prevExist must be true"),
        ("/job?refresh=true&ttl=5&prevValue=", 400, "refresh: prevValue required"),
    ] {
        let refused = server.ask("PUT", &format!("/v1/keys{path}"), &[]);
        assert_eq!((refused.status, refused.body.trim_end()), (status, body), "{path}");
    }
    assert_eq!(ttl(&server, "/v1/keys/job"), 0);
}

/// A watch sees refreshes only if it asks for them. Their event number is that of the last event, so
/// a client that continues there gets each event once.
#[test]
fn only_watches_that_ask_for_refreshes_get_them() {
    let (_dir, server) = fresh();
    server.post("/v1/keys/d/job", &[("value", "a"), ("ttl", "100")]);
    let mut events = server.lines("/v1/watch/d?stream=true&after=0", &[]);
    let all = "/v1/watch/d?stream=true&action=set,refresh";
    let mut both = server.lines(&format!("{all}&after=0"), &[]);
    let mut refreshes = server.lines("/v1/watch/d?stream=true&action=refresh", &[]);
    assert_eq!(next(&mut both)["action"], "SET");
    for ttl in ["200", "300"] {
        refresh(&server, "/d/job", ttl);
        for stream in [&mut both, &mut refreshes] {
            let line = next(stream);
            assert_eq!((&line["action"], &line["event"]), (&"REFRESH".into(), &3.into()));
            assert_eq!(line["ttl"], ttl.parse::<u64>().unwrap() - 1);
        }
    }
    refresh(&server, "/d/job", "400");
    set(&server, "/d/x", "1");
    let mut resumed = server.lines(&format!("{all}&after=3"), &[]);
    for stream in [&mut events, &mut both, &mut resumed] {
        let mut lines = std::iter::from_fn(|| Some(next(stream)));
        let line = lines.find(|line| line["action"] == "SET" && line["event"] != 3).unwrap();
        assert_eq!((&line["key"], &line["event"]), (&"/d/x".into(), &4.into()));
    }
    let no_event = server.get("/v1/watch/d?after=3&timeout=0&action=delete,expire");
    assert_eq!((no_event.status, no_event.header("x-etcd-event")), (204, "4"));
    let history = server.get("/v1/history/d/job").body;
    assert_eq!(history.lines().count(), 1, "{history}");
}

/// Reads of the past show the deadline that was valid then, also after a restart, and from the log.
#[test]
fn past_deadlines_are_kept() {
    let (dir, server) = fresh();
    server.post("/v1/keys/job", &[("value", "a"), ("ttl", "1000")]);
    refresh(&server, "/job", "5000");
    refresh(&server, "/job", "9000");
    set(&server, "/end", "x");
    let check = |server: &Server| {
        let then = [3, 4, 5, 6].map(|at| ttl(server, &format!("/v1/keys/job?at={at}")) / 1000);
        assert_eq!(then, [0, 4, 8, 8]);
        assert!(ttl(server, "/v1/keys/job") > 8000);
    };
    check(&server);
    server.kill();
    let server = Server::start(dir.path());
    check(&server);
    server.stop("-TERM");
    std::fs::remove_dir_all(dir.path().join("events")).unwrap();
    let server = Server::start(dir.path());
    check(&server);
    // An undo keeps a renewed deadline, and gives a deleted key the time that it had left.
    let undo = || server.post("/v1/undo/job", &[("at", "3"), ("leases", "true")]);
    assert_eq!(json(&undo().body)["changed"], 0);
    assert_eq!(server.delete("/v1/keys/job").status, 200);
    let restored = undo();
    assert_eq!(json(&restored.body)["changed"], 1, "{}", restored.body);
    assert!(ttl(&server, "/v1/keys/job") < 1000);
}

#[test]
fn refreshed_key_expires_at_its_new_deadline() {
    let (_dir, server) = fresh();
    server.post("/v1/keys/job", &[("value", "a"), ("ttl", "1000")]);
    refresh(&server, "/job", "1");
    eventually("the key has expired", || server.get("/v1/keys/job").status == 404);
}

#[test]
fn recursive_delete_removes_a_directory_with_one_command() {
    let (_dir, server) = fresh();
    for key in ["/p/a", "/p/b/c", "/p/b/d", "/q"] {
        set(&server, key, "1");
    }
    let deleted = server.delete("/v1/keys/p?recursive=true");
    let line = r#"{"action":"DELETE","key":"/p","dir":true,"changed":3,"index":7}"#;
    assert_eq!(deleted.body.trim_end(), line);
    assert_eq!(server.get("/v1/keys/p").status, 404);
    // A single key is answered as without the field.
    let deleted = server.delete("/v1/keys/q?recursive=true");
    let line = r#"{"action":"DELETE","key":"/q","prevValue":"1","index":8}"#;
    assert_eq!(deleted.body.trim_end(), line);
    for (path, status, body) in [
        ("/q?recursive=true", 404, "404 page not found"),
        (
            "/?recursive=true",
            400,
            "delete: / cannot be deleted; delete the directories in it one by one",
        ),
        ("/_etcd?recursive=true", 403, "reserved for the system: /_etcd"),
        (
            "/q?recursive=true&prevValue=1",
            400,
            "delete: prevValue and recursive cannot be combined",
        ),
    ] {
        let refused = server.delete(&format!("/v1/keys{path}"));
        assert_eq!((refused.status, refused.body.trim_end()), (status, body), "{path}");
    }
    // A restore undoes it.
    let restored = server.post("/v1/undo/p", &[("at", "6")]);
    assert_eq!(json(&restored.body)["changed"], 3, "{}", restored.body);
    assert_eq!(server.get("/v1/keys/p?recursive=true").body.lines().count(), 3);
    assert_eq!(server.get("/v1/keys/p?recursive=true&at=8").status, 404);
}

#[test]
fn repeated_recursive_delete_gets_the_first_response() {
    let (_dir, server) = fresh();
    let delete = |path: &str| server.ask("DELETE", path, &[("idempotency-key", path)]);
    for (key, path) in [("/p/a", "/v1/keys/p?recursive=true"), ("/q", "/v1/keys/q?recursive=true")]
    {
        set(&server, key, "1");
        let first = delete(path);
        set(&server, key, "2");
        let again = delete(path);
        assert_eq!((first.status, &first.body), (again.status, &again.body));
        assert_eq!(again.header("x-etcd-replayed"), "true");
        assert_eq!(server.get(&format!("/v1/keys{key}")).status, 200);
    }
    let refresh = || {
        let key = [("idempotency-key", "r")];
        server.ask("PUT", "/v1/keys/q?refresh=true&ttl=90", &key)
    };
    let (first, again) = (refresh(), refresh());
    assert_eq!((first.status, &first.body), (again.status, &again.body));
}

/// A history names what made each change.
#[test]
fn history_names_clients_restores_and_machines() {
    let (dir, server) = fresh();
    set(&server, "/a", "1");
    set(&server, "/a", "2");
    server.post("/v1/undo/a", &[("at", "3")]);
    let check = |server: &Server| {
        let history = server.get("/v1/history/a").body;
        let made: Vec<_> = history.lines().map(json).collect();
        let by = |line: &Value| (line["client"].clone(), line["restored"].clone());
        let local = || Value::from("127.0.0.1");
        assert_eq!(by(&made[0]), (local(), Value::Null));
        assert_eq!(by(&made[2]), (local(), 3.into()), "{history}");
        for key in ["cluster", "machines"] {
            let line = server.get(&format!("/v1/history/_etcd/{key}?recursive=true")).body;
            let line = json(line.lines().next().unwrap());
            assert!(line["machine"].is_string() || key == "cluster", "{line}");
            assert_eq!(line["client"], Value::Null);
        }
        history
    };
    let before = check(&server);
    server.kill();
    assert_eq!(check(&Server::start(dir.path())), before);
}
