//! Writes or deletes each key once, before or after a run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::HumanCount;
use tokio::time::sleep;

use super::api::Operation;
use super::plan::Plan;
use super::progress::Progress;
use super::worker::Worker;
use super::workers::Workers;
use crate::keys::KeyError;

/// The maximum number of connections. More do not make it faster.
const MAX_WORKERS: usize = 64;

/// How often a request is sent until it succeeds, and the pause between.
const TRIES: usize = 50;
const PAUSE: Duration = Duration::from_millis(100);

/// The progress of all workers.
#[derive(Default)]
struct Counts {
    begun: AtomicU64,
    done: AtomicU64,
}

/// Sends this request for each key, as fast as possible. Returns whether it was sent for all: Ctrl-C
/// ends this early.
pub(super) async fn for_each_key(
    plan: &Arc<Plan>,
    operation: fn(u64) -> Operation,
    what: &'static str,
) -> Result<bool, KeyError> {
    let counts = Arc::new(Counts::default());
    let work = {
        let counts = Arc::clone(&counts);
        move |worker| take_keys(worker, operation, Arc::clone(&counts))
    };
    let workers = plan.connections.min(MAX_WORKERS);
    let mut workers = Workers::start(plan, workers, work).await?;
    let progress = Progress::new(what, plan.keys);
    let done = || counts.done.load(Ordering::Relaxed);
    let report = |_: &Workers| {
        progress.reach(done(), format!("{} of {}", HumanCount(done()), HumanCount(plan.keys)));
    };
    if workers.run_or_interrupt(None, report).await {
        return Ok(false);
    }
    let fault = workers.total().main_fault().filter(|_| done() < plan.keys);
    fault.map_or(Ok(true), |fault| Err((&fault).into()))
}

/// Takes one key after the other, until there are none left, or one cannot be changed.
async fn take_keys(mut worker: Worker, operation: fn(u64) -> Operation, counts: Arc<Counts>) {
    worker.start(None).await;
    loop {
        let key = counts.begun.fetch_add(1, Ordering::Relaxed);
        if key >= worker.plan().keys || worker.stop.is_set() {
            return;
        }
        let mut tries = 0;
        while !is_done(operation(key), worker.status(operation(key)).await) {
            tries += 1;
            if tries == TRIES || worker.stop.or(sleep(PAUSE)).await.is_none() {
                return;
            }
        }
        counts.done.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns whether a key is written or deleted, by the status of the response.
fn is_done(operation: Operation, status: Option<u16>) -> bool {
    match status {
        Some(200..300) => true,
        Some(404) => matches!(operation, Operation::Delete(_)),
        _ => false,
    }
}
