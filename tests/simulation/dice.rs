//! The source of all randomness in a simulation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A seeded random number generator (splitmix64). Clones share its state.
#[derive(Clone, Debug)]
pub(crate) struct Dice(Arc<Mutex<u64>>);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(seed)))
    }

    pub(crate) fn number(&self) -> u64 {
        let mut state = self.0.lock().unwrap();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = *state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below a bound.
    pub(crate) fn below(&self, bound: usize) -> usize {
        usize::try_from(self.number() % bound as u64).unwrap()
    }

    /// Returns true with a probability of 1 in `times`.
    pub(crate) fn one_in(&self, times: usize) -> bool {
        self.below(times) == 0
    }

    /// Returns a random duration between two bounds, in milliseconds.
    pub(crate) fn millis(&self, min: u64, max: u64) -> Duration {
        Duration::from_millis(min + self.number() % (max - min))
    }

    /// Returns the index of a weight, with a probability in proportion to it; `None` if all are 0.
    pub(crate) fn weighted(&self, weights: &[usize]) -> Option<usize> {
        let mut lots = (0..).zip(weights).flat_map(|(at, weight)| std::iter::repeat_n(at, *weight));
        lots.nth(self.below(weights.iter().sum::<usize>().max(1)))
    }

    pub(crate) fn pick<'t, T>(&self, among: &'t [T]) -> &'t T {
        &among[self.below(among.len())]
    }
}
