//! Raft's heartbeat interval and election timeout.

use std::time::Duration;

/// The intervals of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The shortest and the longest election timeout. Each round takes a random one between them.
    pub election: (Duration, Duration),
    /// The seed of the random timeouts; random if absent.
    pub seed: Option<u64>,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election: (Duration::from_millis(600), Duration::from_millis(1200)),
            seed: None,
        }
    }
}

impl Timing {
    /// Lengthens a timeout between machines for long links. A heartbeat interval is meant to be at least
    /// a round trip, and no exchange takes more than five.
    pub fn for_links(&self, timeout: Duration) -> Duration {
        timeout.max(self.election.0.min(5 * self.heartbeat))
    }
}

/// A generator of random durations, not fit for secrets (splitmix64; Steele, Lea and Flood, "Fast
/// splittable pseudorandom number generators", 2014).
#[derive(Clone, Debug)]
pub(crate) struct Jitter(u64);

impl Jitter {
    /// Makes a generator. The same seed gives the same sequence.
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self(seed.unwrap_or_else(|| {
            getrandom::u64().expect("the operating system gives random numbers")
        }))
    }

    /// Returns a random duration in a range.
    pub(crate) fn between(&mut self, (min, max): (Duration, Duration)) -> Duration {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let range = max.saturating_sub(min).as_micros().max(1);
        let micros = u64::try_from(u128::from(mixed) % range).unwrap_or(0);
        min + Duration::from_micros(micros)
    }
}
