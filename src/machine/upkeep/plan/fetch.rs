//! What a machine fetches from the others: all that they can read, as far as its retention and disk allow.
//!
//! | first to last | because |
//! |---|---|
//! | missing entries | until they are here, nothing is sealed |
//! | the entries of a damaged file | no replay or erasure gets past it |
//! | older history | another machine may be the only one with it |
//! | a checkpoint within a long part of the log | that part could only be deleted at once |

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use etcd_base::retention_types::{Offer, Point, Settings};
use etcd_log::{Index, NodeId, RaftIndex, Retain};
use itertools::Itertools as _;

use super::inventory::Inventory;
use super::planner::Planner;
use super::spacing::base_for;

/// A second point lets the machine start if the newest checkpoint is damaged.
const MIN_POINTS: usize = 2;

/// The offers of the other machines.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offers {
    /// Those that have arrived.
    pub known: BTreeMap<NodeId, Offer>,
    /// Whether a voter has not responded, or cannot send yet.
    pub(crate) is_partial: bool,
    /// Whether a voter may still make an offer, and the wait for it is not over. Afterwards, a shorter history will do.
    pub(crate) may_grow: bool,
    /// Whether writes have been refused for so long that the log has to be sealed again.
    pub(crate) is_out_of_space: bool,
}

impl Offers {
    /// Returns those that have arrived, beginning with the one that can be read furthest back.
    fn longest_first(&self) -> Vec<(NodeId, &Offer)> {
        let mut sources: Vec<_> = self.known.iter().map(|(node, offer)| (*node, offer)).collect();
        sources.sort_by_key(|(_, offer)| {
            let base = offer.points.first().map_or(RaftIndex(u64::MAX), |point| point.entry);
            (base, offer.entries.start)
        });
        sources
    }
}

/// What is fetched next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fetch {
    /// Checkpoints, and then the missing entries. If those do not continue the sealed files, these are deleted.
    Missing {
        /// The machine that has them.
        source: NodeId,
        /// The first entry, and the last command before it.
        start: (RaftIndex, Index),
        /// The checkpoints.
        checkpoints: Vec<Point>,
    },
    /// Nothing, for this reason: the history begins after the missing entries.
    GiveUp(&'static str),
    /// The entries of a damaged file.
    Repair(NodeId, Range<RaftIndex>),
    /// The entries directly before the log.
    Earlier(NodeId),
    /// A checkpoint.
    Checkpoint(NodeId, Point),
}

impl Fetch {
    /// Returns the machine that is asked.
    pub(crate) fn source(&self) -> Option<NodeId> {
        match *self {
            Self::Missing { source, .. }
            | Self::Repair(source, _)
            | Self::Earlier(source)
            | Self::Checkpoint(source, _) => Some(source),
            Self::GiveUp(_) => None,
        }
    }
}

/// Decides what a machine fetches next.
pub(crate) fn plan_fetch(settings: &Settings, has: &Inventory, offers: &Offers) -> Option<Fetch> {
    Planner::new(settings, has).fetch(offers)
}

impl Planner<'_> {
    fn fetch(&self, offers: &Offers) -> Option<Fetch> {
        if self.has.is_disk_full {
            return self.give_up_for_space(offers);
        }
        if let Some(missing) = &self.has.missing {
            return self.fetch_missing(missing, offers);
        }

        let sources = offers.longest_first();
        for kind in [Self::fetch_damaged, Self::fetch_older, Self::fetch_landmark] {
            for &(source, offer) in &sources {
                if let Some(fetch) = kind(self, source, offer) {
                    return Some(fetch);
                }
            }
        }
        None
    }

    /// Gives up missing entries, so that the log is sealed again and can be trimmed.
    fn give_up_for_space(&self, offers: &Offers) -> Option<Fetch> {
        if self.has.missing.is_none() || !offers.is_out_of_space {
            return None;
        }
        // Sealed files do not go because another program has filled the volume.
        if !self.has.sealed.is_empty() && self.space.need <= self.space.limit {
            return None;
        }
        Some(Fetch::GiveUp("not enough disk space"))
    }

    fn fetch_missing(&self, missing: &Range<RaftIndex>, offers: &Offers) -> Option<Fetch> {
        let sources = offers.longest_first();
        let with_all = sources.iter().find(|(_, offer)| offer.entries.start <= missing.start);
        let with_some = sources.iter().find(|(_, offer)| offer.entries.start < missing.end);
        // Older history can be added later, but sealed files before a gap would be lost.
        let has_own_files = !self.has.sealed.is_empty();
        if has_own_files && with_all.is_none() && offers.may_grow {
            return None;
        }
        let Some(&(source, offer)) = with_all.or(with_some) else {
            return if offers.is_partial {
                None
            } else {
                Some(Fetch::GiveUp("no machine keeps it"))
            };
        };

        let offered: Vec<_> = offer.points.iter().map(|point| point.without_overhang()).collect();
        let mut checkpoints = self.wanted(&offered);
        let can_continue_own_files = has_own_files && with_all.is_some();
        let (first, before) = match checkpoints.first() {
            Some(base)
                if !can_continue_own_files || !self.needs_own_files(base, &offered, missing) =>
            {
                (base.entry, base.index)
            }
            Some(_) | None => (offer.entries.start, offer.before),
        };
        if first >= missing.end {
            return Some(Fetch::GiveUp("it is beyond the retention, or too large for the disk"));
        }

        // A checkpoint may be redacted, so it must not precede the original entries of this machine.
        checkpoints.retain(|point| missing.contains(&point.entry) && self.is_new(point));
        // The newest checkpoint of the source is skipped if it is close to the leader's. It could not be deleted while
        // the log is mixed, so history might go instead.
        if let Some(newest) = offered.last()
            && newest.entry > first
            && newest.log_after < self.spacing.step / 4
        {
            checkpoints.retain(|point| point != newest);
        }
        Some(Fetch::Missing { source, start: (first, before), checkpoints })
    }

    /// Returns whether the sealed files of this machine must stay, if this is the offered point that it wants as base.
    fn needs_own_files(&self, base: &Point, offered: &[Point], missing: &Range<RaftIndex>) -> bool {
        let contain_the_base = base.entry <= missing.start;
        let go_by_their_own_age = matches!(self.settings.policy(), Retain::Age(_));
        let may_be_within_retention = offered.first() == Some(base);
        let wait_for_the_backup = self.has.backed_up.is_some_and(|last| last < base.index);
        contain_the_base || go_by_their_own_age || may_be_within_retention || wait_for_the_backup
    }

    /// Returns whether this machine neither has a point, nor has deleted it on purpose.
    fn is_new(&self, point: &Point) -> bool {
        point.entry >= self.has.carryover.deleted_before()
            && self.has.points.iter().all(|own| own.entry != point.entry)
    }

    /// Returns the base and the landmarks that this machine would keep of a history.
    fn wanted(&self, points: &[Point]) -> Vec<Point> {
        let Self { settings, has, .. } = self;
        let base = base_for(settings, points, has, MIN_POINTS, |point| self.age_of(point));
        let retained = &points[base..];
        let length = retained.first().map_or(0, |base| base.log_after);
        let mut landmarks = self.spacing.at_least(length).landmarks(retained);

        // What is promised is not deleted for the sake of space.
        if settings.retain.is_some() && !has.sealed.is_empty() {
            return landmarks;
        }
        while landmarks.len() > 1 && self.need_with(&landmarks) > self.allowed() {
            landmarks.remove(0);
        }
        landmarks
    }

    /// Estimates the size of a directory with these checkpoints, and the log after the first one.
    fn need_with(&self, landmarks: &[Point]) -> u64 {
        let space = &self.space;
        let mut need =
            space.fixed + space.checkpoint + space.with_events(landmarks[0].sealed_after);
        for landmark in landmarks {
            need = need.saturating_add(landmark.bytes);
        }
        need
    }

    /// Returns the age of an offered point. After the logged time has jumped ahead, the points before the jump seem
    /// older than they are. Their times are still right, so the clock tells their age.
    fn age_of(&self, point: &Point) -> Duration {
        let has = self.has;
        let is_before_jump = point.time <= has.clock;
        point.age(if is_before_jump { has.clock.min(has.now) } else { has.now })
    }

    fn fetch_damaged(&self, source: NodeId, offer: &Offer) -> Option<Fetch> {
        let damaged = self.has.damaged.clone()?;
        (offer.entries.start <= damaged.start).then_some(Fetch::Repair(source, damaged))
    }

    /// Extends the history to the next older landmark: first the log, and then its checkpoint.
    fn fetch_older(&self, source: NodeId, offer: &Offer) -> Option<Fetch> {
        let has = self.has;
        let mut points = offer.points.clone();
        points.retain(|point| self.extends_history(point));
        points.extend(&has.points);
        let next = self.wanted(&points).into_iter().rfind(|point| self.extends_history(point))?;

        let further_log = next.sealed_after.saturating_sub(has.sealed_bytes());
        let further_bytes = self.space.with_events(further_log).saturating_add(next.bytes);
        if !self.fits(further_bytes, self.allowed()) {
            return None;
        }
        if next.entry < has.first {
            Some(Fetch::Earlier(source))
        } else {
            Some(Fetch::Checkpoint(source, next))
        }
    }

    /// Returns whether a point precedes the base, and would not be deleted again at once.
    fn extends_history(&self, point: &Point) -> bool {
        let base = self.has.base();
        let is_older = point.entry < base.entry && point.index < base.index;
        let exceeds_size =
            matches!(self.settings.policy(), Retain::Bytes(max) if point.sealed_after > max);
        is_older && !exceeds_size && self.is_new(point)
    }

    /// Divides a long part of the log. Earlier versions have fetched history without checkpoints.
    fn fetch_landmark(&self, source: NodeId, offer: &Offer) -> Option<Fetch> {
        // Landmarks are no closer than checkpoints are written, and small beside the log between them.
        let min_step = self.has.distance.max(4 * self.space.checkpoint);
        let step = self.spacing.step.max(min_step);

        for (from, to) in self.has.points.iter().tuple_windows() {
            if from.distance(to) / 2 <= step {
                continue;
            }
            let divides = |point: &&Point| {
                self.sealed_between(from, point) > step / 2
                    && self.sealed_between(point, to) > step / 2
            };
            if let Some(point) = offer.points.iter().find(divides) {
                let fits = self.fits(point.bytes, self.space.ceiling);
                return fits.then_some(Fetch::Checkpoint(source, *point));
            }
        }
        None
    }

    /// Returns the size of the sealed files that begin between two points.
    fn sealed_between(&self, from: &Point, to: &Point) -> u64 {
        let between = from.entry..to.entry;
        let files = self.has.sealed.iter().filter(|file| between.contains(&file.entries.start));
        files.map(|file| file.bytes).sum()
    }

    fn fits(&self, bytes: u64, limit: u64) -> bool {
        self.space.need.saturating_add(bytes) <= limit.min(self.space.ceiling)
    }
}
