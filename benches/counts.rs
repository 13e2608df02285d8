//! What a request makes three members do, beside etcd 3.7: messages, system calls and sleeps. Unlike times, these
//! hardly depend on the host.
//!
//! ```text
//! cargo bench --bench counts -- 3 3      3 rounds of 3 s for each row
//! ```
//!
//! The figures are sums over the members, with their heartbeats. `perf` adds to the processor time of both stores.
//!
//! Needs Go, `ss`, and `perf` with access to tracepoints. The variables are those of `kubernetes.rs`.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

#[path = "kubernetes/cluster.rs"]
mod cluster;
#[path = "counts/counters.rs"]
mod counters;
#[path = "kubernetes/loaded.rs"]
mod loaded;
mod support;

use std::path::Path;

use cluster::Layout;
use counters::{Counters, Counts};
use loaded::{Loaded, store_names};
use support::table::{Better, Figure, Table};
use support::{go, runs_and_seconds};
use tempfile::TempDir;

/// The names of the loads in `kubernetes/load/main.go`, and their titles.
const ROWS: [(&str, &str); 7] = [
    ("paced-put", "put at the leader"),
    ("paced-put-follower", "put at a follower"),
    ("paced-get", "get at the leader"),
    ("paced-get-follower", "get at a follower"),
    ("renewals", "renew one of 3,000 leases"),
    ("renewals-shared", "… over four streams in all"),
    ("idle", "an idle second"),
];

const TRAFFIC: &[Figure<Counts>] = &[
    Figure { name: "messages", unit: "1/op", better: Better::Lower, read: |it| it.messages },
    Figure { name: "their size", unit: "B/op", better: Better::Lower, read: |it| it.bytes },
];
const WORK: &[Figure<Counts>] = &[
    Figure { name: "system calls", unit: "1/op", better: Better::Lower, read: |it| it.calls },
    Figure { name: "sleeps", unit: "1/op", better: Better::Lower, read: |it| it.sleeps },
    Figure { name: "processor time", unit: "µs/op", better: Better::Lower, read: |it| it.micros },
];

fn main() {
    let load = go::program_in("kubernetes/load");
    let measured = ROWS.map(|(name, title)| (title, measure(&load, name)));
    for figures in [TRAFFIC, WORK] {
        let table = Table { stores: &store_names(), figures };
        println!("\n{}", table.header("three members"));
        for (title, rounds) in &measured {
            println!("{}", table.row(title, rounds));
        }
    }
}

/// Runs all rounds of a load on new clusters of both stores.
fn measure(load: &Path, name: &str) -> Vec<Vec<Counts>> {
    let (rounds, seconds) = runs_and_seconds();
    let dir = TempDir::new().unwrap();
    let layout = Layout { members: 3, delay: None };
    let mut stores = Loaded::both(dir.path(), layout, load, name, seconds);
    (0..rounds).map(|_| stores.iter_mut().map(count).collect()).collect()
}

fn count(store: &mut Loaded) -> Counts {
    store.prepare();
    let counters = Counters::start(&store.cluster);
    let [operations, ..] = store.send();
    counters.stop(&store.cluster, operations)
}
