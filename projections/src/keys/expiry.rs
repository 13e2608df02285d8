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

use etcd_log::{KeyPath, LogTime};
use imbl::{OrdMap, OrdSet};

use crate::model::event::{TreeChange, TreeEvent};
use crate::model::position::Position;

/// The deadlines of keys, in order.
#[derive(Clone, Debug, Default)]
pub struct ExpiryIndex {
    pub(crate) position: Position,
    by_time: OrdSet<(LogTime, KeyPath)>,
    by_key: OrdMap<KeyPath, LogTime>,
}

impl ExpiryIndex {
    /// Returns the earliest deadline and its key.
    pub fn next(&self) -> Option<(LogTime, &KeyPath)> {
        self.by_time.get_min().map(|(deadline, key)| (*deadline, key))
    }

    /// Returns the keys that are due at a time.
    pub(crate) fn due_keys(&self, time: LogTime) -> impl Iterator<Item = &KeyPath> {
        let due = self.by_time.iter().take_while(move |(deadline, _)| *deadline <= time);
        due.map(|(_, key)| key)
    }

    /// Returns how many keys are due at a time, at most `max`.
    pub fn due(&self, time: LogTime, max: usize) -> usize {
        self.by_time.iter().take(max).take_while(|(deadline, _)| *deadline <= time).count()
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
        self.by_time.iter().nth(max - 1).map_or(time, |(deadline, _)| *deadline)
    }

    /// Returns all deadlines, the earliest first.
    pub fn iter(&self) -> impl Iterator<Item = (LogTime, &KeyPath)> {
        self.by_time.iter().map(|(deadline, key)| (*deadline, key))
    }

    /// Returns the number of keys with a deadline.
    pub fn len(&self) -> usize {
        self.by_time.len()
    }

    /// Returns whether no key has a deadline.
    pub fn is_empty(&self) -> bool {
        self.by_time.is_empty()
    }

    /// Restores the index from its deadlines.
    pub(crate) fn restore(
        position: Position,
        deadlines: impl IntoIterator<Item = (LogTime, KeyPath)>,
    ) -> Self {
        let mut index = Self { position, ..Self::default() };
        for (deadline, key) in deadlines {
            index.set(&key, Some(deadline));
        }
        index
    }

    fn set(&mut self, key: &KeyPath, deadline: Option<LogTime>) {
        let before = match deadline {
            Some(deadline) => self.by_key.insert(key.clone(), deadline),
            // Most keys have no deadline. This check avoids copying the shared map.
            None if self.by_key.is_empty() => None,
            None => self.by_key.remove(key),
        };
        if let Some(before) = before {
            self.by_time.remove(&(before, key.clone()));
        }
        if let Some(deadline) = deadline {
            self.by_time.insert((deadline, key.clone()));
        }
        assert_eq!(self.by_time.len(), self.by_key.len(), "a key has one deadline: {key}");
    }

    /// Applies an event or a refresh.
    pub(crate) fn apply(&mut self, event: &TreeEvent) {
        match &event.change {
            TreeChange::Refresh { deadline } => self.set(&event.key, Some(*deadline)),
            TreeChange::Set { deadline, .. } => self.set(&event.key, *deadline),
            TreeChange::Delete { .. } | TreeChange::Expire { .. } => self.set(&event.key, None),
            TreeChange::DeleteDir => {}
        }
    }
}
