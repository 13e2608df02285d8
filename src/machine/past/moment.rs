//! Finding the position of a point in time in the log.
//!
//! Times between the newest logged time and the current time refer to the newest state.
//!
//! An index that a restore has skipped names no state. As the end of a span, it refers to the restore.

use etcd_base::util::point_in_time::Fixed;
use etcd_log::{Index, LogTime};
use etcd_projections::{Gap, Position};

use super::error::PastError;
use super::handle::Past;
use super::mirror_gaps::KnownGaps;
pub use etcd_base::util::point_in_time::PointInTime;
use etcd_cluster::reads_and_writes::View;
use etcd_storage::events::EventStore;

/// The end of the log for a request, with the gaps of a mirror before it.
#[derive(Clone, Debug)]
pub(super) struct Reached {
    /// The newest position.
    pub(super) newest: Position,
    /// The current time, to which relative points in time refer: no earlier than that position.
    now: LogTime,
    gaps: KnownGaps,
}

/// A part of the history. Only [`Reached::span`] makes one, so it always has its gaps.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) begin: Position,
    pub(super) end: Position,
    /// The gaps of a mirror in it, oldest first.
    pub(super) gaps: Vec<Gap>,
}

impl Reached {
    pub(super) fn of(view: &View, now: LogTime) -> Self {
        let newest = view.position;
        Self { newest, now: now.max(newest.time), gaps: KnownGaps::of(&view.tree) }
    }

    /// Returns the history between two positions. The second is that of `to`, or the newest.
    pub(super) fn span(&self, begin: Position, end: Position, to: Option<PointInTime>) -> Span {
        let has_begun = |position: Position| position.index > begin.index;
        Span { begin, end, gaps: self.gaps.within(has_begun, to.map(|to| to.fixed(self.now))) }
    }

    /// Returns the index, the time or the revision of a point in time. Fails if one of the first two is
    /// in the future.
    fn fixed(&self, moment: PointInTime) -> Result<Fixed, PastError> {
        let Self { newest, now, .. } = *self;
        let fixed = moment.fixed(now);
        let is_future = match fixed {
            Fixed::Index(index) => index > newest.index,
            Fixed::Time(time) => time > now,
            Fixed::Revision(_) => false,
        };
        if is_future { Err(PastError::NotReached { moment, newest, now }) } else { Ok(fixed) }
    }
}

/// Refuses an index that a restore has skipped, given the position that was found for it. Its state is lost.
pub(super) fn check_not_skipped(moment: PointInTime, found: Position) -> Result<(), PastError> {
    match moment {
        PointInTime::Index(index) if found.index > index => Err(PastError::Skipped(index)),
        _ => Ok(()),
    }
}

impl Past {
    /// Returns the position of the state at a point in time, but not after the newest position of
    /// the request. Refuses a state that a restore has lost, or that a gap of a mirror hides.
    pub(super) fn position_at(
        &self,
        events: &EventStore,
        moment: PointInTime,
        reached: &Reached,
    ) -> Result<Position, PastError> {
        let position = self.bound_at(events, moment, reached)?;
        check_not_skipped(moment, position)?;
        reached.gaps.check_outside(moment, reached.now, position)?;
        Ok(position)
    }

    /// Returns that position also within a gap. It may bound a [`Span`] or an erasure, but its keys must not be
    /// served. Reads at most one block.
    pub(super) fn bound_at(
        &self,
        events: &EventStore,
        moment: PointInTime,
        reached: &Reached,
    ) -> Result<Position, PastError> {
        let found = match reached.fixed(moment)? {
            Fixed::Index(index) => events.position_at_index(index),
            Fixed::Time(time) => events.position_at_time(time),
            Fixed::Revision(revision) => Some(self.end_of_revision(events, revision)?),
        };
        self.known(events, moment, found.map(|found| found.min(reached.newest)), false)
    }

    /// Returns a position that a client has from an earlier response, if it is in this history and still kept.
    pub(super) fn checked_position(
        &self,
        events: &EventStore,
        position: Position,
        reached: &Reached,
    ) -> Result<Position, PastError> {
        let newest = reached.newest;
        if position > newest {
            return Err(PastError::OtherHistory);
        }
        let command = PointInTime::Index(position.index);
        reached.gaps.check_outside(command, reached.now, position)?;
        // Only time has passed, so the keys need no history.
        if position.index == newest.index && position.event == newest.event {
            return Ok(newest);
        }

        // Only expiries and ticks lie between these two.
        let first = self.bound_at(events, command, reached)?;
        let last = self.position_after(events, command, reached)?;
        let is_between = first.index == position.index
            && (first.event..=last.event).contains(&position.event)
            && (first.time..=last.time).contains(&position.time);
        if is_between { Ok(position) } else { Err(PastError::OtherHistory) }
    }

    /// Returns the position after every event up to a point in time. For an index, this includes
    /// the expiries that follow the command.
    pub(super) fn position_after(
        &self,
        events: &EventStore,
        moment: PointInTime,
        reached: &Reached,
    ) -> Result<Position, PastError> {
        let newest = reached.newest;
        let found = match reached.fixed(moment)? {
            Fixed::Index(index) if index == newest.index => Some(newest),
            Fixed::Index(index) => events.position_before_index(index.next()),
            Fixed::Time(_) | Fixed::Revision(_) => {
                return self.bound_at(events, moment, reached);
            }
        };
        self.known(events, moment, found.map(|found| found.min(newest)), false)
    }

    /// Returns the position before the oldest kept command, once no history is missing.
    pub(super) fn position_before_all(&self, events: &EventStore) -> Result<Position, PastError> {
        let was_fetching = self.upkeep.is_fetching();
        let at = self.position_before_present(events)?;
        if was_fetching || self.upkeep.is_fetching() {
            Err(PastError::NotStored { at })
        } else {
            Ok(at)
        }
    }

    /// Returns the position before the oldest command that is here already.
    pub(super) fn position_before_present(
        &self,
        events: &EventStore,
    ) -> Result<Position, PastError> {
        match self.oldest() {
            Index(1) => Ok(Position::default()),
            oldest => events.position_before_index(oldest).ok_or(PastError::not_stored(oldest)),
        }
    }

    /// Returns the position before the first event of a point in time.
    pub(super) fn position_before(
        &self,
        events: &EventStore,
        moment: PointInTime,
        reached: &Reached,
    ) -> Result<Position, PastError> {
        let found = match reached.fixed(moment)? {
            Fixed::Index(Index(0)) | Fixed::Time(LogTime(0)) => Some(Position::default()),
            Fixed::Index(index) => events.position_before_index(index),
            Fixed::Time(time) => events.position_at_time(LogTime(time.0 - 1)),
            Fixed::Revision(revision) => Some(self.start_of_revision(events, revision)?),
        };
        let before =
            self.known(events, moment, found.map(|found| found.min(reached.newest)), true)?;
        // The first skipped index only means: after the state that was restored.
        if matches!(moment, PointInTime::Index(index) if index > before.index.next()) {
            check_not_skipped(moment, self.bound_at(events, moment, reached)?)?;
        }
        Ok(before)
    }

    /// Returns the position if it is known and kept, or else the reason. The states from the oldest
    /// command on are kept, and the events from that command on.
    fn known(
        &self,
        events: &EventStore,
        moment: PointInTime,
        found: Option<Position>,
        is_beginning: bool,
    ) -> Result<Position, PastError> {
        // The history may arrive, or be replaced, in between.
        let was_fetching = self.upkeep.is_fetching();
        let oldest = self.oldest();
        let first = if oldest == Index(1) { Index(0) } else { oldest };
        let (is_kept, at) = match moment {
            PointInTime::Index(index) => (index >= first, index),
            PointInTime::Time(_) | PointInTime::Ago(_) | PointInTime::Revision(_) => match found {
                Some(found) if is_beginning => (found.index.next() >= oldest, found.index),
                Some(found) => (found.index >= first, found.index),
                // The position of a time is only known once the log of that time is stored.
                None => (!events.reaches_back_to(oldest), last_missing(events).unwrap_or(oldest)),
            },
        };
        let may_arrive = is_kept || was_fetching || self.upkeep.is_fetching();
        match found.filter(|_| is_kept) {
            Some(found) => Ok(found),
            None if may_arrive => Err(PastError::not_stored(at)),
            None => Err(PastError::Gone { moment, oldest }),
        }
    }
}

/// Returns the last command that is not stored. Gaps are filled backwards from there until a time
/// is reached.
pub(super) fn last_missing(events: &EventStore) -> Option<Index> {
    events.gaps().last().map(|gap| gap.end.index)
}
