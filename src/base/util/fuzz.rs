//! A small fuzzer for parsers of untrusted input: mutates valid inputs for a limited time.
//!
//! ```text
//! cargo test --lib fuzz                                      a second for each target
//! FUZZ_SECONDS=600 cargo test --release --lib fuzz           longer
//! FUZZ_SEED=17 cargo test --lib fuzz                         other inputs
//! ```
//!
//! A failure prints its seed and its input, which can become a test of its own. The fuzzer is not
//! guided by coverage: the parsers are small, and the inputs are made of their own tokens.

use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore as _, SeedableRng as _};

/// The default duration for each target.
const SECONDS: f64 = 1.0;

/// The number of mutated inputs that are kept as a basis for more, besides the valid ones.
const MAX_KEPT: usize = 64;

/// The maximum length of an input: most faults need few bytes.
const MAX_BYTES: usize = 4096;

/// Boundary values of integer types and encodings.
const BOUNDARIES: [u64; 12] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x100,
    0x7fff_ffff,
    0xffff_ffff,
    0x1_0000_0000,
    1 << 62,
    i64::MAX as u64,
    u64::MAX,
];

/// Passes mutations of `valid` inputs and of `words`, the tokens of their syntax, to `target` for a
/// limited time.
///
/// # Panics
///
/// If `target` panics. Prints the input first.
pub fn fuzz<G: AsRef<[u8]>>(valid: &[G], words: &[&str], target: impl Fn(&[u8])) {
    super::timeout::begin();
    let lasts = std::env::var("FUZZ_SECONDS").ok().and_then(|text| text.parse().ok());
    let lasts = Duration::from_secs_f64(lasts.unwrap_or(SECONDS));
    let seed = std::env::var("FUZZ_SEED").ok().and_then(|text| text.parse().ok());
    let seed = seed.unwrap_or(1);
    let valid: Vec<_> = valid.iter().map(|valid| valid.as_ref().to_vec()).collect();
    let mut mutator = Mutator {
        rng: Rng(SplitMix64::seed_from_u64(seed)),
        words,
        inputs: valid.clone(),
        valid: valid.len(),
    };
    let begun = Instant::now();
    for valid in &valid {
        let _guard = PrintOnPanic { seed, input: valid };
        target(valid);
    }
    // At least one round, also on a busy computer.
    loop {
        for _ in 0..64 {
            let input = mutator.make();
            {
                let _guard = PrintOnPanic { seed, input: &input };
                target(&input);
            }
            mutator.keep(input);
        }
        if begun.elapsed() >= lasts {
            break;
        }
    }
}

/// Prints the input if the target panics.
struct PrintOnPanic<'i> {
    seed: u64,
    input: &'i [u8],
}

impl Drop for PrintOnPanic<'_> {
    #[expect(clippy::print_stderr, reason = "a test prints why it fails")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let hex = HEXLOWER.encode(self.input);
            let text = self.input.escape_ascii();
            eprintln!("FUZZ_SEED={}: it fails with b\"{text}\", in hex {hex}", self.seed);
        }
    }
}

/// Generates inputs.
struct Mutator<'w> {
    rng: Rng,
    words: &'w [&'w str],
    /// The valid inputs, followed by some mutated ones.
    inputs: Vec<Vec<u8>>,
    /// The number of valid inputs.
    valid: usize,
}

impl Mutator<'_> {
    fn make(&mut self) -> Vec<u8> {
        let mut input = self.rng.pick(&self.inputs).clone();
        for _ in 0..=self.rng.below(6) {
            self.change(&mut input);
        }
        input.truncate(MAX_BYTES);
        input
    }

    /// Keeps an input as a basis for more, in place of a random other one if there are many.
    fn keep(&mut self, input: Vec<u8>) {
        if self.inputs.len() < self.valid + MAX_KEPT {
            self.inputs.push(input);
        } else {
            let at = self.valid + self.rng.below(MAX_KEPT);
            self.inputs[at] = input;
        }
    }

    fn change(&mut self, input: &mut Vec<u8>) {
        let rng = &mut self.rng;
        let at = rng.below(input.len() + 1);
        let upto = (at + rng.below(16)).min(input.len());
        match rng.below(9) {
            0 if at < input.len() => input[at] ^= 1 << rng.below(8),
            1 if at < input.len() => input[at] = rng.0.next_u64().to_le_bytes()[0],
            2 => drop(input.drain(at..upto)),
            3 => input.truncate(at),
            4 => {
                let part = input[at..upto].to_vec();
                let to = rng.below(input.len() + 1);
                drop(input.splice(to..to, part));
            }
            5 if !self.words.is_empty() => {
                let word = rng.pick(self.words).bytes();
                drop(input.splice(at..at, word));
            }
            6 => {
                // A number as text, as in forms and JSON.
                let number = rng.pick(&BOUNDARIES).to_string().into_bytes();
                drop(input.splice(at..upto, number));
            }
            7 => {
                // A number as bytes, as in frames.
                let bytes = rng.pick(&BOUNDARIES).to_le_bytes();
                let count = [1, 2, 4, 8][rng.below(4)];
                let upto = (at + count).min(input.len());
                drop(input.splice(at..upto, bytes[..count].iter().copied()));
            }
            _ => {
                let other = rng.pick(&self.inputs);
                let from = rng.below(other.len() + 1);
                input.truncate(at);
                input.extend_from_slice(&other[from..]);
            }
        }
    }
}

/// Makes the random choices.
struct Rng(SplitMix64);

impl Rng {
    fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.0.next_u64() % count as u64).expect("the result is below a usize")
    }

    fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "found it")]
    fn fuzzing_finds_a_fault() {
        let finds = |bytes: &[u8]| {
            let text = String::from_utf8_lossy(bytes);
            let number = text.split('=').nth(1).and_then(|text| text.parse::<u64>().ok());
            assert!(number < Some(1 << 40), "found it");
        };
        fuzz(&["limit=5"], &["&", "="], finds);
    }
}
