//! What has to leave a run.
//!
//! A run that has an erasure tells which values were replaced before it. One that ends earlier, or has another
//! history, does not tell that of its last values. Of those, only the ones that the cluster still has stay.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{EraseBound, EventNumber, Index, KeyPath, Value};
use etcd_projections::{CheckpointItem, Commit, Erasure, Erasures};
use xxhash_rust::xxh3::xxh3_128;

use super::{Cleaning, state_at};
use crate::backup::BackupError;
use crate::backup::error::if_intact;
use crate::backup::listing::Run;
use crate::backup::stream::Parts;
use crate::erasure_pass::EraseError;

/// The erasures of a run, with its own numbers.
pub(super) struct Goal {
    pub(super) erasures: Erasures,
    /// The keys whose last values in the run are erased.
    pub(super) replaced: BTreeSet<KeyPath>,
}

/// What matters of the last state of a run.
#[derive(Default)]
struct End {
    erasures: Erasures,
    /// The hashes of the values that pending erasures cover.
    values: BTreeMap<KeyPath, u128>,
}

impl Goal {
    /// Returns the goal of a run that has these erasures.
    pub(super) fn within(erasures: Erasures) -> Self {
        Self { erasures, replaced: BTreeSet::new() }
    }
}

impl Cleaning<'_> {
    /// Returns the goal of a run that may lack the `pending` erasures, and may have others after `erased`.
    pub(super) fn goal_beyond(
        &mut self,
        run: &Run,
        pending: &Erasures,
        erased: Index,
    ) -> Result<Goal, BackupError> {
        let end = self.end_of(run, pending, erased)?;
        let own: BTreeMap<_, _> = end.erasures.iter().map(|it| (it.command.index, it)).collect();
        let mut lacked = Vec::new();
        for erasure in pending.iter().filter(|it| own.get(&it.command.index) != Some(it)) {
            if !self.has_repeated(run, &end.erasures, erasure)? {
                let covers_all = self.covers_all(run, erasure)?;
                lacked.push(after_end(erasure, run.last, covers_all));
            }
        }
        let lacked: Erasures = lacked.into_iter().collect();

        let mut replaced = BTreeSet::new();
        for (key, hash) in &end.values {
            let is_covered = lacked.of_key(key).is_some_and(|it| it.upto.index >= run.last);
            if is_covered && (self.current_value)(key).as_ref().map(hash_of) != Some(*hash) {
                replaced.insert(key.clone());
            }
        }
        let erasures = end.erasures.after(erased).iter().chain(lacked.iter()).cloned().collect();
        Ok(Goal { erasures, replaced })
    }

    /// Returns whether the bound of an erasure that a run lacks is later than all of the run: by its number, or
    /// because it follows a rollback.
    fn covers_all(&self, run: &Run, erasure: &Erasure) -> Result<bool, BackupError> {
        let bound = erasure.upto.index;
        if bound >= run.last {
            return Ok(true);
        }
        let latest = self.latest.list()?;
        let own = self.series.mark_of(&self.series.list()?, bound)?;
        if let Some((own, other)) = own.zip(self.latest.mark_of(&latest, bound)?) {
            return Ok(own != other);
        }
        // In doubt, a requested erasure takes more. A retention moves on, and gets to the end by itself.
        Ok(bound > latest.last()
            || (erasure.command.index <= run.last && !erasure.command.retention))
    }

    /// Returns whether a run has an erasure, and a later one of the same keys has taken its place among its `own`.
    fn has_repeated(
        &self,
        run: &Run,
        own: &Erasures,
        erasure: &Erasure,
    ) -> Result<bool, BackupError> {
        let command = erasure.command.index;
        if !own.iter().any(|later| later.range == erasure.range && later.command.index > command) {
            return Ok(false);
        }
        let part = run.parts.iter().find(|part| part.before < command && command <= part.last);
        let Some(part) = part else { return Ok(true) };
        let entry = self.series.fetch_part(&part.file)?.entry_of(command)?;
        Ok(entry.is_none_or(|entry| entry.batch().is_some_and(|batch| batch.has_erasure())))
    }

    /// Replays a run from its newest intact start. Without one, nothing is known.
    fn end_of(&mut self, run: &Run, pending: &Erasures, erased: Index) -> Result<End, BackupError> {
        // After an interrupted cleaning, an earlier file may still have the value of a placeholder.
        let is_gone = |value: &Value| value.erased().is_some_and(|by| by.index <= erased);
        let mut values = BTreeMap::new();
        let mut note = |key: &KeyPath, value: Option<&Value>| {
            match value.filter(|value| !is_gone(value) && pending.of_key(key).is_some()) {
                Some(value) => values.insert(key.clone(), hash_of(value)),
                None => values.remove(key),
            };
        };
        for start in run.starts().rev() {
            let state = state_at(self.series, run, start, |item| {
                if let CheckpointItem::File { key, value, .. } = item {
                    note(key, Some(value));
                }
            });
            let Some(mut state) = if_intact(state)? else { continue };
            for entry in Parts::after_start(self.series, run, start).entries() {
                self.pace.pause()?;
                let commits = state.replay_entry(&*entry?)?.map_err(EraseError::Replay)?;
                for change in commits.iter().flat_map(Commit::client_changes) {
                    note(&change.event().key, change.event().change.value());
                }
            }
            return Ok(End { erasures: state.state().tree().erasures(), values });
        }
        Ok(End::default())
    }
}

/// Returns an erasure that a run lacks, as if it followed the `last` command of that run.
fn after_end(erasure: &Erasure, last: Index, covers_all: bool) -> Erasure {
    let mut moved = erasure.clone();
    if covers_all {
        moved.upto = EraseBound { index: last, event: EventNumber(u64::MAX) };
    }
    moved.command.index = erasure.command.index.max(last.next());
    moved
}

pub(super) fn hash_of(value: &Value) -> u128 {
    xxh3_128(value.as_bytes())
}
