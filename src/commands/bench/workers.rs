//! Threads that run workers. Each has its own runtime, so that workers of different threads share
//! nothing while they measure.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use etcd_base::util::lock::lock;
use tokio::runtime::Builder;
use tokio::signal::ctrl_c;
use tokio::sync::{Barrier, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::counters::Counters;
use super::plan::Plan;
use super::schedule::Stop;
use super::worker::{Worker, WorkerContext};
use crate::keys::KeyError;

/// The interval between reports.
const TICK: Duration = Duration::from_millis(200);

/// How long workers try to reach a machine while none of them can.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The running workers.
pub(super) struct Workers {
    /// What the workers of each thread have measured.
    threads: Vec<Arc<Mutex<Counters>>>,
    stop: watch::Sender<Option<Instant>>,
    /// Closed when all threads have ended.
    running: mpsc::Receiver<Infallible>,
}

impl Workers {
    /// Starts workers that do this work, and waits until all are ready.
    pub(super) async fn start<F>(
        plan: &Arc<Plan>,
        count: usize,
        work: impl Fn(Worker) -> F + Clone + Send + 'static,
    ) -> Result<Self, KeyError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let thread_count = plan.threads.clamp(1, count);
        let (stop, stopped) = watch::channel(None);
        let (runs, running) = mpsc::channel(1);
        let ready = Arc::new(Barrier::new(count + 1));
        let mut threads = Vec::new();
        for thread in 0..thread_count {
            let counters = Arc::default();
            threads.push(Arc::clone(&counters));
            let runtime =
                Builder::new_current_thread().enable_all().build().map_err(KeyError::Threads)?;
            let (work, runs, stop) = (work.clone(), runs.clone(), Stop(stopped.clone()));
            let context = WorkerContext {
                plan: Arc::clone(plan),
                count,
                ready: Arc::clone(&ready),
                counters,
            };
            let run = async move {
                let workers = (thread..count).step_by(thread_count);
                let workers =
                    workers.map(|number| Worker::new(number, context.clone(), stop.clone()));
                let workers: JoinSet<_> = workers.map(work).collect();
                workers.join_all().await;
                drop(runs);
            };
            let name = format!("workers-{thread}");
            let started = thread::Builder::new().name(name).spawn(move || runtime.block_on(run));
            started.map_err(KeyError::Threads)?;
        }
        ready.wait().await;
        Ok(Self { threads, stop, running })
    }

    /// Returns what the workers of each thread have measured so far.
    pub(super) fn counters(&self) -> impl Iterator<Item = MutexGuard<'_, Counters>> {
        self.threads.iter().map(|counters| lock(counters))
    }

    /// Returns what all workers have measured.
    pub(super) fn total(&self) -> Counters {
        let mut all = Counters::default();
        self.counters().for_each(|counters| all.add(&counters));
        all
    }

    /// Waits until all workers have ended. They are stopped at `end`, or after
    /// [`RECONNECT_TIMEOUT`] without any connection. Meanwhile, `report` is called several times a
    /// second.
    pub(super) async fn run(&mut self, end: Option<Instant>, report: impl Fn(&Self)) {
        let mut connected = Instant::now();
        loop {
            let next = Instant::now() + TICK;
            tokio::select! {
                () = self.ended() => return,
                () = sleep_until(end.map_or(next, |end| end.min(next))) => {}
            }
            report(self);
            let now = Instant::now();
            if self.is_connected() {
                connected = now;
            }
            if end.is_some_and(|end| now >= end) || now - connected > RECONNECT_TIMEOUT {
                break;
            }
        }
        self.stop();
        self.ended().await;
    }

    /// Like [`Self::run`], but Ctrl-C also stops the workers. Returns whether it did. After a second
    /// one, this does not wait for their last responses.
    pub(super) async fn run_or_interrupt(
        &mut self,
        end: Option<Instant>,
        report: impl Fn(&Self),
    ) -> bool {
        tokio::select! {
            () = self.run(end, report) => return false,
            _interrupted = ctrl_c() => {}
        }
        self.stop();
        tokio::select! {
            () = self.ended() => {}
            _interrupted_again = ctrl_c() => {}
        }
        true
    }

    /// Returns whether a worker is connected, or was until it ended.
    pub(super) fn is_connected(&self) -> bool {
        self.counters().any(|counters| counters.connected > 0)
    }

    /// Ends the run: no worker sends a further request.
    pub(super) fn stop(&self) {
        self.stop.send_replace(Some(Instant::now()));
    }

    /// Returns when the workers were stopped; `None` if they were not.
    pub(super) fn stopped(&self) -> Option<Instant> {
        *self.stop.borrow()
    }

    /// Waits until all workers have ended.
    pub(super) async fn ended(&mut self) {
        while self.running.recv().await.is_some() {}
    }
}
