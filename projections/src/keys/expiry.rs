//! The expiry index: the deadlines of keys, in order.
//!
//! ```text
//! #3 set /a ttl=5  at 0s      5s  /a
//! #4 set /b ttl=9  at 1s     10s  /b
//! #5 set /a ttl=9  at 2s     11s  /a      replaces the old deadline of /a
//! #6 refresh /b 9  at 3s     12s  /b
//! ```
//!
//! A key has at most one deadline. Keys with the same deadline expire in the order of keys.
//!
//! Not here: the clock. `State` expires a key when the logged time has reached its deadline.

use etcd_log::{KeyPath, LeaseId, LogTime};
use imbl::{OrdMap, OrdSet};
use itertools::Itertools as _;

use super::lease_offset::LeaseOffset;
use super::tree::KeyTree;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::system_keys::{LEASE_OFFSET_KEY, lease_key_bytes, lease_of_key};

/// The deadlines of keys, in order.
#[derive(Clone, Debug, Default)]
pub struct ExpiryIndex {
    keys: Deadlines<KeyPath>,
    /// The keys of leases are apart, since the offset moves them all.
    leases: Deadlines<LeaseId>,
    lease_offset: LeaseOffset,
}

impl ExpiryIndex {
    /// Returns the earliest deadline and its key.
    pub fn next(&self) -> Option<(LogTime, &KeyPath)> {
        let key = self.keys.by_time.get_min().map(|(deadline, key)| (*deadline, key));
        key.into_iter().chain(self.leases.by_time.get_min().map(|it| self.shifted(it))).min()
    }

    /// Returns the keys that are due at a time.
    pub(crate) fn due_keys(&self, time: LogTime) -> impl Iterator<Item = &KeyPath> {
        let is_due = move |(deadline, _): &(LogTime, &KeyPath)| *deadline <= time;
        // Each batch asks, mostly in vain, and an iterator takes long to make.
        let all = self.next().filter(is_due).map(|_| self.iter());
        all.into_iter().flatten().take_while(is_due).map(|(_, key)| key)
    }

    /// Returns how many keys are due at a time, at most `max`.
    pub fn due(&self, time: LogTime, max: usize) -> usize {
        self.due_keys(time).take(max).count()
    }

    /// Returns the latest time up to `time` at which at most `max` keys are due. If several keys
    /// share the deadline of the last one, they are all due at that time.
    ///
    /// The clock always advances: the returned time reaches at least the next deadline.
    ///
    /// # Panics
    ///
    /// If `max` is zero.
    pub fn time_for(&self, time: LogTime, max: usize) -> LogTime {
        assert!(max > 0, "time would stand still");
        if self.due(time, max + 1) <= max {
            return time;
        }
        self.iter().nth(max - 1).map_or(time, |(deadline, _)| deadline)
    }

    /// Returns all deadlines, the earliest first.
    pub fn iter(&self) -> impl Iterator<Item = (LogTime, &KeyPath)> {
        let keys = self.keys.by_time.iter().map(|(deadline, key)| (*deadline, key));
        keys.merge(self.leases.by_time.iter().map(|lease| self.shifted(lease)))
    }

    fn shifted<'k>(&self, (recorded, key): &'k (LogTime, KeyPath)) -> (LogTime, &'k KeyPath) {
        (self.lease_offset.deadline(*recorded), key)
    }

    /// Returns the number of keys with a deadline.
    pub fn len(&self) -> usize {
        self.keys.by_id.len() + self.leases.by_id.len()
    }

    /// Returns whether no key has a deadline.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the index of a tree.
    pub(crate) fn of(tree: &KeyTree) -> Self {
        let mut index = Self { lease_offset: LeaseOffset::of(tree), ..Self::default() };
        for (key, file) in tree.files().filter(|(_, file)| file.node.deadline().is_some()) {
            index.set(key, file.node.deadline());
        }
        index
    }

    fn set(&mut self, key: &KeyPath, deadline: Option<LogTime>) {
        // A damaged checkpoint may spell an id in several ways.
        match lease_of_key(key).filter(|id| key.as_bytes() == lease_key_bytes(*id)) {
            Some(id) => self.leases.set(&id, key, deadline),
            None => self.keys.set(key, key, deadline),
        }
    }

    /// Applies an event or a refresh.
    pub(crate) fn apply(&mut self, event: &TreeEvent) {
        if event.key.as_bytes() == LEASE_OFFSET_KEY.as_bytes() {
            self.lease_offset = LeaseOffset::read(event.change.value());
        }
        match &event.change {
            TreeChange::Refresh { deadline } => self.set(&event.key, Some(*deadline)),
            TreeChange::Set { deadline, .. } => self.set(&event.key, *deadline),
            TreeChange::Delete { .. } | TreeChange::Expire { .. } => self.set(&event.key, None),
            TreeChange::DeleteDir => {}
        }
    }
}

/// The deadlines of some keys, each of which is found by a `K`.
#[derive(Clone, Debug)]
struct Deadlines<K: Ord> {
    by_time: OrdSet<(LogTime, KeyPath)>,
    by_id: OrdMap<K, LogTime>,
}

impl<K: Ord + Clone> Deadlines<K> {
    fn set(&mut self, id: &K, key: &KeyPath, deadline: Option<LogTime>) {
        let before = match deadline {
            Some(deadline) => self.by_id.insert(id.clone(), deadline),
            // Most keys have no deadline. This check avoids copying the shared map.
            None if self.by_id.is_empty() => None,
            None => self.by_id.remove(id),
        };
        if before == deadline {
            return;
        }
        if let Some(before) = before {
            self.by_time.remove(&(before, key.clone()));
        }
        if let Some(deadline) = deadline {
            self.by_time.insert((deadline, key.clone()));
        }
        assert_eq!(self.by_time.len(), self.by_id.len(), "a key has one deadline: {key}");
    }
}

impl<K: Ord> Default for Deadlines<K> {
    fn default() -> Self {
        Self { by_time: OrdSet::new(), by_id: OrdMap::new() }
    }
}
