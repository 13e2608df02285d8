//! Timers that are used again, for the time limits of frequent requests.
//!
//! Making a timer and dropping it changes the runtime's list of timers twice, under its lock. Moving a
//! timer to a later time does not.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use tokio::time::{Instant, Sleep, sleep_until};

use super::lock::lock;

/// The most timers that are kept.
const MOST: usize = 1024;

/// Unused timers. Clones share them. Until its last deadline, each keeps the allocation of its last
/// task, and then wakes that task for nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers(Arc<Mutex<Vec<Pin<Box<Sleep>>>>>);

impl Timers {
    /// Waits for a future, which must not be always busy. Returns `None` after the deadline.
    pub(crate) async fn until<F: Future>(
        &self,
        deadline: Instant,
        mut future: Pin<&mut F>,
    ) -> Option<F::Output> {
        let unused = lock(&self.0).pop();
        let mut timer = unused.unwrap_or_else(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().reset(deadline);
        let output = poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
        });
        let output = output.await;
        let mut unused = lock(&self.0);
        if unused.len() < MOST {
            unused.push(timer);
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::util::limit;

    #[tokio::test(start_paused = true)]
    async fn each_use_of_a_timer_has_its_own_deadline() {
        limit::begin();
        let timers = Timers::default();
        for (limit, takes) in [(5, 1), (60, 30), (2, 30), (9, 30), (0, 1), (9, 8)] {
            let (begun, seconds) = (Instant::now(), Duration::from_secs);
            let done = timers.until(begun + seconds(limit), pin!(sleep(seconds(takes)))).await;
            assert_eq!(
                (done.is_some(), begun.elapsed()),
                (takes < limit, seconds(takes.min(limit)))
            );
        }
        assert_eq!(lock(&timers.0).len(), 1);
    }
}
