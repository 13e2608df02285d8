//! A long run at the fixed rate of a Kubernetes cluster, on this store and on etcd 3.7 in turn.
//!
//! ```text
//! cargo bench --bench long_run                  20 minutes for each store, with 5,000 nodes
//! cargo bench --bench long_run -- 0.5 50        half a minute, with 50 nodes
//! cargo bench --bench long_run -- 20 5000 this  only this store (or `etcd`), beside the other's last run
//! cargo bench --bench long_run -- report        only the table and the chart of the last runs
//! ```
//!
//! Needs Go 1.27, with which it builds etcd and the load in `long_run/`. `ETCD_REFERENCE=PROGRAM` names an
//! existing build of etcd. The samples, the members' logs and the chart stay in `target/tmp/long_run`.
//! `TMPDIR` must be on a disk that nothing else writes to.
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]

#[path = "long_run/chart.rs"]
mod chart;
#[path = "kubernetes/cluster.rs"]
mod cluster;
#[path = "long_run/run.rs"]
mod run;
mod support;
#[path = "long_run/table.rs"]
mod table;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use cluster::Cluster;
use run::{Event, Plan, Requests, Run, Sample};
use support::kit::KillOnDrop;
use support::kit::certs::{Ca, CertSpec};
use support::{command, go, program};
use tempfile::TempDir;

/// The directory of the results.
const RESULTS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/long_run");

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).filter(|it| it != "--bench").collect();
    let Some((plan, stores)) = parse(&arguments) else {
        panic!("usage: long_run [MINUTES [NODES]] [this|etcd|report]");
    };
    fs::create_dir_all(RESULTS).unwrap();
    let file = |store: &str| format!("{RESULTS}/{store}.json");
    for store in stores {
        fs::write(file(store), serde_json::to_vec(&measure(store, plan)).unwrap()).unwrap();
    }
    let read = |store| serde_json::from_slice::<Run>(&fs::read(file(store)).ok()?).ok();
    match (read("this"), read("etcd")) {
        (Some(this), Some(etcd)) if this.plan == etcd.plan => {
            let path = format!("{RESULTS}/long-run.svg");
            fs::write(&path, chart::draw(&this, &etcd)).unwrap();
            println!("\n{}\n\nchart: {path}", table::compare(&this, &etcd));
        }
        _ => println!("no report: run both stores with the same minutes and nodes"),
    }
}

/// Returns the plan and the stores to run.
fn parse(arguments: &[String]) -> Option<(Plan, &'static [&'static str])> {
    let (stores, numbers): (&[_], _) = match arguments {
        [numbers @ .., last] if last == "this" => (&["this"], numbers),
        [numbers @ .., last] if last == "etcd" => (&["etcd"], numbers),
        [last] if last == "report" => (&[], &arguments[1..]),
        numbers => (&["this", "etcd"], numbers),
    };
    let minutes: f64 = numbers.first().map_or(Ok(20.0), |it| it.parse()).ok()?;
    let nodes = numbers.get(1).map_or(Ok(5000), |it| it.parse()).ok()?;
    let is_valid = numbers.len() <= 2 && minutes > 0.0 && nodes > 0;
    is_valid.then_some((Plan { seconds: minutes * 60.0, nodes }, stores))
}

/// Starts a cluster of a store, fills it, and follows the plan.
fn measure(store: &str, plan: Plan) -> Run {
    let is_this = store == "this";
    let server = if is_this { program() } else { go::etcd() };
    let (dir, ca) = (TempDir::new().unwrap(), Ca::new());
    let mut cluster = Cluster::with_mtls(&server, dir.path(), &ca, |number, command| {
        command.stderr(File::create(format!("{RESULTS}/{store}-m{number}.log")).unwrap());
        if is_this {
            // The retention is set before the load compacts for the first time. No run reaches this age.
            command.args(["--auto-compaction-retention", "1000h"]);
        }
        if is_this && number == 0 {
            command.arg("--backup-to").arg(dir.path().join("backup"));
        }
    });
    if is_this {
        let mut retain = command(&server);
        retain.args(["retain", "/registry/leases/", &format!("{:.0}s", plan.period()), "-d"]);
        assert!(retain.arg(cluster.dir(0)).status().unwrap().success());
    }
    println!("{store}: creating the objects");
    let mut load = Load::prepare(plan, &ca, &cluster.urls);
    cluster.time_when_idle();
    rustix::fs::sync();
    println!("{store}: running for {} s", plan.seconds);
    let samples = follow(plan, &mut cluster, &mut load);
    let requests = load.finish();
    cluster.wait_until_ready();
    Run { plan, samples, requests }
}

/// Starts the load, causes the events of the plan, and takes a sample after each step.
#[expect(clippy::cast_precision_loss, reason = "the sizes are far below 2^52")]
fn follow(plan: Plan, cluster: &mut Cluster, load: &mut Load) -> Vec<Sample> {
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let (time, written, begun) = (cluster.time(), cluster.bytes_written(), Instant::now());
    let now = || begun.elapsed().as_secs_f64();
    let (mut samples, mut events) = (Vec::new(), plan.events());
    load.send("start");
    while now() < plan.seconds {
        cluster.reset_peaks();
        for (_, event) in events.extract_if(.., |(at, _)| *at <= now()) {
            match event {
                Event::Compaction => load.send("compact"),
                Event::Snapshot => {
                    let follower = (cluster.leader() + 1) % cluster.urls.len();
                    load.send(&format!("snapshot {}", cluster.urls[follower]));
                }
                Event::Restart => cluster.restart(cluster.leader()),
            }
        }
        std::thread::sleep(Duration::from_secs_f64(plan.step() - now() % plan.step()));
        assert_eq!(load.process.0.try_wait().unwrap(), None, "the load has failed");
        samples.push(Sample {
            at: now(),
            processor: cluster.time().saturating_sub(time).as_secs_f64(),
            written: mib(cluster.bytes_written() - written),
            memory: cluster.peak_mib() as f64,
            disk: mib(cluster.disk_bytes()),
        });
    }
    samples
}

/// The program of `long_run/main.go`, which describes its input and output.
struct Load {
    process: KillOnDrop,
    output: Lines<BufReader<ChildStdout>>,
}

impl Load {
    /// Starts it, and waits until it has created the objects.
    fn prepare(plan: Plan, ca: &Ca, urls: &[String]) -> Self {
        let mut load = Command::new(go::program_in("long_run"));
        load.arg(format!("-nodes={}", plan.nodes));
        load.args([format!("-period={}s", plan.period()), format!("-step={}s", plan.step())]);
        let signed = ca.sign("client", &CertSpec::default());
        load.arg("-ca").arg(ca.file()).arg("-cert").arg(signed.cert).arg("-key").arg(signed.key);
        load.args(urls).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = KillOnDrop(load.spawn().unwrap());
        let mut output = BufReader::new(process.0.stdout.take().unwrap()).lines();
        assert_eq!(output.next().expect("the load starts").unwrap(), "ready");
        Self { process, output }
    }

    fn send(&self, line: &str) {
        writeln!(self.process.0.stdin.as_ref().unwrap(), "{line}").unwrap();
    }

    fn finish(mut self) -> Requests {
        drop(self.process.0.stdin.take());
        serde_json::from_str(&self.output.next().expect("the load has no error").unwrap()).unwrap()
    }
}
