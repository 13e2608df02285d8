//! Watches of `etcd log replay --serve`.

use std::path::Path;

use tempfile::TempDir;

use crate::support::replay::Replay;
use crate::support::{Reply, Server, WAIT_TIMEOUT, agent, eventually};

fn watch(url: &str, key: &str, form: &str) -> Reply {
    Reply::read(agent(WAIT_TIMEOUT).post(format!("{url}/v1/watch{key}")).send(form)).unwrap()
}

#[test]
fn watches_get_the_responses_of_the_machine() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in ["a/x", "a/deep/y", "ab", "a/x"] {
        server.post(&format!("/v1/keys/{key}"), &[("value", "1")]);
    }
    server.delete("/v1/keys/a?recursive=true");
    let replay = Replay::serve(dir.path(), &[]);

    for (key, form) in [
        ("/a", "index=3"),
        ("/a", "index=5"),
        ("/a", "after=7"),
        ("/a", "index=4&children=true"),
        ("/a", "index=1&action=delete"),
        ("/", "index=1&prefix=/ab"),
        ("/a", "index=soon"),
        ("/ab", "index=6&timeout=0"),
        ("/a", "index=1&stream=true&bookmarks=true&timeout=0.2"),
    ] {
        let [live, replayed] = [&server.url, &replay.url].map(|url| watch(url, key, form));
        assert_eq!((replayed.status, &replayed.body), (live.status, &live.body), "{form}");
        assert_eq!(replayed.header("x-etcd-event"), live.header("x-etcd-event"), "{form}");
    }
}

#[test]
fn watch_ends_at_the_replayed_point() {
    let replay = Replay::serve(Path::new("examples/logs/first-etcd.jsonl"), &["--at", "4"]);
    assert_eq!(watch(&replay.url, "/message", "index=1&stream=true").body.lines().count(), 2);
    for form in ["", "index=5", "after=4", "after=18446744073709551615"] {
        let nothing = watch(&replay.url, "/message", form);
        assert_eq!((nothing.status, nothing.number("x-etcd-event")), (204, 4), "{form}");
    }
}

#[test]
fn watch_begins_more_than_a_thousand_events_before_the_end() {
    let dir = TempDir::new().unwrap();
    let time = r#""time":"2027-01-01T00:00:00Z""#;
    let commands = vec![r#"{"set":{"key":"/k","value":"v"}}"#; 1500].join(",");
    let log = dir.path().join("log.jsonl");
    std::fs::write(&log, format!(r#"{{"index":1,{time},"commands":[{commands}]}}"#)).unwrap();
    let replay = Replay::serve(&log, &["--without-end"]);
    assert_eq!(watch(&replay.url, "/k", "index=1&stream=true").body.lines().count(), 1500);
}

#[test]
fn watch_before_the_kept_history_is_refused() {
    let dir = TempDir::new().unwrap();
    let flags = "-c 0 -s 0 -m 2 --segment-bytes 4KiB --checkpoint-bytes 2KiB --retain 4KiB";
    let server = Server::start_with(dir.path(), &flags.split(' ').collect::<Vec<_>>());
    eventually("history is deleted", || {
        server.post("/v1/keys/k", &[("value", &"x".repeat(1000))]);
        // The oldest checkpoint has two events from before it.
        watch(&server.url, "/k", "index=10&timeout=0.1").status == 410
    });
    assert!(server.stop("-TERM").0.success());

    let replay = Replay::serve(dir.path(), &[]);
    let refused = watch(&replay.url, "/k", "index=3");
    assert_eq!(refused.status, 410, "{}", refused.body);
    let oldest =
        refused.body.trim().split("; ").find_map(|it| it.strip_prefix("the oldest is ")).unwrap();
    assert_eq!(watch(&replay.url, "/k", &format!("index={oldest}")).status, 200);
}

#[test]
fn watch_does_not_pass_a_gap_of_a_mirror() {
    let replay = Replay::serve(Path::new("tests/recorded/mirror.jsonl"), &["--without-end"]);
    assert_eq!(watch(&replay.url, "/unused", "index=1").header("x-etcd-error"), "mirror-gap");
    for key in ["/", "/unused"] {
        let stream = watch(&replay.url, key, "index=1&stream=true&bookmarks=true").body;
        assert!(stream.lines().last().unwrap().starts_with(r#"{"error":"#), "{stream}");
    }
}

#[test]
fn json_lines_are_labelled() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    assert_eq!(server.put("/v1/keys/d/a", &[("value", "1")]).status, 200);
    assert!(server.stop("-TERM").0.success());

    let replay = Replay::serve(dir.path(), &[]);
    for path in ["/v1/keys/d?recursive=true", "/v1/watch/d?stream=true&index=1"] {
        assert_eq!(replay.get(path).header("content-type"), "application/x-ndjson", "{path}");
    }
}
