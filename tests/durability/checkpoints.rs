//! Checkpoints of a real process: written while it runs, used at the start and by old watches,
//! skipped if damaged, and refused if they contradict the log.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_projections::{CheckpointItem, State};
use etcd_storage::checkpoint::Checkpoint;
use tempfile::TempDir;

use crate::durability::divergence::newest;
use crate::support::{Server, error_line_in, etcd, eventually, permanent_refusal};

const ARGS: [&str; 8] = ["-c", "0", "-s", "0", "-m", "10", "--checkpoint-bytes", "20000"];

fn checkpoints(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir.join("checkpoints")) else { return Vec::new() };
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "checkpoint"))
        .collect();
    paths.sort();
    paths
}

/// The directory of a stopped machine with several checkpoints.
fn stopped() -> TempDir {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    let value = "v".repeat(500);
    for number in 0..200 {
        server.post(&format!("/v1/keys/k/{number}"), &[("value", &value), ("ttl", "10000")]);
    }
    eventually("three checkpoints", || checkpoints(dir.path()).len() >= 3);
    assert!(server.stop("-TERM").0.success());
    dir
}

fn verify(dir: &Path) -> (bool, String) {
    let output = etcd(&["log", "verify", "-d"]).arg(dir).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8(text).unwrap())
}

fn start_refused(dir: &Path) -> String {
    error_line_in(&permanent_refusal(&[&ARGS[..], &["-d", dir.to_str().unwrap()]].concat()))
}

/// Changes one byte of a file.
fn damage(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 4;
    fs::write(path, bytes).unwrap();
}

/// A machine that started from such a checkpoint would execute a repeated request twice.
#[test]
fn verify_finds_a_checkpoint_without_an_idempotency_key() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &ARGS);
    server.ask("PUT", "/v1/keys/once?value=x", &[("idempotency-key", "job-1")]);
    let value = "v".repeat(500);
    for number in 0..100 {
        server.post(&format!("/v1/keys/k/{number}"), &[("value", &value)]);
    }
    eventually("a checkpoint", || !checkpoints(dir.path()).is_empty());
    assert!(server.stop("-TERM").0.success());
    assert!(verify(dir.path()).0);
    let (store, Checkpoint { applied, membership, state }) = newest(dir.path()).unwrap();
    let is_no_request = |item: &CheckpointItem| !matches!(item, CheckpointItem::Request(_));
    let items: Vec<_> = state.checkpoint_items().filter(is_no_request).collect();
    let mut header = state.snapshot_header();
    assert_eq!(std::mem::take(&mut header.requests), 1);
    let state = State::from_checkpoint(&header, items, 1000).unwrap();
    store.write(&Checkpoint { applied, membership, state }).unwrap();
    let (good, text) = verify(dir.path());
    assert!(!good && text.contains("none") && text.contains("job-1 by #3"), "{text}");
}

#[test]
fn start_uses_the_newest_checkpoint() {
    let dir = stopped();
    let (good, text) = verify(dir.path());
    let expected = format!("; {} checkpoints", checkpoints(dir.path()).len());
    assert!(good && text.contains(&expected), "{text}");
    let server = Server::start_with(dir.path(), &ARGS);
    assert!(
        server.startup_log.iter().any(|line| line.contains(": checkpoint #")),
        "{:?}",
        server.startup_log
    );
    for number in [0, 100, 199] {
        assert_eq!(server.get(&format!("/v1/keys/k/{number}")).status, 200);
    }
    // Old watches start from a checkpoint, or from the beginning before the oldest.
    for index in [3, 50, 120, 190] {
        let body = server.get(&format!("/v1/watch/k?index={index}")).body;
        assert!(body.contains(&format!(r#""key":"/k/{}""#, index - 3)), "{body}");
    }
}

#[test]
fn damaged_checkpoints_are_skipped_and_found_by_verify() {
    let dir = stopped();
    let paths = checkpoints(dir.path());
    let newest = paths.len() - 1;
    damage(&paths[newest], 0);
    damage(&paths[newest - 1], 500);
    let (good, text) = verify(dir.path());
    assert!(!good && text.contains("checkpoint has hash"), "{text}");
    let server = Server::start_with(dir.path(), &ARGS);
    let skipped =
        server.startup_log.iter().filter(|line| line.contains("skipping a checkpoint")).count();
    assert_eq!(skipped, 2, "{:?}", server.startup_log);
    assert_eq!(server.get("/v1/keys/k/199").status, 200);
}

#[test]
fn machine_starts_without_checkpoints() {
    let dir = stopped();
    let (_, with) = verify(dir.path());
    fs::remove_dir_all(dir.path().join("checkpoints")).unwrap();
    let (good, without) = verify(dir.path());
    assert!(good && without.contains("; 0 checkpoints"), "{without}");
    assert_eq!(with.lines().last(), without.lines().last(), "both runs compute the same digest");
    let server = Server::start_with(dir.path(), &ARGS);
    assert_eq!(server.get("/v1/keys/k/199").status, 200);
}

#[test]
fn missing_log_prevents_the_start() {
    let dir = stopped();
    fs::remove_dir_all(dir.path().join("wal")).unwrap();
    for with_checkpoints in [true, true, false, false] {
        if !with_checkpoints {
            fs::remove_dir_all(dir.path().join("checkpoints")).unwrap_or_default();
        }
        let line = start_refused(dir.path());
        assert!(line.contains("the segments are missing, and with them"), "{line}");
    }
    assert!(!dir.path().join("wal").exists());
}

#[test]
#[ignore = "slow_machine"]
fn data_without_a_node_file_is_refused() {
    for left in ["wal", "checkpoints"] {
        let dir = stopped();
        fs::remove_file(dir.path().join("node.json")).unwrap();
        let gone = if left == "wal" { "checkpoints" } else { "wal" };
        fs::remove_dir_all(dir.path().join(gone)).unwrap();
        for _ in 0..2 {
            let line = start_refused(dir.path());
            let expected = format!(
                "{left}: there is data, but no node.json that says which machine it belongs to"
            );
            assert!(line.contains(&expected), "{line}");
        }
    }
}

#[test]
#[ignore = "slow_machine"]
fn log_shorter_than_a_checkpoint_is_refused() {
    let dir = stopped();
    let segment = dir.path().join("wal/wal-1");
    let bytes = fs::read(&segment).unwrap();
    // An older log: intact, but without its later part.
    let other = TempDir::new().unwrap();
    let server = Server::start_with(other.path(), &ARGS);
    server.post("/v1/keys/a", &[("value", "x")]);
    server.stop("-TERM");
    let high_water = dir.path().join("wal/witness");
    let mark = fs::read(&high_water).unwrap();
    fs::copy(other.path().join("wal/wal-1"), &segment).unwrap();
    let line = start_refused(dir.path());
    assert!(line.contains("was acknowledged"), "{line}");
    fs::copy(other.path().join("wal/witness"), &high_water).unwrap();
    fs::copy(other.path().join("node.json"), dir.path().join("node.json")).unwrap();
    let line = start_refused(dir.path());
    assert!(line.contains("log entries are missing"), "{line}");
    // A log of the same length, but of another machine.
    fs::write(&segment, &bytes).unwrap();
    fs::write(&high_water, mark).unwrap();
    let theirs = checkpoints(dir.path()).pop().unwrap();
    let second = stopped();
    let ours = checkpoints(second.path()).pop().unwrap();
    fs::remove_file(&ours).unwrap();
    fs::copy(&theirs, ours.with_file_name(theirs.file_name().unwrap())).unwrap();
    let line = start_refused(second.path());
    assert!(line.contains("belongs to another log"), "{line}");
}

#[test]
fn failed_checkpoint_does_not_stop_the_machine() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("checkpoints"), "in the way").unwrap();
    let args = &ARGS;
    let output = etcd(args).arg("-d").arg(dir.path()).output().unwrap();
    // A file in the place of the directory is detected at the start, as an error that needs the
    // operator.
    assert_eq!(output.status.code(), Some(3));
    fs::remove_file(dir.path().join("checkpoints")).unwrap();
    let server = Server::start_with(dir.path(), args);
    fs::write(dir.path().join("checkpoints"), "in the way").unwrap();
    let value = "v".repeat(500);
    for number in 0..100 {
        let path = format!("/v1/keys/k/{number}");
        assert_eq!(server.post(&path, &[("value", &value)]).status, 200);
    }
    let (status, lines) = server.stop("-TERM");
    assert!(status.success());
    assert!(lines.iter().any(|line| line.contains("cannot write a checkpoint")), "{lines:?}");
}
