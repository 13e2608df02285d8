//! The gaps in the event store: which part is filled next, and who waits for it.
//!
//! ```text
//! stored │ ········ gap ········ │ stored          request ─▶ the store ─▶ a gap ─▶ waits
//!        ├─ part ─┬─ part ─┬─────┤                                           wanted │ ▲ stored, or
//!                 └────────┴─ checkpoints                                           ▼ │ not possible
//!                                                                                   fill
//! ```
//!
//! Each part begins at a checkpoint, so that any of them can be filled without those before it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_cluster::publishing::cursor::Cursor;
use etcd_cluster::publishing::replay::ReplayError;
use etcd_log::{EventNumber, Index, LogTime, RaftIndex};
use etcd_projections::Position;
use etcd_storage::checkpoint::CheckpointFile;
use etcd_storage::directory::log_stream::LogSource;
use etcd_storage::events::EventStore;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The interval at which a request looks at the store again: not only the filling of gaps adds
/// events to it.
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a part is left alone whose log cannot be read, unless the log or the store changes.
const RETRY_AFTER_DAMAGE: Duration = Duration::from_mins(10);

/// The same for a part that cannot be stored.
const RETRY: Duration = Duration::from_mins(1);

/// The gaps, and the requests that wait for them.
#[derive(Debug, Default)]
pub(crate) struct RefillQueue {
    state: Mutex<QueueState>,
    /// The number of times that events were stored, or could not be.
    progress: watch::Sender<u64>,
    asked: Notify,
}

#[derive(Debug, Default)]
struct QueueState {
    /// What requests wait for, in the order in which they came.
    requested: BTreeMap<u64, Cursor>,
    next: u64,
    unfillable: Vec<UnfillablePart>,
    /// Whether a retry was asked for since the last part was chosen.
    has_retry: bool,
}

/// A part of a gap.
#[derive(Clone, Debug)]
pub(crate) struct MissingPart {
    /// The whole gap.
    pub gap: Range<Position>,
    /// The checkpoint at which the part begins; `None` at the start of the gap.
    pub from: Option<CheckpointFile>,
    /// The part. The time of a checkpoint is not known, and replaced by the latest one.
    pub range: Range<Position>,
}

/// The first entry of the log and the epoch of the store. While both are the same, what could not
/// be filled cannot be filled now.
pub(crate) type Sources = (RaftIndex, u64);

#[derive(Debug)]
struct UnfillablePart {
    range: Range<Position>,
    why: Unfillable,
    sources: Sources,
    since: Instant,
}

/// Why a part cannot be filled at the moment.
#[derive(Clone, Debug)]
pub(crate) enum Unfillable {
    /// The log cannot be read.
    Log(Arc<ReplayError>),
    /// The event store cannot be written, or no checkpoint leads there.
    Store,
    /// An erasure has rewritten only a part of the log so far.
    Erasing,
}

impl UnfillablePart {
    fn is_current(&self) -> bool {
        let retry = match self.why {
            Unfillable::Log(_) => RETRY_AFTER_DAMAGE,
            Unfillable::Store | Unfillable::Erasing => RETRY,
        };
        self.since.elapsed() < retry
    }
}

impl RefillQueue {
    /// Waits until an event is stored, and has the part with it filled first. Returns at once if it
    /// is in no gap.
    ///
    /// # Errors
    ///
    /// If that part cannot be filled.
    pub(crate) async fn until_stored(
        &self,
        events: &EventStore,
        log: &LogSource,
        requested: Cursor,
    ) -> Result<(), Unfillable> {
        // Events that are stored from here on are not missed.
        let mut progress = self.progress.subscribe();
        let mut place = None;
        while events.gaps().iter().any(|gap| requested.is_within(gap)) {
            if let Some(why) = self.why_unfillable(requested, (log.first(), events.epoch())) {
                return Err(why);
            }
            place.get_or_insert_with(|| self.want(requested));
            let _stored = tokio::time::timeout(INTERVAL, progress.changed()).await;
        }
        Ok(())
    }

    fn why_unfillable(&self, requested: Cursor, sources: Sources) -> Option<Unfillable> {
        let state = lock(&self.state);
        let mut current =
            state.unfillable.iter().filter(|part| part.sources == sources && part.is_current());
        current.find(|part| requested.is_within(&part.range)).map(|part| part.why.clone())
    }

    fn want(&self, requested: Cursor) -> WaiterSlot<'_> {
        let mut state = lock(&self.state);
        let number = state.next;
        state.next += 1;
        state.requested.insert(number, requested);
        self.asked.notify_one();
        WaiterSlot { gaps: self, number }
    }

    /// Waits until another request waits for a gap.
    pub(crate) async fn until_asked(&self) {
        self.asked.notified().await;
    }

    /// Returns whether any request waits for a gap.
    pub(crate) fn is_awaited(&self) -> bool {
        !lock(&self.state).requested.is_empty()
    }

    /// Returns whether requests wait only for other parts, of which one can be filled.
    pub(crate) fn is_more_urgent(&self, events: &EventStore, part: &Range<Position>) -> bool {
        if !self.is_awaited() {
            return false;
        }
        let gaps = events.gaps();
        let state = lock(&self.state);
        let can_be_filled = |requested: &&Cursor| {
            let mut unfillable = state.unfillable.iter().filter(|other| other.is_current());
            gaps.iter().any(|gap| requested.is_within(gap))
                && unfillable.all(|other| !requested.is_within(&other.range))
        };
        let mut requested = state.requested.values().filter(can_be_filled).peekable();
        requested.peek().is_some() && requested.all(|requested| !requested.is_within(part))
    }

    /// Returns the part to fill next: the one that a request has waited for longest, or else the
    /// newest.
    pub(crate) fn next(&self, parts: &[MissingPart], sources: Sources) -> Option<MissingPart> {
        let mut state = lock(&self.state);
        state.has_retry = false;
        state.unfillable.retain(|part| part.sources == sources && part.is_current());
        let is_fillable =
            |part: &&MissingPart| state.unfillable.iter().all(|other| other.range != part.range);
        let mut awaited = state.requested.values().filter_map(|requested| {
            parts.iter().filter(is_fillable).find(|part| requested.is_within(&part.range))
        });
        awaited.next().or_else(|| parts.iter().rfind(is_fillable)).cloned()
    }

    /// Forgets which parts could not be filled, since the cause may be gone.
    pub(crate) fn retry(&self) {
        let mut state = lock(&self.state);
        state.unfillable.clear();
        state.has_retry = true;
    }

    /// Notes that more events are stored.
    pub(crate) fn note_stored(&self) {
        self.progress.send_modify(|times| *times += 1);
    }

    /// Notes that the last part cannot be filled at the moment, unless the cause may have gone meanwhile.
    pub(crate) fn note_unfillable(
        &self,
        range: Range<Position>,
        why: Unfillable,
        sources: Sources,
    ) {
        let mut state = lock(&self.state);
        if !state.has_retry {
            state.unfillable.push(UnfillablePart { range, why, sources, since: Instant::now() });
        }
        drop(state);
        self.note_stored();
    }
}

/// The place of a waiting request.
struct WaiterSlot<'g> {
    gaps: &'g RefillQueue,
    number: u64,
}

impl Drop for WaiterSlot<'_> {
    fn drop(&mut self) {
        lock(&self.gaps.state).requested.remove(&self.number);
    }
}

/// The end of a gap to which further events may be added.
const OPEN: Position =
    Position { index: Index(u64::MAX), event: EventNumber(u64::MAX), time: LogTime(u64::MAX) };

/// Divides gaps at checkpoints, which are in order. A gap that ends at the newest position or later
/// is open.
pub(crate) fn parts(
    gaps: &[Range<Position>],
    checkpoints: &[CheckpointFile],
    newest: Position,
) -> Vec<MissingPart> {
    let mut parts = Vec::new();
    for gap in gaps {
        let at = |position: Position| (position.index, position.event);
        let within = checkpoints.iter().filter(|file| {
            let file = (file.index, file.event);
            at(gap.start) < file && file < at(gap.end)
        });
        let (mut from, mut start) = (None, gap.start);
        for file in within {
            let end = Position { index: file.index, event: file.event, time: LogTime(u64::MAX) };
            parts.push(MissingPart { gap: gap.clone(), from, range: start..end });
            (from, start) = (Some(file.clone()), end);
        }
        let end = if gap.end < newest { gap.end } else { OPEN };
        parts.push(MissingPart { gap: gap.clone(), from, range: start..end });
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> Position {
        Position { index: Index(index), event: EventNumber(index), time: LogTime(0) }
    }

    fn checkpoint(index: u64) -> CheckpointFile {
        let (raft_index, event) = (RaftIndex(index), EventNumber(index));
        CheckpointFile { raft_index, index: Index(index), event, ..CheckpointFile::default() }
    }

    fn range(found: Option<MissingPart>) -> Option<(u64, u64)> {
        let MissingPart { range, .. } = found?;
        Some((range.start.index.0, range.end.index.0))
    }

    #[test]
    fn awaited_part_is_next_and_otherwise_the_newest() {
        let checkpoints = [10, 20, 30, 50].map(checkpoint);
        let parts = parts(&[at(0)..at(25), at(40)..at(50)], &checkpoints, at(60));
        let (gaps, sources) = (RefillQueue::default(), (RaftIndex(0), 0));
        let next = || range(gaps.next(&parts, sources));
        let mark = |index| {
            let part = parts.iter().find(|part| part.range.start.index == Index(index)).unwrap();
            gaps.note_unfillable(part.range.clone(), Unfillable::Store, sources);
        };
        assert_eq!(next(), Some((40, 50)));
        let place = gaps.want(Cursor::Index(Index(15)));
        assert_eq!(next(), Some((10, 20)));
        mark(10);
        assert!(gaps.why_unfillable(Cursor::Index(Index(15)), sources).is_some());
        let changed = (RaftIndex(0), 1);
        assert!(gaps.why_unfillable(Cursor::Index(Index(15)), changed).is_none());
        assert!(gaps.why_unfillable(Cursor::Index(Index(21)), sources).is_none());
        assert_eq!(next(), Some((40, 50)), "that request cannot be helped");
        drop(place);
        for (start, end) in [(40, 50), (20, 25), (0, 10)] {
            assert_eq!(next(), Some((start, end)));
            mark(start);
        }
        assert_eq!(next(), None);
        assert_eq!(range(gaps.next(&parts, (RaftIndex(0), 1))), Some((40, 50)));
    }

    /// Otherwise events that are dropped later would count as another part, which is tried at once.
    #[test]
    fn unfillable_part_at_the_end_includes_later_events() {
        let (gaps, sources) = (RefillQueue::default(), (RaftIndex(0), 0));
        let part = parts(&[at(40)..at(50)], &[], at(50)).remove(0);
        gaps.note_unfillable(part.range, Unfillable::Store, sources);
        assert!(gaps.why_unfillable(Cursor::Index(Index(55)), sources).is_some());
        assert!(gaps.next(&parts(&[at(40)..at(60)], &[], at(60)), sources).is_none());
    }

    /// A repair can end between a replay that meets the damage and the note of its failure.
    #[test]
    fn failure_from_before_a_repair_does_not_count() {
        let (gaps, sources) = (RefillQueue::default(), (RaftIndex(0), 0));
        let range = Position::default()..OPEN;
        let parts = [MissingPart { gap: range.clone(), from: None, range: range.clone() }];
        assert!(gaps.next(&parts, sources).is_some());
        gaps.retry();
        gaps.note_unfillable(range.clone(), Unfillable::Store, sources);
        assert!(gaps.next(&parts, sources).is_some());
        gaps.note_unfillable(range, Unfillable::Store, sources);
        assert!(gaps.next(&parts, sources).is_none());
    }
}
