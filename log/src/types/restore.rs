//! Restores: the command that brings a key and everything below it back to an earlier state.
//!
//! ```text
//! {"restore":{"key":"/a","at":3,"base":9,"changes":[{"delete":"/a/b"},{"set":{"key":"/a/d","value":"x"}}]}}
//! ```

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::Ttl;
use super::json_text::written;
use super::key_path::KeyPath;
use super::numbers::Index;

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
}

impl Restore {
    /// The maximum number of changes of one command. Applying them takes a tenth of a second.
    ///
    /// [`Command::DeleteTree`](super::Command::DeleteTree) has the same limits, so that a restore
    /// can undo it. They are part of the log format.
    pub const MAX_CHANGES: usize = 20_000;

    /// The former name of [`Self::MAX_CHANGES`].
    #[deprecated(note = "use `MAX_CHANGES`")]
    pub const MOST_CHANGES: usize = Self::MAX_CHANGES;

    /// The maximum encoded size of a restore, in bytes: that of any command, without the request id
    /// around it.
    pub const MAX_BYTES: usize = (8 << 20) - (4 << 10);

    /// The former name of [`Self::MAX_BYTES`].
    #[deprecated(note = "use `MAX_BYTES`")]
    pub const MOST_BYTES: usize = Self::MAX_BYTES;

    /// Returns the directory that contains all changes: the key, or the directory of all keys.
    pub fn scope(&self) -> KeyPath {
        let is_within = self.changes.iter().all(|change| self.key.covers(change.key()));
        if is_within { self.key.clone() } else { KeyPath::top() }
    }

    /// Sums up the sizes of all texts, and a constant for each change.
    pub(super) fn sum(&self, size: impl Fn(&str) -> usize) -> usize {
        let changes = self.changes.iter().flat_map(RestoreChange::texts);
        size(self.key.as_str()) + 64 * self.changes.len() + changes.map(size).sum::<usize>()
    }
}

impl RestoreChange {
    /// Returns the key that it changes.
    pub fn key(&self) -> &KeyPath {
        match self {
            Self::Delete(key) | Self::DeleteDir(key) | Self::Set { key, .. } => key,
        }
    }

    /// Returns the approximate encoded size of the change, in bytes. It is rarely too low.
    ///
    /// It decides which directories a recursive delete accepts, so it is part of the log format.
    pub fn written_size(&self) -> usize {
        64 + self.texts().into_iter().map(written).sum::<usize>()
    }

    pub(super) fn sets_empty_value(&self) -> bool {
        matches!(self, Self::Set { value, .. } if value.is_empty())
    }

    fn texts(&self) -> [&str; 2] {
        match self {
            Self::Delete(key) | Self::DeleteDir(key) => [key.as_str(), ""],
            Self::Set { key, value, .. } => [key.as_str(), value],
        }
    }
}
