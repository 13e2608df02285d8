//! Plans an undo: finds the state of each key before the first of its changes that is undone.
//!
//! ```text
//! /a   bob 1→2   bob 2→3               undoing bob's changes sets it to 1
//! /b   eve 1→2   bob 2→3               sets it to 2
//! /c   bob 1→2   eve 2→3   bob 3→4     is a conflict: eve's change would be lost
//! /d   bob 1→2   eve 2→1               has nothing to do
//! ```
//!
//! If all changes after a point in time are undone, the key index has the first of each key. Otherwise the events
//! are read once, forwards. Memory depends on the selected keys alone.

use std::collections::{BTreeMap, HashMap};

use etcd_log::{EventNumber, KeyPath};
use etcd_projections::{
    Key, KeyChange, KeyRef, KeyState, KeyTree, LeaseOffset, Position, TreeChange, lease_key,
};
use etcd_storage::events::{Effect, EventSpan, Interest, Record, RecordKind, Subject};
use itertools::Itertools as _;

use super::model::hazard::Hazard;
use super::model::inputs::PlanInputs;
use super::model::key::{ConflictReason, Earlier};
use super::model::query::{UndoQuery, Undone};
use super::plan::{Plan, Planner};
use crate::past::error::PastError;
use crate::past::reader::Reader;

/// The approximate memory for a key of an undo, besides its bytes and its value.
pub(super) const KEY_BYTES: usize = 576;

/// The number of directories up to which each is read by itself, which skips the blocks of all others.
const MAX_PASSES: usize = 16;

/// A key with a change to undo.
struct Selected {
    earlier: Earlier,
    /// Its first change that is undone, and its last change, if it was not only refreshed.
    first: Option<EventNumber>,
    last: Option<EventNumber>,
    /// The number of directories above it that the undone changes have created.
    made: u32,
}

impl Selected {
    fn new(state: Option<KeyState>, position: Position) -> Self {
        Self { earlier: Earlier::new(state, position), first: None, last: None, made: 0 }
    }

    /// Returns the approximate memory for it, in bytes.
    fn size(&self, key: &KeyPath) -> usize {
        let value = self.earlier.state.as_ref().map_or(0, |state| state.value.len());
        KEY_BYTES + key.as_bytes().len() + value
    }
}

/// A search for the changes to undo.
struct Search<'a> {
    reader: &'a Reader,
    query: &'a UndoQuery,
    /// The positions before the first undone change, and after the last.
    span: (Position, Position),
    selected: BTreeMap<Key, Box<Selected>>,
    /// The directories that the undone changes have created.
    directories: Vec<KeyPath>,
    /// The end of the command that was last looked up.
    command_end: Position,
    is_mirror: bool,
}

/// Computes the undo of the changes in a span.
pub(in crate::past) fn plan(
    inputs: PlanInputs<'_>,
    span: (Position, Position),
) -> Result<Plan, PastError> {
    let PlanInputs { reader, query, base, present, .. } = inputs;
    let now = present.tree;
    let (selected, directories, command_end) = Default::default();
    let is_mirror = now.mirror().is_some();
    let mut search = Search { reader, query, span, selected, directories, command_end, is_mirror };
    let roots = Some(query.keys.roots()).filter(|roots| roots.len() <= MAX_PASSES);
    for root in roots.unwrap_or_else(|| vec![query.keys.scope()]) {
        if let Undone::Commands { .. } = query.undone {
            let add = |record: &Record| search.add(record).map(|()| true);
            reader.visit((span.0, base), Interest::Below(root), add)?;
        } else {
            search.add_all(&root, (base, now))?;
        }
    }
    let Search { mut selected, mut directories, .. } = search;
    // The leases of a mirror have no deadlines.
    if query.includes(Hazard::Lease) && !is_mirror {
        find_lease_deadlines(reader, selected.values_mut().map(|it| &mut **it), (base, now))?;
    }
    let mut planner = Planner::new(inputs, selected.len());
    for (key, found) in selected {
        let key = key.path();
        if let Some((seen, last)) = query.earlier_plan().zip(found.last)
            && last > seen.event
        {
            if found.first <= Some(seen.event) {
                planner.add_changed(key, found.earlier, last)?;
            }
            continue;
        }
        if planner.add(key, Earlier { is_rewritten: present.differs(key), ..found.earlier })?
            && let Some((seen, last)) = query.if_index.zip(found.last)
            && let index = reader.change(last, false)?.event().index
            && index > seen
        {
            return Err(PastError::Changed { key: key.to_string(), index });
        }
        directories.extend(above(key, found.made));
    }
    directories.retain(|it| now.is_directory(it));
    planner.finish(span.0, directories)
}

/// Returns the first directories above a key.
fn above(key: &KeyPath, count: u32) -> impl Iterator<Item = KeyPath> + use<> {
    std::iter::successors(key.parent(), KeyPath::parent).take(count as usize)
}

impl Search<'_> {
    /// Selects all keys at and below one that were changed or refreshed since the span began.
    fn add_all(
        &mut self,
        top: &KeyPath,
        (base, now): (Position, &KeyTree),
    ) -> Result<(), PastError> {
        let (reader, keys, then) = (self.reader, &self.query.keys, self.span.0);
        let span = EventSpan { after: then.event, upto: base.event };
        let changed = reader.changed(Subject::Subtree(top), span)?;
        let mut found = Vec::new();
        for file in reader.subtree(&changed, top).filter_ok(|(key, _)| keys.contains(key)) {
            let (_, file) = file?;
            reader.hold.add(KEY_BYTES + file.key.len())?;
            found.push((file.first.number, file.last.number));
        }
        // In the order of the store, so that each block is decoded once.
        found.sort_unstable();
        let (mut refreshes, mut made) = (reader.refreshes(top, (then, base))?, Vec::new());
        for (first, last) in found {
            let change = reader.change(first, true)?;
            let (key, mut state) = (&change.event().key, change.before());
            let refresh = refreshes.remove(key).filter(|(after, _)| *after < first);
            if let Some(state) = &mut state {
                reader.hold.add(state.value.len())?;
                state.deadline = refresh.map_or(state.deadline, |(_, earlier)| earlier);
            }
            made.extend(above(key, change.undo().made));
            self.selected.insert(
                change.key(),
                Box::new(Selected {
                    first: Some(first),
                    last: Some(last),
                    ..Selected::new(state, then)
                }),
            );
        }
        for (key, (_, deadline)) in refreshes.into_iter().filter(|(key, _)| keys.contains(key)) {
            let state = now.key_ref(&key).map(|now| KeyState::from(&KeyRef { deadline, ..now }));
            reader.hold.add(KEY_BYTES)?;
            self.selected
                .extend(state.map(|it| (it.key.clone(), Box::new(Selected::new(Some(it), then)))));
        }
        // One that was deleted, and made again, stays.
        let firsts = changed.of_directories(&made).map_err(|error| reader.failed(error))?;
        let is_new = |(directory, first)| (first != Some(Effect::Deleted)).then_some(directory);
        self.directories.extend(made.into_iter().zip(firsts).filter_map(is_new));
        Ok(())
    }

    /// Selects the key of a record, if a command that is undone has changed it.
    fn add(&mut self, record: &Record) -> Result<(), PastError> {
        let is_relevant =
            |it: &&KeyChange| !it.is_internal() && self.query.keys.contains(&it.event().key);
        let (Some(change), Undone::Commands { by, .. }) =
            (record.change().filter(is_relevant), &self.query.undone)
        else {
            return Ok(());
        };
        let key = &change.event().key;
        if self.query.only_deleted {
            // A deleted key comes back with its last value.
            self.forget(key);
        }
        let is_selected = record.position <= self.span.1
            && (by.is_none() || change.event().by == *by)
            && !(self.query.only_deleted && change.after().is_some());
        if is_selected && !self.is_expiry(record, change)? {
            // The first change of a key that is undone has its earlier state.
            let new = || Box::new(Selected::new(change.before(), record.position));
            let selected = self.selected.entry(change.key()).or_insert_with(new);
            if selected.last.replace(change.event().number).is_none() {
                selected.first = selected.last;
                self.reader.hold.add(selected.size(key))?;
            }
            selected.made = selected.made.max(change.undo().made);
        } else if self.selected.contains_key(key.as_bytes()) {
            self.keep(record, change)?;
        }
        Ok(())
    }

    /// Notes a change that is not undone, and follows one that is.
    fn keep(&mut self, record: &Record, change: &KeyChange) -> Result<(), PastError> {
        let event = change.event();
        let reason = if self.is_expiry(record, change)? {
            ConflictReason::Expired
        } else {
            ConflictReason::Changed { index: event.index, by: event.by.clone() }
        };
        let Some(Selected { earlier, last, .. }) =
            self.selected.get_mut(event.key.as_bytes()).map(|it| &mut **it)
        else {
            return Ok(());
        };
        let is_back = earlier.state.as_ref().map(|state| &state.value) == event.change.value()
            && !event.change.value().is_some_and(etcd_log::Value::is_erased);
        (earlier.conflict, *last) = ((!is_back).then_some(reason), Some(event.number));
        // After an undo, the key may still lack its lease. To a mirror, an undo is a write like any other.
        let may_be_revert = record.origin.restored.is_some()
            || (self.is_mirror && change.revisions().lease.is_none());
        if is_back && !(self.query.includes(Hazard::Lease) && may_be_revert) {
            self.forget(&event.key);
        }
        Ok(())
    }

    fn forget(&mut self, key: &KeyPath) {
        if let Some(selected) = self.selected.remove(key.as_bytes()) {
            self.reader.hold.forget(selected.size(key));
        }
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
                    let end = self.reader.events.position_at_index(at.index);
                    self.command_end = end.ok_or(PastError::NotStored { at })?;
                }
                Ok(at > self.command_end)
            }
            _ => Ok(false),
        }
    }
}

/// Gives each key whose lease has ended the deadline that the lease had: the one that its next event replaced, with the
/// offset of that time.
fn find_lease_deadlines<'s>(
    reader: &Reader,
    selected: impl Iterator<Item = &'s mut Selected>,
    (base, now): (Position, &KeyTree),
) -> Result<(), PastError> {
    let (mut waiting, mut first) = (HashMap::<_, Vec<_>>::new(), base);
    for Selected { earlier, .. } in selected {
        let lease = earlier.state.as_ref().and_then(|state| state.lease);
        if let Some(ended) = lease.filter(|id| now.leases().get(*id).is_none()) {
            // Without a later event, it was just expiring.
            earlier.lease_deadline = Some(earlier.position.time);
            first = first.min(earlier.position);
            waiting.entry(lease_key(ended)).or_default().push((earlier.position, earlier));
        }
    }
    let Some(leases) = waiting.keys().next().and_then(KeyPath::parent) else { return Ok(()) };
    for keys in waiting.values_mut() {
        keys.sort_unstable_by_key(|(position, _)| std::cmp::Reverse(*position));
    }
    let (mut found, mut offsets, offset_key) = (Vec::new(), Vec::new(), LeaseOffset::key());
    reader.visit((first, base), Interest::Below(leases), |record| {
        let replaced = match &record.kind {
            RecordKind::Change(change) if change.event().key == offset_key => {
                offsets.push((record.position, LeaseOffset::read(change.event().change.prev())));
                None
            }
            RecordKind::Change(change) => change.before().and_then(|lease| lease.deadline),
            RecordKind::Refresh(refresh) => refresh.undo().deadline,
            RecordKind::Command | RecordKind::Tick => None,
        };
        if let Some(keys) = replaced.and(record.event()).and_then(|it| waiting.get_mut(&it.key)) {
            while let Some(key) = keys.pop_if(|(position, _)| *position < record.position) {
                found.push((key, replaced));
            }
        }
        Ok(true)
    })?;
    for ((position, earlier), recorded) in found {
        let next = offsets.get(offsets.partition_point(|(changed, _)| *changed <= position));
        let offset = next.map_or_else(|| LeaseOffset::of(now), |(_, replaced)| *replaced);
        earlier.lease_deadline = recorded.map(|recorded| offset.deadline(recorded));
    }
    Ok(())
}
