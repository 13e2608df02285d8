//! The read throttle: reads of history yield to writes.
//!
//! ```text
//! few writes     history is read at full speed
//! many writes    all readers together work for a third of the time, on one core
//! ```

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use etcd_base::util::pacer::Pacer;
use etcd_log::Index;
use tokio::time::Instant;

/// From this number of commands a second, reads are throttled. A single connection can write more,
/// and so can all together beside unthrottled readers.
const MANY: u64 = 500;

/// How long reads stay throttled afterwards. New readers slow writes down at first, which must not
/// be taken for an idle machine.
const HOLD: Duration = Duration::from_secs(5);

/// The interval at which the rate of commands is measured.
const INTERVAL: Duration = Duration::from_millis(100);

/// The approximate time to send an event to a client.
const COST_PER_EVENT: Duration = Duration::from_micros(2);

/// How many times as long as a read its pause is. The pauses of all readers add up.
const PAUSE_FACTOR: u32 = 3;

/// The throttle that all readers share.
#[derive(Debug)]
pub(super) struct Throttle {
    state: Mutex<ThrottleState>,
}

#[derive(Debug)]
struct ThrottleState {
    /// The last measurement: when, and the newest index.
    looked: (Instant, Index),
    /// Until when reads are throttled.
    much_until: Instant,
    pacer: Pacer,
}

impl Default for Throttle {
    fn default() -> Self {
        let now = Instant::now();
        let pacer = Pacer::new(PAUSE_FACTOR, now);
        let state = ThrottleState { looked: (now, Index(u64::MAX)), much_until: now, pacer };
        Self { state: Mutex::new(state) }
    }
}

impl Throttle {
    /// Returns how long to pause after a read that took this long and returned this many events.
    /// `newest` is the index of the last command.
    pub(super) fn rest_after(&self, read: Duration, events: usize, newest: Index) -> Duration {
        let now = Instant::now();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.look(now, newest);
        if state.much_until <= now {
            return Duration::ZERO;
        }
        let events = u32::try_from(events).unwrap_or(u32::MAX);
        let work = read + COST_PER_EVENT * events;
        state.pacer.pause_after(work, now)
    }
}

impl ThrottleState {
    fn look(&mut self, now: Instant, newest: Index) {
        let (then, index) = self.looked;
        let passed = now - then;
        if passed < INTERVAL {
            return;
        }
        let written = u128::from(newest.0.saturating_sub(index.0));
        if written * 1000 > u128::from(MANY) * passed.as_millis() {
            self.much_until = now + HOLD;
        }
        self.looked = (now, newest);
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn reads_are_throttled_only_under_many_writes() {
        timeout::begin();
        let throttle = Throttle::default();
        let mut newest = Index(10);
        let mut rest = async |commands: u64| {
            tokio::time::advance(INTERVAL).await;
            newest.0 += commands;
            throttle.rest_after(MS, 1000, newest)
        };
        assert_eq!(rest(0).await, Duration::ZERO, "no rate is known yet");
        assert_eq!(rest(50).await, Duration::ZERO);
        assert_eq!(rest(1000).await, MS * 9);
        assert_eq!(rest(1000).await, MS * 9, "the last one has been paid for");
        assert_eq!(rest(0).await, MS * 9, "throttling lasts for a while");
        tokio::time::advance(HOLD).await;
        assert_eq!(rest(0).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn all_readers_share_the_throttle() {
        timeout::begin();
        let throttle = Throttle::default();
        throttle.rest_after(MS, 0, Index(0));
        for commands in [0, 10_000] {
            tokio::time::advance(INTERVAL).await;
            throttle.rest_after(Duration::ZERO, 0, Index(commands));
        }
        let rests: Vec<_> = (0..3).map(|_| throttle.rest_after(MS, 0, Index(10_000))).collect();
        assert_eq!(rests, [MS * 3, MS * 6, MS * 9]);
    }
}
