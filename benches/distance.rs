//! The latency of writes between distant sites: `etcd bench` sends them to the leader on a schedule.
//!
//! ```text
//! cargo bench --bench distance
//! ```
//!
//! The three machines share this computer, and reach each other through proxies that delay everything.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::time::Duration;

use support::delay::{leader_of, start_three};
use support::{command, program};
use tempfile::TempDir;

fn main() {
    println!("| round trip | writes a second | median | in round trips | 99 % |");
    println!("|--:|--:|--:|--:|--:|");
    for round_trip in [40_u32, 80] {
        let dir = TempDir::new().unwrap();
        let machines =
            start_three(&program(), dir.path(), Duration::from_millis(round_trip.into()) / 2);
        let leader = leader_of(&machines);
        for rate in ["100", "2000"] {
            let mut bench = command(program());
            bench.args(["bench", "put", "--json", "--connections", "512", "--rate", rate]);
            let output = bench.args(["-u", &leader.url]).output().unwrap();
            let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let [median, p99] =
                ["p50Ms", "p99Ms"].map(|name| report["results"]["write"][name].as_f64().unwrap());
            let trips = median / f64::from(round_trip);
            println!("| {round_trip} ms | {rate} | {median:.1} ms | {trips:.2} | {p99:.1} ms |");
        }
    }
}
