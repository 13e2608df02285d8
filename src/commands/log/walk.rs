//! A replay of a log that returns the state and the commits entry by entry.
//!
//! It can stop at any point, even within a batch, and continue later. Applying a batch in two parts
//! has the same result as applying it at once, because the clock advances with the first part.
//!
//! It decodes and folds on one thread. With a second one, each command crosses between the caches of two cores: a
//! replay then took a fifth less time on some pairs of cores, and up to a half more on others.

use std::sync::Arc;

use etcd_base::util::clock::Clock;
use etcd_base::util::point_in_time::{Bound, PointInTime};
use etcd_log::{Batch, End, IndexedBatch, LogId, LogTime, Payload};
use etcd_projections::{Commit, LeaseClock, LookAhead, Position, Skipped, State};
use itertools::Itertools as _;

use super::ToolError;
use super::progress::Progress;
use crate::shared::clock_gap::EarlyTimes;

/// An item of a log.
pub(crate) enum Read {
    /// An entry. It has no ID if the log was exported.
    Entry { id: Option<LogId>, payload: Payload },
    /// The end marker of an exported log.
    End(End),
}

/// The items of a log, in order.
pub(crate) type Reads = Box<dyn Iterator<Item = Result<Read, ToolError>> + Send>;

/// An applied entry.
pub(crate) struct AppliedEntry {
    /// The ID of the entry; `None` in an exported log.
    pub id: Option<LogId>,
    /// The payload; of a batch, the part that was applied.
    pub payload: Payload,
    /// The commits of the batch, if the entry contains one.
    pub(super) commits: Vec<Commit>,
}

/// A replay in progress.
pub(crate) struct Walk {
    state: State,
    reads: Reads,
    /// An item that was read, but not applied completely.
    pending: Option<PartlyApplied>,
    /// Whether the clock has advanced since the last command.
    has_ticked: bool,
    early_times: EarlyTimes,
    look_ahead: Option<LookAhead<ToolError>>,
    progress: Option<Progress>,
    /// The current time. For a time before it that is after the end of the log, the replay ends
    /// with the log.
    now: LogTime,
}

/// An item that was not applied completely.
struct PartlyApplied {
    read: Read,
    /// The number of its commands that were applied.
    applied: usize,
}

impl Walk {
    /// Starts a replay from the state before the first item.
    pub(crate) fn new(state: State, reads: Reads) -> Self {
        let now = Clock::default().now();
        let lease_clock = LeaseClock::of(state.tree());
        let mut early_times = EarlyTimes::default();
        early_times.note_shift(lease_clock.shifted_to, lease_clock.is_fast);
        Self {
            state,
            reads,
            pending: None,
            has_ticked: false,
            early_times,
            look_ahead: None,
            progress: None,
            now,
        }
    }

    /// Rejects every time after the end of the log, even if it has passed.
    pub(crate) fn reject_times_after_end(self) -> Self {
        Self { now: LogTime(0), ..self }
    }

    /// Removes the values that later erasures cover from its batches.
    pub(super) fn redacted_by(self, look_ahead: LookAhead<ToolError>) -> Self {
        Self { look_ahead: Some(look_ahead), ..self }
    }

    /// Shows the progress on a terminal.
    pub(super) fn shown(self, progress: Progress) -> Self {
        Self { progress: Some(progress), ..self }
    }

    /// Returns the current state.
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// Returns the current position.
    pub(crate) fn position(&self) -> Position {
        self.state.position()
    }

    /// Returns the number of commands from the beginning of the history to the current position.
    pub(super) fn commands(&self) -> u64 {
        self.position().index.0 - Skipped::of(self.state.tree()).unused_indexes
    }

    /// Replays up to a bound, or to the end.
    pub(super) fn go(&mut self, bound: Option<Bound>) -> Result<(), ToolError> {
        while self.next(bound)?.is_some() {}
        Ok(())
    }

    /// Reads the rest of the log without applying it.
    pub(super) fn skip_rest(&mut self) -> Result<(), ToolError> {
        self.reads.try_for_each(|read| read.map(drop))
    }

    /// Applies the next entry, or the part of it before the bound. Returns `None` at the bound or
    /// at the end.
    pub(crate) fn next(&mut self, bound: Option<Bound>) -> Result<Option<AppliedEntry>, ToolError> {
        let limit = match bound {
            Some(Bound::Index(last)) => last.0.saturating_sub(self.position().index.0),
            Some(Bound::Time(_)) | None => u64::MAX,
        };
        if limit == 0 {
            return Ok(None);
        }
        let Some(PartlyApplied { read, applied }) = self.read()? else { return Ok(None) };
        match read {
            Read::Entry { id, payload: Payload::Batch(batch) } => {
                if matches!(bound, Some(Bound::Time(last)) if last < batch.time.max(self.position().time))
                {
                    let read = Read::Entry { id, payload: Payload::Batch(batch) };
                    self.pending = Some(PartlyApplied { read, applied });
                    return Ok(None);
                }
                let limit = usize::try_from(limit).unwrap_or(usize::MAX);
                self.apply(id, &batch, applied, limit).map(Some)
            }
            Read::Entry { id, payload } => {
                if let Some(id) = id {
                    self.state.commit_entry(id.index, None);
                }
                Ok(Some(AppliedEntry { id, payload, commits: Vec::new() }))
            }
            Read::End(end) => {
                self.state.compare_end(&end)?;
                Ok(None)
            }
        }
    }

    fn read(&mut self) -> Result<Option<PartlyApplied>, ToolError> {
        match self.pending.take() {
            Some(pending) => Ok(Some(pending)),
            None => {
                Ok(self.reads.next().transpose()?.map(|read| PartlyApplied { read, applied: 0 }))
            }
        }
    }

    /// Applies up to `limit` commands of a batch, after the first `applied` ones.
    fn apply(
        &mut self,
        id: Option<LogId>,
        batch: &Arc<Batch>,
        applied: usize,
        limit: usize,
    ) -> Result<AppliedEntry, ToolError> {
        let rest = batch.commands.len() - applied;
        let (is_whole, is_end) = (applied == 0 && rest <= limit, rest <= limit);
        let mut part =
            if is_whole { Arc::clone(batch) } else { Arc::new(batch.part(applied, limit)) };
        if let Some(look_ahead) = &mut self.look_ahead
            && let Some(redacted) = look_ahead.batch(&part, self.state.position())?
        {
            part = Arc::new(redacted);
        }
        // The state is compared with later state checks only after a complete entry.
        let entry = id.filter(|_| is_end).map(|id| id.index);
        let index = self.position().index.next();
        let next = IndexedBatch { index, entry, batch: Arc::clone(&part) };
        let commits = self.state.commit_next(&next)?;
        self.early_times.note_batch(&part);
        // Expiries come before the commits of the batch's commands.
        if !part.commands.is_empty() || !commits.is_empty() {
            self.has_ticked = part.commands.is_empty();
        }
        if !is_end {
            let read = Read::Entry { id, payload: Payload::Batch(Arc::clone(batch)) };
            self.pending = Some(PartlyApplied { read, applied: applied + limit });
        }
        if let Some(progress) = &mut self.progress {
            progress.reach(self.state.position().index);
        }
        Ok(AppliedEntry { id, payload: Payload::Batch(part), commits })
    }

    /// Returns the remaining entries, as it applies them.
    pub(super) fn into_reads(mut self) -> Reads {
        let applied = std::iter::from_fn(move || self.next(None).transpose());
        Box::new(applied.map_ok(|AppliedEntry { id, payload, .. }| Read::Entry { id, payload }))
    }

    /// Returns the final state.
    pub(crate) fn into_state(self) -> State {
        self.state
    }

    /// Returns whether the log is known to continue after the bound.
    pub(super) fn continues(&self) -> bool {
        self.pending.is_some()
    }

    /// Returns the time of the batch before which a bound has stopped it.
    pub(crate) fn next_time(&self) -> Option<LogTime> {
        match &self.pending.as_ref()?.read {
            Read::Entry { payload: Payload::Batch(batch), .. } => Some(batch.time),
            Read::Entry { .. } | Read::End(_) => None,
        }
    }

    /// Returns whether the clock has advanced since the last command.
    pub(super) fn has_ticked(&self) -> bool {
        self.has_ticked
    }

    /// Returns an error if a point in time precedes the beginning of the log.
    pub(super) fn check_start(
        &self,
        point: Option<PointInTime>,
        bound: Option<Bound>,
    ) -> Result<(), ToolError> {
        check_start(self.position(), point, bound)
    }

    /// Logs a warning if a point in time is a time of day at which changes were logged too early.
    pub(super) fn warn_of_early_time(&self, point: Option<PointInTime>) {
        self.early_times.warn_of(point);
    }

    /// Returns an error if the log ends before a point in time, and warns if its times are wrong there.
    pub(crate) fn check_end(
        &self,
        point: Option<PointInTime>,
        bound: Option<Bound>,
    ) -> Result<(), ToolError> {
        self.warn_of_early_time(point);
        check_end((self.position(), self.continues()), point, bound, self.now)
    }
}

/// Returns an error if a point in time precedes the position at which a log begins.
pub(super) fn check_start(
    start: Position,
    point: Option<PointInTime>,
    bound: Option<Bound>,
) -> Result<(), ToolError> {
    let is_before = match bound {
        Some(Bound::Index(index)) => index < start.index,
        Some(Bound::Time(time)) => time < start.time,
        None => false,
    };
    match point.filter(|_| is_before) {
        Some(point) => Err(ToolError::NoLongerKept { point, oldest: start.index }),
        None => Ok(()),
    }
}

/// Returns an error if a log ends before a point in time. `newest` is the last position that was
/// read, and `continues` tells whether the log continues. A time up to `now` is accepted with a
/// warning, and stands for the end of the log.
pub(super) fn check_end(
    (newest, continues): (Position, bool),
    point: Option<PointInTime>,
    bound: Option<Bound>,
    now: LogTime,
) -> Result<(), ToolError> {
    let is_reached = match bound {
        Some(Bound::Index(index)) => index <= newest.index,
        // Reached if a later entry was seen, or if the newest entry is as late.
        Some(Bound::Time(time)) => continues || time <= newest.time,
        None => true,
    };
    let Some(point) = point.filter(|_| !is_reached) else { return Ok(()) };
    match bound {
        Some(Bound::Time(time)) if time <= now => {
            report_end(point, newest);
            Ok(())
        }
        _ => Err(ToolError::NotReached { point, newest: newest.index }),
    }
}

/// Warns that a log ends before the requested time, and names its last command.
pub(super) fn report_end(point: PointInTime, last: Position) {
    let Position { index, time, .. } = last;
    tracing::warn!("the log ends before {point}: its last command is {index}, at {time}");
}
