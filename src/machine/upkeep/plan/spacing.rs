//! Which checkpoints are kept between the base and the newest one.
//!
//! Landmarks bound how much history goes at once. Spare checkpoints shorten replays, and replace a damaged
//! newest one at a start. They are fewer with age, and kept only while they are small beside the log.

use std::time::Duration;

use etcd_base::retention_types::{Point, Settings};
use etcd_log::Retain;
use etcd_storage::checkpoint::MAX_REPLAY;

use super::inventory::Inventory;
use super::space::Space;

/// The number of newest checkpoints that are not thinned out.
const NEWEST: usize = 3;

/// The size that spare checkpoints may have beside any log, in bytes.
const MIN_SPARE_BYTES: u64 = 64 << 20;

/// The distances between checkpoints.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spacing {
    /// The largest size of the log between two landmarks, in bytes.
    pub(super) step: u64,
    /// The longest time between them.
    period: Duration,
    /// The size of all spare checkpoints, in bytes.
    spare_bytes: u64,
}

impl Spacing {
    pub(super) fn of(settings: &Settings, has: &Inventory, space: &Space) -> Self {
        let log = has.base().log_after;
        let (length, period) = match (settings.policy(), settings.retain) {
            (Retain::Bytes(max), None) => (space.capacity().min(max), Duration::MAX),
            (Retain::Bytes(max), Some(_)) => (max, Duration::MAX),
            (Retain::Age(age), _) => (log, age / 4),
            (Retain::Forever, _) => (log, Duration::MAX),
        };
        // Landmarks take about an eighth of the size of the log, but at most half of it goes at once.
        let step = (length / 16).max(8 * space.checkpoint).min(length / 2);
        Self { step, period, spare_bytes: (length / 8).max(MIN_SPARE_BYTES) }
    }

    /// Returns this spacing for a log of another length, in bytes.
    pub(super) fn at_least(self, length: u64) -> Self {
        Self { step: self.step.max(length / 16), ..self }
    }

    /// Returns the first point, the last one, and as few between them as the distances allow.
    pub(super) fn landmarks(&self, points: &[Point]) -> Vec<Point> {
        let mut landmarks: Vec<Point> = Vec::new();
        for (at, point) in points.iter().enumerate() {
            let is_bridged =
                landmarks.last().zip(points.get(at + 1)).is_some_and(|(last, next)| {
                    last.distance(next) <= self.step && last.age(next.time) <= self.period
                });
            if !is_bridged {
                landmarks.push(*point);
            }
        }
        landmarks
    }

    /// Returns the spare checkpoints that go: those that are not worth their space, and further ones
    /// until `excess` bytes are freed.
    pub(super) fn surplus(&self, points: &[Point], excess: u64) -> Vec<Point> {
        let landmarks = self.landmarks(points);
        let is_spare = |point: &Point| !landmarks.contains(point);
        let all: u64 = points.iter().filter(|it| is_spare(it)).map(|it| it.bytes).sum();
        let mut budget = self.spare_bytes.min(all.saturating_sub(excess));
        let end = points.last().map_or(0, |newest| newest.index.0);

        // From the newest to the oldest. `next` is the command of the last point that stays.
        let mut surplus = Vec::new();
        let mut next = end;
        for (rank, pair) in points.windows(2).rev().enumerate() {
            let &[before, point] = pair else { unreachable!("a window has two points") };
            // Without it, a replay would run from the point before it to the next. Older replays may be longer.
            let replay = next.saturating_sub(before.index.0);
            let max_replay = (end.saturating_sub(next) / 2).min(MAX_REPLAY);
            let is_useful = rank < NEWEST || replay > max_replay;
            if is_spare(&point) {
                if !is_useful || point.bytes > budget {
                    surplus.push(point);
                    continue;
                }
                budget -= point.bytes;
            }
            next = point.index.0;
        }
        surplus
    }
}

/// Returns what the sealed files leave free of an explicit size: up to an eighth, for writing a large checkpoint.
/// Otherwise the directory would hold a further one just when its history is longest.
///
/// A start deletes nothing for that: files that it finds in the margin stay until they exceed the size.
pub(super) fn margin(settings: &Settings, has: &Inventory) -> Option<u64> {
    let Some(Retain::Bytes(max)) = settings.retain else { return None };
    let margin = has.newest().bytes.saturating_sub(MIN_SPARE_BYTES).min(max / 8);
    let is_free = margin > 0 && has.sealed_bytes() <= max - margin;
    (is_free || has.carryover.has_margin).then_some(margin)
}

/// Returns the place of the oldest point that a retention needs. It leaves `min_points`, if there are so many.
pub(super) fn base_for(
    settings: &Settings,
    points: &[Point],
    has: &Inventory,
    min_points: usize,
    age_of: impl Fn(&Point) -> Duration,
) -> usize {
    let place = match settings.policy() {
        Retain::Forever => 0,
        Retain::Bytes(max) => {
            let allowed = max - margin(settings, has).unwrap_or(0);
            let fitting = points.partition_point(|point| point.sealed_after > allowed);
            // Where landmarks are missing, too much history is better than hardly any.
            let is_short = points.get(fitting).is_some_and(|it| it.sealed_after < max / 3);
            fitting.saturating_sub(is_short.into())
        }
        Retain::Age(age) => points.iter().rposition(|point| age_of(point) > age).unwrap_or(0),
    };
    place.min(points.len().saturating_sub(min_points))
}
