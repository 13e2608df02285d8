//! The fold of one command or expiry into the state, which results in its commit.
//!
//! ```text
//! command ─▶ request id, permissions, decision, quotas ─┬─▶ refusal
//!                                                       └─▶ each change ─▶ all projections
//! ```
//!
//! Nothing changes before all checks have passed. The order of the checks and of the changes is part of
//! the log format.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use etcd_log::{
    Command, Erase, IdempotentCommand, KeyPath, LeaseChange, LeaseId, LogFormat, LogTime,
    RestoreChange, SecretHash, Stage, Txn, UserName, Value,
};

use super::State;
use super::digest::Item;
use crate::cluster::erasures::decide_erase;
use crate::cluster::skipped::Skipped;
use crate::decide::revert::check_guard;
use crate::decide::take_over::TakeOverPlan;
use crate::decide::txn::TxnPlan;
use crate::decide::{Decision, decide, decide_step, max_changes};
use crate::keys::staged::StagedPart;
use crate::keys::tree::{KeyTree, TreeEntry};
use crate::model::commit::{Commit, Success};
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::key_change::{KeyChange, Refresh};
use crate::model::position::Position;
use crate::model::refusal::Refusal;
use crate::model::request::Requested;
use crate::model::revisions::{EventRevisions, KeyRevisions};
use crate::model::system_keys::{attachment_key, lease_of_key, leases_key, skipped_key};

/// A commit in progress.
pub(super) struct Fold<'s> {
    pub(super) state: &'s mut State,
    pub(super) time: LogTime,
    /// Whether it is of a command that has not taken its index yet.
    takes_index: bool,
    /// The authenticated user.
    by: Option<UserName>,
    request: Option<Arc<Requested>>,
    secret: Option<SecretHash>,
    /// The revisions that the key of the next event had in another store.
    inherited: Option<KeyRevisions>,
    /// The revisions that it has after that event, if a mirror has listed them.
    pub(super) listed: Option<KeyRevisions>,
    changes: Vec<KeyChange>,
}

impl<'s> Fold<'s> {
    pub(super) fn new(state: &'s mut State, time: LogTime) -> Self {
        let (by, request, secret, inherited, listed, changes) = Default::default();
        Self { state, time, takes_index: false, by, request, secret, inherited, listed, changes }
    }

    /// Executes a command. Also returns the keys before it, if it is a transaction that reads.
    pub(super) fn command(mut self, command: &Command) -> (Commit, Option<KeyTree>) {
        let (by, command) = command.authored();
        let asked = if let Command::As(asked) = command { Some(asked) } else { None };
        (self.takes_index, self.by) = (true, by.cloned());
        self.request = asked.map(|asked| request(by, asked));
        if let Command::Sync { .. } = command {
            self.state.digester.restart_if_erased();
        }
        let decision = self.decide(asked, command);
        let reads = matches!(&decision, Ok(Decision::Txn(plan)) if plan.has_reads);
        let keys_before = reads.then(|| self.state.tree.clone());
        let result = decision.and_then(|decision| self.execute(decision));
        if let Err(refusal) = &result {
            self.advance(Item::Refusal(refusal));
        }
        (self.finish(result), keys_before)
    }

    /// Removes the next due key, or lease with its keys; `None` if none is due.
    pub(super) fn expiry(mut self) -> Option<Commit> {
        let (tree, time) = (&self.state.tree, self.time);
        let (_, key) = self.state.expiry.next().filter(|(deadline, _)| *deadline <= time)?;
        let Some(&TreeEntry::File { ref value, deadline: Some(deadline) }) = tree.entry(key) else {
            unreachable!("{key} has a deadline and no value")
        };
        let (key, prev, lease) = (key.clone(), value.clone(), lease_of_key(key));
        let mut leased = lease.map(|id| tree.leases().end(id)).unwrap_or_default();
        leased.retain(|(deleted, _)| *deleted != key);
        self.change((key, TreeChange::Expire { prev, deadline }), None);
        self.change_and_prune(leased, &BTreeMap::new());
        if lease.is_some() {
            self.prune(leases_key());
        }
        Some(self.finish(Ok(Success::Expired)))
    }

    /// Skips numbers, and records that in a key.
    pub(super) fn skip(mut self) -> Commit {
        let position = self.state.position.after_skip(self.time);
        let times = Skipped::of(&self.state.tree).times + 1;
        let skipped = Skipped { times, index: position.index, event: position.event };
        let change = self.state.tree.overwriting(skipped_key(), skipped.to_string());
        self.apply_event(position, change, (None, None));
        self.finish(Ok(Success::Changed))
    }

    /// Advances the clock.
    pub(super) fn tick(mut self) -> Commit {
        self.advance(Item::Tick);
        self.finish(Ok(Success::Tick))
    }

    /// Decides what a command does. Refuses retries, commands that the user lacks the permission for,
    /// and those that exceed a quota.
    fn decide<'c>(
        &self,
        asked: Option<&IdempotentCommand>,
        command: &'c Command,
    ) -> Result<Decision<'c>, Refusal> {
        let (state, by) = (&*self.state, self.by.as_ref());
        asked.map_or(Ok(()), |asked| state.requests.permit(by, asked, self.time))?;
        state.access.permit_command(by, command).map_err(Refusal::Denied)?;
        if let Command::Lease { id, change: LeaseChange::Revoke, .. } = command {
            state.permit_lease_write(by, *id).map_err(Refusal::Denied)?;
        }
        let decision =
            decide((&state.tree, &state.access), command, self.time, state.position.index)?;
        match &decision {
            Decision::Change(change) => state.quotas.permit(std::slice::from_ref(change))?,
            Decision::Changes(changes) => state.quotas.permit(changes)?,
            Decision::Revert(steps) => state.quotas.permit_revert(&state.tree, steps.iter())?,
            Decision::Stage(part) => state.staged.permit(part)?,
            Decision::RevertStaged(revert) => {
                let parts = state.staged.ending_with(&revert.scope(), revert.after)?;
                if let Some(guard) = revert.guard {
                    check_guard(&state.tree, (revert.base, guard), parts.changes())?;
                }
                state.quotas.permit_revert(&state.tree, parts.changes())?;
            }
            Decision::Txn(TxnPlan { changes, leases, .. }) => {
                let taken =
                    leases.iter().filter(|(key, id)| state.tree.leases().of_key(key) != Some(**id));
                for id in taken.map(|(_, id)| *id).collect::<BTreeSet<_>>() {
                    state.permit_lease_write(by, id).map_err(Refusal::Denied)?;
                }
                state.quotas.permit(changes)?;
            }
            Decision::TakeOver(plan) => state.quotas.permit(&plan.txn.changes)?,
            // These add nothing to the keys of clients, or have no quotas.
            Decision::Accounts(_)
            | Decision::Mirror(_)
            | Decision::EndLease(_)
            | Decision::Refresh { .. }
            | Decision::Erase(_) => {}
        }
        Ok(decision)
    }

    fn execute(&mut self, decision: Decision<'_>) -> Result<Success, Refusal> {
        match decision {
            Decision::Change(change) => self.change(change, None),
            Decision::Changes(changes) => changes.into_iter().for_each(|it| self.change(it, None)),
            Decision::Accounts(accounts) => {
                self.secret = accounts.secret;
                accounts.changes.into_iter().for_each(|change| self.change(change, None));
            }
            Decision::EndLease(changes) => self.change_and_prune(changes, &BTreeMap::new()),
            Decision::Refresh { key, time, deadline } => {
                return Ok(self.refresh(key, time, deadline));
            }
            Decision::Revert(steps) => return self.revert(steps.iter(), self.time),
            Decision::Stage(stage) => return Ok(self.stage(stage)),
            Decision::RevertStaged(revert) => {
                let parts = self.state.staged.ending_with(&revert.scope(), revert.after)?;
                self.revert(parts.changes(), self.time.plus_seconds(revert.lag))?;
                self.state.staged.remove(&revert.scope());
            }
            Decision::Txn(plan) => return Ok(self.txn(plan)),
            Decision::TakeOver(plan) => self.take_over(*plan),
            Decision::Erase(erase) => self.erase(erase)?,
            Decision::Mirror(step) => self.mirror(step)?,
        }
        Ok(Success::Changed)
    }

    fn refresh(&mut self, key: KeyPath, time: LogTime, deadline: LogTime) -> Success {
        let Position { index, event: number, .. } = self.state.position;
        let (index, change, by) = (index.next(), TreeChange::Refresh { deadline }, self.by.clone());
        let event = Arc::new(TreeEvent { number, index, time, key, change, by });
        self.advance(Item::Refresh(&event));
        let (undo, _) = self.state.tree.apply(&event);
        self.state.expiry.apply(&event);
        Success::Refreshed(Refresh::new(event, undo))
    }

    fn stage(&mut self, stage: &Stage) -> Success {
        self.advance(Item::Staged(stage.changes.len()));
        let Position { index, time, .. } = self.state.position;
        let bytes = stage.changes.iter().map(|change| change.written_size() as u64).sum();
        self.state.staged.add(Arc::new(StagedPart { index, time, bytes, stage: stage.clone() }));
        Success::Staged
    }

    /// Takes the steps of a revert, whose lifetimes start at a time.
    fn revert<'c>(
        &mut self,
        steps: impl Iterator<Item = &'c RestoreChange>,
        time: LogTime,
    ) -> Result<Success, Refusal> {
        for step in steps {
            if let Some(change) = decide_step(&self.state.tree, step, time) {
                self.change(change, step.lease());
            }
        }
        if self.changes.is_empty() { Err(Refusal::NothingToDo) } else { Ok(Success::Changed) }
    }

    fn txn(&mut self, TxnPlan { result, changes, leases, .. }: TxnPlan) -> Success {
        let tree = &self.state.tree;
        let revision = if changes.is_empty() { tree.revision() } else { tree.next_revision() };
        self.advance(Item::Txn { succeeded: result.succeeded, revision });
        self.change_and_prune(changes, &leases);
        Success::Txn(result)
    }

    /// Records an erasure, and removes from the state all that tells of its values.
    fn erase(&mut self, erase: &Erase) -> Result<(), Refusal> {
        let (erasure, change) = decide_erase(&self.state.tree, erase, self.by.as_ref())?;
        self.change(change, None);
        self.state.ring.erase(&erasure);
        self.state.requests.erase(erasure.upto.index);
        self.state.staged.erase(&erasure);
        self.state.trail.erase();
        self.state.digester.anchor(erase.anchor);
        Ok(())
    }

    fn take_over(&mut self, TakeOverPlan { revision, txn, inherited }: TakeOverPlan) {
        self.state.tree.take_over_revision(revision, self.state.position.index.next());
        for change in txn.changes {
            self.inherited = inherited.get(&change.0).copied();
            self.change_and_prune(vec![change], &txn.leases);
        }
    }

    /// Applies changes, then removes the directories that they leave empty. `leases` has those of the
    /// changed keys.
    pub(super) fn change_and_prune(
        &mut self,
        changes: Vec<(KeyPath, TreeChange)>,
        leases: &BTreeMap<KeyPath, LeaseId>,
    ) {
        let mut emptied: Vec<KeyPath> = Vec::new();
        self.changes.reserve_exact(changes.len());
        for (key, change) in changes {
            if matches!(change, TreeChange::Delete { .. })
                && let Some(directory) = key.parent()
                && emptied.last() != Some(&directory)
            {
                emptied.push(directory);
            }
            let lease = leases.get(&key).copied();
            self.change((key, change), lease);
        }
        // More would take too long, and remain as they do after deletions by the v1 API.
        let max = self.changes.len() + max_changes(&self.state.tree, Txn::MAX_CHANGES);
        // The directory above several siblings cannot be empty before the last of them is removed.
        for siblings in
            emptied.chunk_by(|one, next| one.directories().next() == next.directories().next())
        {
            let before = self.changes.len();
            for directory in siblings {
                if self.changes.len() < max && self.state.tree.is_removable(directory) {
                    self.apply_next((directory.clone(), TreeChange::DeleteDir), (None, None));
                }
            }
            if self.changes.len() > before
                && let Some(parent) = siblings[0].parent()
            {
                self.prune(parent);
            }
        }
    }

    /// Removes a directory if it is empty, then the one above it, and so on. Clients of etcd v3 do not
    /// know of them.
    pub(super) fn prune(&mut self, directory: KeyPath) {
        let mut next = Some(directory);
        while let Some(directory) = next.filter(|it| self.state.tree.is_removable(it)) {
            next = directory.parent();
            self.apply_next((directory, TreeChange::DeleteDir), (None, None));
        }
    }

    /// Applies a change, and records the lease that the key has afterwards.
    pub(super) fn change(&mut self, (key, change): (KeyPath, TreeChange), lease: Option<LeaseId>) {
        // Before format 9, removing a directory takes the lease from a file with the same key.
        let is_of_file = change != TreeChange::DeleteDir || self.state.format() < LogFormat::BYTES;
        let released = self.state.tree.leases().of_key(&key).filter(|_| is_of_file);
        if released == lease {
            return self.apply_next((key, change), (released, lease));
        }
        self.apply_next((key.clone(), change), (released, lease));
        let empty = Value::from("");
        let release = TreeChange::Delete { prev: empty.clone(), deadline: None };
        let take = TreeChange::Set { value: empty, prev: None, deadline: None };
        for (id, change) in [(released, release), (lease, take)] {
            let Some(attachment) = id.and_then(|id| attachment_key(id, &key)) else { continue };
            let directory = attachment.parent();
            self.apply_next((attachment, change), (None, None));
            if let Some(directory) = directory.filter(|it| self.state.tree.is_removable(it)) {
                self.apply_next((directory, TreeChange::DeleteDir), (None, None));
            }
        }
    }

    fn apply_next(
        &mut self,
        change: (KeyPath, TreeChange),
        leases: (Option<LeaseId>, Option<LeaseId>),
    ) {
        self.apply_event(self.next_position(true), change, leases);
    }

    /// Applies an event to all projections. The key has the two leases before and after it.
    fn apply_event(
        &mut self,
        position: Position,
        (key, change): (KeyPath, TreeChange),
        (released, lease): (Option<LeaseId>, Option<LeaseId>),
    ) {
        let Position { index, event: number, time } = position;
        let event = Arc::new(TreeEvent { number, index, time, key, change, by: self.by.clone() });
        let secret = self.secret.clone().filter(|_| self.changes.is_empty());
        let state = &mut *self.state;
        let (undo, mut revisions) = state.tree.apply(&event);
        if let Some(before) = self.inherited.take() {
            state.tree.set_revisions(&event.key, before.set_at(revisions.revision));
            revisions.replaced = before;
        }
        let revisions = EventRevisions { released, lease, ..revisions };
        state.expiry.apply(&event);
        state.placeholders.apply(&event.change);
        state.machines.apply(&event);
        state.access.apply(&event, secret.as_ref());
        state.quotas.apply(&event, &state.tree);
        let counted = state.tree.counts_revisions().then_some(revisions);
        self.advance_to(position, Item::Event(&event, secret.as_ref(), counted));
        let mut change = KeyChange::new(event, undo, revisions);
        if let Some(listed) = self.listed.take() {
            self.state.tree.set_revisions(&change.event().key, listed);
            self.advance_to(position, Item::Listed(listed));
            change.listed = Some(Box::new(listed));
        }
        self.state.ring.apply(change.clone());
        // Most commits have one change, and a vector would start with room for four. One with millions must
        // not double.
        if self.changes.len() == self.changes.capacity() {
            let count = self.changes.len();
            self.changes.reserve_exact(count.clamp(1, 1024).max(count / 16));
        }
        self.changes.push(change);
    }

    fn next_position(&self, is_event: bool) -> Position {
        let (position, time) = (self.state.position, self.time);
        if self.takes_index {
            position.after_command(time, is_event)
        } else {
            position.after_clock(time, is_event)
        }
    }

    /// Advances by an item that is no event.
    fn advance(&mut self, item: Item<'_>) {
        self.advance_to(self.next_position(false), item);
    }

    fn advance_to(&mut self, position: Position, item: Item<'_>) {
        let is_first = std::mem::take(&mut self.takes_index);
        let request = self.request.as_deref().filter(|_| is_first);
        self.state.digester.add(self.state.tree.format(), position, item, request);
        self.state.position = position;
    }

    fn finish(self, result: Result<Success, Refusal>) -> Commit {
        let Self { state, request, secret, changes, .. } = self;
        let (position, revision, digest) = (state.position, state.tree.revision(), state.digest());
        let commit = Commit { position, revision, digest, result, request, changes, secret };
        state.requests.apply(&commit);
        state.tree.position = position;
        state.ring.position = position;
        state.expiry.position = position;
        state.machines.position = position;
        state.access.position = position;
        commit
    }
}

/// Returns the request of a command with a request id.
fn request(by: Option<&UserName>, asked: &IdempotentCommand) -> Arc<Requested> {
    let at = asked.command.restored();
    Arc::new(Requested { id: asked.id.clone(), hash: asked.hash, at, by: by.cloned() })
}
