//! The model of etcd v3: a map, on which the steps of a transaction run one after the other. It shares
//! no code with the product's interpreter.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use etcd_log::{Comparison, Condition, KeyRange, PutLease, Target, Txn, TxnStep};
use etcd_projections::KeyState;

/// What is known of a key. All numbers are 0 for a missing key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) value: Bytes,
    pub(super) created: u64,
    pub(super) modified: u64,
    pub(super) version: u64,
    pub(super) lease: u64,
}

impl From<KeyState> for Record {
    fn from(KeyState { value, revisions, lease, .. }: KeyState) -> Self {
        Self {
            value: value.as_bytes().to_vec().into(),
            created: revisions.created.0,
            modified: revisions.modified.0,
            version: revisions.version,
            lease: lease.map_or(0, |id| id.0),
        }
    }
}

pub(super) type Keys = BTreeMap<Bytes, Record>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) key: Bytes,
    pub(super) before: Option<Record>,
    pub(super) after: Option<Record>,
}

/// What a transaction did.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    /// Whether its conditions held, and then those of each nested one that ran.
    pub(super) held: Vec<bool>,
    /// The number of changes of each put and deletion.
    pub(super) counts: Vec<usize>,
    pub(super) changes: Vec<Change>,
}

pub(super) fn contains(range: &KeyRange, key: &[u8]) -> bool {
    range.start() <= key && range.end().is_none_or(|end| key < end)
}

/// Executes a transaction; `None` if it keeps the value or the lease of a missing key.
pub(super) fn execute(before: &Keys, txn: &Txn, revision: u64) -> Option<Outcome> {
    let mut run = Run { before, keys: before.clone(), revision, outcome: Outcome::default() };
    run.txn(txn)?;
    Some(run.outcome)
}

/// Deletes the selected keys.
pub(super) fn delete(keys: &mut Keys, selects: impl Fn(&[u8], &Record) -> bool) -> Vec<Change> {
    let deleted = keys.extract_if(.., |key, record| selects(key, record));
    deleted.map(|(key, record)| Change { key, before: Some(record), after: None }).collect()
}

struct Run<'k> {
    before: &'k Keys,
    keys: Keys,
    revision: u64,
    outcome: Outcome,
}

impl Run<'_> {
    fn txn(&mut self, txn: &Txn) -> Option<()> {
        let held = txn.conditions.iter().all(|condition| holds(self.before, condition));
        self.outcome.held.push(held);
        for step in if held { &txn.then } else { &txn.otherwise } {
            let changes = match step {
                TxnStep::Put { key, value, lease } => {
                    vec![self.put(key.as_bytes(), value.as_deref().map(str::as_bytes), *lease)?]
                }
                TxnStep::PutBytes { key, value, lease } => {
                    vec![self.put(key.as_bytes(), Some(value.as_bytes()), *lease)?]
                }
                TxnStep::Delete(range) => delete(&mut self.keys, |key, _| contains(range, key)),
                TxnStep::Txn(nested) => {
                    self.txn(nested)?;
                    continue;
                }
                _ => continue,
            };
            self.outcome.counts.push(changes.len());
            self.outcome.changes.extend(changes);
        }
        Some(())
    }

    fn put(&mut self, key: &[u8], value: Option<&[u8]>, lease: PutLease) -> Option<Change> {
        let old = self.keys.get(key);
        let record = Record {
            value: value.or(old.map(|old| &old.value[..]))?.to_vec().into(),
            created: old.map_or(self.revision, |old| old.created),
            modified: self.revision,
            version: old.map_or(1, |old| old.version + 1),
            lease: match lease {
                PutLease::None => 0,
                PutLease::Keep => old?.lease,
                PutLease::Lease(id) => id.0,
            },
        };
        let before = self.keys.insert(key.to_vec().into(), record.clone());
        Some(Change { key: key.to_vec().into(), before, after: Some(record) })
    }
}

fn holds(keys: &Keys, Condition { range, target, result }: &Condition) -> bool {
    let matches = |record: &Record| {
        let order = match target {
            Target::Version(number) => record.version.cast_signed().cmp(number),
            Target::Created(number) => record.created.cast_signed().cmp(number),
            Target::Modified(number) => record.modified.cast_signed().cmp(number),
            Target::Lease(number) => record.lease.cast_signed().cmp(number),
            _ if record.version == 0 => return false,
            Target::Value(text) => record.value[..].cmp(text.as_bytes()),
            Target::Bytes(value) => record.value[..].cmp(value.as_bytes()),
            _ => unreachable!("{target:?}"),
        };
        match order {
            Ordering::Equal => *result == Comparison::Equal,
            Ordering::Less => matches!(result, Comparison::Less | Comparison::NotEqual),
            Ordering::Greater => matches!(result, Comparison::Greater | Comparison::NotEqual),
        }
    };
    let found = keys.iter().filter(|(key, _)| contains(range, key));
    let all = found.map(|(_, record)| matches(record)).reduce(|all, one| all && one);
    all.unwrap_or_else(|| matches(&Record::default()))
}
