//! What follows from the keys of leases: who may use a lease, and how large a batch can become.

use etcd_log::{Batch, Command, KeyPath, KeyRange, LeaseChange, LeaseId, UserName};

use super::State;
use super::deletions::{deletes_many, deletions};
use crate::model::denied::{Denied, Permission};
use crate::model::system_keys::lease_of_key;

impl State {
    /// Returns about how many keys a batch changes, with those that expire before it; `max` or more if there
    /// are many.
    pub fn changes_of(&self, batch: &Batch, max: usize) -> usize {
        let size = |id| self.tree.leases().key_count(id);
        let due = self.expiry.due_keys(batch.time).take(max + 1);
        let due: usize = due.map(|key| 1 + lease_of_key(key).map_or(0, size)).sum();
        let more = |command: &Command| {
            if let Command::Lease { id, change: LeaseChange::Revoke, .. } = command.inner() {
                size(*id)
            } else if let Command::Txn(txn) = command.inner() {
                // Each can compare many keys.
                let ranges =
                    txn.conditions.iter().filter(|condition| !condition.range.is_one_key());
                max * ranges.count()
            } else if matches!(command, Command::ExtendLeases { .. } | Command::ShiftLeases(_)) {
                self.tree.leases().len()
            } else {
                0
            }
        };
        let own = |command: &Command| match command.inner() {
            _ if !deletes_many(command) => command.changes(),
            Command::Txn(txn) => txn.step_count() + deletions(&self.tree, command, max),
            _ => 1 + deletions(&self.tree, command, max),
        };
        let mut count = due;
        for command in &batch.commands {
            if count > max {
                break;
            }
            count += own(command) + more(command);
        }
        count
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
        let span = self.access.is_enabled().then(|| self.tree.leases().span(id));
        let Some(span) = span.flatten() else { return Ok(()) };
        // Usually one permission covers all keys. Checking each would make n puts take n² checks.
        if self.access.permit(by, &on_range(span.clone())).is_ok() {
            return Ok(());
        }
        self.tree
            .leases()
            .unsorted_keys(id)
            .try_for_each(|key| self.access.permit(by, &on_key(key)))
    }
}
