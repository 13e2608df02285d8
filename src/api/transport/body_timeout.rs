//! The timeout of a request body: it counts how long the client keeps the server waiting, and
//! leaves out the time in which the server itself is too busy to read.
//!
//! The server waits in short slices. A slice that ends late, because the server was busy, counts
//! no longer than any other; and data that has arrived by then is read before the slice is counted
//! as silence.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout};

/// The longest time that is counted at once.
const SLICE: Duration = Duration::from_millis(100);

/// The client did not send in time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TimedOut;

/// The time that a client may still keep the server waiting for a body.
#[derive(Debug)]
pub(super) struct BodyTimeout {
    timeout: Duration,
    left: Duration,
}

impl BodyTimeout {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, left: timeout }
    }

    /// Waits for the next part of the body.
    ///
    /// # Errors
    ///
    /// If the client has used up its time.
    pub(super) async fn wait<T>(&mut self, part: impl Future<Output = T>) -> Result<T, TimedOut> {
        let mut part = pin!(part);
        // Most bodies arrive with their header. A timer would then take longer than reading them.
        if let Poll::Ready(received) = poll_fn(|cx| Poll::Ready(part.as_mut().poll(cx))).await {
            return Ok(received);
        }
        loop {
            let (slice, begin) = (self.left.min(SLICE), Instant::now());
            // The part is polled first: a late timer does not hide data that is there.
            let received = timeout(slice, &mut part).await;
            self.left -= begin.elapsed().min(slice);
            if let Ok(received) = received {
                return Ok(received);
            }
            if self.left.is_zero() {
                return Err(TimedOut);
            }
        }
    }

    /// Restores time in proportion to the received part of the longest body. So a client that sends
    /// fast enough never runs out of it.
    pub(super) fn extend(&mut self, received: usize, longest: usize) {
        let count = |bytes| u32::try_from(bytes).unwrap_or(u32::MAX);
        let earned = self.timeout * count(received) / count(longest);
        self.left = self.timeout.min(self.left + earned);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tokio::time::{advance, sleep};

    use super::*;
    use crate::util::timeout;

    const TIMEOUT: Duration = Duration::from_secs(5);
    const LONGEST: usize = 1 << 20;

    /// The size of hyper's reads when the data is available.
    const PART: usize = 16 << 10;

    /// Receives a body that a client sends in parts of a size, each after a pause. Returns whether
    /// all came in time, and how long it took.
    async fn receive(parts: usize, size: usize, pause: Duration) -> (bool, Duration) {
        let (begin, mut timeout) = (Instant::now(), BodyTimeout::new(TIMEOUT));
        for _ in 0..parts {
            if timeout.wait(sleep(pause)).await.is_err() {
                return (false, begin.elapsed());
            }
            timeout.extend(size, LONGEST);
        }
        (true, begin.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_clients_are_ended_and_steady_ones_are_not() {
        timeout::begin();
        let ms = Duration::from_millis;
        let within = |took: Duration| took >= TIMEOUT && took < TIMEOUT + ms(500);
        let (in_time, took) = receive(1, 1, ms(60_000)).await;
        assert!(!in_time && within(took), "silent: {took:?}");
        for pause in [ms(10), ms(40), ms(900)] {
            let (in_time, took) = receive(LONGEST, 1, pause).await;
            assert!(!in_time && within(took), "a byte each {pause:?}: {took:?}");
        }
        // 250 KiB/s, and a client that is silent for a while between large parts.
        for (size, pause) in [(10 << 10, ms(40)), (LONGEST / 2, ms(2400))] {
            let (in_time, took) = receive(LONGEST / size, size, pause).await;
            assert!(in_time, "{size} bytes each {pause:?}: {took:?}");
        }
    }

    /// The time moves on while nothing is polled, as on a computer that is too busy.
    #[tokio::test(start_paused = true)]
    async fn delays_of_the_server_do_not_count() {
        timeout::begin();
        let (client, mut server) = mpsc::unbounded_channel();
        let mut timeout = BodyTimeout::new(TIMEOUT);
        for _ in 0..LONGEST / PART {
            let late = async {
                client.send(()).unwrap();
                advance(Duration::from_secs(3)).await;
            };
            let (received, ()) = tokio::join!(timeout.wait(server.recv()), late);
            assert_eq!(received, Ok(Some(())));
            timeout.extend(PART, LONGEST);
        }
        let begin = Instant::now();
        assert_eq!(timeout.wait(server.recv()).await, Err(TimedOut), "silence still counts");
        assert!(begin.elapsed() <= TIMEOUT);
    }
}
