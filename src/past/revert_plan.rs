//! The changes of a revert: computed from the current and the past keys, without reading anything.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use etcd_log::{
    Command, Index, KeyPath, LeaseId, LogFormat, LogId, Restore, RestoreChange, RevertGuard,
};
use etcd_projections::{KeyTree, Position};

use super::diff::NetChange;
use super::error::PastError;
use super::revert_key::{Conflict, Earlier, KeyTarget};
use super::revert_query::RevertQuery;
use super::revert_source::SourcePlan;
use crate::replica::ReadPermit;

/// The command of a revert, and its net changes.
pub(super) struct Plan {
    pub(super) command: Restore,
    /// The guard of a selective revert.
    pub(super) guard: Option<RevertGuard>,
    /// Whether the log can hold it as it is, and not only in stages.
    pub(super) fits: bool,
    pub(super) preview: Preview,
    /// On a mirror, the lease that the key of each net change gets.
    pub(super) leases: Vec<Option<LeaseId>>,
}

/// What a revert would do.
#[derive(Debug)]
pub struct Preview {
    /// The changes, from the current values to the reverted ones.
    pub changes: Vec<NetChange>,
    /// The position of the state that it would change.
    pub position: Position,
    /// The last entry applied to that; none before the first.
    pub applied: Option<LogId>,
    /// The read permit, held until the response is sent.
    pub permit: Option<ReadPermit>,
    /// The number of keys that had a lease, and would never expire.
    pub permanent: usize,
    /// The keys that it would leave alone.
    pub conflicts: Vec<Conflict>,
    /// On a mirror, what its source needs to make the changes.
    pub source: Option<SourcePlan>,
}

/// Returns whether a revert fits into one command. From log format 9 on, a larger one is staged.
fn fits(revert: &Restore, format: LogFormat) -> Result<bool, PastError> {
    let (changes, can_stage) = (revert.changes.len(), format >= LogFormat::BYTES);
    let max = if can_stage { Command::MAX_CHANGES } else { Restore::MAX_CHANGES };
    if changes > max {
        return Err(PastError::TooLarge { what: "Changes", found: changes, max });
    }
    if changes > Restore::MAX_CHANGES {
        return Ok(false);
    }
    let mut command = Command::Restore(revert.clone());
    if !can_stage {
        command.encode_values();
    }
    let bytes = command.written_size();
    if bytes > Restore::MAX_BYTES && !can_stage {
        return Err(PastError::TooLarge { what: "Bytes", found: bytes, max: Restore::MAX_BYTES });
    }
    Ok(bytes <= Restore::MAX_BYTES)
}

/// Collects what a revert does to each key.
pub(super) struct Planner<'a> {
    query: &'a RevertQuery,
    base: Position,
    now: &'a KeyTree,
    targets: Vec<KeyTarget>,
    conflicts: Vec<Conflict>,
}

impl<'a> Planner<'a> {
    /// Begins a plan for this many keys.
    pub(super) fn new(
        query: &'a RevertQuery,
        (base, now): (Position, &'a KeyTree),
        keys: usize,
    ) -> Self {
        Self { query, base, now, targets: Vec::with_capacity(keys), conflicts: Vec::new() }
    }

    /// Adds the next key. Returns whether the revert changes it.
    pub(super) fn add(&mut self, key: &KeyPath, earlier: Earlier) -> bool {
        let before = self.targets.len();
        match KeyTarget::of(key, earlier, self.query, (self.now, self.base.time)) {
            Ok(target) => self.targets.extend(target),
            Err(reason) => self.conflicts.push(Conflict { key: key.clone(), reason }),
        }
        self.targets.len() > before
    }

    pub(super) fn targets(&self) -> &[KeyTarget] {
        &self.targets
    }

    /// Returns the plan, which also removes these directories if they become empty. Deletions come
    /// first, as they may block other changes.
    pub(super) fn finish(
        self,
        at: Index,
        directories: impl IntoIterator<Item = KeyPath>,
    ) -> Result<Plan, PastError> {
        let Self { query, base, now, targets, conflicts } = self;
        let mut deepest_first = BTreeSet::new();
        deepest_first.extend(directories.into_iter().map(|it| (Reverse(it.levels().count()), it)));
        let (sets, deletes): (Vec<_>, Vec<_>) = targets.iter().partition(|it| it.value().is_some());
        let mut changes = Vec::with_capacity(targets.len() + deepest_first.len());
        changes.extend(deletes.into_iter().map(KeyTarget::change));
        changes.extend(deepest_first.into_iter().map(|(_, it)| RestoreChange::DeleteDir(it)));
        changes.extend(sets.into_iter().map(KeyTarget::change));
        let key =
            Some(query.keys.scope()).filter(|key| !key.is_top()).unwrap_or_else(KeyPath::root);
        let command = Restore { key, at, base: base.index, changes };
        let fits = fits(&command, now.format())?;
        let permanent = targets.iter().filter(|target| target.is_permanent).count();
        let leases = now.mirror().map(|_| targets.iter().map(|target| target.lease).collect());
        let changes = targets.into_iter().map(|target| target.net).collect();
        let preview = Preview {
            changes,
            position: base,
            applied: None,
            permit: None,
            permanent,
            conflicts,
            source: None,
        };
        Ok(Plan { command, guard: None, fits, preview, leases: leases.unwrap_or_default() })
    }
}
