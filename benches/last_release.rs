//! This version beside the last release, measured in turn in one run: rate, and processor time.
//!
//! ```text
//! ETCD_LAST_RELEASE=PROGRAM cargo bench --bench last_release -- 7 3    7 rounds of 3 s for each figure
//! ```
//!
//! PROGRAM is a release build. Needs `wrk` and `h2load` (Debian: nghttp2-client) in `PATH`.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use support::{Load, Machine, command, h2load};
use tempfile::TempDir;

fn main() {
    let Some(released) = std::env::var_os("ETCD_LAST_RELEASE") else {
        return println!("skipped: ETCD_LAST_RELEASE must name the program of the last release");
    };
    let dir = TempDir::new().unwrap();
    let load = Load::from_args(dir.path());
    let machines = [
        Machine::start(&dir.path().join("new")),
        Machine::start_command(
            command(released).args(["-c", "0", "-s", "0"]),
            &dir.path().join("old"),
        ),
    ];
    // A GET needs all keys.
    for machine in &machines {
        load.measure("PUT", 64, &machine.url);
    }
    println!(
        "| request | this version | the last release | ratio of the rates |\n|---|--:|--:|--:|"
    );
    for (name, method, connections) in [
        ("v1 PUT, 1 connection", "PUT", Some(1)),
        ("v1 PUT, 64 connections", "PUT", Some(64)),
        ("v1 GET, 64 connections", "GET", Some(64)),
        ("gRPC Put, 64 connections", "Put", None),
        ("gRPC Range, 64 connections", "Range", None),
    ] {
        // The rate, and the processor time of a request in microseconds.
        let measure = |machine: &Machine| {
            let (before, begun) = (machine.cpu_time(), std::time::Instant::now());
            let rate = match connections {
                Some(connections) => load.measure(method, connections, &machine.url).rate,
                None => h2load::rate(dir.path(), &machine.url, method),
            };
            let cores = machine.cpu_time().saturating_sub(before).div_duration_f64(begun.elapsed());
            (rate, cores / rate * 1e6)
        };
        let mut rounds: Vec<_> = (0..load.runs).map(|_| machines.each_ref().map(measure)).collect();
        rounds.sort_by(|[a, b], [c, d]| (a.0 / b.0).total_cmp(&(c.0 / d.0)));
        let median = rounds[rounds.len() / 2];
        let [new, old] = median.map(|(rate, time)| format!("{rate:.0}/s, {time:.1} µs"));
        println!("| {name} | {new} | {old} | {:.2} |", median[0].0 / median[1].0);
    }
}
