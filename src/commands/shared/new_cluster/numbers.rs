//! Where the numbers of a cluster continue that replaces a lost one: its index, event number and revision.
//!
//! ```text
//! the backup         1 … 41
//! a restore at 12:00          32356800000000 …
//! another at 12:05                               32357100000000 …
//! ```
//!
//! Two restores of one backup know nothing of each other, and share only the time. So each continues at the
//! microseconds since 2026. No cluster sustains a million writes a second, so that is above every number that an
//! earlier one has used, whichever state either has restored.
//!
//! The clock may be behind the numbers that are known, or absurdly far ahead. The numbers then rise by a billion, and
//! by a part that follows the clock, so that two restores still differ.
//!
//! Limits: with a wrong clock, now or at an earlier restore, a restore may continue below an earlier one that its backup does not know.

use std::num::NonZeroU64;

use etcd_log::{Command, Index, LogTime, SkipLengths};
use etcd_projections::State;

/// The beginning of 2026, in microseconds since 1970. It keeps the numbers short.
const EPOCH_MICROS: u64 = 1_767_225_600_000_000;

/// The clock is not believed beyond this, in 2168. That leaves half of the numbers to later restores.
const MAX_CLOCK: u64 = SkipLengths::MAX / 2;

/// The period of the part that follows a wrong clock: about 13 days, in microseconds.
const MAX_PERIOD: u64 = 1 << 40;

/// That part takes at most one of so many of the remaining numbers. So even the worst clock leaves room for
/// 10,000 restores below 2^53.
const MIN_RESTORES_LEFT: u64 = 1024;

/// Returns the lengths of the skip after a state, at a time. `reached` is the last index that the lost cluster is known
/// to have used. If it has skipped numbers since that state, its other numbers are near that one.
pub(crate) fn skip_after(state: &State, reached: Index, now: LogTime) -> SkipLengths {
    let length = |last: u64| {
        let next = continuation(last.max(reached.0), now);
        NonZeroU64::new((next - last).min(SkipLengths::MAX)).unwrap_or(NonZeroU64::MIN)
    };
    SkipLengths {
        indexes: length(state.position().index.0),
        events: length(state.position().event.0),
        revisions: length(state.tree().revision().0),
    }
}

/// Returns the number at which a counter continues at a time, if it is known to have reached `used`.
fn continuation(used: u64, now: LogTime) -> u64 {
    let micros = now.0 / 1000;
    let clock = micros.saturating_sub(EPOCH_MICROS);
    if used < clock && clock <= MAX_CLOCK {
        return clock;
    }

    let left = SkipLengths::MAX.saturating_sub(used);
    let period = (left / MIN_RESTORES_LEFT).clamp(1, MAX_PERIOD);
    used.saturating_add(Command::SKIPPED + micros % period)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(year: u32) -> LogTime {
        format!("{year}-06-01T00:00:00Z").parse().unwrap()
    }

    #[test]
    fn later_restore_is_above_what_an_earlier_one_can_have_used() {
        for year in [1971, 2025, 2027, 2100, 2200] {
            for used in [41, 5_000_000_000, MAX_CLOCK] {
                let first = continuation(used, at(year));
                let second = continuation(used, at(year).plus_seconds(60));
                assert!(first >= used + Command::SKIPPED, "{used} in {year}");
                assert_eq!(second - first, 60_000_000, "{used} in {year}");
            }
        }
    }

    #[test]
    fn right_clock_orders_the_restores_of_any_states() {
        let first = continuation(41, at(2027));
        let of_first = continuation(first + 500, at(2027).plus_seconds(1));
        let of_earlier_state = continuation(7, at(2027).plus_seconds(2));
        assert_eq!([of_first, of_earlier_state], [first + 1_000_000, first + 2_000_000]);
    }

    #[test]
    fn numbers_stay_exact_in_json_with_any_clock() {
        let last_believed = LogTime((EPOCH_MICROS + MAX_CLOCK) * 1000);
        let end_of_period = LogTime((MAX_PERIOD - 1) * 1000);
        for now in [LogTime(0), end_of_period, at(2027), last_believed, at(2200), LogTime::MAX] {
            let mut used = continuation(41, last_believed);
            for _ in 0..10_000 {
                let next = continuation(used, now);
                assert!(used + Command::SKIPPED <= next && next < 1 << 53, "{next} at {now}");
                used = next;
            }
        }
    }
}
