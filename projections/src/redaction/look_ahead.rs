//! Replays without erased values. An erasure hides its values at once, but the files keep them until a pass has cleaned them.
//!
//! ```text
//! start ── survey ──▶ newest erasure      a replay of its own finds which values go, and what their comparisons gave
//! start ── redacted batches ──▶ …         what the reader gets: the same as from cleaned files
//! ```
//!
//! A fault before that erasure must not keep a reader from the history before it. The survey ends there, and so does
//! the replay. Of the values at that point, only those stay that the end of the log still has.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{Batch, Index, IndexedBatch, KeyPath, KeyRange};

use super::{Redaction, Survey, covering, fingerprint};
use crate::model::erasure::Erasures;
use crate::model::position::Position;
use crate::replay::ReplayError;
use crate::state::State;
use crate::state::snapshot::RestoreError;

/// What a replay needs to hide the values that later erasures cover. `E` is the error of its source.
#[derive(Debug)]
pub struct LookAhead<E> {
    redaction: Redaction,
    /// The position at which the survey has failed, and why.
    fault: Option<(Position, E)>,
}

impl<E: From<ReplayError>> LookAhead<E> {
    /// Removes from a state what the `erasures` after it cover, by a survey of the `batches` that follow it. `last_state` is
    /// called only after a fault in these.
    ///
    /// # Errors
    ///
    /// If the state contradicts itself.
    pub fn begin(
        state: &mut State,
        erasures: Erasures,
        batches: impl Iterator<Item = Result<IndexedBatch, E>>,
        last_state: impl FnOnce() -> Option<State>,
    ) -> Result<Self, RestoreError> {
        let mut redaction = Redaction::new(erasures, Index(0));
        let Surveyed { survey, first_covered, fault } = survey(&redaction, state.clone(), batches);
        if let Some((reached, _)) = &fault {
            let last_state = last_state();
            redaction.replaced =
                replaced_after(&redaction.erasures, state, &survey, reached.index, last_state);
        }
        redaction.enter(survey);

        if state.position() == Position::default() {
            // The digests before the first covered command tell nothing of it, so they are still checked.
            redaction.floor = first_covered.unwrap_or(redaction.erasures.last());
        } else {
            *state = redaction.state(state)?;
        }
        Ok(Self { redaction, fault })
    }

    /// Returns what replaces the batch after a position; `None` if it stays.
    ///
    /// # Errors
    ///
    /// If the survey has failed at this batch.
    pub fn batch(&mut self, batch: &Batch, before: Position) -> Result<Option<Batch>, E> {
        match self.fault.take_if(|(reached, _)| before >= *reached) {
            Some((_, error)) => Err(error),
            None => Ok(self.redaction.batch(batch, before.index)),
        }
    }
}

/// The result of a survey.
struct Surveyed<E> {
    survey: Survey,
    /// The first command of the first batch that has a covered value.
    first_covered: Option<Index>,
    fault: Option<(Position, E)>,
}

/// Replays the batches after a state, up to the newest erasure.
fn survey<E: From<ReplayError>>(
    redaction: &Redaction,
    mut state: State,
    mut batches: impl Iterator<Item = Result<IndexedBatch, E>>,
) -> Surveyed<E> {
    let mut found = Surveyed { survey: Survey::default(), first_covered: None, fault: None };
    while state.position().index < redaction.erasures.last()
        && let Some(next) = batches.next()
    {
        let before = state.position();
        let applied = next.and_then(|next| Ok((state.commit_next(&next)?, next.batch)));
        let (commits, batch) = match applied {
            Ok(applied) => applied,
            Err(error) => return Surveyed { fault: Some((before, error)), ..found },
        };

        redaction.survey(&mut found.survey, &batch, &commits);
        if found.first_covered.is_none()
            && Redaction::concerns(&redaction.erasures, &batch, before.index)
        {
            found.first_covered = Some(before.index.next());
        }
    }
    found
}

/// Returns the keys whose values a covered change may have replaced after a survey, which has `reached` only a command.
fn replaced_after(
    erasures: &Erasures,
    start: &State,
    survey: &Survey,
    reached: Index,
    last_state: Option<State>,
) -> BTreeSet<KeyPath> {
    let is_covered = |key: &KeyPath| covering(erasures, key, reached).is_some();
    let mut values = BTreeMap::new();
    for found in start.tree().keys_in(&KeyRange::all()).filter(|found| is_covered(found.key)) {
        values.insert(found.key, fingerprint(found.key, found.value));
    }
    for (key, written) in survey.written.iter().filter(|(key, _)| is_covered(key)) {
        values.insert(key, written.fingerprint);
    }

    if let Some(last_state) = last_state {
        let current = |key| Some(fingerprint(key, last_state.tree().value(key)?));
        values.retain(|key, value| current(key) != Some(*value));
    }
    values.into_keys().cloned().collect()
}
