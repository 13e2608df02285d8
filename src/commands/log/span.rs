//! A span of a log: the part between two points in time.
//!
//! ```text
//! … #8 │ #9  expiry  #10  #11  expiry │ #12 …      from 9 to 11
//! ```
//!
//! An expiry has the index of the command before it. So a span of history up to a command includes
//! the expiries that follow it, as in the API. A state at an index, in contrast, is the one
//! directly after the command ([`up_to`]).
//!
//! Missing parts of a span are reported as errors: the start is checked before a walk, and the end
//! after it.

use etcd_base::util::clock::Clock;
use etcd_base::util::point_in_time::{Bound, Fixed, PointInTime};
use etcd_cluster::peers::GapStatus;
use etcd_log::{GapCause, Index, LogTime, Payload, Revision, UserName};
use etcd_machine::past::KnownGaps;
use etcd_projections::{Position, State};

use super::ToolError;
use super::source::OpenedLog;
use super::walk::{AppliedEntry, Walk, check_end, check_start, report_end};

/// A span of a log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    /// The start; `None` for the beginning of the log.
    pub(super) from: Option<Bound>,
    /// The end; `None` for the end of the log.
    pub(super) to: Option<Bound>,
    /// Both as requested, for error messages.
    asked: (Option<PointInTime>, Option<PointInTime>),
}

/// A replay of a span. It hides all commits after the span.
pub(super) struct SpanWalk {
    span: Span,
    walk: Walk,
    /// The last position inside the span.
    reached: Position,
}

impl Span {
    /// Resolves a span.
    ///
    /// # Errors
    ///
    /// If the log cannot be read, or ends before the last command of the span.
    pub(super) fn of(
        source: &OpenedLog,
        from: Option<PointInTime>,
        to: Option<PointInTime>,
    ) -> Result<Self, ToolError> {
        let bound = from.map(|from| source.bound(from)).transpose()?;
        Ok(Self { from: bound, to: up_to(source, to)?, asked: (from, to) })
    }

    /// Returns whether the commit that ends at a position is not before the span. The end of the
    /// span is not checked.
    pub(super) fn has_begun(&self, position: Position) -> bool {
        match self.from {
            None => true,
            Some(Bound::Index(index)) => position.index >= index,
            Some(Bound::Time(time)) => position.time >= time,
        }
    }

    /// Returns whether a revision is within those ends of the span that are revisions.
    fn has_revision(&self, revision: Revision) -> bool {
        let (point, (from, to)) = (PointInTime::Revision(revision), self.asked);
        !from.is_some_and(|from| from.is_number_after(point))
            && !to.is_some_and(|to| point.is_number_after(to))
    }

    /// Returns whether a position is after the last command of the span.
    fn is_over(&self, position: Position) -> bool {
        matches!(self.to, Some(Bound::Index(to)) if position.index > to)
    }

    /// Returns the point up to which a replay covers the whole span. The expiries after a command
    /// may arrive in the same batch as the next command.
    fn bound(&self) -> Option<Bound> {
        match self.to {
            Some(Bound::Index(to)) => Some(Bound::Index(to.next())),
            to => to,
        }
    }

    /// Starts a replay of the span.
    ///
    /// # Errors
    ///
    /// If the replay begins after the start of the span.
    pub(super) fn walk(self, walk: Walk) -> Result<SpanWalk, ToolError> {
        let reached = walk.position();
        self.check_start(reached)?;
        Ok(SpanWalk { span: self, walk, reached })
    }

    /// Returns an error if a log that begins after the position `start` lacks a part of the span.
    /// The commit that ends at `start` is missing too.
    pub(super) fn check_start(&self, start: Position) -> Result<(), ToolError> {
        let is_late = start.index > Index(0) && self.has_begun(start);
        match self.asked.0.filter(|_| is_late) {
            Some(point) => Err(ToolError::NoLongerKept { point, oldest: start.index.next() }),
            None => check_start(start, self.asked.1, self.to),
        }
    }

    /// Returns an error if the span was not read completely. `reached` is the last position inside
    /// the span, and `continues` tells whether the log continues after it.
    pub(super) fn check_end(&self, reached: Position, continues: bool) -> Result<(), ToolError> {
        let now = Clock::default().now();
        check_end((reached, continues), self.asked.1, self.to, now)?;
        match self.asked {
            (Some(from), to) if !self.has_begun(reached) => match to {
                Some(_) if self.begins_after_end(now) => Ok(()),
                Some(to) => Err(ToolError::Backwards { from, to }),
                None if self.begins_after_end(now) => {
                    report_end(from, reached);
                    Ok(())
                }
                None => Err(ToolError::NotReached { point: from, newest: reached.index }),
            },
            _ => Ok(()),
        }
    }

    /// Returns whether the span starts at a time before `now`, and does not end before it starts.
    /// If the log ends earlier, such a span is empty.
    fn begins_after_end(&self, now: LogTime) -> bool {
        match (self.from, self.to) {
            (Some(Bound::Time(from)), None) => from <= now,
            (Some(Bound::Time(from)), Some(Bound::Time(to))) => from <= now && from <= to,
            _ => false,
        }
    }
}

impl SpanWalk {
    /// Returns the next entry with its commits inside the span; `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<AppliedEntry>, ToolError> {
        let Some(mut step) = self.walk.next(self.span.bound())? else { return Ok(None) };
        // Each index of a skip stands for the whole command, so its first one counts.
        let is_skip = matches!(&step.payload, Payload::Batch(batch) if batch.is_skip());
        let first =
            |at: Position| if is_skip { self.reached.after_command(at.time, true) } else { at };
        step.commits.retain(|commit| !self.span.is_over(first(commit.position)));
        // Expiries beside the bounds have revisions of their own.
        step.commits
            .retain(|commit| commit.is_of_command() || self.span.has_revision(commit.revision));
        self.reached = step.commits.last().map_or(self.reached, |last| last.position);
        Ok(Some(step))
    }

    /// Returns the current state.
    pub(super) fn state(&self) -> &State {
        self.walk.state()
    }

    /// Refuses to select the changes of a user, once the log is that of a mirror.
    pub(super) fn check_user(&self, by: Option<&UserName>) -> Result<(), ToolError> {
        let is_unknown = by.is_some() && self.state().tree().mirror().is_some();
        if is_unknown { Err(ToolError::NoUsers) } else { Ok(()) }
    }

    /// Logs the gaps of a mirror in what was read of the span, apart from its first copy.
    pub(super) fn warn_of_gaps(&self) {
        let has_begun = |position| self.span.has_begun(position);
        let to = Fixed::Index(self.reached.index);
        for gap in KnownGaps::of(self.state().tree()).within(has_begun, Some(to)) {
            if gap.cause != GapCause::First {
                tracing::warn!("{}", GapStatus::from(&gap).text());
            }
        }
    }

    /// Returns an error if the log does not contain the whole span. Call it at the end.
    pub(super) fn check_end(&self) -> Result<(), ToolError> {
        // Programs that poll a log request the next command before it exists.
        if matches!(self.span.asked, (Some(PointInTime::Index(_)), None)) {
            return Ok(());
        }
        self.walk.warn_of_early_time(self.span.asked.0);
        self.walk.warn_of_early_time(self.span.asked.1);
        self.span.check_end(self.reached, self.walk.continues())
    }
}

/// Warns that a log ends before the requested command.
pub(super) fn report_last(point: PointInTime, last: Index) {
    tracing::warn!("the log ends before {point}: its last command is {last}");
}

/// Resolves the end of a range; `None` for the end of the log.
///
/// # Errors
///
/// If the log cannot be read, or ends before the requested command.
pub(super) fn up_to(
    source: &OpenedLog,
    point: Option<PointInTime>,
) -> Result<Option<Bound>, ToolError> {
    let Some(point) = point else { return Ok(None) };
    if let PointInTime::Index(index) = point {
        let newest = source.last()?;
        if index > newest {
            return Err(ToolError::NotReached { point, newest });
        }
    }
    source.bound(point).map(Some)
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, KeyPath, Ttl};
    use etcd_projections::State;

    use super::*;

    /// A replay at command 10 and second 10, with no entries left.
    fn trimmed() -> Walk {
        let mut state = State::new(1);
        for second in 1..=10 {
            let key = KeyPath::clean("/a").unwrap();
            let set = Command::Set { key, value: "1".into(), ttl: Ttl::new(0) };
            state.commit(&Batch::new(LogTime(second * 1_000_000_000), vec![set]));
        }
        Walk::new(state, Box::new(std::iter::empty()))
    }

    fn span(from: Option<Bound>, to: Option<Bound>) -> Span {
        let point = |bound| match bound {
            Bound::Index(index) => PointInTime::Index(index),
            Bound::Time(time) => PointInTime::Time(time),
        };
        Span { from, to, asked: (from.map(point), to.map(point)) }
    }

    fn index(index: u64) -> Bound {
        Bound::Index(Index(index))
    }

    fn second(second: u64) -> Bound {
        Bound::Time(LogTime(second * 1_000_000_000))
    }

    #[test]
    fn missing_beginning_is_an_error() {
        for (from, to, is_kept) in [
            (None, None, true),
            (Some(index(11)), None, true),
            (Some(index(10)), None, false),
            (Some(index(5)), None, false),
            (Some(second(11)), Some(index(12)), true),
            (Some(second(10)), None, false),
            (Some(second(5)), None, false),
            (None, Some(index(10)), true),
            (None, Some(index(9)), false),
            (None, Some(second(9)), false),
        ] {
            let checked = span(from, to).walk(trimmed());
            let is_refused = matches!(checked, Err(ToolError::NoLongerKept { .. }));
            assert_eq!((checked.is_ok(), is_refused), (is_kept, !is_kept), "{from:?} {to:?}");
        }
        let empty = Walk::new(State::new(1), Box::new(std::iter::empty()));
        span(Some(index(0)), None).check_start(empty.position()).unwrap();
        span(Some(index(1)), None).check_start(empty.position()).unwrap();
    }

    #[test]
    fn end_must_follow_the_start_and_exist() {
        let check = |from, to| span(from, to).check_end(trimmed().position(), false);
        check(Some(index(10)), Some(index(10))).unwrap();
        check(Some(second(10)), Some(index(10))).unwrap();
        assert!(matches!(
            check(Some(index(11)), Some(index(10))),
            Err(ToolError::Backwards { .. })
        ));
        assert!(matches!(
            check(Some(second(11)), Some(index(10))),
            Err(ToolError::Backwards { .. })
        ));
        assert!(matches!(
            check(Some(index(11)), Some(second(10))),
            Err(ToolError::Backwards { .. })
        ));
        assert!(matches!(check(Some(index(11)), None), Err(ToolError::NotReached { .. })));
        // A time since the end of the log has passed, unlike one in the future.
        check(None, Some(second(11))).unwrap();
        check(Some(second(11)), None).unwrap();
        check(Some(second(11)), Some(second(12))).unwrap();
        let future = Some(Bound::Time(LogTime::MAX));
        assert!(matches!(check(None, future), Err(ToolError::NotReached { .. })));
        assert!(matches!(check(future, None), Err(ToolError::NotReached { .. })));
        assert!(matches!(
            check(Some(second(12)), Some(second(11))),
            Err(ToolError::Backwards { .. })
        ));
    }
}
