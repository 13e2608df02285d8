//! The writes that the source of a mirror has lost in a restore.
//!
//! ```text
//!            snapshot          lost writes         the last state before the restore
//! history ──────┬─────────────────────────────────────┤
//!               └─ restore ── later writes ──┤ now
//! ```
//!
//! A key that is now as it once was in the history comes from the snapshot, and gets its last state. Any other key
//! was written after the restore. An absent key was lost if it is newer than the snapshot. The revision of that is
//! not recorded, but it is at least that of each key that comes from it.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_log::{GapCause, KeyPath, KeyRange, Revision, Value};
use etcd_projections::{
    Gap, GapBound, KeyRef, KeyRevisions, KeyState, KeyTree, Position, is_reserved,
};
use etcd_storage::events::{Effect, EventSpan, Subject};

use super::model::inputs::PlanInputs;
use super::model::key::Earlier;
use super::model::query::Undone;
use super::plan::{Plan, Planner};
use super::selection::KEY_BYTES;
use crate::past::deadline::Deadline;
use crate::past::error::PastError;
use crate::past::handle::Past;
use crate::past::reader::Reader;

/// No etcd keeps making so many revisions a second, so a faster jump comes from `--bump-revision`.
const MAX_RATE: u64 = 100_000;

/// So does this jump, however long the gap is. It is half of the bump that etcd advises.
const MAX_JUMP: u64 = 500_000_000;

/// The recorded keys at any position.
#[derive(Clone, Copy)]
struct History<'a> {
    past: &'a Past,
    reader: &'a Reader,
    tree: &'a KeyTree,
    newest: Position,
}

/// A restore of the source.
#[derive(Clone, Copy)]
struct Restored {
    /// The last state before it.
    before: GapBound,
    /// The first recorded state after it; `None` if the mirror has not followed.
    after: Option<Position>,
    /// Whether the source is known to have used no revision again.
    is_bumped: bool,
}

/// A key that the restore may have changed.
struct Candidate {
    key: KeyPath,
    /// Its last state before the restore. The value is empty unless the key is selected, so a part takes less memory.
    last: Option<KeyState>,
    now: Now,
}

/// Where the present state of a key comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Now {
    Snapshot,
    LaterWrite,
    /// Its revision is older than the kept history, or within a gap.
    Unknown,
    Absent,
}

/// The first known state from a revision on.
enum Recorded {
    At(Position),
    OnlyLater(Position),
}

impl Past {
    /// Returns the newest gap after a revision that shows a restore of the source.
    pub(crate) async fn last_restore(
        &self,
        after: Revision,
        timeout: Duration,
    ) -> Result<Option<Gap>, PastError> {
        let gaps: Vec<_> = listings(self.published.now().state.tree()).copied().collect();
        for gap in gaps.into_iter().rev() {
            if gap.start.revision < after || !self.keeps(&gap) {
                break;
            }
            let examined = self.look(Deadline::after(timeout), move |past, reader, view| {
                History { past, reader: &reader, tree: &view.tree, newest: view.position }
                    .shows_restore(&gap)
            });
            if is_jump(&gap) || examined.await? {
                return Ok(Some(gap));
            }
        }
        Ok(None)
    }

    /// Returns whether the state before a gap is known.
    fn keeps(&self, gap: &Gap) -> bool {
        gap.cause != GapCause::First && gap.start.position.index.next() >= self.oldest()
    }
}

fn listings(tree: &KeyTree) -> impl Iterator<Item = &Gap> {
    tree.mirror().into_iter().flat_map(|mirror| &mirror.gaps).filter(|gap| gap.lacks_changes())
}

fn is_jump(gap: &Gap) -> bool {
    let Some(end) = gap.end else { return false };
    let time = Duration::from_nanos(end.position.time.0.saturating_sub(gap.since.0));
    let revisions = end.revision.0.saturating_sub(gap.start.revision.0);
    revisions >= MAX_JUMP || revisions / MAX_RATE > time.as_secs()
}

/// Returns whether no writes after the `last` revision can lead from one state of a key to the other.
fn has_gone_back(before: Option<KeyRevisions>, after: KeyRevisions, last: Revision) -> bool {
    match before.filter(|before| before.created == after.created) {
        Some(before) => {
            after != before && (after.modified <= last || after.version <= before.version)
        }
        None => after.created <= last,
    }
}

/// Plans the return of the writes that a restore has lost.
pub(super) fn plan_lost(past: &Past, inputs: PlanInputs<'_>) -> Result<Plan, PastError> {
    let PlanInputs { reader, present, base, query, .. } = inputs;
    let history = History { past, reader, tree: present.tree, newest: base };
    let restored = history.restore(&query.undone, present.source.is_none())?;

    let position = restored.before.position;
    let mut keys = history.changed_between(position, restored.after.unwrap_or(base))?;
    keys.extend(present.source.iter().flat_map(|source| source.differing.keys().cloned()));
    let mut candidates = Vec::new();
    for key in keys.into_iter().filter_map(|key| KeyPath::from_bytes(&key)) {
        let is_selected = query.keys.contains(&key);
        let mut last = history.state_at(&key, position, is_selected)?;
        if !is_selected && let Some(state) = &mut last {
            state.value = Value::from("");
        }
        reader.hold.add(KEY_BYTES + last.as_ref().map_or(0, |state| state.value.len()))?;
        let now = history.origin(&key, present.get(&key), restored)?;
        candidates.push(Candidate { key, last, now });
    }

    let snapshot = revision_of_snapshot(inputs, &candidates, restored.before.revision);
    let mut planner = Planner::new(inputs, 0);
    for Candidate { key, last, now } in candidates {
        let revisions = last.as_ref().map(|state| state.revisions);
        let is_lost = if matches!(now, Now::Snapshot | Now::Unknown) {
            true
        } else if let Some(last) = revisions {
            last.modified > snapshot
        } else {
            // Its deletion is lost, if the snapshot has it.
            let listed = history.state_at(&key, restored.after.unwrap_or(position), false)?;
            let returned =
                listed.map(|it| it.revisions).or(present.get(&key).map(|it| it.revisions));
            let newest = if restored.is_bumped { restored.before.revision } else { snapshot };
            returned.is_some_and(|it| it.created <= newest)
        };
        let is_rewritten = match now {
            Now::Snapshot => false,
            Now::LaterWrite | Now::Unknown => true,
            Now::Absent => revisions.is_some_and(|it| it.created <= snapshot),
        };
        if is_lost && query.keys.contains(&key) {
            planner.add(&key, Earlier { is_rewritten, ..Earlier::new(last, position) })?;
        }
    }
    let mut plan = planner.finish(position, Vec::new())?;
    plan.preview.lost_after = Some(restored.before.revision);
    Ok(plan)
}

/// Returns the newest revision that the snapshot is known to have. A later write may have used a revision again,
/// and those after it prove nothing.
fn revision_of_snapshot(
    inputs: PlanInputs<'_>,
    candidates: &[Candidate],
    last: Revision,
) -> Revision {
    let revisions_of = |origin: Now| {
        let keys = candidates.iter().filter(move |candidate| candidate.now == origin);
        keys.filter_map(|candidate| Some(inputs.present.get(&candidate.key)?.revisions.modified))
    };
    let end = revisions_of(Now::LaterWrite).fold(last.next(), Revision::min);
    let unknown: BTreeSet<_> = revisions_of(Now::Unknown).collect();
    let all = inputs.present.keys_in(&KeyRange::all()).map(|found| found.revisions.modified);
    all.filter(|revision| *revision < end && !unknown.contains(revision)).max().unwrap_or_default()
}

impl History<'_> {
    /// Finds the restore in the gap that is named, or else that which has ended the recording.
    fn restore(self, undone: &Undone, follows: bool) -> Result<Restored, PastError> {
        let mut gaps = listings(self.tree);
        let gap = if let Undone::Lost(Some(after)) = undone {
            Some(
                gaps.find(|gap| gap.start.revision == *after && gap.cause != GapCause::First)
                    .ok_or(PastError::NoRestore)?,
            )
        } else {
            gaps.find(|gap| gap.end.is_none())
        };
        match gap {
            Some(gap) if self.past.keeps(gap) => Ok(Restored {
                before: gap.start,
                after: gap.end.map(|end| end.position),
                is_bumped: follows && is_jump(gap),
            }),
            Some(_) => Err(PastError::NoRestore),
            None => {
                let before = GapBound { position: self.newest, revision: self.tree.revision() };
                Ok(Restored { before, after: None, is_bumped: false })
            }
        }
    }

    /// Returns whether a key has gone back in a gap.
    fn shows_restore(self, Gap { start, end, .. }: &Gap) -> Result<bool, PastError> {
        let Some(end) = end else { return Ok(false) };
        let changed = self.changed_between(start.position, end.position)?;
        for key in changed.iter().filter_map(|key| KeyPath::from_bytes(key)) {
            let Some(after) = self.state_at(&key, end.position, false)? else { continue };
            let before = self.state_at(&key, start.position, false)?.map(|state| state.revisions);
            if has_gone_back(before, after.revisions, start.revision) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn origin(
        self,
        key: &KeyPath,
        now: Option<KeyRef<'_>>,
        restored: Restored,
    ) -> Result<Now, PastError> {
        let Some(now) = now else {
            let since = self.since(restored.after.unwrap_or(self.newest));
            let is_deleted = self.reader.first_change(&KeyRange::of(key), since)?.is_some();
            return Ok(if is_deleted { Now::LaterWrite } else { Now::Absent });
        };
        if now.revisions.modified > restored.before.revision {
            return Ok(Now::LaterWrite);
        }
        if restored.is_bumped {
            return Ok(Now::Snapshot);
        }

        let (position, otherwise) = match self.position_of(now.revisions.modified)? {
            Recorded::At(position) => (position, Now::LaterWrite),
            Recorded::OnlyLater(position) => (position, Now::Unknown),
        };
        let has_had = self.state_at(key, position, true)?.is_some_and(|then| {
            then.revisions == now.revisions && (then.value == *now.value || then.value.is_erased())
        });
        Ok(if has_had { Now::Snapshot } else { otherwise })
    }

    fn position_of(self, revision: Revision) -> Result<Recorded, PastError> {
        let events = &self.reader.events;
        let oldest = self.past.position_before_present(events)?;
        if let Some(gap) = listings(self.tree).find(|gap| gap.hides_revision(revision)) {
            return Ok(Recorded::OnlyLater(gap.end.unwrap_or(gap.start).position.max(oldest)));
        }
        match self.past.end_of_revision(events, revision) {
            Ok(position) if position >= oldest => Ok(Recorded::At(position)),
            Ok(_) | Err(PastError::Gone { .. }) => Ok(Recorded::OnlyLater(oldest)),
            Err(error) => Err(error),
        }
    }

    fn changed_between(self, from: Position, to: Position) -> Result<BTreeSet<Vec<u8>>, PastError> {
        let top = KeyPath::top();
        let span = EventSpan { after: from.event, upto: to.event };
        let changed = self.reader.changed(Subject::Subtree(&top), span)?;
        let mut keys = BTreeSet::new();
        for found in self.reader.subtree(&changed, &top) {
            let (path, change) = found?;
            if !is_reserved(&path) {
                self.reader.hold.add(size_of_val(&change) + change.key.len())?;
                keys.insert(change.key);
            }
        }
        Ok(keys)
    }

    /// Returns a key as it was. Unless `needs_value`, its value may be left empty.
    fn state_at(
        self,
        key: &KeyPath,
        position: Position,
        needs_value: bool,
    ) -> Result<Option<KeyState>, PastError> {
        match self.reader.first_change(&KeyRange::of(key), self.since(position))? {
            Some((_, Effect::Created)) => Ok(None),
            Some((event, _)) => self.reader.replaced_by(event, needs_value).map(Some),
            None => Ok(self.tree.key_ref(key).as_ref().map(KeyState::from)),
        }
    }

    fn since(self, position: Position) -> EventSpan {
        EventSpan { after: position.event.min(self.newest.event), upto: self.newest.event }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restore_lowers_a_version_or_returns_a_deleted_key() {
        let before = Some((5, 9, 3).into());
        let is_back =
            |before, after: (u64, u64, u64)| has_gone_back(before, after.into(), Revision(10));
        assert!(
            !is_back(before, (5, 11, 4))
                && !is_back(before, (12, 12, 1))
                && !is_back(None, (11, 12, 2))
        );
        assert!(is_back(before, (5, 7, 2)), "an earlier value");
        assert!(is_back(before, (5, 20, 3)), "a write on top of one");
        assert!(is_back(before, (2, 20, 9)) && is_back(None, (5, 20, 4)), "a key that was deleted");
    }
}
