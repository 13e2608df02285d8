//! The command that reverts a key and everything below it. It has the name under which it was released.
//!
//! ```text
//! {"restore":{"key":"/a","at":3,"base":9,"changes":[{"delete":"/a/b"},{"set":{"key":"/a/d","value":"x"}}]}}
//! ```

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::Ttl;
use super::command_size::Measure;
use super::key_path::KeyPath;
use super::numbers::{Index, LeaseId};
use super::value::Value;

/// Restores a key and all keys below it to an earlier state, under one index.
///
/// The changes are computed from the state after [`Self::base`] and are valid only there: if
/// another command comes in between, the whole restore is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Restore {
    /// The root of the restored subtree. The log has no key for the directory of all keys, so a
    /// restore of that names `/`: see [`Self::scope`].
    pub key: KeyPath,
    /// The index whose state is restored.
    pub at: Index,
    /// The index whose state the changes are computed from: that of the command directly before
    /// this one.
    pub base: Index,
    /// The changes, in order. Each changes another key.
    pub changes: Vec<RestoreChange>,
}

/// A single change of a [`Restore`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum RestoreChange {
    /// Deletes a key, if it exists.
    Delete(KeyPath),
    /// Deletes a directory, if it is empty.
    DeleteDir(KeyPath),
    /// Sets a key.
    #[serde(rename_all = "camelCase")]
    Set {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Arc<str>,
        /// The lifetime in seconds; absent if the key does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<Ttl>,
    },
    /// Sets a key to a binary value (format 9).
    SetBytes {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Value,
        /// The lifetime in seconds; absent if the key does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<Ttl>,
    },
    /// Sets a key to any value, with a lease (format 9).
    SetLeased {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Value,
        /// The lifetime in seconds; absent if the key ends only with the lease.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<Ttl>,
        /// The lease.
        lease: LeaseId,
    },
}

impl Restore {
    /// The maximum number of changes of one command. Applying them takes a tenth of a second.
    ///
    /// [`Command::DeleteTree`](super::Command::DeleteTree) has the same limits before format 9, so
    /// that a restore can undo it. They are part of the log format.
    pub const MAX_CHANGES: usize = 20_000;

    /// The maximum encoded size of a restore, in bytes: that of any command, without the request id
    /// around it.
    pub const MAX_BYTES: usize = (8 << 20) - (4 << 10);

    /// Returns the directory that contains all changes: the key, or the directory of all keys.
    pub fn scope(&self) -> KeyPath {
        let is_within = self.changes.iter().all(|change| self.key.covers(change.key()));
        if is_within { self.key.clone() } else { KeyPath::top() }
    }

    /// Returns whether a binary value or a lease needs log format 9.
    pub(super) fn needs_bytes(&self) -> bool {
        self.changes.iter().any(|change| {
            matches!(change, RestoreChange::SetBytes { .. } | RestoreChange::SetLeased { .. })
        })
    }

    /// Sums up the sizes of its key and its changes.
    pub(super) fn sum(&self, size: Measure) -> usize {
        size.key(&self.key) + self.changes.iter().map(|change| change.sum(size)).sum::<usize>()
    }
}

impl RestoreChange {
    /// Returns the change that sets a key to any value.
    pub fn set(key: KeyPath, value: Value, ttl: Option<Ttl>) -> Self {
        if value.is_text() {
            Self::Set { key, value: (&value).into(), ttl }
        } else {
            Self::SetBytes { key, value, ttl }
        }
    }

    /// Returns the value that it sets, and its lifetime; `None` if it deletes.
    pub fn sets(&self) -> Option<(Value, Option<Ttl>)> {
        match self {
            Self::Delete(_) | Self::DeleteDir(_) => None,
            Self::Set { value, ttl, .. } => Some((value.into(), *ttl)),
            Self::SetBytes { value, ttl, .. } | Self::SetLeased { value, ttl, .. } => {
                Some((value.clone(), *ttl))
            }
        }
    }

    /// Returns the lease that it gives the key.
    pub fn lease(&self) -> Option<LeaseId> {
        if let Self::SetLeased { lease, .. } = self { Some(*lease) } else { None }
    }

    /// Returns the key that it changes.
    pub fn key(&self) -> &KeyPath {
        match self {
            Self::Delete(key)
            | Self::DeleteDir(key)
            | Self::Set { key, .. }
            | Self::SetBytes { key, .. }
            | Self::SetLeased { key, .. } => key,
        }
    }

    /// Returns the approximate encoded size of the change, in bytes. It is rarely too low.
    ///
    /// It decides which directories a recursive delete accepts, so it is part of the log format.
    pub fn written_size(&self) -> usize {
        self.sum(Measure::Written)
    }

    pub(super) fn sets_empty_value(&self) -> bool {
        matches!(self, Self::Set { value, .. } if value.is_empty())
    }

    /// Sums up the sizes of its key and its value, and a constant.
    pub(super) fn sum(&self, size: Measure) -> usize {
        let value = match self {
            Self::Delete(_) | Self::DeleteDir(_) => 0,
            Self::Set { value, .. } => size.text(value),
            Self::SetBytes { value, .. } => size.value(value),
            Self::SetLeased { value, .. } => 32 + size.value(value),
        };
        64 + size.key(self.key()) + value
    }
}
