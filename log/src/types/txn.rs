//! Transactions: one command that checks conditions, and then reads and writes several keys.
//!
//! ```text
//! {"txn":{"if":[{"range":"/a,/a%00","target":{"version":0},"result":"equal"}],
//!         "then":[{"put":{"key":"/a","value":"b"}},{"delete":"/b/,/b0"}],
//!         "else":["read"]}}
//! ```
//!
//! All conditions, also those of nested transactions, are evaluated in the state before the
//! transaction. Then the steps of one branch are executed in order. All changes have one index and
//! one revision.
//!
//! Every write of a client of etcd v3 is a transaction. Reads are not in the log, but for a mark:
//! the machine that responds needs the keys as they were before the transaction.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::Command;
use super::command_size::Measure;
use super::key_path::KeyPath;
use super::key_range::KeyRange;
use super::lease::PutLease;
use super::numbers::Revision;
use super::value::Value;

/// Conditions, and the steps that depend on them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Txn {
    /// The conditions.
    #[serde(rename = "if", default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// The steps if all conditions hold.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub then: Vec<TxnStep>,
    /// The steps otherwise.
    #[serde(rename = "else", default, skip_serializing_if = "Vec::is_empty")]
    pub otherwise: Vec<TxnStep>,
}

/// A condition of a [`Txn`]: a comparison that holds for every key of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Condition {
    /// The keys.
    pub range: KeyRange,
    /// What is compared, and with what.
    pub target: Target,
    /// The expected result.
    pub result: Comparison,
}

/// The property of a key that a [`Condition`] compares with a given one. The numbers are 0 for a key
/// that does not exist, and it has no value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Target {
    /// The number of times that the key was set since it was created.
    Version(i64),
    /// The revision that created the key.
    Created(i64),
    /// The last revision that set the key.
    Modified(i64),
    /// The lease of the key.
    Lease(i64),
    /// The value of the key.
    Value(Arc<str>),
    /// The value of the key, compared with a binary one (format 9).
    Bytes(Value),
    /// The value of the key, compared with one that is erased (format 9).
    Erased {
        /// Whether all conditions of the transaction have held.
        held: bool,
    },
}

impl Target {
    /// Returns the target that compares the value of a key with this one.
    pub fn value(value: Value) -> Self {
        if value.is_text() { Self::Value((&value).into()) } else { Self::Bytes(value) }
    }
}

/// The result of comparing a key with a given value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Comparison {
    /// The key has the given value.
    Equal,
    /// The key has a greater value.
    Greater,
    /// The key has a smaller value.
    Less,
    /// The key has another value.
    NotEqual,
}

/// A step of a [`Txn`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum TxnStep {
    /// Sets a key, whether it exists or not.
    Put {
        /// The key.
        key: KeyPath,
        /// The value; absent to keep the current one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<Arc<str>>,
        /// The lease; absent for none.
        #[serde(default, skip_serializing_if = "PutLease::is_none")]
        lease: PutLease,
    },
    /// Sets a key to a binary value, whether it exists or not (format 9).
    PutBytes {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Value,
        /// The lease; absent for none.
        #[serde(default, skip_serializing_if = "PutLease::is_none")]
        lease: PutLease,
    },
    /// Deletes the keys of a range.
    Delete(KeyRange),
    /// Marks that the response contains keys of the current revision.
    Read,
    /// Marks that the response contains keys of an earlier revision, which must still be readable.
    ReadAt(Revision),
    /// Executes another transaction.
    Txn(Txn),
}

impl Txn {
    /// The maximum number of keys that one transaction compares, and before format 9, changes. Applying
    /// them takes half a second. It is part of the log format.
    pub const MAX_CHANGES: usize = 100_000;

    /// Creates a transaction without conditions.
    pub fn of(then: Vec<TxnStep>) -> Self {
        Self { then, ..Self::default() }
    }

    /// Returns all steps of both branches, without those of nested transactions.
    pub fn steps(&self) -> impl Iterator<Item = &TxnStep> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Returns the number of steps in both branches, with those of nested transactions.
    pub fn step_count(&self) -> usize {
        let nested =
            |step: &TxnStep| if let TxnStep::Txn(txn) = step { txn.step_count() } else { 0 };
        self.steps().map(|step| 1 + nested(step)).sum()
    }

    /// Returns the maximum number of keys that it changes.
    pub(super) fn changes(&self) -> usize {
        let of = |steps: &[TxnStep]| {
            let changes = steps.iter().map(TxnStep::changes);
            changes.fold(0, usize::saturating_add).min(Command::MAX_CHANGES)
        };
        of(&self.then).max(of(&self.otherwise))
    }

    /// Returns whether a key, a range or a value needs log format 9.
    pub(super) fn needs_bytes(&self) -> bool {
        let compares = |it: &Condition| {
            it.range.is_long() || matches!(it.target, Target::Bytes(_) | Target::Erased { .. })
        };
        self.conditions.iter().any(compares)
            || self.steps().any(|step| match step {
                TxnStep::Put { key, .. } => !key.is_path(),
                TxnStep::PutBytes { .. } => true,
                TxnStep::Delete(range) => range.is_long(),
                TxnStep::Read | TxnStep::ReadAt(_) => false,
                TxnStep::Txn(txn) => txn.needs_bytes(),
            })
    }

    /// Sums up the sizes of all keys and values, and a constant for each condition and step.
    pub(super) fn sum(&self, size: Measure) -> usize {
        let conditions = self.conditions.iter().map(|condition| {
            let value = match &condition.target {
                Target::Value(text) => size.text(text),
                Target::Bytes(value) => size.value(value),
                _ => 0,
            };
            128 + condition.range.encoded_size() + value
        });
        let steps = self.steps().map(|step| {
            32 + match step {
                TxnStep::Put { key, value, lease: _ } => {
                    size.key(key) + value.as_ref().map_or(0, |value| size.text(value))
                }
                TxnStep::PutBytes { key, value, lease: _ } => {
                    32 + size.key(key) + size.value(value)
                }
                TxnStep::Delete(range) => range.encoded_size(),
                TxnStep::Read | TxnStep::ReadAt(_) => 0,
                TxnStep::Txn(txn) => txn.sum(size),
            }
        });
        32 + conditions.sum::<usize>() + steps.sum::<usize>()
    }
}

impl TxnStep {
    /// Returns the step that sets a key to any value, or keeps its value.
    pub fn put(key: KeyPath, value: Option<Value>, lease: PutLease) -> Self {
        match value {
            Some(value) if !value.is_text() => Self::PutBytes { key, value, lease },
            text => Self::Put { key, value: text.as_ref().map(Arc::from), lease },
        }
    }

    fn changes(&self) -> usize {
        match self {
            Self::Put { .. } | Self::PutBytes { .. } => 1,
            Self::Delete(range) if range.is_one_key() => 1,
            Self::Delete(_) => Command::MAX_CHANGES,
            Self::Read | Self::ReadAt(_) => 0,
            Self::Txn(txn) => txn.changes(),
        }
    }
}
