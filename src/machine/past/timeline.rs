//! The timeline: the kept history in parts with equally many commands, and the number of changes in
//! each. It is linear in the index, so it begins after the numbers that a restore has skipped.

use std::time::Duration;

use etcd_cluster::reads_and_writes::Permit;
use etcd_log::{Index, KeyPath, LogTime};
use etcd_projections::{Position, Skipped};

use super::deadline::Deadline;
use super::error::PastError;
use super::handle::Past;
use super::history::HistoryQuery;
use super::moment::{PointInTime, Reached};

/// The maximum number of events to count one by one. Parts beyond it have no count.
const COUNTED: u64 = 200_000;

/// The end of a part, and the number of changes in it; `None` if there are too many to count.
pub(crate) type TimelinePart = (Position, Option<u64>);

impl Past {
    /// Divides the kept history into parts, and counts the permitted changes at and below a key.
    ///
    /// # Errors
    ///
    /// If the events are not stored, or not read within `timeout`.
    pub async fn timeline(
        &self,
        prefix: KeyPath,
        parts: usize,
        permit: Permit,
        timeout: Duration,
    ) -> Result<Vec<TimelinePart>, PastError> {
        let deadline = Deadline::after(timeout);
        let ends = self.divide(parts, deadline).await?;
        if prefix.is_root() || prefix.is_top() {
            let changes = ends.windows(2).map(|two| Some(two[1].event.0 - two[0].event.0));
            return Ok(ends.iter().skip(1).copied().zip(changes).collect());
        }
        self.count(prefix, ends, permit, deadline).await
    }

    /// Returns the positions between the parts, from the oldest to the newest.
    async fn divide(&self, parts: usize, deadline: Deadline) -> Result<Vec<Position>, PastError> {
        let dividing = self.look(deadline, move |past, reader, view| {
            let (events, newest) = (reader.events, view.position);
            let skipped = Skipped::of(&view.tree).index;
            let reached = &Reached::of(&view, newest.time);
            let _permit = view.into_permit(0);
            let oldest = if skipped < past.oldest() {
                past.position_before_all(&events)?
            } else {
                past.bound_at(&events, PointInTime::Index(skipped), reached)?
            };
            let commands = newest.index.0 - oldest.index.0;
            let parts = (parts as u64).min(commands);
            let mut ends = vec![oldest];
            for part in 1..=parts {
                let index = Index(oldest.index.0 + commands * part / parts);
                ends.push(past.position_after(&events, PointInTime::Index(index), reached)?);
            }
            Ok(ends)
        });
        dividing.await
    }

    /// Counts the changes at and below a key between positions, as far as time permits.
    async fn count(
        &self,
        key: KeyPath,
        ends: Vec<Position>,
        permit: Permit,
        deadline: Deadline,
    ) -> Result<Vec<TimelinePart>, PastError> {
        let query = HistoryQuery { key, recursive: true, from: None, to: None, reverse: true };
        let mut history = self.history(query, LogTime(0), permit, deadline.left()).await?;
        // Each count is of the events up to the end at its place.
        let (mut counts, mut at) = (vec![0; ends.len()], ends.len() - 1);
        // Newest first, so that the oldest parts are the ones without a count.
        let last_incomplete = loop {
            let Some(events) = history.next().await? else { break 0 };
            for event in events {
                at = ends[..at].partition_point(|end| end.event < event.number);
                counts[at] += 1;
            }
            if counts.iter().sum::<u64>() > COUNTED || deadline.left().is_zero() {
                break at;
            }
        };
        let part = |at: usize| (ends[at], (at > last_incomplete).then_some(counts[at]));
        Ok((1..ends.len()).map(part).collect())
    }
}
