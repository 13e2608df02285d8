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

use std::mem;
use std::time::Duration;

use tokio::time::Instant;

/// A client that asks again after such a pause has not waited for its last response.
pub(in crate::api) const PAUSE: Duration = Duration::from_millis(200);

/// The same for a client that has asked before, and has no response to that yet.
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// How long renewals may wait after a sign of a schedule, or after the start of a trial: for two shared syncs.
const TRUST: Duration = Duration::from_millis(200);

/// The time between two trials. A client without a schedule loses at most a fifteenth of it.
const TRIAL_INTERVAL: Duration = Duration::from_secs(5);

/// How a client has used the first requests of its streams so far.
#[derive(Debug, Default)]
pub(in crate::api) struct Renewals {
    last_response: Option<Instant>,
    /// Whether it has sent a request since then.
    has_asked: bool,
    /// The last sign of a schedule, or the start of the last trial.
    trusted_at: Option<Instant>,
}

impl Renewals {
    /// Notes a request, and returns whether it may wait.
    pub(in crate::api) fn note_request(&mut self) -> bool {
        let Some(last_response) = self.last_response else { return false };
        let now = Instant::now();
        let pause = if mem::replace(&mut self.has_asked, true) { SHORT_PAUSE } else { PAUSE };
        let is_trial_due = self.trusted_at.is_none_or(|at| now - at >= TRIAL_INTERVAL);
        if now - last_response >= pause || is_trial_due {
            self.trusted_at = Some(now);
        }
        self.trusted_at.is_some_and(|at| now - at < TRUST)
    }

    pub(in crate::api) fn note_response(&mut self) {
        self.last_response = Some(Instant::now());
        self.has_asked = false;
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use tokio::time::advance;

    use super::*;

    /// Runs a client for 20 s in steps of a millisecond. Renewals that wait are answered every 100 ms, and the others in
    /// the next step. `sends` gets the time and the number of unanswered requests, and returns the number of new ones.
    /// Returns the number of all requests, and of those that have waited.
    async fn run(sends: impl Fn(usize, usize) -> usize) -> (usize, usize) {
        let mut renewals = Renewals::default();
        let (mut all, mut waited, mut waiting) = (0, 0, 0);
        for millis in 1..=20_000 {
            let new = sends(millis, waiting);
            let may_wait = (0..new).filter(|_| renewals.note_request()).count();
            all += new;
            waited += may_wait;
            waiting += may_wait;

            advance(Duration::from_millis(1)).await;
            let released = if millis % 100 == 0 { mem::take(&mut waiting) } else { 0 };
            if released > 0 || may_wait < new {
                renewals.note_response();
            }
        }
        (all, waited)
    }

    #[tokio::test(start_paused = true)]
    async fn all_but_the_first_renewal_of_a_schedule_wait() {
        timeout::begin();
        for interval in [2, 13, 40, 400, 3000] {
            let (all, waited) = run(|millis, _| usize::from(millis % interval == 0)).await;
            assert_eq!(waited, all - 1, "every {interval} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn workers_that_wait_for_responses_lose_only_the_time_of_the_trials() {
        timeout::begin();
        for workers in [1, 8, 64] {
            let (all, _) = run(|_, unanswered| workers - unanswered).await;
            assert!(all >= workers * 20_000 * 14 / 15, "{workers} workers: {all} renewals");
        }
    }
}
