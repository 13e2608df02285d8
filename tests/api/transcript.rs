//! The transcript in the README of the first etcd, against a real process.

use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::{Reply, Server, eventually};

fn fresh() -> (TempDir, Server) {
    let dir = TempDir::new().unwrap();
    let server = Server::start(&dir.path().join("node"));
    (dir, server)
}

/// Removes the expiration from a line, and checks its format: RFC 3339 with nanoseconds and an
/// offset.
fn without_expiration(line: &str) -> String {
    let (before, rest) = line.split_once(r#""expiration":""#).expect("an expiration");
    let (expiration, after) = rest.split_once(r#"","#).expect("a field after it");
    let time = chrono::DateTime::parse_from_rfc3339(expiration).expect("RFC 3339");
    assert_eq!(time.to_rfc3339_opts(chrono::SecondsFormat::Nanos, false), expiration);
    format!("{before}{after}")
}

#[test]
fn every_line_of_the_transcript_matches() {
    let (_dir, server) = fresh();
    assert_transcript(&server, 0);
}

/// A machine on which other commands have already taken some indexes.
struct WithOffset<'s> {
    server: &'s Server,
    taken: u64,
}

impl WithOffset<'_> {
    /// Subtracts these from the indexes in a response.
    fn first(&self, mut reply: Reply) -> Reply {
        let name = "\"index\":";
        let parts: Vec<_> = reply.body.split(name).map(str::to_owned).collect();
        let parts = parts.iter().enumerate().map(|(at, part)| {
            let end = part.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(part.len());
            let index = part[..end].parse::<u64>().ok().filter(|_| at > 0);
            index.map_or(part.clone(), |index| format!("{}{}", index - self.taken, &part[end..]))
        });
        reply.body = parts.collect::<Vec<_>>().join(name);
        reply
    }

    fn get(&self, path: &str) -> Reply {
        self.first(self.server.get(path))
    }

    fn delete(&self, path: &str) -> Reply {
        self.first(self.server.delete(path))
    }

    fn post(&self, path: &str, form: &[(&str, &str)]) -> Reply {
        let index = form.iter().find(|(name, _)| *name == "index").map(|(_, index)| *index);
        let index = index.map(|index| (index.parse::<u64>().unwrap() + self.taken).to_string());
        let form = form.iter().map(|(name, value)| match &index {
            Some(index) if *name == "index" => (*name, &**index),
            _ => (*name, *value),
        });
        self.first(self.server.post(path, &form.collect::<Vec<_>>()))
    }
}

/// Runs the transcript against a machine without other keys, after `taken` additional commands.
pub(crate) fn assert_transcript(server: &Server, taken: u64) {
    let server = &WithOffset { server, taken };
    let message = "/v1/keys/message";
    assert_eq!(
        server.post(message, &[("value", "Hello world")]).body,
        "{\"action\":\"SET\",\"key\":\"/message\",\"value\":\"Hello world\",\"newKey\":true,\"index\":3}\n"
    );
    assert_eq!(
        server.get(message).body,
        "{\"action\":\"GET\",\"key\":\"/message\",\"value\":\"Hello world\",\"index\":3}\n"
    );
    assert_eq!(
        server.post(message, &[("value", "Hello etcd")]).body,
        "{\"action\":\"SET\",\"key\":\"/message\",\"prevValue\":\"Hello world\",\"value\":\"Hello etcd\",\"index\":4}\n"
    );
    assert_eq!(
        server.delete(message).body,
        "{\"action\":\"DELETE\",\"key\":\"/message\",\"prevValue\":\"Hello etcd\",\"index\":5}\n"
    );

    let set = server.post("/v1/keys/foo", &[("value", "bar"), ("ttl", "5")]);
    assert_eq!(
        without_expiration(&set.body),
        "{\"action\":\"SET\",\"key\":\"/foo\",\"value\":\"bar\",\"newKey\":true,\"ttl\":4,\"index\":6}\n"
    );
    let expired = server.get("/v1/watch/foo?timeout=30");
    assert_eq!(
        without_expiration(&expired.body),
        "{\"action\":\"DELETE\",\"key\":\"/foo\",\"prevValue\":\"bar\",\"index\":6}\n"
    );
    let gone = server.get("/v1/keys/foo");
    assert_eq!((gone.status, &*gone.body), (404, "404 page not found\n"));

    let barbar = "{\"action\":\"SET\",\"key\":\"/foo/foo\",\"value\":\"barbar\",\"newKey\":true,\"index\":7}\n";
    std::thread::scope(|scope| {
        // The watch from this index returns the event, whether it begins before or after the write.
        let watch = scope.spawn(|| server.post("/v1/watch/foo", &[("index", "7")]).body);
        assert_eq!(server.post("/v1/keys/foo/foo", &[("value", "barbar")]).body, barbar);
        assert_eq!(watch.join().unwrap(), barbar);
    });
    assert_eq!(server.post("/v1/watch/foo", &[("index", "7")]).body, barbar);
    locks_and_listings(server);
}

fn locks_and_listings(server: &WithOffset<'_>) {
    assert_eq!(
        server.post("/v1/keys/testAndSet", &[("value", "one")]).body,
        "{\"action\":\"SET\",\"key\":\"/testAndSet\",\"value\":\"one\",\"newKey\":true,\"index\":8}\n"
    );
    let failed =
        server.post("/v1/testAndSet/testAndSet", &[("prevValue", "two"), ("value", "three")]);
    assert_eq!((failed.status, &*failed.body), (400, "Test one==two fails\n"));
    assert_eq!(
        server.post("/v1/testAndSet/testAndSet", &[("prevValue", "one"), ("value", "two")]).body,
        "{\"action\":\"SET\",\"key\":\"/testAndSet\",\"prevValue\":\"one\",\"value\":\"two\",\"index\":10}\n"
    );
    assert_eq!(
        server.post("/v1/keys/foo/foo_dir/bar", &[("value", "barbarbar")]).body,
        "{\"action\":\"SET\",\"key\":\"/foo/foo_dir/bar\",\"value\":\"barbarbar\",\"newKey\":true,\"index\":11}\n"
    );
    assert_eq!(
        server.get("/v1/list/foo/").body,
        "{\"Key\":\"foo\",\"Value\":\"barbar\",\"Type\":\"f\"} {\"Key\":\"foo_dir\",\"Value\":\".\",\"Type\":\"d\"}\n"
    );
    assert_eq!(
        server.get("/v1/keys/foo").body,
        "[{\"action\":\"GET\",\"key\":\"/foo/foo\",\"value\":\"barbar\",\"index\":11},\
         {\"action\":\"GET\",\"key\":\"/foo/foo_dir\",\"dir\":true,\"index\":11}]\n"
    );
}

#[test]
fn live_watch_sees_the_next_event() {
    let (_dir, server) = fresh();
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| server.get("/v1/watch/foo?timeout=50"));
        // The watch may begin late, so the writes are repeated until one is the next event for it.
        while !watch.is_finished() {
            server.post("/v1/keys/other", &[("value", "x")]);
            server.post("/v1/keys/foo/foo", &[("value", "barbar")]);
        }
        let seen = watch.join().unwrap();
        assert!(seen.body.starts_with(r#"{"action":"SET","key":"/foo/foo""#), "{}", seen.body);
    });
}

#[test]
fn leader_machines_version_and_health_are_served() {
    let (_dir, server) = fresh();
    // Existing programs use the whole body as an address, so it has no newline.
    for path in ["/leader", "/v1/leader"] {
        assert_eq!(server.get(path).body, server.peer_url);
    }
    assert_eq!(server.get("/v1/machines").body, server.url);
    assert_eq!(server.get("/version").body, format!("etcd {}\n", env!("CARGO_PKG_VERSION")));
    assert_eq!(server.get("/health").body, "{\"health\":\"true\"}\n");
    let machine = server.get("/v1/keys/_etcd/machines/node").body;
    assert!(machine.contains(&server.url) && machine.contains(&server.peer_url), "{machine}");
}

/// Like Go's `encoding/json` in 2013, wherever a client's text appears in JSON.
#[test]
fn json_text_is_escaped_like_in_the_first_etcd() {
    let (_dir, server) = fresh();
    let text = "<a&b>\u{2028}\u{2029}\t\n";
    let escaped = r"\u003ca\u0026b\u003e\u2028\u2029\u0009\n";
    let path = "/v1/keys/dir/%3Ca%26b%3E%E2%80%A8%E2%80%A9%09%0A";
    server.post(path, &[("value", text)]);
    let set = server.post(path, &[("value", text)]).body;
    let expected = format!(
        "{{\"action\":\"SET\",\"key\":\"/dir/{escaped}\",\"prevValue\":\"{escaped}\",\"value\":\"{escaped}\",\"index\":4}}\n"
    );
    assert_eq!(set, expected);
    let got = format!("\"key\":\"/dir/{escaped}\",\"value\":\"{escaped}\"");
    assert!(server.get(path).body.contains(&got));
    assert!(server.get("/v1/keys/dir").body.contains(&got));
    let listed = format!("{{\"Key\":\"{escaped}\",\"Value\":\"{escaped}\",\"Type\":\"f\"}}\n");
    assert_eq!(server.get("/v1/list/dir").body, listed);
    // A watch and a stream, live and from history, return the same bytes as the write.
    assert_eq!(server.get("/v1/watch/dir?index=4").body, set);
    let line = server.lines("/v1/watch/dir?index=4&stream=true", &[]).next().unwrap();
    assert!(line.starts_with(set.trim_end().trim_end_matches('}')), "{line}");
}

#[test]
fn every_response_names_its_index_and_term() {
    let (_dir, server) = fresh();
    let set = server.post("/v1/keys/a", &[("value", "1")]);
    assert_eq!((set.number("x-etcd-index"), set.number("x-etcd-event")), (3, 3));
    let missing = server.delete("/v1/keys/b");
    assert_eq!((missing.status, missing.number("x-etcd-index")), (404, 4));
    let get = server.get("/v1/keys/a");
    assert_eq!((get.number("x-etcd-index"), get.number("x-raft-term")), (4, 1));
    assert_eq!(get.header("content-type"), "application/json");
    assert_eq!(server.get("/version").header("content-type"), "text/plain; charset=utf-8");
    // Raft's first entries are a membership and the blank entry of the new leader.
    assert_eq!(get.number("x-raft-index"), 5);
    let cluster = server.get("/v1/keys/_etcd/cluster");
    let id = cluster.header("x-etcd-cluster-id");
    assert!(cluster.body.contains(&format!(r#""value":"{id} format=11""#)), "{}", cluster.body);
}

#[test]
fn key_does_not_expire_early() {
    let (_dir, server) = fresh();
    let mut stream = server.lines("/v1/watch/?stream=true&index=3", &[]);
    let asked = Instant::now();
    let set = server.post("/v1/keys/soon", &[("value", "x"), ("ttl", "1")]);
    assert!(stream.next().unwrap().contains(r#""action":"SET","key":"/soon""#));
    let expired = stream.next().unwrap();
    let waited = asked.elapsed();
    // Never early. The benchmarks measure how late it may be.
    assert!(waited >= Duration::from_secs(1), "{waited:?}");
    assert!(
        expired.starts_with(r#"{"action":"EXPIRE","key":"/soon","prevValue":"x""#),
        "{expired}"
    );
    let deadline = time_in(&set.body, "expiration");
    assert!(time_in(&expired, "time") >= deadline, "{expired}");
    assert_eq!(time_in(&expired, "expiration"), deadline);
}

fn time_in(line: &str, field: &str) -> chrono::DateTime<chrono::FixedOffset> {
    let (_, rest) =
        line.split_once(&format!(r#""{field}":""#)).unwrap_or_else(|| panic!("{field} in {line}"));
    rest.split('"').next().unwrap().parse().unwrap()
}

#[test]
fn keys_due_during_downtime_expire_after_the_restart() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let set = server.post("/v1/keys/soon", &[("value", "x"), ("ttl", "1")]);
    let index = set.number("x-etcd-index");
    server.kill();
    let deadline = time_in(&set.body, "expiration");
    eventually("the deadline has passed", || chrono::Utc::now() > deadline);
    let server = Server::start(dir.path());
    let mut seen = server.lines(&format!("/v1/watch/soon?index={index}&stream=true"), &[]);
    assert!(seen.next().unwrap().contains(r#""action":"SET""#));
    assert!(seen.next().unwrap().contains(r#"{"action":"EXPIRE","key":"/soon""#));
    assert_eq!(server.get("/v1/keys/soon").status, 404);
}

#[test]
fn empty_directory_can_be_deleted() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a/b", &[("value", "x")]);
    let delete = |path: &str| {
        let reply = server.delete(path);
        (reply.status, reply.body)
    };
    let refused = |status, text: &str| (status, text.to_owned());
    assert_eq!(delete("/v1/keys/a?dir=true"), refused(400, "not empty: /a\n"));
    assert_eq!(delete("/v1/keys/a/b?dir=true"), refused(400, "not a directory: /a/b\n"));
    server.delete("/v1/keys/a/b");
    assert_eq!(delete("/v1/keys/a"), refused(400, "not a file: /a\n"));
    let deleted = "{\"action\":\"DELETE\",\"key\":\"/a\",\"dir\":true,\"index\":8}\n";
    assert_eq!(delete("/v1/keys/a?dir=true"), refused(200, deleted));
    assert_eq!(server.get("/v1/watch/a?index=8").body, deleted);
    assert_eq!(server.get("/v1/keys/a").status, 404);
    // The deletion is in the log, and effective after a restart.
    server.kill();
    let server = Server::start(dir.path());
    assert_eq!(server.get("/v1/keys/a").status, 404);
}
