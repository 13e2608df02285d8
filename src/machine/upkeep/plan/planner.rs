//! What is deleted or written next.
//!
//! What costs least goes first: useless checkpoints, spare ones, history beyond the retention, and then history
//! beyond the limit of the directory. If writes would still be refused, stored events go, since the log can
//! restore them.

use etcd_base::health::DiskForData;
use etcd_base::retention_types::{HistoryStatus, Point, Settings};
use etcd_log::{RaftIndex, Retain};

use super::inventory::{Carryover, Deleted, Inventory, LogPart};
use super::space::Space;
use super::spacing::{Spacing, base_for, margin};

/// What a machine does next with its own files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrimPlan {
    /// The next change of its files. Afterwards it needs a new plan.
    pub step: Option<TrimStep>,
    /// The bounds that have led to it.
    pub space: Space,
    /// The most log that the disk allows between two checkpoints, in bytes.
    pub(crate) max_distance: u64,
    /// Whether there is space to restore events that no request waits for.
    pub(crate) restores_events: bool,
    /// By how many bytes the directory can grow before something has to go.
    pub(crate) headroom: u64,
    /// The status for operators.
    pub status: HistoryStatus,
    /// What the data alone needs, and what the volume has for it.
    pub(crate) disk_for_data: DiskForData,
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
    /// It is damaged, and an operator has given it up.
    Damage,
}

/// Decides what a machine does next with its own files.
pub(crate) fn plan_trim(settings: &Settings, has: &Inventory) -> TrimPlan {
    let planner = Planner::new(settings, has);
    let space = planner.space;
    let step = planner.step();
    let carryover = planner.carryover(step.as_ref());

    // Closer checkpoints would be most of what the machine writes.
    let min_distance = (space.checkpoint / 4).max(2 * settings.segment_bytes);
    // History goes up to a checkpoint, so at least two must lie within what fits.
    let max_distance = (space.capacity() / 2).max(min_distance);
    let shed_bytes = carryover.events_bytes.saturating_sub(has.events_bytes);
    TrimPlan {
        step,
        space,
        max_distance,
        restores_events: space.fits && space.need + shed_bytes <= space.ceiling,
        headroom: planner.allowed().min(space.ceiling).saturating_sub(space.need),
        status: planner.status(),
        disk_for_data: DiskForData {
            needed: space.need_of_data(),
            fixed: space.fixed,
            available: space.ceiling,
            retains_history: settings.retain.is_some() && !has.sealed.is_empty(),
        },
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

impl<'p> Planner<'p> {
    pub(super) fn new(settings: &'p Settings, has: &'p Inventory) -> Self {
        let space = Space::of(settings, has);
        Self { settings, has, space, spacing: Spacing::of(settings, has, &space) }
    }

    /// Returns the size that the directory may have.
    pub(super) fn allowed(&self) -> u64 {
        if self.settings.retain.is_some() { self.space.ceiling } else { self.space.limit }
    }

    fn step(&self) -> Option<TrimStep> {
        self.drop_damage()
            .or_else(|| self.remove_checkpoints())
            .or_else(|| self.cut_log())
            .or_else(|| self.shorten().filter(|step| !self.is_held(step)))
            .or_else(|| self.write_checkpoint())
            .or_else(|| self.shed_events())
    }

    /// Deletes exactly what the operator was shown. It comes first, since its base may be a spare checkpoint.
    fn drop_damage(&self) -> Option<TrimStep> {
        let has = self.has;
        let before = has.abandoned_before?;
        let damaged = has.damaged.as_ref()?;
        let base = *has.points.iter().find(|point| point.entry == before)?;
        let is_deletable = self.files_before(&base).iter().any(|file| file.entries == *damaged);
        if !is_deletable || has.missing.is_some() {
            return None;
        }
        Some(TrimStep::Shorten { before, base, cause: Cause::Damage, is_urgent: true })
    }

    fn remove_checkpoints(&self) -> Option<TrimStep> {
        let has = self.has;
        let mut entries = [&has.useless[..], &has.unerasable.checkpoints].concat();
        if entries.is_empty() {
            entries = self.surplus_checkpoints();
        }
        if entries.is_empty() { None } else { Some(TrimStep::RemoveCheckpoints(entries)) }
    }

    fn surplus_checkpoints(&self) -> Vec<RaftIndex> {
        let Self { has, space, .. } = self;
        let pinned = has.points.partition_point(|point| Some(point.entry) <= self.pinned());
        // The first of these always stays.
        let candidates = &has.points[pinned.saturating_sub(1)..];
        let excess = space.need.saturating_sub(space.limit.min(space.ceiling));
        self.spacing.surplus(candidates, excess).iter().map(|point| point.entry).collect()
    }

    /// See [`Carryover::pinned`].
    fn pinned(&self) -> Option<RaftIndex> {
        let has = self.has;
        match &has.missing {
            Some(missing) => Some(missing.end),
            None if has.is_mixed => Some(has.carryover.pinned.unwrap_or(has.newest().entry)),
            None => None,
        }
    }

    /// Returns the size of the spare checkpoints that are pinned. They go afterwards, so no history goes for them.
    fn pinned_spare_bytes(&self) -> u64 {
        let landmarks = self.spacing.landmarks(&self.has.points);
        let pinned = self.has.points.iter().filter(|point| Some(point.entry) <= self.pinned());
        pinned.filter(|point| !landmarks.contains(point)).map(|point| point.bytes).sum()
    }

    fn cut_log(&self) -> Option<TrimStep> {
        let first = self.has.sealed.first()?.entries.start;
        let upto = self.has.unerasable.log_upto?;
        (first <= upto).then_some(TrimStep::CutLog(upto))
    }

    /// Returns how the history would be shortened, if no backup needed it.
    pub(super) fn shorten(&self) -> Option<TrimStep> {
        let has = self.has;
        let is_urgent = self.space.shortage() > 0;
        let (before, cause) = match self.beyond_retention(is_urgent) {
            Some(before) => (before, Cause::Retention),
            None => (self.beyond_limit(is_urgent)?, Cause::Disk),
        };

        // Raft purges nothing while history is missing.
        if has.missing.as_ref().is_some_and(|missing| before > missing.end) {
            return None;
        }
        let base = *has.points.iter().find(|point| point.entry >= before)?;
        Some(TrimStep::Shorten { before, base, cause, is_urgent })
    }

    /// Returns whether a step would delete what the backup lacks, although writes can continue.
    pub(super) fn is_held(&self, step: &TrimStep) -> bool {
        let TrimStep::Shorten { base, is_urgent: false, .. } = step else { return false };
        self.has.backed_up.is_some_and(|last| last < base.index)
    }

    /// Returns the end of the oldest files, if the retention does not need them.
    fn beyond_retention(&self, is_urgent: bool) -> Option<RaftIndex> {
        let Self { settings, has, .. } = self;
        let excess = self.excess_over_retention()?;
        // A second point lets the machine start if the newest checkpoint is damaged.
        let min_points = if is_urgent { 1 } else { 2 };
        let wanted = base_for(settings, &has.points, has, min_points, |point| point.age(has.now));

        // One step at a time: the files that no base leads to, or else those up to the next point.
        let mut points = has.points.iter().take(wanted + 1);
        let last = match self.before_base(excess) {
            Some(file) => file,
            None => points.find_map(|point| self.files_before(point).last())?,
        };

        // A logged time that has jumped ahead deletes nothing that this machine has written.
        if let Retain::Age(age) = settings.policy()
            && last.age <= age
        {
            return None;
        }
        Some(last.entries.end)
    }

    /// Returns by how many bytes the sealed files exceed the retention, if they do. For an age, any number may go.
    fn excess_over_retention(&self) -> Option<u64> {
        let Self { settings, has, .. } = self;
        match settings.policy() {
            Retain::Bytes(max) => {
                let allowed = max - margin(settings, has).unwrap_or(0);
                let sealed = has.sealed_bytes();
                (sealed > allowed).then(|| sealed - allowed)
            }
            Retain::Age(age) => (has.base().age(has.now) > age).then_some(u64::MAX),
            Retain::Forever => None,
        }
    }

    /// Returns where the history has to begin at least, if the directory is too large.
    fn beyond_limit(&self, is_urgent: bool) -> Option<RaftIndex> {
        let has = self.has;
        let mut excess = self.excess_over_limit()?;
        if !is_urgent {
            excess = excess.saturating_sub(self.pinned_spare_bytes());
        }
        if excess == 0 {
            return None;
        }
        if let Some(last) = self.before_base(excess) {
            return Some(last.entries.end);
        }

        let frees_space =
            |pair: &&[Point]| pair[0].bytes > 0 || !self.files_before(&pair[1]).is_empty();
        let next = has.points.windows(2).find(frees_space)?[1];
        // Where landmarks are missing, the directory rather grows for a while than loses nearly all.
        let least_log = match self.space.inheritance {
            Some(inheritance) => inheritance.log,
            None => has.base().log_after / 4,
        };
        let leaves_enough = next != has.newest() && next.log_after >= least_log;
        (leaves_enough || is_urgent).then_some(next.entry)
    }

    /// Returns by how much the directory exceeds a limit that applies. Shed events make no room for more log.
    fn excess_over_limit(&self) -> Option<u64> {
        let need = self.space.need + self.has.shed_bytes();
        if self.settings.retain.is_some() || need <= self.space.limit {
            return None;
        }
        Some(need - self.space.limit)
    }

    /// Returns the last of the files before the base that go to free so many bytes. The others become readable
    /// if another machine has a checkpoint for them.
    fn before_base(&self, excess: u64) -> Option<&LogPart> {
        let files = self.files_before(&self.has.base());
        let mut freed = 0;
        for file in files {
            freed += file.bytes;
            if freed >= excess {
                return Some(file);
            }
        }
        files.last()
    }

    /// Returns the sealed files that can go if a point is the base. The newest one never can.
    fn files_before(&self, point: &Point) -> &[LogPart] {
        let files = &self.has.sealed[..self.has.sealed.len().saturating_sub(1)];
        &files[..files.partition_point(|file| file.entries.end <= point.entry)]
    }

    fn write_checkpoint(&self) -> Option<TrimStep> {
        let fits = self.lack_for_checkpoint() == 0;
        (self.needs_checkpoint() && fits).then_some(TrimStep::WriteCheckpoint)
    }

    /// Checkpoints follow from writes. While those are refused, only a further one lets more history go.
    fn needs_checkpoint(&self) -> bool {
        let Self { has, settings, space, .. } = self;
        let newest = has.newest();
        let exceeds_size =
            matches!(settings.policy(), Retain::Bytes(max) if newest.log_after > max);
        let may_delete = exceeds_size || self.excess_over_limit().is_some();
        // It lets the log before it go, and after a deletion it replaces a larger checkpoint.
        let would_free = newest.log_after + newest.bytes.saturating_sub(space.checkpoint);
        let makes_room = has.is_disk_full && may_delete && would_free > 2 * settings.segment_bytes;
        (makes_room || has.points.is_empty()) && has.missing.is_none()
    }

    /// Returns how many more bytes must be free for a checkpoint. It may take the space of the ballast.
    fn lack_for_checkpoint(&self) -> u64 {
        let Some(volume) = self.has.volume else { return 0 };
        (self.space.checkpoint + 1).saturating_sub(volume.free.saturating_sub(volume.reserve))
    }

    /// Events stay if writes would be refused without them, too: then at least the past can be read.
    fn shed_events(&self) -> Option<TrimStep> {
        let Self { has, space, settings, .. } = self;
        let events = has.events_bytes + has.expiring_bytes;
        // Expiring files usually go by themselves, in the space of the next checkpoint.
        let lingering = if has.is_disk_full {
            has.expiring_bytes
        } else {
            has.expiring_bytes.saturating_sub(space.checkpoint)
        };
        let shortage = (space.need + lingering).saturating_sub(space.ceiling);
        let lets_writes_continue = shortage > 0 && shortage < events;
        let lets_checkpoint_fit = self.needs_checkpoint() && self.lack_for_checkpoint() < events;
        let is_worthwhile = events > 2 * settings.segment_bytes;
        (is_worthwhile && (lets_writes_continue || lets_checkpoint_fit))
            .then_some(TrimStep::ShedEvents)
    }

    fn carryover(&self, step: Option<&TrimStep>) -> Carryover {
        let Self { settings, has, space, .. } = self;
        let mut next = Carryover {
            inheritance: space.inheritance.or(has.carryover.inheritance),
            deleted: self.deleted(step),
            pinned: self.pinned(),
            has_margin: margin(settings, has).is_some(),
            ..has.carryover
        };

        if has.volume.is_some() {
            next.granted = space.granted;
        }

        match step {
            Some(TrimStep::Shorten { base, .. }) => {
                next.events_bytes = next.events_bytes.min(base.log_after);
                if *base != has.base() {
                    next.inheritance = None;
                }
            }
            Some(TrimStep::ShedEvents) => {
                next.events_bytes = next.events_bytes.max(has.events_bytes);
            }
            Some(_) | None => {}
        }
        next
    }

    /// Returns what is not fetched again after a step. Otherwise it would be fetched and deleted in turn.
    fn deleted(&self, step: Option<&TrimStep>) -> Option<Deleted> {
        let has = self.has;
        match step {
            Some(TrimStep::Shorten { before, base, .. }) => {
                let before = if *base == has.base() { *before } else { base.entry };
                let before = before.max(has.carryover.deleted_before());
                Some(Deleted { before, allowed: self.allowed() })
            }
            // The base is damaged, and only an older one may be available.
            Some(TrimStep::RemoveCheckpoints(entries))
                if entries.iter().any(|entry| (has.first..has.base().entry).contains(entry)) =>
            {
                None
            }
            // Once the directory may be clearly larger, some of it fits again.
            Some(_) | None => has
                .carryover
                .deleted
                .filter(|then| self.allowed() <= then.allowed + then.allowed / 8),
        }
    }
}
