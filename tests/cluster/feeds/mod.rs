//! Projections that begin anywhere, on every source: a cluster, a directory, a backup and a recording.

mod old_store;
mod python;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::Duration;

use etcd_follow::{FollowError, Follower, LiveFeedError};
use etcd_log::{History, Index};
use etcd_projections::{
    Bookmark, Commit, FeedError, FeedStart, KeyState, ModelError, Position, ReadModel, feed,
    feed_past,
};
use futures_util::future::BoxFuture;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::port::kept_port;
use crate::support::users::{ALICE, ROOT, enable_auth};
use crate::support::{KillOnDrop, Server, etcd, program, refusal};
use old_store::{OldStore, SECRET};

/// The value of each key, as the v1 API shows both.
type Keys = BTreeMap<String, String>;

/// A projection in Rust.
#[derive(Clone, Debug, Default)]
struct Replica {
    start: FeedStart,
    prefix: &'static str,
    /// Whether it ends a feed once it has caught up.
    is_live: bool,
    bookmark: Bookmark,
    first: Keys,
    keys: Keys,
}

impl ReadModel for Replica {
    fn bookmark(&self) -> Bookmark {
        self.bookmark
    }

    fn feed_start(&self) -> FeedStart {
        self.start
    }

    fn key_prefix(&self) -> &[u8] {
        self.prefix.as_bytes()
    }

    fn begin_state(&mut self, _: Position) -> Result<(), ModelError> {
        self.first.clear();
        self.keys.clear();
        Ok(())
    }

    fn load_key(&mut self, key: &KeyState) -> Result<(), ModelError> {
        self.first.insert(key.key.to_string(), key.value.encoded().into_owned());
        self.keys.insert(key.key.to_string(), key.value.encoded().into_owned());
        Ok(())
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        for change in commit.client_changes() {
            let key = change.key().to_string();
            match change.after() {
                Some(after) => self.keys.insert(key, after.value.encoded().into_owned()),
                None => self.keys.remove(&key),
            };
        }
        Ok(())
    }

    fn flush(&mut self, bookmark: Bookmark) -> Result<(), ModelError> {
        self.bookmark = bookmark;
        Ok(())
    }

    fn caught_up(&mut self) -> Result<(), ModelError> {
        if self.is_live { Err("caught up".into()) } else { Ok(()) }
    }
}

impl Replica {
    fn follow(&mut self, server: &Server) -> Result<(), FollowError> {
        self.is_live = true;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        // Programs spawn it, so it must be `Send`.
        let following: BoxFuture<'_, _> = Box::pin(Follower::new([&server.url]).feed(self));
        let ended = runtime.block_on(following).unwrap_err();
        self.is_live = false;
        match ended {
            LiveFeedError::Follow(error) => Err(error),
            _ => Ok(()),
        }
    }

    fn read(&mut self, log: &Path) -> Result<(), FeedError> {
        feed(History::open(log)?, self).map(drop)
    }

    /// Folds the lines of a feed, as a program in another language does.
    fn of_lines(lines: &[Value]) -> Self {
        let mut replica = Self::default();
        for line in lines {
            let text = |field: &str| line[field].as_str().unwrap().to_owned();
            match line["action"].as_str().unwrap() {
                "GET" => {
                    replica.first.insert(text("key"), text("value"));
                    replica.keys.insert(text("key"), text("value"));
                }
                "SET" => drop(replica.keys.insert(text("key"), text("value"))),
                // The model in Rust stores the text of a placeholder, which is empty.
                "ERASED" => {
                    if line.get("event").is_none() {
                        replica.first.insert(text("key"), String::new());
                    }
                    replica.keys.insert(text("key"), String::new());
                }
                "DELETE" | "EXPIRE" => assert!(replica.keys.remove(&text("key")).is_some()),
                "COMMIT" | "BOOKMARK" | "CAUGHT_UP" => {
                    replica.bookmark = text("bookmark").parse().unwrap();
                }
                action => assert!(["RESET", "REFRESH"].contains(&action), "{line}"),
            }
        }
        assert_eq!(lines.last().unwrap()["action"], "CAUGHT_UP");
        replica
    }
}

fn json(line: &str) -> Value {
    serde_json::from_str(line).unwrap()
}

/// Returns the standard output and the standard error of a command that succeeds.
fn run(args: &[&str]) -> (String, String) {
    let output = etcd(args).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{args:?}: {errors}");
    (String::from_utf8(output.stdout).unwrap(), errors)
}

fn lines_of_command(args: &[&str]) -> Vec<Value> {
    let (printed, _) = run(&[&["log", "feed"], args].concat());
    printed.lines().map(json).collect()
}

fn lines_of_route(server: &Server, query: &str) -> Vec<Value> {
    let mut lines = Vec::new();
    for line in server.lines(&format!("/v1/feed?{query}"), &[]) {
        lines.push(json(&line));
        if line.contains("CAUGHT_UP") {
            break;
        }
    }
    lines
}

/// Returns the keys that the store itself lists.
fn listed(server: &Server, prefix: &str, at: Option<Index>) -> Keys {
    let at = at.map_or_default(|index| format!("&at={}", index.0));
    let listing = server.get(&format!("/v1/keys/?exact=&recursive=true{at}"));
    assert_eq!(listing.status, 200, "{}", listing.body);
    let mut keys = Keys::new();
    for line in listing.body.lines().map(json) {
        let key = line["key"].as_str().unwrap();
        if key.starts_with(prefix) && !key.starts_with("/_etcd") {
            keys.insert(key.to_owned(), line["value"].as_str().unwrap().to_owned());
        }
    }
    keys
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn every_start_on_every_source_gives_the_keys_of_the_store(seed: u64) {
    let store = OldStore::make(seed);
    let (server, middle) = (&store.server, store.middle);
    let [recording, backup] = [store.export(&[]), store.backup()];
    let starts = [
        FeedStart::Oldest,
        FeedStart::Index(middle.index),
        FeedStart::Time(middle.time),
        FeedStart::Now,
    ];

    let mut expectations = Vec::new();
    for (start, prefix) in starts.into_iter().zip(["", "/k/1", "", "/k/"]) {
        let mut live = Replica { start, prefix, ..Replica::default() };
        live.follow(server).unwrap();
        assert_eq!(live.keys, listed(server, prefix, None), "seed {seed}, {start}");
        match start {
            FeedStart::Index(index) => assert_eq!(live.first, listed(server, prefix, Some(index))),
            FeedStart::Now => assert_eq!(live.first, live.keys),
            _ => assert_eq!(live.first["/first"], "kept", "seed {seed}, {start}"),
        }

        let point = start.to_string();
        let flags = ["--start", &point, "--prefix", prefix];
        let mut feeds = vec![lines_of_route(server, &format!("start={point}&prefix={prefix}"))];
        let dir = store.dir();
        for source in [&["--url", &server.url][..], &[text(&dir)], &[text(&recording)]] {
            feeds.push(lines_of_command(&[source, &flags].concat()));
        }
        for lines in feeds {
            let folded = Replica::of_lines(&lines);
            assert_eq!((&folded.first, &folded.keys), (&live.first, &live.keys), "{seed}, {start}");
            assert!(lines.iter().all(|line| !line.to_string().contains(SECRET)));
        }
        let folded = Replica::of_lines(&lines_of_command(&[&[text(&backup)], &flags[..]].concat()));
        assert_eq!(folded.keys, live.keys, "seed {seed}, {start}");
        expectations.push(live);
    }

    let (_home, dir) = store.stop();
    for Replica { start, prefix, first, keys, .. } in expectations {
        for log in [&dir, &recording, &backup] {
            let mut replica = Replica { start, prefix, ..Replica::default() };
            replica.read(log).unwrap();
            assert_eq!(replica.keys, keys, "seed {seed}, {start}, {}", log.display());
            // A backup has checkpoints of its own.
            assert!(replica.first == first || (start, log) == (FeedStart::Oldest, &backup));
        }
    }
}

#[test]
fn every_start_on_every_source_of_an_old_store() {
    every_start_on_every_source_gives_the_keys_of_the_store(1);
}

#[test]
#[ignore = "slow_cluster"]
fn every_start_on_every_source_with_more_seeds() {
    (2..8).for_each(every_start_on_every_source_gives_the_keys_of_the_store);
}

#[test]
fn route_and_command_print_the_same_lines_for_each_source() {
    let home = TempDir::new().unwrap();
    let (dir, recording) = (home.path().join("data"), home.path().join("log.jsonl"));
    let server = Server::start(&dir);
    server.post("/v1/keys/a", &[("value", "1")]);
    server.post("/v1/keys/b/c", &[("value", "2"), ("ttl", "1000")]);
    server.post("/v1/keys/b/c", &[("refresh", "true"), ("ttl", "2000")]);
    server.post("/v1/keys/a", &[("value", "3"), ("prevValue", "2")]);
    server.delete("/v1/keys/b?recursive=true");
    std::fs::write(&recording, run(&["log", "export", text(&dir)]).0).unwrap();

    let lines = lines_of_route(&server, "start=3");
    let actions: Vec<_> = lines.iter().map(|line| line["action"].as_str().unwrap()).collect();
    let expected = "RESET GET BOOKMARK SET COMMIT REFRESH COMMIT COMMIT DELETE COMMIT CAUGHT_UP";
    assert_eq!(actions.join(" "), expected);
    assert_eq!(lines[7]["refused"], "test 1==2 fails");
    for source in [&["--url", &server.url][..], &[text(&dir)], &[text(&recording)]] {
        assert_eq!(lines_of_command(&[source, &["--start", "3"]].concat()), lines, "{source:?}");
        let after = lines[4]["bookmark"].as_str().unwrap();
        assert_eq!(lines_of_command(&[source, &["--after", after]].concat()), lines[5..]);
    }

    // The bookmark of a quiet prefix moves on.
    let quiet = lines_of_route(&server, "start=6&prefix=/a");
    let [.., passed, caught_up] = &quiet[..] else { panic!("{quiet:?}") };
    assert_eq!((&passed["action"], caught_up), (&json(r#""BOOKMARK""#), lines.last().unwrap()));
    for (query, status) in [("start=soon", 400), ("start=99", 400), ("after=7", 400)] {
        assert_eq!(server.get(&format!("/v1/feed?{query}")).status, status, "{query}");
    }
}

#[test]
fn what_begins_in_the_middle_says_so_or_is_refused() {
    let store = OldStore::make(1);
    let (server, recording) = (&store.server, store.export(&[]));
    let history = server.get("/v1/history/k?recursive=true&limit=1");
    let oldest = history.number("x-etcd-oldest");
    assert!(oldest > 3, "{oldest}");
    let (_, warning) = run(&["history", "/k", "-u", &server.url]);
    assert!(warning.contains(&format!("history before command #{oldest} is no")), "{warning}");
    assert_eq!(run(&["history", "/k", "--reverse", "--limit", "1", "-u", &server.url]).1, "");

    for tool in ["replay", "show", "history", "verify", "stats"] {
        let (_, warning) = run(&["log", tool, text(&recording)]);
        let expected = format!("the recording begins with the state after #{}\n", oldest - 1);
        assert!(warning.ends_with(&expected) && warning.lines().count() == 1, "{tool}: {warning}");
    }
    let new = store.dir().with_file_name("new");
    for args in [&["import"][..], &["fork", "--at", "-0s"]] {
        let refused = refusal(&[&["log"], args, &[text(&recording), "-d", text(&new)]].concat());
        assert!(refused.contains("use etcd restore"), "{refused}");
    }

    let refused = refusal(&["log", "feed", text(&recording)]);
    assert!(refused.contains("--start oldest"), "{refused}");
    assert_eq!(json(&server.lines("/v1/feed", &[]).next().unwrap())["action"], "GONE");
    let mut replica = Replica::default();
    assert!(matches!(replica.follow(server), Err(FollowError::Gone { .. })));
    assert!(matches!(replica.read(&recording), Err(FeedError::Replay(_))));
    assert_eq!(replica.keys, Keys::new());
}

#[test]
fn export_of_an_old_store_has_its_commands_and_its_digest() {
    let store = OldStore::make(2);
    let recording = store.export(&[]);
    let from = store.middle.index.0.to_string();
    let incident = store.export(&["--from", &from, "--with-state"]);
    let again = store.dir().with_file_name("again.jsonl");
    std::fs::write(&again, run(&["log", "export", text(&recording)]).0).unwrap();

    let (_home, dir) = store.stop();
    let commands = |log: &Path| -> Vec<_> {
        let batches = History::open(log).unwrap().into_iter().map(Result::unwrap);
        let batches = batches.filter(|read| !read.batch.commands.is_empty());
        batches.map(|read| (read.index, read.batch.commands.len())).collect()
    };
    assert_eq!(commands(&recording), commands(&dir));
    assert_eq!(commands(&again), commands(&dir));

    let digest =
        |log: &Path| json(&run(&["log", "verify", "--json", text(log)]).0)["digest"].clone();
    for log in [&recording, &incident, &again] {
        assert_eq!(digest(log), digest(&dir));
        assert!(!std::fs::read_to_string(log).unwrap().contains(SECRET));
    }
}

/// The program of the manual: the past from a file, and then the cluster.
#[test]
fn model_that_stores_its_bookmark_starts_again() {
    let home = TempDir::new().unwrap();
    let (dir, recording) = (home.path().join("data"), home.path().join("log.jsonl"));
    let server = Server::start(&dir);
    server.post("/v1/keys/past", &[("value", "x")]);
    std::fs::write(&recording, run(&["log", "export", text(&dir)]).0).unwrap();

    let mut replica = Replica { start: FeedStart::Oldest, ..Replica::default() };
    for key in ["first", "second"] {
        server.post(&format!("/v1/keys/{key}"), &[("value", "x")]);
        feed_past(History::open(&recording).unwrap(), &mut replica).unwrap();
        replica.follow(&server).unwrap();
        assert_eq!(replica.keys, listed(&server, "", None));
    }
}

/// The follower runs in another process, whose standard error can be read.
#[test]
fn follower_reports_a_wrong_port() {
    const URL: &str = "FOLLOW_THIS_URL";
    if let Ok(url) = std::env::var(URL) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut replica = Replica::default();
        let following = Follower::new([url]).feed(&mut replica);
        drop(
            runtime
                .block_on(async { tokio::time::timeout(Duration::from_mins(5), following).await }),
        );
        return;
    }

    let url = format!("http://127.0.0.1:{}", kept_port());
    let test = ["--exact", "cluster::feeds::follower_reports_a_wrong_port"];
    let mut command = program(&std::env::current_exe().unwrap(), &test);
    let mut follower = KillOnDrop(command.env(URL, &url).spawn().unwrap());
    let errors = BufReader::new(follower.0.stderr.take().unwrap());
    let line = errors.lines().next().unwrap().unwrap();
    assert!(line.starts_with(&format!("etcd-follow: {url}: cannot connect")), "{line}");
}

#[test]
fn only_root_reads_a_feed_and_a_first_state_can_omit_secrets() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    enable_auth(&server);
    for path in ["/v1/feed", "/v1/feed?start=oldest", "/v1/commits?start=now"] {
        assert_eq!(server.anonymous_client().get(path).status, 401);
        assert_eq!(server.client_as("alice", ALICE).get(path).status, 403);
    }
    let root = server.client_as("root", ROOT);
    let last = json(&root.set("/a", "1").body)["index"].to_string();
    let lines = root.lines("/v1/commits?start=now");
    let state: String = lines.take_while(|line| !line.contains("bookmark")).collect();
    assert!(state.contains("/a") && !state.contains("argon2"), "{state}");

    let export = ["log", "export", text(dir.path()), "--from", &last, "--with-state"];
    assert!(run(&[&export[..], &["--with-secrets"]].concat()).0.contains("argon2"));
    let (without, _) = run(&export);
    assert!(!without.contains("argon2") && !without.contains("digest"), "{without}");
    let recording = dir.path().join("without.jsonl");
    std::fs::write(&recording, without).unwrap();
    let mut replica = Replica { start: FeedStart::Oldest, ..Replica::default() };
    replica.read(&recording).unwrap();
    assert_eq!(replica.keys["/a"], "1");
}
