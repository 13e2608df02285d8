//! Events as the v1 API has them, with values as text. `etcd-follow` returns these.

use std::sync::Arc;

use etcd_log::{EventNumber, Index, KeyPath, LogTime, SkipLengths, UserName, Value};
use serde::{Deserialize, Serialize};

use crate::model::event::{TreeChange, TreeEvent, follows};
use crate::model::position::Position;
use crate::model::skipped::Skipped;

/// A [`TreeEvent`] with the [text](Value::encoded) of its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Event {
    /// The number of the event, from 1: see [`Self::follows`].
    pub number: EventNumber,
    /// The index of the command that caused it; for an expiry, that of the last command before it.
    pub index: Index,
    /// The logged time of the event.
    pub time: LogTime,
    /// The changed key.
    pub key: KeyPath,
    /// The change.
    pub change: Change,
    /// The authenticated user who caused it; absent for expiries, and while authentication is
    /// disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<UserName>,
}

impl Event {
    /// Returns whether this is the next event after a number. Numbers are consecutive, except at a
    /// [skip](etcd_log::Batch::skip).
    pub fn follows(&self, last: EventNumber) -> bool {
        follows(self.skip(), self.number, last)
    }

    /// Returns the lengths of the skip that has made the event, if one has.
    pub(crate) fn skip(&self) -> Option<SkipLengths> {
        let Change::Set { value, .. } = &self.change else { return None };
        Skipped::lengths_in(&self.key, Some(value))
    }

    /// Returns the position after the event.
    pub fn position(&self) -> Position {
        Position { index: self.index, event: self.number, time: self.time }
    }

    /// Returns the approximate size of the event in memory, in bytes.
    pub fn size(&self) -> usize {
        128 + self.key.as_str().len() + self.change.values()
    }
}

/// A [`TreeChange`] with the [text](Value::encoded) of its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum Change {
    /// The key was set.
    Set {
        /// The new value.
        value: Arc<str>,
        /// The previous value; absent if the key did not exist.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prev: Option<Arc<str>>,
        /// The time at which the key expires, as logged time; absent if it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    /// The key was deleted.
    Delete {
        /// The previous value.
        prev: Arc<str>,
        /// The time at which the key would have expired; absent if it would not have.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
    },
    /// The directory was deleted.
    DeleteDir,
    /// The key expired.
    Expire {
        /// The previous value.
        prev: Arc<str>,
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

impl Change {
    /// Returns the total length of the new and the previous value, in bytes.
    fn values(&self) -> usize {
        match self {
            Self::Set { value, prev, .. } => {
                value.len() + prev.as_ref().map_or(0, |prev| prev.len())
            }
            Self::Delete { prev, .. } | Self::Expire { prev, .. } => prev.len(),
            Self::DeleteDir | Self::Refresh { .. } => 0,
        }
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

/// Converts between the two forms, in the direction of a conversion of values.
macro_rules! conversion {
    ($event:ident, $change:ident => $to_event:ident, $to_change:ident, $value:expr) => {
        impl From<&$event> for $to_event {
            fn from(event: &$event) -> Self {
                let $event { number, index, time, .. } = *event;
                let (key, change, by) =
                    (event.key.clone(), (&event.change).into(), event.by.clone());
                Self { number, index, time, key, change, by }
            }
        }

        impl From<&$change> for $to_change {
            fn from(change: &$change) -> Self {
                match *change {
                    $change::Set { ref value, ref prev, deadline } => Self::Set {
                        value: $value(value),
                        prev: prev.as_ref().map($value),
                        deadline,
                    },
                    $change::Delete { ref prev, deadline } => {
                        Self::Delete { prev: $value(prev), deadline }
                    }
                    $change::DeleteDir => Self::DeleteDir,
                    $change::Expire { ref prev, deadline } => {
                        Self::Expire { prev: $value(prev), deadline }
                    }
                    $change::Refresh { deadline } => Self::Refresh { deadline },
                }
            }
        }
    };
}

conversion!(TreeEvent, TreeChange => Event, Change, Arc::from);
conversion!(Event, Change => TreeEvent, TreeChange, Value::from);
