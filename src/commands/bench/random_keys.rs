//! The workloads put, get and mixed: random keys are written and read.

use fastrand::Rng;
use tokio::time::Instant;

use super::api::Operation;
use super::counters::Measure;
use super::plan::Workload;
use super::worker::Worker;

/// Sends requests until the run ends.
pub(super) async fn use_random_keys(mut worker: Worker) {
    let share = match worker.plan().workload {
        Workload::Get => 100,
        Workload::Mixed { reads } => reads,
        Workload::Put | Workload::Watch { .. } | Workload::Lock => 0,
    };
    let mut random = Rng::with_seed(worker.number as u64);
    let Some(mut schedule) = worker.start(worker.plan().rate).await else { return };
    let mut responded = Instant::now();
    while let Some(due) = schedule.next(responded, &mut worker.stop).await {
        let measure = choose(share, &mut random);
        let key = random.u64(..worker.plan().keys);
        let request =
            if measure == Measure::Read { Operation::Get(key) } else { Operation::Put(key, None) };
        responded =
            if worker.send(request).await { worker.record(measure, due) } else { Instant::now() };
    }
    worker.add_unsent(&schedule, || choose(share, &mut random));
}

/// Returns whether the next request is a read or a write, for this share of reads in percent.
fn choose(share: u64, random: &mut Rng) -> Measure {
    if random.u64(..100) < share { Measure::Read } else { Measure::Write }
}
