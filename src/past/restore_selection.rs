//! Selective restores: finds the state of each key before the first of its changes that is undone.
//!
//! ```text
//! /a   bob 1→2   bob 2→3               undoing bob's changes sets it to 1
//! /b   eve 1→2   bob 2→3               sets it to 2
//! /c   bob 1→2   eve 2→3   bob 3→4     is a conflict: eve's change would be lost
//! /d   bob 1→2   eve 2→1               has nothing to do
//! ```
//!
//! The events are read once, forwards. Memory depends on the selected keys alone.

use std::collections::HashMap;

use etcd_log::{Index, KeyPath, LogTime, RevertGuard};
use etcd_projections::{KeyChange, KeyState, KeyTree, Position, TreeChange, lease_key};

use super::budget::Budget;
use super::deadline::Deadline;
use super::error::PastError;
use super::net::visit;
use super::restore_key::{ConflictReason, Earlier};
use super::restore_plan::{Plan, Planner};
use super::restore_query::{RestoreQuery, Undone};
use crate::storage::events::{EventStore, Record, RecordKind};

/// The number of directories up to which each is read by itself, which skips the blocks of all others.
const MAX_PASSES: usize = 16;

/// A key with a change to undo.
struct Selected {
    earlier: Earlier,
    /// The position of the earlier state, as far as its lease is concerned.
    position: Position,
    /// The command of its last change.
    last: Index,
    /// The number of directories above it that the undone changes have created.
    made: u32,
}

impl Selected {
    fn new(state: Option<KeyState>, position: Position) -> Self {
        let earlier = Earlier { state, time: position.time, lease_deadline: None, conflict: None };
        Self { earlier, position, last: Index(0), made: 0 }
    }

    /// Returns the approximate memory for it, in bytes.
    fn size(&self, key: &KeyPath) -> usize {
        let value = self.earlier.state.as_ref().map_or(0, |state| state.value.len());
        size_of::<Self>() + key.as_bytes().len() + value
    }
}

/// A search for the changes to undo.
struct Search<'a> {
    events: &'a EventStore,
    query: &'a RestoreQuery,
    /// The positions before the first undone change, and after the last.
    span: (Position, Position),
    selected: HashMap<KeyPath, Selected>,
    /// The earlier deadlines of keys that were only refreshed so far.
    refreshed: HashMap<KeyPath, Option<LogTime>>,
    /// The end of the command that was last looked up.
    command_end: Position,
    bytes: usize,
}

/// Computes a selective restore of the changes in a span, for the keys at `base`.
pub(super) fn plan_selected(
    events: &EventStore,
    (query, span): (&RestoreQuery, (Position, Position)),
    (base, now): (Position, &KeyTree),
    deadline: Deadline,
    budget: &mut Budget,
) -> Result<Plan, PastError> {
    let (selected, refreshed, command_end) = Default::default();
    let mut search = Search { events, query, span, selected, refreshed, command_end, bytes: 0 };
    let roots = Some(query.keys.roots()).filter(|roots| roots.len() <= MAX_PASSES);
    for root in roots.unwrap_or_else(|| vec![query.keys.scope()]) {
        visit(events, (span.0, base), &root, deadline, |record| {
            search.add(record)?;
            budget.check(search.bytes)
        })?;
    }
    let mut selected = search.finish(now);
    if query.leases {
        find_lease_deadlines(events, &mut selected, (base, now), deadline)?;
    }
    let (mut planner, mut directories) = (Planner::new(query, (base, now)), Vec::new());
    for (key, Selected { earlier, last, made, .. }) in selected {
        if planner.add(&key, earlier) && query.if_index.is_some_and(|seen| last > seen) {
            return Err(PastError::Changed { key: key.to_string(), index: last });
        }
        let above = std::iter::successors(key.parent(), KeyPath::parent).take(made as usize);
        directories.extend(above.filter(|it| !query.only_deleted && now.is_directory(it)));
    }
    if planner.targets().is_empty() {
        directories.clear();
    }
    let existing = planner.targets().iter().filter(|it| it.net.from.is_some()).count() as u64;
    let guard = Some(RevertGuard { revision: now.revision(), existing });
    Ok(Plan { guard, ..planner.finish(span.0.index, directories)? })
}

impl Search<'_> {
    fn add(&mut self, record: &Record) -> Result<(), PastError> {
        let event = record.event().filter(|event| self.query.keys.contains(&event.key));
        let Some(key) = event.map(|event| &event.key) else { return Ok(()) };
        match (&record.kind, &self.query.undone) {
            (RecordKind::Change(change), _) if change.is_internal() => {}
            (RecordKind::Change(change), Undone::After(_)) => self.undo(change, self.span.0),
            (RecordKind::Change(change), Undone::Commands { by, .. }) => {
                if self.query.only_deleted {
                    // A deleted key comes back with its last value.
                    self.forget(key);
                }
                let is_selected = record.position <= self.span.1
                    && (by.is_none() || change.event().by == *by)
                    && !(self.query.only_deleted && change.after().is_some());
                if is_selected && !self.is_expiry(record, change)? {
                    self.undo(change, record.position);
                } else if self.selected.contains_key(key) {
                    self.keep(record, change)?;
                }
            }
            (RecordKind::Refresh(refresh), Undone::After(_))
                if !self.selected.contains_key(key) =>
            {
                self.refreshed.entry(key.clone()).or_insert(refresh.undo().deadline);
            }
            _ => {}
        }
        Ok(())
    }

    /// Notes a change that is undone. If it is the first of its key, that returns to `position`.
    fn undo(&mut self, change: &KeyChange, position: Position) {
        let key = &change.event().key;
        let selected = self.selected.entry(key.clone()).or_insert_with(|| {
            let mut state = change.before();
            if let (Some(state), Some(deadline)) = (&mut state, self.refreshed.remove(key)) {
                state.deadline = deadline;
            }
            let selected = Selected::new(state, position);
            self.bytes += selected.size(key);
            selected
        });
        selected.last = change.event().index;
        selected.made = selected.made.max(change.undo().made);
    }

    /// Notes a change that is not undone, and follows one that is.
    fn keep(&mut self, record: &Record, change: &KeyChange) -> Result<(), PastError> {
        let event = change.event();
        let reason = if self.is_expiry(record, change)? {
            ConflictReason::Expired
        } else {
            ConflictReason::Changed { index: event.index, by: event.by.clone() }
        };
        let Some(Selected { earlier, last, .. }) = self.selected.get_mut(&event.key) else {
            return Ok(());
        };
        let is_back = earlier.state.as_ref().map(|state| &state.value) == event.change.value()
            && !event.change.value().is_some_and(etcd_log::Value::is_erased);
        (earlier.conflict, *last) = ((!is_back).then_some(reason), event.index);
        // After a restore, the key may still lack its lease.
        if is_back && !(self.query.leases && record.origin.restored.is_some()) {
            self.forget(&event.key);
        }
        Ok(())
    }

    fn forget(&mut self, key: &KeyPath) {
        self.bytes -= self.selected.remove(key).map_or(0, |selected| selected.size(key));
    }

    /// Returns whether the clock made a change. The keys of an expired lease have plain deletions, with
    /// the index of the command before them.
    fn is_expiry(&mut self, record: &Record, change: &KeyChange) -> Result<bool, PastError> {
        let (event, at) = (change.event(), record.position);
        let has_author = event.by.is_some() || record.origin.client.is_some();
        match event.change {
            TreeChange::Expire { .. } => Ok(true),
            TreeChange::Delete { .. } if change.revisions().released.is_some() && !has_author => {
                if self.command_end.index != at.index {
                    let end = self.events.position_at_index(at.index);
                    self.command_end = end.ok_or(PastError::NotStored { at })?;
                }
                Ok(at > self.command_end)
            }
            _ => Ok(false),
        }
    }

    /// Returns the selected keys, in the order of their bytes.
    fn finish(self, now: &KeyTree) -> Vec<(KeyPath, Selected)> {
        let refreshed = self.refreshed.into_iter().filter_map(|(key, deadline)| {
            let mut state = KeyState::from(&now.key_ref(&key)?);
            state.deadline = deadline;
            Some((key, Selected::new(Some(state), self.span.0)))
        });
        let mut all: Vec<_> = self.selected.into_iter().chain(refreshed).collect();
        all.sort_unstable_by(|(left, _), (right, _)| left.as_bytes().cmp(right.as_bytes()));
        all
    }
}

/// Gives each key whose lease has ended the deadline that the lease had: the one that its next event replaced.
fn find_lease_deadlines(
    events: &EventStore,
    selected: &mut [(KeyPath, Selected)],
    (base, now): (Position, &KeyTree),
    deadline: Deadline,
) -> Result<(), PastError> {
    let (mut waiting, mut first) = (HashMap::<_, Vec<_>>::new(), base);
    for (_, Selected { earlier, position, .. }) in selected {
        let lease = earlier.state.as_ref().and_then(|state| state.lease);
        if let Some(ended) = lease.filter(|id| now.leases().get(*id).is_none()) {
            // Without a later event, it was just expiring.
            earlier.lease_deadline = Some(earlier.time);
            first = first.min(*position);
            waiting.entry(lease_key(ended)).or_default().push((*position, earlier));
        }
    }
    let Some(leases) = waiting.keys().next().and_then(KeyPath::parent) else { return Ok(()) };
    for keys in waiting.values_mut() {
        keys.sort_unstable_by_key(|(position, _)| std::cmp::Reverse(*position));
    }
    visit(events, (first, base), &leases, deadline, |record| {
        let replaced = match &record.kind {
            RecordKind::Change(change) => change.before().and_then(|lease| lease.deadline),
            RecordKind::Refresh(refresh) => refresh.undo().deadline,
            RecordKind::Command | RecordKind::Tick => None,
        };
        if let Some(keys) = replaced.and(record.event()).and_then(|it| waiting.get_mut(&it.key)) {
            while let Some((_, earlier)) = keys.pop_if(|(position, _)| *position < record.position)
            {
                earlier.lease_deadline = replaced;
            }
        }
        Ok(())
    })
}
