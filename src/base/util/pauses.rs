//! Pauses: the times in which this process does not run, as after `SIGSTOP` or on a frozen host.
//!
//! The monotonic clock continues in a pause. Whatever concludes from a long wait that a disk or another
//! machine has failed must leave that time out: nothing could be noticed in it.
//!
//! Not here: the deadlines of requests and of leases, which are promises in real time.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use tokio::time::error::Elapsed;

use super::lock::lock;

/// The number of parts into which a timeout is divided. A pause uses up only one of them.
const SLICES: u32 = 10;

/// The number of pauses that are remembered. A wait that outlasts so many is long without them.
const MAX_PAUSES: usize = 64;

/// Waits for a future, until this process has run for `limit`.
pub async fn running_timeout<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut work = Box::pin(work);
    let slice = limit / SLICES;
    for _ in 1..SLICES {
        if let Ok(done) = tokio::time::timeout(slice, &mut work).await {
            return Ok(done);
        }
    }
    tokio::time::timeout(slice, work).await
}

/// The recent pauses, which a periodic task notices by being late. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct Pauses(Arc<Mutex<Noticed>>);

#[derive(Debug, Default)]
struct Noticed {
    /// When the task runs again at the latest. From then on, the process counts as paused, so other
    /// tasks may run first after a pause.
    due: Option<Instant>,
    /// The pauses that have ended, the oldest first.
    past: VecDeque<Range<Instant>>,
}

impl Pauses {
    /// Notes that the periodic task runs, and within which time it will again; `None` if that is unknown.
    pub fn note_running(&self, again_within: Option<Duration>) {
        let mut noticed = lock(&self.0);
        let now = Instant::now();
        if let Some(due) = noticed.due.filter(|due| *due < now) {
            if noticed.past.len() == MAX_PAUSES {
                noticed.past.pop_front();
            }
            noticed.past.push_back(due..now);
        }
        noticed.due = again_within.map(|time| now + time);
    }

    /// Returns for how long this process has run since a moment.
    pub fn running_since(&self, start: Instant) -> Duration {
        let noticed = lock(&self.0);
        let now = Instant::now();
        let end = noticed.due.map_or(now, |due| due.min(now));
        let after_start =
            |pause: &Range<Instant>| pause.end.saturating_duration_since(pause.start.max(start));
        let paused: Duration = noticed.past.iter().map(after_start).sum();
        end.saturating_duration_since(start).saturating_sub(paused)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{advance, sleep};

    use super::*;
    use crate::util::timeout;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn pause_uses_up_a_tenth_of_a_timeout() {
        timeout::begin();
        let begun = Instant::now();
        assert!(running_timeout(10 * SECOND, pending::<()>()).await.is_err());
        assert_eq!(begun.elapsed(), 10 * SECOND);

        let (waited, ()) =
            tokio::join!(running_timeout(10 * SECOND, pending::<()>()), advance(65 * SECOND));
        assert!(waited.is_err());
        assert_eq!(begun.elapsed(), Duration::from_secs(10 + 65 + 9));
        assert!(running_timeout(10 * SECOND, sleep(9 * SECOND)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn pause_does_not_count_before_or_after_it_is_noticed() {
        timeout::begin();
        let pauses = Pauses::default();
        let begun = Instant::now();
        pauses.note_running(Some(SECOND));
        advance(65 * SECOND).await;
        assert_eq!(pauses.running_since(begun), SECOND);

        let continued = Instant::now();
        pauses.note_running(None);
        advance(5 * SECOND).await;
        assert_eq!(pauses.running_since(begun), 6 * SECOND);
        assert_eq!(pauses.running_since(continued), 5 * SECOND);
    }
}
