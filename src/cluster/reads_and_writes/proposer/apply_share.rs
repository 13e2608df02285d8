//! The share of the time in which this machine applies entries. Overlapping can save at most that.

use std::time::Duration;

use tokio::time::Instant;

/// The share is measured over at least this time, so that one small batch does not decide.
const PERIOD: Duration = Duration::from_millis(250);

/// From this share on, overlapping saves more than gathering does on a slow disk.
const HIGH: f64 = 0.2;

pub(super) struct ApplyShare {
    /// The start of the current period, and the time that applying had taken up to then.
    begun: (Instant, Duration),
    is_high: bool,
}

impl ApplyShare {
    /// Begins to measure, when applying has taken this time in all.
    pub(super) fn new(total: Duration) -> Self {
        Self { begun: (Instant::now(), total), is_high: false }
    }

    /// Notes the time that it has taken by now.
    pub(super) fn note(&mut self, total: Duration) {
        let (at, before) = self.begun;
        if at.elapsed() >= PERIOD {
            let share = total.saturating_sub(before).div_duration_f64(at.elapsed());
            *self = Self { is_high: share >= HIGH, ..Self::new(total) };
            if self.is_high {
                tracing::debug!("applying takes a high share of the time");
            }
        }
    }

    /// Returns whether it was high in the last period.
    pub(super) fn is_high(&self) -> bool {
        self.is_high
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn share_changes_only_after_a_whole_period() {
        timeout::begin();
        let mut share = ApplyShare::new(Duration::from_secs(1));
        for (total_millis, is_high) in [(1100, false), (1100, true), (1101, true), (1140, false)] {
            tokio::time::advance(PERIOD / 2).await;
            share.note(Duration::from_millis(total_millis));
            assert_eq!(share.is_high(), is_high, "after {total_millis} ms");
        }
    }
}
