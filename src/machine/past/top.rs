//! The top writers of a span of the history, and the keys that hold most data now.
//!
//! ```text
//! event store ─▶ all blocks, or a sample ─▶ counters of prefixes, keys and users ─┐
//! current keys ───────────────────────────▶ counter of prefixes, largest keys ────┴─▶ report
//! ```
//!
//! Work and memory are bounded: the first by sampling, the second by evicting rare names (`counter`).

mod counter;
mod data;
mod prefixes;
mod query;
mod report;
mod writes;

use std::time::Duration;

use etcd_base::memory::Hold;
use etcd_cluster::reads_and_writes::View;
use etcd_log::{Index, KeyRange, LogId, LogTime};
use etcd_projections::Position;
use etcd_storage::events::EventStore;

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::moment::{PointInTime, Reached};
use writes::{Bound, TimedSpan};

pub use counter::Measure;
pub use query::TopQuery;
pub use report::{DataReport, TopReport, WritesReport};

/// The length of a span without a given beginning, in nanoseconds: five minutes.
const DEFAULT_SPAN: u64 = 300 * 1_000_000_000;

/// The memory of the counters that exist at the same time: for prefixes, keys and users.
const COUNTERS_BYTES: usize = 3 * counter::MAX_BYTES;

/// The memory that a byte of a name takes at most, in the report and escaped in a growing buffer.
const BYTES_PER_NAME_BYTE: usize = 13;

/// A report, with the state that it was made from.
#[derive(Debug)]
pub struct Top {
    pub report: TopReport,
    pub position: Position,
    pub applied: Option<LogId>,
    /// The memory for encoding the report.
    pub hold: Hold,
}

impl Past {
    /// Counts the writes and the data in some ranges, which are sorted and do not overlap. Relative points in
    /// time refer to `now`.
    ///
    /// # Errors
    ///
    /// If a point in time is in the future, or no longer kept, or if the second is before the first.
    pub async fn top(
        &self,
        query: TopQuery,
        ranges: Vec<KeyRange>,
        now: LogTime,
        timeout: Duration,
    ) -> Result<Top, PastError> {
        self.look(Deadline::after(timeout), move |past, reader, view| {
            let (position, applied) = (view.position, view.applied);
            let span = past.span_of(&reader.events, &query, &view, now.max(position.time))?;
            reader.hold.add(COUNTERS_BYTES)?;
            let data = data::count(&view.tree, &query, &ranges, reader.deadline)?;
            let _permit = view.into_permit(0);
            let writes = writes::count(&reader, &query, &ranges, &span)?;
            let (report, hold) = (TopReport { writes, data }, reader.hold);
            hold.forget(COUNTERS_BYTES);
            hold.add(report.name_bytes() * BYTES_PER_NAME_BYTE)?;
            Ok(Top { report, position, applied, hold })
        })
        .await
    }

    /// Returns the span of a query.
    fn span_of(
        &self,
        events: &EventStore,
        query: &TopQuery,
        view: &View,
        now: LogTime,
    ) -> Result<TimedSpan, PastError> {
        let reached = Reached::of(view, now);
        let newest = reached.newest;
        let at = |moment: PointInTime| -> Result<Bound, PastError> {
            let position = self.bound_at(events, moment, &reached)?;
            Ok(Bound { position, time: moment.time(now).unwrap_or(position.time) })
        };
        let given = query.from.map(at).transpose()?;
        let end = query.to.map_or(Ok(Bound { position: newest, time: now }), at)?;
        if let (Some(begin), Some(from), Some(to)) = (given, query.from, query.to)
            && end.position < begin.position
        {
            return Err(PastError::Backwards { from, to });
        }
        let default = PointInTime::Time(LogTime(end.time.0.saturating_sub(DEFAULT_SPAN)));
        let begin = match given.map_or_else(|| at(default), Ok) {
            Err(PastError::Gone { .. }) => {
                let position = self.position_before_all(events)?;
                Bound { position, time: position.time }
            }
            begin => begin?,
        };
        // The position before the first command has no time of its own.
        let is_start = begin.position.index == Index(0);
        let first = is_start.then(|| events.position_at_index(Index(1))).flatten();
        let time = first.map_or(begin.time, |first| first.time.max(begin.time));
        Ok(TimedSpan {
            span: reached.span(begin.position.min(end.position), end.position, query.to),
            from: time.min(end.time),
            to: end.time,
        })
    }
}
