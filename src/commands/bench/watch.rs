//! The workload watch: some workers write, and all others receive an event for each write.
//!
//! Without a rate, a writer waits until all watches have its event before it writes again. Otherwise
//! events could be written faster than they arrive, and each would take longer than the one before.

use std::sync::Arc;
use std::time::Duration;

use etcd_follow::Lines;
use fastrand::Rng;
use tokio::sync::watch::Sender;
use tokio::sync::{AcquireError, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

use super::api::Operation;
use super::counters::{Fault, FaultKind, Measure};
use super::mark::{Marks, Write};
use super::worker::Worker;

/// How long a writer waits for the last event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long watches may take for an event if one was opened or lost since the write.
const CHANGE_PAUSE: Duration = Duration::from_millis(100);

/// What the writers and the watches of a run share.
pub(super) struct Events {
    marks: Marks,
    watches: Sender<Watches>,
    /// For each writer, the events that watches have received and that it has not yet counted.
    received: Vec<Semaphore>,
}

/// The watches of a run.
#[derive(Clone, Copy, Debug, Default)]
struct Watches {
    open: u64,
    /// How often one was opened or lost.
    changes: u64,
}

/// The events for which a writer waits.
struct Expected {
    events: u64,
    /// [`Watches::changes`] before the first write.
    changes: u64,
}

impl Events {
    pub(super) fn new(writers: usize) -> Self {
        let received = std::iter::repeat_with(|| Semaphore::new(0)).take(writers).collect();
        Self { marks: Marks::new(), watches: Sender::new(Watches::default()), received }
    }

    /// Returns how many watches receive events.
    pub(super) fn open_watches(&self) -> u64 {
        self.watches.borrow().open
    }

    fn expect_none(&self) -> Expected {
        Expected { events: 0, changes: self.watches.borrow().changes }
    }

    /// Waits until all watches have their events. If a watch was opened or lost meanwhile, their number
    /// is uncertain, and this only waits a short time.
    async fn all_received(&self, worker: &Worker, expected: Expected) {
        let (received, mut watches) = (&self.received[worker.number], self.watches.subscribe());
        let all = async {
            let mut rest = expected.events;
            while rest > 0 {
                let part = u32::try_from(rest).unwrap_or(u32::MAX);
                received.acquire_many(part).await.map(SemaphorePermit::forget)?;
                rest -= u64::from(part);
            }
            Ok::<_, AcquireError>(())
        };
        let changed = async {
            let _changed = watches.wait_for(|now| now.changes != expected.changes).await.is_ok();
            sleep(CHANGE_PAUSE).await;
        };
        let done = timeout(EVENT_TIMEOUT, async {
            tokio::select! {
                biased;
                _received = all => {}
                () = changed => {}
            }
        });
        if done.await.is_err() {
            let why = format!("by all watches within {} s", EVENT_TIMEOUT.as_secs());
            worker.counters().fail(Fault { kind: FaultKind::MissingEvent, why });
        }
        // They must not count for the next write.
        received.forget_permits(usize::MAX);
    }

    /// Counts the events in a line.
    fn read(&self, worker: &Worker, line: &[u8]) {
        for Write { writer, due } in self.marks.find(worker.plan().api, line) {
            worker.record(Measure::Event, due);
            if let Some(received) = self.received.get(writer) {
                received.add_permits(1);
            }
        }
    }
}

/// Writes random keys until the run ends.
pub(super) async fn write(mut worker: Worker, events: Arc<Events>) {
    let mut random = Rng::with_seed(worker.number as u64);
    let Some(mut schedule) = worker.start(worker.plan().rate).await else { return };
    let (mut responded, mut expected) = (Instant::now(), events.expect_none());
    while let Some(due) = schedule.next(responded, &mut worker.stop).await {
        let mark = events.marks.of(Write { writer: worker.number, due });
        let put = Operation::Put(random.u64(..worker.plan().keys), Some(mark));
        let watches = events.open_watches();
        if worker.send(put).await {
            worker.record(Measure::Write, due);
            expected.events += watches;
        }
        if schedule.is_closed() {
            events.all_received(&worker, expected).await;
            expected = events.expect_none();
        }
        responded = Instant::now();
    }
    events.all_received(&worker, expected).await;
    worker.add_unsent(&schedule, || Measure::Write);
}

/// Receives events until the run ends. A lost stream is opened again.
pub(super) async fn watch(mut worker: Worker, events: Arc<Events>) {
    let mut stop = worker.stop.clone();
    let mut stream = open(&mut worker, &events).await;
    worker.context.ready.wait().await;
    while !stop.is_set() {
        if let Some(lines) = stream {
            let received = receive(lines, &events, &worker);
            let Some(fault) = stop.or(received).await else { return };
            worker.fail(&fault);
            events.watches.send_modify(|watches| {
                watches.open -= 1;
                watches.changes += 1;
            });
        }
        let Some(opened) = stop.or(open(&mut worker, &events)).await else { return };
        stream = opened;
    }
}

/// Opens a stream of events, and counts it.
async fn open(worker: &mut Worker, events: &Events) -> Option<Lines> {
    let lines = worker.open_stream().await?;
    events.watches.send_modify(|watches| {
        watches.open += 1;
        watches.changes += 1;
    });
    Some(lines)
}

/// Receives events until the stream fails.
async fn receive(mut lines: Lines, events: &Events, worker: &Worker) -> etcd_follow::Fault {
    loop {
        match lines.next_of_stream().await {
            Ok(line) => events.read(worker, &line),
            Err(fault) => return fault,
        }
    }
}
