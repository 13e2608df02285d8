//! A histogram of latencies, with an error below 1 %.

use std::time::Duration;

/// The maximum latency, in nanoseconds: 73 minutes. Longer ones count as this one.
const MAX_NANOS: u64 = 1 << 42;

/// A histogram.
pub(super) struct Histogram {
    nanos: hdrhistogram::Histogram<u64>,
    /// The longest latency, without that error.
    longest: Duration,
}

impl Default for Histogram {
    fn default() -> Self {
        let nanos = hdrhistogram::Histogram::new_with_max(MAX_NANOS, 2);
        Self { nanos: nanos.expect("the bounds are valid"), longest: Duration::ZERO }
    }
}

impl Histogram {
    /// Counts a latency of this many requests.
    pub(super) fn record(&mut self, latency: Duration, requests: u64) {
        self.nanos.saturating_record_n(nanos(latency), requests);
        self.longest = self.longest.max(latency);
    }

    /// Adds the counts of another histogram.
    pub(super) fn add(&mut self, other: &Self) {
        self.nanos.add(&other.nanos).expect("all histograms have the same bounds");
        self.longest = self.longest.max(other.longest);
    }

    /// Returns how many latencies were counted.
    pub(super) fn count(&self) -> u64 {
        self.nanos.len()
    }

    /// Returns how many latencies were not longer than this one.
    pub(super) fn count_up_to(&self, latency: Duration) -> u64 {
        self.nanos.count_between(0, nanos(latency))
    }

    /// Returns the latency that this many of a thousand did not exceed; zero if none was counted.
    pub(super) fn quantile(&self, per_mille: u32) -> Duration {
        let nanos = self.nanos.value_at_quantile(f64::from(per_mille) / 1000.0);
        Duration::from_nanos(nanos).min(self.longest)
    }

    /// Returns the longest latency.
    pub(super) fn longest(&self) -> Duration {
        self.longest
    }
}

fn nanos(latency: Duration) -> u64 {
    u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_those_of_the_recorded_latencies() {
        let (mut one, mut other) = (Histogram::default(), Histogram::default());
        assert_eq!(one.quantile(500), Duration::ZERO);
        for micros in 1..=1000 {
            let histogram = if micros % 2 == 0 { &mut one } else { &mut other };
            histogram.record(Duration::from_micros(micros), 1);
        }
        one.add(&other);
        assert_eq!((one.count(), one.count_up_to(Duration::from_secs(1))), (1000, 1000));
        for per_mille in [1, 500, 900, 999] {
            let (expected, found) =
                (u128::from(per_mille) * 1000, one.quantile(per_mille).as_nanos());
            assert!((expected..expected + expected / 100 + 1).contains(&found), "{found}");
        }
        assert_eq!(one.quantile(1000), Duration::from_millis(1));
        assert_eq!(one.longest(), Duration::from_millis(1));
        assert!((495..=505).contains(&one.count_up_to(Duration::from_micros(500))));
    }
}
