//! The keys as clients of etcd v3 see them: with revisions and leases, in the byte order of their text, and
//! without directories and the keys of the system.

use std::sync::Arc;

use etcd_log::{KeyPath, KeyRange, LeaseId, LogTime, Revision};

use super::{File, KeyTree, TreeNode};
use crate::model::event::Change;
use crate::model::key_change::KeyChange;
use crate::model::key_value::{Key, KeyState, Value};
use crate::model::revisions::KeyRevisions;
use crate::model::system_keys::is_reserved;

/// A key with its value and revisions, as clients of etcd v3 see it.
#[derive(Clone, Copy, Debug)]
pub struct KeyValue<'a> {
    /// The key.
    pub key: &'a KeyPath,
    /// The value, as the log stores it: see [`decode_value`](etcd_log::decode_value).
    pub value: &'a Arc<str>,
    /// The time at which the key expires, as logged time; `None` if it does not expire.
    pub deadline: Option<LogTime>,
    /// The lease; `None` if the key has none.
    pub lease: Option<LeaseId>,
    /// The revisions.
    pub revisions: KeyRevisions,
}

impl From<&KeyValue<'_>> for KeyState {
    fn from(found: &KeyValue<'_>) -> Self {
        let KeyValue { deadline, lease, revisions, .. } = *found;
        let (key, value) = (Key(found.key.clone()), Value::from_encoded(Arc::clone(found.value)));
        Self { key, value, deadline, lease, revisions }
    }
}

impl KeyTree {
    /// Returns a key with its value and revisions; `None` if it has no value, or belongs to the
    /// system.
    pub fn key_value(&self, key: &KeyPath) -> Option<KeyValue<'_>> {
        let (key, file) = self.files.get_key_value(key)?;
        self.to_key_value((key, file))
    }

    /// Returns the keys of a range with their values, in the byte order of the keys, without those of
    /// the system.
    pub fn range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = KeyValue<'a>> + use<'a> {
        // A single key, as most requests want, is looked up.
        let is_one = range.is_one_key();
        let text = if is_one { std::str::from_utf8(range.start()).ok() } else { None };
        let one = text.and_then(|text| self.key_value(&KeyPath::exact(text).ok()?));
        let many = (!is_one).then(|| self.walk_range(range));
        one.into_iter().chain(many.into_iter().flatten())
    }

    fn walk_range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = KeyValue<'a>> + use<'a> {
        let (range, end) = (range.clone(), range.end().map(<[u8]>::to_vec));
        let files = self.walk(&KeyPath::top(), &first_text(range.start()));
        let files = files.until(range.end()).flatten();
        // A walk starts at a text, and the start of the range can be any bytes.
        let is_before_end = move |(key, _): &(&KeyPath, _)| {
            end.as_deref().is_none_or(|end| key.as_str().as_bytes() < end)
        };
        let files = files.take_while(is_before_end).filter(move |(key, _)| range.holds(key));
        files.filter_map(|file| self.to_key_value(file))
    }

    /// Returns a file as clients of etcd v3 see it; `None` if it belongs to the system.
    fn to_key_value<'a>(&self, (key, file): (&'a KeyPath, &'a File)) -> Option<KeyValue<'a>> {
        match &file.node {
            TreeNode::File { value, deadline } if !is_reserved(key) => Some(KeyValue {
                key,
                value,
                deadline: *deadline,
                lease: self.attachments.lease_of(key),
                revisions: file.revisions,
            }),
            TreeNode::File { .. } | TreeNode::Directory => None,
        }
    }

    /// Repeats one of the [client changes](crate::Commit::client_changes) of a transaction in a copy of
    /// the keys before it, which then shows what a read after that change sees.
    pub fn redo(&mut self, change: &KeyChange) {
        let event = change.event();
        let value = if let Change::Set { value, .. } = &event.change { Some(value) } else { None };
        self.replace(&event.key, value.cloned(), change.revisions().lease, change.revision());
    }

    /// Sets or removes the value and the lease of a key, without an event.
    pub(crate) fn replace(
        &mut self,
        key: &KeyPath,
        value: Option<Arc<str>>,
        lease: Option<LeaseId>,
        revision: Revision,
    ) {
        match value {
            Some(value) => drop(self.set(key, value, None, revision)),
            None => drop(self.files.remove(key)),
        }
        self.attachments.set(key, lease);
    }
}

/// Returns the first text that is not before some bytes.
fn first_text(bytes: &[u8]) -> String {
    let mut chunks = bytes.utf8_chunks();
    let Some(chunk) = chunks.next() else { return String::new() };
    // The first character whose encoding does not begin before the invalid byte.
    let next = chunk.invalid().first().map(|byte| match byte {
        0x80..0xe0 => u32::from(byte & 0x1f) << 6,
        0xe0..0xf0 => u32::from(byte & 0x0f) << 12,
        0xf0..0xf5 => u32::from(byte & 0x07) << 18,
        _ => u32::from(char::MAX),
    });
    let next = next.map(|next| char::from_u32(next.max(0x80)).unwrap_or(char::MAX));
    chunk.valid().chars().chain(next).collect()
}
