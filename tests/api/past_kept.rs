//! Retained history: the same after any restart, even if the event store is lost or damaged.
//! Deleted history is reported as deleted.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::api::past::{ARGS, json, restore, set};
use crate::support::{Server, eventually};

/// The responses to various requests about the past.
fn responses(server: &Server) -> Vec<String> {
    let mut paths = vec![
        "/v1/history/k?recursive=true".to_owned(),
        "/v1/history/k/7?reverse=true".to_owned(),
        "/v1/history/k?recursive=true&from=40&to=90".to_owned(),
        "/v1/diff/k?from=20&to=150".to_owned(),
    ];
    paths.extend([3, 60, 150, 199].map(|at| format!("/v1/keys/k?recursive=true&at={at}")));
    let ask = |path: &String| {
        let mut body = String::new();
        eventually("the history has been read from the log", || {
            let reply = server.get(path);
            body.clone_from(&reply.body);
            if reply.status == 503 {
                assert_eq!(body, "history is still being read from the log\n");
            } else {
                assert_eq!(reply.status, 200, "{path}: {body}");
            }
            reply.status == 200
        });
        body
    };
    paths.iter().map(ask).collect()
}

fn event_files(dir: &Path) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(dir.join("events")).unwrap();
    let files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    assert!(!files.is_empty(), "the event store has no file");
    files
}

#[test]
fn history_is_the_same_after_any_restart() {
    let dir = TempDir::new().unwrap();
    let args = [&ARGS[..], &["--checkpoint-bytes", "20000"]].concat();
    let mut server = Server::start_with(dir.path(), &args);
    let value = "v".repeat(300);
    for number in 0..200 {
        set(&server, &format!("/k/{}", number % 17), &format!("{value}{number}"));
    }
    let expected = responses(&server);
    server.stop("-KILL");
    server = Server::start_with(dir.path(), &args);
    assert_eq!(responses(&server), expected, "after SIGKILL");
    assert!(server.stop("-TERM").0.success());
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    server = Server::start_with(dir.path(), &args);
    assert_eq!(responses(&server), expected, "without the event store");
    assert!(server.stop("-TERM").0.success());
    for at in [3, 70, 400] {
        for path in event_files(dir.path()) {
            let mut bytes = fs::read(&path).unwrap();
            let at = at % bytes.len();
            bytes[at] ^= 4;
            fs::write(&path, bytes).unwrap();
        }
        server = Server::start_with(dir.path(), &args);
        assert_eq!(responses(&server), expected, "with byte {at} of all files changed");
        assert!(server.stop("-TERM").0.success());
    }
}

#[test]
fn machine_without_event_store_returns_an_error() {
    let dir = TempDir::new().unwrap();
    drop(Server::start_with(dir.path(), &ARGS));
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    fs::write(dir.path().join("events"), "in the way").unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let reply = server.get("/v1/keys/?at=1");
    assert_eq!((reply.status, &*reply.body), (503, "this machine stores no events\n"));
}

/// The oldest retained index, from the error for an older one.
fn oldest(server: &Server) -> Option<u64> {
    let reply = server.get("/v1/keys/k?at=3");
    (reply.status == 410).then(|| {
        let rest = reply.body.strip_prefix("at: 3 is no longer kept; the oldest is ").unwrap();
        rest.trim_end().parse().unwrap()
    })
}

#[test]
fn deleted_history_is_reported_as_deleted() {
    let dir = TempDir::new().unwrap();
    let more = ["--segment-bytes", "4096", "--checkpoint-bytes", "8000", "--retain", "1KiB"];
    let args = [&ARGS[..], &more].concat();
    let mut server = Server::start_with(dir.path(), &args);
    let value = "v".repeat(100);
    for number in 0..300 {
        set(&server, &format!("/k/{number}"), &value);
    }
    eventually("the oldest history is deleted", || oldest(&server).is_some());
    let check = |server: &Server| {
        let oldest_now = oldest(server).unwrap();
        let (last, first) = (oldest_now - 1, oldest_now);
        let gone = |field: &str, at: u64| {
            (410, format!("{field}: {at} is no longer kept; the oldest is {first}\n"))
        };
        let asked = [
            (format!("/v1/keys/k?at={last}"), gone("at", last)),
            (format!("/v1/list/k?at={last}"), gone("at", last)),
            (format!("/v1/history/k?from={last}"), gone("from", last)),
            ("/v1/history/k?from=0".to_owned(), gone("from", 0)),
            (format!("/v1/history/k?from={first}&to={last}"), gone("to", last)),
            (format!("/v1/diff/k?from={last}"), gone("from", last)),
        ];
        let asked = asked.map(|(path, expected)| {
            let reply = server.get(&path);
            (path, (reply.status, reply.body), expected)
        });
        let form = [("at", &*last.to_string()), ("dry_run", "true")];
        let refused = restore(server, "/k", &form);
        let at = server.get(&format!("/v1/keys/k?recursive=true&at={first}"));
        let history = server.get("/v1/history/?recursive=true");
        let diff = server.get(&format!("/v1/diff/k?from={first}"));
        if oldest(server) != Some(first) {
            return false;
        }
        for (path, found, expected) in asked {
            assert_eq!(found, expected, "{path}");
        }
        assert_eq!((refused.status, refused.body), gone("at", last));
        // Command 3 set the first key.
        assert_eq!((at.status, at.body.lines().count() as u64), (200, first - 2));
        let begins = json(history.body.lines().next().unwrap())["index"].as_u64();
        assert_eq!((history.status, begins), (200, Some(first)));
        assert_eq!((diff.status, diff.body.lines().count() as u64), (200, 302 - first));
        true
    };
    eventually("no more history is deleted", || check(&server));
    // Without an event store, the machine asks clients to wait until it has read the log, and then
    // responds the same.
    assert!(server.stop("-TERM").0.success());
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    server = Server::start_with(dir.path(), &args);
    eventually("the events are stored again", || {
        let reply = server.get("/v1/history/?recursive=true");
        let by_time = server.get("/v1/keys/k?at=-0s");
        assert!([200, 503].contains(&reply.status) && by_time.status == 200, "{}", reply.body);
        reply.status == 200
    });
    eventually("no more history is deleted", || check(&server));
}
