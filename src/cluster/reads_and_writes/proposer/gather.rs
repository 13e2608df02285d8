//! Gathering: after a slow batch, the next one waits briefly for the clients that were just answered.
//!
//! ```text
//! without   │ batch of A  │ batch of B  │ batch of A  │       each write takes two round trips
//! with      │ batch of A  │░│ batch of A and B │░│ …          each takes little more than one
//! ```
//!
//! Many clients send their next write as soon as they have a response. It just misses the next
//! batch, and waits for all of it. With a slow disk, that is long (`benches/slow_batches.rs`). On long links,
//! batches overlap instead.
//!
//! So the proposer waits, one slice of time after another. A slice pays if requests arrive more than
//! twice as fast as they did during the batch. Any other slice is a loss for each request that waits,
//! and the sum of these losses is limited: clients that send at a steady rate lose about a tenth of a
//! batch. While hardly any request waits, the proposer therefore waits longer.
//!
//! Not here: a pause after fast batches. At a fixed rate, nearly every put is a batch of its own. A pause of 4 ms
//! would save a fifth of their cost, but double the median latency.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// The time from which a batch is slow.
pub(super) const SLOW: Duration = Duration::from_millis(10);

/// The number of requests from which a batch is followed by a wait. So a quiet cluster has no delay.
const MANY: usize = 8;

/// The time after which the proposer decides whether to keep waiting. Timers may add as much again.
const SLICE: Duration = Duration::from_millis(1);

/// The longest wait, however slow a batch is.
const MAX_WAIT: Duration = Duration::from_millis(25);

/// A batch that was applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppliedBatch {
    /// The time from proposing it to its commits.
    pub(super) took: Duration,
    /// The number of its requests from clients of this machine.
    pub(super) requests: usize,
}

impl AppliedBatch {
    /// Adds the requests that arrive soon to those that wait, up to `max` in all.
    pub(super) async fn gather<T>(
        self,
        waiting: &mut Vec<T>,
        queue: &mut mpsc::Receiver<T>,
        max: usize,
    ) {
        if self.took < SLOW || self.requests < MANY {
            return;
        }
        let before = waiting.len() + queue.len();
        let expected = max.min(before + self.requests);
        let end = Instant::now() + MAX_WAIT.min(self.took / 2);
        // In seconds, summed over requests.
        let mut allowed_loss = to_f64(self.requests) * self.took.as_secs_f64() / 10.0;
        let mut count = before;
        while count < expected && allowed_loss > 0.0 && Instant::now() < end {
            let begun = Instant::now();
            let _has_all = timeout_at(begun + SLICE, receive(waiting, queue, expected)).await;
            let (slice, arrived) = (begun.elapsed(), waiting.len().saturating_sub(count));
            let usual = to_f64(before) * slice.div_duration_f64(self.took);
            count += arrived;
            if to_f64(arrived) <= (2.0 * usual).max(1.0) {
                allowed_loss -= to_f64(count) * slice.as_secs_f64();
            }
            if queue.is_closed() {
                return;
            }
        }
    }
}

/// Receives requests until so many wait, or the queue is closed.
async fn receive<T>(waiting: &mut Vec<T>, queue: &mut mpsc::Receiver<T>, count: usize) {
    while queue.recv_many(waiting, count.saturating_sub(waiting.len())).await > 0 {}
}

fn to_f64(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use etcd_base::util::{task, timeout};
    use tokio::time::sleep;

    use super::*;

    /// Gathers after a batch of 100 requests, during which 100 others have arrived. So many more arrive
    /// each millisecond. Returns the milliseconds of the wait, and the size of the next batch.
    async fn gather(batch_millis: u64, arriving: usize, max: usize) -> (u128, usize) {
        let (sender, mut queue) = mpsc::channel(1000);
        (0..100).for_each(|_| sender.try_send(()).unwrap());
        task::spawn(async move {
            while (0..arriving).all(|_| sender.try_send(()).is_ok()) && !sender.is_closed() {
                sleep(SLICE).await;
            }
        });
        let (begun, mut waiting) = (Instant::now(), Vec::new());
        let batch = AppliedBatch { took: Duration::from_millis(batch_millis), requests: 100 };
        batch.gather(&mut waiting, &mut queue, max).await;
        (begun.elapsed().as_millis(), waiting.len() + queue.len())
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_return_join_the_next_batch() {
        timeout::begin();
        assert_eq!(gather(20, 25, 1000).await, (3, 200));
    }

    #[tokio::test(start_paused = true)]
    async fn steady_or_absent_clients_cost_a_tenth_of_a_batch() {
        timeout::begin();
        assert_eq!(gather(20, 4, 1000).await.0, 2);
        assert_eq!(gather(25, 0, 1000).await, (3, 100));
    }

    /// Otherwise batches of one request and of all others would alternate.
    #[tokio::test(start_paused = true)]
    async fn first_client_to_return_waits_for_the_others() {
        timeout::begin();
        let (sender, mut queue) = mpsc::channel(100);
        task::spawn(async move {
            for count in [1, 99] {
                sleep(4 * SLICE).await;
                (0..count).for_each(|_| sender.try_send(()).unwrap());
            }
        });
        let mut waiting = Vec::new();
        let batch = AppliedBatch { took: 2 * SLOW, requests: 100 };
        batch.gather(&mut waiting, &mut queue, 1000).await;
        assert_eq!(waiting.len(), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_after_a_fast_batch_or_for_a_full_one() {
        timeout::begin();
        assert_eq!(gather(9, 25, 1000).await, (0, 100));
        assert_eq!(gather(20, 25, 100).await, (0, 100));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_waits_after_a_few_requests() {
        timeout::begin();
        let (begun, (_sender, mut queue)) = (Instant::now(), mpsc::channel::<()>(1));
        let batch = AppliedBatch { took: 100 * SLOW, requests: MANY - 1 };
        batch.gather(&mut Vec::new(), &mut queue, 1000).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn wait_is_limited_however_slow_a_batch_is() {
        timeout::begin();
        assert_eq!(gather(60_000, 2, 1000).await.0, MAX_WAIT.as_millis());
    }
}
