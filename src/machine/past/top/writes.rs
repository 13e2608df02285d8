//! Counts the changes of a span by prefix, key and user.

use etcd_log::{GapCause, KeyRange, LogTime};
use etcd_projections::{Gap, Position};
use etcd_storage::events::Written;

use super::counter::{Counter, MAX_BYTES, Measure, Row, Usage, shortened};
use super::query::TopQuery;
use super::report::{KeyWrites, PrefixWrites, ReportedBound, UserWrites, WritesReport, share};
use crate::past::error::PastError;
use crate::past::moment::Span;
use crate::past::reader::Reader;

/// The work from which a span is sampled, in small changes.
const MAX_WORK: u64 = 1 << 20;

/// An end of a span.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    pub(super) position: Position,
    /// The requested time. That of the position is earlier if nothing was logged for a while.
    pub(super) time: LogTime,
}

/// A span with the times of its ends, as in [`Bound`].
pub(super) struct TimedSpan {
    pub(super) span: Span,
    pub(super) from: LogTime,
    pub(super) to: LogTime,
}

/// Counts the changes in some ranges, which are sorted and do not overlap. It blocks on disk reads.
pub(super) fn count(
    reader: &Reader,
    query: &TopQuery,
    ranges: &[KeyRange],
    TimedSpan { span, from, to }: &TimedSpan,
) -> Result<WritesReport, PastError> {
    let check = || reader.deadline.check().map_err(PastError::from);
    let sample = reader.events.sample(&(span.begin..span.end), ranges, MAX_WORK, check)?;
    let (mut total, mut prefixes) = (Usage::default(), query.prefixes(query.sort));
    let [mut keys, mut users] = [(); 2].map(|()| Counter::new(query.sort, MAX_BYTES));
    for (part, weight) in &sample.parts {
        check()?;
        let add = |Written { key, value_bytes, by }: Written<'_>| {
            if holds(ranges, key) {
                let usage = Usage::of(*weight, key.len() + value_bytes);
                total += usage;
                prefixes.add(shortened(key), usage);
                keys.add(shortened(key), usage);
                // No user has an empty name.
                users.add(by.unwrap_or_default().as_bytes(), usage);
            }
        };
        reader.events.each_write::<PastError>(part, &reader.hold, add)?;
    }
    let limit = query.limit;
    let (prefixes, keys, users) = (prefixes.table(limit), keys.table(limit), users.table(limit));
    let is_shown = |row: &&Row<'_>| !is_chance(row.usage, sample.stride, query.sort);
    let has_counted_all =
        sample.stride == 1 && prefixes.is_exact && keys.is_exact && users.is_exact;
    let gaps: Vec<_> = span.gaps.iter().filter(|gap| hides_changes(gap)).map(Into::into).collect();
    Ok(WritesReport {
        from: reported(span.begin, *from),
        to: reported(span.end, *to),
        sample: share(sample.stride),
        exact: has_counted_all && gaps.is_empty(),
        gaps,
        changes: total.count,
        bytes: total.bytes,
        prefixes: prefixes.rows.iter().map(of_prefix).collect(),
        keys: keys.rows.iter().filter(is_shown).map(of_key).collect(),
        users: users.rows.iter().map(of_user).collect(),
    })
}

/// Returns whether a key ranks only because a sample has met it once. It would seem to have changed `stride` times.
fn is_chance(usage: Usage, stride: u64, sort: Measure) -> bool {
    sort == Measure::Count && stride > 1 && usage.count <= stride
}

fn holds(ranges: &[KeyRange], key: &[u8]) -> bool {
    let begun = ranges.partition_point(|range| range.start() <= key);
    ranges[..begun].last().is_some_and(|range| range.holds_bytes(key))
}

/// Returns whether changes may be missing in a gap. Once a late one has ended, only their times are wrong.
fn hides_changes(gap: &Gap) -> bool {
    gap.cause != GapCause::Late || gap.end.is_none()
}

fn reported(position: Position, time: LogTime) -> ReportedBound {
    ReportedBound { index: position.index.0, time: time.to_string() }
}

fn of_prefix(row: &Row<'_>) -> PrefixWrites {
    PrefixWrites { prefix: row.key(), changes: row.usage.count, bytes: row.usage.bytes }
}

fn of_key(row: &Row<'_>) -> KeyWrites {
    KeyWrites { key: row.key(), changes: row.usage.count, bytes: row.usage.bytes }
}

fn of_user(row: &Row<'_>) -> UserWrites {
    let user = (!row.name.is_empty()).then(|| String::from_utf8_lossy(row.name).into_owned());
    UserWrites { user, changes: row.usage.count, bytes: row.usage.bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_a_sample_meets_once_is_no_frequent_writer() {
        let by_changes = |count, stride| is_chance(Usage::of(count, 9), stride, Measure::Count);
        assert_eq!([by_changes(3, 3), by_changes(6, 3), by_changes(1, 1)], [true, false, false]);
        assert!(!is_chance(Usage::of(3, 9), 3, Measure::Bytes), "one large value is of interest");
    }
}
