//! Restores: bring keys back to a past state, with one command.
//!
//! ```text
//! request ─▶ changes since then ─▶ changes meanwhile? ─▶ restore, based on command N ─▶ log
//!               ▲                     │ at these keys     │ refused: another command after N
//!               └─────────────────────┴───────────────────┘
//! ```
//!
//! The command is only valid for the state from which it was computed, and is refused if another
//! command comes first. Under constant writes to other keys there is always another one. Therefore
//! the events that arrived during the computation are checked, which is fast however long it took,
//! and the leader updates the base of the command for those that follow (`proposer::rebase`). Only
//! if an event affects the restored keys is the restore computed again. Keys without events since
//! the point in time are not read. A refresh does not conflict with a restore: the key keeps the
//! deadline that was renewed meanwhile.
//!
//! That describes the restore of one whole subtree. A *selective* one (`restore_selection`) has a guard
//! instead: the log refuses it only if one of the keys that it changes has changed meanwhile.
//!
//! The changes of a large restore are written first, in several commands (`restore_stages`). The last
//! command then takes the place of the single one.
//!
//! With a request id, a restore is idempotent. An earlier result is looked up before the
//! computation, and again if that fails: the current state says nothing about the earlier result.
//!
//! Values, deadlines and the absence of directories are restored. *Limit*: an empty directory does
//! not come back.
//!
//! *Time to live*: By default a key gets the time that it had left at that point in time. This is
//! the safest choice: a temporary key does not become permanent, like a lock without expiry, and no
//! key comes back only to expire at once, because its deadline has passed.

use std::time::Duration;

use etcd_log::{
    Command, IdempotentCommand, Index, KeyPath, LogId, LogTime, RequestHash, RequestId, Restore,
    Revert, StagedRestore, UserName,
};
use etcd_projections::{Position, Refusal, RequestRecord, is_reserved};

use super::budget::Budget;
use super::deadline::Deadline;
use super::error::PastError;
use super::handle::{Past, Present};
use super::moment::{PointInTime, Reached};
use super::net::{Diff, touched};
use super::restore_key::Conflict;
use super::restore_plan::{Plan, examined, plan};
use super::restore_query::{RestoreQuery, Undone};
use super::restore_selection::plan_selected;
use super::restore_stages::stage;
use crate::replica::{Unavailable, View, WriteError, authored, concerns};
use crate::state::recent_commits::Receipt;
use crate::storage::events::{EventStore, Interest, Record};
use crate::util::blocking::busy;

/// The approximate size of the events to read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// How many times a restore is computed again because of conflicting commands.
const TRIES: usize = 20;

/// What a restore would do.
#[derive(Debug)]
pub struct Preview {
    /// The changes, from the current values to the restored ones.
    pub diff: Diff,
    /// The number of keys that had a lease, and would never expire.
    pub permanent: usize,
    /// The keys that it would leave alone.
    pub conflicts: Vec<Conflict>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The last command before the restored point in time.
    pub at: Index,
    /// The number of changed keys.
    pub changed: usize,
    /// The index of the command; `None` if nothing had to change, and there was no request id.
    pub index: Option<Index>,
    /// Whether this is the result of an earlier request with the same id.
    pub is_repeated: bool,
    /// The number of keys that had a lease, and now never expire; 0 in a repeated result.
    pub permanent: usize,
    /// The keys that were left alone; none in a repeated result.
    pub conflicts: Vec<Conflict>,
}

impl Restored {
    fn again(first: &RequestRecord) -> Self {
        let (at, index) = (first.request.at.unwrap_or_default(), Some(first.index));
        let changed = usize::try_from(first.changed).unwrap_or(usize::MAX);
        Self { at, changed, index, is_repeated: true, permanent: 0, conflicts: Vec::new() }
    }
}

/// The request id of a restore, and what belongs to it.
struct Once {
    id: RequestId,
    hash: RequestHash,
    since: Index,
    /// The user of the request.
    by: Option<UserName>,
}

/// Adds the request id to a restore, if it has one.
fn command_of(restore: Command, once: Option<&Once>) -> Command {
    let Some(Once { id, hash, since, .. }) = once else { return restore };
    let (id, hash, since) = (id.clone(), *hash, *since);
    Command::As(IdempotentCommand { id, hash, since, command: Box::new(restore) })
}

/// The computed changes of a restore.
struct ComputedRestore {
    command: Command,
    /// The result if the command succeeds, without its index.
    result: Restored,
    /// Whether it has no changes.
    is_empty: bool,
    /// Whether no event has affected the keys since the computation began.
    is_current: bool,
}

/// What a restore needs of the machine.
pub trait RestoreTarget {
    /// Waits until this machine has applied every write that was answered.
    fn catch_up(&self, timeout: Duration) -> impl Future<Output = Result<(), Unavailable>> + Send;

    /// Proposes a command, and waits for its result.
    fn propose(
        &self,
        command: Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<Receipt, WriteError>> + Send;
}

/// A restore that was computed for a state.
struct Planned {
    plan: Plan,
    /// The position of that state.
    base: Position,
    /// The last entry applied to it; none before the first.
    applied: Option<LogId>,
    /// The view of the past state, which keeps the permit.
    view: View,
    budget: Budget,
}

impl Past {
    /// Returns what a restore would change, without changing anything. A relative point in time
    /// refers to `now`.
    ///
    /// # Errors
    ///
    /// As [`Self::restore`].
    pub(crate) async fn dry_restore(
        &self,
        query: RestoreQuery,
        now: LogTime,
        timeout: Duration,
    ) -> Result<Preview, PastError> {
        let Planned { plan, base, applied, view, .. } =
            self.plan(&query, now, Deadline::after(timeout)).await?;
        let diff = Diff { changes: plan.diff, position: base, applied, place: view.into_permit() };
        Ok(Preview { diff, permanent: plan.permanent, conflicts: plan.conflicts })
    }

    /// Restores keys; with a request id, only once. A relative point in
    /// time refers to `now`, however many attempts it takes.
    ///
    /// # Errors
    ///
    /// If the point in time is in the future, or no longer kept; if it is a time before the first
    /// command; if a key was changed after `if_index`; if the restore is too large; or if it cannot
    /// be written within `timeout`.
    pub(crate) async fn restore(
        &self,
        target: &impl RestoreTarget,
        (query, now): (RestoreQuery, LogTime),
        id: Option<RequestId>,
        by: Option<UserName>,
        timeout: Duration,
    ) -> Result<Restored, PastError> {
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
            let ComputedRestore { command, result, is_empty, is_current } =
                match self.compute_restore(target, (&query, now), by.as_ref(), deadline).await {
                    Ok(computed) => computed,
                    // The restore may have succeeded meanwhile, which may have caused the error.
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
            if !is_current && tried < TRIES {
                continue;
            }
            let command = authored(by.clone(), command_of(command, once.as_ref()));
            let commit = target.propose(command, deadline.left()).await?.commit;
            let index = Some(commit.position.index);
            match &commit.result {
                Ok(_) => {
                    let changed = self.changed(once.as_ref()).unwrap_or(result.changed);
                    return Ok(Restored { changed, index, ..result });
                }
                Err(Refusal::Repeated(first)) => {
                    return Ok(Restored::again(first));
                }
                Err(Refusal::Overtaken { .. } | Refusal::NotStaged(_)) if tried < TRIES => {}
                Err(Refusal::NothingToDo) => {
                    return Ok(Restored { changed: 0, index, ..result });
                }
                Err(refusal) => return Err(PastError::Refused(refusal.clone())),
            }
        }
    }

    /// Returns the result of an earlier restore with the same request id.
    fn done_before(&self, once: &Once) -> Result<Option<Restored>, PastError> {
        let Once { id, hash, by, .. } = once;
        let now = self.published.now();
        match now.state.requests().get(by.as_ref(), id, now.state.position().time) {
            None => Ok(None),
            Some(first) if first.request.hash.agrees_with(*hash) => {
                Ok(Some(Restored::again(first)))
            }
            Some(_) => Err(PastError::Refused(Refusal::RequestIdUsed)),
        }
    }

    /// Returns the number of changed keys as a repeated request would: some may have expired before
    /// the restore.
    fn changed(&self, once: Option<&Once>) -> Option<usize> {
        let now = self.published.now();
        let Once { id, by, .. } = once?;
        let first = now.state.requests().get(by.as_ref(), id, now.state.position().time)?;
        Some(Restored::again(first).changed)
    }

    /// Computes the command of a restore for the current state, and stages its changes if they are many.
    async fn compute_restore(
        &self,
        target: &impl RestoreTarget,
        (query, now): (&RestoreQuery, LogTime),
        by: Option<&UserName>,
        deadline: Deadline,
    ) -> Result<ComputedRestore, PastError> {
        let Planned { plan, base, view, budget: _kept, .. } =
            self.plan(query, now, deadline).await?;
        let Plan { command, guard, fits, diff, permanent, conflicts } = plan;
        let (at, changed, key) = (command.at, diff.len(), query.keys.scope());
        let result =
            Restored { at, changed, index: None, is_repeated: false, permanent, conflicts };
        busy(!fits, || drop((view, diff)));
        let is_empty = command.changes.is_empty();
        let mut command = if !fits {
            let staged = stage(target, (&key, command), by, deadline).await?;
            Command::RestoreStaged(StagedRestore { guard, ..staged })
        } else if let Some(guard) = guard {
            Command::Revert(Revert { at, base: base.index, guard, changes: command.changes })
        } else {
            Command::Restore(command)
        };
        if is_empty || guard.is_some() {
            return Ok(ComputedRestore { command, result, is_empty, is_current: true });
        }
        let events = self.events.clone().ok_or(PastError::NoStore)?;
        let newest = self.published.position();
        let looking =
            deadline.within(move || is_untouched(&events, (base, newest), &key, deadline));
        let is_current = looking.await?;
        if let Command::Restore(Restore { base, .. })
        | Command::RestoreStaged(StagedRestore { base, .. }) = &mut command
            && is_current
        {
            *base = newest.index;
        }
        Ok(ComputedRestore { command, result, is_empty, is_current })
    }

    /// Computes a restore for the current state, once the events since then are stored.
    async fn plan(
        &self,
        query: &RestoreQuery,
        now: LogTime,
        deadline: Deadline,
    ) -> Result<Planned, PastError> {
        self.once_stored(deadline, || self.plan_stored(query.clone(), now, deadline)).await
    }

    async fn plan_stored(
        &self,
        query: RestoreQuery,
        now: LogTime,
        deadline: Deadline,
    ) -> Result<Planned, PastError> {
        let Present { events, view } = self.present(deadline).await?;
        let (past, base, applied) = (self.clone(), view.position, view.applied);
        let room = self.data_limit.saturating_sub(self.published.now().state.footprint());
        let mut budget = Budget::of_restore(&self.large_turn, room);
        let planning = deadline.within(move || {
            let span = past.undone_span(&events, &query, Reached::new(base, now))?;
            let (plan, view) = if query.whole_subtree().is_some() {
                past.plan_from(&query, span.0, (&events, view), deadline, &mut budget)?
            } else {
                let now = (base, &view.tree);
                (plan_selected(&events, (&query, span), now, deadline, &mut budget)?, view)
            };
            Ok(Planned { plan, base, applied, view, budget })
        });
        planning.await
    }

    /// Returns the positions before the first change that may be undone, and after the last.
    fn undone_span(
        &self,
        events: &EventStore,
        query: &RestoreQuery,
        reached: Reached,
    ) -> Result<(Position, Position), PastError> {
        let (from, to, by, begin) = match &query.undone {
            Undone::After(at) => (*at, None, &None, self.position_at(events, *at, reached)?),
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
            let first = self.position_at(events, PointInTime::Index(Index(1)), reached)?;
            let taken_over = self.position_at(events, PointInTime::Time(first.time), reached)?;
            return Ok((taken_over, end.max(taken_over)));
        }
        Ok((begin, end))
    }

    fn plan_from(
        &self,
        query: &RestoreQuery,
        then: Position,
        (events, view): (&EventStore, View),
        deadline: Deadline,
        budget: &mut Budget,
    ) -> Result<(Plan, View), PastError> {
        let (now, base, key) = (view.tree.clone(), view.position, query.keys.scope());
        if let Some(index) = query.if_index {
            self.check_unchanged(events, (index, base), &key, deadline)?;
        }
        let touched = touched(events, (then, base), &key, deadline, budget)?;
        let examined = examined(&now, &key);
        let view = self.take_back(events, view, then, &examined, deadline, budget)?;
        let plan = plan(query, &touched, (then, &view.tree), (base, &now))?;
        Ok((plan, view))
    }

    /// Fails if a key has changed after a command, or if that is no longer known.
    fn check_unchanged(
        &self,
        events: &EventStore,
        (index, now): (Index, Position),
        key: &KeyPath,
        deadline: Deadline,
    ) -> Result<(), PastError> {
        let oldest = self.oldest();
        let since = index.max(Index(oldest.0 - 1));
        check_unchanged(events, (since, now), key, deadline)?;
        if index.next() >= oldest {
            return Ok(());
        }
        Err(if self.is_fetching() {
            PastError::NotStored { at: Position { index, ..Position::default() } }
        } else {
            PastError::Gone { moment: PointInTime::Index(index), oldest }
        })
    }
}

/// Returns whether no event between two positions affects the restore of a key.
pub(super) fn is_untouched(
    events: &EventStore,
    (base, newest): (Position, Position),
    key: &KeyPath,
    deadline: Deadline,
) -> Result<bool, PastError> {
    let mut reader = events.after(base, Interest::All);
    let mut reached = base;
    while reached < newest {
        deadline.check()?;
        let Some(chunk) = reader.next(CHUNK_BYTES)? else { break };
        let since = chunk.stored.iter().take_while(|stored| stored.position <= newest);
        let touches =
            |stored: &Record| stored.change().is_some_and(|it| concerns(&it.event().key, key));
        if since.into_iter().any(touches) {
            return Ok(false);
        }
        reached = chunk.reached;
    }
    Ok(true)
}

/// Fails if a key has changed after a command, with that key and the command that changed it.
fn check_unchanged(
    events: &EventStore,
    (index, now): (Index, Position),
    key: &KeyPath,
    deadline: Deadline,
) -> Result<(), PastError> {
    let mut reader = events.before(now, Interest::Below(key.clone()));
    // Reads backwards, to name the latest change.
    loop {
        deadline.check()?;
        let chunk = match reader.next(1) {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return Ok(()),
            Err(gap) if gap.at.index <= index => return Ok(()),
            Err(gap) => return Err(gap.into()),
        };
        for stored in &chunk.stored {
            if stored.position.index <= index {
                return Ok(());
            }
            if let Some(event) = stored.change().map(etcd_projections::KeyChange::event)
                && !is_reserved(&event.key)
            {
                return Err(PastError::Changed { key: event.key.to_string(), index: event.index });
            }
        }
        if chunk.reached.index <= index {
            return Ok(());
        }
    }
}
