//! Runs the examples by calling the same functions as their `main`.

#[expect(dead_code, reason = "its main is for the command line")]
#[path = "../../examples/changes.rs"]
mod changes;
#[expect(dead_code, reason = "its main is for the command line")]
#[path = "../../examples/directories.rs"]
mod directories;
#[expect(dead_code, reason = "its main is for the command line")]
#[path = "../../examples/holders.rs"]
pub(super) mod holders;
#[expect(dead_code, reason = "its main is for the command line")]
#[path = "../../examples/lock.rs"]
mod lock;
#[expect(dead_code, reason = "its main is for the command line")]
#[path = "../../examples/replay.rs"]
mod replay;

use std::fs;
use std::path::Path;
use std::sync::mpsc;

use etcd_log::{History, KeyPath, Recording};
use etcd_projections::{State, TreeEntry};
use lock::Lock;
use tempfile::TempDir;

use crate::support::{Server, WAIT_TIMEOUT, etcd};

/// Replays an export with the example and returns its output.
fn replayed(export: &[u8]) -> Result<String, String> {
    let mut out = Vec::new();
    replay::replay(export, &mut out).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn replay_of_an_export_leads_to_the_exported_state() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/a/b", &[("value", "x")]);
    server.post("/v1/keys/a/c", &[("value", "y"), ("ttl", "1000")]);
    assert!(server.stop("-TERM").0.success());
    let export = etcd(&["log", "export", "-d"]).arg(dir.path()).output().unwrap().stdout;
    let replay = replayed(&export).unwrap();
    let lines: Vec<_> = replay.lines().collect();
    assert!(lines.contains(&"/a/") && lines.contains(&r#"/a/b = "x""#), "{replay}");
    assert!(replay.contains(r#"/a/c = "y" until 20"#), "{replay}");
    assert!(replay.contains("\n4 commands, digest "), "{replay}");
    assert_eq!(lines.last(), Some(&"complete, with the expected digest"));
    // An export that was changed, and one that was truncated.
    let export = String::from_utf8(export).unwrap();
    let changed = replayed(export.replace("\"x\"", "\"z\"").as_bytes()).unwrap_err();
    assert!(changed.starts_with("unexpected digest; "), "{changed}");
    let (cut_off, _) = export.split_once("{\"end\"").unwrap();
    let cut_off = replayed(cut_off.as_bytes()).unwrap();
    assert!(cut_off.ends_with("no end marker: the export may be truncated\n"), "{cut_off}");
}

#[test]
fn changes_are_counted_by_key() {
    let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded/locks.jsonl");
    let mut out = Vec::new();
    changes::changes(History::open(log).unwrap().without_end(), &mut out).unwrap();
    let expected = "     8 /lock
     2 /late
     4 refused
";
    assert_eq!(String::from_utf8(out).unwrap(), expected);
}

/// The example must count the same files per directory as the tree has.
#[test]
fn keys_are_counted_by_directory() {
    let log = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded/workload.jsonl");
    let mut out = Vec::new();
    directories::directories(History::open(&log).unwrap().without_end(), &mut out).unwrap();
    let out = String::from_utf8(out).unwrap();
    let recording = Recording::read(&*fs::read(log).unwrap()).unwrap();
    let mut state = State::new(1);
    recording.batches.iter().for_each(|batch| drop(state.commit(batch)));
    let mut counted = 0;
    for line in out.lines() {
        let (count, directory) = line.trim_start().split_once(' ').unwrap();
        let prefix = KeyPath::clean(directory).unwrap();
        let children = state.tree().entries_in(&prefix);
        let files = children.filter(|(_, node)| matches!(node, TreeEntry::File { .. })).count();
        assert_eq!(count, files.to_string(), "{directory}");
        counted += files;
    }
    let files = state.tree().entries().filter(|(_, node)| matches!(node, TreeEntry::File { .. }));
    assert!(counted > 5, "{out}");
    assert_eq!(counted, files.count());
}

#[test]
fn lock_passes_from_one_holder_to_the_next() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let lock = |me: &str| Lock { url: server.url.clone(), me: me.to_owned() };
    let alice = lock("alice");
    let first = alice.acquire().unwrap();
    alice.renew().unwrap();
    let (sender, taken) = mpsc::channel();
    let bob = lock("bob");
    std::thread::spawn(move || {
        sender.send(bob.acquire().unwrap()).unwrap();
        bob
    });
    // Whether bob waits already or has not yet tried, alice holds the lock.
    assert!(taken.try_recv().is_err());
    alice.release().unwrap();
    let second = taken.recv_timeout(WAIT_TIMEOUT).unwrap();
    assert!(second > first, "{second} after {first}");
    assert!(server.get("/v1/keys/lock").body.contains(r#""value":"bob""#));
    // A second release by alice does not take the lock from bob.
    alice.release().unwrap();
    assert!(server.get("/v1/keys/lock").body.contains(r#""value":"bob""#));
    // If a holder dies, its key expires. Here, it is deleted.
    server.delete("/v1/keys/lock");
    assert!(lock("bob").renew().is_err());
    assert!(lock("carol").acquire().unwrap() > second);
}

/// The server refuses the key for another reason than a holder, so waiting would never end.
#[test]
fn lock_on_a_directory_fails() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    server.post("/v1/keys/lock/data", &[("value", "x")]);
    let error = Lock { url: server.url.clone(), me: "alice".to_owned() }.acquire().unwrap_err();
    assert!(error.to_string().contains("not a file"), "{error}");
}

#[test]
fn keys_without_a_directory_are_counted() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    // `foo` and `foo/bar`.
    for key in ["Zm9v", "Zm9vL2Jhcg=="] {
        let put = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/put", server.url));
        assert_eq!(put.send(format!(r#"{{"key":"{key}"}}"#)).unwrap().status(), 200);
    }
    assert!(server.stop("-TERM").0.success());
    let mut out = Vec::new();
    directories::directories(History::open(dir.path()).unwrap().without_end(), &mut out).unwrap();
    let out = String::from_utf8(out).unwrap();
    assert!(out.contains(" 1 (no directory)\n") && out.contains(" 1 foo/\n"), "{out}");
    // Each of these writes is a transaction, and none was refused.
    let mut out = Vec::new();
    changes::changes(History::open(dir.path()).unwrap(), &mut out).unwrap();
    let out = String::from_utf8(out).unwrap();
    assert!(out.contains(" 1 foo\n") && out.ends_with(" 0 refused\n"), "{out}");
}
