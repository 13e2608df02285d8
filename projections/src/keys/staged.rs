//! The changes of large reverts that wait for their last command.

use std::sync::Arc;

use etcd_log::{Command, Index, KeyPath, LogTime, RestoreChange, Stage};
use imbl::{OrdMap, Vector};
use serde::{Deserialize, Serialize};

use crate::model::erasure::Erasure;
use crate::model::refusal::Refusal;

/// A command that has staged changes, as checkpoints store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StagedPart {
    pub(crate) index: Index,
    pub(crate) time: LogTime,
    pub(crate) bytes: u64,
    pub(crate) stage: Stage,
}

impl StagedPart {
    pub(crate) fn new(index: Index, time: LogTime, stage: Stage) -> Self {
        let bytes = stage.changes.iter().map(|change| change.written_size() as u64).sum();
        Self { index, time, bytes, stage }
    }
}

/// The parts of each revert, by its directory.
#[derive(Clone, Debug, Default)]
pub struct Staged(OrdMap<KeyPath, Vector<Arc<StagedPart>>>);

/// The parts of one revert, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parts(Vector<Arc<StagedPart>>);

impl Parts {
    pub(crate) fn changes(&self) -> impl Iterator<Item = &RestoreChange> + Clone {
        (0..self.0.len()).flat_map(|at| self.0[at].stage.changes.iter())
    }
}

impl Staged {
    /// Returns the changes that are staged for a directory, in order.
    pub fn changes(&self, scope: &KeyPath) -> impl Iterator<Item = &RestoreChange> {
        self.0.get(scope).into_iter().flatten().flat_map(|part| part.stage.changes.iter())
    }

    /// Returns the approximate size of the changes that are staged for a directory, in bytes.
    pub fn bytes(&self, scope: &KeyPath) -> u64 {
        self.0.get(scope).into_iter().flatten().map(|part| part.bytes).sum()
    }

    /// Returns the approximate size of all staged changes, in bytes.
    pub fn total_bytes(&self) -> u64 {
        self.parts().map(|part| part.bytes).sum()
    }

    /// Returns the parts for a directory, if the last one has this index.
    pub(crate) fn ending_with(&self, scope: &KeyPath, last: Index) -> Result<Parts, Refusal> {
        let parts =
            self.0.get(scope).filter(|parts| parts.last().is_some_and(|it| it.index == last));
        parts.cloned().map(Parts).ok_or(Refusal::NotStaged(last))
    }

    /// Refuses a part that does not follow the last one, or is too much.
    pub(crate) fn permit(&self, stage: &Stage) -> Result<(), Refusal> {
        let scope = stage.scope();
        let before = stage.after.map(|last| self.ending_with(&scope, last)).transpose()?;
        let before: usize =
            before.unwrap_or_default().0.iter().map(|it| it.stage.changes.len()).sum();
        if before + stage.changes.len() > Command::MAX_CHANGES {
            return Err(Refusal::TreeTooLarge(stage.key.clone().unwrap_or_else(KeyPath::root)));
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, part: Arc<StagedPart>) {
        let parts = self.0.entry(part.stage.scope()).or_default();
        if part.stage.after.is_none() {
            parts.clear();
        }
        parts.push_back(part);
    }

    pub(crate) fn remove(&mut self, scope: &KeyPath) {
        self.0.remove(scope);
    }

    /// Forgets the reverts whose last part is too old.
    pub(crate) fn forget_abandoned(&mut self, time: LogTime) {
        if self.0.is_empty() {
            return;
        }
        let is_recent = |part: &Arc<StagedPart>| time < part.time.plus_seconds(Stage::SECONDS);
        let kept =
            self.0.clone().into_iter().filter(|(_, parts)| parts.last().is_some_and(is_recent));
        self.0 = kept.collect();
    }

    /// Forgets the reverts that may bring back what is erased.
    pub(crate) fn erase(&mut self, erasure: &Erasure) {
        let is_covered = |part: &Arc<StagedPart>| {
            part.index <= erasure.upto.index
                && part.stage.changes.iter().any(|it| erasure.range.holds(it.key()))
        };
        self.0 =
            self.0.clone().into_iter().filter(|(_, parts)| !parts.iter().any(is_covered)).collect();
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &Arc<StagedPart>> {
        self.0.values().flatten()
    }
}
