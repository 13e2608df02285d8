//! The one reader of the past: the current keys, merged with those that the key index has as changed.
//!
//! ```text
//! current keys ──────────────────┬─▶ not changed since: as it is now
//! first change of each key since ┴─▶ created since: left out
//!   (the key index)                  else: what that change has replaced, from the event store
//! ```
//!
//! Nothing is undone, so a read costs what it returns, and not what has changed since. Only the earlier deadline
//! of a key takes a search: refreshes are not in the index.

use std::cmp::Ordering;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use etcd_base::memory::{Hold, Reservation};
use etcd_base::util::blocking::busy;
use etcd_cluster::reads_and_writes::Unavailable;
use etcd_log::{EventNumber, KeyPath, KeyRange, LogTime};
use etcd_projections::{KeyChange, KeyState, Position};
use etcd_storage::events::{
    ChangeCursor, ChangedKey, ChangedKeys, Effect, EventSpan, EventStore, Interest, LookupError,
    Record, RecordKind, Subject,
};
use itertools::{Either, EitherOrBoth, Itertools as _};

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::moment::last_missing;

/// The pause before the index is asked again after damage.
const RETRY: Duration = Duration::from_millis(500);

/// The approximate size of the events to read at once, and of the items to read ahead.
const CHUNK_BYTES: usize = 1 << 20;

/// How much more is read ahead while memory is free.
const EXTRA_BYTES: usize = 32 << 20;

/// The approximate memory for an item, besides its key and its values.
const ITEM_BYTES: usize = 192;

/// What is read. It must not be used after an error: events are missing, or the deadline has passed.
pub type Items<'a, T> = Box<dyn Iterator<Item = Result<T, PastError>> + Send + 'a>;

/// An item, and the event that it still needs.
pub(super) type Unread<T> = (T, Option<EventNumber>);

/// The first refresh of each key: the last event before it, and the deadline that it has replaced.
pub(super) type Refreshes = HashMap<KeyPath, (EventNumber, Option<LogTime>)>;

/// Reads the event store for one request. Its methods block on disk reads.
#[derive(Clone, Debug)]
pub(super) struct Reader {
    pub(super) events: EventStore,
    pub(super) hold: Hold,
    pub(super) deadline: Deadline,
}

impl Reader {
    /// Finds the keys that some events have changed.
    pub(super) fn changed(
        &self,
        of: Subject<'_>,
        span: EventSpan,
    ) -> Result<ChangedKeys, PastError> {
        // The index may outlast events. Once a stream has begun, no status can say that they are missing.
        let is_missing =
            |gap: &Range<Position>| gap.start.event < span.upto && span.after < gap.end.event;
        if matches!(of, Subject::Subtree(_))
            && let Some(gap) = self.events.gaps().into_iter().find(is_missing)
        {
            return Err(PastError::NotStored { at: gap.end });
        }
        let found = self.events.changed_keys(of, span, &self.hold, || self.is_late());
        found.map_err(|error| self.failed(error))
    }

    /// Waits until what a stream has found damaged is restored, or the index has caught up with it.
    pub(super) async fn recover(
        &self,
        past: &Past,
        (key, changed): (&KeyPath, &mut ChangedKeys),
        mut error: PastError,
    ) -> Result<(), PastError> {
        loop {
            let stored = past.wait_until_stored(error.clone(), self.deadline);
            self.hold.unless_ended(stored).await.ok_or(Unavailable::Late)??;
            let Some(span) = changed.clear_if_damaged(&self.hold) else { return Ok(()) };
            match busy(true, || self.changed(Subject::Subtree(key), span)) {
                Ok(found) => *changed = found,
                Err(missing @ PastError::NotStored { .. }) => error = missing,
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Finds the first of some events that has changed the only key of a range.
    pub(super) fn first_change(
        &self,
        key: &KeyRange,
        span: EventSpan,
    ) -> Result<Option<(EventNumber, Effect)>, PastError> {
        self.events.first_change(key, span, || self.is_late()).map_err(|error| self.failed(error))
    }

    /// Returns the keys of a cursor.
    pub(super) fn keys<'a>(&'a self, cursor: ChangeCursor<'a>) -> Items<'a, ChangedKey> {
        Box::new(cursor.map(|found| {
            self.deadline.check()?;
            found.map_err(|error| self.failed(error))
        }))
    }

    /// Returns the changed files at and below a key, in byte order, each with its last change too.
    pub(super) fn subtree<'a>(
        &'a self,
        changed: &'a ChangedKeys,
        top: &'a KeyPath,
    ) -> impl Iterator<Item = Result<(KeyPath, ChangedKey), PastError>> + Send {
        let below = KeyRange::below(top);
        let own = (!below.holds(top)).then(|| KeyRange::of(top));
        let ranges = own.into_iter().chain([below]);
        let found = ranges.flat_map(|range| self.keys(changed.files(&range).with_last()));
        found.filter_map_ok(|it| {
            Some((KeyPath::from_bytes(&it.key).filter(|key| top.covers(key))?, it))
        })
    }

    /// Returns a key as it was before an event. Unless `needs_value`, its value may be left empty.
    pub(super) fn replaced_by(
        &self,
        event: EventNumber,
        needs_value: bool,
    ) -> Result<KeyState, PastError> {
        self.deadline.check()?;
        self.events
            .replaced_by(event, needs_value)
            .ok_or_else(|| self.failed(LookupError::NotStored))
    }

    /// Returns the change of an event. Unless `needs_previous`, the previous value may be left empty.
    pub(super) fn change(
        &self,
        event: EventNumber,
        needs_previous: bool,
    ) -> Result<KeyChange, PastError> {
        self.deadline.check()?;
        self.events.change(event, needs_previous).ok_or_else(|| self.failed(LookupError::NotStored))
    }

    /// Passes the records of interest between two positions to a function, until that returns `false`. Returns
    /// whether it has passed all.
    pub(super) fn visit(
        &self,
        (from, to): (Position, Position),
        interest: Interest,
        mut each: impl FnMut(&Record) -> Result<bool, PastError>,
    ) -> Result<bool, PastError> {
        let (mut records, mut reached) = (self.events.after(from, interest), from);
        while reached < to {
            self.deadline.check()?;
            let Some(chunk) = records.next(CHUNK_BYTES)? else { break };
            for record in chunk.stored.iter().take_while(|record| record.position <= to) {
                if !each(record)? {
                    return Ok(false);
                }
            }
            reached = chunk.reached;
        }
        Ok(true)
    }

    /// Finds the refreshes at and below a key. They are no events, so the key index does not have them.
    pub(super) fn refreshes(
        &self,
        top: &KeyPath,
        between: (Position, Position),
    ) -> Result<Refreshes, PastError> {
        let mut first = Refreshes::new();
        self.visit(between, Interest::Refreshes(top.clone()), |record| {
            if let RecordKind::Refresh(refresh) = &record.kind
                && !first.contains_key(&refresh.event().key)
            {
                let key = refresh.event().key.clone();
                self.hold.add(ITEM_BYTES + key.as_bytes().len())?;
                first.insert(key, (record.position.event, refresh.undo().deadline));
            }
            Ok(true)
        })?;
        Ok(first)
    }

    /// Completes items with their events, `first` at once, and then more and more. The events are read in the
    /// order of the store, so that those in one block decode it once.
    pub(super) fn read_ahead<'a, T: Send + 'a>(
        &'a self,
        mut items: impl Iterator<Item = Result<Unread<T>, PastError>> + Send + 'a,
        first: usize,
        size: fn(&T) -> usize,
        read: impl Fn(&mut T, EventNumber) -> Result<(), PastError> + Send + 'a,
    ) -> Items<'a, T> {
        let (mut ahead, mut count) = (VecDeque::<Unread<T>>::new(), first.clamp(1, 512));
        let mut extra = None;
        let mut next = move || {
            if ahead.is_empty() {
                let more = extra.as_ref().map_or(0, Reservation::bytes);
                let (max, mut bytes) = (CHUNK_BYTES + usize::try_from(more).unwrap_or(0), 0);
                while ahead.len() < count
                    && bytes < max / 2
                    && let Some(item) = items.next().transpose()?
                {
                    bytes += ITEM_BYTES + size(&item.0);
                    ahead.push_back(item);
                }
                let unread = ahead.iter_mut().filter(|(_, event)| event.is_some());
                for (item, event) in unread.sorted_unstable_by_key(|(_, event)| *event) {
                    // What does not fit is read one by one.
                    let Some(event) = event.take_if(|_| bytes < max) else { break };
                    read(item, event)?;
                    bytes += size(item);
                }
                count = count.saturating_mul(4);
                if bytes >= max / 2 && extra.is_none() {
                    extra = self.hold.extra(EXTRA_BYTES);
                }
            }
            let Some((mut item, event)) = ahead.pop_front() else { return Ok(None) };
            event.map_or(Ok(()), |event| read(&mut item, event))?;
            Ok(Some(item))
        };
        Box::new(std::iter::from_fn(move || next().transpose()))
    }

    pub(super) fn failed(&self, error: LookupError) -> PastError {
        match error {
            LookupError::NotStored => {
                PastError::not_stored(last_missing(&self.events).unwrap_or_default())
            }
            LookupError::NoMemory(shortage) if shortage.needed <= shortage.max => shortage.into(),
            // No gap has the newest position, so the request is tried again, while the index catches up.
            LookupError::IndexDamaged | LookupError::NoMemory(_) => {
                PastError::NotStored { at: self.events.newest() }
            }
            LookupError::Cancelled => Unavailable::Late.into(),
        }
    }

    fn is_late(&self) -> bool {
        self.deadline.check().is_err()
    }
}

/// Merges current items with changed ones, which replace those that are equal in the `order` of both.
pub(super) fn merge<N, C>(
    now: impl Iterator<Item = N>,
    changed: impl Iterator<Item = Result<C, PastError>>,
    order: impl Fn(&N, &C) -> Ordering,
) -> impl Iterator<Item = Result<Either<N, C>, PastError>> {
    let order = move |now: &N, changed: &Result<C, PastError>| {
        changed.as_ref().map_or(Ordering::Greater, |changed| order(now, changed))
    };
    now.merge_join_by(changed, order).map(|found| match found {
        EitherOrBoth::Left(now) => Ok(Either::Left(now)),
        EitherOrBoth::Right(changed) | EitherOrBoth::Both(_, changed) => changed.map(Either::Right),
    })
}
