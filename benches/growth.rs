//! Instructions per request while the number of keys grows.
//!
//! ```text
//! cargo bench --bench growth               10,000 to 5,000,000 keys, and the plot docs/growth.svg
//! cargo bench --bench growth -- 100000     up to 100,000 keys, and a plot in the target directory
//! ```
//!
//! For each number of keys, a log that sets them all is written, and a machine starts on it once, so
//! that it has a checkpoint and an event store. Then it starts again under callgrind, which counts
//! as in the benchmark `instructions`: 64 requests at once, on random keys. Needs `valgrind`.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::cast_precision_loss, reason = "figures are rounded anyway")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

#[path = "past/generated_log.rs"]
mod generated_log;
#[path = "growth/plot.rs"]
mod plot;
mod support;

use std::path::Path;
use std::time::Duration;

use generated_log::{GeneratedLog, random};
use plot::plot;
use support::callgrind::{CountedMachine, Request};
use support::{Machine, thousands};
use tempfile::TempDir;

/// The numbers of keys.
const KEYS: [u64; 4] = [10_000, 100_000, 1_000_000, 5_000_000];

/// The goal for the instructions with the most keys, compared with the fewest.
const GOAL: f64 = 1.2;

/// The number of requests of each kind.
const REQUESTS: u64 = 6400;

/// The number of requests that are in flight at once.
const IN_FLIGHT: usize = 64;

fn main() {
    let mut numbers = std::env::args().skip(1).filter_map(|argument| argument.parse().ok());
    let max = numbers.next().unwrap_or(KEYS[KEYS.len() - 1]);
    let dir = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    println!("| keys | instructions of a GET | of a PUT |\n|---|---|---|");
    let (mut gets, mut puts) = (Vec::new(), Vec::new());
    for keys in KEYS.into_iter().filter(|keys| *keys <= max) {
        let data = dir.path().join(keys.to_string());
        fill(&data, keys);
        let (get, put) = count(&data, keys);
        std::fs::remove_dir_all(&data).unwrap();
        println!("| {} | {} | {} |", thousands(keys), thousands(get), thousands(put));
        gets.push((keys, get));
        puts.push((keys, put));
    }
    let growth = |counts: &[(u64, u64)]| counts[counts.len() - 1].1 as f64 / counts[0].1 as f64;
    println!("| growth; goal: {GOAL:.2} | {:.2} | {:.2} |", growth(&gets), growth(&puts));

    let is_complete = gets.len() == KEYS.len();
    let path = if is_complete {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/growth.svg")
    } else {
        Path::new(env!("CARGO_TARGET_TMPDIR")).join("growth.svg")
    };
    let title = "Instructions per request, by the number of keys";
    let svg = plot(title, "keys", "instructions per request", &[("GET", gets), ("PUT", puts)]);
    std::fs::write(&path, svg).unwrap();
    println!("\nwritten: {}", path.display());
}

/// Creates a data directory with this number of keys, a checkpoint and an event store.
fn fill(data: &Path, keys: u64) {
    // The log has only whole batches of 256 commands.
    GeneratedLog { commands: keys + 256, keys }.create(data);
    let machine = Machine::start_with(data, &["--checkpoint-bytes", "1MiB"]);
    wait_until_idle(&machine);
    machine.stop();
}

/// Returns the instructions of a GET and of a PUT.
fn count(data: &Path, keys: u64) -> (u64, u64) {
    let mut machine = CountedMachine::start(data);
    wait_until_idle(&machine.machine);
    let chosen: Vec<_> = (0..REQUESTS).map(|number| random(number) % keys).collect();
    // The log sets a few keys less, so they are written before they are read.
    let put = machine.count(Request::Put, &chosen, IN_FLIGHT);
    (machine.count(Request::Get, &chosen, IN_FLIGHT), put)
}

/// Waits until the machine has finished its work after the start, such as filling its event store.
fn wait_until_idle(machine: &Machine) {
    const INTERVAL: Duration = Duration::from_secs(1);
    while machine.cpu_time_during(INTERVAL) > INTERVAL / 5 {}
}
