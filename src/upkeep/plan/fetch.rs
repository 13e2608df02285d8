//! What a machine fetches from the others: all that they can read, as far as its retention and disk allow.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use etcd_log::{Index, NodeId, RaftIndex, Retain};

use super::inventory::Inventory;
use super::planner::Planner;
use super::spacing::base_for;
use crate::retention::{Offer, Point, Settings};

/// The offers of the other machines.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offers {
    /// Those that have arrived.
    pub(crate) known: BTreeMap<NodeId, Offer>,
    /// Whether a voter has not responded, or cannot send yet.
    pub(crate) is_partial: bool,
    /// Whether that has lasted so long that a shorter history will do.
    pub(crate) is_overdue: bool,
    /// Whether writes have been refused for so long that the log has to be sealed again.
    pub(crate) is_out_of_space: bool,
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
        let has = self.has;
        if has.is_disk_full {
            // Sealed files do not go because another program has filled the volume.
            let is_justified = has.sealed.is_empty() || self.space.need > self.space.limit;
            let gives_up = offers.is_out_of_space && has.missing.is_some() && is_justified;
            return gives_up.then_some(Fetch::GiveUp("not enough disk space"));
        }
        let mut sources: Vec<_> = offers.known.iter().map(|(node, offer)| (*node, offer)).collect();
        sources.sort_by_key(|(_, it)| {
            (it.points.is_empty(), it.points.first().map(|it| it.entry), it.entries.start)
        });
        if let Some(missing) = &has.missing {
            return self.fetch_missing(missing, &sources, offers);
        }
        let repair = has.damaged.as_ref().and_then(|damaged| {
            let (node, _) = sources.iter().find(|(_, it)| it.entries.start <= damaged.start)?;
            Some(Fetch::Repair(*node, damaged.clone()))
        });
        repair
            .or_else(|| sources.iter().find_map(|(node, offer)| self.fetch_older(*node, offer)))
            .or_else(|| sources.iter().find_map(|(node, offer)| self.fetch_landmark(*node, offer)))
    }

    fn fetch_missing(
        &self,
        missing: &Range<RaftIndex>,
        sources: &[(NodeId, &Offer)],
        offers: &Offers,
    ) -> Option<Fetch> {
        let has = self.has;
        let reaching = |entry| sources.iter().find(|(_, it)| it.entries.start < entry);
        let Some(&(source, offer)) =
            reaching(missing.start.next()).or_else(|| reaching(missing.end))
        else {
            return (!offers.is_partial).then_some(Fetch::GiveUp("no machine keeps it"));
        };
        let is_whole = offer.entries.start <= missing.start;
        // Older history can be added later, but sealed files before a gap would be lost.
        if !is_whole && !has.sealed.is_empty() && offers.is_partial && !offers.is_overdue {
            return None;
        }
        let points: Vec<_> = offer.points.iter().map(|point| point.without_overhang()).collect();
        let wanted = self.wanted(&points);
        // Whether the sealed files of this machine must stay, if this point is the base that it wants.
        let needs_own_files = |base: &Point| {
            base.entry <= missing.start
                || matches!(self.settings.policy(), Retain::Age(_))
                || points.first() == Some(base)
                || has.backed_up.is_some_and(|last| last < base.index)
        };
        let start = match wanted.first() {
            Some(base) if !is_whole || has.sealed.is_empty() || !needs_own_files(base) => {
                (base.entry, base.index)
            }
            _ => (offer.entries.start, offer.before),
        };
        if start.0 >= missing.end {
            return Some(Fetch::GiveUp("it is beyond the retention, or too large for the disk"));
        }
        // The newest checkpoint of the source is skipped if it is close to the leader's. It could not be deleted while
        // the log is mixed, so history would go instead.
        let is_spare = |point: &Point| {
            points.last() == Some(point)
                && point.entry > start.0
                && point.log_after < self.spacing.step / 4
        };
        // A checkpoint may be redacted, so it must not precede the original entries of this machine.
        let is_new = |point: &Point| {
            missing.contains(&point.entry)
                && !is_spare(point)
                && point.entry >= has.carryover.deleted_before()
                && has.points.iter().all(|own| own.entry != point.entry)
        };
        Some(Fetch::Missing {
            source,
            start,
            checkpoints: wanted.into_iter().filter(is_new).collect(),
        })
    }

    /// Returns the base and the landmarks that this machine would keep of a history.
    fn wanted(&self, points: &[Point]) -> Vec<Point> {
        let Self { settings, has, space, .. } = self;
        let points = &points[base_for(settings, points, has, 2, |point| self.age_of(point))..];
        let length = points.first().map_or(0, |base| base.log_after);
        let mut landmarks = self.spacing.at_least(length).landmarks(points);
        let need = |landmarks: &[Point]| {
            let rest =
                space.fixed + space.checkpoint + space.with_events(landmarks[0].sealed_after);
            landmarks.iter().map(|point| point.bytes).fold(rest, u64::saturating_add)
        };
        // What is promised is not deleted for the sake of space.
        let is_promised = settings.retain.is_some() && !has.sealed.is_empty();
        while !is_promised && landmarks.len() > 1 && need(&landmarks) > self.allowed() {
            landmarks.remove(0);
        }
        landmarks
    }

    /// Returns the age of an offered point. After the logged time has jumped ahead, the points before the jump seem
    /// older than they are. Their times are still right, so the clock tells their age.
    fn age_of(&self, point: &Point) -> Duration {
        let has = self.has;
        let is_before_jump = point.time <= has.clock;
        point.age(if is_before_jump { has.clock.min(has.now) } else { has.now })
    }

    /// Extends the history to the next older landmark: first the log, and then its checkpoint.
    fn fetch_older(&self, source: NodeId, offer: &Offer) -> Option<Fetch> {
        let has = self.has;
        let base = has.base();
        let is_older = |point: &&Point| {
            (has.carryover.deleted_before()..base.entry).contains(&point.entry)
                && point.index < base.index
                && !matches!(self.settings.policy(), Retain::Bytes(max) if point.sealed_after > max)
        };
        let points: Vec<_> =
            offer.points.iter().filter(is_older).chain(&has.points).copied().collect();
        let next = *self.wanted(&points).iter().rfind(is_older)?;
        let log = self.space.with_events(next.sealed_after.saturating_sub(has.sealed_bytes()));
        let fetch = if next.entry < has.first {
            Fetch::Earlier(source)
        } else {
            Fetch::Checkpoint(source, next)
        };
        self.fits(log.saturating_add(next.bytes), self.allowed()).then_some(fetch)
    }

    /// Divides a long part of the log. Earlier versions have fetched history without checkpoints.
    fn fetch_landmark(&self, source: NodeId, offer: &Offer) -> Option<Fetch> {
        let has = self.has;
        let step = self.spacing.step.max(has.distance).max(4 * self.space.checkpoint);
        let length = |from: &Point, to: &Point| -> u64 {
            let within =
                has.sealed.iter().filter(|it| (from.entry..to.entry).contains(&it.entries.start));
            within.map(|file| file.bytes).sum()
        };
        let mut long = has.points.windows(2).filter(|pair| pair[0].distance(&pair[1]) / 2 > step);
        let point = long.find_map(|pair| {
            let divides = |it: &&Point| length(&pair[0], it).min(length(it, &pair[1])) > step / 2;
            offer.points.iter().find(divides)
        })?;
        self.fits(point.bytes, self.space.ceiling).then_some(Fetch::Checkpoint(source, *point))
    }

    fn fits(&self, bytes: u64, limit: u64) -> bool {
        self.space.need.saturating_add(bytes) <= limit.min(self.space.ceiling)
    }
}
