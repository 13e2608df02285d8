//! Very many keys that expire at once, on real processes. Each log entry expires a limited number
//! of them, and writes of clients are processed in between.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use etcd_commands::log::{self, Import, LogPath};
use etcd_log::{Batch, Command, Index, KeyPath, LogTime, RecordedBatch, Ttl};
use tempfile::TempDir;

use crate::support::{Server, StopOnDrop, etcd, eventually};

const KEYS: usize = 50_000;

/// The number of keys with the same deadline.
const BATCH: usize = 256;

/// The maximum number of keys that one batch expires.
const EXPIRIES: usize = 2048;

/// The TTL of the keys in seconds: about the time until three machines run.
const TTL: u64 = 12;

/// How long a write may take meanwhile, on a computer without other load.
const TIMEOUT: Duration = Duration::from_secs(1);

const ANY_PORTS: [&str; 4] = ["-c", "0", "-s", "0"];

/// A long election timeout: on a busy computer, heartbeats may be late.
const LONG_ELECTION: [&str; 2] = ["--election", "5000-9000"];

fn key(number: usize) -> String {
    format!("/k/{number}")
}

/// Creates the directory of a machine with keys that were set at a time, with the same TTL.
pub(crate) fn with_keys(dir: &Path, keys: usize, time: SystemTime) {
    let time = time.duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let time = u64::try_from(time.as_nanos()).unwrap();
    let set = |number: usize| Command::Set {
        key: KeyPath::clean(&key(number)).unwrap(),
        value: Arc::from("x"),
        ttl: Ttl::new(TTL),
    };
    let mut lines = String::new();
    for first in (0..keys).step_by(BATCH) {
        let commands = (first..keys.min(first + BATCH)).map(set).collect();
        let batch = Batch::new(LogTime(time + first as u64), commands);
        let recorded = RecordedBatch::new(Index(first as u64 + 1), &batch);
        lines += &serde_json::to_string(&recorded).unwrap();
        lines.push('\n');
    }
    let file = dir.join("recorded.jsonl");
    std::fs::write(&file, lines).unwrap();
    let from = LogPath::new(file).without_end(true);
    let import = Import { from, name: Some("one".to_owned()), at: None, allows_open: false };
    log::import(&import, &dir.join("one"), &mut Vec::new()).unwrap();
}

/// Writes one value after the other until `stop` is set. Returns when each write began and how long
/// it took.
fn write_until(server: &Server, stop: &AtomicBool) -> Vec<(Instant, Duration)> {
    let mut took = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let begun = Instant::now();
        // With an idempotency key, the machine itself retries the write if its leader is lost.
        let id = took.len().to_string();
        let path = "/v1/keys/client?timeout=60&value=v";
        let written = server.ask("PUT", path, &[("Idempotency-Key", &id)]);
        assert_eq!(written.status, 200, "{}", written.body);
        took.push((begun, begun.elapsed()));
    }
    took
}

/// Waits until a machine has expired a key, and returns the time.
fn expired_at(server: &Server, number: usize) -> Instant {
    let path = format!("/v1/keys{}?stale=true", key(number));
    eventually("the key has expired", || server.get(&path).status == 404);
    Instant::now()
}

/// Returns how many keys each log entry expired, and how many commands lie between the first and
/// the last of these entries.
fn expiries(dir: &Path) -> (Vec<usize>, usize) {
    let mut show = etcd(&["log", "show", "--json", "--from", &KEYS.to_string()]);
    let output = show.arg("-d").arg(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let (mut expired, mut commands, mut between) = (BTreeMap::<u64, usize>::new(), 0, 0);
    for line in output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
        let line: serde_json::Value = serde_json::from_slice(line).unwrap();
        if line.get("command").is_some() {
            commands += usize::from(!expired.is_empty());
        } else {
            *expired.entry(line["raft"].as_u64().unwrap()).or_default() += 1;
            between = commands;
        }
    }
    (expired.into_values().collect(), between)
}

/// Meanwhile, writes succeed and the leader keeps its majority.
#[test]
#[ignore = "slow_cluster"]
fn expiring_many_keys_at_once_delays_no_other_request() {
    let dir = TempDir::new().unwrap();
    let path = |name: &str| dir.path().join(name);
    with_keys(dir.path(), KEYS, SystemTime::now());
    let one = Server::start_with(&path("one"), &[&ANY_PORTS[..], &LONG_ELECTION].concat());
    let through = ["-C", one.peer_url.trim_start_matches("http://")];
    let term = || one.get("/version").number("x-raft-term");
    let (before, stop) = (term(), AtomicBool::new(false));
    let (writes, others, begun, ended) = std::thread::scope(|scope| {
        let _ended = StopOnDrop(&stop);
        let writing = scope.spawn(|| write_until(&one, &stop));
        let join = |name| {
            Server::start_with(&path(name), &[&ANY_PORTS[..], &LONG_ELECTION, &through].concat())
        };
        let others = [join("two"), join("three")];
        let (begun, ended) = (expired_at(&one, 0), expired_at(&one, KEYS - 1));
        stop.store(true, Ordering::Relaxed);
        (writing.join().unwrap(), others, begun, ended)
    });
    assert_eq!(term(), before, "there was no election");
    // On a busy computer everything takes longer, as the earlier writes show.
    let (during, before): (Vec<_>, Vec<_>) =
        writes.into_iter().partition(|(at, took)| *at + *took >= begun);
    let longest = |writes: Vec<(Instant, Duration)>| writes.into_iter().map(|(_, took)| took).max();
    let max = TIMEOUT.max((ended - begun) / 4).max(longest(before).unwrap_or_default() * 2);
    let longest = longest(during).unwrap();
    assert!(longest < max, "a write has taken {longest:?}, of {:?} in all", ended - begun);
    drop(others);
    assert!(one.stop("-TERM").0.success());
    let (expired, between) = expiries(&path("one"));
    assert_eq!(expired.iter().sum::<usize>(), KEYS);
    assert!(expired.iter().all(|keys| *keys <= EXPIRIES), "{expired:?}");
    // How many writes fit in between depends on the computer.
    assert!(between > 1, "{between} writes between {} ticks", expired.len());
}
