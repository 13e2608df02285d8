//! Undo: brings keys back to a past state, with one command.
//!
//! ```text
//! request ─▶ changes since then ─▶ review ─▶ command with a guard ─▶ log
//!               ▲                                                     │ refused: one of its keys has changed
//!               └─────────────────────────────────────────────────────┘
//! ```
//!
//! The log refuses the command only if one of the keys that it changes has changed meanwhile, so writes to other keys
//! do not disturb it. Keys without events since the point in time are not read.
//!
//! The changes of a large undo are written first, in several commands (`stages`). The last
//! command then takes the place of the single one.
//!
//! An undo leaves alone the keys in which the `review` finds a `hazard`. If it names a plan, it fails unless it has
//! the changes that the user has seen (`plan_id`).
//!
//! With a request id, an undo is idempotent. An earlier result is looked up before the
//! computation, and again if that fails: the current state says nothing about the earlier result.
//!
//! Values, deadlines and the absence of directories come back. *Limit*: an empty directory does
//! not come back.
//!
//! *Time to live*: By default a key gets the time that it had left at that point in time. This is
//! the safest choice: a temporary key does not become permanent, like a lock without expiry, and no
//! key comes back only to expire at once, because its deadline has passed.

mod kubernetes;
mod lost;
pub(super) mod model;
pub(super) mod plan;
mod review;
mod room;
pub(super) mod selection;
mod source;
mod stages;

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_cluster::reads_and_writes::data_limit::DataLimits;
use etcd_cluster::reads_and_writes::{ReadPermit, Unavailable, WriteError, authored};
use etcd_log::{
    Command, IdempotentCommand, Index, LogTime, RequestHash, RequestId, Revert, Revision, UserName,
    Value,
};
use etcd_projections::{KeyTree, Position, Refusal, RequestRecord};
use etcd_storage::events::EventStore;

use crate::past::deadline::Deadline;
use crate::past::error::PastError;
use crate::past::handle::Past;
use crate::past::mirror_gaps::{KnownGaps, check_complete};
use crate::past::moment::{PointInTime, Reached, check_not_skipped};

use lost::plan_lost;
pub use model::hazard::{Hazard, HazardCounts};
use model::inputs::PlanInputs;
pub use model::key::{Conflict, ConflictReason};
pub use model::plan_id::PlanId;
pub(crate) use model::present::FoundSource;
use model::present::Present;
pub(crate) use model::present::SourceKeys;
pub use model::query::{Basis, KeySelection, TtlPolicy, Undo, UndoQuery, Undone};
use plan::Plan;
pub use plan::Preview;
pub use review::Review;
use room::check_room;
pub use source::{SourceState, SourceWrite};
use stages::stage;

/// How many times an undo is computed again because of conflicting commands.
const TRIES: usize = 20;

/// The result of an undo.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UndoOutcome {
    /// The last command before the point in time that it returns to.
    pub at: Index,
    /// The number of changed keys.
    pub changed: usize,
    /// The index of the command; `None` if nothing had to change, and there was no request id.
    pub index: Option<Index>,
    /// The position after the command, or else of the state in which nothing had to change; `None` in a repeated result.
    pub position: Option<Position>,
    /// Whether this is the result of an earlier request with the same id.
    pub is_repeated: bool,
    /// The keys that were left alone; none in a repeated result.
    pub conflicts: Vec<Conflict>,
    /// The hazards of the changes; empty in a repeated result.
    pub review: Review,
}

impl UndoOutcome {
    fn again(first: &RequestRecord) -> Self {
        let (at, index) = (first.request.at.unwrap_or_default(), Some(first.index));
        let changed = usize::try_from(first.changed).unwrap_or(usize::MAX);
        Self { at, changed, index, is_repeated: true, ..Self::default() }
    }
}

/// The request id of an undo, and what belongs to it.
struct Once {
    id: RequestId,
    hash: RequestHash,
    since: Index,
    /// The user of the request.
    by: Option<UserName>,
}

/// Adds the request id to an undo, if it has one.
fn command_of(revert: Command, once: Option<&Once>) -> Command {
    let Some(Once { id, hash, since, .. }) = once else { return revert };
    let (id, hash, since) = (id.clone(), *hash, *since);
    Command::As(IdempotentCommand { id, hash, since, command: Box::new(revert) })
}

/// The computed changes of an undo.
struct ComputedUndo {
    command: Command,
    /// The result if the command succeeds, without its index.
    result: UndoOutcome,
    /// Whether it has no changes.
    is_empty: bool,
}

/// What an undo needs of the machine.
pub trait UndoTarget {
    /// Waits until this machine has applied every write that was answered.
    fn catch_up(&self, timeout: Duration) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Proposes a command, and waits for its result.
    fn propose(
        &self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Receipt, WriteError>> + Send;
}

impl Past {
    /// Returns what an undo would change, without changing anything. A relative point in time
    /// refers to `now`. The caller checks its [`Basis`]. With `limits`, the preview also says whether
    /// there is room for its changes.
    ///
    /// # Errors
    ///
    /// As [`Self::undo`].
    pub async fn preview_undo(
        &self,
        mut query: UndoQuery,
        source: Option<Arc<SourceKeys>>,
        limits: Option<&DataLimits>,
        now: LogTime,
        timeout: Duration,
    ) -> Result<Preview, PastError> {
        if query.undone == Undone::Lost(None) && source.is_none() {
            let gap = self.last_restore(Revision(0), timeout).await?.ok_or(PastError::NoRestore)?;
            query.undone = Undone::Lost(Some(gap.start.revision));
        }
        let scope = query.keys.scope();
        let Plan { command, fits, mut preview, .. } =
            self.plan(query, source, now, Deadline::after(timeout)).await?;
        if let Some(limits) = limits {
            let state = self.published.now().state.clone();
            let checked = busy(true, move || check_room(&state, limits, &scope, command, !fits));
            preview.refusal = checked.err();
        }
        Ok(preview)
    }

    /// Undoes changes of keys; with a request id, only once. A relative point in
    /// time refers to `now`, however many attempts it takes.
    ///
    /// # Errors
    ///
    /// If the point in time is in the future, or no longer kept; if it is a time before the first
    /// command; if a key was changed after `if_index`; if the undo is too large; or if it cannot
    /// be written within `timeout`.
    pub async fn undo(
        &self,
        target: &impl UndoTarget,
        (query, now): (UndoQuery, LogTime),
        id: Option<RequestId>,
        by: Option<UserName>,
        timeout: Duration,
    ) -> Result<UndoOutcome, PastError> {
        let (deadline, mut tried) = (Deadline::after(timeout), 0);
        let since = self.published.index();
        let once = id.map(|id| Once { id, hash: query.hash(), since, by: by.clone() });
        loop {
            tried += 1;
            if let Some(once) = &once {
                target.catch_up(deadline.left()).await?;
                if let Some(before) = self.done_before(once)? {
                    return Ok(before);
                }
            }
            let ComputedUndo { command, result, is_empty } =
                match self.compute_undo(target, (&query, now), by.as_ref(), deadline).await {
                    Ok(computed) => computed,
                    // The undo may have succeeded meanwhile, which may have caused the error.
                    Err(error) => {
                        let Some(once) = &once else { return Err(error) };
                        if target.catch_up(deadline.left()).await.is_err() {
                            return Err(error);
                        }
                        return self.done_before(once)?.ok_or(error);
                    }
                };
            if is_empty && once.is_none() {
                return Ok(result);
            }
            let command = authored(by.clone(), command_of(command, once.as_ref()));
            let commit = target.propose(command, deadline.left()).await?.commit;
            let result = UndoOutcome {
                index: Some(commit.position.index),
                position: Some(commit.position),
                ..result
            };
            match &commit.result {
                Ok(_) => {
                    // As for a repeated request: some keys may have expired before the undo.
                    let first = once.and_then(|once| self.done_before(&once).ok()?);
                    let changed = first.map_or(result.changed, |first| first.changed);
                    return Ok(UndoOutcome { changed, ..result });
                }
                Err(Refusal::Repeated(first)) => return Ok(UndoOutcome::again(first)),
                Err(Refusal::Overtaken { .. } | Refusal::NotStaged(_)) if tried < TRIES => {}
                Err(Refusal::NothingToDo) => return Ok(UndoOutcome { changed: 0, ..result }),
                Err(refusal) => return Err(PastError::Refused(refusal.clone())),
            }
        }
    }

    /// Returns the result of an earlier undo with the same request id.
    fn done_before(&self, once: &Once) -> Result<Option<UndoOutcome>, PastError> {
        let Once { id, hash, by, .. } = once;
        let now = self.published.now();
        match now.state.requests().get(by.as_ref(), id, now.state.position().time) {
            None => Ok(None),
            Some(first) if first.request.hash.agrees_with(*hash) => {
                Ok(Some(UndoOutcome::again(first)))
            }
            Some(_) => Err(PastError::Refused(Refusal::RequestIdUsed)),
        }
    }

    /// Computes the command of an undo for the current state, and stages its changes if they are many.
    async fn compute_undo(
        &self,
        target: &impl UndoTarget,
        (query, now): (&UndoQuery, LogTime),
        by: Option<&UserName>,
        deadline: Deadline,
    ) -> Result<ComputedUndo, PastError> {
        let Plan { command, guard, fits, preview, .. } =
            self.plan(query.clone(), None, now, deadline).await?;
        query.undo.basis.check(preview.id)?;
        let Preview { changes, position: base, permit, conflicts, review, .. } = preview;
        let hold = permit.map_or_default(ReadPermit::into_hold);
        let (at, changed, key) = (command.at, changes.len(), query.keys.scope());
        let result = UndoOutcome {
            at,
            changed,
            index: None,
            position: Some(base),
            is_repeated: false,
            conflicts,
            review,
        };
        busy(!fits, || drop(changes));
        hold.keep_only(0);
        let is_empty = command.changes.is_empty();
        let command = if fits {
            Command::Revert(Revert { at, base: base.index, guard, changes: command.changes })
        } else {
            let staged = stage(target, (&key, command), guard, by, (deadline, &hold)).await?;
            Command::RestoreStaged(staged)
        };
        Ok(ComputedUndo { command, result, is_empty })
    }

    /// Computes an undo for the current state, once the events since then are stored.
    async fn plan(
        &self,
        query: UndoQuery,
        source: Option<Arc<SourceKeys>>,
        now: LogTime,
        deadline: Deadline,
    ) -> Result<Plan, PastError> {
        self.look(deadline, move |past, reader, view| {
            let inputs = PlanInputs {
                reader: &reader,
                query: &query,
                present: Present { tree: &view.tree, source: source.as_deref() },
                base: view.position,
                now: now.max(view.position.time),
                oldest: past.oldest(),
            };
            let mut plan = match (past.plan_in(inputs, &Reached::of(&view, now)), &source) {
                // It must not wait for the memory that the keys of the source hold.
                (Err(PastError::Shortage(shortage)), Some(source)) => {
                    return Err(source.memory.beside(shortage).into());
                }
                (plan, _) => plan?,
            };
            let current = plan.preview.changes.iter().flat_map(|change| &change.from);
            plan.preview.applied = view.applied;
            plan.preview.permit = view.into_permit(current.map(Value::len).sum());
            Ok(plan)
        })
        .await
    }

    fn plan_in(&self, inputs: PlanInputs<'_>, reached: &Reached) -> Result<Plan, PastError> {
        let PlanInputs { reader, query, present, now, .. } = inputs;
        let span = self.undone_span(&reader.events, query, reached);
        if let Err(PastError::BeforeFirst { moment }) = span {
            // A mirror knows no empty state, and names its oldest one instead.
            KnownGaps::of(present.tree).check_outside(moment, now, Position::default())?;
        }
        let Some(span) = span? else { return plan_lost(self, inputs) };
        check_undone(present.tree, (&query.undone, now), span)?;
        selection::plan(inputs, span)
    }

    /// Returns the positions before the first change that may be undone, and after the last; `None` for lost writes.
    fn undone_span(
        &self,
        events: &EventStore,
        query: &UndoQuery,
        reached: &Reached,
    ) -> Result<Option<(Position, Position)>, PastError> {
        let (from, to, by, begin) = match &query.undone {
            Undone::Lost(_) => return Ok(None),
            Undone::After(at) => {
                let begin = self.bound_at(events, *at, reached)?;
                check_not_skipped(*at, begin)?;
                (*at, None, &None, begin)
            }
            Undone::Commands { from, to, by } => {
                (*from, *to, by, self.position_before(events, *from, reached)?)
            }
        };
        // A time that is too early would delete everything. An index requests that explicitly.
        let is_explicit = matches!(from, PointInTime::Index(_) | PointInTime::Revision(_));
        let is_too_early = begin.index == Index(0) && !is_explicit;
        if is_too_early && by.is_none() && !query.only_deleted {
            return Err(PastError::BeforeFirst { moment: from });
        }
        let end = to.map_or(Ok(reached.newest), |to| self.position_after(events, to, reached))?;
        if let Some(to) = to.filter(|to| end < begin || from.is_number_after(*to)) {
            return Err(PastError::Backwards { from, to });
        }
        if is_too_early && by.is_none() && matches!(query.undone, Undone::Commands { .. }) {
            // All that was taken over from etcd has the time of the first command, however old it is.
            let first = self.bound_at(events, PointInTime::Index(Index(1)), reached)?;
            let taken_over = self.bound_at(events, PointInTime::Time(first.time), reached)?;
            return Ok(Some((taken_over, end.max(taken_over))));
        }
        Ok(Some((begin, end)))
    }
}

/// Refuses an undo that selects a user, or begins or ends in a gap. These are the positions before and after what
/// it undoes.
fn check_undone(
    tree: &KeyTree,
    (undone, now): (&Undone, LogTime),
    (begin, end): (Position, Position),
) -> Result<(), PastError> {
    if tree.mirror().is_some() && matches!(undone, Undone::Commands { by: Some(_), .. }) {
        return Err(PastError::NoUsers);
    }
    check_complete(tree)?;
    let (before, last) = match undone {
        Undone::Lost(_) => return Ok(()),
        Undone::After(at) => (*at, None),
        Undone::Commands { from: PointInTime::Revision(first), to, .. } => {
            (PointInTime::Revision(Revision(first.0.saturating_sub(1))), *to)
        }
        Undone::Commands { from, to, .. } => (*from, *to),
    };
    let gaps = KnownGaps::of(tree);
    gaps.check_outside(before, now, begin)?;
    last.map_or(Ok(()), |last| gaps.check_outside(last, now, end))
}
