//! The items of a state, with values as text.

use std::sync::Arc;

use etcd_log::{EventNumber, KeyPath, LogTime, SecretHash};
use serde::{Deserialize, Serialize};

use super::StoredRequest;
use crate::keys::revisions::RevisionCounter;
use crate::keys::staged::StagedPart;
use crate::model::revisions::KeyRevisions;
use crate::model::text_event::Event;
use crate::state::State;
use crate::state::snapshot::{CheckpointItem, RestoreError, SnapshotHeader};

/// A part of a state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[deprecated(note = "use `CheckpointItem`")]
pub enum SnapshotItem {
    /// A key with a value.
    File {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Arc<str>,
        /// The time at which it expires, as logged time; absent if it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    /// A directory.
    Directory {
        /// The key.
        key: KeyPath,
    },
    /// An event in the ring.
    Event(Arc<Event>),
    /// The recorded result of a command with a request id.
    Request(Arc<StoredRequest>),
    /// The hash of a password or token.
    Secret {
        /// The key of the user or token.
        key: KeyPath,
        /// The hash.
        hash: SecretHash,
    },
}

/// A part of a state, with revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
#[deprecated(note = "use `CheckpointItem`")]
pub enum StateItem {
    /// A key with a value.
    File {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Arc<str>,
        /// The time at which it expires, as logged time; absent if it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
        /// The revisions; absent for keys from before log format 7.
        #[serde(default, skip_serializing_if = "KeyRevisions::is_default")]
        revisions: KeyRevisions,
    },
    /// A directory.
    Directory {
        /// The key.
        key: KeyPath,
    },
    /// An event in the ring.
    Event(Arc<Event>),
    /// The recorded result of a command with a request id.
    Request(Arc<StoredRequest>),
    /// The hash of a password or token.
    Secret {
        /// The key of the user or token.
        key: KeyPath,
        /// The hash.
        hash: SecretHash,
    },
    /// The revision; absent before the first change in log format 7.
    Revision(RevisionCounter),
    /// A part of a large restore.
    Staged(Arc<StagedPart>),
    /// The last event that has disabled authentication; absent if there is none.
    AuthDisabled(EventNumber),
}

impl From<SnapshotItem> for StateItem {
    fn from(item: SnapshotItem) -> Self {
        match item {
            SnapshotItem::File { key, value, deadline } => {
                Self::File { key, value, deadline, revisions: KeyRevisions::default() }
            }
            SnapshotItem::Directory { key } => Self::Directory { key },
            SnapshotItem::Event(event) => Self::Event(event),
            SnapshotItem::Request(first) => Self::Request(first),
            SnapshotItem::Secret { key, hash } => Self::Secret { key, hash },
        }
    }
}

/// Converts the items, whose variants have the same names and fields.
macro_rules! conversion {
    ($from:ident => $to:ident) => {
        impl From<$from> for $to {
            fn from(item: $from) -> Self {
                match item {
                    $from::File { key, value, deadline, revisions } => {
                        Self::File { key, value: (&value).into(), deadline, revisions }
                    }
                    $from::Directory { key } => Self::Directory { key },
                    $from::Event(event) => Self::Event(Arc::new((&*event).into())),
                    $from::Request(first) => Self::Request(first),
                    $from::Secret { key, hash } => Self::Secret { key, hash },
                    $from::Revision(counter) => Self::Revision(counter),
                    $from::Staged(part) => Self::Staged(part),
                    $from::AuthDisabled(event) => Self::AuthDisabled(event),
                }
            }
        }
    };
}

conversion!(StateItem => CheckpointItem);
conversion!(CheckpointItem => StateItem);

impl State {
    /// Converts the state to items without revisions.
    #[deprecated(note = "use `State::checkpoint_items`")]
    pub fn snapshot_items(&self) -> impl Iterator<Item = SnapshotItem> {
        self.items().filter_map(|item| match item {
            StateItem::File { key, value, deadline, revisions: _ } => {
                Some(SnapshotItem::File { key, value, deadline })
            }
            StateItem::Directory { key } => Some(SnapshotItem::Directory { key }),
            StateItem::Event(event) => Some(SnapshotItem::Event(event)),
            StateItem::Request(first) => Some(SnapshotItem::Request(first)),
            StateItem::Secret { key, hash } => Some(SnapshotItem::Secret { key, hash }),
            StateItem::Revision(_) | StateItem::Staged(_) | StateItem::AuthDisabled(_) => None,
        })
    }

    /// Converts the state to items, with the nodes in the order of their keys.
    #[deprecated(note = "use `State::checkpoint_items`")]
    pub fn items(&self) -> impl Iterator<Item = StateItem> {
        let mut items: Vec<_> = self.checkpoint_items().collect();
        // Its callers get the same items as from release 0.7.0.
        items.retain(|item| !matches!(item, CheckpointItem::AuthDisabled(_)));
        items.sort_by_cached_key(|item| match item {
            CheckpointItem::Revision(_) => (0, None),
            CheckpointItem::Directory { key } | CheckpointItem::File { key, .. } => {
                (1, Some(key.clone()))
            }
            CheckpointItem::Event(_)
            | CheckpointItem::Request(_)
            | CheckpointItem::Staged(_)
            | CheckpointItem::AuthDisabled(_)
            | CheckpointItem::Secret { .. } => (2, None),
        });
        items.into_iter().map(StateItem::from)
    }

    /// Restores a state from items without revisions: it counts them from 1 again.
    #[deprecated(note = "use `State::from_checkpoint`")]
    pub fn from_snapshot(
        header: &SnapshotHeader,
        items: impl IntoIterator<Item = SnapshotItem>,
        ring_capacity: usize,
    ) -> Result<Self, RestoreError> {
        Self::from_items(header, items.into_iter().map(StateItem::from), ring_capacity)
    }

    /// Restores a state.
    #[deprecated(note = "use `State::from_checkpoint`")]
    pub fn from_items(
        header: &SnapshotHeader,
        items: impl IntoIterator<Item = StateItem>,
        ring_capacity: usize,
    ) -> Result<Self, RestoreError> {
        Self::from_checkpoint(header, items.into_iter().map(CheckpointItem::from), ring_capacity)
    }
}
