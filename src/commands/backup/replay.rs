//! Replaying a series: from the newest intact base before a point in time, one part at a time.

use std::cmp::Ordering;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::point_in_time::{Bound, Fixed, PointInTime};
use etcd_log::{Index, LogId, Membership, Payload};
use etcd_projections::State;
use etcd_storage::backup::{BackupError, Base, Parts, Run, StoredSeries};
use etcd_storage::checkpoint::{Checkpoint, CheckpointStore};

use super::found::{Found, is_damage};
use crate::log::{Read, ToolError, Walk, bound_of};

/// A replay in progress.
pub(crate) struct Replay {
    pub(crate) walk: Walk,
    /// The last entry that was applied.
    pub applied: Option<LogId>,
    /// What was applied of it, unless it is in the base.
    pub payload: Option<Payload>,
    membership: (Option<LogId>, Membership),
}

/// As much of a series as can be replayed.
pub(crate) struct IntactPart {
    pub state: State,
    /// The last command that was applied without a fault.
    pub last: Index,
    /// Why that is not the last one of the series.
    pub(crate) damage: Option<ToolError>,
}

impl Replay {
    /// Starts at a base, or else with the empty state.
    pub(crate) fn start(
        series: &StoredSeries,
        run: &Run,
        base: Option<&Base>,
    ) -> Result<Self, ToolError> {
        let Checkpoint { applied, membership, state } = match base {
            Some(base) => read_base(series, base)?,
            None => Checkpoint::empty(State::new(1)),
        };
        let reads = Parts::after_start(series, run, base).entries().map(|entry| {
            let entry = entry?;
            Ok(Read::Entry { id: Some(entry.id), payload: entry.payload.clone() })
        });
        let walk = Walk::new(state.with_log_end(run.last), Box::new(reads));
        Ok(Self { walk, applied, payload: None, membership })
    }

    /// Starts as late as possible before a point, or before the end. Returns `None` if the run has no such start.
    pub(crate) fn before(
        series: &StoredSeries,
        run: &Run,
        point: Option<Fixed>,
    ) -> Result<Option<Self>, ToolError> {
        let starts: Vec<_> = run.starts().collect();
        let candidates = starts.partition_point(|start| match start.zip(point) {
            Some((base, point)) => may_precede(series, base, point),
            None => true,
        });
        let mut damage = None;
        for (at, start) in starts[..candidates].iter().enumerate().rev() {
            let replay = match Self::start(series, run, *start) {
                Err(error) if is_damage(&error) => {
                    tracing::warn!("skipping a checkpoint: {}", ErrorChain(&error));
                    damage = Some(error);
                    continue;
                }
                started => started?,
            };
            // A base may also have the expiries that follow its last command.
            match point.map_or(Ordering::Less, |point| compare(replay.walk.state(), point)) {
                Ordering::Less => return Ok(Some(replay)),
                Ordering::Equal if at == 0 => return Ok(Some(replay)),
                Ordering::Equal | Ordering::Greater => {}
            }
        }
        damage.map_or(Ok(None), Err)
    }

    /// Replays a series to its end.
    pub(crate) fn to_end(found: &Found) -> Result<Self, ToolError> {
        let run = found.listing.runs().pop().expect("a series that was found has files");
        let started = Self::before(&found.series, &run, None)?;
        let mut replay = started.ok_or_else(|| lacks_start(&found.series, &run))?;
        replay.go(None)?;
        Ok(replay)
    }

    /// Replays a series up to a point, which the user has named `asked`. If it ends before the command `newest`,
    /// a time after its end is an error.
    pub(crate) fn to_point(
        found: &Found,
        asked: PointInTime,
        point: Fixed,
        newest: Index,
    ) -> Result<Self, ToolError> {
        let runs = found.listing.runs();
        let mut damage = None;
        for run in runs.iter().rev() {
            let exact = run.bases.iter().find(|base| Fixed::Index(base.index) == point);
            match Self::in_run(&found.series, run, asked, point, run.last < newest) {
                Ok(None) => {}
                Ok(Some(replay)) => return Ok(replay),
                Err(error) if is_damage(&error) && exact.is_some() => {
                    return Self::start(&found.series, run, exact);
                }
                // Only its bases tell whether a run has a revision.
                Err(error) if is_damage(&error) && matches!(point, Fixed::Revision(_)) => {
                    damage.get_or_insert(error);
                }
                Err(ToolError::NotReached { .. }) if run.last < found.known_last() => {
                    return Err(damage.unwrap_or_else(|| found.missing_after(run.last)));
                }
                Err(error) => return Err(error),
            }
        }
        damage.map_or(Ok(()), Err)?;
        match found.listing.reach() {
            Some(oldest) => Err(ToolError::NoLongerKept { point: asked, oldest }),
            None => Err(lacks_start(&found.series, &runs[0])),
        }
    }

    fn in_run(
        series: &StoredSeries,
        run: &Run,
        asked: PointInTime,
        point: Fixed,
        is_outdated: bool,
    ) -> Result<Option<Self>, ToolError> {
        let bound = match point {
            Fixed::Index(index) => Bound::Index(index),
            Fixed::Time(time) => Bound::Time(time),
            Fixed::Revision(revision) => {
                let Some(search) = Self::before(series, run, Some(point))? else { return Ok(None) };
                bound_of(revision, search.walk)?
            }
        };
        let Some(mut replay) = Self::before(series, run, Some(point))? else { return Ok(None) };
        if is_outdated {
            replay.walk = replay.walk.reject_times_after_end();
        }
        replay.go(Some(bound))?;
        replay.walk.check_end(Some(asked), Some(bound))?;
        Ok(Some(replay))
    }

    /// Applies the next entry. Returns false at the bound or at the end.
    pub(crate) fn step(&mut self, bound: Option<Bound>) -> Result<bool, ToolError> {
        let Some(entry) = self.walk.next(bound)? else { return Ok(false) };
        if let Payload::Membership(membership) = &entry.payload {
            self.membership = (entry.id, membership.clone());
        }
        self.applied = entry.id;
        self.payload = Some(entry.payload);
        Ok(true)
    }

    pub(crate) fn go(&mut self, bound: Option<Bound>) -> Result<(), ToolError> {
        while self.step(bound)? {}
        Ok(())
    }

    pub(crate) fn into_checkpoint(self) -> Checkpoint {
        Checkpoint {
            applied: self.applied,
            membership: self.membership,
            state: self.walk.into_state(),
        }
    }
}

impl IntactPart {
    /// Replays the newest run that has a start, up to its first fault.
    pub(crate) fn of(found: &Found) -> Result<Self, ToolError> {
        let mut damage = found.check_end().err();
        for run in found.listing.runs().iter().rev() {
            let started = Replay::before(&found.series, run, None);
            let mut replay =
                match started.and_then(|it| it.ok_or_else(|| lacks_start(&found.series, run))) {
                    Err(error) if is_damage(&error) => {
                        damage.get_or_insert(error);
                        continue;
                    }
                    started => started?,
                };
            loop {
                let last = replay.walk.position().index;
                match replay.step(None) {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(error) if is_damage(&error) => damage = Some(error),
                    Err(error) => return Err(error),
                }
                return Ok(Self { state: replay.walk.into_state(), last, damage });
            }
        }
        Ok(Self { state: State::new(1), last: Index(0), damage })
    }
}

pub(super) fn read_base(series: &StoredSeries, base: &Base) -> Result<Checkpoint, ToolError> {
    let draft = series.fetch_base(&base.file)?;
    Ok(CheckpointStore::new(series.drafts.dir(), 1).read(&draft)?)
}

/// Returns the error for a run in which no replay can start.
pub(super) fn lacks_start(series: &StoredSeries, run: &Run) -> ToolError {
    let first = run.before.next();
    let why = format!(
        "files are missing before command {first} in {}, and no checkpoint follows",
        series.location
    );
    BackupError::Damaged(why).into()
}

/// Returns false if a base is certainly after a point. It is read only for a revision.
fn may_precede(series: &StoredSeries, base: &Base, point: Fixed) -> bool {
    match point {
        Fixed::Index(index) => base.index <= index,
        Fixed::Time(time) => !matches!(series.time_of(base), Ok(Some(its)) if its > time),
        Fixed::Revision(_) => {
            !read_base(series, base).is_ok_and(|it| compare(&it.state, point).is_gt())
        }
    }
}

fn compare(state: &State, point: Fixed) -> Ordering {
    match point {
        Fixed::Index(index) => state.position().index.cmp(&index),
        // All entries of that time belong to the point.
        Fixed::Time(time) => state.position().time.cmp(&time).then(Ordering::Less),
        Fixed::Revision(revision) => state.tree().revision().cmp(&revision),
    }
}
