//! The tests that run seeds, each seed in a process of its own.
//!
//! | variable | seeds of `many_seeds` |
//! |---|---|
//! | none | the fixed ones |
//! | `SIM_SEEDS=100` | also 100 further ones, from 1 on |
//! | `SIM_MINUTES=60` | new ones for an hour, from a random one on |
//! | `SIM_FIRST=201` | with one of those two: from 201 on |

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{env, thread};

use super::config::Config;
use super::{Simulation, marks, trace_text};

/// The seeds of every run of the tests.
const FIXED: &[u64] = &[
    1,
    2,
    3,
    5,
    8,
    9,
    12,
    15,
    22,
    28,
    38,
    40,
    41,
    43,
    45,
    47,
    52,
    70,
    100,
    1_812_142_200,
    3_758_190_932,
];

/// The seed that runs twice.
const TWICE: u64 = 14;

/// What the fixed seeds must do together for their checks to prove something.
const MIN_COUNTS: [(&str, usize); 16] = [
    ("leaders", 30),
    ("handovers", 10),
    ("additions", 2),
    ("promotions", 1),
    ("transactions", 300),
    ("reads of old revisions", 30),
    ("ended leases", 10),
    ("sealed files", 1),
    ("erased values", 1),
    ("disks set back", 1),
    ("disks set back at any time", 2),
    ("clones", 2),
    ("splits", 1),
    ("voters lost after a healthy verdict", 1),
    ("verdicts under a fault", 20),
    ("verdicts without a fault", 10),
];

/// The environment variable that is set in a child process.
pub(crate) const ALONE: &str = "SIM_ALONE";

pub(crate) fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Runs the current test in a process of its own. Earlier tests in the same process would change the
/// order of tasks.
pub(crate) fn in_own_process(run: impl FnOnce()) {
    if env::var_os(ALONE).is_some() {
        marks::print_log_lines();
        run();
    } else if let Err(log) = run_in_child(thread::current().name().unwrap(), TWICE) {
        panic!("{log}");
    }
}

/// Runs a test in a child process, and returns its standard error.
pub(crate) fn run_in_child(test: &str, seed: u64) -> Result<String, String> {
    let mut child = Command::new(env::current_exe().unwrap());
    child
        .args([test, "--exact", "--include-ignored", "--nocapture"])
        .env(ALONE, "1")
        .env("SIM_SEED", seed.to_string());
    let output = child.output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    // A name that matches no test succeeds, too.
    let has_passed = String::from_utf8_lossy(&output.stdout).contains(" 1 passed");
    if output.status.success() && has_passed { Ok(log) } else { Err(log) }
}

/// Runs as many seeds at a time as there are cores.
pub(crate) fn on_all_cores(seeds: impl Iterator<Item = u64> + Send, run: impl Fn(u64) + Sync) {
    let seeds = Mutex::new(seeds);
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| std::iter::from_fn(|| seeds.lock().unwrap().next()).for_each(&run));
        }
    });
}

fn run_seed(seed: u64) -> Result<String, String> {
    run_in_child("seeds::one_seed_gives_the_same_run_twice", seed)
}

/// Runs a seed in this process, and prints what happened.
fn simulate(seed: u64) {
    let config = Config::draw(seed);
    eprintln!("{config:?}");
    let simulation = Simulation::new(config);
    let world = simulation.world.clone();
    marks::count_in(&world);
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| simulation.run()));
    eprint!("{}", trace_text(&world));
    result.unwrap().unwrap_or_else(|what| panic!("{what}"));
    let history = format!("{:?}", world.history());
    eprintln!("checksum of the history: {:x}", crc32c::crc32c(history.as_bytes()));
    for (what, count) in world.counts() {
        eprintln!("counted {count} {what}");
    }
}

/// Runs `SIM_SEED` if it is set, and prints its trace.
#[test]
fn one_seed_gives_the_same_run_twice() {
    let seed = number("SIM_SEED").unwrap_or(TWICE);
    if env::var_os(ALONE).is_some() {
        return simulate(seed);
    }
    let run = || run_seed(seed).unwrap_or_else(|log| panic!("{log}"));
    let first = run();
    eprint!("{first}");
    // The real log has threads of its own.
    if seed == TWICE || Config::draw(seed).segment_bytes.is_none() {
        assert_eq!(first, run());
    }
}

/// The sums over many runs.
#[derive(Default)]
struct Totals {
    runs: usize,
    failed: Vec<u64>,
    counts: BTreeMap<String, usize>,
}

impl Totals {
    /// Runs seeds on all cores, and continues after failures.
    fn of(seeds: impl Iterator<Item = u64> + Send) -> Self {
        let totals = Mutex::new(Self::default());
        on_all_cores(seeds, |seed| {
            let result = run_seed(seed);
            totals.lock().unwrap().add(seed, result);
        });
        totals.into_inner().unwrap()
    }

    fn add(&mut self, seed: u64, result: Result<String, String>) {
        self.runs += 1;
        match result {
            Ok(log) => {
                for line in log.lines().filter_map(|line| line.strip_prefix("counted ")) {
                    let (count, what) = line.split_once(' ').unwrap();
                    *self.counts.entry(what.into()).or_default() += count.parse::<usize>().unwrap();
                }
            }
            Err(log) => {
                eprintln!(
                    "{log}to repeat it: SIM_SEED={seed} cargo test --test simulation one_seed"
                );
                self.failed.push(seed);
            }
        }
    }
}

#[test]
#[ignore = "simulations: slow"]
fn many_seeds() {
    let marks = marks::all();
    let minutes = number("SIM_MINUTES");
    let Totals { runs, failed, counts } = if let Some(minutes) = minutes {
        let first = number("SIM_FIRST").unwrap_or_else(|| getrandom::u32().unwrap().into());
        eprintln!("seeds from {first} on");
        let end = Instant::now() + Duration::from_mins(minutes);
        Totals::of((first..u64::MAX).take_while(|_| Instant::now() < end))
    } else {
        let first = number("SIM_FIRST").unwrap_or(1);
        let further = first..first + number("SIM_SEEDS").unwrap_or(0);
        Totals::of(FIXED.iter().copied().chain(further.filter(|seed| !FIXED.contains(seed))))
    };
    let missed: Vec<_> = marks.iter().filter(|(place, _)| !counts.contains_key(*place)).collect();
    for (place, message) in &missed {
        eprintln!("never reached: {place}: {message}");
    }
    eprintln!("{runs} seeds reached {} of {} marks", marks.len() - missed.len(), marks.len());
    assert!(failed.is_empty(), "failing seeds: {failed:?}");
    assert!(missed.len() < marks.len(), "no mark was counted");
    for (what, min) in MIN_COUNTS {
        let count = counts.get(what).copied().unwrap_or_default();
        eprintln!("{count} {what}");
        assert!(count >= min || minutes.is_some(), "too few {what}: choose other fixed seeds");
    }
}

#[test]
fn fixed_seeds_have_every_kind_of_cluster() {
    let any = |holds: &dyn Fn(Config) -> bool| FIXED.iter().copied().map(Config::draw).any(holds);
    assert!((1..=5).all(|machines| any(&|it| it.machines == machines)));
    assert!(any(&|it| it.is_old) && any(&|it| it.is_calm) && any(&|it| it.lasting.is_some()));
    assert!(any(&|it| it.has_auth) && any(&|it| it.data_limit < u64::MAX));
    assert!(any(&|it| it.has_copies) && any(&|it| it.has_bursts));
}
