//! Views of the past: the keys at a point in time, made by undoing the events since then.
//!
//! ```text
//! now, or a later cached view ─▶ events since then, newest first, undone
//! ```
//!
//! If only a key and what is below it is requested, only its events are undone, and the view is
//! valid only there.

use std::time::Duration;

use etcd_log::{Index, KeyPath, LogTime, Revision, Value};
use etcd_projections::{KeyTree, Position, TreeEvent};

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Present};
use super::moment::{PointInTime, Reached, last_missing};
use crate::replica::View;
use crate::storage::events::{EventStore, Interest, RecordKind};

/// The approximate size of the events to undo at once.
const CHUNK_BYTES: usize = 1 << 20;

/// The approximate limit in bytes by which a view may grow.
const MAX_BYTES: i64 = 256 << 20;

/// The maximum growth of a view that is cached.
const KEPT_BYTES: i64 = 32 << 20;

impl Past {
    /// Returns the keys at a point in time, from this machine's applied state. The view is valid at
    /// and below a key. A relative point in time refers to `now`.
    ///
    /// # Errors
    ///
    /// If the point in time is in the future, or no longer kept, or the view is not ready within
    /// `timeout`.
    pub(crate) async fn view_at(
        &self,
        moment: PointInTime,
        key: &KeyPath,
        now: LogTime,
        timeout: Duration,
    ) -> Result<View, PastError> {
        let deadline = Deadline::after(timeout);
        self.once_stored(deadline, || self.view_stored(moment, key.clone(), now, deadline)).await
    }

    /// Returns the keys at a revision, from this machine's applied state. The view is valid at and
    /// below a directory.
    ///
    /// # Errors
    ///
    /// If the revision is no longer kept, or the view is not ready within `timeout`.
    pub(crate) async fn view_at_revision(
        &self,
        revision: Revision,
        directory: &KeyPath,
        timeout: Duration,
    ) -> Result<View, PastError> {
        let deadline = Deadline::after(timeout);
        let view = || async move {
            let Present { events, view } = self.present(deadline).await?;
            let (past, directory) = (self.clone(), directory.clone());
            let looking = deadline.within(move || {
                let then = past.position_at_revision(&events, revision, &view)?;
                past.take_back(&events, view, then, &directory, deadline)
            });
            looking.await
        };
        self.once_stored(deadline, view).await
    }

    /// Returns the position after the last event up to a revision, if the state there is kept.
    fn position_at_revision(
        &self,
        events: &EventStore,
        revision: Revision,
        view: &View,
    ) -> Result<Position, PastError> {
        self.last_event_of(events, revision, view, |_| false)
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

    async fn view_stored(
        &self,
        moment: PointInTime,
        key: KeyPath,
        now: LogTime,
        deadline: Deadline,
    ) -> Result<View, PastError> {
        let Present { events, view } = self.present(deadline).await?;
        let past = self.clone();
        let looking = deadline.within(move || {
            let then = past.position_at(&events, moment, Reached::new(view.position, now))?;
            past.take_back(&events, view, then, &key, deadline)
        });
        looking.await
    }

    /// Returns the view at an earlier position.
    pub(super) fn take_back(
        &self,
        events: &EventStore,
        view: View,
        then: Position,
        key: &KeyPath,
        deadline: Deadline,
    ) -> Result<View, PastError> {
        if then == view.position {
            return Ok(view);
        }
        let kept = self.cached_views.find(then, view.position, key);
        let (from, tree) = kept.unwrap_or_else(|| (view.position, view.tree.clone()));
        let (tree, grown) = take_back(events, tree, (from, then), key, deadline)?;
        if grown <= KEPT_BYTES {
            self.cached_views.keep(then, key, &tree);
        }
        Ok(view.taken_back(tree, then))
    }
}

/// Undoes the events at and below a key between two positions. Also returns the approximate growth
/// of the tree: deleted keys take memory again.
pub(super) fn take_back(
    events: &EventStore,
    mut tree: KeyTree,
    (from, then): (Position, Position),
    key: &KeyPath,
    deadline: Deadline,
) -> Result<(KeyTree, i64), PastError> {
    let mut grown = 0;
    let mut reader = events.before(from, Interest::below(key));
    let mut reached = from;
    while then < reached {
        deadline.check()?;
        let Some(chunk) = reader.next(CHUNK_BYTES)? else { break };
        let since = chunk.stored.iter().take_while(|stored| then < stored.position);
        for stored in since {
            match &stored.kind {
                RecordKind::Change(change) => {
                    tree.undo_change(change);
                    grown += growth(change.event());
                }
                RecordKind::Refresh(refresh) => tree.undo_refresh(refresh),
                RecordKind::Command | RecordKind::Tick => {}
            }
        }
        if grown > MAX_BYTES {
            return Err(PastError::TooMuch {
                max: usize::try_from(MAX_BYTES).unwrap_or(usize::MAX),
            });
        }
        reached = chunk.reached;
    }
    Ok((tree, grown))
}

/// Returns the approximate growth of a tree in bytes when an event is undone.
fn growth(event: &TreeEvent) -> i64 {
    let (more, less) = (event.change.prev(), event.change.value());
    let size = |value: Option<&Value>| {
        value.map_or(0, |value| 128 + i64::try_from(value.len()).unwrap_or(i64::MAX))
    };
    size(more) - size(less)
}
