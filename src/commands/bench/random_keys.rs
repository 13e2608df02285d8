//! The workloads put, get and mixed: random keys are written and read.

use tokio::time::Instant;

use super::api::Operation;
use super::counters::Measure;
use super::plan::Workload;
use super::random::Random;
use super::worker::Worker;

/// Sends requests until the run ends.
pub(super) async fn use_random_keys(mut worker: Worker) {
    let share = match worker.plan().workload {
        Workload::Get => 100,
        Workload::Mixed { reads } => reads,
        Workload::Put | Workload::Watch { .. } | Workload::Lock => 0,
    };
    let mut random = Random::new(worker.number);
    let Some(mut schedule) = worker.start(worker.plan().rate).await else { return };
    let mut responded = Instant::now();
    while let Some(due) = schedule.next(responded, &mut worker.stop).await {
        let measure = choose(share, &mut random);
        let key = random.below(worker.plan().keys);
        let request =
            if measure == Measure::Read { Operation::Get(key) } else { Operation::Put(key, None) };
        responded =
            if worker.send(request).await { worker.record(measure, due) } else { Instant::now() };
    }
    worker.add_unsent(&schedule, || choose(share, &mut random));
}

/// Returns whether the next request is a read or a write, for this share of reads in percent.
fn choose(share: u64, random: &mut Random) -> Measure {
    if random.below(100) < share { Measure::Read } else { Measure::Write }
}
