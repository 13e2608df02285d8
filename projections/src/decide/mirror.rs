//! Decisions of a mirror: which steps follow its history, and which other commands it refuses.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{
    Command, GapCause, KeyPath, KeyRange, LogTime, MirrorSource, MirrorStep, MirroredChange,
    RestoreChange, Revision, Subject,
};

use crate::keys::staged::{Parts, Staged};
use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::mirror::{Gap, GapBound, Mirror, Verified};
use crate::model::position::Position;
use crate::model::refusal::Refusal;
use crate::model::revisions::KeyRevisions;
use crate::model::system_keys::is_reserved;

/// The last revision and version that a source may have: those of etcd are signed.
const MAX_NUMBER: u64 = 1 << 62;

/// Beyond so many gaps, two become one. It is part of the log format.
const MAX_GAPS: usize = 1000;

/// What a step does, in this order.
#[derive(Debug, Default)]
pub(crate) struct MirrorPlan<'c> {
    /// The revision of all its events, if that is another one.
    pub(crate) revision: Option<Revision>,
    changes: &'c [MirroredChange],
    staged: Parts,
    /// The changes of keys of the system.
    pub(crate) notes: Vec<(KeyPath, TreeChange)>,
}

/// A change of a [`MirrorPlan`]: a put, or else the deletion of the key.
pub(crate) type PlannedChange<'p> = (&'p KeyPath, Option<&'p MirroredChange>);

impl MirrorPlan<'_> {
    /// Returns the changes of clients' keys, with the staged deletions in their places.
    pub(crate) fn changes(&self) -> impl Iterator<Item = PlannedChange<'_>> {
        let mut staged = self.staged.changes().map(RestoreChange::key);
        let (mut changes, mut left) = (self.changes.iter(), 0);
        std::iter::from_fn(move || {
            while left == 0 {
                match changes.next()? {
                    put @ MirroredChange::Put { key, .. } => return Some((key, Some(put))),
                    MirroredChange::Delete(key) => return Some((key, None)),
                    MirroredChange::Staged(count) => left = *count,
                }
            }
            left -= 1;
            Some((staged.next()?, None))
        })
    }

    /// Returns whether its changes name as many deletions as are staged.
    fn uses_all_staged(&self) -> bool {
        let count =
            |it: &MirroredChange| if let MirroredChange::Staged(count) = it { *count } else { 0 };
        self.changes.iter().map(count).fold(0, usize::saturating_add)
            == self.staged.changes().count()
    }

    /// Returns whether it uses what is staged.
    pub(crate) fn is_staged(&self) -> bool {
        self.staged.changes().next().is_some()
    }
}

impl KeyTree {
    /// Returns whether the cluster has never had keys of clients, and so can become a mirror.
    pub fn is_unused(&self) -> bool {
        self.revision() == Revision::FIRST
            && self.count(&KeyRange::all()) == 0
            && self.leases().is_empty()
    }

    /// Refuses a command that changes keys or leases, if only the source of a mirror may.
    ///
    /// # Errors
    ///
    /// With the URLs of that source.
    pub fn permit_on_mirror(&self, command: &Command) -> Result<(), Arc<str>> {
        let mirror = self.mirror().filter(|_| is_for_source(command));
        mirror.map_or(Ok(()), |mirror| Err(Arc::clone(&mirror.source.urls)))
    }
}

fn is_for_source(command: &Command) -> bool {
    match (command.inner(), command.class().subject) {
        (Command::Stage(stage), _) => stage.scope() != Mirror::key(),
        // A quota would refuse what the source has accepted.
        (Command::Quota { .. }, _) => true,
        (Command::Mirror(_), _) => false,
        (_, subject) => subject != Subject::System,
    }
}

/// Decides what the next command does, which is a step at this logged time.
pub(crate) fn decide_mirror<'c>(
    (tree, staged): (&KeyTree, &Staged),
    step: &'c MirrorStep,
    time: LogTime,
) -> Result<MirrorPlan<'c>, Refusal> {
    let note = |name: &str, text: String| vec![tree.overwriting(Mirror::key().child(name), text)];
    let mirror = || tree.mirror().filter(|it| it.diverged.is_none()).ok_or(Refusal::NothingToDo);
    let mut plan = MirrorPlan { changes: step.changes(), ..MirrorPlan::default() };
    match step {
        MirrorStep::Source(source) => {
            plan.notes = note("source", Mirror::source_text(&next_source(tree, source)?));
        }
        MirrorStep::Revision { revision, staged: last, .. } => {
            require(mirror()?.is_complete() && *revision == tree.revision().next())?;
            let parts = last.map(|last| staged.ending_with(&Mirror::key(), last)).transpose()?;
            (plan.revision, plan.staged) = (Some(*revision), parts.unwrap_or_default());
            check_versions(tree, *revision, &plan)?;
        }
        MirrorStep::OpenGap { id, cause, after, since } => {
            require(*after == tree.revision())?;
            let start = GapBound { position: tree.position, revision: *after };
            let gap = Gap { id: *id, cause: *cause, since: *since, start, end: None };
            plan.notes = open_gap(tree, mirror()?, gap, time)?;
        }
        MirrorStep::Listed { gap, revision, .. } => {
            let gap = gap_with(mirror()?, *gap).filter(|gap| gap.cause != GapCause::Late);
            require(gap.is_some_and(|gap| *revision > gap.start.revision))?;
            plan.revision = Some(listed_at(tree, *revision)?);
            check_listed(&plan)?;
            // Deletions may be done already. The gap still gets an event, since only that changes the revision.
            let is_done =
                |(key, put): PlannedChange<'_>| put.is_none() && tree.value(key).is_none();
            if plan.changes().all(is_done) {
                plan.notes.extend(gap.map(|gap| recording(tree, gap)));
            }
        }
        MirrorStep::CloseGap { id, revision } => {
            let gap = gap_with(mirror()?, *id).ok_or(Refusal::NothingToDo)?;
            let is_listed = gap.cause != GapCause::Late;
            plan.revision = is_listed.then(|| listed_at(tree, *revision)).transpose()?;
            let revision = plan.revision.unwrap_or(tree.revision());
            let end = GapBound { position: tree.position.after_command(time, true), revision };
            plan.notes = vec![ending(tree, gap, end)];
        }
        MirrorStep::Current(at) => {
            plan.notes = note("current", mirror()?.current_at.max(time.min(*at)).to_string());
        }
        MirrorStep::Lifetimes(lifetimes) => {
            let (leases, once) =
                (tree.leases(), lifetimes.iter().copied().collect::<BTreeMap<_, _>>());
            let assumed = once.into_iter().filter(|(id, _)| leases.is_assumed(*id));
            plan.notes = assumed.map(|(id, ttl)| leases.mirrored(id, Some(ttl))).collect();
            require(!plan.notes.is_empty())?;
        }
        MirrorStep::Verified { revision, keys } => {
            mirror()?;
            let verified = Verified { revision: *revision, keys: *keys, time };
            plan.notes = note("verified", verified.to_string());
        }
        MirrorStep::Diverged(evidence) => {
            plan.notes = note("diverged", evidence.to_string());
            // A listing that has changed nothing yet leaves the keys complete.
            let is_untouched = |it: &&Gap| {
                it.lacks_changes()
                    && it.cause != GapCause::First
                    && it.start.revision == tree.revision()
            };
            let listing = mirror()?.open_gap().filter(is_untouched);
            plan.notes
                .extend(listing.map(|it| recording(tree, Gap { cause: GapCause::Late, ..*it })));
        }
    }
    require(plan.uses_all_staged()).map(|()| plan)
}

fn require(holds: bool) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(Refusal::NothingToDo) }
}

/// Returns the source after an update. The cluster stays the same, and so does a protection.
fn next_source(tree: &KeyTree, source: &MirrorSource) -> Result<MirrorSource, Refusal> {
    let Some(Mirror { source: before, .. }) = tree.mirror() else {
        return require(tree.is_unused()).map(|()| source.clone());
    };
    require(before.cluster.zip(source.cluster).is_none_or(|(one, other)| one == other))?;
    Ok(MirrorSource {
        urls: Arc::clone(&source.urls),
        cluster: before.cluster.or(source.cluster),
        is_protected: before.is_protected || source.is_protected,
    })
}

/// Returns the open gap, if it has this id.
fn gap_with(mirror: &Mirror, id: u64) -> Option<Gap> {
    mirror.open_gap().copied().filter(|gap| gap.id == id)
}

fn listed_at(tree: &KeyTree, revision: Revision) -> Result<Revision, Refusal> {
    require((tree.revision().0..=MAX_NUMBER).contains(&revision.0)).map(|()| revision)
}

fn recording(tree: &KeyTree, gap: Gap) -> (KeyPath, TreeChange) {
    tree.overwriting(gap.key(), gap.to_string())
}

/// Returns the change that ends a gap. One in which no change has arrived late goes: nothing is unknown in it.
fn ending(tree: &KeyTree, gap: Gap, end: GapBound) -> (KeyPath, TreeChange) {
    let is_empty = gap.cause == GapCause::Late && end.revision == gap.start.revision;
    let deletion = tree.deleting(gap.key()).filter(|_| is_empty);
    deletion.unwrap_or_else(|| recording(tree, Gap { end: Some(end), ..gap }))
}

/// Returns the changes that begin a gap, or let an open listing continue under its id.
fn open_gap(
    tree: &KeyTree,
    mirror: &Mirror,
    gap: Gap,
    time: LogTime,
) -> Result<Vec<(KeyPath, TreeChange)>, Refusal> {
    let mut notes = Vec::new();
    match mirror.open_gap().copied() {
        Some(_) if gap.cause == GapCause::Late => return Err(Refusal::NothingToDo),
        Some(late) if late.cause == GapCause::Late => {
            let end = GapBound { position: Position { time, ..tree.position }, ..gap.start };
            notes.push(ending(tree, late, end));
        }
        Some(listing) => return Ok(vec![recording(tree, Gap { id: gap.id, ..listing })]),
        None => {}
    }
    notes.push(recording(tree, gap));
    if mirror.gaps.len() >= MAX_GAPS
        && let Some((older, old)) = closest(&mirror.gaps)
    {
        // More is refused than before, and nothing less.
        let cause = if older.cause == GapCause::Late { old.cause } else { older.cause };
        notes.push(recording(tree, Gap { cause, end: old.end, ..older }));
        notes.extend(tree.deleting(old.key()));
    }
    Ok(notes)
}

/// Returns the two closed gaps whose union hides least: late ones before all others, as they hide only times.
fn closest(gaps: &[Gap]) -> Option<(Gap, Gap)> {
    let with_loss = gaps.iter().zip(&gaps[1..]).filter_map(|(older, old)| {
        let (from, to) = (older.end?.revision, old.start.revision);
        let loss = match (older.cause == GapCause::Late, old.cause == GapCause::Late, old.end?) {
            (true, true, _) => (false, to.0 - from.0),
            (true, false, _) => (true, to.0 - older.start.revision.0),
            (false, true, end) => (true, end.revision.0 - from.0),
            (false, false, _) => (true, to.0 - from.0),
        };
        Some((loss, (*older, *old)))
    });
    with_loss.min_by_key(|(loss, _)| *loss).map(|(_, pair)| pair)
}

/// Returns the revisions that a put gives its key.
pub(crate) fn revisions_of(change: &MirroredChange) -> Option<KeyRevisions> {
    let &MirroredChange::Put { created, modified, version, .. } = change else { return None };
    Some(KeyRevisions { created, modified, version })
}

/// Refuses a revision unless each change continues the versions of its key. Otherwise it is of another history.
fn check_versions(
    tree: &KeyTree,
    revision: Revision,
    plan: &MirrorPlan<'_>,
) -> Result<(), Refusal> {
    let mut changed = BTreeMap::new();
    for (key, put) in plan.changes() {
        if is_reserved(key) {
            return Err(Refusal::Reserved(key.clone()));
        }
        let after = put.and_then(revisions_of);
        let earlier = changed.insert(key.as_bytes(), after);
        let before = earlier.unwrap_or_else(|| tree.key_ref(key).map(|found| found.revisions));
        let next = before.map_or(KeyRevisions::created_at(revision), |it| it.set_at(revision));
        if after.map_or(before.is_none(), |after| after != next) {
            return Err(Refusal::OtherHistory(key.clone()));
        }
    }
    require(!changed.is_empty())
}

/// Refuses listed changes that are impossible.
fn check_listed(plan: &MirrorPlan<'_>) -> Result<(), Refusal> {
    for (key, put) in plan.changes() {
        if is_reserved(key) {
            return Err(Refusal::Reserved(key.clone()));
        }
        let is_possible = |KeyRevisions { created, modified, version }| {
            created <= modified
                && Some(modified) <= plan.revision
                && (1..=MAX_NUMBER).contains(&version)
        };
        if !put.and_then(revisions_of).is_none_or(is_possible) {
            return Err(Refusal::OtherHistory(key.clone()));
        }
    }
    Ok(())
}
