//! etcd beside servers that do less, another etcd, and Redis, measured in turn in one run.
//!
//! ```text
//! cargo bench --bench compare                5 rounds with 5 s for each figure: about 20 minutes
//! cargo bench --bench compare -- 3 2         3 rounds with 2 s for each figure
//! cargo bench --bench compare -- 3 2 three   only one section: one, three, links or steady
//! ```
//!
//! In each round, every server gets each kind of request once, so that all have the same conditions.
//! A ratio is the median of the ratios in the rounds. It can differ from that of the two medians
//! beside it.
//!
//! * The bare servers (`compare/bare.rs`) are hyper alone, and hyper in front of a thread that only
//!   writes a log.
//! * The other etcd and Redis come from Debian's packages (`support/others.rs`). Without `apt-get` and
//!   `dpkg`, they are left out.
//!
//! All servers and the load generators share this computer; the data is on the disk of the target
//! directory. Needs `wrk` in `PATH`.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::print_stderr, reason = "its progress is not part of the tables")]
#![expect(clippy::cast_precision_loss, reason = "figures are rounded anyway")]
#![expect(clippy::cast_possible_truncation, reason = "figures are rounded anyway")]
#![expect(clippy::cast_sign_loss, reason = "no figure is negative")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

#[path = "compare/bare.rs"]
mod bare;
#[path = "compare/contender.rs"]
mod contender;
#[path = "compare/delay.rs"]
mod delay;
mod support;
#[path = "compare/table.rs"]
mod table;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use contender::Contender;
use contender::Kind::{Bare, Etcd, Limit, Redis};
use contender::Request::{Get, GetOnFollower, Put};
use support::others::{Packages, free_address};
use support::{Load, Machine};
use table::{Row, compare, row};
use tempfile::TempDir;

/// The delay of a slow link, in each direction.
const DELAY: Duration = Duration::from_millis(10);

fn main() {
    // For 1,024 connections.
    rlimit::increase_nofile_limit(u64::MAX).unwrap();
    let sections: [(&str, Section); 4] = [
        ("one", one_machine),
        ("three", three_machines),
        ("links", slow_links),
        ("steady", steady_clients),
    ];
    let is_word = |argument: &String| argument.parse::<usize>().is_err() && argument != "--bench";
    let chosen = std::env::args().skip(1).find(is_word);
    let is_chosen = |name: &str| chosen.as_ref().is_none_or(|chosen| chosen == name);
    assert!(
        sections.iter().any(|(name, _)| is_chosen(name)),
        "the sections are one, three, links, steady"
    );

    let dir = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let load = Load::from_args(dir.path());
    let packages = Packages::unpack();
    if packages.is_none() {
        println!("without etcd 3.4 and Redis: their Debian packages cannot be unpacked here");
    }
    for (name, run) in sections.iter().filter(|(name, _)| is_chosen(name)) {
        run(&dir.path().join(name), &load, packages.as_ref());
    }
}

/// Measures one section with this directory.
type Section = fn(&Path, &Load<'_>, Option<&Packages>);

fn one_machine(dir: &Path, load: &Load<'_>, packages: Option<&Packages>) {
    const ROWS: [Row; 6] = [
        row(Put, 1, &[(Bare, 0.95), (Etcd, 1.6)]),
        row(Put, 64, &[(Bare, 0.95), (Etcd, 3.5), (Redis, 0.8)]),
        row(Put, 256, &[(Bare, 0.9), (Etcd, 4.0), (Redis, 0.8)]),
        row(Put, 1024, &[(Bare, 0.9), (Etcd, 3.0)]),
        row(Get, 1, &[(Bare, 0.8)]),
        row(Get, 64, &[(Bare, 0.85)]),
    ];
    println!("\n## One machine");
    let mut contenders = vec![
        Contender::Machines(vec![Machine::start(&dir.join("machine"))]),
        Contender::bare("hyper alone", [bare::start_hyper()], &[Get]),
        Contender::bare("hyper and okaywal", [bare::start_with_log(&dir.join("bare"))], &[Put]),
    ];
    if let Some(packages) = packages {
        contenders.push(Contender::etcd(packages, &dir.join("etcd"), 1, |address| address));
        contenders.push(Contender::redis(packages, &dir.join("redis")));
    }
    compare(load, &contenders, &ROWS);
}

fn three_machines(dir: &Path, load: &Load<'_>, packages: Option<&Packages>) {
    const ROWS: [Row; 5] = [
        row(Put, 1, &[(Etcd, 1.8)]),
        row(Put, 64, &[(Etcd, 3.5)]),
        row(Put, 256, &[(Etcd, 3.5)]),
        row(Get, 64, &[(Etcd, 8.0)]),
        row(GetOnFollower, 64, &[(Etcd, 8.0)]),
    ];
    println!("\n## Three machines");
    compare(load, &clusters(dir, packages, |address| address), &ROWS);
}

fn slow_links(dir: &Path, load: &Load<'_>, packages: Option<&Packages>) {
    const CONNECTIONS: usize = 256;
    const ROWS: [Row; 1] = [row(Put, CONNECTIONS, &[(Limit, 0.85)])];
    println!("\n## Three machines, 10 ms apart");
    let mut contenders = clusters(dir, packages, |address| delay::start_proxy(address, DELAY));
    contenders.push(Contender::Limit {
        name: "one round trip for all connections",
        round_trip: 2 * DELAY,
    });
    compare(load, &contenders, &ROWS);
}

/// Measures writes that are sent on a schedule, with `etcd bench`.
fn steady_clients(dir: &Path, _: &Load<'_>, _: Option<&Packages>) {
    println!("\n## Steady clients\n");
    println!(
        "| round trip | writes a second | median | in round trips | 99 % |\n|--:|--:|--:|--:|--:|"
    );
    for round_trip in [40, 80] {
        let link = |address| delay::start_proxy(address, Duration::from_millis(round_trip / 2));
        let machines = start_machines(&dir.join(round_trip.to_string()), link);
        let leader = machines.iter().find(|machine| machine.leads()).unwrap();
        for rate in ["100", "2000"] {
            let mut bench = support::command(support::program());
            bench.args(["bench", "put", "--json", "--connections", "512", "--rate", rate]);
            let output = bench.args(["-u", &leader.url]).stdout(Stdio::piped()).output().unwrap();
            let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let [median, p99] =
                ["p50Ms", "p99Ms"].map(|name| report["results"]["write"][name].as_f64().unwrap());
            let trips = median / round_trip as f64;
            println!("| {round_trip} ms | {rate} | {median:.1} ms | {trips:.2} | {p99:.1} ms |");
        }
    }
}

/// Starts clusters of three. `link` returns the address at which members reach an address.
fn clusters<'a>(
    dir: &Path,
    packages: Option<&'a Packages>,
    link: impl Fn(String) -> String,
) -> Vec<Contender<'a>> {
    let bare = bare::start_three(&dir.join("bare"), &link);
    let mut contenders = vec![
        Contender::Machines(start_machines(dir, &link)),
        Contender::bare("three that only replicate", bare, &[Put, Get, GetOnFollower]),
    ];
    if let Some(packages) = packages {
        contenders.push(Contender::etcd(packages, &dir.join("etcd"), 3, &link));
    }
    contenders
}

/// Starts a cluster of three machines.
fn start_machines(dir: &Path, link: impl Fn(String) -> String) -> Vec<Machine> {
    let mut machines: Vec<Machine> = Vec::new();
    for name in ["node1", "node2", "node3"] {
        let address = free_address();
        let port = address.rsplit(':').next().unwrap().to_owned();
        let mut command = support::command(support::program());
        command.args(["-c", "0", "-s", &port, "--advertise-peer", &link(address)]);
        if let Some(first) = machines.first() {
            command.args(["-C", &first.peer]);
        }
        machines.push(Machine::start_command(&mut command, &dir.join(name)));
    }
    machines
}
