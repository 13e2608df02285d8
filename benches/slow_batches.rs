//! The rate of writes where a batch takes long: on a slow disk, and between distant sites.
//!
//! ```text
//! ETCD_OTHER=PROGRAM cargo bench --bench slow_batches -- 3 5     three rounds of five seconds, beside another build
//! ```
//!
//! Each client sends its next write to the leader of three machines as soon as it has a response. Needs `strace`.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::ffi::OsStr;
use std::time::Duration;

use support::delay::{delay_syncs, leader_of, start_three};
use support::table::{Better, Figure, Table};
use support::{command, program, runs_and_seconds};
use tempfile::TempDir;

/// What makes a batch slow, in milliseconds.
#[derive(Clone, Copy)]
enum Delay {
    Sync(u32),
    RoundTrip(u32),
}

struct Measured {
    rate: f64,
    median_millis: f64,
}

fn main() {
    let (runs, seconds) = runs_and_seconds();
    let programs =
        [program(), std::env::var_os("ETCD_OTHER").expect("ETCD_OTHER names another build")];
    let figures: [Figure<Measured>; 2] = [
        Figure { name: "writes", unit: "1/s", better: Better::Higher, read: |it| it.rate },
        Figure { name: "median", unit: "ms", better: Better::Lower, read: |it| it.median_millis },
    ];
    let table = Table { stores: &["this", "other"], figures: &figures };
    println!("{}", table.header("load"));
    for (title, delay) in
        [("syncs of 20 ms", Delay::Sync(20)), ("round trips of 40 ms", Delay::RoundTrip(40))]
    {
        for clients in [16, 64] {
            let round =
                |_| programs.iter().map(|it| measure(it, delay, clients, seconds)).collect();
            let rounds: Vec<Vec<_>> = (0..runs).map(round).collect();
            println!("{}", table.row(&format!("{title}, {clients} clients"), &rounds));
        }
    }
}

fn measure(program: &OsStr, delay: Delay, clients: usize, seconds: usize) -> Measured {
    let dir = TempDir::new().unwrap();
    let round_trip = match delay {
        Delay::Sync(_) => Duration::ZERO,
        Delay::RoundTrip(millis) => Duration::from_millis(millis.into()),
    };
    let machines = start_three(program, dir.path(), round_trip / 2);
    let _tracers: Vec<_> = match delay {
        Delay::Sync(millis) => machines.iter().map(|it| delay_syncs(it.pid(), millis)).collect(),
        Delay::RoundTrip(_) => Vec::new(),
    };
    let mut bench = command(program);
    bench.args(["bench", "put", "--json", "--connections", &clients.to_string()]);
    bench.args(["--duration", &format!("{seconds}s"), "-u", &leader_of(&machines).url]);
    let report: serde_json::Value =
        serde_json::from_slice(&bench.output().unwrap().stdout).unwrap();
    let figure = |name: &str| report["results"]["write"][name].as_f64().unwrap();
    Measured { rate: figure("perSecond"), median_millis: figure("p50Ms") }
}
