//! Writes on a machine that erases 1 GiB of values, in turn with one that has the same history and keeps it.
//! Then, what a retention by prefix leaves of heartbeats.
//!
//! ```text
//! cargo bench --bench erasure
//! ```
//!
//! Each machine is suspended while the other is measured. Between the rounds, the erasure runs alone at its
//! full speed, so a few dozen rounds cover all its steps.
//!
//! The heartbeats are v1 writes with short keys; transactions leave more in the log.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use support::kit::eventually;
use support::sockets::Connections;
use support::table::Table;
use support::wrk::{self, Load, Sample};
use support::{Server, command, program};
use tempfile::TempDir;

const HISTORY_BYTES: usize = 1 << 30;
const VALUE_BYTES: usize = 64 << 10;
const LOAD: Load = Load { method: "PUT", connections: 64, seconds: 2 };

/// How long the erasure runs alone after a round.
const ALONE: Duration = Duration::from_millis(500);

/// The heartbeats: their keys, their number, and the size of each.
const NODES: u64 = 5000;
const HEARTBEATS: u64 = 4 * NODES;
const HEARTBEAT_BYTES: usize = 500;

fn main() {
    writes_beside_an_erasure();
    println!("\nan erased heartbeat takes {} bytes of the log", bytes_of_a_heartbeat());
}

fn writes_beside_an_erasure() {
    let dir = TempDir::new().unwrap();
    let [erasing, keeping] = ["erasing", "keeping"].map(|it| with_history(&dir.path().join(it)));
    rustix::fs::sync();
    keeping.signal("-STOP");
    ureq::post(format!("{}/v1/erase?prefix=/old/", erasing.url)).send_empty().unwrap();
    let mut rounds = Vec::new();
    while !is_done(&erasing) {
        let beside_erasure = run_and_switch(&erasing, &keeping);
        rounds.push(vec![beside_erasure, run_and_switch(&keeping, &erasing)]);
        std::thread::sleep(ALONE);
    }
    let writes = |machine: usize| rounds.iter().map(|round| round[machine].rate).sum::<f64>();
    let table = Table { stores: &["the erasing machine", "the other"], figures: wrk::FIGURES };
    println!("{}\n{}", table.header("request"), table.row("PUT, 64 connections", &rounds));
    let share = writes(0) / writes(1);
    println!(
        "\nin {} rounds, the erasing machine has {share:.2} of the writes of the other",
        rounds.len()
    );
}

fn with_history(dir: &Path) -> Server {
    let machine = support::start(dir);
    write_random(&machine, (0..100).cycle().take(HISTORY_BYTES / VALUE_BYTES), VALUE_BYTES);
    wrk::fill(&machine);
    machine
}

/// Each heartbeat has an entry of its own, which is the most expensive case.
fn bytes_of_a_heartbeat() -> u64 {
    let dir = TempDir::new().unwrap();
    let machine = support::start(dir.path());
    let url = |path: &str| format!("{}{path}", machine.url);
    // A setting is refused until a client has compacted.
    ureq::post(url("/v3/kv/compaction")).send(r#"{"revision":1}"#).unwrap();
    ureq::put(url("/v1/retention?prefix=/old/&seconds=0")).send_empty().unwrap();
    write_random(&machine, (0..HEARTBEATS).map(|it| it * 7919 % NODES), HEARTBEAT_BYTES);
    ureq::delete(url("/v1/keys/old?recursive=true")).call().unwrap();
    let compaction = format!(r#"{{"revision":{}}}"#, HEARTBEATS + 2);
    ureq::post(url("/v3/kv/compaction")).send(compaction).unwrap();
    eventually("the erasure is done", || is_done(&machine));
    let files = std::fs::read_dir(dir.path().join("archive")).unwrap();
    files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() / HEARTBEATS
}

/// Sets some keys below `/old` to random values, one after the other.
fn write_random(machine: &Server, keys: impl Iterator<Item = u64>, bytes: usize) {
    let (mut connection, mut random) = (Connections::open(&machine.url, 1), vec![0; bytes / 4 * 3]);
    for key in keys {
        getrandom::fill(&mut random).unwrap();
        let value = BASE64_URL_SAFE_NO_PAD.encode(&random);
        connection.send([format!("/v1/keys/old/node-{key}")], Some(&value));
    }
}

/// Measures the machine that runs, and lets the other one run instead.
fn run_and_switch(running: &Server, suspended: &Server) -> Sample {
    let sample = LOAD.run(running);
    running.signal("-STOP");
    suspended.signal("-CONT");
    sample
}

fn is_done(machine: &Server) -> bool {
    let status = command(program()).args(["status", "-u", &machine.url]).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    assert!(!status.contains("cannot remove"), "{status}");
    status.contains(": done")
}
