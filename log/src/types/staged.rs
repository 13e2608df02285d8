//! Staged restores: those that are too large for one entry (format 9).
//!
//! ```text
//! #7  {"stage":{"key":"/a","changes":[…]}}                    changes no key
//! #8  {"stage":{"key":"/a","after":7,"changes":[…]}}          changes no key
//! #9  {"restoreStaged":{"key":"/a","at":3,"base":8,"after":8}}  makes all the changes
//! ```
//!
//! Each command names the part before it, so no part is lost, repeated or taken from another restore.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::key_path::KeyPath;
use super::numbers::Index;
use super::restore::RestoreChange;
use super::revert::RevertGuard;

/// A part of the changes of a [`StagedRestore`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// The root of the restored subtree; absent for all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPath>,
    /// The index of the part before it. The first part has none, and replaces what is staged for the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Index>,
    /// The changes, in order.
    pub changes: Arc<[RestoreChange]>,
}

/// A [`Restore`](super::Restore) whose changes are in earlier commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StagedRestore {
    /// The root of the restored subtree; absent for all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyPath>,
    /// The index whose state is restored.
    pub at: Index,
    /// The index of the command directly before this one, unless there is a guard.
    pub base: Index,
    /// With a guard, it is valid as long as a [`Revert`](super::Revert) would be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guard: Option<RevertGuard>,
    /// The index of the last part.
    pub after: Index,
    /// The seconds that are added to each time to live, because the time of the batch is that far behind
    /// the clock. A leader sets it.
    #[serde(default)]
    pub lag: u64,
}

impl Stage {
    /// The seconds of logged time after its last part at which an abandoned restore is forgotten. It is
    /// part of the log format.
    pub const SECONDS: u64 = 300;

    /// Returns the directory that contains all changes.
    pub fn scope(&self) -> KeyPath {
        self.key.clone().unwrap_or_else(KeyPath::top)
    }
}

impl StagedRestore {
    /// Returns the directory that contains all changes.
    pub fn scope(&self) -> KeyPath {
        self.key.clone().unwrap_or_else(KeyPath::top)
    }
}
