//! The events of a watch that are older than the ring.
//!
//! ```text
//! wanted event ─▶ event store ─▶ ring
//!                  └ a gap ─┬─▶ another machine that stores it
//!                           └─▶ filled from the log        whichever is first
//! ```
//!
//! A watch reads part after part, each when its client has taken the one before. It holds nothing
//! in between but the events that are not returned yet. Under constant writes, all readers together
//! use at most a third of a core.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::{Memory, Pool, Reservation};
use etcd_base::util::blocking::{blocking, with_cpu_time};
use etcd_base::util::task;
use etcd_cluster::publishing::cursor::Cursor;
use etcd_log::KeyPath;
use etcd_projections::{KeyChange, Position, TreeEvent};
use etcd_storage::events::{EventStore, Interest, RecordKind};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::first_index::FirstIndex;
use super::handle::Past;
use super::room::Room;
use super::throttle::Throttle;
use super::watch_error::WatchError;
use crate::upkeep::Unfillable;

/// The limit of streams of commits that replay the log at the same time.
const REPLAYS: usize = 2;

/// The approximate size of the events to read at once: at least a block, which would otherwise be
/// decoded again for the next part.
const PART_BYTES: usize = 1 << 20;

/// The size to read at once while many events wait for their clients. A client that does not read holds
/// its part for as long as it stays connected.
const SMALL_PART_BYTES: usize = 16 << 10;

/// The size of a revision's changes that a watch returns together at most.
const REVISION_BYTES: usize = 64 << 20;

/// The same while many events wait for their clients. It is the largest message that gRPC clients accept
/// by default.
const CROWDED_REVISION_BYTES: usize = 4 << 20;

/// The delay before the store is read again, if the event is in no gap.
const PAUSE: Duration = Duration::from_millis(50);

/// The delay before a part that cannot be stored is looked at again.
const RETRY: Duration = Duration::from_millis(500);

/// How long other machines may take to return events if this one cannot read its log.
const OTHER_MACHINES_TIMEOUT: Duration = Duration::from_secs(3);

/// The limits that all readers share.
#[derive(Debug)]
pub(super) struct ReadLimits {
    readers: Semaphore,
    /// The permits for replays of the log, each of which needs a state of its own.
    pub(super) replays: Arc<Semaphore>,
    /// The view of the log has its own, since a stream keeps its permit for as long as its client takes.
    pub(super) log_views: Arc<Semaphore>,
    throttle: Throttle,
    pub(super) memory: Memory,
}

impl ReadLimits {
    pub(super) fn of(memory: Memory) -> Self {
        let readers = Semaphore::new(memory.plan().event_readers());
        let replays = Arc::new(Semaphore::new(REPLAYS));
        let log_views = Arc::new(Semaphore::new(1));
        Self { readers, replays, log_views, throttle: Throttle::default(), memory }
    }

    /// Counts events that wait for their client.
    pub(super) fn count(&self, bytes: usize) -> Reservation {
        self.memory.take(Pool::WatchEvents, bytes)
    }

    /// Returns the approximate size to read at once.
    pub(super) fn max_bytes(&self) -> usize {
        if self.revision_bytes() < REVISION_BYTES { SMALL_PART_BYTES } else { PART_BYTES }
    }

    /// Returns whether a watch may hold old events of this size: they are small, or it gets room for them.
    pub(super) fn admits(&self, bytes: u64, room: &mut Room) -> bool {
        bytes <= 2 * self.max_bytes() as u64 || room.try_to_fit(&self.memory, bytes)
    }

    /// Returns the size at which the changes of one revision are cut.
    pub(super) fn revision_bytes(&self) -> usize {
        match self.memory.room(Pool::WatchEvents) {
            0 => SMALL_PART_BYTES,
            _ if self.memory.used(Pool::WatchEvents) < REVISION_BYTES as u64 => REVISION_BYTES,
            _ => CROWDED_REVISION_BYTES,
        }
    }
}

/// Consecutive events below a prefix: as the v1 API has them, or as complete changes.
#[derive(Debug)]
pub(super) struct EventPart {
    pub(super) events: Vec<Arc<TreeEvent>>,
    pub(super) changes: Vec<KeyChange>,
    /// The position up to which there are no others. Index and time are 0 if they are not known.
    pub(super) reached: Position,
    size: Reservation,
    room: Room,
}

impl EventPart {
    pub(super) fn new(events: Vec<Arc<TreeEvent>>, reached: Position, limits: &ReadLimits) -> Self {
        let bytes = events.iter().map(|event| event.size()).sum();
        let (size, room) = (limits.count(bytes), Room::default());
        Self { events, changes: Vec::new(), reached, size, room }
    }
}

impl Past {
    /// Waits until the event of a cursor is stored.
    ///
    /// # Errors
    ///
    /// If that is not possible, and no other machine may have it.
    async fn until_stored(&self, cursor: Cursor) -> Result<(), Unfillable> {
        loop {
            let stored = match &self.events {
                Some(events) => self.upkeep.until_stored(events, cursor).await,
                None => Err(Unfillable::Store),
            };
            match stored {
                Err(Unfillable::Store | Unfillable::Erasing) if self.others.exist() => {
                    tokio::time::sleep(RETRY).await;
                }
                stored => return stored,
            }
        }
    }
}

/// What a watch reads. Other machines serve only events.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Events,
    /// Also refreshes: after a position, or from the cursor on.
    Refreshes(Option<Position>),
    /// Complete changes, instead of events.
    Changes(Interest),
}

/// Reads old events below a prefix, from a position on.
#[derive(Debug)]
pub(super) struct EventSource {
    past: Past,
    prefix: KeyPath,
    first_index: FirstIndex,
    /// Where the last part ended.
    reached: Option<Position>,
    /// A missing event after the cursor, without which the last read could not tell what is erased.
    lacked: Option<Cursor>,
    /// When the throttle permits the next read.
    free_at: Option<Instant>,
    wanted: Wanted,
}

impl EventSource {
    pub(super) fn new(
        past: Past,
        prefix: KeyPath,
        first_index: FirstIndex,
        wanted: Wanted,
    ) -> Self {
        Self { past, prefix, first_index, reached: None, lacked: None, free_at: None, wanted }
    }

    /// As [`Self::next`], with room for a large event, which comes alone. Several events get none: a client that
    /// does not take the first would keep it for ever. A watch of changes holds several parts, so it has its own.
    async fn next_with_room(&mut self, cursor: Cursor) -> Result<EventPart, WatchError> {
        let (reached, mut room) = (self.reached, Room::default());
        loop {
            let mut part = self.next(cursor).await?;
            let bytes = if part.events.len() == 1 { part.size.bytes() } else { 0 };
            if self.past.limits.admits(bytes, &mut room) {
                room.shrink_to(bytes);
                part.size.set(part.size.bytes() - room.bytes());
                part.room = room;
                self.skip_to_first_index(&mut part).await;
                return Ok(part);
            }
            drop(part);
            self.reached = reached;
            room = Room::wait_for(&self.past.limits.memory, bytes).await;
        }
    }

    /// Removes the events that precede the first index.
    async fn skip_to_first_index(&mut self, part: &mut EventPart) {
        let first_index = self.first_index;
        let FirstIndex::Awaited(awaited) = first_index else {
            part.events.retain(|event| first_index.admits(event));
            return;
        };

        // Only its position tells the key of an expired lease from one that the previous command has deleted.
        let mut end_of_previous = None;
        if let Some(events) = self.past.events.clone()
            && part.reached.index >= first_index.lowest()
        {
            end_of_previous =
                blocking(move || events.position_at_index(first_index.lowest())).await;
        }
        let follows_previous = |number| end_of_previous.is_some_and(|end| number > end.event);
        part.events.retain(|event| first_index.admits(event) || follows_previous(event.number));

        if part.reached.index >= awaited || follows_previous(part.reached.event.next()) {
            self.first_index = FirstIndex::Any;
        }
    }

    /// Returns the next part from the cursor on, waiting for it if necessary.
    async fn next(&mut self, cursor: Cursor) -> Result<EventPart, WatchError> {
        loop {
            if let Some(part) = self.next_stored(cursor).await {
                return Ok(part);
            }
            if let Some(oldest) = self.past.oldest_if_gone(cursor) {
                return Err(WatchError::Gone { cursor, oldest });
            }
            // Another machine may not know of an erasure yet.
            if self.wanted != Wanted::Events || self.past.has_erased(&self.prefix, cursor) {
                self.until_stored_here(self.lacked.unwrap_or(cursor)).await?;
                continue;
            }
            let Self { past, prefix, first_index, .. } = self;
            let mut elsewhere = pin!(past.read_elsewhere(cursor, prefix, first_index.lowest()));
            let stored = tokio::select! {
                received = &mut elsewhere => return received,
                stored = past.until_stored(cursor) => stored,
            };
            match stored {
                Ok(()) => tokio::time::sleep(PAUSE).await,
                Err(Unfillable::Erasing) if past.upkeep.erasure_failure().is_none() => {
                    tokio::time::sleep(RETRY).await;
                }
                Err(Unfillable::Store | Unfillable::Erasing) => return Err(WatchError::NoStore),
                Err(Unfillable::Log(error)) if past.others.exist() => {
                    let in_time = tokio::time::timeout(OTHER_MACHINES_TIMEOUT, elsewhere).await;
                    return in_time.unwrap_or(Err(WatchError::Log(error)));
                }
                Err(Unfillable::Log(error)) => return Err(WatchError::Log(error)),
            }
        }
    }

    /// Waits until this machine stores the event of a cursor.
    async fn until_stored_here(&self, cursor: Cursor) -> Result<(), WatchError> {
        let events = self.past.events.as_ref().ok_or(WatchError::NoStore)?;
        match self.past.upkeep.until_stored(events, cursor).await {
            Ok(()) => tokio::time::sleep(PAUSE).await,
            // The log of that time is still being fetched from another machine.
            Err(_) if self.past.upkeep.is_fetching() => tokio::time::sleep(RETRY).await,
            Err(Unfillable::Erasing) if self.past.upkeep.erasure_failure().is_none() => {
                tokio::time::sleep(RETRY).await;
            }
            Err(Unfillable::Store | Unfillable::Erasing) => return Err(WatchError::NoStore),
            Err(Unfillable::Log(error)) => return Err(WatchError::Log(error)),
        }
        Ok(())
    }

    /// Returns the next part from this machine's store; `None` if it is not there.
    pub(super) async fn next_stored(&mut self, cursor: Cursor) -> Option<EventPart> {
        let (past, events) = (&self.past, self.past.events.clone()?);
        if let Some(free_at) = self.free_at.take() {
            tokio::time::sleep_until(free_at).await;
        }
        let _permit = past.limits.readers.acquire().await.ok()?;
        let max_bytes = past.limits.max_bytes();
        // Events before the oldest kept entry are gone, even if a file still has them. An entry that
        // is missing may only not be here yet.
        let is_all_kept = past.log.missing().is_some();
        let after = match self.wanted {
            // A cursor does not tell which refreshes were read.
            Wanted::Refreshes(start) => self.reached.or(start),
            Wanted::Events | Wanted::Changes(_) => self.reached.take(),
        };
        let interest = match &self.wanted {
            Wanted::Changes(interest) => interest.clone(),
            Wanted::Events | Wanted::Refreshes(_) => Interest::below(&self.prefix),
        };
        let is_range = matches!(self.wanted, Wanted::Changes(_));
        let oldest = past.log.oldest().1;
        let begun = Instant::now();
        let reading = move || {
            let after = after.or_else(|| position_before(&events, cursor));
            let after = after.filter(|after| is_all_kept || after.index >= oldest)?;
            let mut reader = events.after(after, interest);
            // The first event may be all that a watch of the v1 API waits for.
            let chunk = if is_range { reader.next_many(max_bytes) } else { reader.next(max_bytes) };
            Some((after, chunk))
        };
        let (read, work) = blocking(|| with_cpu_time(reading)).await;
        self.lacked = None;
        let chunk = match read? {
            (_, Ok(chunk)) => chunk?,
            (after, Err(gap)) => {
                self.lacked = (gap.at > after).then(|| Cursor::Number(gap.at.event.next()));
                return None;
            }
        };
        let newest = past.published.index();
        // Simulated time does not pass during the work, so a simulation stays deterministic.
        let work = work.min(begun.elapsed());
        let rest = past.limits.throttle.rest_after(work, chunk.stored.len(), newest);
        self.free_at = (!rest.is_zero()).then(|| Instant::now() + rest);
        self.reached = Some(chunk.reached);
        // The store has events shortly before the state that they lead to is published.
        let has_reached = past.published.wait_for(|now| now.state.position() >= chunk.reached);
        drop(has_reached.await?);
        let (mut events, mut changes) = (Vec::new(), Vec::new());
        for record in chunk.stored {
            match record.kind {
                RecordKind::Change(change) if is_range => changes.push(change),
                RecordKind::Change(change) => events.push(Arc::clone(change.event())),
                RecordKind::Refresh(it) if matches!(self.wanted, Wanted::Refreshes(_)) => {
                    events.push(Arc::clone(it.event()));
                }
                RecordKind::Refresh(_) | RecordKind::Command | RecordKind::Tick => {}
            }
        }
        Some(EventPart { changes, ..EventPart::new(events, chunk.reached, &past.limits) })
    }
}

/// Returns the position before the first event of a cursor, if it is stored.
fn position_before(events: &EventStore, cursor: Cursor) -> Option<Position> {
    match cursor {
        Cursor::Index(index) => events.position_before_index(index),
        Cursor::Number(number) => events.position_before_event(number),
    }
}

/// The old events of a watch.
///
/// A read runs in a task, which ends with the watch. If its caller stops waiting, it still finishes and
/// returns its permit, and the next call gets its result.
#[derive(Debug)]
pub(super) struct OldEvents {
    /// `None` during a read, which owns it.
    source: Option<EventSource>,
    reading: JoinSet<(EventSource, Result<EventPart, WatchError>)>,
}

impl OldEvents {
    pub(super) fn new(source: EventSource) -> Self {
        Self { source: Some(source), reading: JoinSet::new() }
    }

    /// Returns whether all later events belong to the watch, whatever their index.
    pub(super) fn takes_any_index(&self) -> bool {
        self.source.as_ref().is_some_and(|source| matches!(source.first_index, FirstIndex::Any))
    }

    /// Returns the next part from the cursor on. The cursor must not change during a read.
    pub(super) async fn next(&mut self, cursor: Cursor) -> Result<EventPart, WatchError> {
        if let Some(mut source) = self.source.take() {
            task::spawn_in(&mut self.reading, async move {
                let part = source.next_with_room(cursor).await;
                (source, part)
            });
        }
        let (source, part) = match self.reading.join_next().await {
            Some(Ok(read)) => read,
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // Only the end of the runtime cancels the task.
            Some(Err(_)) | None => return Err(WatchError::Shutdown),
        };
        self.source = Some(source);
        part
    }
}
