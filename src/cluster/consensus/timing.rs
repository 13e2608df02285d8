//! Raft's heartbeat interval and election timeout.

use std::time::Duration;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore as _, SeedableRng as _};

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

/// A generator of random durations, not fit for secrets.
#[derive(Clone, Debug)]
pub(crate) struct Jitter(SplitMix64);

impl Jitter {
    /// Makes a generator. The same seed gives the same sequence.
    pub(crate) fn new(seed: Option<u64>) -> Self {
        let random = || getrandom::u64().expect("the operating system gives random numbers");
        Self(SplitMix64::seed_from_u64(seed.unwrap_or_else(random)))
    }

    /// Returns a random duration in a range.
    pub(crate) fn between(&mut self, (min, max): (Duration, Duration)) -> Duration {
        let range = max.saturating_sub(min).as_micros().max(1);
        let micros = u64::try_from(u128::from(self.0.next_u64()) % range).unwrap_or(0);
        min + Duration::from_micros(micros)
    }
}
