//! The JSON line of an event, or of the value of a key.
//!
//! An erased value has no text. A line that would have it as its `value` has the action `ERASED`, because a `SET`
//! without a value is how the etcd of 2013 shows an empty one.

use std::borrow::Cow;
use std::net::IpAddr;

use etcd_log::{Erased, Index, KeyPath, Revision, Value};
use serde::{Deserialize, Serialize};

use super::escapes::{append, append_as_in_2013};

/// The size of a line without its key and values: more than the names of the fields, the numbers
/// and a newline take in the responses to most requests.
const FRAME_BYTES: usize = 128;

/// What a history adds to an event on request.
#[derive(Debug, Default, Deserialize)]
pub struct EventDetail {
    /// Its revision of etcd v3.
    pub revision: Option<Revision>,
    /// The field manager of Kubernetes, which is a hint of who has written the value.
    pub manager: Option<String>,
}

/// An event, or the value of a key. The fields have the order in which they are written; those that
/// are `None`, false or zero are omitted.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventLine<'a> {
    pub(super) action: &'a str,
    pub(super) key: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) prev_value: Option<&'a Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value: Option<&'a Value>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) new_key: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) dir: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expiration: Option<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) ttl: u64,
    pub(super) index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) event: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) by: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) client: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restored: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) machine: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) prev_erased: Option<&'a Erased>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) erased: Option<&'a Erased>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) revision: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) manager: Option<&'a str>,
}

impl<'a> EventLine<'a> {
    pub(super) fn new(action: &'a str, key: &'a KeyPath, index: Index) -> Self {
        Self { action, key: key.escaped(), index: index.0, ..Self::default() }
    }

    /// Adds the value, or its erasure.
    pub(super) fn with_value(mut self, value: &'a Value) -> Self {
        self.erased = value.erased();
        if self.erased.is_some() {
            self.action = "ERASED";
        } else {
            self.value = Some(value);
        }
        self
    }

    /// Adds the previous value, or its erasure.
    pub(super) fn with_previous(mut self, previous: Option<&'a Value>) -> Self {
        self.prev_value = previous.filter(|previous| !previous.is_erased());
        self.prev_erased = previous.and_then(Value::erased);
        self
    }

    /// Returns the line, without a newline.
    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut line = Vec::new();
        self.write(&mut line);
        line
    }

    /// Appends the line, without a newline.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.reserve(self.size());
        append(out, self);
    }

    /// Returns the body of a response of the etcd of 2013, without a newline.
    pub(super) fn to_body_of_2013(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.size());
        append_as_in_2013(&mut body, self);
        body
    }

    /// Estimates the size of the line.
    fn size(&self) -> usize {
        let previous = self.prev_value.map_or(0, Value::encoded_len);
        let value = self.value.map_or(0, Value::encoded_len);
        FRAME_BYTES + self.key.len() + previous + value
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
pub(super) fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Returns the text of a value in a response; `None` if it is erased.
#[inline]
pub(super) fn text_of(value: &Value) -> Option<Cow<'_, str>> {
    if value.is_erased() { None } else { Some(value.encoded()) }
}
