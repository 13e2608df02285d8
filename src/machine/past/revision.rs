//! Revisions: their positions in the event store, and reading keys at them.

use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_base::util::lock::lock;
use etcd_cluster::reads_and_writes::View;
use etcd_log::{Index, KeyRange, Revision};
use etcd_projections::{KeyTree, Position};
use etcd_storage::events::{EventStore, Interest};

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Readable};
use super::mirror_gaps::{KnownGaps, end_of_listing};
use super::moment::{PointInTime, last_missing};
use super::range_view::{RangeView, is_one_unchanged_key};
use super::reader::Reader;

/// The newest position, and its revision.
type End = (Position, Revision);

impl Past {
    /// Reads the keys of a range at a revision, from this machine's applied state. `read` may block. If
    /// it finds events missing, it is called again once they are stored.
    ///
    /// # Errors
    ///
    /// If the revision is no longer kept, or the keys are not read within `timeout`.
    pub async fn read_at_revision<T>(
        &self,
        revision: Revision,
        range: &KeyRange,
        timeout: Duration,
        read: impl Fn(RangeView) -> Result<T, PastError>,
    ) -> Result<T, PastError> {
        let (deadline, read) = (Deadline::after(timeout), &read);
        let attempt = |reader: Reader, view: View| async move {
            let (past, range) = (self.clone(), range.clone());
            let looking = deadline.within(move || {
                let moment = PointInTime::Revision(revision);
                KnownGaps::of(&view.tree).check_outside(moment, view.time, view.position)?;
                let last =
                    past.last_event_of(&reader.events, revision, end_of(&view), |_| false)?;
                RangeView::at(reader, view, range, (revision, last.event))
            });
            let keys = looking.await?;
            busy(!keys.is_at_hand(), || read(keys))
        };
        let first_entry = self.log.first();
        let is_past = revision < self.published.now().state.tree().revision();
        let found = self.once_stored(deadline, attempt).await?;
        // The newest revision is readable without any history.
        if is_past {
            let mut known = lock(&self.readable);
            let lowest = known
                .filter(|it| it.first_entry == first_entry)
                .map_or(revision, |it| it.from.min(revision));
            *known = Some(Readable { from: lowest, first_entry });
        }
        Ok(found)
    }

    /// Returns whether a range is one key that has not changed since a revision that is known to be kept. The current
    /// keys then answer a read, without a file or another thread.
    pub fn is_unchanged_since(&self, tree: &KeyTree, range: &KeyRange, revision: Revision) -> bool {
        let is_kept =
            |known: Readable| known.from <= revision && known.first_entry == self.log.first();
        let known = *lock(&self.readable);
        is_one_unchanged_key(tree, range, revision) && known.is_some_and(is_kept)
    }

    /// Returns the first revision whose changes are all kept, if they are stored. Blocks on disk reads.
    pub(super) fn first_kept_revision(&self) -> Option<Revision> {
        let events = self.events.as_ref()?;
        events.first_revision_from(self.position_before_present(events).ok()?.event.next())
    }

    /// Returns the position before the changes of a revision, as a point in time.
    pub(super) fn start_of_revision(
        &self,
        events: &EventStore,
        revision: Revision,
    ) -> Result<Position, PastError> {
        let found = self.before_revision(events, revision, self.end_with(revision)?);
        found.map_err(|error| naming(revision, error))
    }

    /// Returns the position after the changes of a revision, as a point in time.
    pub(super) fn end_of_revision(
        &self,
        events: &EventStore,
        revision: Revision,
    ) -> Result<Position, PastError> {
        let end = self.end_with(revision)?;
        let last = self
            .last_event_of(events, revision, end, |_| false)
            .map_err(|error| naming(revision, error))?;
        if let Some(listed) = end_of_listing(self.published.now().state.tree(), revision) {
            return Ok(listed);
        }
        // Much later events of the system may have the same revision, such as the expiry of a lease.
        let end_of_batch = || {
            let before = self.before_revision(events, revision, end).ok()?;
            let before = events.position_before_event(before.event.next())?;
            let first = events.after(before, Interest::All).next(1).ok()??;
            events.position_at_time(first.stored.first()?.position.time)
        };
        // No change has made the first revision: it covers all before log format 7.
        let end_of_batch = if revision > Revision::FIRST { end_of_batch() } else { None };
        Ok(end_of_batch.map_or(last, |end| end.min(last)))
    }

    /// Returns the end of the applied history. Fails if that is before a revision.
    fn end_with(&self, revision: Revision) -> Result<End, PastError> {
        let now = self.published.now();
        let newest = now.state.tree().revision();
        if revision > newest {
            return Err(PastError::FutureRevision { revision, newest });
        }
        Ok((now.state.position(), newest))
    }

    /// Returns the position before the first event of a revision, if that event is kept.
    pub(super) fn before_revision(
        &self,
        events: &EventStore,
        revision: Revision,
        end: End,
    ) -> Result<Position, PastError> {
        let before = Revision(revision.0.saturating_sub(1));
        self.last_event_of(events, before, end, |oldest| {
            // An event of the system has the revision of an earlier change, which may not be kept.
            events.first_revision_from(oldest.event.next()).is_some_and(|first| first <= revision)
        })
    }

    /// Returns the position after the last event up to a revision. If that is before all kept commands,
    /// `is_enough` decides whether the position before those will do.
    pub(super) fn last_event_of(
        &self,
        events: &EventStore,
        revision: Revision,
        (end, last): End,
        is_enough: impl Fn(Position) -> bool,
    ) -> Result<Position, PastError> {
        let newest = (end.event, last);
        if revision >= last {
            return Ok(end);
        }
        // Each is read once, and in this order: earlier history may arrive from another machine meanwhile.
        let may_arrive = self.upkeep.is_fetching();
        let oldest = match self.position_before_present(events) {
            Ok(oldest) => oldest,
            // A recent revision does not wait for the oldest events.
            Err(not_stored) => {
                let start = events.ranges().pop().map_or(end, |last| last.start);
                let found = events.position_at_revision(revision, start, newest);
                return found
                    .filter(|found| *found > start && found.index >= self.oldest())
                    .ok_or(not_stored);
            }
        };
        let is_kept = |found: Position| oldest.index == Index(0) || found.index > oldest.index;
        match events.position_at_revision(revision, oldest, newest) {
            Some(found) if is_kept(found) || is_enough(found) => Ok(found),
            Some(found) if !may_arrive => Err(PastError::Gone {
                moment: PointInTime::Index(found.index),
                oldest: oldest.index.next(),
            }),
            Some(_) | None => {
                let at = last_missing(events).unwrap_or(oldest.index.next());
                Err(PastError::NotStored { at: Position { index: at, ..end } })
            }
        }
    }
}

pub(super) fn end_of(view: &View) -> End {
    (view.position, view.tree.revision())
}

/// Lets an error name the requested revision, and not the index at which the search ended.
fn naming(revision: Revision, error: PastError) -> PastError {
    match error {
        PastError::Gone { oldest, .. } => {
            PastError::Gone { moment: PointInTime::Revision(revision), oldest }
        }
        error => error,
    }
}
