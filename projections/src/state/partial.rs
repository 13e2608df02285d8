//! A state that holds only some of its long values, for replaying a log beside the live state.
//!
//! ```text
//! before a batch:  too many long values in memory ─▶ all are evicted to the store
//!                  evicted values that the batch may read ─▶ loaded again
//! ```
//!
//! An evicted value is empty in the tree. The fold never reads it, so the commits and the digests are those
//! of the whole state.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{
    Batch, Command, Index, KeyPath, LeaseChange, MirrorStep, MirroredChange, RaftIndex, Subject,
    TakenChange, Target, Txn, TxnStep, Value,
};

use super::State;
use super::snapshot::{CheckpointItem, RestoreError, SnapshotHeader, check};
use crate::accounts::quotas::{Quotas, ValueSize};
use crate::keys::sorted_map::SortedMap;
use crate::keys::tree::KeyTree;
use crate::model::commit::Commit;
use crate::model::event::TreeEvent;
use crate::model::key_value::Key;
use crate::model::mirror::Mirror;
use crate::model::system_keys::{is_reserved, lease_of_key};

/// Keeps the values that a [`PartialState`] has evicted.
pub trait ValueStore {
    /// Where a value is. It is no longer needed once all clones are dropped.
    type Place: Clone;
    /// Why a value cannot be stored or loaded.
    type Error;

    /// The length from which a value is long, in bytes.
    const LONG_BYTES: usize;
    /// The total length of the long values that stay in memory between batches, in bytes.
    const RESIDENT_BYTES: usize;

    /// Stores a value.
    fn store(&self, value: &Value) -> Result<Self::Place, Self::Error>;

    /// Returns a stored value.
    fn load(&self, place: &Self::Place) -> Result<Value, Self::Error>;
}

/// A state whose long values are mostly in a store. Its ring has one event. Clones share the stored values.
#[derive(Clone)]
pub struct PartialState<S: ValueStore> {
    state: State,
    values: LongValues<S>,
}

#[derive(Clone)]
struct LongValues<S: ValueStore> {
    store: S,
    evicted: SortedMap<Key, (ValueSize, S::Place)>,
    /// The lengths of those in memory, and their sum.
    resident: BTreeMap<KeyPath, usize>,
    resident_bytes: usize,
    empty: Value,
}

impl<S: ValueStore> LongValues<S> {
    fn new(store: S) -> Self {
        let (evicted, resident) = (SortedMap::default(), BTreeMap::new());
        Self { store, evicted, resident, resident_bytes: 0, empty: Value::from("") }
    }

    /// Notes the value that a key has in memory.
    fn note(&mut self, key: &KeyPath, value: Option<&Value>) {
        let length = value.map(Value::len).filter(|it| *it >= S::LONG_BYTES && !is_reserved(key));
        let before = match length {
            Some(length) => self.resident.insert(key.clone(), length),
            None => self.resident.remove(key),
        };
        self.resident_bytes = self.resident_bytes + length.unwrap_or(0) - before.unwrap_or(0);
    }

    fn is_over_limit(&self) -> bool {
        self.resident_bytes > S::RESIDENT_BYTES
    }

    /// Stores a value that is in memory. Returns what replaces it there.
    fn evict(&mut self, key: &KeyPath, value: &Value) -> Result<Value, S::Error> {
        self.evicted.insert(Key(key.clone()), (ValueSize::of(value), self.store.store(value)?));
        self.note(key, None);
        Ok(self.empty.clone())
    }

    fn evicted_sizes(&self) -> Arc<[(KeyPath, ValueSize)]> {
        self.evicted.iter().map(|(key, (size, _))| (key.0.clone(), *size)).collect()
    }
}

impl<S: ValueStore> PartialState<S> {
    /// Returns the state before the first command.
    pub fn new(store: S) -> Self {
        Self { state: State::new(1), values: LongValues::new(store) }
    }

    /// Restores the state after an entry, as [`State::from_checkpoint`]. The inner error is that of the store.
    ///
    /// # Errors
    ///
    /// If the items do not match the header, or are in a wrong order.
    pub fn from_checkpoint(
        header: &SnapshotHeader,
        items: impl Iterator<Item = CheckpointItem>,
        entry: Option<RaftIndex>,
        store: S,
    ) -> Result<Result<Self, S::Error>, RestoreError> {
        let (mut values, mut events, mut failure) = (LongValues::new(store), 0, None);
        let items = items.filter(|item| {
            let is_event = matches!(item, CheckpointItem::Event(_));
            events += usize::from(is_event);
            !is_event
        });
        let items = items.map_while(|mut item| {
            if let CheckpointItem::File { key, value, .. } = &mut item {
                values.note(key, Some(value));
                if values.is_over_limit() {
                    *value =
                        values.evict(key, value).map_err(|error| failure = Some(error)).ok()?;
                }
            }
            Some(item)
        });
        let state = State::from_checkpoint(&SnapshotHeader { events: 0, ..*header }, items, 1);
        if let Some(error) = failure {
            return Ok(Err(error));
        }
        let mut state = state?.after_entry(entry);
        check("events of the ring", events, header.events)?;
        state.projections.quotas = Quotas::restore_with(state.tree(), Some(values.evicted_sizes()));
        state.projections.quotas.evicted = None;
        Ok(Ok(Self { state, values }))
    }

    /// As [`State::with_log_end`].
    #[must_use]
    pub fn with_log_end(self, last: Index) -> Self {
        Self { state: self.state.with_log_end(last), ..self }
    }

    /// Returns the state. Evicted values are empty in it.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Applies the next entry, as [`State::commit_entry`].
    ///
    /// # Errors
    ///
    /// If the store fails. The entry is not applied then.
    pub fn commit_entry(
        &mut self,
        entry: RaftIndex,
        batch: Option<&Batch>,
    ) -> Result<Vec<Commit>, S::Error> {
        let commits = self.state_for(batch)?.commit_entry(entry, batch);
        self.note_values(&commits);
        Ok(commits)
    }

    /// Returns the state, with the values that a batch needs. [`Self::note_values`] must follow.
    pub(crate) fn state_for(&mut self, batch: Option<&Batch>) -> Result<&mut State, S::Error> {
        if self.values.is_over_limit() {
            self.evict_all()?;
        }
        if let Some(batch) = batch.filter(|_| self.values.evicted.len() > 0) {
            self.load_for(batch)?;
        }
        Ok(&mut self.state)
    }

    /// Records which long values the commits of that batch have written or removed.
    pub(crate) fn note_values(&mut self, commits: &[Commit]) {
        self.state.projections.quotas.evicted = None;
        for change in commits.iter().flat_map(|commit| &commit.changes) {
            let TreeEvent { key, change, .. } = &**change.event();
            // A value is loaded before it is replaced, so the change has it.
            if change.values().any(|value| value.len() >= S::LONG_BYTES) {
                self.values.note(key, self.state.tree().value(key));
            }
        }
    }

    /// Shares the memory of a key's value with other keys, if it is equal there.
    pub fn share(&mut self, key: &KeyPath, other: &KeyTree) {
        if let Some(value) = other.value(key).filter(|it| Some(*it) == self.state.tree().value(key))
        {
            self.state.projections.tree.swap_value(key, value.clone());
        }
    }

    fn evict_all(&mut self) -> Result<(), S::Error> {
        while let Some(key) = self.values.resident.keys().next().cloned() {
            let value = self.state.tree().value(&key).expect("a resident value is in the tree");
            let empty = self.values.evict(&key, value)?;
            self.state.projections.tree.swap_value(&key, empty);
        }
        Ok(())
    }

    fn load_for(&mut self, batch: &Batch) -> Result<(), S::Error> {
        let (Self { state, values }, mut needed) = (self, Vec::new());
        keys_read(state, batch, &mut |key| {
            needed.extend(values.evicted.get(key.as_bytes()).map(|_| key.clone()));
        });
        for key in needed {
            let Some((_, place)) = values.evicted.get(key.as_bytes()) else { continue };
            let value = values.store.load(place)?;
            values.evicted.remove(key.as_bytes());
            values.note(&key, Some(&value));
            state.projections.tree.swap_value(&key, value);
        }
        let recounts = |command: &Command| {
            matches!(
                command.inner(),
                Command::Quota { .. } | Command::Sync { .. } | Command::Upgrade { .. }
            )
        };
        if batch.commands.iter().any(recounts) {
            state.projections.quotas.evicted = Some(values.evicted_sizes());
        }
        Ok(())
    }
}

/// Passes on all existing keys whose values a batch may read or replace.
fn keys_read(state: &State, batch: &Batch, found: &mut dyn FnMut(&KeyPath)) {
    let tree = state.tree();
    for key in state.expiry().due_keys(batch.time.max(state.position.time)) {
        found(key);
        let leased = lease_of_key(key).into_iter().flat_map(|id| tree.leases().unsorted_keys(id));
        leased.for_each(|key| found(&key));
    }
    for command in &batch.commands {
        keys_of_command(state, batch, command.inner(), found);
    }
}

fn keys_of_command(
    state: &State,
    batch: &Batch,
    command: &Command,
    found: &mut dyn FnMut(&KeyPath),
) {
    let tree = state.tree();
    match (command, command.class().subject) {
        (Command::DeleteTree { key }, _) => {
            found(key);
            tree.files_below(key).for_each(|(key, _)| found(key));
        }
        (Command::Restore(revert), _) => revert.changes.iter().for_each(|step| found(step.key())),
        (Command::Revert(revert), _) => revert.changes.iter().for_each(|step| found(step.key())),
        (Command::RestoreStaged(revert), _) => staged_keys(state, batch, &revert.scope(), found),
        (Command::Mirror(step), _) => {
            if matches!(step, MirrorStep::Revision { staged: Some(_), .. }) {
                staged_keys(state, batch, &Mirror::key(), found);
            }
            step.changes().iter().filter_map(MirroredChange::key).for_each(found);
        }
        (Command::Txn(txn), _) => keys_of_txn(tree, txn, found),
        (Command::TakeOver(taken), _) => {
            taken.changes.iter().filter_map(TakenChange::key).for_each(found);
        }
        (Command::Lease { id, change: LeaseChange::Revoke, .. }, _) => {
            tree.leases().unsorted_keys(*id).for_each(|key| found(&key));
        }
        (Command::DeleteDir { .. } | Command::Stage(_), _)
        | (_, Subject::Leases | Subject::System) => {}
        (_, Subject::Key(key)) => found(key),
        // This is always right, and takes the memory of all values.
        _ => all_keys(tree, found),
    }
}

fn staged_keys(state: &State, batch: &Batch, scope: &KeyPath, found: &mut dyn FnMut(&KeyPath)) {
    state.staged.changes(scope).for_each(|step| found(step.key()));
    for command in &batch.commands {
        if let Command::Stage(part) = command.inner() {
            part.changes.iter().for_each(|step| found(step.key()));
        }
    }
}

fn keys_of_txn(tree: &KeyTree, txn: &Txn, found: &mut dyn FnMut(&KeyPath)) {
    for condition in &txn.conditions {
        let is_number = matches!(
            condition.target,
            Target::Version(_) | Target::Created(_) | Target::Modified(_) | Target::Lease(_)
        );
        if !is_number {
            tree.keys_in(&condition.range).for_each(|it| found(it.key));
        }
    }
    for step in txn.steps() {
        match step {
            TxnStep::Put { key, .. } | TxnStep::PutBytes { key, .. } => found(key),
            TxnStep::Delete(range) => tree.keys_in(range).for_each(|it| found(it.key)),
            TxnStep::Txn(txn) => keys_of_txn(tree, txn, found),
            TxnStep::Read | TxnStep::ReadAt(_) => {}
            _ => all_keys(tree, found),
        }
    }
}

fn all_keys(tree: &KeyTree, found: &mut dyn FnMut(&KeyPath)) {
    tree.files().for_each(|(key, _)| found(key));
}
