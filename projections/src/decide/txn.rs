//! The interpreter of transactions: which branch is executed, and what each step changes. Responses
//! are made from its result and repeat none of its rules.
//!
//! Every condition and every step sees the state before the transaction. That is the same as
//! executing the steps in order, since the API refuses transactions that write a key twice. If the
//! log contains one, the first write of a key counts.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{
    Command, Comparison, Condition, KeyPath, KeyRange, LeaseId, LogFormat, PutLease, Revision,
    Target, Txn, TxnStep, Value, decode_value,
};

use super::{can_have_value, max_changes};
use crate::keys::tree::{KeyRef, KeyTree};
use crate::model::commit::{StepResult, TxnResult};
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::{attachment_key, compacted_key, is_reserved};
use crate::model::unknown::unknown_variant;

/// What a transaction does.
#[derive(Debug)]
pub(crate) struct TxnPlan {
    /// The course that it takes.
    pub(crate) result: TxnResult,
    /// Its changes, each of another key.
    pub(crate) changes: Vec<(KeyPath, TreeChange)>,
    /// The leases that the changed keys have afterwards; none for all others.
    pub(crate) leases: BTreeMap<KeyPath, LeaseId>,
    /// Whether it reads keys, so that its response needs the state before it.
    pub(crate) has_reads: bool,
}

/// Decides what a transaction does.
pub(crate) fn decide_txn(tree: &KeyTree, txn: &Txn) -> Result<TxnPlan, Refusal> {
    let (changes, mut visited) = (Vec::new(), 0);
    let succeeded = holds_within(tree, txn, &mut visited)?;
    let steps = if succeeded { &txn.then } else { &txn.otherwise };
    let has_one_step = matches!(&steps[..], [step] if !matches!(step, TxnStep::Txn(_)));
    let mut planner = Planner {
        tree,
        changed: (!has_one_step).then(BTreeSet::new),
        changes,
        emptied: 0,
        leases: BTreeMap::new(),
        has_reads: false,
        unreadable: None,
        visited,
    };
    let result = planner.txn(txn, succeeded)?;
    let Planner { changes, leases, has_reads, unreadable, .. } = planner;
    if let Some(refused) = unreadable {
        return Err(refused);
    }
    Ok(TxnPlan { result, changes, leases, has_reads })
}

impl KeyTree {
    /// Returns the course that a transaction would take, without executing it.
    ///
    /// # Errors
    ///
    /// If it would be refused.
    pub fn evaluate(&self, txn: &Txn) -> Result<TxnResult, Refusal> {
        Ok(decide_txn(self, txn)?.result)
    }

    /// Checks whether clients of etcd v3 can read a revision.
    ///
    /// # Errors
    ///
    /// If it was compacted, or does not exist yet.
    pub fn check_readable(&self, revision: Revision) -> Result<(), Refusal> {
        match compacted(self) {
            Some(compacted) if revision < compacted => Err(Refusal::Compacted(compacted)),
            _ if revision > self.revision() => Err(Refusal::FutureRevision(revision)),
            _ => Ok(()),
        }
    }
}

/// Returns whether all conditions of a transaction hold.
pub fn holds(tree: &KeyTree, txn: &Txn) -> bool {
    txn.conditions.iter().all(|condition| holds_one(tree, condition, &mut 0))
}

/// Returns whether all conditions hold. Refuses those that compare too many keys.
fn holds_within(tree: &KeyTree, txn: &Txn, visited: &mut usize) -> Result<bool, Refusal> {
    for condition in &txn.conditions {
        let holds = holds_one(tree, condition, visited);
        if *visited > Txn::MAX_CHANGES {
            return Err(Refusal::TreeTooLarge(KeyPath::root()));
        }
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether all keys of a condition's range match it. Counts them, and stops after as many as a
/// transaction may compare.
fn holds_one(tree: &KeyTree, condition: &Condition, visited: &mut usize) -> bool {
    if let Target::Erased { held } = condition.target {
        return held;
    }
    let expected = if let Target::Value(text) = &condition.target {
        decode_value(text)
    } else if let Target::Bytes(value) = &condition.target {
        Cow::from(value.as_bytes())
    } else {
        Cow::default()
    };
    let matches = |found: Option<&KeyRef<'_>>| matches(found, condition, &expected);
    let mut keys = keys_in(tree, &condition.range).peekable();
    if keys.peek().is_none() {
        return matches(None);
    }
    keys.all(|found| {
        *visited += 1;
        *visited <= Txn::MAX_CHANGES && matches(Some(&found))
    })
}

/// Returns the keys of a range that a command affects. Before format 9, a start with a stray
/// continuation byte counts as a character made of its lower five bits, which may be a later one.
fn keys_in<'t>(tree: &'t KeyTree, range: &KeyRange) -> impl Iterator<Item = KeyRef<'t>> + use<'t> {
    let is_exact = tree.format() >= LogFormat::BYTES || range.is_one_key();
    let chunk = range.start().utf8_chunks().take(usize::from(!is_exact)).next();
    let first = chunk.and_then(|chunk| {
        let stray = chunk.invalid().first().filter(|byte| **byte < 0xc0)?;
        Some(format!("{}{}", chunk.valid(), char::from_u32(u32::from(stray & 0x1f).max(2) << 6)?))
    });
    let is_before =
        move |found: &KeyRef<'_>| first.as_ref().is_some_and(|it| found.key.as_str() < &**it);
    tree.keys_in(range).skip_while(is_before)
}

/// Returns whether a key can have a lease. Before format 9, the key that records that must be a path.
fn can_attach(tree: &KeyTree, id: LeaseId, key: &KeyPath) -> bool {
    attachment_key(id, key).is_some_and(|it| it.is_path() || tree.format() >= LogFormat::BYTES)
}

/// Returns the first revision that clients of etcd v3 can read; `None` if nothing was compacted.
pub fn compacted(tree: &KeyTree) -> Option<Revision> {
    compacted_by_command(tree).max(tree.revision_counter().restored())
}

/// Returns the revision of the last compaction, unless a restore has made later ones unreadable.
pub fn compacted_by_command(tree: &KeyTree) -> Option<Revision> {
    let revision = Revision(tree.value(&compacted_key())?.as_str()?.parse().ok()?);
    (Some(revision) > tree.revision_counter().restored()).then_some(revision)
}

/// Decides a compaction.
pub(crate) fn compact(
    tree: &KeyTree,
    revision: Revision,
) -> Result<(KeyPath, TreeChange), Refusal> {
    match compacted(tree) {
        Some(compacted) if revision <= compacted => Err(Refusal::Compacted(compacted)),
        _ if revision > tree.revision() => Err(Refusal::FutureRevision(revision)),
        _ => Ok(tree.overwriting(compacted_key(), revision.0.to_string())),
    }
}

/// Collects the changes of a transaction.
struct Planner<'t> {
    tree: &'t KeyTree,
    /// The keys of the changes; `None` for a single step, which changes no key twice.
    changed: Option<BTreeSet<KeyPath>>,
    changes: Vec<(KeyPath, TreeChange)>,
    /// How many directories can become empty at most, and how often a key was deleted again.
    emptied: usize,
    leases: BTreeMap<KeyPath, LeaseId>,
    has_reads: bool,
    /// Why an earlier revision cannot be read.
    unreadable: Option<Refusal>,
    /// The number of keys that conditions have compared.
    visited: usize,
}

impl Planner<'_> {
    fn txn(&mut self, txn: &Txn, succeeded: bool) -> Result<TxnResult, Refusal> {
        let mut steps = Vec::new();
        for step in if succeeded { &txn.then } else { &txn.otherwise } {
            let before = self.changes.len();
            match step {
                TxnStep::Put { key, value, lease } => {
                    self.put(key, value.as_ref().map(Value::from), *lease)?;
                    steps.push(StepResult::Wrote(self.changes.len() - before));
                }
                TxnStep::PutBytes { key, value, lease } => {
                    self.put(key, Some(value.clone()), *lease)?;
                    steps.push(StepResult::Wrote(self.changes.len() - before));
                }
                TxnStep::Delete(range) => {
                    self.delete(range)?;
                    steps.push(StepResult::Wrote(self.changes.len() - before));
                }
                TxnStep::Read => self.has_reads = true,
                // etcd checks all writes first.
                TxnStep::ReadAt(revision) => {
                    let refused = self.tree.check_readable(*revision).err();
                    self.unreadable = self.unreadable.take().or(refused);
                }
                TxnStep::Txn(txn) => {
                    self.has_reads = true;
                    let succeeded = holds_within(self.tree, txn, &mut self.visited)?;
                    steps.push(StepResult::Txn(self.txn(txn, succeeded)?));
                }
                _ => unknown_variant(step),
            }
        }
        Ok(TxnResult { succeeded, steps })
    }

    fn put(&mut self, key: &KeyPath, value: Option<Value>, lease: PutLease) -> Result<(), Refusal> {
        if is_reserved(key) {
            return Err(Refusal::Reserved(key.clone()));
        }
        if !can_have_value(self.tree, key) {
            return Err(Refusal::NotAFile(key.clone()));
        }
        let found = self.tree.key_ref(key);
        if value.is_none() && found.is_none() {
            return Err(Refusal::KeyNotFound);
        }
        let keeps = lease == PutLease::Keep;
        let lease = match lease {
            PutLease::None => None,
            PutLease::Keep => found.as_ref().ok_or(Refusal::KeyNotFound)?.lease,
            PutLease::Lease(id) if self.tree.leases().get(id).is_none() => {
                return Err(Refusal::LeaseNotFound(id));
            }
            PutLease::Lease(id) if !can_attach(self.tree, id, key) => {
                return Err(Refusal::NotAFile(key.clone()));
            }
            PutLease::Lease(id)
                if found.as_ref().and_then(|found| found.lease) != Some(id)
                    && self.tree.leases().key_count(id) >= Txn::MAX_CHANGES =>
            {
                return Err(Refusal::LeaseFull(id));
            }
            PutLease::Lease(id) => Some(id),
        };
        // The v1 API can give a key a deadline of its own.
        let deadline = found.as_ref().filter(|_| keeps).and_then(|found| found.deadline);
        let prev = found.map(|found| found.value.clone());
        let value = value.or_else(|| prev.clone()).ok_or(Refusal::KeyNotFound)?;
        let change = TreeChange::Set { value, prev, deadline };
        let is_first = self.changed.as_ref().is_none_or(|keys| !keys.contains(key));
        if let Some(lease) = lease.filter(|_| is_first) {
            self.leases.insert(key.clone(), lease);
        }
        self.push(key, change)
    }

    fn delete(&mut self, range: &KeyRange) -> Result<(), Refusal> {
        if self.tree.format() >= LogFormat::BYTES {
            // The count spares collecting millions of changes in vain.
            let count = self.tree.count(range);
            if count > Command::MAX_CHANGES {
                return Err(Refusal::TreeTooLarge(KeyPath::root()));
            }
            self.changes.reserve(count);
        }
        let mut last = &b""[..];
        for KeyRef { key, value, deadline, .. } in keys_in(self.tree, range) {
            self.push(key, TreeChange::Delete { prev: value.clone(), deadline })?;
            // Each directory that becomes empty is a change, too.
            let bytes = key.as_bytes();
            let shared = bytes.iter().zip(last).take_while(|(one, other)| one == other).count();
            let slashes = bytes[shared..].iter().filter(|byte| **byte == b'/');
            self.emptied += slashes.take(KeyPath::MAX_PARTS + 1).count();
            last = bytes;
        }
        Ok(())
    }

    fn push(&mut self, key: &KeyPath, change: TreeChange) -> Result<(), Refusal> {
        if self.changed.as_mut().is_none_or(|keys| keys.insert(key.clone())) {
            self.changes.push((key.clone(), change));
        } else {
            // Overlapping deletions take time, too.
            self.emptied += 1;
        }
        if self.changes.len() + self.emptied > max_changes(self.tree, Txn::MAX_CHANGES) {
            return Err(Refusal::TreeTooLarge(key.clone()));
        }
        Ok(())
    }
}

/// Returns whether a key has the expected property; `None` stands for a key that does not exist. `value`
/// is the expected value, decoded.
fn matches(found: Option<&KeyRef<'_>>, condition: &Condition, value: &[u8]) -> bool {
    let number = |number: fn(&KeyRef<'_>) -> u64, expected: i64| {
        // Revisions and versions never reach the largest signed number.
        i64::try_from(found.map_or(0, number)).unwrap_or(i64::MAX).cmp(&expected)
    };
    let order = match &condition.target {
        Target::Version(expected) => number(|found| found.revisions.version, *expected),
        Target::Created(expected) => number(|found| found.revisions.created.0, *expected),
        Target::Modified(expected) => number(|found| found.revisions.modified.0, *expected),
        Target::Lease(expected) => {
            let lease = found.and_then(|found| found.lease).unwrap_or(LeaseId::NONE);
            lease.0.cast_signed().cmp(expected)
        }
        Target::Value(_) | Target::Bytes(_) => match found {
            Some(found) => found.value.as_bytes().cmp(value),
            None => return false,
        },
        Target::Erased { held } => return *held,
        target => unknown_variant(target),
    };
    match condition.result {
        Comparison::Equal => order == Ordering::Equal,
        Comparison::NotEqual => order != Ordering::Equal,
        Comparison::Greater => order == Ordering::Greater,
        Comparison::Less => order == Ordering::Less,
    }
}
