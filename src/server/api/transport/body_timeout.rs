//! The timeout of a request body: it counts how long the client keeps the server waiting, and
//! leaves out the time in which the server itself is too busy to read.
//!
//! Data that arrives restores the time, so a slow link does not run out of it. The bodies on one HTTP/2
//! connection share its speed, so the data of each restores the time of all.
//!
//! The server waits in short slices. A slice that ends late, because the server was busy, counts
//! no longer than any other; and data that has arrived by then is read before the slice is counted
//! as silence.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use etcd_base::memory::Pool;
use tokio::time::{Instant, timeout};

use super::connection_state::ConnectionState;

/// The longest time that is counted at once.
const SLICE: Duration = Duration::from_millis(100);

/// The slowest rate that keeps a body alive, in bytes per second.
const MIN_RATE: u32 = 4 << 10;

/// The rate that each body needs by itself while the memory for bodies is used up: slow clients must not
/// keep it from others.
const MIN_CONTENDED_RATE: u32 = 200 << 10;

/// How long one body may keep the server waiting in all. At the slowest rate, 2 MiB arrive earlier.
const MAX_TOTAL: Duration = Duration::from_mins(10);

/// The client did not send in time.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TimedOut;

/// The time that a client may still keep the server waiting for a body.
#[derive(Debug)]
pub(super) struct BodyTimeout<'c> {
    timeout: Duration,
    left: Duration,
    total: Duration,
    connection: &'c ConnectionState,
    /// How many of the bytes that it has received have restored time.
    counted: u64,
}

impl<'c> BodyTimeout<'c> {
    pub(super) fn new(timeout: Duration, connection: &'c ConnectionState) -> Self {
        let counted = connection.received.load(Ordering::Relaxed);
        Self { timeout, left: timeout, total: Duration::ZERO, connection, counted }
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
            self.count_connection();
            if self.left.is_zero() || self.total >= MAX_TOTAL {
                return Err(TimedOut);
            }
            let (slice, begin) = (self.left.min(SLICE), Instant::now());
            // The part is polled first: a late timer does not hide data that is there.
            let received = timeout(slice, &mut part).await;
            let waited = begin.elapsed().min(slice);
            self.left -= waited;
            self.total += waited;
            if let Ok(received) = received {
                return Ok(received);
            }
        }
    }

    /// Notes that bytes of this body have arrived.
    pub(super) fn count(&mut self, bytes: usize) {
        self.connection.received.fetch_add(bytes as u64, Ordering::Relaxed);
        self.restore(Duration::from_secs(bytes as u64) / MIN_CONTENDED_RATE);
    }

    /// Restores time for the bytes that the connection has received, unless memory is used up.
    fn count_connection(&mut self) {
        let new = self.connection.received.load(Ordering::Relaxed) - self.counted;
        self.counted += new;
        if !self.connection.memory.is_exhausted(Pool::Requests) {
            self.restore(Duration::from_secs(new) / MIN_RATE);
        }
    }

    fn restore(&mut self, time: Duration) {
        self.left = self.timeout.min(self.left + time);
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::memory::Memory;
    use etcd_base::util::timeout;
    use tokio::sync::mpsc;
    use tokio::time::{advance, sleep};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);
    const LONGEST: usize = 1 << 20;

    /// The size of hyper's reads when the data is available.
    const PART: usize = 16 << 10;

    /// Receives a body that a client sends in parts of a size, each after a pause. Returns whether
    /// all came in time, and how long it took.
    async fn receive(parts: usize, size: usize, pause: Duration) -> (bool, Duration) {
        receive_on(&connection(), parts, size, pause).await
    }

    fn connection() -> std::sync::Arc<ConnectionState> {
        ConnectionState::new(Memory::of(0))
    }

    async fn receive_on(
        connection: &ConnectionState,
        parts: usize,
        size: usize,
        pause: Duration,
    ) -> (bool, Duration) {
        let (begin, mut timeout) = (Instant::now(), BodyTimeout::new(TIMEOUT, connection));
        for _ in 0..parts {
            if timeout.wait(sleep(pause)).await.is_err() {
                return (false, begin.elapsed());
            }
            timeout.count(size);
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
        // 5 KiB/s, and a client that is silent for a while between large parts.
        for (size, pause) in [(1 << 10, ms(200)), (LONGEST / 2, ms(2400))] {
            let (in_time, took) = receive(LONGEST / size, size, pause).await;
            assert!(in_time, "{size} bytes each {pause:?}: {took:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_client_gives_way_when_memory_is_used_up() {
        timeout::begin();
        let (connection, mut reserved) = (connection(), Vec::new());
        while !connection.memory.is_exhausted(Pool::Requests) {
            reserved.push(connection.memory.reserve(Pool::Requests, LONGEST).await);
        }
        for (milliseconds, is_in_time) in [(200, false), (40, true)] {
            let pause = Duration::from_millis(milliseconds);
            assert_eq!(receive_on(&connection, 100, 10 << 10, pause).await.0, is_in_time);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn body_waits_for_the_others_of_its_connection_but_not_for_ever() {
        timeout::begin();
        let (begin, connection) = (Instant::now(), connection());
        let others = async {
            loop {
                connection.received.fetch_add(PART as u64, Ordering::Relaxed);
                sleep(Duration::from_secs(1)).await;
            }
        };
        assert_eq!(BodyTimeout::new(TIMEOUT, &connection).wait::<()>(others).await, Err(TimedOut));
        assert_eq!(begin.elapsed(), MAX_TOTAL);
    }

    /// The time moves on while nothing is polled, as on a computer that is too busy.
    #[tokio::test(start_paused = true)]
    async fn delays_of_the_server_do_not_count() {
        timeout::begin();
        let (client, mut server) = mpsc::unbounded_channel();
        let connection = connection();
        let mut timeout = BodyTimeout::new(TIMEOUT, &connection);
        for _ in 0..LONGEST / PART {
            let late = async {
                client.send(()).unwrap();
                advance(Duration::from_secs(3)).await;
            };
            let (received, ()) = tokio::join!(timeout.wait(server.recv()), late);
            assert_eq!(received, Ok(Some(())));
            timeout.count(PART);
        }
        let begin = Instant::now();
        assert_eq!(timeout.wait(server.recv()).await, Err(TimedOut), "silence still counts");
        assert!(begin.elapsed() <= TIMEOUT);
    }
}
