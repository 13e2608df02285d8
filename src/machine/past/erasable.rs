//! What an erasure would cover: its bound, and the values before that.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_cluster::reads_and_writes::View;
use etcd_log::{EraseBound, Index, KeyPath, KeyRange, LogTime};
use etcd_projections::{KeyChange, Position, Retention, compacted};
use etcd_storage::erasure_pass::RetentionNote;
use etcd_storage::events::Interest;

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::moment::{PointInTime, Reached};
use super::reader::Reader;
use super::revision::end_of;

/// The number of keys that are named.
const MAX_KEYS: usize = 100;

/// What an erasure would remove from the history that is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erasable {
    /// The number of values that keys had.
    pub values: u64,
    /// The first of those keys.
    pub keys: BTreeSet<KeyPath>,
    /// Whether there are further ones.
    pub has_more_keys: bool,
    /// The number of current values, which stay.
    pub current: usize,
    /// The first command that is searched, if the history before it is deleted. Checkpoints and backups may
    /// have values from there, which an erasure removes too.
    pub since: Option<Index>,
}

impl Past {
    /// Returns the bound of an erasure up to a point in time. A relative one refers to `now`.
    pub(crate) async fn erase_bound(
        &self,
        before: PointInTime,
        now: LogTime,
        timeout: Duration,
    ) -> Result<EraseBound, PastError> {
        let find = move |past: &Self, reader: Reader, view: View| {
            past.bound_at(&reader.events, before, &Reached::of(&view, now))
        };
        let Position { index, event, .. } = self.look(Deadline::after(timeout), find).await?;
        Ok(EraseBound { index, event })
    }

    /// Counts what an erasure up to a point in time, or up to now, would remove.
    pub(crate) async fn erasable(
        &self,
        range: KeyRange,
        before: Option<PointInTime>,
        now: LogTime,
        timeout: Duration,
    ) -> Result<Erasable, PastError> {
        self.look(Deadline::after(timeout), move |past, reader, view| {
            let events = &reader.events;
            let reached = &Reached::of(&view, now);
            let end = before.map_or(Ok(view.position), |it| past.bound_at(events, it, reached))?;
            let since = Some(past.oldest()).filter(|oldest| *oldest > Index(1));
            let mut found =
                Erasable { current: view.tree.count(&range), since, ..Erasable::default() };
            drop(view);
            visit_replaced(&reader, &range, (past.position_before_all(events)?, end), |key| {
                found.values += 1;
                if found.keys.insert(key.clone()) && found.keys.len() > MAX_KEYS {
                    found.has_more_keys = found.keys.pop_last().is_some();
                }
                true
            })?;
            Ok(found)
        })
        .await
    }

    /// Returns whether the history that is kept has an earlier value of a key in a range.
    pub(crate) async fn has_replaced(
        &self,
        range: KeyRange,
        timeout: Duration,
    ) -> Result<bool, PastError> {
        self.look(Deadline::after(timeout), move |past, reader, view| {
            let end = view.position;
            drop(view);
            let start = past.position_before_all(&reader.events)?;
            let is_none = visit_replaced(&reader, &range, (start, end), |_| false)?;
            Ok(!is_none)
        })
        .await
    }

    /// Returns the position up to which changes are compacted and older than a retention, and whether they may
    /// have replaced a value after `since`. Returns `None` if nothing is compacted.
    ///
    /// If the history is shorter than the retention or the lag of compaction, the position of the `note` has to do.
    pub async fn outlived(
        &self,
        retention: Retention,
        since: Position,
        note: RetentionNote,
        now: LogTime,
        timeout: Duration,
    ) -> Result<Option<(Position, bool)>, PastError> {
        let then = LogTime(now.0.saturating_sub(retention.seconds.saturating_mul(1_000_000_000)));
        self.look(Deadline::after(timeout), move |past, reader, view| {
            let events = &reader.events;
            // A mirror does not see the compactions of its source.
            let of_mirror = view.tree.mirror().map(|_| view.tree.revision());
            let Some(revision) = of_mirror.or_else(|| compacted(&view.tree)) else {
                return Ok(None);
            };
            let reached = &Reached::of(&view, now);
            let old = match past.bound_at(events, PointInTime::Time(then), reached) {
                Err(PastError::Gone { .. }) if note.position.time <= then => note.position,
                found => found?,
            };
            let newest = end_of(&view);
            let end = old.min(match past.last_event_of(events, revision, newest, |_| false) {
                Err(PastError::Gone { .. }) if note.revision <= revision => note.position,
                found => found?,
            });
            let erased = retention.erased_upto(&view.tree.erasures()).unwrap_or_default();
            drop(view);
            let oldest = past.oldest();
            // Checkpoints and backups outlast the history that could be searched.
            if since.index.max(erased).next() < oldest {
                return Ok(Some((end, true)));
            }
            let start =
                if since.index >= oldest { since } else { past.position_before_present(events)? };
            let search = Reader { deadline: Deadline::after(timeout / 2), ..reader };
            let is_none = visit_replaced(&search, &retention.range, (start, end), |_| false);
            Ok(Some((end, is_none != Ok(true))))
        })
        .await
    }
}

/// Visits the key of each change that replaces a value which is not erased, as [`Reader::visit`].
fn visit_replaced(
    reader: &Reader,
    range: &KeyRange,
    between: (Position, Position),
    mut visit: impl FnMut(&KeyPath) -> bool,
) -> Result<bool, PastError> {
    let (range, directory) = (range.clone(), range.directory());
    reader.visit(between, Interest::Range { range, directory, needs_previous: false }, |record| {
        let event = record.change().filter(|change| !change.is_internal()).map(KeyChange::event);
        let replaces = event.filter(|it| it.change.prev().is_some_and(|prev| !prev.is_erased()));
        Ok(replaces.is_none_or(|event| visit(&event.key)))
    })
}
