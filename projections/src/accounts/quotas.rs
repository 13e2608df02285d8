//! Quotas: limits for the total size of a subtree, and the current sizes.
//!
//! ```text
//! #7 quota / 100 MB      /_etcd/quotas/%2F      = 100000000     used 99999990
//! #8 set /a/b=0123456789                        grows by 14: rejected
//! #9 delete /a/c=…                              shrinks: accepted, and #8 can be retried
//! ```
//!
//! The size is the length of all keys and values, without the system's keys. Before log format 9, a
//! binary value has the length of its data URL. The quota of the root
//! also limits keys that do not begin with a slash. Only commands that increase the size are rejected,
//! so a full quota never prevents deletions. Quotas are enforced when the
//! log is applied: all machines reject the same commands.

use std::sync::Arc;

use etcd_log::{KeyPath, KeyRange, LogFormat, RestoreChange, Value};

use crate::keys::tree::{KeyTree, TreeEntry};
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::refusal::Refusal;
use crate::model::system_keys::{is_reserved, quota_of};

/// A limit for the size of a subtree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The root of the subtree.
    pub prefix: KeyPath,
    /// The limit for keys and values together, in bytes.
    pub most: u64,
    /// The current size, in bytes. It exceeds the limit if the data existed before the quota.
    pub used: u64,
}

impl Quota {
    /// Returns whether the quota limits a key.
    fn limits(&self, key: &KeyPath) -> bool {
        self.prefix.is_root() || self.prefix.covers(key)
    }
}

/// All quotas, and the total size of all keys.
#[derive(Clone, Debug, Default)]
pub struct Quotas {
    total: u64,
    /// The size of the system's keys and values, which no quota limits.
    system: u64,
    /// The format by which the sizes are counted.
    format: LogFormat,
    /// Sorted by key. Few quotas are expected.
    all: Arc<Vec<Quota>>,
    /// The values that are empty in the tree of a partial state, while sizes may be counted from it.
    pub(crate) evicted: Option<Arc<[(KeyPath, ValueSize)]>>,
}

/// The lengths of a value, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueSize {
    raw: usize,
    encoded: usize,
}

impl ValueSize {
    pub(crate) fn of(value: &Value) -> Self {
        let (raw, encoded) = value.original_lengths();
        Self { raw, encoded }
    }

    /// Returns the length that counts in a log format.
    fn counted(self, format: LogFormat) -> u64 {
        (if format >= LogFormat::BYTES { self.raw } else { self.encoded }) as u64
    }
}

/// Returns the size of a key and its value, in bytes.
fn size(format: LogFormat, key: &KeyPath, value: &Value) -> u64 {
    key.as_bytes().len() as u64 + ValueSize::of(value).counted(format)
}

/// Returns the size of a file in a tree, in bytes; 0 if it does not exist.
fn size_in(tree: &KeyTree, key: &KeyPath) -> u64 {
    tree.value(key).map_or(0, |value| size(tree.format(), key, value))
}

/// The size before and after a change, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Difference {
    after: u64,
    before: u64,
}

impl Difference {
    fn of(format: LogFormat, key: &KeyPath, change: &TreeChange) -> Self {
        let size = |value: Option<&Value>| value.map_or(0, |value| size(format, key, value));
        Self { after: size(change.value()), before: size(change.prev()) }
    }

    fn of_step(tree: &KeyTree, step: &RestoreChange) -> Self {
        let after = step.sets().map_or(0, |(value, _)| size(tree.format(), step.key(), &value));
        Self { after, before: size_in(tree, step.key()) }
    }

    fn and(self, other: Self) -> Self {
        Self { after: self.after + other.after, before: self.before + other.before }
    }

    fn applied(self, used: u64) -> u64 {
        (used + self.after).saturating_sub(self.before)
    }
}

impl Quotas {
    /// Returns all quotas, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = &Quota> {
        self.all.iter()
    }

    /// Returns the total size of all keys and values in bytes, without the system's keys.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the size of the system's keys and values, in bytes.
    pub(crate) fn system(&self) -> u64 {
        self.system
    }

    /// Computes the sizes from a tree.
    pub(crate) fn restore(tree: &KeyTree) -> Self {
        Self::restore_with(tree, None)
    }

    /// Computes the sizes from a tree, and the values that are evicted from it.
    pub(crate) fn restore_with(
        tree: &KeyTree,
        evicted: Option<Arc<[(KeyPath, ValueSize)]>>,
    ) -> Self {
        let (format, keys) = (tree.format(), tree.keys_in(&KeyRange::all()));
        let total = keys.map(|found| size(format, found.key, found.value)).sum();
        let mut quotas = Self { total, format, evicted, ..Self::default() };
        quotas.total += quotas.evicted_below(None);
        for (key, node) in tree.system_files() {
            quotas.system += size_in(tree, key);
            if let (Some(prefix), TreeEntry::File { value, .. }) = (quota_of(key), node) {
                quotas.put(prefix, value, tree);
            }
        }
        quotas
    }

    /// Refuses the changes of a command if they would exceed a quota.
    pub(crate) fn permit(&self, changes: &[(KeyPath, TreeChange)]) -> Result<(), Refusal> {
        self.permit_all(
            &changes.iter().map(|(key, change)| (key, Difference::of(self.format, key, change))),
        )
    }

    /// Refuses the steps of a revert if they would exceed a quota.
    pub fn permit_revert<'s>(
        &self,
        tree: &KeyTree,
        steps: impl Iterator<Item = &'s RestoreChange> + Clone,
    ) -> Result<(), Refusal> {
        self.permit_all(&steps.map(|step| (step.key(), Difference::of_step(tree, step))))
    }

    fn permit_all<'k>(
        &self,
        differences: &(impl Iterator<Item = (&'k KeyPath, Difference)> + Clone),
    ) -> Result<(), Refusal> {
        for quota in self.all.iter() {
            let limited =
                differences.clone().filter(|(key, _)| quota.limits(key) && !is_reserved(key));
            let sum = limited.fold(Difference::default(), |sum, (_, next)| sum.and(next));
            if sum.after > sum.before && sum.applied(quota.used) > quota.most {
                return Err(Refusal::OverQuota { prefix: quota.prefix.clone(), max: quota.most });
            }
        }
        Ok(())
    }

    /// Counts an event. [`Self::recount_after`] must follow.
    pub(crate) fn apply(&mut self, event: &TreeEvent) {
        let TreeEvent { key, change, .. } = event;
        let difference = Difference::of(self.format, key, change);
        if is_reserved(key) {
            self.system = difference.applied(self.system);
            return;
        }
        self.total = difference.applied(self.total);
        if self.all.iter().any(|quota| quota.limits(key)) {
            let all = Arc::make_mut(&mut self.all).iter_mut();
            for quota in all.filter(|quota| quota.limits(key)) {
                quota.used = difference.applied(quota.used);
            }
        }
    }

    /// Follows an event that has changed a quota or the log format. `tree` must already include it.
    pub(crate) fn recount_after(&mut self, event: &TreeEvent, tree: &KeyTree) {
        if self.format != tree.format() {
            *self = Self::restore_with(tree, self.evicted.take());
            return;
        }
        let Some(prefix) = quota_of(&event.key) else { return };
        match event.change.value() {
            Some(value) => self.put(prefix, value, tree),
            None => Arc::make_mut(&mut self.all).retain(|quota| quota.prefix != prefix),
        }
    }

    /// Returns the size of the evicted values at or below a key, or of all.
    fn evicted_below(&self, prefix: Option<&KeyPath>) -> u64 {
        let evicted = self.evicted.iter().flat_map(|evicted| evicted.iter());
        let below = evicted.filter(|(key, _)| prefix.is_none_or(|prefix| prefix.covers(key)));
        below.map(|(_, size)| size.counted(self.format)).sum()
    }

    /// Sets a quota from the value of its key, and computes the current size.
    fn put(&mut self, prefix: KeyPath, value: &Value, tree: &KeyTree) {
        // Only the system can write the key.
        let most = value.encoded().parse().expect("the value is a number of bytes");
        let used = if prefix.is_root() {
            self.total
        } else {
            let below = tree.files_below(&prefix).map(|(key, _)| size_in(tree, key));
            size_in(tree, &prefix) + below.sum::<u64>() + self.evicted_below(Some(&prefix))
        };
        let all = Arc::make_mut(&mut self.all);
        all.retain(|quota| quota.prefix != prefix);
        let at = all.partition_point(|quota| quota.prefix < prefix);
        all.insert(at, Quota { prefix, most, used });
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use etcd_log::{Batch, Command, LogTime};

    use super::*;
    use crate::state::State;

    fn key(path: &str) -> KeyPath {
        KeyPath::clean(path).unwrap()
    }

    fn apply(state: &mut State, command: Command) -> Option<Refusal> {
        let time = LogTime(state.position().time.0 + 1_000_000_000);
        state.commit(&Batch::new(time, vec![command])).pop().unwrap().result.err()
    }

    fn set(path: &str, value: &str) -> Command {
        Command::Set { key: key(path), value: value.into(), ttl: None }
    }

    fn quota(path: &str, bytes: u64) -> Command {
        Command::Quota { prefix: key(path), bytes: NonZeroU64::new(bytes) }
    }

    /// The used size of each quota. Compares it with the size computed from the tree.
    fn used(state: &State) -> Vec<u64> {
        let used = |quotas: &Quotas| quotas.iter().map(|quota| quota.used).collect::<Vec<_>>();
        let counted = Quotas::restore(state.tree());
        assert_eq!(used(state.quotas()), used(&counted));
        assert_eq!(state.quotas().total(), counted.total());
        used(state.quotas())
    }

    #[test]
    fn growth_beyond_a_quota_is_refused() {
        let mut state = State::new(10);
        assert_eq!(apply(&mut state, set("/a/b", "123456")), None);
        assert_eq!(apply(&mut state, quota("/a", 20)), None);
        assert_eq!(apply(&mut state, quota("/", 30)), None);
        assert_eq!(used(&state), [10, 10]);
        let over = |prefix, max| Some(Refusal::OverQuota { prefix: key(prefix), max });
        assert_eq!(apply(&mut state, set("/a/c", "12345678")), over("/a", 20));
        assert_eq!(apply(&mut state, set("/a/c", "123456")), None);
        assert_eq!(apply(&mut state, set("/x", "123456789")), over("/", 30));
        assert_eq!(apply(&mut state, set("/a/c", "654321")), None, "it does not grow");
        assert_eq!(apply(&mut state, set("/a/c", "1")), None);
        assert_eq!(used(&state), [15, 15]);
        assert_eq!(apply(&mut state, Command::Delete { key: key("/a/b") }), None);
        assert_eq!(apply(&mut state, set("/x", "123456789")), None);
        assert_eq!(used(&state), [16, 5]);
    }

    #[test]
    fn quota_below_the_current_size_and_removal() {
        let mut state = State::new(10);
        apply(&mut state, set("/a", "123456"));
        assert_eq!(apply(&mut state, quota("/", 2)), None);
        let ttl = NonZeroU64::new(1);
        let lives = Command::Set { key: key("/a"), value: "1".into(), ttl };
        assert_eq!(apply(&mut state, lives), None, "it shrinks");
        assert_eq!(used(&state), [3]);
        apply(&mut state, quota("/b", 5));
        assert_eq!(used(&state), [0, 0], "it has expired");
        assert_eq!(apply(&mut state, quota("/", 0)), None);
        assert_eq!(apply(&mut state, set("/a", "123456")), None);
        assert!(apply(&mut state, quota("/", 0)).is_some(), "there is none");
        let reserved = apply(&mut state, quota("/_etcd", 5));
        assert_eq!(reserved, Some(Refusal::Reserved(key("/_etcd"))));
    }
}
