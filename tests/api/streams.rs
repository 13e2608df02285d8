//! Watch streams: filters, progress information, and how a stream ends.

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Lines, Server};

/// Starts a machine with a small ring, so that watches also read the log.
fn small_ring() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", "10"]);
    (dir, server)
}

fn set(server: &Server, key: &str) {
    assert_eq!(server.post(&format!("/v1/keys{key}"), &[("value", "x")]).status, 200);
}

fn delete(server: &Server, key: &str) {
    assert_eq!(server.delete(&format!("/v1/keys{key}")).status, 200);
}

fn field<'a>(line: &'a Value, name: &str) -> &'a str {
    line[name].as_str().unwrap_or_default()
}

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// The lines of a stream up to an event.
fn upto(stream: &mut Lines, last: u64) -> Vec<Value> {
    let mut lines = Vec::new();
    while lines.last().is_none_or(|line: &Value| line["event"] != last) {
        lines.push(json(&stream.next().expect("the stream continues")));
    }
    lines
}

/// Sets and deletes keys below `/d`, one of which expires. Returns the event of the last write, to
/// `/d/end`.
fn many_changes(server: &Server) -> u64 {
    server.post("/v1/keys/d/short", &[("value", "x"), ("ttl", "1")]);
    for number in 0..10 {
        set(server, &format!("/d/{number}"));
        set(server, &format!("/d/deep/{number}"));
        set(server, &format!("/dd/{number}"));
        if number % 3 == 0 {
            delete(server, &format!("/d/{number}"));
            delete(server, &format!("/d/deep/{number}"));
        }
    }
    let expired = server.get("/v1/watch/d/short?action=expire&after=0").body;
    assert_eq!(field(&json(&expired), "action"), "DELETE");
    server.post("/v1/keys/d/end", &[("value", "x")]).number("x-etcd-event")
}

/// Whether a line matches a watch on `/d` with these fields.
fn fits(line: &Value, children: bool, actions: &str) -> bool {
    let rest = field(line, "key").strip_prefix("/d/");
    rest.is_some_and(|rest| !children || !rest.contains('/'))
        && actions.split(',').any(|action| action.to_uppercase() == field(line, "action"))
}

#[test]
fn filtered_watch_returns_the_matching_events_of_a_full_watch() {
    let (_dir, server) = small_ring();
    let last = many_changes(&server);
    let all = upto(&mut server.lines("/v1/watch/?stream=true&after=0", &[]), last);
    assert_eq!(all.len() as u64, last);
    for children in [false, true] {
        for actions in ["set", "delete", "expire", "set,expire", "set,delete,expire"] {
            let expected = all.iter().filter(|line| fits(line, children, actions));
            let expected: Vec<_> = expected.cloned().collect();
            let fields = format!("children={children}&action={actions}");
            assert!(!expected.is_empty(), "no event matches {fields}");
            let stream = format!("/v1/watch/d?stream=true&after=0&{fields}");
            let given: Vec<_> = server.lines(&stream, &[]).take(expected.len()).collect();
            let given: Vec<_> = given.iter().map(|line| json(line)).collect();
            assert_eq!(given, expected, "{fields}");
            // Long polls return the same events, and nothing after them.
            let mut after = 0;
            for line in &expected {
                let next = server.get(&format!("/v1/watch/d?after={after}&{fields}"));
                after = next.number("x-etcd-event");
                assert_eq!(line["event"], after, "{fields}");
            }
            let nothing = server.get(&format!("/v1/watch/d?after={after}&timeout=0.01&{fields}"));
            assert_eq!(nothing.status, 204, "{fields}: {}", nothing.body);
        }
    }
}

#[test]
fn long_poll_skips_events_that_do_not_match() {
    let (_dir, server) = small_ring();
    std::thread::scope(|scope| {
        let path = "/v1/watch/d?children=true&action=delete&after=2";
        let poll = scope.spawn(|| server.get(path).body);
        set(&server, "/d/a");
        set(&server, "/d/x/y");
        delete(&server, "/d/x/y");
        delete(&server, "/d/a");
        let line = poll.join().unwrap();
        assert!(line.starts_with(r#"{"action":"DELETE","key":"/d/a","#), "{line}");
    });
}

/// A client that continues where each response says misses no event and gets none twice, by event
/// number and by index, while the watch skips other events.
#[test]
fn poll_without_events_returns_where_to_continue() {
    let (_dir, server) = small_ring();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            (0..100).for_each(|number| set(&server, &format!("/d/{}/{number}", number % 4)));
            set(&server, "/d/2/end");
        });
        let polls = ["after=2", "index=3"].map(|start| {
            let server = &server;
            scope.spawn(move || {
                let (mut start, mut keys) = (start.to_owned(), Vec::new());
                let by_event = start.starts_with("after");
                while keys.last().is_none_or(|key| key != "/d/2/end") {
                    let reply = server.get(&format!("/v1/watch/d/2?timeout=0.002&{start}"));
                    let mut index = reply.header("x-etcd-index").parse::<u64>().unwrap();
                    if reply.status == 200 {
                        let line = json(&reply.body);
                        keys.push(field(&line, "key").to_owned());
                        index = line["index"].as_u64().unwrap();
                    }
                    if !by_event {
                        start = format!("index={}", index + 1);
                    } else if !reply.header("x-etcd-event").is_empty() {
                        start = format!("after={}", reply.header("x-etcd-event"));
                    }
                }
                keys
            })
        });
        writer.join().unwrap();
        let numbers = (0..100).filter(|number| number % 4 == 2);
        let expected: Vec<_> = numbers.map(|number| format!("/d/2/{number}")).collect();
        for poll in polls {
            let mut keys = poll.join().unwrap();
            assert_eq!(keys.pop().as_deref(), Some("/d/2/end"));
            assert_eq!(keys, expected);
        }
    });
}

#[test]
fn unknown_action_is_refused_by_name() {
    let (_dir, server) = small_ring();
    for (action, line) in [
        ("paint", "action: unknown action: paint\n"),
        ("set,Paint", "action: unknown action: Paint\n"),
        ("", "action: unknown action: (no name)\n"),
    ] {
        for path in ["watch/d?timeout=1", "keys/d?recursive=true"] {
            let reply = server.get(&format!("/v1/{path}&action={action}"));
            assert_eq!((reply.status, &*reply.body), (400, line), "{path}");
        }
    }
    assert_eq!(server.get("/v1/watch/d?children=x").body, "children must be true or false\n");
}

/// An expiry, and the deletion of a key with a TTL, contain the deadline.
#[test]
fn expiry_event_contains_the_deadline() {
    let (_dir, server) = small_ring();
    let mut stream = server.lines("/v1/watch/?stream=true&after=2", &[]);
    server.post("/v1/keys/b", &[("value", "x"), ("ttl", "100")]);
    delete(&server, "/b");
    server.post("/v1/keys/a", &[("value", "x"), ("ttl", "1")]);
    let lines = upto(&mut stream, 6);
    let (set_b, deleted, set_a, expired) = (&lines[0], &lines[1], &lines[2], &lines[3]);
    assert_eq!(field(expired, "action"), "EXPIRE");
    assert!(!field(expired, "expiration").is_empty());
    assert_eq!(expired["expiration"], set_a["expiration"]);
    assert_eq!(deleted["expiration"], set_b["expiration"]);
    assert_ne!(expired["expiration"], set_b["expiration"]);
    // It did not expire before the deadline.
    let time =
        |line: &Value, name| chrono::DateTime::parse_from_rfc3339(field(line, name)).unwrap();
    assert!(time(expired, "time") >= time(expired, "expiration"));
    // The same in a long poll.
    let one = json(&server.get("/v1/watch/a?action=expire&after=2").body);
    assert_eq!(one["expiration"], set_a["expiration"]);
}

/// A bookmark comes after 15 seconds without events.
#[test]
#[ignore = "slow_machine"]
fn quiet_stream_gets_bookmarks() {
    let (_dir, server) = small_ring();
    set(&server, "/d/a");
    let path = "/v1/watch/d?after=2";
    let mut lines = server.lines(&format!("{path}&stream=true&bookmarks=true"), &[]);
    let mut events = server.lines(path, &[("Accept", "text/event-stream")]);
    let mut bare = server.lines(&format!("{path}&stream=true"), &[]);
    assert_eq!(json(&lines.next().unwrap())["event"], 3);
    assert_eq!(json(&bare.next().unwrap())["event"], 3);
    assert_eq!(events.by_ref().take(3).count(), 3);
    (0..20).for_each(|number| set(&server, &format!("/elsewhere/{number}")));
    // None of these events is sent, but the bookmark is after them.
    let bookmark = json(&lines.next().unwrap());
    assert_eq!(field(&bookmark, "action"), "BOOKMARK");
    assert_eq!((&bookmark["index"], &bookmark["event"]), (&23.into(), &23.into()));
    assert!(!field(&bookmark, "time").is_empty());
    assert_eq!(events.by_ref().take(3).collect::<Vec<_>>(), [":", "id: 23", ""]);
    // The stream continues from there.
    set(&server, "/d/b");
    assert_eq!(json(&lines.next().unwrap())["event"], 24);
    assert_eq!(json(&bare.next().unwrap())["event"], 24);
    let mut resumed =
        server.lines(path, &[("Accept", "text/event-stream"), ("Last-Event-ID", "23")]);
    for stream in [&mut events, &mut resumed] {
        assert_eq!(stream.next().unwrap(), "id: 24");
    }
}

/// A client that continues after the last line of a stream gets each later event once.
#[test]
fn stopping_machine_ends_streams_with_a_bookmark() {
    let (dir, server) = small_ring();
    let fields = "stream=true&after=2&bookmarks=true";
    let mut lines = server.lines(&format!("/v1/watch/d?{fields}"), &[]);
    let mut events = server.lines("/v1/watch/d?after=2", &[("Accept", "text/event-stream")]);
    let mut ahead = server.lines("/v1/watch/d?stream=true&bookmarks=true&index=100", &[]);
    set(&server, "/d/a");
    set(&server, "/elsewhere");
    assert_eq!(json(&lines.next().unwrap())["event"], 3);
    assert_eq!(events.by_ref().take(3).count(), 3);
    let (status, _) = server.stop("-TERM");
    assert!(status.success());
    let bookmark = json(&lines.next().unwrap());
    let place = (field(&bookmark, "action"), &bookmark["index"], &bookmark["event"]);
    assert_eq!(place, ("BOOKMARK", &4.into(), &4.into()));
    assert_eq!(lines.next(), None);
    assert_eq!(events.collect::<Vec<_>>(), [":", "id: 4", ""]);
    assert_eq!(ahead.next().unwrap(), r#"{"action":"BOOKMARK","index":99}"#);

    let server = Server::start(dir.path());
    set(&server, "/d/b");
    let next = server.get("/v1/watch/d?after=4").body;
    assert!(next.contains(r#""key":"/d/b""#), "{next}");
}

#[test]
fn stream_that_times_out_ends_with_a_bookmark_if_requested() {
    let (_dir, server) = small_ring();
    set(&server, "/elsewhere");
    let fields = "stream=true&bookmarks=true&timeout=0.05";
    let ended = server.get(&format!("/v1/watch/d?{fields}")).body;
    let place = json(&ended);
    assert_eq!((&place["index"], &place["event"]), (&3.into(), &3.into()));
    assert_eq!(server.get("/v1/watch/d?stream=true&timeout=0.05").body, "");
}
