//! The plan: what is deleted, written or fetched next.
//!
//! What costs least goes first: useless checkpoints, spare ones, history beyond the retention, and then history
//! beyond the limit of the directory. If writes would still be refused, stored events go, since the log can
//! restore them.

use etcd_log::{RaftIndex, Retain};

use super::fetch::{Fetch, Offers};
use super::inventory::{Carryover, Inventory, LogPart};
use super::space::Space;
use super::spacing::{Spacing, base_for, margin};
use crate::retention::{HistoryStatus, Point, Settings};

/// What a machine does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrimPlan {
    /// The next change of its files. Afterwards it needs a new plan.
    pub(crate) step: Option<TrimStep>,
    /// What it fetches from another machine.
    pub(crate) fetch: Option<Fetch>,
    /// The most log that the disk allows between two checkpoints, in bytes.
    pub(crate) max_distance: u64,
    /// Whether there is space to restore events that no request waits for.
    pub(crate) restores_events: bool,
    /// By how many bytes the directory can grow before something has to go.
    pub(crate) headroom: u64,
    /// The status for operators.
    pub(crate) status: HistoryStatus,
    /// What the next plan has to know.
    pub(crate) carryover: Carryover,
}

/// A change of the files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TrimStep {
    /// Delete the checkpoints that these entries follow.
    RemoveCheckpoints(Vec<RaftIndex>),
    /// Delete the log up to an entry, even within a file.
    CutLog(RaftIndex),
    /// Delete the checkpoints and the sealed files before an entry.
    Shorten {
        /// That entry.
        before: RaftIndex,
        /// The base of what remains, which must be intact.
        base: Point,
        /// Why.
        cause: Cause,
        /// Whether this cannot wait for a follower that lacks the entries.
        is_urgent: bool,
    },
    /// Write a checkpoint, without waiting for further writes.
    WriteCheckpoint,
    /// Delete the older half of the event store.
    ShedEvents,
}

/// Why history is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// It is beyond the retention.
    Retention,
    /// It makes room for newer history.
    Disk,
}

/// Decides what a machine does next. It fetches only if it knows the `offers` of the others.
pub(crate) fn plan(settings: &Settings, has: &Inventory, offers: Option<&Offers>) -> TrimPlan {
    let space = Space::of(settings, has);
    let planner = Planner { settings, has, space, spacing: Spacing::of(settings, has, &space) };
    let step = planner.step();
    let carryover = planner.carryover(step.as_ref());
    let restored = carryover.events_bytes.saturating_sub(has.events_bytes);
    let min_distance = (space.checkpoint / 4).max(2 * settings.segment_bytes);
    TrimPlan {
        step,
        fetch: offers.and_then(|offers| planner.fetch(offers)),
        max_distance: (space.capacity() / 2).max(min_distance),
        restores_events: space.need + restored <= space.ceiling,
        headroom: planner.allowed().min(space.ceiling).saturating_sub(space.need),
        status: planner.status(),
        carryover,
    }
}

/// The inputs of a plan, and what follows from them.
pub(super) struct Planner<'p> {
    pub(super) settings: &'p Settings,
    pub(super) has: &'p Inventory,
    pub(super) space: Space,
    pub(super) spacing: Spacing,
}

impl Planner<'_> {
    /// Returns the size that the directory may have.
    pub(super) fn allowed(&self) -> u64 {
        if self.settings.retain.is_some() { self.space.ceiling } else { self.space.limit }
    }

    fn step(&self) -> Option<TrimStep> {
        self.remove_checkpoints()
            .or_else(|| self.cut_log())
            .or_else(|| self.shorten().filter(|step| !self.is_held(step)))
            .or_else(|| self.write_checkpoint())
            .or_else(|| self.shed_events())
    }

    fn remove_checkpoints(&self) -> Option<TrimStep> {
        let Self { has, space, .. } = self;
        let mut entries = [&has.useless[..], &has.unerasable.checkpoints].concat();
        if entries.is_empty() {
            let pinned = has.points.partition_point(|point| Some(point.entry) <= self.pinned());
            let excess = space.need.saturating_sub(space.limit.min(space.ceiling));
            let surplus = self.spacing.surplus(&has.points[pinned.saturating_sub(1)..], excess);
            entries.extend(surplus.iter().map(|point| point.entry));
        }
        (!entries.is_empty()).then_some(TrimStep::RemoveCheckpoints(entries))
    }

    /// See [`Carryover::pinned`].
    fn pinned(&self) -> Option<RaftIndex> {
        let has = self.has;
        let while_mixed = has.is_mixed.then(|| has.carryover.pinned.unwrap_or(has.newest().entry));
        has.missing.as_ref().map(|missing| missing.end).or(while_mixed)
    }

    fn cut_log(&self) -> Option<TrimStep> {
        let first = self.has.sealed.first()?.entries.start;
        self.has.unerasable.log_upto.filter(|upto| first <= *upto).map(TrimStep::CutLog)
    }

    /// Returns how the history would be shortened, if no backup needed it.
    pub(super) fn shorten(&self) -> Option<TrimStep> {
        let has = self.has;
        let is_urgent = self.space.shortage() > 0;
        let by_retention = self.beyond_retention(is_urgent).map(|it| (it, Cause::Retention));
        let (before, cause) =
            by_retention.or_else(|| Some((self.beyond_limit(is_urgent)?, Cause::Disk)))?;
        let base = *has.points.iter().find(|point| point.entry >= before)?;
        // Raft purges nothing while history is missing.
        let is_purgeable = has.missing.as_ref().is_none_or(|missing| before <= missing.end);
        is_purgeable.then_some(TrimStep::Shorten { before, base, cause, is_urgent })
    }

    /// Returns whether a step would delete what the backup lacks, although writes can continue.
    pub(super) fn is_held(&self, step: &TrimStep) -> bool {
        matches!(step, TrimStep::Shorten { base, is_urgent: false, .. }
            if self.has.backed_up.is_some_and(|last| last < base.index))
    }

    /// Returns the end of the oldest files, if the retention does not need them.
    fn beyond_retention(&self, is_urgent: bool) -> Option<RaftIndex> {
        let (has, policy) = (self.has, self.settings.policy());
        // A second point lets the machine start if the newest checkpoint is damaged.
        let wanted = base_for(self.settings, &has.points, has, if is_urgent { 1 } else { 2 });
        let excess = match policy {
            Retain::Bytes(max) => has
                .sealed_bytes()
                .checked_sub(max - margin(self.settings, has).unwrap_or(0))
                .filter(|it| *it > 0),
            Retain::Age(age) => (has.base().age(has.now) > age).then_some(u64::MAX),
            Retain::Forever => None,
        }?;
        let mut points = has.points.iter().take(wanted + 1);
        let last = self
            .before_base(excess)
            .or_else(|| points.find_map(|it| self.files_before(it).last()))?;
        // A logged time that has jumped ahead deletes nothing that this machine has written.
        let is_old = !matches!(policy, Retain::Age(age) if last.age <= age);
        is_old.then_some(last.entries.end)
    }

    /// Returns where the history has to begin at least, if the directory is too large.
    fn beyond_limit(&self, is_urgent: bool) -> Option<RaftIndex> {
        let has = self.has;
        if let Some(last) = self.before_base(self.excess()?) {
            return Some(last.entries.end);
        }
        let frees_space =
            |pair: &&[Point]| pair[0].bytes > 0 || !self.files_before(&pair[1]).is_empty();
        let next = has.points.windows(2).find(frees_space)?[1];
        // Where landmarks are missing, the directory rather grows for a while than loses nearly all.
        let leaves_enough = next != has.newest() && next.log_after >= has.base().log_after / 4;
        (leaves_enough || is_urgent).then_some(next.entry)
    }

    /// Returns by how much the directory exceeds a limit that applies. Shed events make no room for more log.
    fn excess(&self) -> Option<u64> {
        let shed = self.has.carryover.events_bytes.saturating_sub(self.has.events_bytes);
        let excess = (self.space.need + shed).saturating_sub(self.space.limit);
        (self.settings.retain.is_none() && excess > 0).then_some(excess)
    }

    /// Returns the last of the files before the base that go to free so many bytes. The others become readable
    /// if another machine has a checkpoint for them.
    fn before_base(&self, mut excess: u64) -> Option<&LogPart> {
        let is_in_excess = |file: &&LogPart| {
            let left = excess.saturating_sub(file.bytes);
            std::mem::replace(&mut excess, left) > 0
        };
        self.files_before(&self.has.base()).iter().take_while(is_in_excess).last()
    }

    /// Returns the sealed files that can go if a point is the base. The newest one never can.
    fn files_before(&self, point: &Point) -> &[LogPart] {
        let files = &self.has.sealed[..self.has.sealed.len().saturating_sub(1)];
        &files[..files.partition_point(|file| file.entries.end <= point.entry)]
    }

    /// Checkpoints follow from writes. While those are refused, only a further one lets more history go.
    fn write_checkpoint(&self) -> Option<TrimStep> {
        let Self { has, settings, space, .. } = self;
        let newest = has.newest();
        let is_exceeded = matches!(settings.policy(), Retain::Bytes(max) if newest.log_after > max);
        let frees_space = has.is_low
            && (is_exceeded || self.excess().is_some())
            && newest.log_after > 2 * settings.segment_bytes;
        let fits =
            has.volume.is_none_or(|it| it.free.saturating_sub(it.reserve) > space.checkpoint);
        let is_needed = frees_space || has.points.is_empty();
        (is_needed && fits && has.missing.is_none()).then_some(TrimStep::WriteCheckpoint)
    }

    /// Events stay if writes would be refused without them, too: then at least the past can be read.
    fn shed_events(&self) -> Option<TrimStep> {
        let Self { has, space, settings, .. } = self;
        let events = has.events_bytes + has.expiring_bytes;
        // Expiring files usually go by themselves, in the space of the next checkpoint.
        let lingering = if has.is_low {
            has.expiring_bytes
        } else {
            has.expiring_bytes.saturating_sub(space.checkpoint)
        };
        let shortage = (space.need + lingering).saturating_sub(space.ceiling);
        ((1..events).contains(&shortage) && events > 2 * settings.segment_bytes)
            .then_some(TrimStep::ShedEvents)
    }

    fn carryover(&self, step: Option<&TrimStep>) -> Carryover {
        let Self { has, space, .. } = self;
        let has_margin = margin(self.settings, has).is_some();
        let mut carryover = Carryover { pinned: self.pinned(), has_margin, ..has.carryover };
        carryover.granted = has.volume.map(|_| space.granted).or(carryover.granted);
        match step {
            Some(TrimStep::Shorten { before, base, .. }) => {
                let deleted = if *base == has.base() { *before } else { base.entry };
                carryover.deleted_before = carryover.deleted_before.max(deleted);
                carryover.events_bytes = carryover.events_bytes.min(base.log_after);
            }
            // The base is damaged, and only an older one may be available.
            Some(TrimStep::RemoveCheckpoints(entries))
                if entries.iter().any(|it| (has.first..has.base().entry).contains(it)) =>
            {
                carryover.deleted_before = RaftIndex(0);
            }
            Some(TrimStep::ShedEvents) => {
                carryover.events_bytes = carryover.events_bytes.max(has.events_bytes);
            }
            _ => {}
        }
        carryover
    }
}
