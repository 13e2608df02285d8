//! Keys and values, as commits hand them out: as bytes, however the state stores them.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use etcd_log::{KeyPath, LeaseId, LogTime, decode_value};
use serde::{Deserialize, Serialize};

use super::revisions::KeyRevisions;

/// A key. It displays as the v1 API shows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub(crate) KeyPath);

impl Key {
    /// Returns the bytes of the key.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_str().as_bytes()
    }

    /// Returns the key as text; `None` if it is not UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        str::from_utf8(self.as_bytes()).ok()
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.0.as_str())
    }
}

/// A value. It displays as the v1 API shows it: bytes that are not UTF-8 as a data URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Value(Arc<str>);

impl Value {
    /// Returns the value that a text of the log or of the v1 API stands for.
    pub fn from_encoded(text: Arc<str>) -> Self {
        Self(text)
    }

    /// Returns the text that stands for the value in the log and in the v1 API.
    pub fn encoded(&self) -> Arc<str> {
        Arc::clone(&self.0)
    }

    /// Returns the bytes of the value.
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        decode_value(&self.0)
    }

    /// Returns the value as text; `None` if it is not UTF-8.
    pub fn to_text(&self) -> Option<Cow<'_, str>> {
        match self.to_bytes() {
            Cow::Borrowed(bytes) => str::from_utf8(bytes).ok().map(Cow::Borrowed),
            Cow::Owned(bytes) => String::from_utf8(bytes).ok().map(Cow::Owned),
        }
    }

    /// Returns the size that quotas and limits count, in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// All that is known of a key at one position.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyState {
    /// The key.
    pub key: Key,
    /// Its value.
    pub value: Value,
    /// The time at which it expires by itself, as logged time. It also ends with its lease.
    pub deadline: Option<LogTime>,
    /// Its lease.
    pub lease: Option<LeaseId>,
    /// Its revisions.
    pub revisions: KeyRevisions,
}
