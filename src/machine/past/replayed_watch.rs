//! A watch of a replayed state. It reads only the ring of that state, and never waits.

use std::sync::Arc;

use etcd_base::util::scope::Scope;
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::filter::Filter;
use etcd_log::EventNumber;
use etcd_projections::{Gap, Skipped, State, TreeEvent, WatchRing};

use super::mirror_gaps::gap_from_cursor;
use super::watch::Start;
use super::watch_error::{WatchError, check_after_skipped};

/// The matching events up to a state. At a gap of a mirror, it ends with an error, as a live watch does.
#[derive(Clone, Debug)]
pub struct ReplayedWatch {
    ring: WatchRing,
    scope: Scope,
    filter: Filter,
    /// The first event that was not looked at; `None` after the end.
    next: Option<EventNumber>,
    gap: Option<Gap>,
}

impl ReplayedWatch {
    /// Begins a watch. Fails if the ring does not reach back to its start.
    pub fn new(
        state: &State,
        scope: Scope,
        filter: Filter,
        start: Start,
    ) -> Result<Self, WatchError> {
        let position = state.position();
        let cursor = match start {
            Start::Now => Cursor::Number(position.event.next()),
            Start::Index(index) => Cursor::Index(index),
            Start::After(EventNumber(number)) => {
                Cursor::Number(EventNumber(number.saturating_add(1)))
            }
        };
        check_after_skipped(cursor, Skipped::of(state.tree()))?;

        let ring = state.ring().clone();
        let first = match cursor {
            Cursor::Index(index) if ring.reaches_back_to(index) => ring.first_at(index),
            Cursor::Number(number) if ring.holds_from(number) => number,
            Cursor::Index(_) | Cursor::Number(_) => {
                let index = ring.oldest().map_or(position.index, |event| event.index);
                // The ring may have only the last events of that command.
                let oldest = if ring.reaches_back_to(index) { index } else { index.next() };
                return Err(WatchError::Gone { cursor, oldest });
            }
        };
        let gap = gap_from_cursor(state.tree(), cursor);
        Ok(Self { ring, scope, filter, next: Some(first), gap })
    }

    /// Returns whether its last item is a gap.
    pub fn ends_at_gap(&self) -> bool {
        self.gap.is_some()
    }
}

impl Iterator for ReplayedWatch {
    type Item = Result<Arc<TreeEvent>, Gap>;

    fn next(&mut self) -> Option<Self::Item> {
        for event in self.ring.events_since(self.next.take()?) {
            if self.gap.is_some_and(|gap| event.number > gap.start.position.event) {
                break;
            }
            if self.scope.covers(&event.key) && self.filter.passes(event) {
                self.next = Some(event.number.next());
                return Some(Ok(Arc::clone(event)));
            }
        }
        self.gap.map(Err)
    }
}
