//! Load shedding: whether more writes arrive than the cluster can process.
//!
//! ```text
//! a batch is packed ─┬─▶ the queue is empty, or its last request waited at most 200 ms ─▶ open
//!                    └─▶ neither, for 100 ms and ten batches ─▶ closed: new requests are refused
//! a request arrives ─▶ more are in progress than can be answered in 300 ms ─▶ refused as well
//! ```
//!
//! A queue that shrinks again is a burst, and is processed. A standing queue only delays every
//! request (controlled delay: RFC 8289, section 3). So the queue is kept short: excess requests are
//! refused before any work is done for them, and admitted ones are answered soon. Ten batches of
//! large values take a second, in which thousands of requests may arrive. Therefore the requests in
//! progress are counted, too, and multiplied by the time that each takes under load (Little's law).
//!
//! Small requests overtake large ones. While the queue is open, they are refused for their own
//! waiting time only.
//!
//! A fault is no load: while nothing can be proposed, requests may wait for its end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// The longest acceptable wait of the last request in a batch.
const MAX_WAIT: Duration = Duration::from_millis(200);

/// How long waits must exceed that before the queue is closed.
const INTERVAL: Duration = Duration::from_millis(100);

/// The number of consecutive batches for which they must, too: a few large values over a slow link
/// are a burst.
const BATCHES: u32 = 10;

/// The longest expected time to respond to all requests in progress.
const MAX_DELAY: Duration = Duration::from_millis(300);

/// Up to this many requests in progress are always accepted: a few large values over a slow link
/// are a burst.
const ALWAYS_ADMITTED: u64 = 64;

/// Whether new requests are admitted. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(super) struct Load {
    state: Arc<LoadState>,
}

#[derive(Debug, Default)]
struct LoadState {
    is_closed: AtomicBool,
    /// The current waiting time in the queue, in milliseconds.
    wait: AtomicU64,
    /// The current waiting time of small requests.
    small_wait: AtomicU64,
    /// The number of requests in progress on this machine.
    in_progress: AtomicU64,
    /// The time for each request under load, in nanoseconds; zero if it is not known.
    time_per_request: AtomicU64,
}

/// Which waiting requests a batch took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchSelection {
    /// The first ones, all of them small.
    AllSmall,
    /// The first ones, with a large one among them.
    WithLarge,
    /// Small ones, ahead of large ones that arrived earlier.
    SmallFirst,
}

/// A request in progress.
#[derive(Debug)]
pub(super) struct RequestInProgress<'l>(&'l LoadState);

impl Drop for RequestInProgress<'_> {
    fn drop(&mut self) {
        self.0.in_progress.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Load {
    /// Counts a request that has arrived, until the guard is dropped.
    pub(super) fn begin(&self) -> RequestInProgress<'_> {
        self.state.in_progress.fetch_add(1, Ordering::Relaxed);
        RequestInProgress(&self.state)
    }

    /// Returns whether to admit a request with this timeout.
    pub(super) fn admits(&self, is_small: bool, timeout: Duration) -> bool {
        let wait = if is_small { &self.state.small_wait } else { &self.state.wait };
        let wait = Duration::from_millis(wait.load(Ordering::Relaxed));
        !self.is_closed() && wait <= timeout && !self.is_crowded()
    }

    /// Returns whether there are more requests in progress than can be answered soon.
    fn is_crowded(&self) -> bool {
        let count = self.state.in_progress.load(Ordering::Relaxed);
        let time = self.state.time_per_request.load(Ordering::Relaxed);
        count > ALWAYS_ADMITTED && Duration::from_nanos(count.saturating_mul(time)) > MAX_DELAY
    }

    /// Returns whether the queue is closed.
    pub(super) fn is_closed(&self) -> bool {
        self.state.is_closed.load(Ordering::Relaxed)
    }

    /// Updates the time for each request, as a moving average.
    fn note_time_per_request(&self, time: Option<Duration>) {
        let time = time.map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
        let before = self.state.time_per_request.load(Ordering::Relaxed);
        let smooth = if before == 0 || time == 0 { time } else { before / 4 * 3 + time / 4 };
        self.state.time_per_request.store(smooth, Ordering::Relaxed);
    }

    fn note(&self, is_closed: bool, wait: Duration, selection: BatchSelection) {
        // After a large request, the small ones are next.
        let small_wait = if selection == BatchSelection::WithLarge { Duration::ZERO } else { wait };
        self.note_small_wait(small_wait);
        self.state.wait.store(millis(wait), Ordering::Relaxed);
        self.state.is_closed.store(is_closed, Ordering::Relaxed);
    }

    fn note_small_wait(&self, wait: Duration) {
        self.state.small_wait.store(millis(wait), Ordering::Relaxed);
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Measures the load, batch by batch.
#[derive(Debug)]
pub(super) struct LoadGauge {
    load: Load,
    /// The start of the current period of long waits, and its number of batches.
    since: Option<(Instant, u32)>,
    /// In a busy period: the start of the current measurement, and how many requests were taken
    /// then.
    before: Option<(Instant, u32)>,
}

impl LoadGauge {
    pub(super) fn new(load: Load) -> Self {
        Self { load, since: None, before: None }
    }

    /// Notes a packed batch: when its last request arrived, how many requests of this machine it
    /// took, whether more are waiting, and which ones it took.
    pub(super) fn packed(
        &mut self,
        last_arrived: Instant,
        took: u32,
        is_more: bool,
        selection: BatchSelection,
    ) {
        let now = Instant::now();
        self.measure(now, took, is_more);
        let waited = now - last_arrived;
        if selection == BatchSelection::SmallFirst && is_more {
            // This says nothing about the large requests that were overtaken.
            self.load.note_small_wait(waited);
            return;
        }
        if !is_more || waited <= MAX_WAIT {
            self.since = None;
            self.load.note(false, if is_more { waited } else { Duration::ZERO }, selection);
            return;
        }
        let (since, batches) = self.since.unwrap_or((now, 0));
        self.since = Some((since, batches + 1));
        self.load.note(now - since >= INTERVAL && batches >= BATCHES, waited, selection);
    }

    /// Measures the time for each request of this machine, including the time spent on those of
    /// other machines.
    fn measure(&mut self, now: Instant, took: u32, is_more: bool) {
        let is_busy = is_more && self.load.state.in_progress.load(Ordering::Relaxed) > 0;
        let before = self.before.filter(|_| is_busy);
        self.before = is_busy.then_some((now, took));
        match before {
            Some((then, 0)) => self.before = Some((then, took)),
            Some((then, before)) => self.load.note_time_per_request(Some((now - then) / before)),
            None => self.load.note_time_per_request(None),
        }
    }

    /// Notes that nothing could be proposed.
    pub(super) fn failed(&mut self) {
        (self.since, self.before) = (None, None);
        self.load.note_time_per_request(None);
        self.load.note(false, Duration::ZERO, BatchSelection::AllSmall);
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use tokio::time::advance;

    use super::*;

    const LONG_TIMEOUT: Duration = Duration::from_secs(5);

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Small requests do not wait for large ones, and are not refused because of them.
    #[tokio::test(start_paused = true)]
    async fn small_request_is_admitted_by_its_own_wait() {
        timeout::begin();
        let (mut gauge, load) = gauge();
        advance(LONG_TIMEOUT * 4).await;
        for selection in
            [BatchSelection::WithLarge, BatchSelection::SmallFirst, BatchSelection::WithLarge]
        {
            let waited =
                if selection == BatchSelection::WithLarge { LONG_TIMEOUT * 2 } else { millis(300) };
            gauge.packed(Instant::now() - waited, 1, true, selection);
            assert!(
                load.admits(true, LONG_TIMEOUT) && !load.admits(false, LONG_TIMEOUT),
                "{selection:?}"
            );
        }
        gauge.packed(Instant::now() - LONG_TIMEOUT * 2, 1, true, BatchSelection::SmallFirst);
        assert!(!load.admits(true, LONG_TIMEOUT));
    }

    /// No later batch would open the queue, as no request is admitted.
    #[tokio::test(start_paused = true)]
    async fn queue_emptied_by_small_requests_is_open() {
        timeout::begin();
        let (mut gauge, load) = gauge();
        advance(LONG_TIMEOUT * 4).await;
        for _ in 0..=BATCHES {
            gauge.packed(Instant::now() - LONG_TIMEOUT * 2, 1, true, BatchSelection::WithLarge);
            advance(INTERVAL).await;
        }
        assert!(!load.admits(true, Duration::MAX), "it is closed");
        gauge.packed(Instant::now() - LONG_TIMEOUT * 2, 1, false, BatchSelection::SmallFirst);
        assert!(load.admits(true, LONG_TIMEOUT) && load.admits(false, LONG_TIMEOUT));
    }

    fn gauge() -> (LoadGauge, Load) {
        let load = Load::default();
        (LoadGauge::new(load.clone()), load)
    }

    #[tokio::test(start_paused = true)]
    async fn standing_queue_refuses_requests_until_it_is_short() {
        timeout::begin();
        let (mut gauge, load) = gauge();
        for _ in 0..BATCHES {
            gauge.packed(Instant::now() - millis(900), 1, true, BatchSelection::AllSmall);
            assert!(load.admits(true, LONG_TIMEOUT));
        }
        let mut admits = Vec::new();
        // For each batch: how long ago its last request arrived, and whether more are waiting.
        for (waited, is_more) in [(800, true), (800, true), (300, true), (200, true), (900, true)] {
            advance(millis(1000)).await;
            gauge.packed(Instant::now() - millis(waited), 1, is_more, BatchSelection::AllSmall);
            admits.push(load.admits(true, LONG_TIMEOUT));
        }
        assert_eq!(admits, [false, false, false, true, true]);
    }

    /// After a pause, all requests have waited long, but the queue soon empties.
    #[tokio::test(start_paused = true)]
    async fn burst_is_admitted() {
        timeout::begin();
        let (mut gauge, load) = gauge();
        advance(LONG_TIMEOUT).await;
        let arrived = Instant::now() - millis(3000);
        for _ in 0..9 {
            gauge.packed(arrived, 1, true, BatchSelection::AllSmall);
            assert!(load.admits(true, LONG_TIMEOUT));
            advance(millis(100)).await;
        }
        advance(millis(500)).await;
        gauge.packed(arrived, 1, false, BatchSelection::AllSmall);
        assert!(load.admits(true, LONG_TIMEOUT), "nothing is left");
    }

    #[tokio::test(start_paused = true)]
    async fn request_with_a_short_timeout_is_refused_at_once() {
        timeout::begin();
        let (mut gauge, load) = gauge();
        advance(LONG_TIMEOUT).await;
        gauge.packed(Instant::now() - millis(150), 1, true, BatchSelection::AllSmall);
        assert!(load.admits(true, millis(150)) && !load.admits(true, millis(149)));
        gauge.failed();
        assert!(load.admits(true, Duration::ZERO));
    }

    /// Before the queue has been standing for long, it may already be too long to respond to all
    /// requests in time.
    #[tokio::test(start_paused = true)]
    async fn requests_in_progress_are_limited_by_their_expected_time() {
        timeout::begin();
        let (mut gauge, load) = gauge();
        let mut in_progress: Vec<_> = (0..1000).map(|_| load.begin()).collect();
        gauge.packed(Instant::now(), 100, true, BatchSelection::AllSmall);
        assert!(load.admits(true, LONG_TIMEOUT), "the time for each is not known yet");
        advance(millis(100)).await;
        gauge.packed(Instant::now(), 100, true, BatchSelection::AllSmall);
        assert!(!load.admits(true, LONG_TIMEOUT), "a second");
        in_progress.truncate(300);
        assert!(load.admits(true, LONG_TIMEOUT), "300 ms");
        // A few requests may take any time.
        advance(millis(100_000)).await;
        gauge.packed(Instant::now(), 1, true, BatchSelection::AllSmall);
        assert!(!load.admits(true, LONG_TIMEOUT));
        in_progress.truncate(64);
        assert!(load.admits(true, LONG_TIMEOUT));
        in_progress.extend((0..1000).map(|_| load.begin()));
        // Batches of other machines' requests take time, but none of this machine's requests.
        gauge.packed(Instant::now(), 10, true, BatchSelection::AllSmall);
        for took in [0, 0, 10] {
            advance(millis(100)).await;
            gauge.packed(Instant::now(), took, true, BatchSelection::AllSmall);
        }
        assert!(!load.admits(true, LONG_TIMEOUT), "ten in 300 ms");
        gauge.failed();
        assert!(load.admits(true, LONG_TIMEOUT), "a fault is no load");
    }
}
