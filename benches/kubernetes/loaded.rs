//! A cluster under one of the loads in `load/`.
#![allow(dead_code, reason = "each benchmark uses only a part")]

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use crate::cluster::{Cluster, Layout};
use crate::support::kit::KillOnDrop;
use crate::support::program;

/// What one round of a load has measured on one store.
pub(crate) struct Sample {
    /// Operations a second.
    pub(crate) rate: f64,
    /// Their latency: the median, the 99th and the 99.9th percentile, and the maximum.
    pub(crate) median_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) p999_ms: f64,
    pub(crate) max_ms: f64,
    /// The processor time of all members for one of them, with the work that follows it.
    pub(crate) micros: f64,
    /// The peak memory of the largest member, up to the end of the round.
    pub(crate) peak_mib: f64,
}

/// A cluster with the keys of a load, and the program that sends it.
pub(crate) struct Loaded {
    load: KillOnDrop,
    output: Lines<BufReader<ChildStdout>>,
    pub(crate) cluster: Cluster,
}

impl Loaded {
    /// Starts a load on this store and on the other one.
    pub(crate) fn both(
        dir: &Path,
        layout: Layout,
        load: &Path,
        name: &str,
        seconds: usize,
    ) -> [Self; 2] {
        let this = Cluster::of_this_store(&program(), &dir.join("this"), layout);
        let other = Cluster::of_other(&dir.join("other"), layout);
        [this, other].map(|cluster| Self::new(cluster, load, name, seconds))
    }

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

    /// Restores what the last round has used up.
    pub(crate) fn prepare(&mut self) {
        assert_eq!(self.ask("prepare"), "ready");
    }

    fn run(&mut self) -> Sample {
        self.prepare();
        // What the other store has left in the page cache must not delay this one.
        rustix::fs::sync();
        let before = self.cluster.time_when_idle();
        let [operations, seconds, median, p99, p999, max] = self.send();
        let time = self.cluster.time_when_idle().saturating_sub(before).as_secs_f64();
        Sample {
            rate: operations / seconds,
            median_ms: median * 1e3,
            p99_ms: p99 * 1e3,
            p999_ms: p999 * 1e3,
            max_ms: max * 1e3,
            micros: time * 1e6 / operations,
            peak_mib: u32::try_from(self.cluster.peak_mib()).unwrap().into(),
        }
    }

    /// Sends the requests of a round. Returns the figures that the program prints, of which the first is their number.
    pub(crate) fn send(&mut self) -> [f64; 6] {
        let figures: Vec<f64> = self.ask("").split(' ').map(|word| word.parse().unwrap()).collect();
        figures.try_into().unwrap()
    }

    /// Sends a line to the program, and returns its response.
    fn ask(&mut self, line: &str) -> String {
        writeln!(self.load.0.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.output.next().expect("the load has no error").unwrap()
    }
}

/// Runs a round on both stores. They take turns at being first.
pub(crate) fn run_both([this, other]: &mut [Loaded; 2], round: usize) -> [Sample; 2] {
    if round.is_multiple_of(2) {
        return [this.run(), other.run()];
    }
    let other = other.run();
    [this.run(), other]
}

/// Returns the names of both stores, for a table.
pub(crate) fn store_names() -> [&'static str; 2] {
    ["this store", if is_beside_other_build() { "the other" } else { "etcd" }]
}

/// Returns whether the second store is another build of this one.
pub(crate) fn is_beside_other_build() -> bool {
    std::env::var_os("ETCD_OTHER").is_some()
}
