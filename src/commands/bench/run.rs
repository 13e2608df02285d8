//! A run from the first request to the report.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use indicatif::HumanCount;
use tokio::time::Instant;

use super::api::{Operation, Requests};
use super::check::check;
use super::counters::Measure;
use super::each_key::for_each_key;
use super::lock::compete;
use super::plan::{Api, Plan, Workload};
use super::progress::Progress;
use super::random_keys::use_random_keys;
use super::report::{Format, Report, per_second};
use super::watch::{Events, watch, write};
use super::workers::Workers;
use crate::keys::KeyError;

/// The measures of requests, without the events and the attempts that follow from them.
const REQUESTS: [Measure; 3] = [Measure::Read, Measure::Write, Measure::Lock];

/// Measures how fast a cluster responds, and writes the results. An interrupt (Ctrl-C) ends the
/// measurement early.
///
/// # Errors
///
/// If no machine can be reached, at the beginning or at the end; if no request succeeds; if another
/// client holds the lock; or if the output cannot be written.
pub(crate) async fn run(plan: Plan, format: Format, out: &mut dyn Write) -> Result<(), KeyError> {
    // If this fails, connections do, and the report says why.
    let _raised = rlimit::increase_nofile_limit(u64::MAX);
    let plan = Arc::new(plan);
    let lease = check(&plan).await?;
    let reported = fill_and_measure(&plan, lease, format, out).await;
    // The keys are also deleted after an error, which is returned then.
    let removed = if plan.cleans { remove_keys(&plan).await } else { Ok(()) };
    reported.and(removed)
}

/// Writes the keys if the clients read them, and then the results. There are none if an interrupt
/// comes before.
async fn fill_and_measure(
    plan: &Arc<Plan>,
    lease: u64,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), KeyError> {
    let fills = plan.reads() && !plan.has_keys;
    if fills && !for_each_key(plan, |key| Operation::Put(key, None), "writing keys").await? {
        return Ok(());
    }
    let report = measure(plan, lease).await?;
    report.write(format, out)?;
    out.flush()?;
    report.failure().map_or(Ok(()), Err)
}

async fn measure(plan: &Arc<Plan>, lease: u64) -> Result<Report, KeyError> {
    let clients = plan.connections;
    let (mut watches, mut workers) = match plan.workload {
        Workload::Put | Workload::Get | Workload::Mixed { .. } => {
            (None, Workers::start(plan, clients, use_random_keys).await?)
        }
        Workload::Lock => {
            (None, Workers::start(plan, clients, move |worker| compete(worker, lease)).await?)
        }
        Workload::Watch { writers } => {
            let events = Arc::new(Events::new(writers));
            let of_watches = Arc::clone(&events);
            let watching = move |worker| watch(worker, Arc::clone(&of_watches));
            let watches = Workers::start(plan, clients, watching).await?;
            let fault = watches.total().main_fault().filter(|_| events.open_watches() == 0);
            if let Some(fault) = fault {
                return Err((&fault).into());
            }
            let writing = move |worker| write(worker, Arc::clone(&events));
            (Some(watches), Workers::start(plan, writers, writing).await?)
        }
    };
    let begun = Instant::now();
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let progress = Progress::new(plan.workload.name(), millis(plan.duration));
    let report =
        |workers: &Workers| progress.reach(millis(begun.elapsed()), so_far(workers, begun));
    workers.run_or_interrupt(Some(begun + plan.duration), report).await;
    let end = workers.stopped().unwrap_or_else(Instant::now);
    let (took, mut counters) = (end.saturating_duration_since(begun), workers.total());
    if let Some(watches) = &mut watches {
        watches.stop();
        watches.ended().await;
        counters.add(&watches.total());
    }
    let is_connected = workers.is_connected();
    Ok(Report { plan: Arc::clone(plan), counters, took, is_connected })
}

/// Describes the progress.
fn so_far(workers: &Workers, begun: Instant) -> String {
    let (mut responses, mut failures) = (0, 0);
    for counters in workers.counters() {
        responses += REQUESTS.iter().map(|of| counters.measured(*of)).sum::<u64>();
        failures += counters.faults.values().map(|fault| fault.count).sum::<u64>();
    }
    let rate = HumanCount(per_second(responses, begun.elapsed()));
    match failures {
        0 => format!("{rate}/s"),
        _ => format!("{rate}/s, {} failures", HumanCount(failures)),
    }
}

/// Deletes all keys that the run may have written, and the directory if it is empty then.
async fn remove_keys(plan: &Arc<Plan>) -> Result<(), KeyError> {
    for_each_key(plan, Operation::Delete, "deleting keys").await?;
    if plan.api != Api::V3 {
        let request = Requests::new(plan, 0).build(Operation::RemoveDirectory);
        // It stays if it contains other keys.
        let _removed =
            plan.client.clone().send(request.idempotent().retry_for(Duration::ZERO)).await;
    }
    Ok(())
}
