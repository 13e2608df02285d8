//! The JSON line of an event, or of the value of a key.
//!
//! An erased value has no text. A line that would have it as its `value` has the action `ERASED`, because a `SET`
//! without a value is how the etcd of 2013 shows an empty one.

use std::borrow::Cow;
use std::net::IpAddr;

use etcd_log::{Index, KeyPath, LogTime, Revision, Value};
use serde::Deserialize;

use super::json_object::JsonObject;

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
#[derive(Default)]
pub(super) struct EventLine<'a> {
    pub(super) action: &'a str,
    pub(super) key: Cow<'a, str>,
    pub(super) prev_value: Option<&'a Value>,
    pub(super) value: Option<&'a Value>,
    pub(super) new_key: bool,
    pub(super) dir: bool,
    pub(super) expiration: Option<String>,
    pub(super) ttl: u64,
    pub(super) index: u64,
    pub(super) event: Option<u64>,
    pub(super) time: Option<LogTime>,
    pub(super) by: Option<&'a str>,
    pub(super) client: Option<IpAddr>,
    pub(super) restored: Option<u64>,
    pub(super) machine: Option<&'a str>,
    pub(super) detail: Option<&'a EventDetail>,
}

impl<'a> EventLine<'a> {
    pub(super) fn new(action: &'a str, key: &'a KeyPath, index: Index) -> Self {
        Self { action, key: key.escaped(), index: index.0, ..Self::default() }
    }

    /// Returns the line, without a newline.
    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut line = Vec::new();
        self.write(&mut line);
        line
    }

    /// Appends the line, without a newline.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let values = [self.prev_value, self.value].into_iter().flatten().map(Value::encoded_len);
        out.reserve(FRAME_BYTES + self.key.len() + values.sum::<usize>());
        let erased = self.value.and_then(Value::erased);
        let action = if erased.is_some() { "ERASED" } else { self.action };
        let mut line = JsonObject::of_action(out, action);
        line.text(b"key", &*self.key);
        line.text(b"prevValue", self.prev_value.and_then(text_of).as_deref());
        line.text(b"value", self.value.and_then(text_of).as_deref());
        line.flag(b"newKey", self.new_key);
        line.flag(b"dir", self.dir);
        line.text(b"expiration", self.expiration.as_deref());
        line.number(b"ttl", (self.ttl > 0).then_some(self.ttl));
        line.number(b"index", self.index);
        line.number(b"event", self.event);
        line.time(b"time", self.time);
        line.text(b"by", self.by);
        line.text(b"client", self.client.map(|client| client.to_string()).as_deref());
        line.number(b"restored", self.restored);
        line.text(b"machine", self.machine);
        line.object(b"prevErased", self.prev_value.and_then(Value::erased));
        line.object(b"erased", erased);
        if let Some(EventDetail { revision, manager }) = self.detail {
            line.number(b"revision", revision.map(|revision| revision.0));
            line.text(b"manager", manager.as_deref());
        }
        line.end();
    }
}

/// Returns the text of a value in a response; `None` if it is erased.
#[inline]
pub(super) fn text_of(value: &Value) -> Option<Cow<'_, str>> {
    if value.is_erased() { None } else { Some(value.encoded()) }
}
