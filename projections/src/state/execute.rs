//! Execution: the events that a decision or an expiry makes.
//!
//! One change of a key can take several events. Its lease is recorded in a key of the system, and clients of etcd v3 do
//! not know the directories that they leave empty:
//!
//! ```text
//! delete /a/b, which has a lease    delete /a/b
//!                                   delete the key that attaches it to the lease
//!                                   remove the directory /a
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{
    Erase, KeyPath, LeaseId, LogFormat, LogTime, RestoreChange, Stage, StagedRestore, Txn, Value,
};

use super::digest::Item;
use super::fold::Fold;
use crate::cluster::erasures::decide_erase;
use crate::decide::take_over::TakeOverPlan;
use crate::decide::txn::TxnPlan;
use crate::decide::{Decision, decide_step, max_changes};
use crate::keys::staged::StagedPart;
use crate::keys::tree::TreeEntry;
use crate::model::commit::Success;
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::{attachment_key, lease_of_key, leases_key};
use crate::pipeline::Details;

impl Fold<'_> {
    /// Makes the events of a command. It can still be refused, but only before the first.
    pub(super) fn execute(&mut self, decision: Decision<'_>) -> Result<Success, Refusal> {
        match decision {
            Decision::Change(change) => self.change(change, None),
            Decision::Changes(changes) => self.change_all(changes),
            Decision::Accounts(accounts) => {
                self.secret = accounts.secret.map(|hash| self.state.take_secret(hash));
                self.change_all(accounts.changes);
            }
            Decision::EndLease(changes) => self.change_and_prune(changes, &BTreeMap::new()),
            Decision::Refresh { key, time, deadline } => {
                return Ok(Success::Refreshed(self.refresh(key, time, deadline)));
            }
            Decision::Revert(steps) => self.revert(steps.iter(), self.time)?,
            Decision::Stage(stage) => return Ok(self.stage(stage)),
            Decision::RevertStaged(revert) => self.revert_staged(revert)?,
            Decision::Txn(plan) => return Ok(self.txn(plan)),
            Decision::TakeOver(plan) => self.take_over(*plan),
            Decision::Erase(erase) => self.erase(erase)?,
            Decision::Mirror(step) => self.mirror(step)?,
        }
        Ok(Success::Changed)
    }

    /// Removes a key that is due, or a lease with its keys.
    pub(super) fn expire(&mut self, key: KeyPath) {
        let Some(TreeEntry::File { value, deadline: Some(deadline) }) = self.tree().entry(&key)
        else {
            unreachable!("{key} has a deadline and no value")
        };
        let expiry = TreeChange::Expire { prev: value.clone(), deadline: *deadline };
        let Some(lease) = lease_of_key(&key) else { return self.change((key, expiry), None) };

        let mut deletions = self.tree().leases().end(lease);
        deletions.retain(|(deleted, _)| *deleted != key);
        self.change((key, expiry), None);
        self.change_and_prune(deletions, &BTreeMap::new());
        self.prune(leases_key());
    }

    fn stage(&mut self, stage: &Stage) -> Success {
        self.record(Item::Staged(stage.changes.len()));
        let part = StagedPart::new(self.state.position.index, self.time, stage.clone());
        self.state.staged.add(Arc::new(part));
        Success::Staged
    }

    fn revert_staged(&mut self, revert: &StagedRestore) -> Result<(), Refusal> {
        let parts = self.state.staged.ending_with(&revert.scope(), revert.after)?;
        self.revert(parts.changes(), self.time.plus_seconds(revert.lag))?;
        self.state.staged.remove(&revert.scope());
        Ok(())
    }

    /// Takes the steps of a revert, whose lifetimes start at a time.
    fn revert<'c>(
        &mut self,
        steps: impl Iterator<Item = &'c RestoreChange>,
        time: LogTime,
    ) -> Result<(), Refusal> {
        for step in steps {
            if let Some(change) = decide_step(self.tree(), step, time) {
                self.change(change, step.lease());
            }
        }
        if self.events() == 0 { Err(Refusal::NothingToDo) } else { Ok(()) }
    }

    fn txn(&mut self, TxnPlan { result, changes, leases, .. }: TxnPlan) -> Success {
        let tree = self.tree();
        let revision = if changes.is_empty() { tree.revision() } else { tree.next_revision() };
        self.record(Item::Txn { succeeded: result.succeeded, revision });
        self.change_and_prune(changes, &leases);
        Success::Txn(result)
    }

    /// Records an erasure, and removes every trace of its values from the state.
    fn erase(&mut self, erase: &Erase) -> Result<(), Refusal> {
        let (erasure, change) = decide_erase(self.tree(), erase, self.by.as_ref())?;
        self.change(change, None);
        self.state.projections.forget(&erasure);
        self.state.staged.erase(&erasure);
        self.state.trail.erase();
        self.state.digester.anchor(erase.anchor);
        Ok(())
    }

    fn take_over(&mut self, TakeOverPlan { revision, txn, inherited }: TakeOverPlan) {
        self.state.projections.tree.take_over_revision(revision, self.state.position.index.next());
        for (key, change) in txn.changes {
            let emptied = emptied_by(&key, &change);
            let details = Details {
                lease: txn.leases.get(&key).copied(),
                inherited: inherited.get(&key).copied(),
                ..Details::default()
            };
            self.change_with(key, change, details);
            self.prune_all(emptied.as_slice());
        }
    }

    fn change_all(&mut self, changes: Vec<(KeyPath, TreeChange)>) {
        for change in changes {
            self.change(change, None);
        }
    }

    /// Applies changes, then removes the directories that they leave empty. `leases` has those of the changed keys.
    pub(super) fn change_and_prune(
        &mut self,
        changes: Vec<(KeyPath, TreeChange)>,
        leases: &BTreeMap<KeyPath, LeaseId>,
    ) {
        let mut emptied: Vec<KeyPath> = Vec::new();
        self.reserve(changes.len());
        for (key, change) in changes {
            if let Some(directory) = emptied_by(&key, &change)
                && emptied.last() != Some(&directory)
            {
                emptied.push(directory);
            }
            let lease = leases.get(&key).copied();
            self.change((key, change), lease);
        }
        self.prune_all(&emptied);
    }

    /// Applies a change, after which the key has this lease.
    pub(super) fn change(&mut self, (key, change): (KeyPath, TreeChange), lease: Option<LeaseId>) {
        self.change_with(key, change, Details { lease, ..Details::default() });
    }

    /// Applies a change, and moves the key from its former lease to the one in the details.
    pub(super) fn change_with(&mut self, key: KeyPath, change: TreeChange, mut details: Details) {
        // Before format 9, removing a directory takes the lease from a file with the same key.
        if change != TreeChange::DeleteDir || self.state.format() < LogFormat::BYTES {
            details.released = self.tree().leases().of_key(&key);
        }
        if details.released == details.lease {
            return self.emit(key, change, details);
        }

        self.emit(key.clone(), change, details);
        if let Some(id) = details.released {
            let detach = TreeChange::Delete { prev: Value::from(""), deadline: None };
            self.change_attachment(id, &key, detach);
        }
        if let Some(id) = details.lease {
            let attach = TreeChange::Set { value: Value::from(""), prev: None, deadline: None };
            self.change_attachment(id, &key, attach);
        }
    }

    fn change_attachment(&mut self, id: LeaseId, key: &KeyPath, change: TreeChange) {
        let Some(attachment) = attachment_key(id, key) else { return };
        let directory = attachment.parent();
        self.emit(attachment, change, Details::default());
        if let Some(directory) = directory {
            self.remove_if_empty(&directory);
        }
    }

    /// Removes those of the directories that are empty, and then the ones above them.
    fn prune_all(&mut self, directories: &[KeyPath]) {
        // More would take too long, and remain as they do after deletions by the v1 API.
        let max_events = self.events() + max_changes(self.tree(), Txn::MAX_CHANGES);
        // The directory above several siblings cannot be empty before the last of them is removed.
        let are_siblings =
            |one: &KeyPath, next: &KeyPath| one.directories().next() == next.directories().next();
        for siblings in directories.chunk_by(are_siblings) {
            let before = self.events();
            for directory in siblings {
                if self.events() < max_events {
                    self.remove_if_empty(directory);
                }
            }
            if self.events() > before
                && let Some(parent) = siblings[0].parent()
            {
                self.prune(parent);
            }
        }
    }

    /// Removes a directory if it is empty, then the one above it, and so on.
    pub(super) fn prune(&mut self, mut directory: KeyPath) {
        while self.remove_if_empty(&directory)
            && let Some(parent) = directory.parent()
        {
            directory = parent;
        }
    }

    /// Returns whether it has removed the directory.
    fn remove_if_empty(&mut self, directory: &KeyPath) -> bool {
        let is_empty = self.tree().is_removable(directory);
        if is_empty {
            self.emit(directory.clone(), TreeChange::DeleteDir, Details::default());
        }
        is_empty
    }
}

/// Returns the directory that a change may leave empty.
fn emptied_by(key: &KeyPath, change: &TreeChange) -> Option<KeyPath> {
    if matches!(change, TreeChange::Delete { .. }) { key.parent() } else { None }
}
