//! The instructions that a request takes in user space. No noise moves them, so
//! they show what a change costs.
//!
//! ```text
//! cargo bench --bench instructions              the release build: a few minutes
//! cargo test --bench instructions               a shorter run with the build of the tests
//! … -- --write                                  also record the figures
//! ```
//!
//! The benchmark fails if a request takes 10 % more than the figure recorded in
//! `benches/instructions.txt`. There, each build and processor architecture has its own figures.
//! `support/callgrind.rs` says what is counted.
//!
//! The temporary directory needs free space. On a nearly full disk, a machine plans its trimming
//! twenty times a second, which adds a tenth to a lone write.
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::collections::BTreeMap;
use std::env::consts::ARCH;
use std::path::{Path, PathBuf};

use etcd_base::util::IS_DEV_BUILD;
use support::callgrind::{CountedMachine, Request};
use support::thousands;
use tempfile::TempDir;

/// What is counted.
struct Row {
    /// The name in the file with the recorded figures.
    id: &'static str,
    name: &'static str,
    request: Request,
    in_flight: usize,
    /// The number of requests in a short run.
    requests: usize,
}

const ROWS: [Row; 3] = [
    Row {
        id: "get-64",
        name: "linearizable GET, 64 connections",
        request: Request::Get,
        in_flight: 64,
        requests: 640,
    },
    Row {
        id: "put-64",
        name: "PUT, 64 connections",
        request: Request::Put,
        in_flight: 64,
        requests: 640,
    },
    Row {
        id: "put-1",
        name: "PUT, 1 connection",
        request: Request::Put,
        in_flight: 1,
        requests: 100,
    },
];

/// How often each row is counted. Background tasks only add instructions, so the smallest number is
/// the most accurate.
const RUNS: usize = 3;

/// How many more requests a long run has.
const LONG: usize = 10;

/// The number of keys.
const KEYS: u64 = 256;

/// The build that is measured.
const BUILD: &str = if IS_DEV_BUILD { "test" } else { "release" };

fn main() {
    let has = |flag: &str| std::env::args().any(|argument| argument == flag);
    let factor = if has("--bench") { LONG } else { 1 };
    let dir = TempDir::new().unwrap();
    let mut machine = CountedMachine::start(&dir.path().join("data"));
    let keys: Vec<_> = (0..KEYS).collect();
    machine.count(Request::Put, &keys, 64);

    let recorded = Recorded::read();
    let mut counted = BTreeMap::new();
    println!("| request, {BUILD} build | instructions | recorded |");
    println!("|---|---|---|");
    for row in &ROWS {
        let keys: Vec<_> =
            (0..row.requests * factor).map(|number| number as u64 * 7919 % KEYS).collect();
        let runs = (0..RUNS).map(|_| machine.count(row.request, &keys, row.in_flight));
        let instructions = runs.min().unwrap();
        let figures = [Some(instructions), recorded.get(row.id)];
        let [instructions_shown, recorded] = figures.map(|figure| figure.map_or_default(thousands));
        println!("| {} | {instructions_shown} | {recorded} |", row.name);
        counted.insert(row.id, instructions);
    }
    if has("--write") {
        recorded.write(&counted);
    } else if std::env::var_os("ETCD_BIN").is_none() {
        recorded.check(&counted);
    }
}

/// The recorded figures, in lines of four words: `x86_64 release get-64 26100`.
struct Recorded {
    path: PathBuf,
    text: String,
}

impl Recorded {
    fn read() -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/instructions.txt");
        Self { text: std::fs::read_to_string(&path).unwrap(), path }
    }

    /// Returns the figure of a row for this build.
    fn get(&self, id: &str) -> Option<u64> {
        let start = format!("{ARCH} {BUILD} {id} ");
        self.text.lines().find_map(|line| line.strip_prefix(&start))?.parse().ok()
    }

    /// Replaces the figures for this build.
    fn write(self, counted: &BTreeMap<&str, u64>) {
        let start = format!("{ARCH} {BUILD} ");
        let others = self.text.lines().filter(|line| !line.starts_with(&start));
        let own = counted.iter().map(|(id, instructions)| format!("{start}{id} {instructions}"));
        let lines: Vec<_> = others.map(str::to_owned).chain(own).collect();
        std::fs::write(self.path, lines.join("\n") + "\n").unwrap();
    }

    /// # Panics
    ///
    /// If a request takes 10 % more instructions than recorded, or only others have a figure.
    fn check(&self, counted: &BTreeMap<&str, u64>) {
        for (id, instructions) in counted {
            let Some(recorded) = self.get(id) else {
                assert!(
                    !self.text.contains(&format!("{ARCH} {BUILD} ")),
                    "this build has figures, but none of {id}; -- --write records it"
                );
                println!("no figure of {id} is recorded for {ARCH}; -- --write records it");
                continue;
            };
            assert!(
                *instructions <= recorded + recorded / 10,
                "{id} takes {instructions} instructions, 10 % more than the recorded {recorded}. \
                 If the request has to cost that, or if the compiler has changed, record the \
                 figures again with -- --write"
            );
        }
    }
}
