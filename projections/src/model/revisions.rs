//! The revisions of a key, and those around an event. `keys/revisions.rs` counts them.

use etcd_log::{LeaseId, Revision};
use serde::{Deserialize, Serialize};

/// The revisions of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64, u64)", into = "(u64, u64, u64)")]
pub struct KeyRevisions {
    /// The revision that created the key.
    pub created: Revision,
    /// The last revision that set the key.
    pub modified: Revision,
    /// How many times the key was set since it was created, including that.
    pub version: u64,
}

impl Default for KeyRevisions {
    /// Returns those of a key from before log format 7.
    fn default() -> Self {
        Self { created: Revision::FIRST, modified: Revision::FIRST, version: 1 }
    }
}

impl From<(u64, u64, u64)> for KeyRevisions {
    fn from((created, modified, version): (u64, u64, u64)) -> Self {
        Self { created: Revision(created), modified: Revision(modified), version }
    }
}

impl From<KeyRevisions> for (u64, u64, u64) {
    fn from(KeyRevisions { created, modified, version }: KeyRevisions) -> Self {
        (created.0, modified.0, version)
    }
}

impl KeyRevisions {
    /// Returns those of a key that is created.
    pub(crate) fn created_at(revision: Revision) -> Self {
        Self { created: revision, modified: revision, version: 1 }
    }

    /// Returns those after the key is set once more.
    pub(crate) fn set_at(self, revision: Revision) -> Self {
        Self { modified: revision, version: self.version + 1, ..self }
    }

    /// Returns whether the key is from before log format 7. serde calls it to skip the field.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The revisions around an event, with which it can be undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventRevisions {
    /// The revision of the state after the event.
    pub revision: Revision,
    /// The revisions that the key had before. If it did not exist: the default, or those that it had in
    /// the store from which it is taken over.
    pub replaced: KeyRevisions,
    /// The lease that the key had before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<LeaseId>,
    /// The lease that the key has after the event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
}

impl Default for EventRevisions {
    /// Returns those of an event from before log format 7.
    fn default() -> Self {
        Self {
            revision: Revision::FIRST,
            replaced: KeyRevisions::default(),
            released: None,
            lease: None,
        }
    }
}

impl EventRevisions {
    /// Returns the revisions of a key that the event has set. `existed` is whether it had a value.
    pub fn after_set(&self, existed: bool) -> KeyRevisions {
        if existed || !self.replaced.is_default() {
            self.replaced.set_at(self.revision)
        } else {
            KeyRevisions::created_at(self.revision)
        }
    }
}
