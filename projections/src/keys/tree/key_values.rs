//! The keys as clients of etcd v3 see them: with revisions and leases, in byte order, and
//! without directories and the keys of the system.

use etcd_log::{KeyPath, KeyRange, LeaseId, LogTime, Value};

use super::{File, KeyTree, TreeEntry};
use crate::model::key_change::KeyChange;
use crate::model::key_value::{Key, KeyState};
use crate::model::revisions::KeyRevisions;
use crate::model::system_keys::{SYSTEM_BOUNDS, is_reserved};

/// A key with its value and revisions, as clients of etcd v3 see it.
#[derive(Clone, Copy, Debug)]
pub struct KeyRef<'a> {
    /// The key.
    pub key: &'a KeyPath,
    /// The value.
    pub value: &'a Value,
    /// The time at which the key expires, as logged time; `None` if it does not expire.
    pub deadline: Option<LogTime>,
    /// The lease; `None` if the key has none.
    pub lease: Option<LeaseId>,
    /// The revisions.
    pub revisions: KeyRevisions,
}

impl From<&KeyRef<'_>> for KeyState {
    fn from(found: &KeyRef<'_>) -> Self {
        let KeyRef { deadline, lease, revisions, .. } = *found;
        let (key, value) = (Key(found.key.clone()), found.value.clone());
        Self { key, value, deadline, lease, revisions }
    }
}

impl KeyTree {
    /// Returns a key with its value and revisions; `None` if it has no value, or belongs to the
    /// system.
    pub fn key_ref(&self, key: &KeyPath) -> Option<KeyRef<'_>> {
        self.to_key_ref(self.files.get_key_value(key.as_bytes())?)
    }

    /// Returns the keys of a range with their values, in byte order, without those of the system.
    pub fn keys_in<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = KeyRef<'a>> + use<'a> {
        // A single key, as most requests want, is looked up.
        let is_one = range.is_one_key();
        let one = if is_one { self.files.get_key_value(range.start()) } else { None };
        let many = (!is_one).then(|| {
            parts(range)
                .map(|(start, end)| self.files.iter_from(start).take(self.between(start, end)))
        });
        one.into_iter()
            .chain(many.into_iter().flatten().flatten())
            .filter_map(|it| self.to_key_ref(it))
    }

    /// Returns the number of [`Self::keys_in`] a range, in logarithmic time.
    pub fn count(&self, range: &KeyRange) -> usize {
        if range.is_one_key() {
            return self.keys_in(range).count();
        }
        parts(range).into_iter().map(|(start, end)| self.between(start, end)).sum()
    }

    /// Returns the number of files from one key up to another.
    fn between(&self, start: &[u8], end: Option<&[u8]>) -> usize {
        if end.is_some_and(|end| end <= start) {
            return 0;
        }
        end.map_or(self.files.len(), |end| self.files.rank(end)) - self.files.rank(start)
    }

    /// Returns a file as clients of etcd v3 see it; `None` if it belongs to the system.
    fn to_key_ref<'a>(&self, (Key(key), file): (&'a Key, &'a File)) -> Option<KeyRef<'a>> {
        match &file.node {
            TreeEntry::File { value, deadline } if !is_reserved(key) => Some(KeyRef {
                key,
                value,
                deadline: *deadline,
                lease: self.attachments.lease_of(key),
                revisions: file.revisions,
            }),
            TreeEntry::File { .. } | TreeEntry::Directory => None,
        }
    }

    /// Repeats one of the [client changes](crate::Commit::client_changes) of a transaction in a copy of
    /// the keys before it, which then shows what a read after that change sees.
    pub fn redo(&mut self, change: &KeyChange) {
        let event = change.event();
        let key = &event.key;
        match event.change.value() {
            Some(value) => drop(self.set(key, value.clone(), None, change.revision())),
            None => drop(self.files.remove(key.as_bytes())),
        }
        self.attachments.set(key, change.revisions().lease);
        self.follow_system_key(key);
    }
}

/// Returns the parts of a range that clients of etcd v3 see: without the keys of the system.
pub fn client_ranges(range: &KeyRange) -> impl Iterator<Item = KeyRange> + use<> {
    parts(range).map(|(start, end)| KeyRange::new(start, end).ok()).into_iter().flatten()
}

/// Returns the bounds of a range before the keys of the system, and after them. Each may be empty.
fn parts(range: &KeyRange) -> [(&[u8], Option<&[u8]>); 2] {
    let [first, after] = SYSTEM_BOUNDS;
    let before = range.end().map_or(first, |end| end.min(first));
    [(range.start(), Some(before)), (range.start().max(after), range.end())]
}
