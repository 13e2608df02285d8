//! The watch ring: the latest events, for clients that watch keys.
//!
//! ```text
//!   dropped     first                          last
//! ··· e41 e42 │ e43  e44  e45  …  e1041  e1042 │ (next: e1043)
//! ```
//!
//! By default it contains 1000 events, and fewer if they are large. The capacity is a local
//! setting, so the digest of the state does not cover the ring. A watch for an older event is
//! answered from the event store.
//!
//! The ring also has the revisions around the events that it has seen happen. Those of a restored ring
//! are only in the event store.
//!
//! Not here: the waiting clients and the keys that they watch.

use std::sync::Arc;

use etcd_log::{EventNumber, Index, LeaseId, Revision};
use imbl::Vector;

use crate::event::Event;
use crate::outcome::{Outcome, OutcomeKind, Position, Projection};
use crate::revisions::EventRevisions;

/// The latest events.
#[derive(Clone, Debug)]
pub struct WatchRing {
    position: Position,
    capacity: usize,
    events: Vector<Arc<Event>>,
    /// The revisions around the newest events.
    revisions: Vector<EventRevisions>,
    /// The approximate size of the events in memory, in bytes.
    bytes: usize,
    /// The index of the newest event that was dropped from the ring; 0 if there is none.
    dropped: Index,
}

impl WatchRing {
    /// The default capacity, as in the original etcd.
    pub const DEFAULT_CAPACITY: usize = 1000;

    /// The approximate maximum size of the events, in bytes. It is enough for 1000 events of the
    /// maximum size in the original etcd, or 30 of the largest events here. The newest event is
    /// always kept.
    pub const MAX_BYTES: usize = 64 << 20;

    /// Creates an empty ring.
    ///
    /// # Panics
    ///
    /// If `capacity` is zero.
    pub fn new(capacity: usize) -> Self {
        assert!(capacity > 0, "a ring holds at least one event");
        let (position, dropped) = (Position::default(), Index::default());
        let (events, revisions) = (Vector::new(), Vector::new());
        Self { position, capacity, events, revisions, bytes: 0, dropped }
    }

    /// Returns the oldest event in the ring.
    pub fn first(&self) -> Option<&Arc<Event>> {
        self.events.front()
    }

    /// Returns the newest event in the ring.
    pub fn last(&self) -> Option<&Arc<Event>> {
        self.events.back()
    }

    /// Returns whether all events with this index or a greater one are in the ring or in the
    /// future.
    pub fn reaches_back_to(&self, index: Index) -> bool {
        index > self.dropped || self.dropped == Index(0)
    }

    /// Returns whether the event with this number is in the ring or in the future.
    pub fn holds_from(&self, number: EventNumber) -> bool {
        number >= self.first_number()
    }

    /// Returns the number of the first event with this index or a greater one; if there is none,
    /// that of the next event.
    pub fn first_at(&self, index: Index) -> EventNumber {
        let (mut low, mut high) = (0, self.events.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.events[middle].index < index { low = middle + 1 } else { high = middle }
        }
        EventNumber(self.first_number().0 + low as u64)
    }

    /// Returns the events starting at a number, in order.
    ///
    /// # Panics
    ///
    /// If the event was dropped from the ring; see [`Self::holds_from`].
    pub fn since(&self, number: EventNumber) -> impl Iterator<Item = &Arc<Event>> {
        assert!(self.holds_from(number), "{number} is not in the ring");
        let skip = usize::try_from(number.0 - self.first_number().0).unwrap_or(usize::MAX);
        let skip = skip.min(self.events.len());
        self.events.focus().narrow(skip..).into_iter()
    }

    /// Returns the revisions around an event; `None` if they are not known here.
    pub fn revisions(&self, number: EventNumber) -> Option<&EventRevisions> {
        self.revisions.get(self.revisions_at(number)?)
    }

    /// Returns the first event after a revision; `None` if it may be older than the known ones.
    pub fn first_after(&self, revision: Revision) -> Option<EventNumber> {
        if self.revisions.front().is_none_or(|oldest| oldest.revision > revision) {
            return None;
        }
        let (mut low, mut high) = (0, self.revisions.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.revisions[middle].revision <= revision {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Some(EventNumber(self.position.event.next().0 - (self.revisions.len() - low) as u64))
    }

    /// Returns the number of events in the ring.
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns whether the ring is empty.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Restores a ring from its events. Keeps the newest ones that fit.
    pub(crate) fn restore(
        capacity: usize,
        position: Position,
        dropped: Index,
        events: impl IntoIterator<Item = Arc<Event>>,
    ) -> Self {
        let mut ring = Self { position, dropped, ..Self::new(capacity) };
        events.into_iter().for_each(|event| ring.push(event));
        ring
    }

    /// Returns the index of the newest event that was dropped from the ring.
    pub(crate) fn dropped(&self) -> Index {
        self.dropped
    }

    /// Returns all events, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.events.iter()
    }

    fn first_number(&self) -> EventNumber {
        self.events.front().map_or(self.position.event.next(), |event| event.number)
    }

    /// Folds an outcome, and keeps the revisions around its event.
    pub(crate) fn follow(&mut self, outcome: &Outcome, revisions: EventRevisions) {
        let known = std::mem::take(&mut self.revisions);
        self.fold(outcome);
        self.revisions = known;
        if matches!(outcome.what, OutcomeKind::Event(_)) {
            self.revisions.push_back(revisions);
        }
        while self.revisions.len() > self.events.len() {
            self.revisions.pop_front();
        }
    }

    /// Notes the leases before and after an event.
    pub(crate) fn note_leases(
        &mut self,
        number: EventNumber,
        released: Option<LeaseId>,
        lease: Option<LeaseId>,
    ) {
        let at = self.revisions_at(number);
        if let Some(event) = at.and_then(|at| self.revisions.get_mut(at)) {
            (event.released, event.lease) = (released, lease);
        }
    }

    /// Returns the place of the revisions around an event, counted from the end.
    fn revisions_at(&self, number: EventNumber) -> Option<usize> {
        let since = usize::try_from(self.position.event.0.checked_sub(number.0)?).ok()?;
        self.revisions.len().checked_sub(since + 1)
    }

    fn push(&mut self, event: Arc<Event>) {
        self.bytes += event.size();
        self.events.push_back(event);
        while self.events.len() > self.capacity
            || (self.bytes > Self::MAX_BYTES && self.events.len() > 1)
        {
            let oldest = self.events.pop_front().expect("there is more than one");
            self.bytes -= oldest.size();
            self.dropped = oldest.index;
        }
    }
}

impl Projection for WatchRing {
    fn position(&self) -> Position {
        self.position
    }

    fn fold(&mut self, outcome: &Outcome) {
        let next = self.position.event.next();
        self.position.follow(outcome);
        if let OutcomeKind::Event(event) = &outcome.what {
            // Lookups depend on consecutive numbers.
            assert_eq!(event.number, self.position.event, "the number of {event:?}");
            self.revisions.clear();
            if event.number != next {
                // Numbers were skipped: the ring begins anew.
                (self.events, self.bytes) = (Vector::new(), 0);
                self.dropped = event.index;
                return;
            }
            self.push(Arc::clone(event));
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, KeyPath, LogTime};

    use super::*;
    use crate::state::State;

    #[test]
    fn large_events_are_bounded_by_their_bytes() {
        let mut state = State::new(1000);
        let value = Arc::<str>::from("v".repeat(1 << 20));
        for number in 1..=100 {
            let key = KeyPath::root().child(&number.to_string());
            let command = Command::Set { key, value: Arc::clone(&value), ttl: None };
            state.apply(&Batch::new(LogTime(number), vec![command]));
            let ring = state.ring();
            let bytes: usize = ring.iter().map(|event| event.size()).sum();
            assert!(bytes == ring.bytes && bytes <= WatchRing::MAX_BYTES, "{bytes} bytes");
        }
        // The position of dropped events is known, as if they had exceeded the capacity.
        let ring = state.ring();
        assert_eq!(ring.len(), 63);
        assert_eq!(ring.first_at(Index(38)), EventNumber(38));
        assert!(ring.holds_from(EventNumber(38)) && !ring.holds_from(EventNumber(37)));
        assert!(ring.reaches_back_to(Index(38)) && !ring.reaches_back_to(Index(37)));
    }

    #[test]
    fn newest_event_is_kept_however_large() {
        let mut ring = WatchRing::new(10);
        for number in 1..=2 {
            let value = Arc::<str>::from("v".repeat(WatchRing::MAX_BYTES));
            let change = crate::event::Change::Set { value, prev: None, deadline: None };
            let (number, index, key) = (EventNumber(number), Index(number), KeyPath::root());
            ring.push(Arc::new(Event { number, index, time: LogTime(1), key, change, by: None }));
            assert_eq!((ring.len(), ring.first_number()), (1, number));
        }
    }
}
