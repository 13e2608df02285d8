//! Past events at a key or below it, in either direction.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_base::util::blocking::blocking;
use etcd_cluster::reads_and_writes::{Permit, View};
use etcd_log::{EventNumber, Index, KeyPath, LogId, LogTime, Revision};
use etcd_projections::{Gap, KeyChange, Position, TreeChange, TreeEvent};
use etcd_storage::events::{EventReader, Interest, Origin, Record};

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::moment::{PointInTime, Reached, Span};
use super::reader::Reader;

/// The approximate size of the events to read at once.
const CHUNK_BYTES: usize = 256 << 10;

/// Which events to return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryQuery {
    /// The key.
    pub key: KeyPath,
    /// Whether to include events below the key.
    pub recursive: bool,
    /// The first point in time; by default the oldest that is kept.
    pub from: Option<PointInTime>,
    /// The last point in time, including the expiries that follow a command; by default the newest.
    pub to: Option<PointInTime>,
    /// Whether to return the newest events first.
    pub reverse: bool,
}

/// An event, with what is recorded beside it.
#[derive(Clone, Debug)]
pub struct PastEvent {
    /// The event.
    pub event: Arc<TreeEvent>,
    /// What made it.
    pub origin: Origin,
    /// Its revision, if clients of etcd v3 see it.
    pub revision: Option<Revision>,
}

/// The result of a history query, which is read in pieces.
#[derive(Debug)]
pub struct PastEvents {
    reader: Option<EventReader>,
    query: HistoryQuery,
    /// Whether refreshes are returned too.
    has_refreshes: bool,
    /// The position after the last wanted event, or before it if the newest come first.
    end: Position,
    newest: Position,
    /// The last event of the span, whether it is wanted or not.
    pub upto: EventNumber,
    applied: Option<LogId>,
    /// The position that was read last.
    reached: Position,
    /// Where the events come from, and until when to wait for those that are not stored.
    source: Option<(Past, Deadline)>,
    /// The permission to read; `None` for internal reads.
    permit: Option<Permit>,
    /// The memory of the reader.
    pub hold: Hold,
    /// The gaps of a mirror that overlap the span of the query, the oldest first.
    pub gaps: Vec<Gap>,
    /// The oldest kept command, if the query is from the beginning, and that is deleted.
    pub oldest: Option<Index>,
}

impl Past {
    /// Returns the event of a command: the first one if there were several, its change if it was a
    /// refresh, and `None` if it was refused.
    ///
    /// # Errors
    ///
    /// If the event is no longer kept, or not found within `timeout`.
    pub(crate) async fn event_of(
        &self,
        index: Index,
        timeout: Duration,
    ) -> Result<Option<Arc<TreeEvent>>, PastError> {
        let (key, at) = (KeyPath::top(), Some(PointInTime::Index(index)));
        let query = HistoryQuery { key, recursive: true, from: at, to: at, reverse: false };
        let events = self.past_events(query, LogTime(0), timeout).await?;
        let mut events = PastEvents { has_refreshes: true, ..events };
        while let Some(found) = events.next().await? {
            if let Some(first) = found.into_iter().next() {
                // Expiries after the command have the same index.
                let is_its = !matches!(first.change, TreeChange::Expire { .. });
                return Ok(is_its.then_some(first));
            }
        }
        Ok(None)
    }

    /// Searches past events in this machine's applied state. They can be read as long as `permit`
    /// is valid. Relative points in time refer to `now`.
    ///
    /// # Errors
    ///
    /// If a point in time is in the future, or no longer kept, or if the second is before the
    /// first.
    pub async fn history(
        &self,
        query: HistoryQuery,
        now: LogTime,
        permit: Permit,
        timeout: Duration,
    ) -> Result<PastEvents, PastError> {
        let events = self.past_events(query, now, timeout).await?;
        Ok(PastEvents { permit: Some(permit), ..events })
    }

    pub(super) async fn past_events(
        &self,
        query: HistoryQuery,
        now: LogTime,
        timeout: Duration,
    ) -> Result<PastEvents, PastError> {
        let deadline = Deadline::after(timeout);
        let find =
            move |past: &Self, reader, view| past.find_events(query.clone(), now, reader, view);
        let events = self.look(deadline, find).await?;
        Ok(PastEvents { source: Some((self.clone(), deadline)), ..events })
    }

    fn find_events(
        &self,
        query: HistoryQuery,
        now: LogTime,
        Reader { events, hold, .. }: Reader,
        view: View,
    ) -> Result<PastEvents, PastError> {
        let (newest, applied) = (view.position, view.applied);
        let reached = &Reached::of(&view, now);
        // The permit is held up to the end of this. After that, only one chunk at a time is in memory.
        let _permit = view.into_permit(0);
        let begin = match query.from {
            Some(from) => self.position_before(&events, from, reached)?,
            None => self.position_before_all(&events)?,
        };
        let end = query.to.map_or(Ok(newest), |to| self.position_after(&events, to, reached))?;
        if let (Some(from), Some(to)) = (query.from, query.to)
            && (end < begin || from.is_number_after(to))
        {
            return Err(PastError::Backwards { from, to });
        }
        let Span { begin, end, gaps } = reached.span(begin, end, query.to);
        let oldest = (query.from.is_none() && begin.index > Index(0)).then(|| begin.index.next());
        let upto = end.event;
        let interest = Interest::Below(query.key.clone());
        let (reader, end) = if query.reverse {
            (events.before(end, interest), begin)
        } else {
            (events.after(begin, interest), end)
        };
        hold.release(Hold::BASE_BYTES - CHUNK_BYTES);
        Ok(PastEvents {
            upto,
            hold,
            gaps,
            oldest,
            ..PastEvents::new(reader, query, end, (newest, applied))
        })
    }
}

impl PastEvents {
    pub(super) fn new(
        reader: EventReader,
        query: HistoryQuery,
        end: Position,
        (newest, applied): (Position, Option<LogId>),
    ) -> Self {
        let reached = if query.reverse { newest } else { Position::default() };
        Self {
            reader: Some(reader),
            query,
            has_refreshes: false,
            end,
            newest,
            upto: newest.event,
            applied,
            reached,
            source: None,
            permit: None,
            hold: Hold::default(),
            gaps: Vec::new(),
            oldest: None,
        }
    }

    /// Returns the newest position when the query began, and the last entry applied then.
    pub fn newest(&self) -> (Position, Option<LogId>) {
        (self.newest, self.applied)
    }

    /// Returns the command that was read last.
    pub fn reached(&self) -> Index {
        self.reached.index
    }

    /// Returns the query parameter with which another query continues from here. The last command
    /// may have further events, so its events are repeated.
    pub fn continuation(&self) -> String {
        let end = if self.query.reverse { "to" } else { "from" };
        format!("{end}={}", self.reached.index.0)
    }

    /// Returns the next events, which may be none, or `None` at the end.
    ///
    /// # Errors
    ///
    /// If the next events are not stored, or the client has lost its permission.
    pub async fn next(&mut self) -> Result<Option<Vec<Arc<TreeEvent>>>, PastError> {
        let events = self.next_with_origins().await?;
        Ok(events.map(|events| events.into_iter().map(|past| past.event).collect()))
    }

    /// Returns the next events, as [`Self::next`], each with what made it.
    ///
    /// # Errors
    ///
    /// As there.
    pub async fn next_with_origins(&mut self) -> Result<Option<Vec<PastEvent>>, PastError> {
        if let (Some(permit), Some((past, _))) = (&mut self.permit, &self.source) {
            permit.check(&past.published)?;
        }
        let Some(mut reader) = self.reader.take() else { return Ok(None) };
        let chunk = loop {
            let read;
            (read, reader) = blocking(move || (reader.next(CHUNK_BYTES), reader)).await;
            match (read, &self.source) {
                (Ok(Some(chunk)), _) => break chunk,
                (Ok(None), _) => return Ok(None),
                (Err(gap), Some((past, deadline))) => {
                    past.wait_until_stored(gap.into(), *deadline).await?;
                }
                (Err(gap), None) => return Err(gap.into()),
            }
        };
        self.reached = chunk.reached;
        if !self.is_over_at(chunk.reached) {
            self.reader = Some(reader);
        }
        Ok(Some(chunk.stored.into_iter().filter_map(|stored| self.select(stored)).collect()))
    }

    fn is_over_at(&self, reached: Position) -> bool {
        if self.query.reverse { reached <= self.end } else { reached >= self.end }
    }

    fn select(&self, stored: Record) -> Option<PastEvent> {
        let is_within = if self.query.reverse {
            stored.position > self.end
        } else {
            stored.position <= self.end
        };
        let event =
            Arc::clone(stored.event().filter(|_| self.has_refreshes || stored.change().is_some())?);
        let is_selected = is_within && (self.query.recursive || event.key == self.query.key);
        let is_excluded = self.permit.as_ref().is_some_and(|permit| permit.excludes(&event.key));
        let revision = stored.change().filter(|it| !it.is_internal()).map(KeyChange::revision);
        (is_selected && !is_excluded).then_some(PastEvent {
            event,
            origin: stored.origin,
            revision,
        })
    }
}
