//! Pseudo-random numbers that cost little: xorshift64* (Vigna, 2016).

/// The characters of values. None has to be encoded.
const CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// A generator of numbers.
pub(super) struct Random(u64);

impl Random {
    /// Creates the generator of a client. Each client has other numbers, and in each run the same.
    pub(super) fn new(client: usize) -> Self {
        let mut random = Self(0x9E37_79B9_7F4A_7C15 ^ ((client as u64) << 1 | 1));
        // The first numbers of similar seeds are similar.
        for _ in 0..8 {
            random.next();
        }
        random
    }

    /// Returns a number from 0 up to, but not including `end`, which is below 2³².
    pub(super) fn below(&mut self, end: u64) -> u64 {
        ((self.next() >> 32) * end) >> 32
    }

    /// Returns a letter, a digit, `-` or `_`.
    pub(super) fn character(&mut self) -> u8 {
        CHARACTERS[usize::try_from(self.below(64)).unwrap_or_default()]
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_spread_evenly() {
        for client in 0..3 {
            let mut counts = [0; 10];
            let mut random = Random::new(client);
            for _ in 0..10_000 {
                counts[usize::try_from(random.below(10)).unwrap()] += 1;
            }
            assert!(counts.iter().all(|count| (850..1150).contains(count)), "{counts:?}");
        }
    }
}
