//! The loads of Kubernetes on this store and on etcd 3.7 in turn, sent by the official Go client.
//!
//! ```text
//! cargo bench --bench kubernetes -- 3 3              3 rounds of 3 s for each row
//! cargo bench --bench kubernetes -- 3 3 one pods     only one member (or `three`, `far`), and only this load
//! ```
//!
//! Needs Go 1.26, with which it builds etcd and `kubernetes/load.go`. `ETCD_OTHER=PROGRAM` compares with
//! another build of this store instead of etcd.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

#[path = "kubernetes/cluster.rs"]
mod cluster;
mod support;

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;

use cluster::{Cluster, Layout};
use support::kit::KillOnDrop;
use support::{program, runs_and_seconds, shown_median};
use tempfile::TempDir;

/// The names of the loads in `load.go`.
const LOADS: [&str; 8] =
    ["put-1", "put-256", "get", "leases", "pods", "list", "put-with-lists", "watches"];

/// The clusters, and the loads that each gets.
const CLUSTERS: [(&str, Layout, &[&str]); 3] = [
    ("one", Layout { members: 1, delay: None }, &LOADS),
    ("three", Layout { members: 3, delay: None }, &LOADS),
    ("far", Layout { members: 3, delay: Some(Duration::from_millis(10)) }, &["put-256"]),
];

fn main() {
    let (rounds, seconds) = runs_and_seconds();
    let load = build("load", concat!(env!("CARGO_MANIFEST_DIR"), "/benches/kubernetes/load.go"));
    let start_other = |dir: &Path, layout| match std::env::var_os("ETCD_OTHER") {
        Some(other) => Cluster::of_this_store(&other, dir, layout),
        None => Cluster::of_etcd(build("etcd", "go.etcd.io/etcd/server/v3").as_ref(), dir, layout),
    };
    for (title, layout, loads) in selected(&CLUSTERS, |cluster| cluster.0) {
        println!("\n| {title} | a second | 99 %, ms | processor time, µs | memory, MiB |");
        println!("|---|--:|--:|--:|--:|");
        for name in selected(loads, |name| name) {
            let dir = TempDir::new().unwrap();
            let this = Cluster::of_this_store(&program(), &dir.path().join("this"), layout);
            let mut stores = [this, start_other(&dir.path().join("other"), layout)]
                .map(|cluster| Loaded::new(cluster, &load, name, seconds));
            let rounds: Vec<_> = (0..rounds).map(|round| run_both(&mut stores, round)).collect();
            let cell = |figure: fn(&Round) -> f64| {
                shown_median(rounds.iter().map(|it| it.iter().map(figure).collect()).collect())
            };
            let (rate, latency, time) =
                (cell(|it| it.rate), cell(|it| it.ms), cell(|it| it.micros));
            let peaks = stores.map(|it| u32::try_from(it.cluster.peak_mib()).unwrap().into());
            let memory = shown_median(vec![peaks.into()]);
            println!("| {name} | {rate} | {latency} | {time} | {memory} |");
        }
    }
}

/// Runs a round on both stores. They take turns at being first.
fn run_both([this, other]: &mut [Loaded; 2], round: usize) -> [Round; 2] {
    if round.is_multiple_of(2) {
        return [this.run(), other.run()];
    }
    let other = other.run();
    [this.run(), other]
}

/// Returns the choices that the command line names, or all if it names none.
fn selected<T: Copy>(all: &[T], name: impl Fn(&T) -> &str) -> Vec<T> {
    let is_named = |choice: &T| std::env::args().any(|argument| argument == name(choice));
    let named: Vec<_> = all.iter().copied().filter(is_named).collect();
    if named.is_empty() { all.to_vec() } else { named }
}

/// Builds a Go program with the modules that the tests use.
fn build(name: &str, source: &str) -> PathBuf {
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("kubernetes").join(name);
    let module = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/reference");
    let mut go = Command::new("go");
    go.env("CGO_ENABLED", "0").args(["build", "-C", module, "-buildvcs=false", "-o"]);
    assert!(go.arg(&program).arg(source).status().expect("Go is in PATH").success());
    program
}

/// What one round of a load has measured.
struct Round {
    /// Operations a second.
    rate: f64,
    /// The 99th percentile of their latency.
    ms: f64,
    /// The processor time of all members for one of them, with the work that follows it.
    micros: f64,
}

/// A cluster with the keys of a load, and the program that sends it.
struct Loaded {
    load: KillOnDrop,
    output: Lines<BufReader<ChildStdout>>,
    cluster: Cluster,
}

impl Loaded {
    fn new(cluster: Cluster, program: &Path, name: &str, seconds: usize) -> Self {
        let mut load = Command::new(program);
        load.args([name, &seconds.to_string()]).args(&cluster.urls);
        let mut load =
            KillOnDrop(load.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let mut output = BufReader::new(load.0.stdout.take().unwrap()).lines();
        assert_eq!(output.next().expect("the load starts").unwrap(), "ready");
        cluster.time_when_idle();
        Self { load, output, cluster }
    }

    fn run(&mut self) -> Round {
        // What the other store has left in the page cache must not delay this one.
        rustix::fs::sync();
        let before = self.cluster.time_when_idle();
        writeln!(self.load.0.stdin.as_ref().unwrap()).unwrap();
        let line = self.output.next().expect("the load has no error").unwrap();
        let figures: Vec<f64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
        let [operations, seconds, latency] = figures[..] else {
            panic!("unexpected output: {line}")
        };
        let time = self.cluster.time_when_idle().saturating_sub(before).as_secs_f64();
        Round { rate: operations / seconds, ms: latency * 1e3, micros: time * 1e6 / operations }
    }
}
