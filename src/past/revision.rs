//! Revisions: their positions in the event store, and reading keys at them.

use std::time::Duration;

use etcd_log::{Index, KeyRange, Revision};
use etcd_projections::Position;

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Present};
use super::moment::{PointInTime, last_missing};
use super::range_view::RangeView;
use crate::replica::View;
use crate::storage::events::EventStore;
use crate::util::blocking::busy;

impl Past {
    /// Reads the keys of a range at a revision, from this machine's applied state. `read` may block. If
    /// it finds events missing, it is called again once they are stored.
    ///
    /// # Errors
    ///
    /// If the revision is no longer kept, or the keys are not read within `timeout`.
    pub(crate) async fn read_at_revision<T>(
        &self,
        revision: Revision,
        range: &KeyRange,
        timeout: Duration,
        read: impl Fn(RangeView) -> Result<T, PastError>,
    ) -> Result<T, PastError> {
        let (deadline, read) = (Deadline::after(timeout), &read);
        let attempt = || async move {
            let Present { events, view } = self.present(deadline).await?;
            let (past, range) = (self.clone(), range.clone());
            let looking = deadline.within(move || {
                let last = past.last_event_of(&events, revision, &view, |_| false)?.event;
                RangeView::at(&events, view, range, (revision, last), deadline)
            });
            let keys = looking.await?;
            busy(true, || read(keys))
        };
        self.once_stored(deadline, attempt).await
    }

    /// Returns the position before the first event of a revision, if that event is kept.
    pub(super) fn position_before_revision(
        &self,
        events: &EventStore,
        revision: Revision,
        view: &View,
    ) -> Result<Position, PastError> {
        let before = Revision(revision.0.saturating_sub(1));
        self.last_event_of(events, before, view, |oldest| {
            // An event of the system has the revision of an earlier change, which may not be kept.
            events.first_revision_from(oldest.event.next()).is_some_and(|first| first <= revision)
        })
    }

    /// Returns the position after the last event up to a revision. If that is before all kept commands,
    /// `is_enough` decides whether the position before those will do.
    fn last_event_of(
        &self,
        events: &EventStore,
        revision: Revision,
        view: &View,
        is_enough: impl Fn(Position) -> bool,
    ) -> Result<Position, PastError> {
        let newest = (view.position.event, view.tree.revision());
        if revision >= newest.1 {
            return Ok(view.position);
        }
        // Each is read once, and in this order: earlier history may arrive from another machine meanwhile.
        let may_arrive = self.log.missing().is_some();
        let oldest = self.position_before_all(events)?;
        let is_kept = |found: Position| oldest.index == Index(0) || found.index > oldest.index;
        match events.position_at_revision(revision, oldest, newest) {
            Some(found) if is_kept(found) || is_enough(found) => Ok(found),
            Some(found) if !may_arrive => Err(PastError::Gone {
                moment: PointInTime::Index(found.index),
                oldest: oldest.index.next(),
            }),
            Some(_) | None => {
                let at = last_missing(events).unwrap_or(oldest.index.next());
                Err(PastError::NotStored { at: Position { index: at, ..view.position } })
            }
        }
    }
}
