//! The plan of an undo: its changes, the keys that it leaves alone, and its command.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use etcd_cluster::reads_and_writes::ReadPermit;
use etcd_log::{
    Command, EventNumber, KeyPath, KeyRange, LogId, Restore, RestoreChange, RevertGuard, Revision,
};
use etcd_projections::Position;
use etcd_storage::events::EventSpan;
use xxhash_rust::xxh3::Xxh3;

use super::kubernetes::rewind_deletion;
use super::model::inputs::PlanInputs;
use super::model::key::{Conflict, ConflictReason, Earlier, KeyTarget};
use super::model::plan_id::PlanId;
use super::model::query::TtlPolicy;
use super::review::{Review, review};
use super::source::SourcePlan;
use crate::past::diff::NetChange;
use crate::past::error::PastError;

/// The command of an undo, and its net changes.
pub(in crate::past) struct Plan {
    pub(in crate::past) command: Restore,
    /// What the log checks before it makes the changes.
    pub(in crate::past) guard: RevertGuard,
    /// Whether the log can hold it as it is, and not only in stages.
    pub(super) fits: bool,
    pub(in crate::past) preview: Preview,
}

/// What an undo would do.
#[derive(Debug)]
pub struct Preview {
    /// The changes, from the current values to those that come back.
    pub changes: Vec<NetChange>,
    /// The position of the state that it would change.
    pub position: Position,
    /// The last entry applied to that; none before the first.
    pub applied: Option<LogId>,
    /// The read permit, held until the response is sent.
    pub permit: Option<ReadPermit>,
    /// The keys that it would leave alone.
    pub conflicts: Vec<Conflict>,
    /// On a mirror, what its source needs to make the changes.
    pub source: Option<SourcePlan>,
    /// The hazards of the changes.
    pub review: Review,
    /// What an undo names to make exactly these changes.
    pub id: PlanId,
    /// For lost writes, the last revision before the restore.
    pub lost_after: Option<Revision>,
    /// For an undo in this store, the error that applying it is expected to have.
    pub refusal: Option<PastError>,
}

/// Returns whether an undo fits into one command. A larger one is staged.
fn fits(revert: &Restore) -> Result<bool, PastError> {
    let changes = revert.changes.len();
    let max = Command::MAX_CHANGES;
    if changes > max {
        return Err(PastError::TooLarge { what: "changes", found: changes, max });
    }
    if changes > Restore::MAX_CHANGES {
        return Ok(false);
    }
    Ok(Command::Restore(revert.clone()).written_size() <= Restore::MAX_BYTES)
}

/// Collects what an undo does to each key.
pub(super) struct Planner<'a> {
    inputs: PlanInputs<'a>,
    targets: Vec<KeyTarget>,
    conflicts: Vec<Conflict>,
}

impl<'a> Planner<'a> {
    /// Begins a plan for this many keys.
    pub(super) fn new(inputs: PlanInputs<'a>, keys: usize) -> Self {
        Self { inputs, targets: Vec::with_capacity(keys), conflicts: Vec::new() }
    }

    /// Adds the next key, in the order of their bytes. Returns whether it differs from its earlier state.
    pub(super) fn add(&mut self, key: &KeyPath, mut earlier: Earlier) -> Result<bool, PastError> {
        let inputs = self.inputs;
        let returns = earlier.conflict.is_none() && inputs.present.get(key).is_none();
        if returns && inputs.query.undoes_deletions() {
            rewind_deletion(inputs, key, &mut earlier)?;
        }
        let before = self.targets.len();
        match KeyTarget::of(key, earlier, inputs) {
            Ok(Some(_)) if self.is_changed_in_source(key)? => {
                self.conflicts
                    .push(Conflict { key: key.clone(), reason: ConflictReason::ChangedInSource });
            }
            Ok(target) => self.targets.extend(target),
            Err(reason) => self.conflicts.push(Conflict { key: key.clone(), reason }),
        }
        Ok(self.targets.len() > before)
    }

    /// Returns whether the source of a mirror is known to have changed a key since the earlier plan.
    fn is_changed_in_source(&self, key: &KeyPath) -> Result<bool, PastError> {
        let PlanInputs { query, present, reader, base, .. } = self.inputs;
        let Some(seen) = query.earlier_plan().filter(|_| present.tree.mirror().is_some()) else {
            return Ok(false);
        };
        if let Some(now) = present.get(key) {
            return Ok(now.revisions.modified > seen.revision);
        }
        let since = EventSpan { after: seen.event.min(base.event), upto: base.event };
        Ok(reader.first_change(&KeyRange::of(key), since)?.is_some())
    }

    /// Adds a key that the earlier plan had, and that this event has changed since. It is left alone.
    pub(super) fn add_changed(
        &mut self,
        key: &KeyPath,
        earlier: Earlier,
        event: EventNumber,
    ) -> Result<(), PastError> {
        if !matches!(KeyTarget::of(key, earlier, self.inputs), Ok(None)) {
            let change = self.inputs.reader.change(event, false)?;
            let reason = ConflictReason::Changed {
                index: change.event().index,
                by: change.event().by.clone(),
            };
            self.conflicts.push(Conflict { key: key.clone(), reason });
        }
        Ok(())
    }

    /// Returns the plan that goes back to a position. It also removes these directories if they become empty.
    pub(super) fn finish(
        mut self,
        at: Position,
        mut directories: Vec<KeyPath>,
    ) -> Result<Plan, PastError> {
        let PlanInputs { query, base, present, .. } = self.inputs;
        let review = review(self.inputs, &mut self.targets, &mut self.conflicts)?;
        let Self { inputs, targets, conflicts } = self;
        let hash = hash_of(&targets, &review, query.ttl);
        let id = match query.earlier_plan() {
            Some(earlier) => PlanId { hash, ..earlier },
            None => {
                PlanId { event: base.event, revision: present.revision(), time: inputs.now, hash }
            }
        };

        directories.retain(|_| !query.only_deleted && !targets.is_empty());
        let existing = targets.iter().filter(|it| it.net.from.is_some()).count() as u64;
        let guard = RevertGuard { revision: present.tree.revision(), existing };
        let key =
            Some(query.keys.scope()).filter(|key| !key.is_top()).unwrap_or_else(KeyPath::root);
        let changes = changes_of(&targets, directories);
        let command = Restore { key, at: at.index, base: base.index, changes };
        let fits = fits(&command)?;

        let preview = Preview {
            source: SourcePlan::of(inputs, &targets, at)?,
            changes: targets.into_iter().map(|target| target.net).collect(),
            position: base,
            applied: None,
            permit: None,
            conflicts,
            review,
            id,
            lost_after: None,
            refusal: None,
        };
        Ok(Plan { command, guard, fits, preview })
    }
}

/// Returns the changes of the command. Deletions come first, as they may block other changes.
fn changes_of(targets: &[KeyTarget], directories: Vec<KeyPath>) -> Vec<RestoreChange> {
    let mut deepest_first = BTreeSet::new();
    deepest_first.extend(directories.into_iter().map(|it| (Reverse(it.levels().count()), it)));
    let (sets, deletes): (Vec<_>, Vec<_>) = targets.iter().partition(|it| it.value().is_some());
    let mut changes = Vec::with_capacity(targets.len() + deepest_first.len());
    changes.extend(deletes.into_iter().map(KeyTarget::change));
    changes.extend(deepest_first.into_iter().map(|(_, it)| RestoreChange::DeleteDir(it)));
    changes.extend(sets.into_iter().map(KeyTarget::change));
    changes
}

/// Hashes changes, with their hazards, steps and deadlines. Revisions stand for the values, whose hash
/// would confirm a guess at one that is erased later.
fn hash_of(targets: &[KeyTarget], review: &Review, ttl: TtlPolicy) -> u64 {
    let mut hash = Xxh3::new();
    for target in targets {
        let key = target.net.key.as_bytes();
        for number in [key.len() as u64, target.from_revision.0, target.to_revision.0] {
            hash.update(&number.to_le_bytes());
        }
        hash.update(key);
    }
    for (hazard, count) in &review.hazards {
        hash.update(format!("{hazard}={count}").as_bytes());
    }
    for step in &review.steps {
        hash.update(step.before().as_bytes());
    }
    // A member of release 0.9.0 knows only the default, and must compute the same id for it.
    hash.update(match ttl {
        TtlPolicy::Rest => b"",
        TtlPolicy::Keep => b"keep",
        TtlPolicy::Drop => b"drop",
    });
    hash.digest()
}
