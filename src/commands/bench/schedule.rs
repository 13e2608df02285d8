//! When a client sends its next request.

use std::io;
use std::time::Duration;

use etcd_base::util::os::Timer;
use tokio::sync::watch;
use tokio::time::Instant;

/// The maximum number of different latencies of requests that were not sent. With more, a run with
/// a rate that is far too high would take long to end.
const MAX_STEPS: u64 = 1000;

/// When no further request may be sent, once this is known.
#[derive(Clone)]
pub(super) struct Stop(pub(super) watch::Receiver<Option<Instant>>);

impl Stop {
    /// Returns whether no further request may be sent.
    pub(super) fn is_set(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns how long ago the run has ended; `None` while it goes on.
    pub(super) fn elapsed(&self) -> Option<Duration> {
        self.0.borrow().map(|end| end.elapsed())
    }

    /// Waits for something; `None` if the run ends before.
    pub(super) async fn or<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            _ended = self.0.wait_for(Option::is_some) => None,
        }
    }
}

/// The schedule of a client.
pub(super) enum Schedule {
    /// The next request is due when the last one was answered.
    Closed,
    /// Requests are due at fixed intervals.
    Open {
        /// When the next request is due.
        due: Instant,
        interval: Duration,
        /// Many responses take less time than a timer of tokio is late.
        timer: Timer,
    },
}

impl Schedule {
    /// Returns the schedule of one of several clients, which share the rate and take turns.
    pub(super) fn new(rate: Option<u32>, client: usize, clients: usize) -> io::Result<Self> {
        let Some(rate) = rate else { return Ok(Self::Closed) };
        let every = |requests: usize| Duration::from_secs(requests as u64) / rate;
        let due = Instant::now() + every(client);
        Ok(Self::Open { due, interval: every(clients), timer: Timer::new()? })
    }

    /// Returns whether requests are due when the last one was answered.
    pub(super) fn is_closed(&self) -> bool {
        matches!(self, Self::Closed)
    }

    /// Waits until the next request is due, and returns since when it is; `None` at the end of the
    /// run. `responded` is when the last request was answered.
    pub(super) async fn next(&mut self, responded: Instant, stop: &mut Stop) -> Option<Instant> {
        if stop.is_set() {
            return None;
        }
        let Self::Open { due, interval, timer } = self else { return Some(responded) };
        if *due > responded {
            stop.or(timer.wait_until(*due)).await?;
        }
        let since = *due;
        *due += *interval;
        Some(since)
    }

    /// Returns for how long requests that were not sent have been due at the end of the run, and how
    /// many of them for about this time.
    pub(super) fn unsent(&self, stop: &Stop) -> impl Iterator<Item = (Duration, u64)> + use<> {
        let (late, interval) = match (self, *stop.0.borrow()) {
            (Self::Open { due, interval, .. }, Some(end)) => {
                (end.saturating_duration_since(*due), *interval)
            }
            _ => (Duration::ZERO, Duration::ZERO),
        };
        waiting(late, interval)
    }
}

/// Returns the latencies of requests that have become due in this interval, the first of them this
/// long ago.
fn waiting(late: Duration, interval: Duration) -> impl Iterator<Item = (Duration, u64)> {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let (late, interval) = (nanos(late), nanos(interval).max(1));
    let requests = late.div_ceil(interval);
    let size = requests.div_ceil(MAX_STEPS).max(1);
    (0..requests.div_ceil(size)).map(move |step| {
        let first = step * size;
        (Duration::from_nanos(late - first * interval), size.min(requests - first))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_were_not_sent_have_waited_since_they_were_due() {
        let millis = Duration::from_millis;
        let found = |late, interval| waiting(millis(late), millis(interval)).collect::<Vec<_>>();
        assert_eq!(found(0, 10), []);
        assert_eq!(found(25, 10), [(millis(25), 1), (millis(15), 1), (millis(5), 1)]);
        let many = found(3_600_000, 1);
        assert_eq!(many.iter().map(|(_, requests)| requests).sum::<u64>(), 3_600_000);
        assert_eq!((many.len(), many[1]), (1000, (millis(3_596_400), 3600)));
    }
}
