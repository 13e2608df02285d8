//! The workload lock: all workers compete for one lock, and release it as soon as they have it.

use std::time::Duration;

use tokio::time::Instant;

use super::api::{CONDITION_FAILED, LOCK_TTL, Operation};
use super::counters::{Fault, FaultKind, Measure};
use super::worker::Worker;

/// Takes and releases the lock until the run ends.
pub(super) async fn compete(mut worker: Worker, lease: u64) {
    let Some(mut schedule) = worker.start(worker.plan().rate).await else { return };
    let mut released = Instant::now();
    while let Some(due) = schedule.next(released, &mut worker.stop).await {
        if take(&mut worker, lease).await {
            worker.record(Measure::Lock, due);
            if worker.status(Operation::Release).await.is_none() {
                // The connection was lost, and all would have to wait until the lock expires.
                worker.status(Operation::Release).await;
            }
        }
        released = Instant::now();
    }
    worker.add_unsent(&schedule, || Measure::Lock);
}

/// Tries until the worker holds the lock. A worker that waits at the end of the run continues, so
/// that the longest waits are counted. It stops if a request fails, or if all locks of this run must
/// have expired: then a client that does not belong to it holds the lock.
async fn take(worker: &mut Worker, lease: u64) -> bool {
    loop {
        let begun = Instant::now();
        match worker.status(Operation::Acquire { lease }).await {
            Some(200..300) => {
                worker.record(Measure::Attempt, begun);
                return true;
            }
            Some(CONDITION_FAILED) => {
                worker.record(Measure::Attempt, begun);
                let expired = Duration::from_secs(LOCK_TTL);
                if worker.stop.elapsed().is_some_and(|elapsed| elapsed > expired) {
                    let why = format!("within {LOCK_TTL} s after the end of the run");
                    worker.counters().fail(Fault { kind: FaultKind::Locked, why });
                    return false;
                }
            }
            _ if worker.stop.is_set() => return false,
            _ => {}
        }
    }
}
