//! The pipeline from the log to its readers, beside a script for Node.js that only parses the same export, and keeps the
//! values in a `Map`.
//!
//! ```text
//! cargo bench --bench pipeline                      3 rounds with 1,000,000 sets of 100,000 keys
//! cargo bench --bench pipeline -- 5 100000 10000    rounds, sets, keys
//! ```
//!
//! One machine gets the sets from 64 connections: values of 100 B, in 100 directories. In each round, the script runs
//! next to each reader. Then the log grows to ten times its size with the same keys, and all is measured again.
//!
//! Files are read from the page cache. The figures of a stream are those of the machine, whose memory includes its own
//! state. It needs `node` and GNU `time` in the PATH.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::cast_precision_loss, reason = "figures are rounded anyway")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::ffi::OsStr;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use itertools::Itertools as _;
use support::kit::process::reset_peak;
use support::lines::Request;
use support::sockets::Connections;
use support::table::{Better, Figure, Table};
use support::{Server, command, program, random, thousands};
use tempfile::{NamedTempFile, TempDir};

const CONNECTIONS: usize = 64;
const DIRECTORIES: u64 = 100;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/pipeline/baseline.mjs");

const FIGURES: &[Figure<Sample>] = &[
    Figure { name: "time", unit: "s", better: Better::Lower, read: |it| it.seconds },
    Figure { name: "processor time", unit: "s", better: Better::Lower, read: |it| it.cpu_seconds },
    Figure { name: "peak memory", unit: "MiB", better: Better::Lower, read: |it| it.kib / 1024.0 },
];

/// What it has taken to read the whole log once.
struct Sample {
    seconds: f64,
    cpu_seconds: f64,
    kib: f64,
}

/// A way to read the whole log.
#[derive(Clone, Copy)]
enum Reader {
    Replay,
    Export,
    Commits,
    Events,
}

/// A running machine, and the export of its log.
struct Pipeline {
    machine: Server,
    data: PathBuf,
    export: PathBuf,
    keys: u64,
    sets: u64,
}

fn main() {
    let mut numbers = std::env::args().skip(1).filter_map(|argument| argument.parse::<u64>().ok());
    let rounds = numbers.next().unwrap_or(3);
    let sets = numbers.next().unwrap_or(1_000_000);
    let keys = numbers.next().unwrap_or(100_000).min(sets);

    let dir = TempDir::new().unwrap();
    let mut pipeline = Pipeline::start(dir.path(), keys);
    let table = Table { stores: &["this store", "the script"], figures: FIGURES };
    for size in [sets, 10 * sets] {
        pipeline.grow_to(size);
        println!("\n{}", table.header(&format!("{} sets", thousands(size))));
        for reader in Reader::ALL {
            let samples: Vec<_> = (0..rounds).map(|round| pipeline.pair(reader, round)).collect();
            println!("{}", table.row(reader.title(), &samples));
        }
    }
}

impl Reader {
    const ALL: [Self; 4] = [Self::Replay, Self::Export, Self::Commits, Self::Events];

    fn title(self) -> &'static str {
        match self {
            Self::Replay => "`etcd log replay` of the export",
            Self::Export => "`etcd log export`",
            Self::Commits => "`/v1/commits` from the beginning",
            Self::Events => "a stream of events from the beginning",
        }
    }
}

impl Pipeline {
    fn start(dir: &Path, keys: u64) -> Self {
        let data = dir.join("data");
        let machine = support::start(&data);
        Self { machine, data, export: dir.join("log.jsonl"), keys, sets: 0 }
    }

    /// Continues the log until it has so many sets, and exports it.
    fn grow_to(&mut self, sets: u64) {
        self.write(self.sets..sets);
        self.sets = sets;
        self.export_to(File::create(&self.export).unwrap().into());
    }

    /// The first sets create each key once, and the others change random ones.
    fn write(&self, numbers: Range<u64>) {
        let path = |number| {
            let key = if number < self.keys { number } else { random(number) % self.keys };
            format!("/v1/keys/app/dir-{}/key-{key}", key % DIRECTORIES)
        };
        let mut connections = Connections::open(&self.machine.url, CONNECTIONS);
        for first in numbers.clone().step_by(CONNECTIONS) {
            let value = (0..5).map(|part| format!("{:020}", random(first + part))).join("");
            connections.send((first..numbers.end).take(CONNECTIONS).map(path), Some(&value));
        }
    }

    /// Measures a reader and the script. They take turns at being first.
    fn pair(&self, reader: Reader, round: u64) -> Vec<Sample> {
        if round.is_multiple_of(2) {
            return vec![self.read(reader), self.run_script()];
        }
        let script = self.run_script();
        vec![self.read(reader), script]
    }

    fn read(&self, reader: Reader) -> Sample {
        match reader {
            Reader::Replay => run(&program(), &["log", "replay"], &self.export, Stdio::null()),
            Reader::Export => self.export_to(Stdio::null()),
            Reader::Commits => self.stream("/v1/commits"),
            Reader::Events => self.stream("/v1/watch/app?stream=true&after=0"),
        }
    }

    fn export_to(&self, output: Stdio) -> Sample {
        run(&program(), &["log", "export"], &self.data, output)
    }

    /// Reads a line for each set. The few other commits of the log count as sets.
    fn stream(&self, path: &str) -> Sample {
        let address = self.machine.url.trim_start_matches("http://").parse().unwrap();
        reset_peak(self.machine.pid());
        let before = self.machine.cpu_time();
        let time = Request::get(address, path).wait_for_lines(self.sets);
        Sample {
            seconds: time.as_secs_f64(),
            cpu_seconds: self.machine.cpu_time().saturating_sub(before).as_secs_f64(),
            kib: self.machine.peak_kib() as f64,
        }
    }

    fn run_script(&self) -> Sample {
        let output = NamedTempFile::new().unwrap();
        let sample = run("node".as_ref(), &[SCRIPT], &self.export, output.reopen().unwrap().into());
        let found = fs::read_to_string(output).unwrap();
        assert_eq!(found.trim(), format!("{} sets of {} keys", self.sets, self.keys));
        sample
    }
}

/// Runs a program on a log.
fn run(program: &OsStr, arguments: &[&str], log: &Path, output: Stdio) -> Sample {
    let report = NamedTempFile::new().unwrap();
    let mut time = command("time");
    time.args(["--format", "%e %U %S %M", "--output"]).arg(report.path());
    time.arg(program).args(arguments).arg(log).stdout(output);
    let ended = time.output().expect("GNU time is in the PATH");
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));

    let report = fs::read_to_string(report).unwrap();
    let figures = report.split_whitespace().map(|word| word.parse::<f64>().unwrap());
    let (seconds, user, system, kib) = figures.collect_tuple().unwrap();
    Sample { seconds, cpu_seconds: user + system, kib }
}
