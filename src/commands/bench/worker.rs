//! A worker: a client with one connection, which continues with the next machine after a failure.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_follow::{Client, Lines};
use tokio::sync::Barrier;
use tokio::time::{Instant, sleep};

use super::api::{self, CONDITION_FAILED, Operation, Requests};
use super::counters::{Counters, Fault, FaultKind, Measure};
use super::plan::{Api, Plan};
use super::schedule::{Schedule, Stop};

/// The pause after a failure of a machine.
const PAUSE: Duration = Duration::from_millis(100);

/// What the workers of a thread share.
#[derive(Clone)]
pub(super) struct WorkerContext {
    pub(super) plan: Arc<Plan>,
    /// The number of all workers.
    pub(super) count: usize,
    /// All workers begin at the same time.
    pub(super) ready: Arc<Barrier>,
    /// No other thread locks them, except for the progress bar.
    pub(super) counters: Arc<Mutex<Counters>>,
}

/// A worker.
pub(super) struct Worker {
    /// Its number. It connects to another machine than the next worker.
    pub(super) number: usize,
    pub(super) context: WorkerContext,
    pub(super) stop: Stop,
    client: Client,
    requests: Requests,
    /// Whether it is counted as connected.
    is_connected: bool,
    /// Whether its machine has failed. Then the next one follows, after a pause.
    has_failed: bool,
}

impl Worker {
    pub(super) fn new(number: usize, context: WorkerContext, stop: Stop) -> Self {
        let mut client = context.plan.client.clone();
        for _ in 0..number % client.urls().len() {
            client.switch_machine();
        }
        let requests = Requests::new(&context.plan, number);
        Self { number, context, stop, client, requests, is_connected: false, has_failed: false }
    }

    pub(super) fn plan(&self) -> &Plan {
        &self.context.plan
    }

    pub(super) fn counters(&self) -> MutexGuard<'_, Counters> {
        lock(&self.context.counters)
    }

    /// Connects, and waits until all workers have tried to. Returns the schedule for its requests;
    /// `None` if there are too many open files.
    pub(super) async fn start(&mut self, rate: Option<u32>) -> Option<Schedule> {
        self.connect().await;
        self.context.ready.wait().await;
        let failed = |error: &std::io::Error| {
            self.counters().fail(Fault { kind: FaultKind::Connect, why: error.to_string() });
        };
        Schedule::new(rate, self.number, self.context.count).inspect_err(failed).ok()
    }

    /// Sends a request, and returns whether it succeeded. Failures are counted.
    pub(super) async fn send(&mut self, operation: Operation) -> bool {
        matches!(self.status(operation).await, Some(200..300))
    }

    /// Sends a request, and returns the status of its response, as [`api::status`] defines it.
    /// Failures are counted, except for conditions that do not hold.
    pub(super) async fn status(&mut self, operation: Operation) -> Option<u16> {
        while self.has_failed || !self.client.is_connected() {
            if self.stop.is_set() {
                return None;
            }
            self.leave_failed_machine().await?;
            self.connect().await;
        }
        let sent = self.client.send_once(&self.requests.build(operation)).await;
        let response = sent.inspect_err(|fault| self.fail(fault)).ok()?;
        let status = api::status(operation, self.plan().api, &response);
        if !matches!(status, 200..300 | CONDITION_FAILED) {
            self.counters().fail(Fault::refusal(status, &response));
            self.has_failed = !self.client.is_connected();
        }
        Some(status)
    }

    /// Opens a stream of events, and waits until the machine has accepted it; `None` if this fails.
    /// The next call uses the next machine, after a pause.
    pub(super) async fn open_stream(&mut self) -> Option<Lines> {
        self.leave_failed_machine().await?;
        // A stream only ends with a failure.
        self.has_failed = true;
        let sent = self.client.send_once(&self.requests.build(Operation::Watch).streamed()).await;
        let response = sent.inspect_err(|fault| self.fail(fault)).ok()?;
        if response.status != 200 {
            self.counters().fail(Fault::refusal(response.status.as_u16(), &response));
            return None;
        }
        let mut lines = response.into_lines();
        // etcd 3 first confirms the watch.
        if self.plan().api == Api::V3 {
            lines.next_of_stream().await.inspect_err(|fault| self.fail(fault)).ok()?;
        }
        Some(lines.timeout(Duration::MAX))
    }

    /// Counts a latency that ends now, and returns the time.
    pub(super) fn record(&self, measure: Measure, since: Instant) -> Instant {
        let now = Instant::now();
        self.counters().record(measure, now.saturating_duration_since(since));
        now
    }

    /// Counts requests that were due, but not sent before the end of the run.
    pub(super) fn add_unsent(&self, schedule: &Schedule, mut measure: impl FnMut() -> Measure) {
        for (latency, requests) in schedule.unsent(&self.stop) {
            self.counters().add_unsent(measure(), latency, requests);
        }
    }

    /// Counts a failure that ends the connection.
    pub(super) fn fail(&mut self, fault: &etcd_follow::Fault) {
        self.counters().fail(Fault::of_connection(self.client.url(), fault));
        self.has_failed = true;
        if std::mem::take(&mut self.is_connected) {
            self.counters().connected -= 1;
        }
    }

    /// After a failure, chooses the next machine, and waits; `None` if the run ends before.
    async fn leave_failed_machine(&mut self) -> Option<()> {
        if std::mem::take(&mut self.has_failed) {
            self.client.switch_machine();
            self.stop.or(sleep(PAUSE)).await?;
        }
        Some(())
    }

    async fn connect(&mut self) {
        if let Err(fault) = self.client.connect().await {
            self.fail(&fault);
        } else if !std::mem::replace(&mut self.is_connected, true) {
            self.counters().connected += 1;
        }
    }
}
