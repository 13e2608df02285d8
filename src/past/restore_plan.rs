//! The changes of a restore: computed from the current and the past keys, without reading anything.

use std::collections::BTreeSet;

use etcd_log::{Command, KeyPath, LogFormat, LogTime, Restore, RestoreChange, Ttl, Value};
use etcd_projections::{KeyTree, Position, Refusal, TreeEntry, is_reserved};

use super::error::PastError;
use super::net::NetChange;
use super::restore::{RestoreQuery, TtlPolicy};

/// The command of a restore, and its net changes.
pub(super) struct Plan {
    pub(super) command: Restore,
    /// Whether the log can hold it as it is, and not only in stages.
    pub(super) fits: bool,
    pub(super) diff: Vec<NetChange>,
}

/// Returns the key at and below which a plan needs the past: a file that is in the way, if there is one.
pub(super) fn examined(now: &KeyTree, key: &KeyPath) -> KeyPath {
    now.file_above(key).unwrap_or_else(|| key.clone())
}

/// Computes the changes that restore a key and everything below it, given the keys that were
/// touched since, in order.
pub(super) fn plan(
    query: &RestoreQuery,
    touched: &[KeyPath],
    (then, tree): (Position, &KeyTree),
    (base, now): (Position, &KeyTree),
) -> Result<Plan, PastError> {
    let keys: Vec<_> = touched.iter().filter(|key| !is_reserved(key)).collect();
    let planner = Planner { now, then: tree, ttl: query.ttl, times: (then.time, base.time) };
    let targets: Vec<_> = keys.iter().filter_map(|key| planner.target(key)).collect();
    let is_restored = |target: &Target<'_>| target.set.is_some();
    // Clients of etcd v3 put keys below files. Such a key comes back below its file.
    let blocks = |above: &KeyPath| query.key.is_clean() && file(tree, above).is_none();
    if let Some(above) = now.file_above(&query.key).filter(blocks)
        && targets.iter().any(is_restored)
    {
        return Err(PastError::Refused(Refusal::NotADirectory(above)));
    }
    let changes = planner.changes(&keys, &targets, &query.key);
    let key = if query.key.is_top() { KeyPath::root() } else { query.key.clone() };
    let command = Restore { key, at: then.index, base: base.index, changes };
    let fits = fits(&command, now.format())?;
    Ok(Plan { command, fits, diff: targets.into_iter().map(Target::net).collect() })
}

/// Returns whether a restore fits into one command. From log format 9 on, a larger one is staged.
fn fits(restore: &Restore, format: LogFormat) -> Result<bool, PastError> {
    let (changes, can_stage) = (restore.changes.len(), format >= LogFormat::BYTES);
    let max = if can_stage { Command::MAX_CHANGES } else { Restore::MAX_CHANGES };
    if changes > max {
        return Err(PastError::TooLarge { what: "Changes", found: changes, max });
    }
    if changes > Restore::MAX_CHANGES {
        return Ok(false);
    }
    let mut command = Command::Restore(restore.clone());
    if !can_stage {
        command.encode_values();
    }
    let bytes = command.written_size();
    if bytes > Restore::MAX_BYTES && !can_stage {
        return Err(PastError::TooLarge { what: "Bytes", found: bytes, max: Restore::MAX_BYTES });
    }
    Ok(bytes <= Restore::MAX_BYTES)
}

/// The input of the computation.
struct Planner<'a> {
    now: &'a KeyTree,
    then: &'a KeyTree,
    ttl: TtlPolicy,
    /// The logged times of the past and of the current state.
    times: (LogTime, LogTime),
}

/// The change of a key that differs from the past.
struct Target<'a> {
    key: &'a KeyPath,
    /// The current value; `None` if the key does not exist.
    now: Option<&'a Value>,
    /// The new value and time to live; `None` to delete the key.
    set: Option<(&'a Value, Option<Ttl>)>,
}

impl Target<'_> {
    fn change(&self) -> RestoreChange {
        let key = self.key.clone();
        match self.set {
            Some((value, ttl)) => RestoreChange::set(key, value.clone(), ttl),
            None => RestoreChange::Delete(key),
        }
    }

    /// Returns the change from the current value to the restored one.
    fn net(self) -> NetChange {
        let to = self.set.map(|(value, _)| value.clone());
        NetChange { key: self.key.clone(), from: self.now.cloned(), to }
    }
}

impl<'a> Planner<'a> {
    /// Returns the change of a key; `None` if it does not differ.
    fn target(&self, key: &'a KeyPath) -> Option<Target<'a>> {
        if is_place_in_queue(self.then, key) {
            return None;
        }
        let (now, then) = (file(self.now, key), file(self.then, key));
        let set = then.and_then(|(value, deadline)| match deadline {
            Some(deadline) => Some((value, self.ttl(deadline)?)),
            None => Some((value, None)),
        });
        let is_unchanged = match (now, set) {
            (None, None) => true,
            (Some((_, None)), Some((_, None))) => now.map(|it| it.0) == set.map(|it| it.0),
            // The time to live can lead to the deadline that the key has anyway.
            (Some((value, Some(deadline))), Some((to, Some(ttl)))) => {
                now == then || (value == to && self.times.1.plus_seconds(ttl.get()) == deadline)
            }
            (Some(_) | None, _) => false,
        };
        (!is_unchanged).then_some(Target { key, now: now.map(|(value, _)| value), set })
    }

    /// Returns the changes in order: deletions come first, as they may block others.
    fn changes(
        &self,
        touched: &[&KeyPath],
        targets: &[Target<'_>],
        top: &KeyPath,
    ) -> Vec<RestoreChange> {
        let (sets, deletes): (Vec<_>, Vec<_>) =
            targets.iter().partition(|target| target.set.is_some());
        let mut changes: Vec<_> = deletes.into_iter().map(Target::change).collect();
        changes.extend(self.new_directories(touched, top).map(RestoreChange::DeleteDir));
        changes.extend(sets.into_iter().map(Target::change));
        changes
    }

    /// Returns the time to live of a key with this deadline: `Some(None)` if it does not expire,
    /// and `None` if it does not come back.
    #[expect(clippy::option_option, reason = "a key may live for ever, or not come back")]
    fn ttl(&self, deadline: LogTime) -> Option<Option<Ttl>> {
        let (then, now) = self.times;
        let left = |since: LogTime| {
            let nanos = deadline.0.saturating_sub(since.0);
            Ttl::new(nanos.div_ceil(1_000_000_000))
        };
        match self.ttl {
            TtlPolicy::Drop => Some(None),
            TtlPolicy::Rest => left(then).map(Some),
            TtlPolicy::Keep => left(now).map(Some),
        }
    }

    /// Returns the directories created since, the deepest first. Each was created by writing a key
    /// below it, which may no longer exist.
    fn new_directories(
        &self,
        touched: &[&KeyPath],
        top: &KeyPath,
    ) -> impl Iterator<Item = KeyPath> + use<> {
        let mut made = BTreeSet::new();
        for key in touched {
            let mut above = key.parent();
            while let Some(directory) = above.filter(|directory| top.covers(directory)) {
                above = directory.parent();
                if self.now.is_directory(&directory) && !self.then.is_directory(&directory) {
                    made.insert((std::cmp::Reverse(directory.levels().count()), directory));
                }
            }
        }
        made.into_iter().map(|(_, directory)| directory)
    }
}

/// Returns whether a key is named after its own lease, as those of locks and elections are. It would
/// come back without the lease, and hold its lock for ever.
fn is_place_in_queue(tree: &KeyTree, key: &KeyPath) -> bool {
    let lease = tree.key_ref(key).and_then(|found| found.lease);
    lease.is_some_and(|lease| {
        key.as_bytes().rsplit(|byte| *byte == b'/').next()
            == Some(format!("{:x}", lease.0).as_bytes())
    })
}

/// Returns the value and the deadline of a file, if it exists.
fn file<'a>(tree: &'a KeyTree, key: &KeyPath) -> Option<(&'a Value, Option<LogTime>)> {
    match tree.entry(key) {
        Some(TreeEntry::File { value, deadline }) => Some((value, *deadline)),
        Some(TreeEntry::Directory) | None => None,
    }
}
