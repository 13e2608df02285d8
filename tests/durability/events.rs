//! The event store of a real process: if it is lost or damaged, old watches still return the same
//! events, and the store is rebuilt from the log.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::durability::divergence::{newest, without};
use crate::support::{Server, eventually};

const ARGS: [&str; 8] = ["-c", "0", "-s", "0", "-m", "10", "--checkpoint-bytes", "20000"];

/// The number of events at the end. The creation of the cluster causes two of them.
const EVENTS: usize = 202;

fn files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir.join("events")) else { return Vec::new() };
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Whether the file with the first event exists.
fn has_first(dir: &Path) -> bool {
    let begins = format!("{:020}-0-", 0);
    let names = files(dir).into_iter().filter_map(|path| Some(path.file_name()?.to_owned()));
    names.into_iter().any(|name| name.to_string_lossy().starts_with(&begins))
}

fn old_watch(server: &Server) -> Vec<String> {
    server.lines("/v1/watch/?stream=true&after=0", &[]).take(EVENTS).collect()
}

/// The directory of a stopped machine with a complete event store, and the events of a watch from
/// the beginning.
fn stopped() -> (TempDir, Vec<String>) {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let value = "v".repeat(500);
    for number in 0..200 {
        server.post(&format!("/v1/keys/k/{number}"), &[("value", &value), ("ttl", "10000")]);
    }
    eventually("the first events in a file", || has_first(dir.path()));
    let seen = old_watch(&server);
    assert!(!seen.is_empty(), "the watch returns no event");
    assert!(server.stop("-TERM").0.success());
    (dir, seen)
}

#[test]
#[ignore = "slow_machine"]
fn lost_event_store_is_rebuilt() {
    let (dir, seen) = stopped();
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(old_watch(&server), seen);
    eventually("the first events in a file again", || has_first(dir.path()));
    assert_eq!(old_watch(&server), seen);
    // The same after the process is killed.
    server.stop("-KILL");
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(old_watch(&server), seen);
}

#[test]
#[ignore = "slow_machine"]
fn damaged_event_files_are_ignored() {
    let (dir, seen) = stopped();
    for at in [3, 60, 200, 1000] {
        let paths = files(dir.path());
        assert!(!paths.is_empty(), "no file to damage at byte {at}");
        for path in paths {
            let mut bytes = fs::read(&path).unwrap();
            let at = at % bytes.len();
            bytes[at] ^= 4;
            fs::write(&path, bytes).unwrap();
        }
        let server = Server::start_with(dir.path(), &ARGS);
        assert_eq!(old_watch(&server), seen);
        eventually("the first events in a file again", || has_first(dir.path()));
        assert!(server.stop("-TERM").0.success());
    }
}

/// Flips a bit in the largest file of a kind, after so many percent of it.
fn damage_largest(dir: &Path, extension: &str, percent: usize) {
    let of_kind = files(dir).into_iter().filter(|path| path.extension().unwrap() == extension);
    let path = of_kind.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let bytes = fs::read(&path).unwrap();
    let (file, at) =
        (fs::File::options().write(true).open(path).unwrap(), bytes.len() * percent / 100);
    file.write_all_at(&[bytes[at] ^ 4], at as u64).unwrap();
}

#[test]
#[ignore = "slow_machine"]
fn long_read_that_meets_damage_waits_for_the_repair() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let [index, _] = [200, 2000].map(|bytes| {
        let value = "v".repeat(bytes);
        let set = |number| server.post(&format!("/v1/keys/k/{number:04}"), &[("value", &value)]);
        (0..2500).map(|number| set(number).number("x-etcd-index")).max().unwrap()
    });
    let paths = [
        format!("/v1/diff/k?from={index}"),
        format!("/v1/keys/k?at={index}"),
        format!("/v1/keys/k?at={index}&recursive=true"),
        format!("/v1/list/k?at={index}&limit=2499"),
    ];
    let bodies = paths.each_ref().map(|path| server.get(path).body);
    assert!(bodies.iter().all(|body| body.contains("2498")));
    // The events are enough for one run.
    let is_run = |path: &PathBuf| path.extension().unwrap() == "index";
    eventually("keys are indexed", || files(dir.path()).iter().any(is_run));
    assert!(server.stop("-TERM").0.success());
    let intact: Vec<_> = files(dir.path()).into_iter().map(|it| (fs::read(&it), it)).collect();
    // Both places are about the thousandth key, far behind what a short response would have.
    for (extension, percent) in [("events", 60), ("index", 50)] {
        for (path, body) in paths.iter().zip(&bodies) {
            files(dir.path()).iter().try_for_each(fs::remove_file).unwrap();
            intact.iter().try_for_each(|it| fs::write(&it.1, it.0.as_ref().unwrap())).unwrap();
            let server = Server::start(dir.path());
            damage_largest(dir.path(), extension, percent);
            assert!(server.get(path).body == *body, "{path} with damaged {extension}");
            let (_, log) = server.stop("-TERM");
            assert!(log.iter().any(|line| line.contains("discarding")), "{path} meets no damage");
        }
    }
}

#[test]
fn deleted_events_are_restored_for_a_watch() {
    let (dir, seen) = stopped();
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(old_watch(&server), seen);
}

#[test]
fn machine_without_an_event_store_serves_new_watches_and_reports_it() {
    let (dir, _) = stopped();
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    fs::write(dir.path().join("events"), "in the way").unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let mut watch = server.lines("/v1/watch/new?stream=true", &[]);
    assert_eq!(server.post("/v1/keys/new", &[("value", "x")]).status, 200);
    assert!(watch.next().unwrap().contains(r#""key":"/new""#));
    let no_store = (503, "this machine stores no events\n".to_owned());
    for path in ["/v1/watch/?index=1", "/v1/watch/?index=1&stream=true", "/v1/keys/new?at=1"] {
        let reply = server.get(path);
        assert_eq!((reply.status, reply.body), no_store, "{path}");
    }
    let ready = server.get("/readyz");
    let failed = "[-]events_stored failed: the event store cannot be opened or written";
    assert!(ready.status == 503 && ready.body.contains(failed), "{}", ready.body);
    assert!(server.get("/metrics").body.contains("\netcd_log_events_are_stored 0\n"));
}

/// Creates the directory of a stopped machine with one checkpoint that contradicts the log, and
/// without stored events after it. The newest checkpoint, from which the machine starts, is
/// correct. Also returns the event number of the wrong checkpoint, and the history of the key that
/// is missing in it.
fn with_a_wrong_checkpoint() -> (TempDir, u64, String) {
    let dir = TempDir::new().unwrap();
    let value = "v".repeat(500);
    let write = |server: &Server, count: usize| {
        for number in 0..count {
            server.post(&format!("/v1/keys/k/{number}"), &[("value", &value)]);
        }
    };
    let server = Server::start_with(dir.path(), &ARGS);
    server.post("/v1/keys/lost", &[("value", "x")]);
    write(&server, 100);
    eventually("a checkpoint", || newest(dir.path()).is_some());
    assert!(server.stop("-TERM").0.success());
    let (store, wrong) = newest(dir.path()).unwrap();
    let known = files(dir.path());

    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(server.delete("/v1/keys/lost").status, 200);
    assert!(server.stop("-TERM").0.success());
    // The first command after a start contains the digest of the state at the start.
    let server = Server::start_with(dir.path(), &ARGS);
    write(&server, 50);
    eventually("a newer checkpoint", || newest(dir.path()).unwrap().1.applied > wrong.applied);
    let history = server.get("/v1/history/lost").body;
    assert_eq!(history.lines().count(), 2, "{history}");
    assert!(server.stop("-TERM").0.success());

    let event = wrong.state.position().event.0;
    store.write(&without(wrong, "/lost")).unwrap();
    for later in files(dir.path()).iter().filter(|path| !known.contains(path)) {
        fs::remove_file(later).unwrap();
    }
    (dir, event, history)
}

/// The events are computed from the checkpoint before the wrong one.
#[test]
#[ignore = "slow_machine"]
fn gap_is_not_filled_from_a_wrong_checkpoint() {
    let (dir, _, history) = with_a_wrong_checkpoint();
    let server = Server::start_with(dir.path(), &ARGS);
    let mut logged = server.startup_log.clone();
    eventually("the wrong checkpoint is ignored", || {
        logged.extend(server.new_log_lines());
        logged.iter().any(|line| line.contains("WARN ignoring the checkpoint at entry "))
    });
    eventually("the gap is filled", || {
        let reply = server.get("/v1/history/lost");
        reply.status == 200 && reply.body == history
    });
}

/// A watch waits for the right events, and gets no wrong ones meanwhile.
#[test]
fn watch_gets_no_events_from_a_wrong_checkpoint() {
    let (dir, event, history) = with_a_wrong_checkpoint();
    fs::remove_dir_all(dir.path().join("events")).unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let path = format!("/v1/watch/lost?stream=true&after={event}");
    let event = server.lines(&path, &[]).next();
    // Only histories name the client.
    let expected = history.lines().last().map(|line| line.replace(r#","client":"127.0.0.1""#, ""));
    assert_eq!(event, expected);
}
