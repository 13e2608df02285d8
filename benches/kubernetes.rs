//! The loads of Kubernetes, and the other methods of etcd v3, on this store and on etcd 3.7 in turn. The
//! official Go client sends them.
//!
//! ```text
//! cargo bench --bench kubernetes -- 3 3                  3 rounds of 3 s for each row; longer ones at a fixed rate
//! cargo bench --bench kubernetes -- 3 3 one pods get     only one member (or `three`, `far`), and only these loads
//! ```
//!
//! `kubernetes/rows.rs` has the names of the loads. Needs Go 1.27, with which it builds etcd and
//! `kubernetes/load/`. `ETCD_OTHER=PROGRAM` compares with another build of this store instead of etcd.
//! `ETCD_REFERENCE=PROGRAM` names an existing build of etcd.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

#[path = "kubernetes/cluster.rs"]
mod cluster;
#[path = "kubernetes/loaded.rs"]
mod loaded;
#[path = "kubernetes/rows.rs"]
mod rows;
mod support;

use std::path::Path;
use std::time::Duration;

use cluster::Layout;
use loaded::{Loaded, Sample, is_beside_other_build, run_both, store_names};
use rows::{MANY_PUTS, ROWS, Row, STEADY, STEADY_RANDOM, STEADY_RENEWALS};
use support::table::{Better, Figure, Table};
use support::{go, runs_and_seconds};
use tempfile::TempDir;

/// The clusters: the name on the command line, the title, the members, and the loads that they get.
const CLUSTERS: [(&str, &str, Layout, &[Row]); 3] = [
    ("one", "one member", Layout { members: 1, delay: None }, ROWS),
    ("three", "three members", Layout { members: 3, delay: None }, ROWS),
    ("far", "three members, 10 ms apart", Layout { members: 3, delay: Some(FAR) }, &[MANY_PUTS]),
];

const FAR: Duration = Duration::from_millis(10);

/// The loads with a fixed rate, and how many times as long their rounds are, to include checkpoints and rare stalls.
const FIXED_RATE: [(Row, usize); 3] = [(STEADY, 10), (STEADY_RANDOM, 30), (STEADY_RENEWALS, 10)];

/// The figures of the three tables. Beside etcd, only the loads with a fixed rate have rows in the last one.
const SPEED: &[Figure<Sample>] = &[
    Figure { name: "rate", unit: "1/s", better: Better::Higher, read: |it| it.rate },
    Figure { name: "99 % latency", unit: "ms", better: Better::Lower, read: |it| it.p99_ms },
];
const COST: &[Figure<Sample>] = &[
    Figure { name: "processor time", unit: "µs/op", better: Better::Lower, read: |it| it.micros },
    Figure { name: "peak memory", unit: "MiB", better: Better::Lower, read: |it| it.peak_mib },
];
const LATENCY: &[Figure<Sample>] = &[
    Figure { name: "median latency", unit: "ms", better: Better::Lower, read: |it| it.median_ms },
    Figure { name: "99.9 % latency", unit: "ms", better: Better::Lower, read: |it| it.p999_ms },
    Figure { name: "maximum latency", unit: "ms", better: Better::Lower, read: |it| it.max_ms },
];

fn main() {
    let (clusters, loads) =
        (CLUSTERS.map(|it| it.0), ROWS.iter().map(|it| it.0).collect::<Vec<_>>());
    for word in std::env::args().skip(1).filter(|it| it.starts_with(char::is_alphabetic)) {
        let is_known = clusters.contains(&word.as_str()) || loads.contains(&word.as_str());
        assert!(
            is_known,
            "unknown name {word}: the clusters are {clusters:?}, the loads {loads:?}"
        );
    }
    let load = go::program_in("kubernetes/load");
    let stores = store_names();
    let [speed, cost, latency] =
        [SPEED, COST, LATENCY].map(|figures| Table { stores: &stores, figures });
    for (cluster, corner, layout, rows) in CLUSTERS {
        let rows: Vec<_> = rows.iter().copied().filter(|it| is_selected(it.0, &loads)).collect();
        if rows.is_empty() || !is_selected(cluster, &clusters) {
            continue;
        }
        // The first table shows the progress. The others follow it.
        println!("\n{}", speed.header(corner));
        let mut costs = vec![cost.header(corner)];
        let mut latencies = Vec::new();
        for (name, title) in rows {
            let rounds = measure(layout, &load, name);
            println!("{}", speed.row(title, &rounds));
            costs.push(cost.row(title, &rounds));
            if is_beside_other_build() || length_at_fixed_rate(name).is_some() {
                latencies.push(latency.row(title, &rounds));
            }
        }
        println!("\n{}", costs.join("\n"));
        if !latencies.is_empty() {
            println!("\n{}\n{}", latency.header(corner), latencies.join("\n"));
        }
    }
}

/// Runs all rounds of a load on new clusters of both stores.
fn measure(layout: Layout, load: &Path, name: &str) -> Vec<Vec<Sample>> {
    let (rounds, seconds) = runs_and_seconds();
    let seconds = seconds * length_at_fixed_rate(name).unwrap_or(1);
    let dir = TempDir::new().unwrap();
    let mut stores = Loaded::both(dir.path(), layout, load, name, seconds);
    (0..rounds).map(|round| Vec::from(run_both(&mut stores, round))).collect()
}

fn length_at_fixed_rate(name: &str) -> Option<usize> {
    FIXED_RATE.iter().find(|(row, _)| row.0 == name).map(|(_, length)| *length)
}

/// Returns whether the command line names this choice, or none of its kind.
fn is_selected(choice: &str, all: &[&str]) -> bool {
    let is_named = |name: &str| std::env::args().any(|argument| argument == name);
    is_named(choice) || !all.iter().copied().any(is_named)
}
