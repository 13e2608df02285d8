//! Events: the changes of keys. An event cannot fail, and is the same on every machine.

use etcd_log::{EventNumber, Index, KeyPath, LogTime, SkipLengths, Ttl, UserName, Value};
use serde::{Deserialize, Serialize};

use crate::model::position::Position;
use crate::model::skipped::Skipped;

/// A change of a key, with its position in history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TreeEvent {
    /// The number of the event, from 1: see [`Self::follows`].
    pub number: EventNumber,
    /// The index of the command that caused it; for an expiry, that of the last command before it.
    pub index: Index,
    /// The logged time of the event.
    pub time: LogTime,
    /// The changed key.
    pub key: KeyPath,
    /// The change.
    pub change: TreeChange,
    /// The authenticated user who caused it; absent for expiries, and while authentication is
    /// disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<UserName>,
}

impl TreeEvent {
    /// Returns whether this is the next event after a number. Numbers are consecutive, except at a
    /// [skip](etcd_log::Batch::skip).
    pub fn follows(&self, last: EventNumber) -> bool {
        let step = self.skip().map_or(1, |lengths| lengths.events.get());
        self.number.0.checked_sub(last.0) == Some(step)
    }

    /// Returns the lengths of the skip that has made the event, if one has.
    pub fn skip(&self) -> Option<SkipLengths> {
        Skipped::lengths_in(&self.key, self.change.value()?.as_str())
    }

    /// Returns the position after the event.
    pub fn position(&self) -> Position {
        Position { index: self.index, event: self.number, time: self.time }
    }

    /// Returns the approximate size of the event in memory, in bytes.
    pub fn size(&self) -> usize {
        128 + self.key.as_bytes().len() + self.change.values().map(Value::len).sum::<usize>()
    }
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum TreeChange {
    /// The key was set.
    Set {
        /// The new value.
        value: Value,
        /// The previous value; absent if the key did not exist.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prev: Option<Value>,
        /// The time at which the key expires, as logged time; absent if it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    /// The key was deleted.
    Delete {
        /// The previous value.
        prev: Value,
        /// The time at which the key would have expired; absent if it would not have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    /// The directory was deleted.
    DeleteDir,
    /// The key expired.
    Expire {
        /// The previous value.
        prev: Value,
        /// The time at which the key was due. The event may be later.
        deadline: LogTime,
    },
    /// The deadline of the key was moved, and its value was not changed.
    ///
    /// This is no event of its own: it has the number of the last event, and only a
    /// [`Refresh`](crate::Refresh) contains it.
    Refresh {
        /// The new time at which the key expires, as logged time.
        deadline: LogTime,
    },
}

impl TreeChange {
    /// Returns the value after the change, if it sets one.
    pub fn value(&self) -> Option<&Value> {
        if let Self::Set { value, .. } = self { Some(value) } else { None }
    }

    /// Returns the value that the change replaces or removes, if there is one.
    pub fn prev(&self) -> Option<&Value> {
        match self {
            Self::Set { prev, .. } => prev.as_ref(),
            Self::Delete { prev, .. } | Self::Expire { prev, .. } => Some(prev),
            Self::DeleteDir | Self::Refresh { .. } => None,
        }
    }

    /// Returns the new and the previous value, as far as there are any.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        self.value().into_iter().chain(self.prev())
    }

    /// Returns the time at which the key expires, would have expired, or was due.
    pub fn deadline(&self) -> Option<LogTime> {
        match self {
            Self::Set { deadline, .. } | Self::Delete { deadline, .. } => *deadline,
            Self::Expire { deadline, .. } | Self::Refresh { deadline } => Some(*deadline),
            Self::DeleteDir => None,
        }
    }
}

/// Computes the deadline of a key that is set at `time`.
pub(crate) fn deadline(ttl: Option<Ttl>, time: LogTime) -> Option<LogTime> {
    ttl.map(|ttl| time.plus_seconds(ttl.get()))
}
