//! Processes: each has a runtime of its own with a stopped clock, and runs for a millisecond in turn.
//!
//! A paused process gets no turn, so none of its tasks runs. Afterwards, it finds its clock advanced, its
//! timers overdue and its messages waiting, as after `SIGSTOP`. The crate turmoil cannot do that.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::{Builder, RngSeed, Runtime, UnhandledPanic};
use tokio::task::JoinHandle;

/// The usual length of a turn.
pub(crate) const TICK: Duration = Duration::from_millis(1);

/// An error with which a process ends. It fails the simulation.
pub(crate) type Failure = Box<dyn std::error::Error + Send + Sync>;

type Program = Box<dyn Fn() -> BoxFuture<'static, Result<(), Failure>>>;

/// The process of each host.
#[derive(Default)]
pub(crate) struct Processes {
    seed: u64,
    tick: Duration,
    elapsed: Duration,
    programs: BTreeMap<String, Program>,
    running: BTreeMap<String, Process>,
}

struct Process {
    runtime: Runtime,
    main: JoinHandle<Result<(), Failure>>,
    /// The time since its last turn.
    missed: Duration,
}

impl Processes {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, tick: TICK, ..Self::default() }
    }

    /// Changes the length of a turn.
    pub(crate) fn set_tick(&mut self, tick: Duration) {
        self.tick = tick;
    }

    /// Lets time pass as if all processes were paused.
    pub(crate) fn skip(&mut self, time: Duration) {
        self.elapsed += time;
        for process in self.running.values_mut() {
            process.missed += time;
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Adds a host, and starts its program.
    pub(crate) fn host<F>(&mut self, name: &str, program: impl Fn() -> F + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        self.programs.insert(name.to_owned(), Box::new(move || program().boxed()));
        self.start(name);
    }

    /// Starts the program of a host, unless it runs.
    pub(crate) fn start(&mut self, name: &str) {
        self.running.entry(name.to_owned()).or_insert_with(|| {
            let seed = format!("{} {name} {:?}", self.seed, self.elapsed);
            let runtime = Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .rng_seed(RngSeed::from_bytes(seed.as_bytes()))
                .unhandled_panic(UnhandledPanic::ShutdownRuntime)
                .build()
                .unwrap();
            let main = runtime.spawn(self.programs[name]());
            Process { runtime, main, missed: Duration::ZERO }
        });
    }

    /// Drops all tasks of a host.
    pub(crate) fn crash(&mut self, name: &str) {
        self.running.remove(name);
    }

    /// Gives a turn to each process that is not paused.
    pub(crate) fn step(&mut self, is_paused: impl Fn(&str) -> bool) -> Result<(), String> {
        let mut ended = Vec::new();
        for (name, process) in &mut self.running {
            if is_paused(name) {
                process.missed += self.tick;
                continue;
            }
            let _span = tracing::error_span!("host", name, at = ?self.elapsed).entered();
            let missed = std::mem::take(&mut process.missed);
            process.runtime.block_on(async {
                if !missed.is_zero() {
                    tokio::time::advance(missed).await;
                }
                tokio::time::sleep(self.tick).await;
            });
            if process.main.is_finished() {
                ended.push(name.clone());
            }
        }
        self.elapsed += self.tick;
        ended.iter().try_for_each(|name| {
            let result = self.running.remove(name).unwrap().main.now_or_never().unwrap();
            result.unwrap().map_err(|error| format!("{name} has failed: {error:?}"))
        })
    }
}
