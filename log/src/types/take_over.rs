//! The changes of another store, with the revisions that they had there (format 9).
//!
//! ```text
//! {"takeOver":{"revision":90,"changes":[{"put":{"key":"/a","value":"b","created":7,"version":3}}]}}
//! {"takeOver":{"revision":95,"changes":["compact"]}}
//! {"takeOver":{"revision":96,"changes":[{"delete":"/a"}]}}
//! ```
//!
//! These commands begin the log of a cluster that replaces an etcd, whose clients then continue at the
//! revisions that they know. They are rejected once a machine has joined.

use serde::{Deserialize, Serialize};

use super::command_size::Measure;
use super::key_path::KeyPath;
use super::numbers::{LeaseId, Revision};
use super::value::Value;

/// The changes of one revision, or a part of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TakeOver {
    /// Their revision: the current one, which they continue, or any later one.
    pub revision: Revision,
    /// The changes, each of another key.
    pub changes: Vec<TakenChange>,
}

/// A change of a [`TakeOver`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum TakenChange {
    /// Sets a key. If it does not exist, it gets the creation and the version that it had in the other
    /// store, whose earlier changes were compacted.
    Put {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Value,
        /// The lease; absent for none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease: Option<LeaseId>,
        /// The revision that has created the key.
        created: Revision,
        /// How many times the key was set since then, including this change.
        version: u64,
    },
    /// Deletes a key.
    Delete(KeyPath),
    /// Makes all earlier revisions unreadable for clients of etcd v3.
    Compact,
}

impl TakeOver {
    /// Sums up the sizes of all keys and values, and a constant for each change.
    pub(super) fn sum(&self, size: Measure) -> usize {
        let of = |change: &TakenChange| match change {
            TakenChange::Put { key, value, .. } => 128 + size.key(key) + size.value(value),
            TakenChange::Delete(key) => 32 + size.key(key),
            TakenChange::Compact => 16,
        };
        self.changes.iter().map(of).sum()
    }
}

impl TakenChange {
    /// Returns the key of a client that it changes.
    pub fn key(&self) -> Option<&KeyPath> {
        match self {
            Self::Put { key, .. } | Self::Delete(key) => Some(key),
            Self::Compact => None,
        }
    }
}
