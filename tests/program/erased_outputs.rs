//! No output shows an erased value as a value, and so none is copied as an empty one.

use std::fs;
use std::path::PathBuf;

use etcd_follow::{Follower, Start};
use etcd_log::{EventNumber, Value as StoredValue};
use etcd_projections::Change;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_stream::StreamExt as _;

use crate::api::erased::has_erased;
use crate::program::exact_keys::{noted, quiet, run, run_with};
use crate::support::{Server, eventually, timeout};

/// Starts a machine in which #8 has erased the values of #4 and #5. No value was ever empty.
fn start() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("data"));
    for (key, value) in [("name", "shop"), ("pw", "first"), ("pw", "second")] {
        server.put(&format!("/v1/keys/app/{key}"), &[("value", value)]);
    }
    server.delete("/v1/keys/app/pw");
    server.put("/v1/keys/app/pw", &[("value", "current")]);
    assert_eq!(server.post("/v1/erase/app/pw", &[]).status, 200);
    (dir, server)
}

/// Writes the log to a file, once the values have left it.
fn export(dir: &TempDir, server: &Server) -> PathBuf {
    eventually("the files are clean", || has_erased(server));
    let data = dir.path().join("data");
    let (status, log, error) = run_with("log export", &[data.to_str().unwrap()]);
    assert_eq!(status, 0, "{error}");
    let file = dir.path().join("log.jsonl");
    fs::write(&file, log).unwrap();
    file
}

#[track_caller]
fn assert_marks_erasure(what: &str, output: &str) {
    assert!(output.contains("rased") && !output.contains(r#""""#), "{what}: {output}");
}

/// Returns the action and the value of each line about `/app/pw`.
fn actions(lines: &str) -> Value {
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let of_key = lines.filter(|line| line["key"] == "/app/pw");
    of_key.map(|line| json!([line["action"], line["value"]])).collect()
}

#[test]
fn no_response_has_an_erased_value_as_an_empty_one() {
    let (_dir, server) = start();
    for path in [
        "/v1/keys/app?at=4",
        "/v1/keys/app?at=4&recursive=true",
        "/v1/keys/?at=4&prefix=/app/p",
        "/v1/list/app?at=4",
        "/v1/history/app/pw",
        "/v1/watch/app?index=4",
        "/v1/watch/app?index=6",
        "/v1/watch/app?index=4&stream=true&timeout=0.5",
        "/v1/diff/app?from=4",
        "/v1/diff/app?from=3&to=4",
        "/v1/diff/app?from=4&to=5",
    ] {
        assert_marks_erasure(path, &server.get(path).body);
    }
    let erased = json!([["ERASED", null]]);
    assert_eq!(actions(&server.get("/v1/watch/app?index=4").body), erased);
    assert_eq!(actions(&server.get("/v1/keys/app?at=4&recursive=true").body), erased);
}

#[test]
fn no_command_prints_an_erased_value_as_an_empty_one() {
    let (dir, server) = start();
    for line in [
        "list /app --at 4 --json",
        "get /app/ --prefix --at 4 --json",
        "history /app/pw",
        "history /app/pw --json",
        "diff /app --from 4 --to 5",
        "diff /app --from 4 --json",
    ] {
        assert_marks_erasure(line, &quiet(run(&server, line)));
    }
    assert_eq!(quiet(run(&server, "list /app --at 4")), "/app/name\n/app/pw\n");
    let values = quiet(run(&server, "list /app --at 4 --values"));
    assert!(values.starts_with("/app/name\tshop\n/app/pw (erased "), "{values}");
    let pairs = noted(run(&server, "get /app/ --prefix --at 4"), 1, "of /app/pw was erased");
    assert_eq!(pairs, "/app/name\nshop\n");

    let log = export(&dir, &server);
    let log = log.to_str().unwrap();
    for line in [
        "log show",
        "log show --json",
        "log history /app/pw --json",
        "log diff 3 4 --json",
        "log replay --at 4",
        "log replay --at 4 --projection tree --json",
        "log replay --projection ring --json",
    ] {
        let (status, out, error) = run_with(line, &["-d", log]);
        assert_eq!(status, 0, "{line}: {error}");
        assert_marks_erasure(line, &out);
    }
    let (status, out, _) = run_with("log bisect --key /app/pw --value", &["", "-d", log]);
    assert_eq!(status, 1, "it never was empty: {out}");
}

#[test]
fn import_leaves_an_erased_value_out() {
    let (dir, server) = start();
    let file = dir.path().join("keys");
    let of_release = r#"{"action":"GET","key":"/app/pw","value":"","erased":{"index":8}}"#;
    for (keys, imported) in [
        (quiet(run(&server, "list /app -r --json --at 4")), "1 key"),
        (quiet(run(&server, "list /app/pw --prefix --json --at 4")), "0 keys"),
        (server.get("/v1/keys/app?at=4").body, "1 key"),
        (of_release.to_owned(), "0 keys"),
    ] {
        fs::write(&file, &keys).unwrap();
        let ran = run_with("import", &[file.to_str().unwrap(), "-u", &server.url]);
        let out = noted(ran, 8, "/app/pw: not imported: its value is erased");
        assert_eq!(out, format!("imported {imported}\n"), "{keys}");
        assert_eq!(quiet(run(&server, "get /app/pw")), "current\n");
    }
}

#[test]
fn feed_has_an_action_for_an_erased_value() {
    let (dir, server) = start();
    let expected =
        json!([["ERASED", null], ["ERASED", null], ["DELETE", null], ["SET", "current"]]);
    let log = export(&dir, &server);
    // The first value is a change from 3 on, and a key of the first state at 4.
    for start in ["3", "4"] {
        let line = format!("log feed --start {start}");
        let response = server.lines(&format!("/v1/feed?start={start}"), &[]);
        let past = response.take_while(|it| !it.contains("CAUGHT_UP"));
        let of_route = past.collect::<Vec<_>>().join("\n");
        let of_log = quiet(run_with(&line, &[log.to_str().unwrap()]));
        for feed in [of_route, of_log, quiet(run(&server, &line))] {
            assert_marks_erasure(&line, &feed);
            assert_eq!(actions(&feed), expected, "{feed}");
        }
    }
}

#[tokio::test]
async fn follower_marks_each_erased_value() {
    timeout::begin();
    let (_dir, server) = start();
    let follower = Follower::new([&server.url]).start(Start::After(EventNumber(3)));

    let events: Vec<_> = follower.events().map(Result::unwrap).take(4).collect().await;
    let changes: Vec<_> = events.iter().map(|event| &event.change).collect();
    assert!(
        matches!(
            changes[..],
            [
                Change::Set { value: first, .. },
                Change::Set { value: second, prev: Some(replaced), .. },
                Change::Delete { prev: deleted, .. },
                Change::Set { value: current, .. },
            ] if [first, second, replaced, deleted].into_iter().all(StoredValue::is_erased)
                && current.as_bytes() == b"current"
        ),
        "{changes:?}"
    );
}
