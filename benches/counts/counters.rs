//! The kernel's counters for the members of a cluster, which are the same for both stores.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use itertools::Itertools as _;

use crate::cluster::Cluster;

/// The sums over all members, for one operation.
pub(crate) struct Counts {
    /// TCP segments with data between the members. On loopback, a write of up to 64 KiB is one.
    pub(crate) messages: f64,
    pub(crate) bytes: f64,
    pub(crate) calls: f64,
    /// How often a thread has given up its core to wait.
    pub(crate) sleeps: f64,
    pub(crate) micros: f64,
}

/// A measurement in progress.
pub(crate) struct Counters {
    perf: Child,
    before: Sockets,
}

/// What `ss` says of each connection between the members, by its two addresses.
struct Sockets(HashMap<String, String>);

impl Counters {
    pub(crate) fn start(cluster: &Cluster) -> Self {
        let pids = (0..cluster.urls.len()).map(|number| cluster.pid(number)).join(",");
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x,", "-p", &pids, "-e", "task-clock,raw_syscalls:sys_enter"]);
        perf.args(["-e", "sched:sched_switch", "--filter", "prev_state & 3"]);
        // It counts from the line that this prints, until the input is closed.
        perf.args(["--", "sh", "-c", "echo; cat"]);
        perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut perf = perf.spawn().expect("perf is in PATH");
        BufReader::new(perf.stdout.as_mut().unwrap()).lines().next();
        Self { perf, before: Sockets::of(cluster) }
    }

    pub(crate) fn stop(self, cluster: &Cluster, operations: f64) -> Counts {
        let after = Sockets::of(cluster);
        let report = String::from_utf8(self.perf.wait_with_output().unwrap().stderr).unwrap();
        let event = |name: &str| -> f64 {
            let line = report.lines().find(|line| line.contains(name));
            line.and_then(|line| line.split(',').next()?.parse().ok()).expect(&report)
        };
        Counts {
            messages: after.growth_since(&self.before, "data_segs_out:") / operations,
            bytes: after.growth_since(&self.before, "bytes_sent:") / operations,
            calls: event("sys_enter") / operations,
            sleeps: event("sched_switch") / operations,
            micros: event("task-clock") * 1e3 / operations,
        }
    }
}

impl Sockets {
    fn of(cluster: &Cluster) -> Self {
        let filter = cluster.peers.iter().map(|it| format!("src {it} or dst {it}")).join(" or ");
        let output = Command::new("ss").args(["-HOtin", &filter]).output().expect("ss is in PATH");
        let text = String::from_utf8(output.stdout).unwrap();
        let addresses = |line: &str| line.split_whitespace().skip(3).take(2).join(" ");
        Self(text.lines().map(|line| (addresses(line), line.to_owned())).collect())
    }

    /// Sums up a counter. A connection that has ended meanwhile is missing.
    fn growth_since(&self, before: &Self, name: &str) -> f64 {
        let read = |line: &String| {
            let value = line.split_whitespace().find_map(|word| word.strip_prefix(name));
            value.map_or(0.0, |value| value.parse().unwrap())
        };
        self.0.iter().map(|(ends, line)| read(line) - before.0.get(ends).map_or(0.0, read)).sum()
    }
}
