//! Stratified sampling: one item of each group of consecutive ones.

use xxhash_rust::xxh3::xxh3_64;

/// The number of items for which one stands in a sample; 1 if all are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stride(u64);

impl Stride {
    /// Returns the smallest stride that reduces some work to about `max`.
    pub fn to_fit(work: u64, max: u64) -> Self {
        Self(work.div_ceil(max).max(1))
    }

    pub fn get(self) -> u64 {
        self.0
    }

    /// Returns whether the item at a place is in the sample. Its place within the group is a hash, so that
    /// items with a period are not all taken or all missed.
    pub fn takes(self, place: u64) -> bool {
        self.0 == 1 || place % self.0 == xxh3_64(&(place / self.0).to_le_bytes()) % self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sample_is_even_and_has_no_period() {
        assert_eq!([0, 100, 101].map(|work| Stride::to_fit(work, 100).get()), [1, 1, 2]);
        let stride = Stride::to_fit(4000, 1000);
        let taken: Vec<_> = (0..4000).filter(|place| stride.takes(*place)).collect();
        assert!(taken.iter().map(|place| place / 4).eq(0..1000));
        let even = taken.iter().filter(|place| place.is_multiple_of(2)).count();
        assert!((400..600).contains(&even), "{even}");
    }
}
