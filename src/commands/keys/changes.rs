//! The changes that a command has to be run for: the last one of each key, in order.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use etcd_base::util::lock_holder::names_holder;
use etcd_log::{Index, KeyPath};
use etcd_projections::{Change, Event, unknown_variant};
use xxhash_rust::xxh3::xxh3_64;

/// The number of waiting changes, and the bytes of their values, from which on no further events are
/// read until the command has ended.
const MAX_WAITING: (usize, usize) = (10_000, 64 << 20);

/// The number of hexadecimal digits in the id of a random lease, which has no leading zeros.
const LEASE_DIGITS: RangeInclusive<usize> = 8..=16;

/// What happened to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KeyChange {
    pub(super) key: KeyPath,
    /// `GET` for a value that was found, `SET`, `DELETE` or `EXPIRE`.
    pub(super) action: &'static str,
    /// The value as the API shows it; `None` if the key does not exist any more.
    pub(super) value: Option<Arc<str>>,
    pub(super) index: Index,
}

/// The waiting changes, and what the command knows already.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The waiting changes in their order.
    waiting: BTreeMap<u64, KeyChange>,
    /// The position of each key in `waiting`.
    places: HashMap<KeyPath, u64>,
    /// The bytes of the waiting values.
    bytes: usize,
    /// The position of the next change.
    next: u64,
    /// Hashes of the last values that the command has received or waits for.
    known: HashMap<KeyPath, u64>,
    /// The keys that `etcd lock` holds.
    locks: HashSet<KeyPath>,
}

impl Changes {
    /// Adds an event.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn add_event(&mut self, event: &Event) {
        let (action, value) = match &event.change {
            // A later event has replaced an erased value.
            Change::Set { value, .. } if value.is_erased() => return,
            Change::Set { value, .. } => ("SET", Some(Arc::from(value))),
            Change::Delete { .. } => ("DELETE", None),
            Change::Expire { .. } => ("EXPIRE", None),
            Change::DeleteDir | Change::Refresh { .. } => return,
            change => unknown_variant(change),
        };
        let change = KeyChange { key: event.key.clone(), action, value, index: event.index };
        if !self.is_of_lock_queue(&change) {
            self.add(change);
        }
    }

    /// Replaces everything by the keys that exist at an index. Only what differs from the known
    /// values is a change.
    pub(super) fn set_state(&mut self, state: Vec<(KeyPath, Arc<str>)>, index: Index) {
        let mut gone = std::mem::take(&mut self.known);
        for (key, value) in state {
            let hash = xxh3_64(value.as_bytes());
            let known = gone.remove(&key);
            let change = KeyChange { key, action: "GET", value: Some(value), index };
            if known == Some(hash) {
                self.known.insert(change.key, hash);
            } else if known.is_some() || !self.is_of_lock_queue(&change) {
                self.add(change);
            }
        }
        for key in gone.into_keys() {
            self.add(KeyChange { key, action: "DELETE", value: None, index });
        }
    }

    /// Returns the next change for the command.
    pub(super) fn next(&mut self) -> Option<KeyChange> {
        let (_, change) = self.waiting.pop_first()?;
        self.places.remove(&change.key);
        self.bytes -= size_of(&change);
        Some(change)
    }

    /// Returns whether further events may be read.
    pub(super) fn have_room(&self) -> bool {
        self.waiting.len() < MAX_WAITING.0 && self.bytes < MAX_WAITING.1
    }

    /// Returns whether a change is that of the empty key `LOCK/LEASE`, by which `etcd lock` excludes the clients
    /// of etcd v3 (`lock::queue`). The command would take it for the value of the lock.
    fn is_of_lock_queue(&self, change: &KeyChange) -> bool {
        let Some((lock, lease)) = change.key.as_str().rsplit_once('/') else { return false };
        let is_lease = LEASE_DIGITS.contains(&lease.len())
            && lease.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
        let is_held = || KeyPath::clean(lock).is_ok_and(|lock| self.locks.contains(&lock));
        is_lease
            && !self.known.contains_key(&change.key)
            && change.value.as_ref().is_none_or(|value| value.is_empty() && is_held())
    }

    fn add(&mut self, change: KeyChange) {
        if change.value.as_deref().is_some_and(names_holder) {
            self.locks.insert(change.key.clone());
        } else {
            self.locks.remove(&change.key);
        }
        match &change.value {
            Some(value) => self.known.insert(change.key.clone(), xxh3_64(value.as_bytes())),
            None => self.known.remove(&change.key),
        };
        let earlier = self.places.insert(change.key.clone(), self.next);
        if let Some(earlier) = earlier.and_then(|place| self.waiting.remove(&place)) {
            self.bytes -= size_of(&earlier);
        }
        self.bytes += size_of(&change);
        self.waiting.insert(self.next, change);
        self.next += 1;
    }
}

fn size_of(change: &KeyChange) -> usize {
    change.value.as_ref().map_or(0, |value| value.len())
}

#[cfg(test)]
mod tests {
    use etcd_log::{Erased, EventNumber, LogTime, Value};

    use super::*;

    fn key(name: &str) -> KeyPath {
        KeyPath::clean(name).unwrap()
    }

    fn set(name: &str, value: &str) -> KeyChange {
        KeyChange { key: key(name), action: "SET", value: Some(value.into()), index: Index(7) }
    }

    fn all(changes: &mut Changes) -> Vec<(String, &'static str, Option<Arc<str>>)> {
        std::iter::from_fn(|| changes.next())
            .map(|change| (change.key.to_string(), change.action, change.value))
            .collect()
    }

    /// While the command runs, only the last value of each key is kept.
    #[test]
    fn last_change_of_each_key_is_kept_in_order() {
        let mut changes = Changes::default();
        for (name, value) in [("/a", "1"), ("/b", "2"), ("/a", "3")] {
            changes.add(set(name, value));
        }
        let left = [
            ("/b".to_owned(), "SET", Some("2".into())),
            ("/a".to_owned(), "SET", Some("3".into())),
        ];
        assert_eq!(all(&mut changes), left);
        assert_eq!((changes.bytes, changes.places.len()), (0, 0));
    }

    /// After a gap in the history, the command runs for what differs, and for no more.
    #[test]
    fn new_state_is_compared_with_the_known_values() {
        let mut changes = Changes::default();
        for (name, value) in [("/same", "1"), ("/changed", "2"), ("/gone", "3")] {
            changes.add(set(name, value));
        }
        all(&mut changes);
        changes
            .set_state(vec![(key("/same"), "1".into()), (key("/changed"), "4".into())], Index(9));
        let newer = ("/changed".to_owned(), "GET", Some("4".into()));
        assert_eq!(all(&mut changes), [newer, ("/gone".to_owned(), "DELETE", None)]);
        changes
            .set_state(vec![(key("/same"), "1".into()), (key("/changed"), "4".into())], Index(9));
        assert_eq!(all(&mut changes), []);
    }

    #[test]
    fn command_does_not_run_for_an_erased_value() {
        let erased =
            Value::from("x").erase(&Erased { index: Index(9), by: None, retention: false });
        let mut changes = Changes::default();
        for (name, value) in [("/erased", erased), ("/kept", Value::from("1"))] {
            changes.add_event(&Event {
                number: EventNumber(7),
                index: Index(7),
                time: LogTime(1),
                key: key(name),
                change: Change::Set { value, prev: None, deadline: None },
                by: None,
            });
        }
        assert_eq!(all(&mut changes), [("/kept".to_owned(), "SET", Some("1".into()))]);
    }

    #[test]
    fn waiting_values_are_limited() {
        let mut changes = Changes::default();
        let long = "x".repeat(1 << 20);
        let count = (0..100).take_while(|at| {
            changes.add(set(&format!("/{at}"), &long));
            changes.have_room()
        });
        assert_eq!(count.count(), 63);
    }
}
