//! No reader of the past gives an erased value, although the files still have it.
//!
//! Each reader runs on two stores with the same history, of which one has erased the value. That it finds the value in the
//! other one shows that it looks in the right place. A new command or route must be added to the readers, or to
//! the list in `completeness`.

mod completeness;
mod recordings;

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead as _, BufReader, Read};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use etcd_log::{History, Index, RecordedBatch};
use etcd_projections::{
    Bookmark, Commit, FeedStart, KeyState, ModelError, Position, ReadModel, feed,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::api::erased::has_erased;
use crate::support::cluster::Cluster;
use crate::support::replay::Replay;
use crate::support::{KillOnDrop, Server, WAIT_TIMEOUT, agent, etcd, eventually};

const KEY: &str = "/db/motto";

/// The value that is erased.
const VALUE: &str = "hunter2";

/// The last value that is written. A stream is read up to it.
const LAST: &str = "the-end";

/// The flags for frequent sealing and checkpoints.
const OFTEN: [&str; 4] = ["--segment-bytes", "4KiB", "--checkpoint-bytes", "4KiB"];

/// The commands that read a log. `{log}` is each kind of log, `{at}` a command after which the key has the value, and `{new}` a
/// path that does not exist.
const TOOLS: &[&str] = &[
    "log show {log}",
    "log show {log} --json",
    "log show {log} --from {at}",
    "log history {log} /db -r",
    "log diff {log} {at}",
    "log bisect {log} --key /db/motto --value hunter2",
    "log bisect {log} other.jsonl",
    "log replay {log} --at {at}",
    "log replay {log} --at {at} --projection ring",
    "log export {log}",
    "log export {log} --to {at}",
    "log export {log} --from {at}",
    "log export {log} --from {at} --to {at} --with-state",
    "log feed {log}",
    "log feed {log} --start {at}",
    "log feed {log} --after {bookmark}",
    "log fork {log} --at {at} -d {new}",
    "log import {log} --at {at} -d {new}",
    "snapshot {new} --at {at} -d {log}",
];

/// The commands that read a machine's directory or its backup.
const COPIES: &[&str] = &[
    "backup make {new} -d data",
    "restore backups --at {at} -d {new}",
    "snapshot {new} --at {at} --backup backups",
];

/// The commands that ask a running machine.
const CLIENTS: &[&str] = &[
    "get /db/motto --at {at} -u {url}",
    "list /db -r --json --at {at} -u {url}",
    "history /db -u {url}",
    "diff /db --from {at} -u {url}",
    "watch /db --from 1 -u {url}",
    "log show -f --from 1 -u {url}",
    "log history /db -r -u {url}",
    "log diff {at} -u {url}",
    "snapshot {new} --at {at} -u {url}",
    "undo /db --at {at} --dry-run -u {url}",
];

/// The routes that a served replay has too. A body follows the path. `{revision}` is that of the value.
const ROUTES: &[&str] = &[
    "/v1/keys/db/motto?at={at}",
    "/v1/keys?recursive=true&at={at}",
    "/v1/list/db?at={at}",
    "/v1/history/db?recursive=true",
    "/v1/diff/db?from={at}",
    "/v1/watch/db?index=1&stream=true",
    "/v1/log?after=0",
    r#"/v3/kv/range {"key":"{key}","revision":{revision}}"#,
    r#"/v3/kv/txn {"success":[{"request_range":{"key":"{key}","revision":{revision}}}]}"#,
    r#"/v3/watch {"create_request":{"key":"AA==","range_end":"AA==","start_revision":{revision}}}"#,
];

const ROUTES_OF_MACHINE: &[&str] = &[
    "/v1/commits",
    "/v1/commits?start={at}",
    "/v1/feed",
    "/v1/feed?start={at}",
    "/v1/feed?after={bookmark}",
    "/v1/state?at={at}",
    "/v1/undo/db at={at}&dry_run=true",
];

const ROUTES_OF_REPLAY: &[&str] = &["/v1/log/{at}"];

/// A store whose files have the value, and what its readers have found.
struct Store {
    home: TempDir,
    /// The words that readers have in braces, with their texts.
    words: Vec<(&'static str, String)>,
    at: Index,
    bookmark: Bookmark,
    /// Each reader, and whether it has given the value.
    results: Vec<(String, bool)>,
}

impl Store {
    /// Starts a machine, and writes the value, a checkpoint that has it, and commands that compare and replace it.
    fn start(erases: bool) -> (Self, Server) {
        let home = TempDir::new().unwrap();
        let data = home.path().join("data");
        let backups = home.path().join("backups");
        let flags = ["-c", "0", "-s", "0", "--backup-to", text(&backups)];
        let server = Server::start_with(&data, &[&flags[..], &OFTEN].concat());
        let revision = set(&server, KEY, VALUE).0 - 1;
        eventually("a checkpoint has the value", || {
            set(&server, "/filler", &"x".repeat(2000));
            has_checkpoint(&data)
        });
        // With a later checkpoint, a search might not begin before the value.
        server.stop("-TERM");

        let server = Server::start_with(&data, &flags);
        let before = set(&server, "/filler", "1");
        let at = set(&server, "/filler", "2");
        replace_value(&server);
        if erases {
            erase_without_cleaning(&server, &data);
        }
        set(&server, "/db/last", LAST);

        let bookmark = bookmark_after(&data, before);
        let words = vec![
            ("{at}", at.0.to_string()),
            ("{revision}", revision.to_string()),
            ("{bookmark}", bookmark.to_string()),
            ("{key}", BASE64_STANDARD.encode(KEY)),
            ("{url}", server.url.clone()),
        ];
        fs::write(home.path().join("other.jsonl"), other_history(&data)).unwrap();
        (Self { home, words, at, bookmark, results: Vec::new() }, server)
    }

    fn fill(&self, reader: &str) -> String {
        self.words.iter().fold(reader.to_owned(), |line, (word, text)| line.replace(word, text))
    }

    fn note(&mut self, reader: String, output: &str) {
        let has_value = output.contains(VALUE) || output.contains(&BASE64_STANDARD.encode(VALUE));
        self.results.push((reader, has_value));
    }

    /// Runs commands, and notes what they print and what they create.
    fn run(&mut self, when: &str, commands: &[&str], log: &str) {
        for command in commands {
            let command = command.replace("{log}", log);
            let new = self.home.path().join(format!("new{}", self.results.len()));
            let line = self.fill(&command).replace("{new}", text(&new));
            let args: Vec<_> = line.split(' ').collect();
            let mut process = KillOnDrop(etcd(&args).current_dir(&self.home).spawn().unwrap());
            let is_stream = args[0] == "watch" || args.contains(&"-f");
            let mut output = read(process.0.stdout.take().unwrap(), is_stream);
            if !is_stream {
                let error = read(process.0.stderr.take().unwrap(), false);
                let status = process.0.wait().unwrap();
                // The error of a search repeats what was searched for.
                if !args.contains(&VALUE) {
                    output += &error;
                }
                let may_fail = args.contains(&VALUE) || ["get", "undo"].contains(&args[0]);
                assert!(status.success() || may_fail, "{when}: {line}: {error}");
            }
            output += &contents(&new);
            self.note(format!("{when}: {command}"), &output);
        }
    }

    fn request(&mut self, when: &str, routes: &[&str], url: &str) {
        for route in routes {
            let request = self.fill(route);
            let response = match request.split_once(' ') {
                Some((path, body)) => agent(WAIT_TIMEOUT)
                    .post(format!("{url}{path}"))
                    .content_type("application/x-www-form-urlencoded")
                    .send(body),
                None => agent(WAIT_TIMEOUT).get(format!("{url}{request}")).call(),
            };
            let is_stream = ["watch", "commits", "feed"].iter().any(|it| route.contains(it));
            let output = read(response.unwrap().into_body().into_reader(), is_stream);
            self.note(format!("{when}: {route}"), &output);
        }
    }

    fn serve(&mut self, log: &str) {
        let path = self.home.path().join(log);
        let replay = Replay::serve(&path, &[]);
        self.request(
            &format!("replay of {log}"),
            &[ROUTES, ROUTES_OF_REPLAY].concat(),
            &replay.url,
        );
        let replay = Replay::serve(&path, &["--at", &self.at.0.to_string()]);
        self.request(&format!("earlier replay of {log}"), &["/v1/keys/db/motto"], &replay.url);
    }

    fn feed_models(&mut self, log: &str) {
        for (name, start, bookmark) in [
            ("the beginning", FeedStart::Beginning, Bookmark::default()),
            ("the oldest state", FeedStart::Oldest, Bookmark::default()),
            ("an index", FeedStart::Index(self.at), Bookmark::default()),
            ("a bookmark", FeedStart::Beginning, self.bookmark),
        ] {
            let mut model = Transcript { start, bookmark, text: String::new() };
            feed(History::open(self.home.path().join(log)).unwrap(), &mut model).unwrap();
            self.note(format!("a read model of {log}, from {name}"), &model.text);
        }
    }
}

/// A read model that writes down all that it gets.
struct Transcript {
    start: FeedStart,
    bookmark: Bookmark,
    text: String,
}

impl ReadModel for Transcript {
    fn bookmark(&self) -> Bookmark {
        self.bookmark
    }

    fn feed_start(&self) -> FeedStart {
        self.start
    }

    fn begin_state(&mut self, _: Position) -> Result<(), ModelError> {
        Ok(())
    }

    fn load_key(&mut self, key: &KeyState) -> Result<(), ModelError> {
        Ok(writeln!(self.text, "{key:?}")?)
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        Ok(writeln!(self.text, "{commit:?}")?)
    }
}

fn set(server: &Server, key: &str, value: &str) -> Index {
    Index(server.post(&format!("/v1/keys{key}"), &[("value", value)]).number("x-etcd-index"))
}

/// Logs a refused command with the value, and one that compares and replaces it.
fn replace_value(server: &Server) {
    let path = format!("/v1/keys{KEY}");
    assert_ne!(server.post(&path, &[("value", VALUE), ("prevValue", "wrong")]).status, 200);
    assert_eq!(server.post(&path, &[("value", "rotated"), ("prevValue", VALUE)]).status, 200);
}

/// Returns the file that a pass writes before it changes anything.
fn progress_file(data: &Path) -> PathBuf {
    data.join("checkpoints/erased.json")
}

fn erase_without_cleaning(server: &Server, data: &Path) {
    fs::create_dir_all(progress_file(data)).unwrap();
    assert_eq!(server.post(&format!("/v1/erase{KEY}"), &[]).status, 200);
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn paths_in(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn has_checkpoint(data: &Path) -> bool {
    let is_checkpoint = |path: &PathBuf| path.extension().is_some_and(|end| end == "checkpoint");
    let dir = data.join("checkpoints");
    dir.exists() && paths_in(&dir).iter().any(is_checkpoint)
}

fn output_of(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn bookmark_after(data: &Path, index: Index) -> Bookmark {
    let feed = output_of(&["log", "feed", text(data)]);
    let lines = feed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut bookmarks = lines.filter_map(|line| line["bookmark"].as_str()?.parse().ok());
    bookmarks.find(|bookmark: &Bookmark| bookmark.position.index == index).unwrap()
}

/// Returns a recording that differs from the log in the command that writes the value.
fn other_history(data: &Path) -> String {
    let export = output_of(&["log", "export", text(data), "--to", "2"]);
    let (batches, end) = export.trim_end().rsplit_once('\n').unwrap();
    let time = &serde_json::from_str::<Value>(end).unwrap()["end"]["time"];
    let other = format!(r#"{{"index":3,"time":{time},"commands":[{{"delete":{{"key":"/a"}}}}]}}"#);
    format!("{batches}\n{other}\n{{\"end\":{{\"index\":3,\"time\":{time}}}}}\n")
}

/// Reads to the end; a stream only up to the last value, or to the end of a watch of etcd v3.
fn read(source: impl Read, is_stream: bool) -> String {
    let ends = [LAST.to_owned(), BASE64_STANDARD.encode(LAST), "compact_revision".to_owned()];
    let mut output = String::new();
    for line in BufReader::new(source).lines() {
        let line = line.unwrap();
        output += &line;
        if is_stream && ends.iter().any(|end| line.contains(end)) {
            break;
        }
    }
    output
}

/// Returns the commands in the files of a log, as an export of an earlier release has them.
fn stored_commands(log: &Path) -> String {
    let mut lines = Vec::new();
    let mut end = String::new();
    for read in History::open(log).unwrap() {
        let read = read.unwrap();
        RecordedBatch::write_line(&mut lines, read.index, &read.batch);
        let (last, time) = (read.index.0 + read.batch.indexes() - 1, read.batch.time);
        end = format!("{{\"end\":{{\"index\":{last},\"time\":\"{time}\"}}}}\n");
    }
    String::from_utf8(lines).unwrap() + &end
}

/// Returns the only series of a backup.
fn series_in(place: &Path) -> PathBuf {
    let folder_in = |dir: &Path| paths_in(dir).into_iter().find(|path| path.is_dir()).unwrap();
    folder_in(&folder_in(place))
}

/// Returns what a command has created: nothing, a file, a data directory or a backup.
fn contents(path: &Path) -> String {
    if !path.is_dir() {
        return String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    }
    if path.join("wal").exists() {
        stored_commands(path)
    } else {
        stored_commands(&series_in(path))
    }
}

/// Runs every reader. Returns each, and whether it has given the value.
fn read_everything(erases: bool) -> Vec<(String, bool)> {
    let (mut store, server) = Store::start(erases);
    store.request("running", &[ROUTES, ROUTES_OF_MACHINE].concat(), &server.url);
    store.run("running", &[CLIENTS, TOOLS, &COPIES[..1]].concat(), "data");
    store.serve("data");
    server.stop("-TERM");

    let home = store.home.path().to_owned();
    let recording = stored_commands(&home.join("data"));
    assert!(recording.contains(VALUE), "the files are not cleaned");
    fs::write(home.join("log.jsonl"), recording).unwrap();
    std::os::unix::fs::symlink(series_in(&home.join("backups")), home.join("series")).unwrap();
    store.run("stopped", COPIES, "data");
    for log in ["data", "series", "log.jsonl"] {
        store.run("stopped", TOOLS, log);
        store.serve(log);
        store.feed_models(log);
    }
    store.results
}

#[test]
#[ignore = "tools"]
fn no_reader_gives_an_erased_value_before_the_files_are_cleaned() {
    let readers = |erases, has_value| -> Vec<_> {
        let results = read_everything(erases).into_iter();
        results.filter(|(_, found)| *found == has_value).map(|(reader, _)| reader).collect()
    };
    let blind = readers(false, false);
    let leaking = readers(true, true);
    assert!(blind.is_empty() && leaking.is_empty(), "blind: {blind:#?}\nleaking: {leaking:#?}");
}

/// A member of a larger cluster records late which entries are committed.
#[test]
fn erasure_directly_before_a_kill_hides_the_value() {
    let mut cluster = Cluster::start(3, &[]);
    set(cluster.server(0), KEY, VALUE);
    replace_value(cluster.server(0));
    assert_eq!(cluster.server(0).post(&format!("/v1/erase{KEY}"), &[]).status, 200);
    (0..3).for_each(|at| cluster.kill(at));

    let dir = cluster.dir(0);
    let start = FeedStart::Beginning;
    let mut model = Transcript { start, bookmark: Bookmark::default(), text: String::new() };
    feed(History::open(&dir).unwrap(), &mut model).unwrap();
    for read in [model.text, output_of(&["log", "feed", text(&dir)])] {
        assert!(!read.contains(VALUE), "{read}");
    }
}

#[test]
fn commands_are_shown_as_after_the_cleaning() {
    let (store, server) = Store::start(true);
    let data = store.home.path().join("data");
    let last = set(&server, "/db/last", LAST).0.to_string();
    let commands = || -> Vec<_> {
        let show = output_of(&["log", "show", text(&data), "--json", "--to", &last]);
        show.lines().filter(|line| line.contains(r#""command""#)).map(str::to_owned).collect()
    };

    let before = commands();
    fs::remove_dir(progress_file(&data)).unwrap();
    eventually("the files are clean", || has_erased(&server));
    assert_eq!(before, commands());
}

#[test]
fn export_of_a_trimmed_log_has_no_erased_value_even_without_a_checkpoint() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let flags = ["-c", "0", "-s", "0", "-m", "10", "--retain", "2000B"];
    let server = Server::start_with(&data, &[&flags[..], &OFTEN].concat());
    set(&server, KEY, VALUE);
    eventually("the oldest history is deleted", || {
        set(&server, "/filler", &"x".repeat(500));
        server.get("/v1/watch/db?index=3").status == 410
    });
    server.stop("-TERM");
    let server = Server::start(&data);
    replace_value(&server);
    erase_without_cleaning(&server, &data);
    set(&server, "/db/last", LAST);
    server.stop("-TERM");

    let export = output_of(&["log", "export", text(&data)]);
    assert!(export.contains("stateEnd") && !export.contains(VALUE), "{export}");
    let file = dir.path().join("log.jsonl");
    fs::write(&file, export).unwrap();
    assert!(output_of(&["log", "replay", text(&file)]).contains("rotated"));

    fs::remove_dir_all(data.join("checkpoints")).unwrap();
    let export = output_of(&["log", "export", text(&data)]);
    assert!(export.contains(LAST) && !export.contains(VALUE), "{export}");
}

#[test]
fn backup_that_is_made_again_loses_the_erased_values_of_the_first_time() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let server = Server::start(&data);
    let recipient = output_of(&["backup", "keygen", text(&dir.path().join("key"))]);
    let make = |place: &str, flags: &[&str]| {
        let mut make = etcd(&[&["backup", "make", place, "-d", "data"], flags].concat());
        let output = make.current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    set(&server, KEY, VALUE);
    make("plain", &[]);
    make("encrypted", &["--recipient", recipient.trim()]);
    assert!(contents(&dir.path().join("plain")).contains(VALUE));

    replace_value(&server);
    assert_eq!(server.post(&format!("/v1/erase{KEY}"), &[]).status, 200);
    eventually("the files are clean", || has_erased(&server));
    make("plain", &[]);
    assert!(!contents(&dir.path().join("plain")).contains(VALUE));
    // The second run copies no erasure, and must still find that the backup is not clean.
    for _ in 0..2 {
        let warning = make("encrypted", &["--recipient", recipient.trim()]);
        assert!(warning.contains("run etcd backup erase"), "{warning}");
    }
}
