//! Whether the client of a connection renews its leases on a schedule, although it opens a stream for each renewal.
//!
//! If so, the renewals may wait briefly, to share a sync. That would slow down a client that waits for each response,
//! until its last leases end. The difference shows only while renewals wait, so that is tried now and then:
//!
//! ```text
//! on a schedule    ▲   ▲   ▲   ▲   ▲ │ ▲   ▲   ▲   ▲   ▲ │      ▲ a request    │ the responses
//! one by one       ▲                 │▲│▲│▲│▲│▲│▲│▲│▲│▲│▲│
//! several workers  ▲▲▲               │▲▲▲│▲▲▲│▲▲▲│▲▲▲│▲▲▲│
//! ```
//!
//! Both kinds may share a connection. So a request that directly follows a response never waits. A worker that takes
//! longer to ask again waits with the schedule, and so do workers whose pauses are long, or differ much.

use std::time::Duration;

use tokio::time::Instant;

/// A client that asks again after such a pause has not waited for its last response.
pub(in crate::api) const PAUSE: Duration = Duration::from_millis(200);

/// Workers that were answered together ask again together. Requests that are further apart than this have a schedule.
const SPREAD: Duration = Duration::from_millis(40);

/// A request within this time after a response may have waited for it.
const REACTION: Duration = Duration::from_millis(2);

/// How long renewals may wait after a sign of a schedule, or after the start of a trial: for two shared syncs.
const TRUST: Duration = Duration::from_millis(200);

/// The time between two trials. Workers that keep in step lose at most a fifteenth of it.
const TRIAL_INTERVAL: Duration = Duration::from_secs(5);

/// How a client has used the first requests of its streams so far.
#[derive(Debug, Default)]
pub(in crate::api) struct Renewals {
    last_response: Option<Instant>,
    /// Its first request since then.
    first_request: Option<Instant>,
    /// The last sign of a schedule, or the start of the last trial.
    trusted_at: Option<Instant>,
}

impl Renewals {
    /// Notes a request, and returns whether it may wait.
    pub(in crate::api) fn note_request(&mut self) -> bool {
        let Some(last_response) = self.last_response else { return false };
        let now = Instant::now();
        let quiet = now - last_response;
        let spread = now - *self.first_request.get_or_insert(now);
        let is_trial_due = self.trusted_at.is_none_or(|at| now - at >= TRIAL_INTERVAL);
        if quiet >= PAUSE || spread >= SPREAD || is_trial_due {
            self.trusted_at = Some(now);
        }
        quiet >= REACTION && self.trusted_at.is_some_and(|at| now - at < TRUST)
    }

    pub(in crate::api) fn note_response(&mut self) {
        self.last_response = Some(Instant::now());
        self.first_request = None;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use etcd_base::util::timeout;
    use tokio::time::advance;

    use super::*;

    const MILLIS: usize = 20_000;

    /// What a connection has done in that time.
    #[derive(Default)]
    struct Counts {
        scheduled: usize,
        /// How many of the scheduled renewals have waited.
        waited: usize,
        by_workers: usize,
    }

    /// Runs a schedule with an interval, and workers that ask again so long after each response, all in milliseconds.
    /// Renewals that wait are answered every 100 ms, and the others after 1 ms.
    async fn run(interval: Option<usize>, workers: usize, reaction: usize) -> Counts {
        let mut renewals = Renewals::default();
        let mut counts = Counts::default();
        let mut responses = BTreeSet::new();
        let mut next_requests: Vec<_> = (1..=workers).collect();
        for now in 1..=MILLIS {
            advance(Duration::from_millis(1)).await;
            if responses.remove(&now) {
                renewals.note_response();
            }
            let mut ask = || {
                let may_wait = renewals.note_request();
                let response = if may_wait { (now + 1).next_multiple_of(100) } else { now + 1 };
                responses.insert(response);
                (may_wait, response)
            };

            if interval.is_some_and(|interval| now % interval == 0) {
                counts.scheduled += 1;
                counts.waited += usize::from(ask().0);
            }
            for next in next_requests.iter_mut().filter(|next| **next == now) {
                counts.by_workers += 1;
                *next = ask().1 + reaction;
            }
        }
        counts
    }

    #[tokio::test(start_paused = true)]
    async fn most_renewals_of_a_schedule_wait() {
        timeout::begin();
        for interval in [3, 13, 41, 410, 1010] {
            let Counts { scheduled, waited, .. } = run(Some(interval), 0, 0).await;
            assert!(waited * 10 >= scheduled * 9, "every {interval} ms: {waited} of {scheduled}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn distant_workers_lose_only_the_time_of_the_trials() {
        timeout::begin();
        for workers in [1, 8, 64] {
            for reaction in [9, 30, 60, 101, 190] {
                let Counts { by_workers, .. } = run(None, workers, reaction).await;
                let without_waiting = workers * MILLIS / (1 + reaction);
                assert!(
                    by_workers >= without_waiting * 14 / 15,
                    "{workers} after {reaction} ms: {by_workers} of {without_waiting}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn schedule_does_not_slow_down_a_nearby_worker_on_its_connection() {
        timeout::begin();
        assert_eq!(run(Some(33), 1, 1).await.by_workers, MILLIS / 2);
    }
}
