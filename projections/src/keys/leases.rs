//! Leases: lifetimes that keys share.
//!
//! A lease is a key of the system with a deadline, whose value is its lifetime. Each key that has the
//! lease is recorded below it (`system_keys`). The digest covers the events of these keys, so this
//! form is part of the log format. Between a grace and the next keep-alive, the value is `30 graced`.
//! In a mirror that has not learnt the lifetime, it is `60 assumed`.

use etcd_log::{KeyPath, KeyRange, LeaseId, LogTime, Ttl};

use super::lease_offset::LeaseOffset;
use super::tree::{KeyTree, TreeEntry};
use crate::model::event::TreeChange;
use crate::model::mirror::Mirror;
use crate::model::system_keys::{
    attached_key, lease_key, lease_key_bytes, lease_of_key, leases_key,
};

/// The end of the value of a lease that has had a grace since its last keep-alive.
const GRACED: &str = " graced";

/// The end of the value of a mirrored lease whose lifetime is not known.
const ASSUMED: &str = " assumed";

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Its lifetime, in seconds.
    pub ttl: Ttl,
    /// The time at which it ends, as logged time.
    pub deadline: LogTime,
}

/// A lease as its key records it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRecord {
    pub(crate) ttl: Ttl,
    /// The deadline of the key, to which the [`LeaseOffset`] is added.
    pub(crate) deadline: LogTime,
    /// Whether it has had a grace since its last keep-alive.
    pub(crate) is_graced: bool,
}

impl LeaseRecord {
    fn read(entry: &TreeEntry) -> Option<Self> {
        let (deadline, text) = (entry.deadline()?, entry.value()?.as_str()?);
        let graced = text.strip_suffix(GRACED);
        Some(Self {
            ttl: graced.or_else(|| text.strip_suffix(ASSUMED)).unwrap_or(text).parse().ok()?,
            deadline,
            is_graced: graced.is_some(),
        })
    }
}

/// The leases of a tree, and their keys.
#[derive(Clone, Copy, Debug)]
pub struct Leases<'t> {
    tree: &'t KeyTree,
}

impl KeyTree {
    /// Returns the leases.
    pub fn leases(&self) -> Leases<'_> {
        Leases { tree: self }
    }
}

impl LeaseOffset {
    /// Returns the offset of a state.
    pub fn of(tree: &KeyTree) -> Self {
        tree.lease_offset
    }

    /// Returns the change that gives a state this offset; `None` if it has it.
    pub(crate) fn change(self, tree: &KeyTree) -> Option<(KeyPath, TreeChange)> {
        match self.0 {
            _ if self == Self::of(tree) => None,
            0 => tree.deleting(Self::key()),
            nanos => Some(tree.overwriting(Self::key(), nanos.to_string())),
        }
    }
}

impl<'t> Leases<'t> {
    /// Returns a lease; `None` if it does not exist.
    pub fn get(self, id: LeaseId) -> Option<Lease> {
        let LeaseRecord { ttl, deadline, .. } = self.record(id)?;
        Some(Lease { ttl, deadline: LeaseOffset::of(self.tree).deadline(deadline) })
    }

    /// Returns whether a mirror has this lease, and does not know its lifetime.
    pub fn is_assumed(self, id: LeaseId) -> bool {
        let text = self.tree.file(&lease_key_bytes(id)).and_then(|(_, it)| it.value()?.as_str());
        text.is_some_and(|text| text.ends_with(ASSUMED))
    }

    /// Returns the ids of all leases, sorted.
    pub fn ids(self) -> impl Iterator<Item = LeaseId> + use<'t> {
        self.records().map(|(id, _)| id)
    }

    pub(crate) fn record(self, id: LeaseId) -> Option<LeaseRecord> {
        self.keyed_record(id).map(|(_, record)| record)
    }

    /// Returns a lease with its key.
    pub(crate) fn keyed_record(self, id: LeaseId) -> Option<(&'t KeyPath, LeaseRecord)> {
        let (key, entry) = self.tree.file(&lease_key_bytes(id))?;
        Some((key, LeaseRecord::read(entry)?))
    }

    /// Returns all leases, sorted by id.
    pub(crate) fn records(self) -> impl Iterator<Item = (LeaseId, LeaseRecord)> + use<'t> {
        self.tree.files_below(&leases_key()).filter_map(|(key, entry)| {
            let record = LeaseRecord::read(entry)?;
            Some((lease_of_key(key)?, record))
        })
    }

    /// Returns the number of leases, in constant time.
    pub fn len(self) -> usize {
        self.tree.attachments.leases()
    }

    /// Returns whether there are no leases.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the keys that have a lease, in byte order.
    pub fn keys(self, id: LeaseId) -> Vec<KeyPath> {
        let mut keys: Vec<_> = self.unsorted_keys(id).collect();
        keys.sort_by(|left, right| left.as_bytes().cmp(right.as_bytes()));
        keys
    }

    pub(crate) fn unsorted_keys(self, id: LeaseId) -> impl Iterator<Item = KeyPath> + use<'t> {
        self.tree.entries_in(&lease_key(id)).filter_map(|(key, _)| attached_key(key.name()))
    }

    /// Returns the lease of a key.
    pub(crate) fn of_key(self, key: &KeyPath) -> Option<LeaseId> {
        self.tree.attachments.lease_of(key)
    }

    /// Returns the number of keys that have a lease; 0 if it does not exist.
    pub fn key_count(self, id: LeaseId) -> usize {
        self.tree.attachments.size_of(id)
    }

    /// Returns a range that contains all keys of a lease; `None` if it has none.
    pub(crate) fn span(self, id: LeaseId) -> Option<&'t KeyRange> {
        self.tree.attachments.span_of(id)
    }

    /// Returns the change that creates a lease, or starts its lifetime again, at a time.
    pub(crate) fn start(self, id: LeaseId, ttl: Ttl, time: LogTime) -> (KeyPath, TreeChange) {
        let deadline = LeaseOffset::of(self.tree).recorded(time.plus_seconds(ttl.get()));
        self.set(id, LeaseRecord { ttl, deadline, is_graced: false })
    }

    /// Returns the change that creates or replaces a lease.
    pub(crate) fn set(self, id: LeaseId, lease: LeaseRecord) -> (KeyPath, TreeChange) {
        let value = format!("{}{}", lease.ttl, if lease.is_graced { GRACED } else { "" });
        self.recording(id, value, lease.deadline)
    }

    /// Returns the change that records a lease of a mirror's source, with its lifetime if that is known.
    pub(crate) fn mirrored(self, id: LeaseId, ttl: Option<Ttl>) -> (KeyPath, TreeChange) {
        let assumed = || format!("{}{ASSUMED}", Mirror::ASSUMED_TTL);
        self.recording(id, ttl.map_or_else(assumed, |ttl| ttl.to_string()), LogTime::MAX)
    }

    fn recording(self, id: LeaseId, value: String, end: LogTime) -> (KeyPath, TreeChange) {
        let (key, mut change) = self.tree.overwriting(lease_key(id), value);
        if let TreeChange::Set { deadline, .. } = &mut change {
            *deadline = Some(end);
        }
        (key, change)
    }

    /// Returns the deletions of the keys of a lease, and of the lease itself if it exists.
    pub(crate) fn end(self, id: LeaseId) -> Vec<(KeyPath, TreeChange)> {
        let keys = self.keys(id).into_iter().chain([lease_key(id)]);
        keys.filter_map(|key| self.tree.deleting(key)).collect()
    }
}
