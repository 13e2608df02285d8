//! Watches: the events that match a filter, in order, without gaps or repeats.
//!
//! ```text
//! ┌─▶ older than the ring? ─▶ event store ─┐
//! ├─▶ in the ring? ────────────────────────┼─▶ event
//! └─▶ wait for a signal                    │
//!  ▲                                       │
//!  └───────────────────────────────────────┘
//! ```
//!
//! Refreshes are only in the event store. A watch that asks for them reads everything from there.
//!
//! A watch pulls its events. Nothing is queued for it, so a slow watch costs no memory. If it falls
//! behind the ring, it continues in the event store.
//!
//! The position of a watch is available at any time. It never includes a matching event that was
//! not returned yet.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::Arc;

use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::filter::Filter;
use etcd_cluster::publishing::watch_hub::Listener;
use etcd_cluster::reads_and_writes::read_barrier::Barrier;
use etcd_cluster::reads_and_writes::{Permit, Shutdown};
use etcd_log::{EventNumber, Index};
use etcd_projections::{KeyTree, Position, Skipped, TreeChange, TreeEvent, WatchRing};
use tokio::sync::futures::Notified;

use super::first_index::FirstIndex;
use super::handle::Past;
use super::mirror_gaps::gap_from_cursor;
use super::old_events::{EventPart, EventSource, OldEvents, Wanted};
use super::unconfirmed_start::UnconfirmedStart;
use super::watch_error::{WatchError, check_after_skipped};

/// Where a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the next event.
    Now,
    /// At the first event with this index or a later one. A watch that has to wait for that command also
    /// returns the expiries that happen directly before it.
    Index(Index),
    /// At the event after this one.
    After(EventNumber),
}

impl Start {
    /// Returns the start in a log that ends at a position, and so never reaches a later one.
    fn not_beyond(self, end: Position) -> Self {
        match self {
            Self::Index(index) if index > end.index => Self::Now,
            Self::After(event) if event > end.event => Self::Now,
            start => start,
        }
    }
}

/// The position of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    /// Every event up to here was returned, or does not match. While the watch is behind the ring,
    /// index and time may be unknown; they are 0 or too low then.
    Upto(Position),
    /// The watch has not reached its first index yet.
    NothingBefore(Index),
}

/// A watch.
#[derive(Debug)]
pub struct Watch {
    past: Past,
    filter: Filter,
    /// Where it continues. It never passes the start of a gap of a mirror.
    cursor: Cursor,
    first_index: FirstIndex,
    /// A lower bound of the position. Its event number is replaced by that of the cursor.
    seen: Position,
    listener: Listener,
    /// Where the watch reads while it is behind the ring, or always, if it asks for refreshes.
    behind: Option<Box<Behind>>,
    unconfirmed: Option<Box<UnconfirmedStart>>,
    shutdown: Shutdown,
    permit: Permit,
}

/// The state of a watch that reads the event store.
#[derive(Debug)]
struct Behind {
    old_events: OldEvents,
    /// Matching events that were read, and not returned yet.
    waiting: VecDeque<Arc<TreeEvent>>,
    /// What was read last, which counts towards the memory of all watches while events wait.
    part: Option<EventPart>,
    /// The position up to which a watch that asks for refreshes has read; `None` for all others.
    read_upto: Option<Position>,
}

impl Behind {
    fn new(source: EventSource, read_upto: Option<Position>) -> Box<Self> {
        let (old_events, waiting) = (OldEvents::new(source), VecDeque::new());
        Box::new(Self { old_events, waiting, part: None, read_upto })
    }

    /// Returns whether a watch that asks for refreshes has something to read; `None` for all others.
    fn has_more(&self, now: Position) -> Option<bool> {
        Some(!self.waiting.is_empty() || self.read_upto? < now)
    }

    /// Returns where to read next.
    fn cursor(&self, cursor: Cursor) -> Cursor {
        match self.read_upto {
            Some(upto) if upto != Position::default() => Cursor::Index(upto.index.next()),
            Some(_) | None => cursor,
        }
    }
}

impl Watch {
    pub(super) fn new(
        past: Past,
        filter: Filter,
        start: Start,
        permit: Permit,
        barrier: &Barrier,
    ) -> Self {
        let listener = past.published.listen(&filter);
        let now = past.published.position();
        let start = if past.is_replay { start.not_beyond(now) } else { start };
        let next_event = Cursor::Number(now.event.next());
        let (cursor, first_index, seen) = match start {
            Start::Now => (next_event, FirstIndex::Any, now),
            // Only expiries can come before the next command.
            Start::Index(index) if index == now.index.next() => (next_event, FirstIndex::Any, now),
            Start::Index(index) if index > now.index => {
                (next_event, FirstIndex::Awaited(index), now)
            }
            Start::Index(index) => {
                let index = index.max(Index(1));
                (Cursor::Index(index), FirstIndex::Applied(index), upto(index))
            }
            Start::After(EventNumber(number)) => {
                let cursor = Cursor::Number(EventNumber(number.saturating_add(1)));
                (cursor, FirstIndex::Any, Position::default())
            }
        };
        let behind = filter.actions.refresh.then(|| {
            let after = cursor.is_after(now).then_some(now);
            let wanted = Wanted::Refreshes(after);
            let prefix = filter.prefix.clone();
            let source = EventSource::new(past.clone(), prefix, first_index, wanted);
            Behind::new(source, Some(after.unwrap_or_default()))
        });
        let unconfirmed = match start {
            Start::After(after) if after > now.event => {
                Some(Box::new(UnconfirmedStart { after, barrier: barrier.clone() }))
            }
            Start::After(_) | Start::Index(_) | Start::Now => None,
        };
        let shutdown = past.end_of_watches.clone();
        Self {
            past,
            filter,
            cursor,
            first_index,
            seen,
            listener,
            behind,
            unconfirmed,
            shutdown,
            permit,
        }
    }

    /// Waits until the start of the watch is known to be in the history of the cluster.
    ///
    /// # Errors
    ///
    /// If it is beyond the newest event, or the machine shuts down.
    pub async fn confirm_start(&mut self) -> Result<(), WatchError> {
        if let Some(start) = &self.unconfirmed {
            tokio::select! {
                confirmed = Box::pin(start.confirm(&self.past.published)) => confirmed?,
                () = self.shutdown.begun() => return Err(WatchError::Shutdown),
            }
            self.unconfirmed = None;
        }
        Ok(())
    }

    /// Returns the position of the watch, from which another one can continue.
    pub fn seen(&mut self) -> Seen {
        // Skips events since the last call that do not match.
        let _may_have_found = self.advance();
        // A client that continues from here must meet the gap too.
        if let Err(WatchError::Gap(gap)) = self.check_before_gap(self.cursor) {
            return Seen::Upto(gap.start.position);
        }
        match (self.cursor, self.first_index) {
            (Cursor::Index(index), _) | (_, FirstIndex::Awaited(index)) => {
                Seen::NothingBefore(index)
            }
            (Cursor::Number(next), FirstIndex::Any | FirstIndex::Applied(_)) => {
                let event = EventNumber(next.0.saturating_sub(1));
                Seen::Upto(Position { event, ..self.seen })
            }
        }
    }

    /// Waits for the next event. Cancelling this call loses no event.
    ///
    /// # Errors
    ///
    /// If the machine shuts down, the event is no longer kept, the start is beyond the newest event of
    /// the cluster, or the client has lost its permission to read the events.
    pub async fn next(&mut self) -> Result<Arc<TreeEvent>, WatchError> {
        self.confirm_start().await?;
        loop {
            let signal = self.listener.signal();
            let mut notified = pin!(signal.notified());
            // Events published from here on are not missed.
            notified.as_mut().enable();
            let is_behind = match self.look_up()? {
                RingLookup::Found(found) => return self.take(found),
                RingLookup::Behind => true,
                RingLookup::Nothing if self.past.is_replay => return Err(WatchError::EndOfReplay),
                RingLookup::Nothing => false,
            };
            if !is_behind {
                tokio::select! {
                    () = notified => continue,
                    () = self.shutdown.begun() => return Err(WatchError::Shutdown),
                }
            }
            let notified = (!self.past.is_replay).then_some(notified);
            // Boxed: few watches are behind for long, and otherwise the future of each would be larger.
            if let Some(found) = Box::pin(self.next_old(notified)).await? {
                return self.take(found);
            }
        }
    }

    /// As [`Self::next`], but returns `None` once the watch has passed the event `end`, or would have to wait for a
    /// new event.
    pub async fn next_upto(
        &mut self,
        end: EventNumber,
    ) -> Result<Option<Arc<TreeEvent>>, WatchError> {
        self.confirm_start().await?;
        loop {
            let found = match self.look_up()? {
                _ if self.has_passed(end) => return Ok(None),
                RingLookup::Found(found) => Some(found),
                RingLookup::Behind => Box::pin(self.next_old(None)).await?,
                RingLookup::Nothing => return Ok(None),
            };
            if let Some(found) = found {
                return self.take(found).map(Some);
            }
        }
    }

    /// Returns further events that were read from the store with the last one: as many as fit into `max_bytes`, until the
    /// watch has passed the event `end`. It never waits, and leaves errors to [`Self::next`].
    pub fn already_read(&mut self, max_bytes: usize, end: EventNumber) -> Vec<Arc<TreeEvent>> {
        let mut events = Vec::new();
        let mut bytes = 0;
        if self.behind.is_none()
            || self.has_gap_ahead()
            || self.permit.check(&self.past.published).is_err()
        {
            return events;
        }
        while !self.has_passed(end)
            && let Some(behind) = &mut self.behind
            && let Some(event) = behind.waiting.pop_front_if(|it| bytes + it.size() <= max_bytes)
        {
            bytes += event.size();
            self.pass(&event);
            events.push(event);
        }
        events
    }

    fn has_passed(&self, event: EventNumber) -> bool {
        matches!(self.cursor, Cursor::Number(next) if next > event)
    }

    /// Returns whether it is one of a served replay, and so ends by itself.
    pub fn is_of_replay(&self) -> bool {
        self.past.is_replay
    }

    /// Returns the newest event of this machine.
    pub fn newest(&self) -> EventNumber {
        self.past.published.position().event
    }

    /// Notes that the returned event takes no memory any more. Asking for the next one does so too.
    pub fn release_returned(&mut self) {
        if let Some(behind) = self.behind.as_mut().filter(|behind| behind.waiting.is_empty()) {
            behind.part = None;
        }
    }

    /// Returns whether the next event is older than the ring.
    pub fn is_behind(&self) -> bool {
        self.next_in(self.past.published.now().state.ring()).is_none()
    }

    /// Returns whether the watch will end at a gap of a mirror.
    pub fn has_gap_ahead(&self) -> bool {
        gap_from_cursor(self.past.published.now().state.tree(), self.cursor).is_some()
    }

    /// As [`Self::advance`], but fails at a shutdown or a gap.
    fn look_up(&mut self) -> Result<RingLookup, WatchError> {
        if self.shutdown.has_begun() {
            return Err(WatchError::Shutdown);
        }
        let lookup = self.advance();
        self.check_before_gap(self.cursor)?;
        Ok(lookup)
    }

    /// Advances to the next event in the ring, and not past it.
    fn advance(&mut self) -> RingLookup {
        let now = self.past.published.now();
        let position = now.state.position();
        match self.behind.as_ref().and_then(|behind| behind.has_more(position)) {
            Some(true) => return RingLookup::Behind,
            Some(false) => return RingLookup::Nothing,
            None => {}
        }
        let Some(mut number) = self.next_in(now.state.ring()) else { return RingLookup::Behind };
        // The ring has what was read from the store and not returned yet.
        self.behind = None;
        if matches!(self.first_index, FirstIndex::Awaited(_))
            && let Some(first) = self.first_index.first_event_in(&now.state)
        {
            number = number.max(first);
            self.first_index = FirstIndex::Any;
        }
        let ring = now.state.ring();
        if let Some(event) = ring.events_since(number).find(|event| self.wants(event)) {
            self.cursor = up_to_gap(self.cursor, event.number, now.state.tree());
            self.seen.index = upto(event.index).index;
            return RingLookup::Found(Arc::clone(event));
        }
        let next = now.state.position().event.next();
        // The cursor of a watch that starts in the future stays where it is.
        self.cursor = up_to_gap(self.cursor, next.max(number), now.state.tree());
        self.seen = now.state.position();
        RingLookup::Nothing
    }

    /// Returns the event number at which to continue in the ring, or `None` if the ring does not
    /// reach back that far.
    fn next_in(&self, ring: &WatchRing) -> Option<EventNumber> {
        match self.cursor {
            // The listener would skip the expiry of a lease, by which its keys are recognized.
            Cursor::Number(number) if self.first_index.needs_events_before(ring) => {
                ring.holds_from(number).then_some(number)
            }
            Cursor::Number(number) => {
                Some(self.listener.next_from(number)).filter(|number| ring.holds_from(*number))
            }
            Cursor::Index(index) => ring.reaches_back_to(index).then(|| ring.first_at(index)),
        }
    }

    /// Returns the next event that is older than the ring. Returns `None` if none was found yet:
    /// the ring may have the next one.
    ///
    /// A watch that asks for refreshes waits here for `notified`, if there is one, once it has read
    /// everything. That must be enabled.
    async fn next_old(
        &mut self,
        notified: Option<Pin<&mut Notified<'_>>>,
    ) -> Result<Option<Arc<TreeEvent>>, WatchError> {
        // The ring begins after skipped numbers, so each watch from before them gets here.
        check_after_skipped(self.cursor, Skipped::of(self.past.published.now().state.tree()))?;
        let now = self.past.published.position();
        let behind = self.behind.get_or_insert_with(|| {
            let prefix = self.filter.prefix.clone();
            let source =
                EventSource::new(self.past.clone(), prefix, self.first_index, Wanted::Events);
            Behind::new(source, None)
        });
        let cursor = self.cursor;
        if behind.waiting.is_empty() {
            behind.part = None;
            let from = behind.cursor(cursor);
            let mut part = tokio::select! {
                part = behind.old_events.next(from) => part?,
                () = self.shutdown.begun() => return Err(WatchError::Shutdown),
            };
            let events = std::mem::take(&mut part.events).into_iter();
            let is_selected = |event: &Arc<TreeEvent>| {
                is_next(event, cursor)
                    && self.filter.passes(event)
                    && !self.permit.excludes(&event.key)
            };
            behind.waiting = events.filter(is_selected).collect();
            behind.read_upto = behind.read_upto.map(|_| part.reached);
            behind.part = Some(part);
        }
        let next = behind.waiting.pop_front();
        if next.is_none()
            && let Some(part) = behind.part.take()
        {
            let next = part.reached.event.next();
            // The cursor of a watch that starts in the future stays where it is.
            let is_ahead = match self.cursor {
                Cursor::Number(number) => next < number,
                Cursor::Index(index) => behind.read_upto.is_some_and(|upto| upto.index < index),
            };
            if !is_ahead {
                self.cursor = up_to_gap(self.cursor, next, self.past.published.now().state.tree());
            }
            if behind.old_events.takes_any_index() {
                self.first_index = FirstIndex::Any;
            }
            self.seen = self.seen.max(part.reached);
        }
        // Changes of other keys do not notify this watch. Without this wait, it would spin under
        // constant writes.
        if next.is_none()
            && behind.read_upto.is_some_and(|upto| upto >= now)
            && let Some(notified) = notified
        {
            tokio::select! {
                () = notified => {}
                () = self.shutdown.begun() => return Err(WatchError::Shutdown),
            }
        }
        Ok(next)
    }

    /// Updates the position for an event that is returned, if the client may still read it.
    fn take(&mut self, found: Arc<TreeEvent>) -> Result<Arc<TreeEvent>, WatchError> {
        self.permit.check(&self.past.published)?;
        self.check_before_gap(Cursor::Number(found.number))?;
        self.pass(&found);
        Ok(found)
    }

    fn pass(&mut self, event: &TreeEvent) {
        let TreeEvent { index, number, time, .. } = *event;
        self.cursor = Cursor::Number(number.next());
        if matches!(self.first_index, FirstIndex::Awaited(_)) {
            self.first_index = FirstIndex::Any;
        }
        // More events may have the same index.
        self.seen = Position { event: number, time, ..upto(index) };
    }

    /// Ends the watch of a mirror, if its next event is in a gap or after one.
    fn check_before_gap(&self, next: Cursor) -> Result<(), WatchError> {
        let gap = gap_from_cursor(self.past.published.now().state.tree(), self.cursor);
        let reached = gap.filter(|gap| next.is_after(gap.start.position));
        reached.map_or(Ok(()), |gap| Err(WatchError::Gap(Box::new(gap))))
    }

    fn wants(&self, event: &TreeEvent) -> bool {
        self.first_index.admits(event)
            && self.filter.passes(event)
            && !self.permit.excludes(&event.key)
    }
}

/// Returns the cursor at an event, or at the start of a gap between another cursor and that event.
fn up_to_gap(from: Cursor, next: EventNumber, tree: &KeyTree) -> Cursor {
    let gap = gap_from_cursor(tree, from);
    Cursor::Number(gap.map_or(next, |gap| next.min(gap.start.position.event.next())))
}

/// Returns whether an event is not before a cursor. A refresh has the number of the last event.
fn is_next(event: &TreeEvent, cursor: Cursor) -> bool {
    let is_refresh = matches!(event.change, TreeChange::Refresh { .. });
    match cursor {
        Cursor::Number(number) if is_refresh => event.number.next() >= number,
        Cursor::Number(number) => event.number >= number,
        Cursor::Index(index) => event.index >= index,
    }
}

/// Returns the position after all commands before this one.
fn upto(index: Index) -> Position {
    Position { index: Index(index.0.saturating_sub(1)), ..Position::default() }
}

enum RingLookup {
    Found(Arc<TreeEvent>),
    /// The ring does not reach back that far.
    Behind,
    Nothing,
}
