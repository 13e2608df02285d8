//! The net change between two positions: the first and the last value of each changed key.
//!
//! ```text
//! set /a 1→2   delete /b   set /a 2→3   set /b 5   set /c, new   delete /c
//!                                                    /a: 1 ─▶ 3     /b: 4 ─▶ 5
//! ```
//!
//! Time and memory depend on the events in between, not on the size of the tree.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use etcd_log::{KeyPath, LogId, LogTime, Value};
use etcd_projections::{Position, TreeChange, TreeEvent};

use super::budget::Budget;
use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Present};
use super::moment::{PointInTime, Reached};
use crate::replica::ReadPermit;
use crate::storage::events::{EventStore, Interest, Record};

/// The approximate size of the events to read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// The approximate memory for a key in a set, besides its bytes.
const KEY_BYTES: usize = 80;

/// The net change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetChange {
    /// The key.
    pub key: KeyPath,
    /// The first value; `None` if the key did not exist.
    pub from: Option<Value>,
    /// The last value; `None` if the key does not exist.
    pub to: Option<Value>,
}

impl NetChange {
    /// Returns whether a diff shows a key that was written. Two erased values may differ although their
    /// placeholders are equal.
    pub(crate) fn differs(&self) -> bool {
        self.from != self.to || self.to.as_ref().is_some_and(Value::is_erased)
    }

    /// Returns the diff of the keys that were written, in the order of their bytes.
    pub(crate) fn diff(written: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut changes: Vec<_> = written.filter(Self::differs).collect();
        changes.sort_by(|left, right| left.key.as_bytes().cmp(right.key.as_bytes()));
        changes
    }
}

/// The changes between two points in time.
#[derive(Debug)]
pub struct Diff {
    /// The changed keys, in the order of their bytes.
    pub changes: Vec<NetChange>,
    /// The second position; for a restore, that of the state that it would change.
    pub position: Position,
    /// The last entry applied when the request began; none before the first.
    pub applied: Option<LogId>,
    /// The read permit, held until the response is sent.
    pub place: Option<ReadPermit>,
}

impl Past {
    /// Returns the changes at and below a key between two points in time, in this machine's applied
    /// state. Relative points in time refer to `now`.
    ///
    /// # Errors
    ///
    /// If a point in time is in the future, or no longer kept; if the second is before the first;
    /// or if there are too many changes.
    pub(crate) async fn diff(
        &self,
        key: KeyPath,
        between: (PointInTime, Option<PointInTime>),
        now: LogTime,
        timeout: Duration,
    ) -> Result<Diff, PastError> {
        let deadline = Deadline::after(timeout);
        self.once_stored(deadline, || self.diff_stored(key.clone(), between, now, deadline)).await
    }

    async fn diff_stored(
        &self,
        key: KeyPath,
        (from, to): (PointInTime, Option<PointInTime>),
        now: LogTime,
        deadline: Deadline,
    ) -> Result<Diff, PastError> {
        let Present { events, view } = self.present(deadline).await?;
        let (past, newest, applied) = (self.clone(), view.position, view.applied);
        let reached = Reached::new(newest, now);
        let place = view.into_permit();
        let comparing = deadline.within(move || {
            let begin = past.position_at(&events, from, reached)?;
            let end = match to {
                Some(to) => past.position_at(&events, to, reached)?,
                None => newest,
            };
            match to {
                Some(to) if end < begin => Err(PastError::Backwards { from, to }),
                Some(_) | None => {
                    let changes = net(&events, (begin, end), &key, deadline)?;
                    Ok(Diff { changes, position: end, applied, place })
                }
            }
        });
        comparing.await
    }
}

/// Returns the net changes at and below a key between two positions.
pub(super) fn net(
    events: &EventStore,
    between: (Position, Position),
    key: &KeyPath,
    deadline: Deadline,
) -> Result<Vec<NetChange>, PastError> {
    let (mut values, mut bytes, mut budget) = (HashMap::new(), 0, Budget::default());
    visit(events, between, key, deadline, |record| {
        let Some(event) = record.event() else { return Ok(()) };
        note(&mut values, &mut bytes, event);
        budget.check(bytes)
    })?;
    Ok(NetChange::diff(values.into_iter().map(|(key, (from, to))| NetChange { key, from, to })))
}

/// Returns every key at or below a key that was set, refreshed, deleted or expired between two
/// positions, even if it has its old value again. The keys are in the order of their bytes.
pub(super) fn touched(
    events: &EventStore,
    between: (Position, Position),
    key: &KeyPath,
    deadline: Deadline,
    budget: &mut Budget,
) -> Result<Vec<KeyPath>, PastError> {
    let (mut keys, mut bytes) = (HashSet::new(), 0);
    visit(events, between, key, deadline, |record| {
        let Some(event) = record.event() else { return Ok(()) };
        if event.change != TreeChange::DeleteDir && keys.insert(event.key.clone()) {
            // A restore also holds the earlier value, even if the current one is as large.
            bytes += KEY_BYTES + event.key.as_bytes().len() + length(event.change.prev());
        }
        budget.check(bytes)
    })?;
    let mut keys = Vec::from_iter(keys);
    keys.sort_unstable_by(|left, right| left.as_bytes().cmp(right.as_bytes()));
    Ok(keys)
}

/// Passes the events at and below a key between two positions to a function, until that fails.
pub(super) fn visit(
    events: &EventStore,
    (from, to): (Position, Position),
    key: &KeyPath,
    deadline: Deadline,
    mut each: impl FnMut(&Record) -> Result<(), PastError>,
) -> Result<(), PastError> {
    let mut reader = events.after(from, Interest::Below(key.clone()));
    let mut reached = from;
    while reached < to {
        deadline.check()?;
        let Some(chunk) = reader.next(CHUNK_BYTES)? else { break };
        let mut since = chunk.stored.iter().take_while(|stored| stored.position <= to);
        since.try_for_each(&mut each)?;
        reached = chunk.reached;
    }
    Ok(())
}

/// The first and the last value of a key.
type FromTo = (Option<Value>, Option<Value>);

/// Adds an event, and updates the approximate size of all changes.
fn note(changes: &mut HashMap<KeyPath, FromTo>, bytes: &mut usize, event: &TreeEvent) {
    let from = event.change.prev().cloned();
    let to = event.change.value().cloned();
    if from.is_none() && to.is_none() {
        return;
    }
    if let Some((_, last)) = changes.get_mut(&event.key) {
        *bytes = (*bytes + length(to.as_ref())).saturating_sub(length(last.as_ref()));
        *last = to;
    } else {
        changes.insert(event.key.clone(), (from, to));
        *bytes += event.size();
    }
}

fn length(value: Option<&Value>) -> usize {
    value.map_or(0, Value::len)
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, Command, LogTime};
    use etcd_projections::State;

    use super::*;

    /// The size of the last value counts, not that of the first.
    #[test]
    fn last_value_of_a_key_counts() {
        let (mut state, key) = (State::new(10), KeyPath::clean("/a").unwrap());
        let (mut changes, mut bytes) = (HashMap::new(), 0);
        let mut noted = |length: usize| {
            let value = "v".repeat(length).into();
            let set = Command::Set { key: key.clone(), value, ttl: None };
            for event in state.commit(&Batch::new(LogTime(1), vec![set]))[0].events() {
                note(&mut changes, &mut bytes, event);
            }
            bytes
        };
        let small = noted(1);
        assert_eq!(noted(1 << 20), small + (1 << 20) - 1);
        for _ in 0..1000 {
            noted(1 << 20);
        }
        assert_eq!(noted(1 << 20), small + (1 << 20) - 1, "only the last value counts");
        assert_eq!(noted(1), small);
    }
}
