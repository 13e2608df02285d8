//! How keys and leases end, and which keys have which lease.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{
    Batch, Command, EventNumber, Index, KeyPath, KeyRange, LeaseChange, LeaseId, LogTime, UserName,
};

use super::{Commanded, State, event};
use crate::decide::revoke;
use crate::decide_leases::attached;
use crate::denied::{Denied, Permission};
use crate::event::Change;
use crate::key_tree::TreeNode;
use crate::outcome::Outcome;
use crate::system_keys::{attachment_key, lease_of_key, leases_key};

impl State {
    /// Returns how many keys a batch changes, with those that expire before it; `most` or more if there
    /// are many. It can be too high.
    pub fn changes_of(&self, batch: &Batch, most: usize) -> usize {
        let size = |id| self.tree.attachments().size_of(id);
        let due = self.expiry.due_keys(batch.time).take(most + 1);
        let due: usize = due.map(|key| 1 + lease_of_key(key).map_or(0, size)).sum();
        let more = |command: &Command| {
            if let Command::Lease { id, change: LeaseChange::Revoke, .. } = command.wanted() {
                size(*id)
            } else if let Command::Txn(txn) = command.wanted() {
                // Each can compare many keys.
                let ranges =
                    txn.conditions.iter().filter(|condition| !condition.range.is_one_key());
                most * ranges.count()
            } else if matches!(command, Command::ExtendLeases { .. }) {
                self.tree.attachments().leases()
            } else {
                0
            }
        };
        due + batch.changes() + batch.commands.iter().map(more).sum::<usize>()
    }

    /// Removes the next due key. Returns whether there was one.
    pub(super) fn expire(&mut self, time: LogTime, outcomes: &mut Vec<Outcome>) -> bool {
        let next = self.expiry.next().filter(|(deadline, _)| *deadline <= time);
        let Some((deadline, key)) = next else { return false };
        let position = self.position.after_clock(time, true);
        let Some(TreeNode::File { value, .. }) = self.tree.get(key) else {
            unreachable!("{key} has a deadline and no value")
        };
        let (key, prev) = (key.clone(), Arc::clone(value));
        let (lease, behind) = (lease_of_key(&key), self.position.index);
        let released = self.tree.lease_of(&key);
        let keys = lease.map(|id| revoke(&self.tree, id)).unwrap_or_default();
        let expired = event(position, key.clone(), Change::Expire { prev, deadline }, None);
        outcomes.push(self.fold(expired));
        // These have the index of the last command, like the expiry.
        let behind = Index(behind.0.wrapping_sub(1));
        let commanded = Commanded { by: None, requested: None, behind, time };
        if released.is_some() {
            let number = self.position.event;
            self.note_leases(number, released, None);
            self.attach(&commanded, &key, (released, None), outcomes);
        }
        let keys = keys.into_iter().filter(|(deleted, _)| *deleted != key).collect();
        self.change_all(&commanded, keys, &BTreeMap::new(), outcomes);
        if lease.is_some() {
            self.remove_empty(&commanded, leases_key(), outcomes);
        }
        true
    }

    /// Checks whether a user may write all keys of a lease. Otherwise they could be deleted through
    /// it, or kept alive. A lease that does not exist has none.
    ///
    /// # Errors
    ///
    /// With a key that the user may not write.
    pub fn permit_lease_write(&self, by: Option<&UserName>, id: LeaseId) -> Result<(), Denied> {
        self.permit_lease_keys(by, id, (Permission::WriteRange, Permission::Write))
    }

    /// Checks whether a user may read all keys of a lease. A lease that does not exist has none.
    ///
    /// # Errors
    ///
    /// With a key that the user may not read.
    pub fn permit_lease_read(&self, by: Option<&UserName>, id: LeaseId) -> Result<(), Denied> {
        self.permit_lease_keys(by, id, (Permission::ReadRange, Permission::Read))
    }

    fn permit_lease_keys(
        &self,
        by: Option<&UserName>,
        id: LeaseId,
        (on_range, on_key): (impl Fn(KeyRange) -> Permission, impl Fn(KeyPath) -> Permission),
    ) -> Result<(), Denied> {
        let Some(span) = self.tree.attachments().span_of(id) else { return Ok(()) };
        // Usually one right covers all keys. Checking each would make n puts take n² checks.
        if self.access.permit(by, &on_range(span.clone())).is_ok() {
            return Ok(());
        }
        attached(&self.tree, id).try_for_each(|key| self.access.permit(by, &on_key(key)))
    }

    pub(super) fn note_leases(
        &mut self,
        event: EventNumber,
        before: Option<LeaseId>,
        lease: Option<LeaseId>,
    ) {
        self.ring.note_leases(event, before, lease);
        self.revisions.note_leases(event, before, lease);
    }

    /// Records that a key has another lease, or none.
    pub(super) fn attach(
        &mut self,
        commanded: &Commanded,
        key: &KeyPath,
        (before, lease): (Option<LeaseId>, Option<LeaseId>),
        outcomes: &mut Vec<Outcome>,
    ) {
        let prev = Arc::from("");
        let released = Change::Delete { prev: Arc::clone(&prev), deadline: None };
        let taken = Change::Set { value: prev, prev: None, deadline: None };
        for (id, change) in [(before, released), (lease, taken)] {
            if let Some(recorded) = id.and_then(|id| attachment_key(id, key)) {
                let lease = recorded.parent();
                outcomes.push(self.happen(commanded, (recorded, change), None));
                if let Some(lease) = lease.filter(|lease| self.tree.is_removable(lease)) {
                    outcomes.push(self.happen(commanded, (lease, Change::DeleteDir), None));
                }
            }
        }
    }
}
