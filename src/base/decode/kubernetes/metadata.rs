//! The few fields of any object on which decisions depend. They are read from protobuf or JSON, without a tree.

use bytes::Bytes;
use chrono::{DateTime, Utc};
use etcd_log::Value;
use memchr::memmem;
use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::envelope::{MAGIC, encryption};

/// The number of field managers that are compared.
const MAX_MANAGERS: usize = 64;

#[derive(Message)]
struct Envelope {
    #[prost(bytes = "bytes", tag = "2")]
    object: Bytes,
}

#[derive(Message, Deserialize)]
struct Object {
    #[prost(message, optional, tag = "1")]
    metadata: Option<Metadata>,
}

/// The identity of an object, and its relations.
#[derive(Message, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    #[prost(string, tag = "5")]
    pub uid: String,
    #[prost(message, optional, tag = "9")]
    deletion_timestamp: Option<Time>,
    #[prost(message, repeated, tag = "13")]
    pub owner_references: Vec<Owner>,
    #[prost(message, repeated, tag = "17")]
    managed_fields: Vec<ManagedFields>,
}

#[derive(Message, Deserialize)]
#[serde(default)]
pub struct Owner {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(string, tag = "4")]
    pub uid: String,
}

/// The last write of a program.
#[derive(PartialEq, Message, Deserialize)]
#[serde(default)]
struct ManagedFields {
    #[prost(string, tag = "1")]
    manager: String,
    #[prost(message, optional, tag = "4")]
    time: Option<Time>,
    #[prost(string, tag = "8")]
    subresource: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message, Deserialize)]
#[serde(from = "DateTime<Utc>")]
struct Time {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

impl From<DateTime<Utc>> for Time {
    fn from(time: DateTime<Utc>) -> Self {
        Self { seconds: time.timestamp() }
    }
}

/// Reads some fields of an object; `None` for another value, or an encrypted one.
pub(super) fn read<T: Message + Default + DeserializeOwned>(value: &Value) -> Option<T> {
    match value.as_bytes().strip_prefix(MAGIC) {
        Some(envelope) => T::decode(Envelope::decode(envelope).ok()?.object).ok(),
        None if is_object(value) => serde_json::from_slice(value.as_bytes()).ok(),
        None => None,
    }
}

/// Returns whether a value looks like an object, which may be encrypted.
pub fn is_object(value: &Value) -> bool {
    let bytes = value.as_bytes();
    bytes.starts_with(MAGIC)
        || encryption(bytes).is_some()
        || (bytes.starts_with(b"{") && memmem::find(bytes, br#""apiVersion""#).is_some())
}

/// Returns whether a value is an object whose deletion has begun.
pub fn is_terminating(value: &Value) -> bool {
    Metadata::of(value).is_some_and(|metadata| metadata.is_terminating())
}

/// Returns the field manager that a write has added or renewed. A deletion or the removal of a field has none,
/// and neither has a second write of one manager within a second.
pub fn field_manager(from: Option<&Value>, to: &Value) -> Option<String> {
    let managers = Metadata::of(to)?.managed_fields;
    let earlier = from.and_then(Metadata::of).unwrap_or_default().managed_fields;
    let newest = earlier.iter().map(|entry| entry.time).max();
    // After an undo, the entries differ too, but are older.
    let recent = managers.into_iter().filter(|entry| Some(entry.time) >= newest);
    let renewed = recent.take(MAX_MANAGERS).filter(|entry| !earlier.contains(entry));
    Some(renewed.max_by_key(|entry| entry.time)?.manager).filter(|name| !name.is_empty())
}

impl Metadata {
    pub fn of(value: &Value) -> Option<Self> {
        read::<Object>(value)?.metadata
    }

    pub fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub fn is_owned_by(&self, uid: &str) -> bool {
        self.owner_references.iter().any(|owner| owner.uid == uid)
    }
}
