//! The stages through which all writes pass one after the other. They bound the rate on any number of cores.
//!
//! ```text
//! cargo bench --bench stages -- 3 3                               the time of each stage, beside etcd 3.7
//! ETCD_OTHER=PROGRAM cargo bench --bench stages -- 3 3 slowed     whether they overlap, beside another build
//! ```
//!
//! With `slowed`, each put compares 5,000 keys, or each sync takes 30 ms more, or both. Overlapping helps only if
//! both stages take long.
//!
//! Needs Go, and `perf` or `strace`. The variables are those of `kubernetes.rs`.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

#[path = "kubernetes/cluster.rs"]
mod cluster;
#[path = "kubernetes/loaded.rs"]
mod loaded;
#[path = "stages/profile.rs"]
mod profile;
mod support;

use std::path::Path;

use cluster::Layout;
use loaded::{Loaded, Sample, run_both, store_names};
use profile::STAGES;
use support::delay::delay_syncs;
use support::table::{Better, Figure, Table};
use support::{go, runs_and_seconds};
use tempfile::TempDir;

/// The title of each row, its load, and the milliseconds that are added to each sync.
const SLOWED: [(&str, &str, u32); 3] =
    [("applying", "slow-apply", 0), ("the log", "put-256", 30), ("both", "slow-apply", 30)];

const TIME: &[Figure<f64>] =
    &[Figure { name: "processor time", unit: "µs/op", better: Better::Lower, read: |it| *it }];
const SPEED: &[Figure<Sample>] = &[
    Figure { name: "rate", unit: "1/s", better: Better::Higher, read: |it| it.rate },
    Figure { name: "median latency", unit: "ms", better: Better::Lower, read: |it| it.median_ms },
];

fn main() {
    let load = go::program_in("kubernetes/load");
    if std::env::args().any(|argument| argument == "slowed") {
        with_slowed_stages(&load);
    } else {
        times_of_stages(&load);
    }
}

fn times_of_stages(load: &Path) {
    let (rounds, seconds) = runs_and_seconds();
    let dir = TempDir::new().unwrap();
    let layout = Layout { members: 3, delay: None };
    let mut stores = Loaded::both(dir.path(), layout, load, "put-256", seconds);
    let rounds: Vec<_> = (0..rounds).map(|_| stores.each_mut().map(profile::of_round)).collect();
    let table = Table { stores: &store_names(), figures: TIME };
    println!("{}", table.header("stage of the leader"));
    for (at, (title, _)) in STAGES.iter().enumerate() {
        let times: Vec<_> = rounds.iter().map(|[this, other]| vec![this[at], other[at]]).collect();
        println!("{}", table.row(title, &times));
    }
}

/// Measures one member, so that a core is free for applying.
fn with_slowed_stages(load: &Path) {
    let (rounds, seconds) = runs_and_seconds();
    let table = Table { stores: &store_names(), figures: SPEED };
    println!("{}", table.header("slowed"));
    for (title, name, millis) in SLOWED {
        let dir = TempDir::new().unwrap();
        let mut stores =
            Loaded::both(dir.path(), Layout { members: 1, delay: None }, load, name, seconds);
        let _tracers = stores
            .each_ref()
            .map(|it| (millis > 0).then(|| delay_syncs(it.cluster.pid(0), millis)));
        let rounds: Vec<_> = (0..rounds).map(|round| run_both(&mut stores, round).into()).collect();
        println!("{}", table.row(title, &rounds));
    }
}
