//! The current keys, from which a client can start, or start again after it has missed events.
//!
//! ```text
//! {"action":"GET","key":"/app/port","value":"80","index":41}
//! ```

use etcd_log::{ClusterId, EventNumber, KeyPath, LogTime, Value};
use serde::Deserialize;

/// The keys of a prefix after an event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing {
    /// The cluster. It is another one after a restore.
    pub cluster: ClusterId,
    /// The last event that the keys contain.
    pub event: EventNumber,
    /// The keys that have a value.
    pub keys: Vec<ListedKey>,
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ListedKey {
    /// The key.
    #[serde(deserialize_with = "KeyPath::deserialize_escaped")]
    pub key: KeyPath,
    /// The value.
    #[serde(default = "empty")]
    pub value: Value,
    /// The time at which it expires, as logged time; `None` if it does not expire.
    #[serde(rename = "expiration")]
    pub deadline: Option<LogTime>,
}

/// A line omits an empty value.
fn empty() -> Value {
    Value::from("")
}
