//! The changes in a commit, each with all that is needed to present it or to undo it.

use std::sync::Arc;

use etcd_log::{LogTime, Revision};
use serde::{Deserialize, Serialize};

use super::event::{TreeChange, TreeEvent};
use super::key_value::{Key, KeyState};
use super::revisions::{EventRevisions, KeyRevisions};
use super::system_keys::is_reserved;

/// A change of a key: its state before and after. Each has an event number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyChange {
    event: Arc<TreeEvent>,
    #[serde(default, skip_serializing_if = "Undo::is_empty")]
    pub(crate) undo: Undo,
    pub(crate) revisions: EventRevisions,
    /// The revisions after it, if a mirror has found the key by listing: they do not follow from those before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listed: Option<Box<KeyRevisions>>,
}

impl KeyChange {
    /// Puts a change together from the parts in which it is stored.
    pub fn new(event: Arc<TreeEvent>, undo: Undo, revisions: EventRevisions) -> Self {
        Self { event, undo, revisions, listed: None }
    }

    /// Returns the key.
    pub fn key(&self) -> Key {
        Key(self.event.key.clone())
    }

    /// Returns the key before the change; `None` if it had no value.
    pub fn before(&self) -> Option<KeyState> {
        let (value, deadline) = match &self.event.change {
            TreeChange::Set { prev, .. } => (prev.as_ref()?, self.undo.deadline),
            TreeChange::Delete { prev, deadline } => (prev, *deadline),
            TreeChange::Expire { prev, deadline } => (prev, Some(*deadline)),
            TreeChange::DeleteDir | TreeChange::Refresh { .. } => return None,
        };
        let (key, value) = (self.key(), value.clone());
        let EventRevisions { replaced: revisions, released: lease, .. } = self.revisions;
        Some(KeyState { key, value, deadline, lease, revisions })
    }

    /// Returns the key after the change; `None` if it was deleted or has expired.
    pub fn after(&self) -> Option<KeyState> {
        let TreeChange::Set { value, prev, deadline } = &self.event.change else { return None };
        let (key, value) = (self.key(), value.clone());
        let (lease, counted) = (self.revisions.lease, self.revisions.after_set(prev.is_some()));
        let revisions = self.listed().unwrap_or(counted);
        Some(KeyState { key, value, deadline: *deadline, lease, revisions })
    }

    /// Returns the revision of the keys after the change.
    pub fn revision(&self) -> Revision {
        self.revisions.revision
    }

    /// Returns whether this changes no value that a client has written: it removes an empty directory,
    /// or changes a key of the system, which holds a lease, an account or a machine.
    pub fn is_internal(&self) -> bool {
        self.event.change == TreeChange::DeleteDir || is_reserved(&self.event.key)
    }

    /// Returns the change as an event, with its number, its time and its user.
    pub fn event(&self) -> &Arc<TreeEvent> {
        &self.event
    }

    /// Returns what is needed to undo the change, besides its event and its revisions.
    pub fn undo(&self) -> Undo {
        self.undo
    }

    /// Returns the revisions after the change, if a mirror has found the key by listing.
    pub fn listed(&self) -> Option<KeyRevisions> {
        self.listed.as_deref().copied()
    }

    /// Returns the revisions and leases before and after the change.
    pub fn revisions(&self) -> EventRevisions {
        self.revisions
    }
}

/// A moved deadline of a key or a lease. It changes no value, so it has no event number and no
/// revision, and wakes only the watches that ask for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refresh {
    event: Arc<TreeEvent>,
    #[serde(default, skip_serializing_if = "Undo::is_empty")]
    undo: Undo,
}

impl Refresh {
    /// Puts a refresh together from the parts in which it is stored.
    pub fn new(event: Arc<TreeEvent>, undo: Undo) -> Self {
        Self { event, undo }
    }

    /// Returns the key; for a lease, the key of the system that holds it.
    pub fn key(&self) -> Key {
        Key(self.event.key.clone())
    }

    /// Returns the new deadline.
    pub fn deadline(&self) -> LogTime {
        self.event.change.deadline().unwrap_or(self.event.time)
    }

    /// Returns the refresh as an event: a [`TreeChange::Refresh`] with the number of the last
    /// event.
    pub fn event(&self) -> &Arc<TreeEvent> {
        &self.event
    }

    /// Returns the previous deadline.
    pub fn undo(&self) -> Undo {
        self.undo
    }
}

/// The data for undoing an event that the event itself does not contain. It is empty for most
/// events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// For a set or a refresh, the deadline of the replaced value, as logged time; `None` if it had none.
    pub deadline: Option<LogTime>,
    /// For a set, the number of parent directories that it created.
    pub made: u32,
}

impl Undo {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
