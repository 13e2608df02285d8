//! The gaps of a mirror, in which it does not know the keys of its source: no read begins or ends in one, and no
//! watch passes one.

use etcd_base::util::point_in_time::{Fixed, PointInTime};
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::reads_and_writes::Unavailable;
use etcd_log::{LogTime, Revision};
use etcd_projections::{Gap, GapBound, KeyTree, Mirror, Position};

use super::error::PastError;
use super::handle::Past;

/// The gaps that a state knows of; none unless it is that of a mirror.
#[derive(Clone, Debug, Default)]
pub struct KnownGaps(Vec<Gap>);

impl KnownGaps {
    pub fn of(tree: &KeyTree) -> Self {
        Self(tree.mirror().map_or_default(|mirror| mirror.gaps.clone()))
    }

    /// Refuses the state at a point in time, if a gap hides it. It has this position. A relative one refers to `now`.
    pub fn check_outside(
        &self,
        moment: PointInTime,
        now: LogTime,
        at: Position,
    ) -> Result<(), PastError> {
        let hides = |gap: &&Gap| match moment.fixed(now) {
            Fixed::Index(_) => gap.hides_position(at),
            Fixed::Time(time) => gap.hides_time(time) || gap.hides_position(at),
            Fixed::Revision(revision) => gap.hides_revision(revision),
        };
        match self.0.iter().find(hides) {
            Some(gap) => Err(PastError::InGap { moment, gap: Box::new(*gap) }),
            None => Ok(()),
        }
    }

    /// Returns the gaps that overlap a span. `has_begun` says whether that has begun at a position. It ends at `to`,
    /// which may be within a gap and yet before its first command.
    pub fn within(&self, has_begun: impl Fn(Position) -> bool, to: Option<Fixed>) -> Vec<Gap> {
        let overlaps = |gap: &&Gap| {
            let begins_in_time = to.is_none_or(|to| match to {
                Fixed::Index(index) => gap.start.position.index < index,
                Fixed::Time(time) => gap.since < time,
                Fixed::Revision(revision) => gap.start.revision < revision,
            });
            begins_in_time && gap.end.is_none_or(|end| has_begun(end.position))
        };
        self.0.iter().filter(overlaps).copied().collect()
    }
}

impl Past {
    /// Returns the oldest state of its source that a mirror keeps; `None` while that is unknown. Blocks on disk reads.
    pub(crate) fn oldest_mirrored(&self) -> Option<GapBound> {
        let gaps = KnownGaps::of(self.published.now().state.tree()).0;
        let first_copy = gaps.first()?.end?;
        let oldest = self.oldest();
        if oldest <= first_copy.position.index {
            return Some(first_copy);
        }
        let events = self.events.as_ref()?;
        let position = events.position_at_index(oldest)?;
        if let Some(gap) = gaps.iter().find(|gap| gap.hides_position(position)) {
            return gap.end;
        }
        let newest = self.published.now().state.tree().revision();
        let revision = self.first_kept_revision().map_or(newest, |first| first.min(newest));
        let end = self.end_of_revision(events, revision).unwrap_or(position);
        Some(GapBound { position: end.max(position), revision })
    }
}

/// Refuses to read the keys of a mirror while they are being listed: the source has never had that state.
pub fn check_complete(tree: &KeyTree) -> Result<(), Unavailable> {
    match tree.mirror().filter(|mirror| !mirror.is_complete()) {
        None => Ok(()),
        Some(Mirror { diverged: None, .. }) => Err(Unavailable::Listing),
        Some(_) => Err(Unavailable::StoppedListing),
    }
}

/// Returns the position at which a listing has completed a revision, if one has.
pub fn end_of_listing(tree: &KeyTree, revision: Revision) -> Option<Position> {
    let ends =
        tree.mirror()?.gaps.iter().filter(|gap| gap.lacks_changes()).filter_map(|gap| gap.end);
    ends.filter(|end| end.revision == revision).map(|end| end.position).next()
}

/// Returns the gap at which a watch from a revision ends.
pub(super) fn gap_from_revision(tree: &KeyTree, first: Revision) -> Option<Gap> {
    tree.mirror()?.first_gap_ahead(|end| end.revision < first).copied()
}

/// Returns the gap at which a watch from an index or an event ends.
pub(super) fn gap_from_cursor(tree: &KeyTree, first: Cursor) -> Option<Gap> {
    tree.mirror()?.first_gap_ahead(|end| first.is_after(end.position)).copied()
}
