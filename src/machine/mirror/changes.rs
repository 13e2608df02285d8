//! The keys and events of etcd, as changes of the log.

use etcd_log::{KeyPath, KeyRange, LeaseId, MirroredChange, Revision, Value};
use etcd_projections::{KeyRef, KeyRevisions, KeyState, KeyTree, is_reserved};
use etcd_storage::etcd_files::snapshot::KeyRecord;
use itertools::{EitherOrBoth, Itertools as _};

use super::halt::Unsupported;
use crate::etcd_client::Event;

/// The longest key. The key that records its lease has up to three bytes for each.
const MAX_KEY_BYTES: usize = 2 << 20;

/// Changes are proposed once they have so many bytes, or are so many.
const MAX_BYTES: usize = 512 << 10;
const MAX_COUNT: usize = 2000;

/// Changes that wait to be proposed.
#[derive(Debug, Default)]
pub(super) struct Amount {
    count: usize,
    bytes: usize,
}

impl Amount {
    pub(super) fn add(&mut self, change: &MirroredChange) {
        (self.count, self.bytes) = (self.count + 1, self.bytes + change.written_size());
    }

    pub(super) fn absorb(&mut self, other: &Self) {
        (self.count, self.bytes) = (self.count + other.count, self.bytes + other.bytes);
    }

    /// Returns whether they are enough for a batch.
    pub(super) fn is_enough(&self) -> bool {
        self.count >= MAX_COUNT || self.bytes >= MAX_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

pub(super) fn of_event(event: &Event) -> Result<MirroredChange, Unsupported> {
    if event.is_deletion {
        key_of(&event.record).map(MirroredChange::Delete)
    } else {
        put(&event.record)
    }
}

pub(super) fn put(record: &KeyRecord) -> Result<MirroredChange, Unsupported> {
    let (key, value, lease) =
        (key_of(record)?, Value::compact_from_bytes(&record.value), lease_of(record));
    let (created, modified) = (Revision(record.created), Revision(record.modified));
    Ok(MirroredChange::Put { key, value, lease, created, modified, version: record.version })
}

fn key_of(record: &KeyRecord) -> Result<KeyPath, Unsupported> {
    let why = match KeyPath::from_bytes(&record.key).filter(|_| record.key.len() <= MAX_KEY_BYTES) {
        Some(key) if !is_reserved(&key) => return Ok(key),
        Some(_) => "keys below /_etcd are reserved here",
        None => "the key exceeds 2 MiB",
    };
    Err(Unsupported { key: record.key.clone(), modified: None, why })
}

/// Names the largest put of changes that are too large.
pub(super) fn too_large(changes: &[MirroredChange]) -> Option<Unsupported> {
    let largest = changes.iter().max_by_key(|change| change.written_size())?;
    let MirroredChange::Put { key, modified, .. } = largest else { return None };
    let why = "its value is too large for the memory of the mirror";
    Some(Unsupported { key: key.as_bytes().into(), modified: Some(modified.0), why })
}

fn lease_of(record: &KeyRecord) -> Option<LeaseId> {
    Some(LeaseId(record.lease)).filter(|id| *id != LeaseId::NONE)
}

/// Returns whether a key has the value, the revisions and the lease of a record.
pub(super) fn is_equal(key: &KeyState, record: &KeyRecord) -> bool {
    key.revisions == KeyRevisions::from((record.created, record.modified, record.version))
        && key.lease == lease_of(record)
        && key.value.as_bytes() == record.value
}

/// Returns the keys of a range in which the mirror, on the left, differs from a page of the source.
pub(super) fn differing<'a>(
    tree: &'a KeyTree,
    range: &KeyRange,
    page: &'a [KeyRecord],
) -> impl Iterator<Item = EitherOrBoth<KeyRef<'a>, &'a KeyRecord>> {
    let pairs = tree.keys_in(range).merge_join_by(page, |own, it| own.key.as_bytes().cmp(&it.key));
    pairs.filter(|pair| !matches!(pair, EitherOrBoth::Both(own, it) if is_equal(&own.into(), it)))
}

/// Returns a record as this store would have it; `None` if it cannot.
pub(super) fn state_of(record: &KeyRecord) -> Option<KeyState> {
    Some(KeyState::from(&KeyRef {
        key: &key_of(record).ok()?,
        value: &Value::compact_from_bytes(&record.value),
        deadline: None,
        lease: lease_of(record),
        revisions: (record.created, record.modified, record.version).into(),
    }))
}

/// Returns the key with these bytes, if it has a value.
pub(super) fn find(tree: &KeyTree, key: &[u8]) -> Option<KeyState> {
    tree.key_ref(&KeyPath::from_bytes(key)?).as_ref().map(KeyState::from)
}
