//! Keys, as commits hand them out: as bytes, in byte order.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use etcd_log::{KeyPath, LeaseId, LogTime, Value};
use serde::{Deserialize, Serialize};

use super::revisions::KeyRevisions;

/// A key. It sorts by its bytes, and displays as the v1 API shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(pub(crate) KeyPath);

impl Key {
    /// Returns it as the key tree has it.
    pub fn path(&self) -> &KeyPath {
        &self.0
    }

    /// Returns the bytes of the key.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Returns the key as text; `None` if it is not UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        self.0.as_text()
    }
}

impl Borrow<[u8]> for Key {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.escaped())
    }
}

/// All that is known of a key at one position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyState {
    /// The key.
    pub key: Key,
    /// Its value.
    pub value: Value,
    /// The time at which it expires by itself, as logged time. It also ends with its lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<LogTime>,
    /// Its lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// Its revisions.
    pub revisions: KeyRevisions,
}
