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
//! The ring holds complete changes. A checkpoint has only their events, so the revisions of the changes
//! in a restored ring are only in the event store.
//!
//! Not here: the waiting clients and the keys that they watch.

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_log::{EventNumber, Index, Revision};
use imbl::Vector;

use crate::model::erasure::Erasure;
use crate::model::event::TreeEvent;
use crate::model::key_change::{KeyChange, Undo};
use crate::model::revisions::EventRevisions;

/// The latest events.
#[derive(Clone, Debug)]
pub struct WatchRing {
    /// The number of the last event, whether it is in the ring or not.
    last: EventNumber,
    capacity: usize,
    changes: Vector<KeyChange>,
    /// The last change of which only the event is known.
    incomplete: EventNumber,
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
        Self {
            last: EventNumber(0),
            capacity,
            changes: Vector::new(),
            incomplete: EventNumber(0),
            bytes: 0,
            dropped: Index(0),
        }
    }

    /// Returns the oldest event in the ring.
    pub fn oldest(&self) -> Option<&Arc<TreeEvent>> {
        self.changes.front().map(KeyChange::event)
    }

    /// Returns the newest event in the ring.
    pub fn newest(&self) -> Option<&Arc<TreeEvent>> {
        self.changes.back().map(KeyChange::event)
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
        self.partition_point(self.first_number(), |change| change.event().index < index)
    }

    /// Returns the events starting at a number, in order.
    ///
    /// # Panics
    ///
    /// If the event was dropped from the ring; see [`Self::holds_from`].
    pub fn events_since(&self, number: EventNumber) -> impl Iterator<Item = &Arc<TreeEvent>> {
        assert!(self.holds_from(number), "{number} is not in the ring");
        self.iter_from(number).map(KeyChange::event)
    }

    /// Returns the complete changes starting at a number, in order; `None` if the first one is not in
    /// the ring, or has only its event.
    pub fn changes_since(&self, number: EventNumber) -> Option<impl Iterator<Item = &KeyChange>> {
        (number >= self.first_complete()).then(|| self.iter_from(number))
    }

    /// Returns the first event after a revision; `None` if it may be older than the complete changes.
    pub fn first_after(&self, revision: Revision) -> Option<EventNumber> {
        let first = self.first_complete();
        let found = self.partition_point(first, |change| change.revision() <= revision);
        (found > first).then_some(found)
    }

    /// Returns the number of events in the ring.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// Returns the approximate size of the events in memory, in bytes.
    pub fn size(&self) -> usize {
        self.bytes
    }

    /// Returns whether the ring is empty.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Restores a ring from its events. Keeps the newest ones that fit.
    pub(crate) fn restore(
        capacity: usize,
        last: EventNumber,
        dropped: Index,
        events: impl IntoIterator<Item = Arc<TreeEvent>>,
    ) -> Self {
        let mut ring = Self { last, dropped, ..Self::new(capacity) };
        events.into_iter().for_each(|event| ring.push_event(event));
        ring
    }

    /// Returns the index of the newest event that was dropped from the ring.
    pub(crate) fn dropped(&self) -> Index {
        self.dropped
    }

    /// Returns all events, oldest first.
    pub fn events(&self) -> impl Iterator<Item = &Arc<TreeEvent>> {
        self.changes.iter().map(KeyChange::event)
    }

    fn first_number(&self) -> EventNumber {
        self.oldest().map_or(self.last.next(), |event| event.number)
    }

    fn first_complete(&self) -> EventNumber {
        self.first_number().max(self.incomplete.next())
    }

    /// Returns the place of a change that is in the ring, or the end for one in the future.
    fn offset(&self, number: EventNumber) -> usize {
        let offset = usize::try_from(number.0 - self.first_number().0).unwrap_or(usize::MAX);
        offset.min(self.changes.len())
    }

    fn iter_from(&self, number: EventNumber) -> impl Iterator<Item = &KeyChange> {
        // Most watches read one change or none, for which an iterator of the vector takes longer to make.
        (self.offset(number)..self.changes.len()).map(|at| &self.changes[at])
    }

    /// Returns the number of the first change from `first` on for which `is_before` does not hold.
    fn partition_point(
        &self,
        first: EventNumber,
        is_before: impl Fn(&KeyChange) -> bool,
    ) -> EventNumber {
        let (mut low, mut high) = (self.offset(first), self.changes.len());
        while low < high {
            let middle = low.midpoint(high);
            if is_before(&self.changes[middle]) { low = middle + 1 } else { high = middle }
        }
        EventNumber(self.first_number().0 + low as u64)
    }

    /// Adds the next change.
    pub(crate) fn apply(&mut self, change: KeyChange) {
        let next = self.last.next();
        let event = change.event();
        self.last = event.number;
        if event.number == next {
            return self.push(change);
        }
        // Numbers were skipped. Lookups depend on consecutive ones, so the ring starts again.
        (self.changes, self.bytes, self.dropped) = (Vector::new(), 0, event.index);
    }

    /// Erases values in the events.
    pub(crate) fn erase(&mut self, erasure: &Erasure) {
        let mut replaced = BTreeSet::new();
        for at in (0..self.changes.len()).rev() {
            let (change, event) = (&self.changes[at], self.changes[at].event());
            if event.number <= erasure.upto.event
                && erasure.range.holds(&event.key)
                && !change.is_internal()
            {
                let erased = change.erase(&erasure.command, !replaced.insert(event.key.clone()));
                self.bytes -= event.size() - erased.event().size();
                self.changes[at] = erased;
            }
        }
    }

    /// Returns the maximum number of events.
    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    fn push_event(&mut self, event: Arc<TreeEvent>) {
        self.incomplete = event.number;
        self.push(KeyChange::new(event, Undo::default(), EventRevisions::default()));
    }

    fn push(&mut self, change: KeyChange) {
        self.bytes += change.event().size();
        self.changes.push_back(change);
        self.shorten(Self::MAX_BYTES);
    }

    /// Drops the oldest events beyond the capacity, and beyond a size.
    pub(crate) fn shorten(&mut self, max_bytes: usize) {
        while self.changes.len() > self.capacity
            || (self.bytes > max_bytes && self.changes.len() > 1)
        {
            let oldest = self.changes.pop_front().expect("there is more than one");
            self.bytes -= oldest.event().size();
            self.dropped = oldest.event().index;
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
            state.commit(&Batch::new(LogTime(number), vec![command]));
            let ring = state.ring();
            let bytes: usize = ring.events().map(|event| event.size()).sum();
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
            let value = etcd_log::Value::from_encoded("v".repeat(WatchRing::MAX_BYTES));
            let change = crate::model::event::TreeChange::Set { value, prev: None, deadline: None };
            let (number, index, key) = (EventNumber(number), Index(number), KeyPath::root());
            ring.push_event(Arc::new(TreeEvent {
                number,
                index,
                time: LogTime(1),
                key,
                change,
                by: None,
            }));
            assert_eq!((ring.len(), ring.first_number()), (1, number));
        }
    }
}
