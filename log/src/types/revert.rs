//! Reverts of selected keys, which writes of other keys do not overtake (format 9).
//!
//! ```text
//! {"revert":{"at":3,"base":9,"guard":{"revision":7,"existing":1},"changes":[{"delete":"/a/b"}]}}
//! ```

use serde::{Deserialize, Serialize};

use super::numbers::{Index, Revision};
use super::restore::RestoreChange;

/// Changes any keys under one index, unless one of them has changed since that was computed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Revert {
    /// The last index before the changes that are undone.
    pub at: Index,
    /// The index whose state the changes are computed from.
    pub base: Index,
    /// What their keys were in that state.
    pub guard: RevertGuard,
    /// The changes, in order. Each changes another key.
    pub changes: Vec<RestoreChange>,
}

/// Detects that a key of a revert has changed. One that was set has a later revision. Otherwise, if one
/// was deleted, fewer exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevertGuard {
    /// The revision of the state that the changes are computed from.
    pub revision: Revision,
    /// How many of the keys to set or delete had a value in it.
    pub existing: u64,
}
