//! Simulation: many machines in one thread, with a clock, a network and disks that a single seed
//! drives.
//!
//! ```text
//! seed ─▶ random faults: crashes that lose unsynced writes, pauses, cut and one-way links,
//!              lost messages, slow disks, clock jumps, machines that move, join, leave and
//!              die, forged messages, a state that loses a key, a second process of a machine;
//!              and one fault that lasts long; an operator hands over, adds members and
//!              replicas, updates and promotes them
//!                       │
//! clients, watches ─▶ the real machine: proposer, read barrier, consensus, peers
//!                       │
//! every millisecond:  one leader per term, one state per position, one entry per index
//! every 50 ms:        a healthy majority has written within 5 seconds, despite the lasting fault
//! at the end:         all states agree and follow from each log, every watch saw all events,
//!                     the history is linearizable, stale reads fit its order, and reads of
//!                     the past equal a replay of the log
//! ```
//!
//! openraft may elect two leaders with the same term number, one after the other, so a term here
//! means the number and the leader.
//!
//! The log is `MemoryLog` on a disk that loses unsynced writes. With `SIM_LOG=wal`, it is the real
//! one on a disk that also tears writes. The real log has threads of its own, so such a run is not
//! exactly repeatable; all others are the same for the same seed.
//!
//! In a quarter of the seeds, the first machines run a version that only reads the first format of
//! the log, until they restart. Three seeds in seven also have clients of etcd v3 (`v3`).
//!
//! To run more seeds: in memory, with the real log, and all that have found a fault:
//!
//! ```sh
//! SIM_SEEDS=1000 cargo test --release --test simulation many_seeds
//! SIM_SEEDS=1000 cargo test --release --test simulation real_log_on_a_disk_that_crashes
//! SIM_SEEDS=1000 cargo test --release --test simulation seeds_that_have_found
//! ```
//!
//! `SIM_FIRST=201 SIM_SEEDS=100` runs the seeds 201 to 300. `SIM_SEED=17 cargo test --test
//! simulation one_seed` repeats one. The tests in `directed` inject one chosen fault each.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(clippy::print_stderr, reason = "a failure prints the command that repeats it")]

mod client;
mod copies;
mod dice;
mod directed;
mod erasures;
mod faults;
mod forger;
mod health;
#[path = "../support/linearizability/mod.rs"]
mod linearizability;
mod links;
mod log;
mod machine;
mod members;
mod operator;
mod past;
mod probe;
mod reads;
mod real_log;
#[path = "../support/timeout.rs"]
mod timeout;
mod users;
mod v3;
mod world;

use std::io;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use copies::MachineCopy;
use faults::Fault;
use health::MachineView;
use turmoil::{Builder, Sim};
use world::{CONVERGENCE_TIMEOUT, LOG, World};

/// How long faults occur. A lasting fault extends it.
const FAULT_TIME: Duration = Duration::from_secs(12);

/// When the lasting fault begins, in milliseconds.
const LASTING_FROM: (u64, u64) = (2_000, 11_000);

/// The number of seeds unless `SIM_SEEDS` is set. With [`ONE`] and [`TWICE`], there is a run of every kind.
const SEEDS: u64 = 8;

/// The number of seeds for the real log.
const REAL_LOG_SEEDS: u64 = 2;

/// The seeds that have found a fault.
const FOUND: [u64; 11] = [28, 97, 50, 118, 218, 356, 469, 586, 640, 771, 968];

/// How many of them run unless `SIM_SEEDS` is set.
const FOUND_SEEDS: u64 = 4;

/// The seed of a test that runs one.
const ONE: u64 = 6;

/// The seed that runs twice.
const TWICE: u64 = 7;

/// The interval at which the liveness of healthy majorities is checked.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(50);

/// If a majority was healthy for longer, clients must have done enough for the checks to prove
/// something.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(10);

struct Simulation {
    world: World,
    sim: Sim<'static>,
    names: Vec<String>,
    copies: Vec<MachineCopy>,
    faults: Vec<(Duration, Fault)>,
    /// When the next fault begins.
    next: Duration,
    /// When the lasting fault begins.
    lasting_from: Option<Duration>,
    faults_until: Duration,
    others: u32,
    /// When an operator acts next, and the machine that was added for that time.
    next_action: Duration,
    announced: Option<String>,
    /// The machines that were up at the last liveness check, and the members that each knew.
    known: Vec<MachineView>,
    liveness_checked: Duration,
    /// How long a majority was healthy, without the time that it had to recover.
    healthy: Duration,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        timeout::begin();
        let world = World::new(seed, 2);
        // On long links, batches overlap, and their messages overtake each other.
        let min_latency = if seed % 3 == 2 { 3000 } else { 100 };
        let sim = Builder::new()
            .rng_seed(seed)
            .epoch(SystemTime::UNIX_EPOCH + Duration::from_secs(EPOCH))
            .simulation_duration(Duration::from_mins(10))
            .tick_duration(Duration::from_millis(1))
            .min_message_latency(Duration::from_micros(min_latency))
            .max_message_latency(Duration::from_millis(8))
            .tcp_capacity(4096)
            .build();
        let (min, max) = LASTING_FROM;
        let lasting_from = Some(world.dice().millis(min, max));
        let mut simulation = Self {
            world,
            sim,
            names: Vec::new(),
            copies: Vec::new(),
            faults: Vec::new(),
            next: Duration::from_secs(1),
            lasting_from,
            faults_until: FAULT_TIME,
            others: 0,
            next_action: Duration::from_millis(1500),
            announced: None,
            known: Vec::new(),
            liveness_checked: Duration::ZERO,
            healthy: Duration::ZERO,
        };
        for (name, through) in [("m1", &[][..]), ("m2", &["m1"]), ("m3", &["m2", "m1"])] {
            let address = |name: &&str| simulation.world.stored(name).address(name);
            let through = through.iter().map(address).collect();
            simulation.add(name, through);
        }
        let world = simulation.world.clone();
        simulation.sim.host(forger::NAME, move || forger::run(world.clone()));
        simulation
    }

    /// Runs with faults, then without, until all machines agree.
    fn run(mut self) -> Result<World, String> {
        while self.sim.elapsed() < self.faults_until {
            self.update_faults();
            self.operate();
            self.step()?;
        }
        if !self.world.has_enough_activity() {
            if self.healthy > HEALTHY_TIMEOUT {
                let healthy = self.healthy;
                return Err(format!(
                    "a majority was healthy for {healthy:?}, but clients did little"
                ));
            }
            self.heal();
            let healed = self.sim.elapsed();
            while !self.world.has_enough_activity() {
                if self.sim.elapsed() > healed + CONVERGENCE_TIMEOUT {
                    return Err("the clients have hardly done anything".to_owned());
                }
                self.step()?;
            }
        }
        self.finish()
    }

    /// Ends all faults and runs until all machines agree.
    fn finish(mut self) -> Result<World, String> {
        self.heal();
        let healed = self.sim.elapsed();
        // Long enough for every key with a TTL to expire.
        while self.sim.elapsed() < healed + Duration::from_secs(6) || !self.has_converged_fully() {
            let is_enough = self.sim.elapsed() > healed + Duration::from_secs(2);
            if is_enough && !self.world.is_any_machine_damaged() {
                self.world.quiet();
            }
            if self.sim.elapsed() > healed + CONVERGENCE_TIMEOUT {
                let open = self.open_conditions().join(", ");
                return Err(format!("{open}; {}", self.world.describe_machines()));
            }
            self.step()?;
        }
        self.world.check_history()?;
        self.world.v3(|seen| seen.check_leases())?;
        self.world.check_logs()?;
        assert!(
            !erasures::is_enabled() || erasures::check_logs(&self.world) > 0,
            "nothing is erased"
        );
        self.world.check_no_state_is_retained()?;
        Ok(self.world.clone())
    }

    fn has_converged_fully(&self) -> bool {
        self.open_conditions().is_empty()
    }

    /// The conditions that do not hold yet at the end.
    fn open_conditions(&self) -> Vec<&'static str> {
        let conditions = [
            (
                self.live_machines().count() == self.world.machines_up().len(),
                "not all machines are up",
            ),
            (self.world.has_converged(), "the states differ"),
            (self.world.watches_are_done(), "a watch has not seen all events"),
            (self.world.past_is_compared(), "the past has not been compared"),
            (erasures::are_done(&self.world), "an erasure is not done"),
        ];
        conditions.into_iter().filter_map(|(holds, not)| (!holds).then_some(not)).collect()
    }

    fn step(&mut self) -> Result<(), String> {
        self.sim.step().map_err(|error| error.to_string())?;
        let now = self.sim.elapsed();
        self.world.check(now)?;
        self.replace_stopped_machine();
        if now < self.liveness_checked + LIVENESS_INTERVAL || self.world.is_quiet() {
            return Ok(());
        }
        self.liveness_checked = now;
        self.check_liveness()
    }

    /// Checks that every healthy majority acknowledges writes.
    fn check_liveness(&mut self) -> Result<(), String> {
        let probes = self.world.probes().clone();
        let known = self.world.machine_views();
        if known != self.known {
            probes.disturbed();
            self.known = known;
        }
        if !probes.is_long() {
            return Ok(());
        }
        let faults = || self.faults.iter().map(|(_, fault)| fault);
        let works =
            |name: &str| !faults().any(|fault| fault.stops(name)) && !self.world.is_damaged(name);
        let can_talk = |one: &str, other: &str| {
            !faults().any(|fault| fault.blocks(one, other) || fault.blocks(other, one))
        };
        let well: Vec<_> = self.known.iter().filter(|known| works(&known.name)).collect();
        let with_faults = |what| format!("{what}, under {:?}", faults().collect::<Vec<_>>());
        let majorities = health::majorities(&well, can_talk);
        let checked = majorities.iter().try_for_each(|majority| probes.check(majority));
        let checked = checked.map_err(with_faults);
        if !majorities.is_empty() {
            // During a lasting fault, the clients send a tenth of the requests.
            self.healthy += LIVENESS_INTERVAL / if self.world.is_long() { 10 } else { 1 };
        }
        checked
    }
}

/// The start of every simulation, in seconds since 1970: fixed, so that runs are repeatable.
const EPOCH: u64 = 1_373_500_000;

/// The trace of a world, one line per event.
fn trace_text(world: &World) -> String {
    world.trace().join("\n") + "\n"
}

/// Runs the simulation of a seed, and prints the command that repeats it if it fails.
///
/// `SIM_LOG_LEVEL=debug` prints the log lines of all machines.
fn simulate(seed: u64) -> World {
    if let Ok(level) = std::env::var("SIM_LOG_LEVEL") {
        let level: tracing::Level = level.parse().unwrap();
        let lines = tracing_subscriber::fmt().without_time().with_max_level(level);
        let _set_before = lines.with_writer(io::stderr).try_init();
    }
    let simulation = Simulation::new(seed);
    let world = simulation.world.clone();
    if seed % 4 == 3 {
        world.run_old_version(&["m1", "m2", "m3"]);
    }
    simulation.run().unwrap_or_else(|what| {
        let log = std::env::var(LOG).map_or_else(|_| String::new(), |log| format!("{LOG}={log} "));
        eprintln!("to repeat it: {log}SIM_SEED={seed} cargo test --test simulation one_seed");
        eprint!("{}", trace_text(&world));
        panic!("seed {seed}: {what}");
    })
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Runs one seed, `SIM_SEED` if it is set, and prints its trace.
#[test]
fn one_seed() {
    in_own_process("one_seed", || {
        let world = simulate(number("SIM_SEED").unwrap_or(ONE));
        eprint!("{}", trace_text(&world));
        world.history().iter().for_each(|operation| eprintln!("{operation:?}"));
        let (operations, events, terms) = world.summary();
        let (txns, leases) = world.v3(|seen| seen.summary());
        let (sealed, done) = (world.sealed(), world.done_actions());
        let actions = format!("{} {} {}", done.handovers, done.additions, done.promotions);
        eprintln!("summary: {operations} {events} {terms} {sealed} {txns} {leases} {actions}");
        assert!(world.has_enough_activity(), "{operations} operations, {events} events");
    });
}

/// The environment variable that names the only test a child process runs.
const ALONE: &str = "SIM_ALONE";

/// Runs a test in a process of its own. Earlier tests in the same process would change the order of
/// tasks.
fn in_own_process(test: &str, run: impl FnOnce()) {
    if std::env::var(ALONE).is_ok_and(|name| name == test) {
        return run();
    }
    run_in_child(test, number("SIM_SEED").unwrap_or(ONE));
}

/// Runs a test with a seed in a child process, and returns the lines of its standard error.
fn run_in_child(test: &str, seed: u64) -> Vec<String> {
    stderr_of(test, seed, &mut process(test, seed))
}

/// The command that runs a test with a seed in a child process.
fn process(test: &str, seed: u64) -> Command {
    let mut one = Command::new(std::env::current_exe().unwrap());
    one.args([test, "--exact", "--nocapture"]);
    one.env(ALONE, test).env("SIM_SEED", seed.to_string());
    one
}

fn stderr_of(test: &str, seed: u64, process: &mut Command) -> Vec<String> {
    let output = process.output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{test}, seed {seed}, failed:\n{log}");
    // A name that matches no test succeeds, too.
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "no test {test}");
    log.lines().map(str::to_owned).collect()
}

/// Runs a function for this many seeds, from `SIM_FIRST` on if it is set, on all cores.
fn with_each_seed(seeds: u64, run: impl Fn(u64) + Sync) {
    assert!(seeds > 0, "SIM_SEEDS is 0");
    let first = number("SIM_FIRST").unwrap_or(1);
    let next = AtomicU64::new(first);
    let run_some = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + seeds {
                return;
            }
            run(seed);
        }
    };
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        (0..threads).for_each(|_| drop(scope.spawn(run_some)));
    });
}

/// The numbers in the summary line of a run.
fn summary(lines: &[String]) -> Vec<u64> {
    let summary = lines.iter().find_map(|line| line.strip_prefix("summary: ")).unwrap();
    summary.split(' ').map(|number| number.parse().unwrap()).collect()
}

#[test]
fn many_seeds() {
    let seeds = number("SIM_SEEDS").unwrap_or(SEEDS);
    let summaries = Mutex::new(Vec::new());
    with_each_seed(seeds, |seed| {
        let lines = run_in_child("one_seed", seed);
        summaries.lock().unwrap().push(summary(&lines));
    });
    let summaries = summaries.into_inner().unwrap();
    let [terms, txns, leases, handovers, additions, promotions] =
        [2, 4, 5, 6, 7, 8].map(|at| summaries.iter().map(|one| one[at]).sum::<u64>());
    let actions = format!("{handovers} handovers, {additions} additions, {promotions} promotions");
    eprintln!("{actions}");
    assert!(handovers >= seeds && additions + promotions > seeds / 4, "{actions} in {seeds} runs");
    assert!(
        txns > 10 * seeds && leases > seeds,
        "{txns} transactions and {leases} leases in {seeds} runs"
    );
    assert!(terms > 2 * seeds, "leaders changed {terms} times in {seeds} runs");
}

#[test]
fn seeds_that_have_found_a_fault_pass() {
    let count = number("SIM_SEEDS").unwrap_or(FOUND_SEEDS).max(1);
    for (seed, _) in FOUND.into_iter().zip(0..count) {
        run_in_child("one_seed", seed);
    }
}

#[test]
fn real_log_on_a_disk_that_crashes() {
    let sealed = AtomicU64::new(0);
    with_each_seed(number("SIM_SEEDS").unwrap_or(REAL_LOG_SEEDS), |seed| {
        let mut process = process("one_seed", seed);
        let lines = stderr_of("one_seed", seed, process.env(LOG, "wal"));
        sealed.fetch_add(summary(&lines)[3], Ordering::Relaxed);
    });
    assert!(sealed.into_inner() > 0, "no file was sealed");
}

#[test]
fn same_seed_gives_the_same_run() {
    let (first, second) = (run_in_child("one_seed", TWICE), run_in_child("one_seed", TWICE));
    let run = |lines: Vec<String>| {
        let is_trace = |line: &String| !line.contains("test ") && !line.is_empty();
        lines.into_iter().filter(is_trace).collect::<Vec<_>>()
    };
    let (first, second) = (run(first), run(second));
    for (one, other) in first.iter().zip(&second) {
        assert_eq!(one, other);
    }
    assert_eq!(first.len(), second.len());
    assert!(!first.is_empty(), "the runs have no trace");
}

/// A writer that collects the log lines.
#[derive(Clone, Default)]
struct LogBuffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for LogBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn leader_with_a_clock_ahead_is_logged_by_name() {
    let log = LogBuffer::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(move || writer.clone())
        .finish();
    let _subscriber = tracing::subscriber::set_default(subscriber);
    let mut simulation = Simulation::new(1);
    for (name, ahead) in [("m1", 2000), ("m2", 0), ("m3", 100)] {
        simulation.world.store(name, Duration::from_millis(ahead));
    }
    simulation.world.quiet();
    // Longer than a minute, to see that the warning is repeated, but rarely.
    while simulation.sim.elapsed() < Duration::from_secs(70) {
        simulation.step().unwrap();
    }
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let warnings = log.lines().filter(|line| line.contains("clock of leader m1 is"));
    let ahead: Vec<u32> = warnings
        .map(|line| line.split(" is ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap())
        .collect();
    assert_eq!(ahead.len(), 4, "{log}");
    assert!(ahead.iter().all(|ahead| (1800..=2000).contains(ahead)), "{log}");
}
