//! Simulation: many machines in one thread, with a clock, a network and disks that a single seed
//! drives.
//!
//! ```text
//! seed ─▶ a configuration: machines, sizes, limits, clients, the weights of faults
//!      ─▶ faults of processes, links, disks, clocks and states; an operator changes the members
//!                       │
//! clients, watches ─▶ the real machine: proposer, read barrier, consensus, peers
//!                       │
//! every millisecond:  one leader per term, one state per position, one entry per index, synced before
//!                     it is applied
//! every 50 ms:        a healthy majority has written within 5 seconds, despite the lasting fault
//! at the end:         all states agree and follow from each log, every watch saw all events,
//!                     the history is linearizable, stale reads fit its order, and reads of
//!                     the past equal a replay of the log; responses of etcd v3 equal a model's
//! ```
//!
//! In every sixth seed, members forget, so that there may be several histories (`forgetting`).
//!
//! openraft may elect two leaders with the same term number, one after the other, so a term here
//! means the number and the leader.
//!
//! The log is `MemoryLog` on a disk that loses unsynced writes. For some seeds, it is the real
//! one on a disk that also tears writes. The real log has threads of its own, so such a run is not
//! exactly repeatable; all others are the same for the same seed.
//!
//! The tests in `seeds` run drawn configurations. Those in `directed` inject one chosen fault each.
//! `year` uses the same processes and links for a cluster that grows old.
#![expect(clippy::print_stderr, reason = "a failure prints the command that repeats it")]

mod aftermath;
mod bursts;
mod client;
mod config;
mod copies;
mod dice;
mod directed;
mod erasures;
mod faults;
mod forger;
mod forgetting;
mod health;
mod histories;
#[path = "../support/linearizability/mod.rs"]
mod linearizability;
mod links;
mod log;
mod machine;
mod machine_storage;
mod marks;
mod members;
mod operator;
mod past;
mod positions;
mod probe;
mod processes;
mod reads;
mod real_log;
mod schedule;
mod seeds;
mod set_back;
#[path = "../support/timeout.rs"]
mod timeout;
mod users;
mod v3;
mod verdict;
mod world;
mod year;

use std::collections::BTreeSet;
use std::time::Duration;

use config::Config;
use copies::MachineCopy;
use faults::Fault;
use forgetting::Forgetting;
use health::MachineView;
use processes::Processes;
use seeds::in_own_process;
use set_back::OlderCopy;
use world::{CONVERGENCE_TIMEOUT, World};

/// How long faults occur, times the number of machines. A lasting fault extends it.
const FAULT_TIME: Duration = Duration::from_secs(42);

/// When the lasting fault begins, in milliseconds.
const LASTING_FROM: (u64, u64) = (4_000, 8_000);

/// The interval at which the liveness of healthy majorities is checked.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(50);

/// How long a machine refuses an entry with a time in the future. That counts as a part of the fault of the clock.
const REFUSAL: Duration = Duration::from_secs(5);

struct Simulation {
    world: World,
    sim: Processes,
    names: Vec<String>,
    copies: Vec<MachineCopy>,
    older_copy: Option<OlderCopy>,
    forgetting: Forgetting,
    faults: Vec<(Duration, Fault)>,
    /// When the next fault begins.
    next: Duration,
    /// The kind of the lasting fault, and when it begins.
    lasting: Option<(usize, Duration)>,
    faults_until: Duration,
    others: u32,
    /// When an operator acts next, and the machine that was added for that time.
    next_action: Duration,
    announced: Option<String>,
    /// The machines whose wall clock has ever jumped ahead by a minute or more.
    were_ahead: BTreeSet<String>,
    /// Since when all majorities wait for an entry of such a machine.
    refused_since: Option<Duration>,
    /// The machines that were up at the last liveness check, and the members that each knew.
    known: Vec<MachineView>,
    liveness_checked: Duration,
    verdict_checked: Duration,
}

impl Simulation {
    fn new(config: Config) -> Self {
        timeout::begin();
        let Config { seed, machines, is_old, lasting, .. } = config;
        let world = World::new(config);
        let (min, max) = LASTING_FROM;
        let lasting = lasting.map(|kind| (kind, world.dice().millis(min, max)));
        let mut simulation = Self {
            world,
            sim: Processes::new(seed),
            names: Vec::new(),
            copies: Vec::new(),
            older_copy: None,
            forgetting: Forgetting::default(),
            faults: Vec::new(),
            next: Duration::from_secs(1),
            lasting,
            faults_until: FAULT_TIME / u32::try_from(machines).unwrap(),
            others: 0,
            next_action: Duration::from_millis(1500),
            announced: None,
            known: Vec::new(),
            were_ahead: BTreeSet::new(),
            refused_since: None,
            liveness_checked: Duration::ZERO,
            verdict_checked: Duration::ZERO,
        };
        for number in 1..=machines {
            let name = format!("m{number}");
            simulation.world.stored(&name).set_old(is_old);
            let address = |name: &String| simulation.world.stored(name).address(name);
            let through = simulation.names.iter().rev().map(address).collect();
            simulation.add(&name, through);
        }
        simulation
    }

    /// Runs with faults, then without, until all machines agree.
    fn run(mut self) -> Result<(), String> {
        let has_copies = self.world.config().has_copies;
        while self.sim.elapsed() < self.faults_until {
            self.update_faults();
            if has_copies {
                self.update_forgetting();
            }
            self.operate();
            self.step()?;
        }
        if has_copies {
            return self.finish_after_copies();
        }
        if !self.world.has_enough_activity() {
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
    fn finish(mut self) -> Result<(), String> {
        self.heal();
        let healed = self.sim.elapsed();
        // Long enough for every key with a TTL to expire.
        while self.sim.elapsed() < healed + Duration::from_secs(6) || !self.has_converged_fully() {
            let is_enough = self.sim.elapsed() > healed + Duration::from_secs(2);
            if is_enough && !self.world.is_any_machine_damaged() {
                self.world.quiet();
            }
            if self.sim.elapsed() > healed + CONVERGENCE_TIMEOUT
                && !self.names.iter().any(|name| self.world.may_lack_events(name))
            {
                let open = self.open_conditions().join(", ");
                return Err(format!("{open}; {}", self.world.describe_machines()));
            }
            self.step()?;
        }
        self.world.check_history()?;
        self.world.v3(|seen| seen.check())?;
        self.world.count("ended leases", self.world.v3(|seen| seen.ended_leases()));
        self.world.check_logs()?;
        self.world.count("sealed files", self.world.sealed());
        if self.world.config().has_erasures {
            self.world.count("erased values", erasures::check_logs(&self.world));
        }
        self.world.check_no_state_is_retained()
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
            (v3::model_is_current(&self.world), "the keys of etcd v3 differ from the model"),
            (erasures::are_done(&self.world), "an erasure is not done"),
        ];
        // Last, since it reads all logs.
        if conditions.iter().all(|(holds, _)| *holds) && !self.world.history_is_fetched() {
            return vec!["a machine lacks history that another has"];
        }
        conditions.into_iter().filter_map(|(holds, not)| (!holds).then_some(not)).collect()
    }

    fn step(&mut self) -> Result<(), String> {
        let is_paused = |name: &str| {
            self.faults.iter().any(|(_, fault)| matches!(fault, Fault::Pause(it) if it == name))
        };
        self.world.links().deliver(self.sim.elapsed());
        self.sim.step(is_paused)?;
        let now = self.sim.elapsed();
        self.world.check(now)?;
        self.world.note_leader(is_paused);
        self.world.note_pauses(is_paused);
        self.replace_stopped_machine();
        self.check_verdict()?;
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
        let faults = || self.faults.iter().map(|(_, fault)| fault);
        let works = |name: &str| {
            !faults().any(|fault| fault.stops(name))
                && !self.world.is_damaged(name)
                && !self.world.is_suspect(name)
        };
        let can_talk = |one: &str, other: &str| {
            self.can_talk(one, other) && !self.world.contradict(one, other)
        };
        let well: Vec<_> = self.known.iter().filter(|known| works(&known.name)).collect();
        let majorities = health::majorities(&well, can_talk);

        let now = self.sim.elapsed();
        let is_refused = self.waits_for_an_entry_from_the_future(&well, can_talk);
        self.refused_since = is_refused.then(|| self.refused_since.unwrap_or(now));
        if self.refused_since.is_some_and(|since| now < since + REFUSAL) {
            probes.disturbed();
        }
        if !probes.is_long() {
            return Ok(());
        }
        let with_faults = |what| format!("{what}, under {:?}", faults().collect::<Vec<_>>());
        majorities.iter().try_for_each(|majority| probes.check(majority)).map_err(with_faults)
    }

    /// Whether an entry of a machine whose clock was ahead is refused, and the others have no majority without it.
    fn waits_for_an_entry_from_the_future(
        &self,
        well: &[&MachineView],
        can_talk: impl Fn(&str, &str) -> bool,
    ) -> bool {
        let is_refused = |sender: &str| {
            let refuses = |name: &str| can_talk(name, sender) && self.world.refuses(name, sender);
            self.were_ahead.contains(sender) && well.iter().any(|other| refuses(&other.name))
        };
        let (refused, others): (Vec<&MachineView>, Vec<_>) =
            well.iter().partition(|it| is_refused(&it.name));
        !refused.is_empty() && health::majorities(&others, can_talk).is_empty()
    }

    /// Whether no fault keeps messages between two hosts back.
    fn can_talk(&self, one: &str, other: &str) -> bool {
        !self.faults.iter().any(|(_, fault)| fault.blocks(one, other) || fault.blocks(other, one))
    }
}

/// The trace of a world, one line per event.
fn trace_text(world: &World) -> String {
    world.trace().join("\n") + "\n"
}
