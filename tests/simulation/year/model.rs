//! The model: every write, and what the promises say about it. It knows nothing of files or checkpoints.
//!
//! Writes are numbered from 0. Each is a transaction that compares and replaces [`GUARD`]. So a retry takes
//! no effect twice, and a replay of the log depends on values that are erased.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Index, KeyPath, KeyRange, Retain, Value};
use etcd_projections::{KeyTree, TreeEvent};

use super::cluster::Setup;
use super::host::SEGMENT;
use super::volume::number_of;
use crate::past::Entries;

/// All keys; those that are never erased; those that an operator erases; those with a retention by prefix.
pub(super) const ALL: &str = "/year";
pub(super) const PLAIN: &str = "/year/plain";
pub(super) const ERASED: &str = "/year/erased";
pub(super) const BRIEF: &str = "/year/brief";
pub(super) const GUARD: &str = "/year/erased/guard";

/// The retention of [`BRIEF`].
pub(super) const BRIEF_AGE: Duration = Duration::from_mins(4);

pub(super) fn key(text: &str) -> KeyPath {
    KeyPath::clean(text).unwrap()
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) writes: Vec<Write>,
    changes: Vec<Change>,
    /// The last change of each key.
    current: BTreeMap<KeyPath, usize>,
    /// The first write that each machine must be able to read.
    pub(super) promised: usize,
    /// Whether a full destination may have cost a backup some of its retention.
    pub(super) has_short_backup: bool,
    /// The first write that was promised when the retention last grew. Machines then fetch older ones from each
    /// other, but their continuous backups do not.
    pub(super) promised_in_backups: usize,
    /// Whether the backups may have another history too.
    pub(super) is_rolled_back: bool,
    /// The number of writes before the last erasure.
    pub(super) erased: usize,
    /// The number of writes before the last restore. One checkpoint may precede all of these, so they go together.
    pub(super) restored: Option<usize>,
    /// The number of writes before the last compaction.
    pub(super) compacted: usize,
    /// The number of writes for which the retention by prefix is due.
    pub(super) outlived: usize,
    /// The number of writes for which a response has shown that it is carried out.
    enforced: usize,
}

pub(super) struct Write {
    /// A command after which the keys are as it has left them.
    pub(super) index: Index,
    /// When it was first sent.
    pub(super) sent: Duration,
    pub(super) bytes: u64,
}

struct Change {
    write: usize,
    key: KeyPath,
    value: Value,
    /// The change of this key before it.
    previous: Option<usize>,
    /// The write that has replaced its value.
    replaced_by: Option<usize>,
}

impl Change {
    fn is_replaced(&self, prefix: &str, writes: usize) -> bool {
        self.replaced_by.is_some_and(|it| it < writes) && self.key.as_str().starts_with(prefix)
    }
}

impl Model {
    pub(super) fn add(&mut self, values: BTreeMap<KeyPath, Value>, index: Index, sent: Duration) {
        let write = self.writes.len();
        let bytes = values.values().map(|value| value.len() as u64).sum();
        self.writes.push(Write { index, sent, bytes });
        for (key, value) in values {
            let previous = self.current.insert(key.clone(), self.changes.len());
            if let Some(previous) = previous {
                self.changes[previous].replaced_by = Some(write);
            }
            self.changes.push(Change { write, key, value, previous, replaced_by: None });
        }
    }

    pub(super) fn note_restore(&mut self, setup: Setup) {
        self.restored = Some(self.writes.len());
        // In a restored cluster, all earlier revisions count as compacted.
        self.compacted = self.writes.len();
        if setup.retain.is_none() || self.has_short_backup {
            self.promised = self.writes.len();
        } else if setup.has_backup {
            self.promised = self.promised.max(self.promised_in_backups);
        }
    }

    pub(super) fn guard(&self) -> Option<&Value> {
        self.current.get(&key(GUARD)).map(|at| &self.changes[*at].value)
    }

    /// Releases the writes that a machine may have deleted by now.
    pub(super) fn release(&mut self, setup: Setup, now: Duration) {
        let first = match setup.retain {
            Some(Retain::Forever) => 0,
            Some(Retain::Age(age)) => self.sent_before(now.saturating_sub(age)),
            // The size is that of whole files, and the first one may begin before the history.
            Some(Retain::Bytes(max)) => self.first_within(max / 3 - 2 * SEGMENT),
            // The smallest volume has no room for more than the current values.
            None => self.first_within(setup.volume_bytes.saturating_sub(self.min_volume()) / 8),
        };
        self.promised = self.promised.max(first);
    }

    fn min_volume(&self) -> u64 {
        super::min_volume(
            self.current.values().map(|at| self.changes[*at].value.len() as u64).sum(),
        )
    }

    /// Returns the number of writes before a time.
    pub(super) fn sent_before(&self, time: Duration) -> usize {
        self.writes.partition_point(|write| write.sent < time)
    }

    /// Returns the first of the newest writes that have at most this size together.
    fn first_within(&self, max: u64) -> usize {
        let mut bytes = 0;
        let beyond = self.writes.iter().rposition(|write| {
            bytes += write.bytes;
            bytes > max
        });
        beyond.map_or(0, |write| write + 1)
    }

    pub(super) fn bytes_since(&self, first: usize) -> u64 {
        self.writes[first..].iter().map(|write| write.bytes).sum()
    }

    /// Checks that events are exactly the newest changes, and returns their first write.
    pub(super) fn check_history(&mut self, events: &[Arc<TreeEvent>], now: Duration) -> usize {
        let changes = &self.changes[self.changes.len() - events.len()..];
        let erasable = self.compacted.min(self.sent_before(now.saturating_sub(BRIEF_AGE)));
        let mut enforced = self.enforced;
        for (event, change) in events.iter().zip(changes) {
            let previous = change.previous.map(|at| &self.changes[at]);
            assert_eq!(event.key, change.key, "in write {}", change.write);
            assert_eq!(event.change.prev().is_some(), previous.is_some());
            self.check_value(event.change.value().unwrap(), change, erasable);
            if let Some((found, previous)) = event.change.prev().zip(previous) {
                self.check_value(found, previous, erasable);
                if found.is_erased() && previous.is_replaced(BRIEF, erasable) {
                    enforced = enforced.max(change.write + 1);
                }
            }
        }
        self.enforced = enforced;
        changes.first().map_or(self.writes.len(), |change| change.write)
    }

    /// Checks the keys below [`PLAIN`] after a write.
    pub(super) fn check_keys(&self, files: &Entries, write: usize) {
        let is_held =
            |it: &&Change| it.write <= write && it.replaced_by.is_none_or(|by| by > write);
        let held = self.changes.iter().filter(is_held);
        let plain: Vec<_> = held.filter(|it| it.key.as_str().starts_with(PLAIN)).collect();
        assert_eq!(files.len(), plain.len(), "after write {write}");
        for change in plain {
            self.check_value(files[&change.key].value().unwrap(), change, 0);
        }
    }

    /// Checks that a tree has exactly the current values.
    pub(super) fn check_state(&self, tree: &KeyTree) {
        assert_eq!(tree.keys_in(&KeyRange::with_prefix(&key(ALL))).count(), self.current.len());
        for (key, at) in &self.current {
            assert!(tree.value(key) == Some(&self.changes[*at].value), "{key} has another value");
        }
    }

    fn check_value(&self, found: &Value, change: &Change, erasable: usize) {
        let Change { write, key, value, replaced_by, .. } = change;
        if self.is_erased(change) {
            assert!(found.is_erased(), "the erased value of {key} from write {write} is readable");
        } else {
            let is_outlived = found.is_erased() && change.is_replaced(BRIEF, erasable);
            assert!(
                is_outlived || found == value,
                "{key} has lost its value from write {write} to {replaced_by:?}: {:?}",
                found.erased()
            );
        }
    }

    fn is_erased(&self, change: &Change) -> bool {
        change.is_replaced(ERASED, self.erased) || change.is_replaced(BRIEF, self.enforced)
    }

    /// Returns whether the retention by prefix has yet to erase a value that the writes from one on replace.
    pub(super) fn is_retention_due(&self, first: usize) -> bool {
        let done = self.enforced.max(first);
        self.changes
            .iter()
            .any(|it| it.is_replaced(BRIEF, self.outlived) && !it.is_replaced(BRIEF, done))
    }

    /// Returns the numbers of the erased values.
    pub(super) fn erased_secrets(&self) -> BTreeSet<u64> {
        let erased = self.changes.iter().filter(|change| self.is_erased(change));
        erased.map(|change| number_of(change.value.as_bytes()).unwrap()).collect()
    }
}
