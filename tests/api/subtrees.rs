//! Reads of subtrees and pages of listings: sorted, complete, and followed without gaps or repeats.

use std::collections::BTreeMap;

use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Lines, Server};

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    // A ring so small that streams have to read the log.
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-m", "10"]);
    (dir, server)
}

fn set(server: &Server, key: &str, value: &str) -> u64 {
    let reply = server.post(&format!("/v1/keys{key}"), &[("value", value)]);
    assert_eq!(reply.status, 200, "{}", reply.body);
    reply.number("x-etcd-event")
}

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn field<'a>(line: &'a Value, name: &str) -> &'a str {
    line[name].as_str().unwrap_or_default()
}

#[test]
fn search_ignores_case_only_on_request() {
    let (_dir, server) = fresh();
    for (key, value) in [("/d/Shop", "1"), ("/d/a", "workSHOP"), ("/d/b", "Οδοσήμανση")] {
        set(&server, key, value);
    }
    let found = |query: &str| -> Vec<String> {
        let reply = server.get(&format!("/v1/keys/d?recursive=true&{query}"));
        reply.body.lines().map(|line| field(&json(line), "key").to_owned()).collect()
    };
    assert_eq!(found("match=Shop"), ["/d/Shop"]);
    assert_eq!(found("match=shop&ignore_case=true"), ["/d/Shop", "/d/a"]);
    // "ΟΔΟΣ" ends with a sigma, which in the value is within a word.
    assert_eq!(found("match=%CE%9F%CE%94%CE%9F%CE%A3&ignore_case=true"), ["/d/b"]);
}

/// A client's copy of a subtree, built from the lines of a stream.
#[derive(Debug, Default)]
struct Folded {
    keys: BTreeMap<String, String>,
    event: u64,
}

impl Folded {
    /// Applies a line.
    fn take(&mut self, line: &Value) {
        let key = field(line, "key").to_owned();
        match field(line, "action") {
            "GET" => {
                assert_eq!(self.event, 0, "a line of the state after its end: {line}");
                assert!(self.keys.insert(key, field(line, "value").to_owned()).is_none());
                return;
            }
            "STATE" => assert_eq!(self.event, 0),
            "SET" => {
                let before = self.keys.insert(key, field(line, "value").to_owned());
                assert_eq!(before.as_deref(), line["prevValue"].as_str(), "{line}");
            }
            _ if line["dir"] == true => {}
            _ => {
                let before = self.keys.remove(&key);
                assert_eq!(before.as_deref(), line["prevValue"].as_str(), "{line}");
            }
        }
        let event = line["event"].as_u64().unwrap();
        assert!(event > self.event, "{line}");
        self.event = event;
    }

    fn take_upto(&mut self, stream: &mut Lines, event: u64) {
        while self.event < event {
            self.take(&json(&stream.next().expect("the stream continues")));
        }
    }
}

/// The current files below a key.
fn now(server: &Server, key: &str) -> BTreeMap<String, String> {
    let lines = server.get(&format!("/v1/keys{key}?recursive=true")).body;
    let lines = lines.lines().map(json);
    lines.map(|line| (field(&line, "key").to_owned(), field(&line, "value").to_owned())).collect()
}

#[test]
fn subtree_has_a_line_for_each_file_sorted_by_key() {
    let (_dir, server) = fresh();
    for key in ["/d/b", "/d/a/x/1", "/d/a-b", "/d/a/x-y", "/d/z", "/da", "/d/a/w"] {
        set(&server, key, "1");
    }
    server.delete("/v1/keys/d/z");
    let subtree = server.get("/v1/keys/d/?recursive=true");
    let line =
        |key| format!("{{\"action\":\"GET\",\"key\":\"{key}\",\"value\":\"1\",\"index\":10}}\n");
    let keys = ["/d/a-b", "/d/a/w", "/d/a/x-y", "/d/a/x/1", "/d/b"];
    assert!(keys.is_sorted());
    assert_eq!(subtree.body, keys.map(line).concat());
    assert_eq!(subtree.header("content-type"), "application/x-ndjson");
    assert_eq!((subtree.number("x-etcd-index"), subtree.number("x-etcd-event")), (10, 10));
    let children = server.get("/v1/keys/d/?recursive=true&children=true").body;
    assert_eq!(children, ["/d/a-b", "/d/b"].map(line).concat());
    // A file is a single line, a missing key an error, and an empty directory has no lines.
    assert_eq!(server.get("/v1/keys/d/a/w?recursive=true").body, line("/d/a/w"));
    assert_eq!(server.get("/v1/keys/nothing?recursive=true").status, 404);
    server.delete("/v1/keys/d/a/x/1");
    assert_eq!(server.get("/v1/keys/d/a/x?recursive=true").body, "");
    let root = now(&server, "/");
    assert!(root.contains_key("/_etcd/cluster") && root.contains_key("/da"), "{root:?}");
}

#[test]
fn subtree_stream_continues_with_events_after_its_state() {
    let (_dir, server) = fresh();
    set(&server, "/d/a", "1");
    let path = "/v1/keys/d/?recursive=true&stream=true";
    let mut stream = server.lines(path, &[]);
    assert_eq!(stream.next().unwrap(), r#"{"action":"GET","key":"/d/a","value":"1","index":3}"#);
    let state = stream.next().unwrap();
    let begins = r#"{"action":"STATE","key":"/d","index":3,"event":3,"time":""#;
    assert!(state.starts_with(begins), "{state}");
    set(&server, "/dd", "1");
    set(&server, "/d/b/c", "2");
    let event = stream.next().unwrap();
    let begins = r#"{"action":"SET","key":"/d/b/c","value":"2","newKey":true,"index":5,"event":5,"#;
    assert!(event.starts_with(begins), "{event}");
    // The events are filtered like those of a watch.
    let mut filtered = server.lines(&format!("{path}&children=true&action=delete"), &[]);
    assert!(filtered.next().unwrap().contains(r#""key":"/d/a""#));
    assert!(filtered.next().unwrap().contains(r#""action":"STATE""#));
    set(&server, "/d/a", "3");
    server.delete("/v1/keys/d/b/c");
    server.delete("/v1/keys/d/a");
    assert_eq!(json(&filtered.next().unwrap())["event"], 8);
}

#[test]
fn subtree_stream_of_a_missing_directory_waits_for_its_keys() {
    let (_dir, server) = fresh();
    let mut stream = server.lines("/v1/keys/d/?recursive=true&stream=true", &[]);
    assert!(
        stream.next().unwrap().starts_with(r#"{"action":"STATE","key":"/d","index":2,"event":2"#)
    );
    set(&server, "/d/a", "1");
    assert!(stream.next().unwrap().starts_with(r#"{"action":"SET","key":"/d/a""#));
}

#[test]
fn subtree_as_server_sent_events_resumes_after_its_state() {
    let (_dir, server) = fresh();
    set(&server, "/d/a", "1");
    let (path, accept) = ("/v1/keys/d/?recursive=true", ("Accept", "text/event-stream"));
    let mut stream = server.lines(path, &[accept]);
    assert!(stream.next().unwrap().starts_with(r#"data: {"action":"GET","key":"/d/a""#));
    assert_eq!(stream.next().unwrap(), "");
    assert_eq!(stream.next().unwrap(), "id: 3");
    assert!(stream.next().unwrap().starts_with(r#"data: {"action":"STATE","key":"/d""#));
    assert_eq!(stream.next().unwrap(), "");
    set(&server, "/d/b", "2");
    assert_eq!(stream.next().unwrap(), "id: 4");
    let mut resumed = server.lines(path, &[accept, ("Last-Event-ID", "3")]);
    assert_eq!(resumed.next().unwrap(), "id: 4");
    let after = server.lines(&format!("{path}&stream=true&after=3"), &[]).next().unwrap();
    assert!(after.contains(r#""event":4,"#), "{after}");
}

/// While others write, delete and let keys expire, streams that start at different times all lead
/// to the same state.
#[test]
fn subtree_streams_lead_to_the_same_state_during_writes() {
    let (_dir, server) = fresh();
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..3)
            .map(|writer| {
                let server = &server;
                scope.spawn(move || {
                    for number in 0..80_u32 {
                        let key = format!("/v1/keys/d/{writer}/{}/{}", number % 3, number * 7 % 11);
                        let value = format!("{writer}-{number}");
                        match number % 5 {
                            0 => drop(server.delete(&key)),
                            1 => drop(server.post(&key, &[("value", &*value), ("ttl", "1")])),
                            _ => drop(server.post(&key, &[("value", &*value)])),
                        }
                    }
                })
            })
            .collect();
        let clients: Vec<_> = (0..6)
            .map(|_| {
                let mut stream = server.lines("/v1/keys/d/?recursive=true&stream=true", &[]);
                let mut folded = Folded::default();
                // Each stream has begun before the next one starts.
                folded.take(&json(&stream.next().unwrap()));
                (stream, folded)
            })
            .collect();
        for writer in writers {
            writer.join().unwrap();
        }
        // All keys with a TTL have expired before this one.
        server.post("/v1/keys/d/last", &[("value", "x"), ("ttl", "1")]);
        let gone = server.get("/v1/watch/d/last?action=expire&after=0");
        let end = gone.number("x-etcd-event");
        let expected = now(&server, "/d/");
        assert!(!expected.is_empty());
        for (mut stream, mut folded) in clients {
            folded.take_upto(&mut stream, end);
            assert_eq!(folded.keys, expected);
        }
    });
}

/// A stream of the root returns every event after its initial state.
#[test]
fn stream_of_the_root_has_every_event_after_its_state() {
    let (_dir, server) = fresh();
    std::thread::scope(|scope| {
        let server = &server;
        let writer = scope.spawn(move || {
            (0..200).map(|number| set(server, &format!("/k/{}", number % 20), "x")).last().unwrap()
        });
        let mut streams: Vec<_> =
            (0..5).map(|_| server.lines("/v1/keys/?recursive=true&stream=true", &[])).collect();
        let last = writer.join().unwrap();
        for stream in &mut streams {
            let state =
                stream.map(|line| json(&line)).find(|line| field(line, "action") == "STATE");
            let first = state.unwrap()["event"].as_u64().unwrap() + 1;
            for number in first..=last {
                assert_eq!(json(&stream.next().unwrap())["event"], number);
            }
        }
    });
}

/// Reads a listing in pages, each from where the previous one says.
fn in_pages(server: &Server, path: &str, limit: usize) -> Vec<String> {
    let (mut parts, mut start) = (Vec::new(), String::new());
    loop {
        let sign = if path.contains('?') { '&' } else { '?' };
        let part = server.get(&format!("{path}{sign}limit={limit}&start={start}"));
        assert_eq!(part.status, 200, "{}", part.body);
        parts.push(part.body.trim_end().to_owned());
        part.header("x-etcd-next").clone_into(&mut start);
        if start.is_empty() {
            return parts;
        }
    }
}

#[test]
fn pages_of_a_listing_together_are_complete() {
    let (_dir, server) = fresh();
    for key in ["a%20b", "a%26b", "a%2Bb", "a-b", "a/x", "a/y/z", "%C3%9F", "%22q%22", "z%25"] {
        set(&server, &format!("/d/{key}"), "1");
    }
    let whole = |path: &str| server.get(path).body.trim_end().to_owned();
    for limit in [1, 2, 3, 7, 100] {
        let lists = in_pages(&server, "/v1/list/d/", limit);
        assert_eq!(lists.join(" "), whole("/v1/list/d/"), "{limit}");
        let arrays = in_pages(&server, "/v1/keys/d", limit);
        let inner: Vec<_> = arrays.iter().map(|part| &part[1..part.len() - 1]).collect();
        assert_eq!(format!("[{}]", inner.join(",")), whole("/v1/keys/d"), "{limit}");
        let subtrees = in_pages(&server, "/v1/keys/d?recursive=true", limit);
        assert_eq!(subtrees.join("\n"), whole("/v1/keys/d?recursive=true"), "{limit}");
        assert!(subtrees.iter().all(|part| part.lines().count() <= limit));
        let root = in_pages(&server, "/v1/keys/?recursive=true", limit);
        assert_eq!(root.join("\n"), whole("/v1/keys/?recursive=true"), "{limit}");
    }
    // For a subtree, the next start is relative to the directory.
    let part = server.get("/v1/keys/d?recursive=true&limit=5&start=a");
    assert_eq!(part.next_entry(), "a/y/z");
    let all = server.get("/v1/keys/d?limit=7");
    assert_eq!(all.next_entry(), "%C3%9F");
    assert_eq!(server.get("/v1/keys/d?limit=8&start=a").header("x-etcd-next"), "");
    assert_eq!(server.get("/v1/keys/d/a-b?recursive=true&limit=1").header("x-etcd-next"), "");
}

#[test]
fn invalid_page_is_refused() {
    let (_dir, server) = fresh();
    set(&server, "/d/a/b", "1");
    let limit = "limit must be a whole number, 1 or more\n";
    let start = "start must be a key below the directory\n";
    for (path, line) in [
        ("/v1/keys/d?limit=0", limit),
        ("/v1/keys/d/a/b?limit=x", limit),
        ("/v1/list/d?limit=-1", limit),
        ("/v1/keys/d?recursive=true&limit=1.5", limit),
        ("/v1/keys/d?start=a/b", start),
        ("/v1/list/d?start=..", start),
        ("/v1/keys/d?recursive=true&start=/", start),
        (
            "/v1/keys/d?recursive=true&stream=true&limit=5",
            "stream cannot be combined with limit or start\n",
        ),
        ("/v1/keys/d?recursive=maybe", "recursive must be true or false\n"),
    ] {
        let reply = server.get(path);
        assert_eq!((reply.status, &*reply.body), (400, line), "{path}");
    }
    // Writes do not accept these fields.
    let refused = server.post("/v1/keys/d/a/b?limit=5", &[("value", "x")]);
    assert_eq!((refused.status, &*refused.body), (400, "unknown field: limit\n"));
}
