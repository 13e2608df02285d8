//! Views of the past: the keys at a point in time, made by undoing the events since then.
//!
//! ```text
//! now, or a later cached view ─▶ events since then, newest first, undone
//! ```
//!
//! If only a key and what is below it is requested, only its events are undone, and the view is
//! valid only there.

use std::time::Duration;

use etcd_log::{KeyPath, LogTime, Value};
use etcd_projections::{KeyTree, Position, TreeEvent};

use super::budget::Budget;
use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Present};
use super::moment::{PointInTime, Reached};
use crate::replica::View;
use crate::storage::events::{EventStore, Interest, RecordKind};

/// The approximate size of the events to undo at once.
const CHUNK_BYTES: usize = 1 << 20;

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
            past.take_back(&events, view, then, &key, deadline, &mut Budget::default())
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
        budget: &mut Budget,
    ) -> Result<View, PastError> {
        if then == view.position {
            return Ok(view);
        }
        let erasure = self.published.erasures().last();
        let kept = self.cached_views.find(then, view.position, key, erasure);
        let (from, tree) = kept.unwrap_or_else(|| (view.position, view.tree.clone()));
        let (tree, grown) = take_back(events, tree, (from, then), key, deadline, budget)?;
        if grown <= KEPT_BYTES {
            self.cached_views.keep(then, key, &tree, erasure);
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
    budget: &mut Budget,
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
        budget.check(usize::try_from(grown).unwrap_or(0))?;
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
