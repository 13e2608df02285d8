//! `etcd log replay --serve` is a read-only machine. Its watches are in `log_watches`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, ErrorKind};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::replay::Replay;
use crate::support::users::enable_auth;
use crate::support::{Reply, Server, WAIT_TIMEOUT, agent};

const LOCK: &str = "examples/logs/lock.jsonl";

fn v3(url: &str, method: &str, request: &Value) -> Value {
    let call = agent(WAIT_TIMEOUT).post(format!("{url}/v3/{method}"));
    let body = call.send(request.to_string()).unwrap().into_body().into_reader();
    let mut lines = BufReader::new(body).lines().map(Result::unwrap);
    // A watch first says that it was created.
    let line = lines.find(|line| !line.contains(r#""created":true"#)).unwrap();
    serde_json::from_str(&line).unwrap()
}

fn key(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Returns the contents of all files below a directory.
fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.append(&mut files_in(&path));
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

#[test]
fn past_is_read_as_on_the_machine() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for (name, value) in [("a", "1"), ("b", "1"), ("a", "2")] {
        server.post(&format!("/v1/keys/d/{name}"), &[("value", value)]);
    }
    server.delete("/v1/keys/d/b");
    let replay = Replay::serve(dir.path(), &[]);

    for path in [
        "/v1/keys/d?recursive=true&at=4",
        "/v1/list/d?at=rev:3",
        "/v1/history/d?recursive=true&reverse=true",
        "/v1/diff/d?from=4",
        "/v1/top/d?from=0&to=6",
        "/v1/log?after=0",
        "/v1/keys/d/a?at=7",
    ] {
        let [live, replayed] = [server.get(path), replay.get(path)];
        assert_eq!((replayed.status, replayed.body), (live.status, live.body), "{path}");
    }

    let range = json!({"key": key("/d/"), "range_end": key("/d0"), "revision": 3});
    let watch = json!({"create_request": {"key": key("/d/b"), "start_revision": 4}});
    let [live, replayed] = [&server.url, &replay.url].map(|url| {
        let kvs = v3(url, "kv/range", &range)["kvs"].take();
        (kvs, v3(url, "watch", &watch)["result"]["events"].take())
    });
    assert_eq!(
        (replayed.0.as_array().unwrap().len(), &replayed.1[0]["type"]),
        (2, &json!("DELETE"))
    );
    assert_eq!(replayed, live);
}

/// That is more than the ring has, and enough for a key index and several kept states.
#[test]
fn long_log_is_read_at_any_point() {
    let dir = TempDir::new().unwrap();
    let mut lines = String::new();
    for first in (1..=20_000).step_by(100) {
        let set = |index| json!({"set": {"key": format!("/k/{}", index % 7), "value": format!("{index}")}});
        let commands: Vec<_> = (first..first + 100).map(set).collect();
        let batch = json!({"index": first, "time": "2027-01-01T00:00:00Z", "commands": commands});
        writeln!(lines, "{batch}").unwrap();
    }
    let log = dir.path().join("log.jsonl");
    fs::write(&log, lines).unwrap();
    let replay = Replay::serve(&log, &["--without-end"]);

    for index in [1, 9_950, 9_949, 9_951, 2_100, 2_101, 20_000] {
        let path = format!("/v1/keys/k/{}?at={index}&raw=true", index % 7);
        assert_eq!(replay.get(&path).body, index.to_string());
        let after: Value =
            serde_json::from_str(&replay.get(&format!("/v1/log/{index}")).body).unwrap();
        assert_eq!(after["tree"]["changes"][0]["value"], index.to_string());
        assert_eq!(after["ring"]["length"], index.min(1000));
    }
    let stream = replay.post("/v1/watch/k/0", "index=10&stream=true");
    assert_eq!((stream.body.lines().count(), stream.number("x-etcd-event")), (2856, 13));
}

#[test]
fn probes_pass_and_time_stands_still() {
    // The lock has a second to live, and that was long ago.
    let replay = Replay::serve(Path::new(LOCK), &["--at", "6"]);
    for path in ["/health", "/readyz", "/livez", "/v1/leader", "/version", "/metrics"] {
        assert_eq!(replay.get(path).status, 200, "{path}");
    }
    for path in ["/v1/keys/lock", "/v1/keys/lock?at=-0s"] {
        let lock = replay.get(path);
        assert!(lock.body.contains(r#""value":"bob""#), "{}", lock.body);
        assert_eq!(lock.header("x-etcd-time"), "2027-01-01T08:45:26.338831004Z");
        assert_eq!(lock.header("x-etcd-replay"), "true");
    }
    assert_eq!(replay.get("/v1/keys/lock?at=-3s&raw=true").body, "alice");

    let status = v3(&replay.url, "maintenance/status", &json!({}));
    assert_eq!(
        (&status["leader"], &status["errors"]),
        (&status["header"]["member_id"], &Value::Null)
    );
}

#[test]
fn nothing_after_its_point_is_served() {
    let replay = Replay::serve(Path::new(LOCK), &["--at", "3"]);
    for path in
        ["/v1/history/lock", "/v1/log", "/v1/log?after=0", "/v1/watch/lock?index=1&stream=true"]
    {
        let body = replay.get(path).body;
        assert!(body.contains("alice") && !body.contains("bob"), "{path}: {body}");
    }
    assert_eq!(replay.get("/v1/keys/lock?at=4").header("x-etcd-error"), "not-reached");
    assert_eq!(
        replay.get("/v1/keys/lock?min_index=4&timeout=3600").header("x-etcd-error"),
        "behind"
    );
    assert_eq!(replay.get("/v1/log/4").status, 404);
}

#[test]
fn log_that_ends_in_a_gap_of_a_mirror_serves_the_keys_so_far() {
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded/mirror.jsonl");
    let recorded = fs::read_to_string(recorded).unwrap();
    let dir = TempDir::new().unwrap();
    let log = dir.path().join("listing.jsonl");
    fs::write(&log, recorded.split_inclusive('\n').take(6).collect::<String>()).unwrap();

    let replay = Replay::serve(&log, &["--without-end"]);
    assert_eq!(replay.get("/v1/keys/app/a?raw=true").body, "2");
    for path in ["/v1/keys/?recursive=true", "/v1/list/", "/readyz"] {
        assert_eq!(replay.get(path).status, 200, "{path}");
    }
}

#[test]
fn writes_are_refused_with_the_reason() {
    let replay = Replay::serve(Path::new(LOCK), &["--at", "3"]);
    for path in
        ["/v1/keys/lock", "/v1/undo/lock", "/v1/erase/lock", "/v1/backup", "/v1/auth/tokens"]
    {
        let refused = replay.post(path, "value=x");
        assert_eq!(refused.status, 405, "{path}");
        assert!(refused.body.starts_with("this is a replay"), "{}", refused.body);
    }
    let put = json!({"key": key("/lock")});
    for (method, request) in [
        ("kv/put", put.clone()),
        ("kv/txn", json!({"success": [{"request_put": put}]})),
        ("lease/grant", json!({"TTL": 5})),
        ("maintenance/alarm", json!({"action": "ACTIVATE", "alarm": "NOSPACE"})),
        ("cluster/member/add", json!({"peerURLs": ["http://127.0.0.1:1"]})),
    ] {
        let refused = v3(&replay.url, method, &request);
        assert!(refused["message"].as_str().unwrap().contains("this is a replay"), "{refused}");
    }
    let read = v3(&replay.url, "kv/txn", &json!({"success": [{"request_range": put}]}));
    assert_eq!(read["responses"][0]["response_range"]["kvs"][0]["value"], key("alice"));
}

#[test]
fn it_serves_no_hash() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "1")]);
    enable_auth(&server);
    assert!(server.stop("-TERM").0.success());
    let replay = Replay::serve(dir.path(), &[]);

    let mut shown = String::new();
    for path in ["/v1/keys/?recursive=true", "/v1/history/?recursive=true", "/v1/log", "/v1/log/4"]
    {
        let Reply { status, body, .. } = replay.get(path);
        assert_eq!(status, 200, "{path}");
        shown += &body;
    }
    shown += &replay.post("/v3/auth/user/get", r#"{"name":"root"}"#).body;
    assert!(shown.contains("add user root") && !shown.contains('$'), "{shown}");

    for path in ["/v1/state", "/v1/commits", "/v1/feed", "/debug"] {
        assert_eq!(replay.get(path).status, 403, "{path}");
    }
    for method in ["maintenance/snapshot", "maintenance/hash", "maintenance/hashkv"] {
        let refused = replay.post(&format!("/v3/{method}"), "{}").body;
        assert!(refused.contains(r#""code":7"#), "{method}: {refused}");
    }
}

#[test]
fn log_without_authentication_needs_no_token() {
    let replay = Replay::serve(Path::new(LOCK), &["--at", "3"]);
    assert_eq!(replay.token, None);
    // A client with credentials goes on without them after this error.
    let login = v3(&replay.url, "auth/authenticate", &json!({"name": "root", "password": "x"}));
    assert_eq!(login["message"], "etcdserver: authentication is not enabled");
}

#[test]
fn erased_values_are_not_served_while_the_files_still_have_them() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.put("/v1/keys/pw", &[("value", "hunter2")]);
    server.put("/v1/testAndSet/pw", &[("prevValue", "guess"), ("value", "x")]);
    server.put("/v1/keys/pw", &[("value", "current")]);
    // A pass changes nothing before it has written this file.
    fs::create_dir_all(dir.path().join("checkpoints/erased.json")).unwrap();
    assert_eq!(server.post("/v1/erase/pw", &[]).status, 200);

    for flags in [&[][..], &["--at", "4"]] {
        let replay = Replay::serve(dir.path(), flags);
        for path in ["/v1/log", "/v1/log/3", "/v1/log/4", "/v1/history/pw", "/v1/watch/pw?index=1"]
        {
            let body = replay.get(path).body;
            assert!(body.contains("rased") && !body.contains("hunter2"), "{path}: {body}");
        }
        assert!(!replay.get("/v1/keys/pw?at=3").body.contains("hunter2"));
    }
}

#[test]
fn machines_of_the_log_are_not_contacted_nor_named_to_clients_of_etcd() {
    let peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let dir = TempDir::new().unwrap();
    let log = dir.path().join("log.jsonl");
    let url = format!("http://{}", peer.local_addr().unwrap());
    let join =
        json!({"name": "other", "node": "00000000000000aa", "peerUrl": url, "clientUrl": url});
    let batch = json!({"index": 1, "time": "2027-01-01T00:00:00Z", "commands": [{"join": join}]});
    fs::write(&log, batch.to_string()).unwrap();
    let replay = Replay::serve(&log, &["--without-end"]);

    assert_eq!(replay.get("/v1/machines").body, url);
    assert!(
        replay.get("/v1/machines?detail=true&verbose=true").body.contains(r#""name":"replay""#)
    );
    let members = v3(&replay.url, "cluster/member/list", &json!({}))["members"].take();
    assert_eq!((&members[0]["clientURLs"], &members[1]), (&json!([replay.url]), &Value::Null));
    peer.set_nonblocking(true).unwrap();
    assert_eq!(peer.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn source_is_unchanged_and_free_and_no_file_has_a_name() {
    let [dir, temporary] = [(); 2].map(|()| TempDir::new().unwrap());
    let server = Server::start(dir.path());
    server.post("/v1/keys/a", &[("value", "1")]);
    assert!(server.stop("-TERM").0.success());
    let before = files_in(dir.path());

    let mut command = Replay::command(dir.path(), &[]);
    let replay = Replay::run(command.env("TMPDIR", temporary.path()).current_dir(temporary.path()));
    assert_eq!(replay.get("/v1/log/3").status, 200);
    assert!(files_in(dir.path()) == before, "the source has changed");
    assert_eq!(fs::read_dir(temporary.path()).unwrap().count(), 0);

    Server::start(dir.path()).post("/v1/keys/a", &[("value", "2")]);
    dir.close().unwrap();
    assert_eq!(replay.get("/v1/history/a").body.lines().count(), 1);
    assert_eq!(replay.get("/v1/log?prefix=/a").body.lines().count(), 2);
}

#[test]
fn log_is_served_from_standard_input() {
    let log = File::open(Path::new(env!("CARGO_MANIFEST_DIR")).join(LOCK)).unwrap();
    let replay = Replay::run(Replay::command(Path::new("-"), &[]).stdin(log));
    assert_eq!(replay.get("/v1/history/lock").body.lines().count(), 4);
}

#[test]
#[cfg(target_os = "linux")]
fn log_is_served_where_no_file_can_be_written() {
    let replay = Replay::run(Replay::command(Path::new(LOCK), &[]).env("TMPDIR", "/proc"));
    assert_eq!(replay.get("/v1/history/lock").body.lines().count(), 4);
    assert_eq!(replay.get("/v1/log/4").status, 200);
}
