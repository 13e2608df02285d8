//! What follows from the keys of leases: who may use a lease, and how large a batch can become.

use etcd_log::{Batch, Command, KeyPath, KeyRange, LeaseChange, LeaseId, Txn, TxnStep, UserName};

use super::State;
use super::deletions::Deletions;
use crate::model::denied::{Denied, Permission};
use crate::model::system_keys::lease_of_key;

/// Hashing so many bytes of a deleted value takes about as long as a change.
const CHANGE_BYTES: usize = 4096;

impl State {
    /// Returns about how many keys a batch changes, with those that expire before it; `max` or more if there
    /// are many. Large values in a deleted range count as several.
    pub fn changes_of(&self, batch: &Batch, max: usize) -> usize {
        let due = self.expiry().due_keys(batch.time).take(max + 1);
        let size = |key| 1 + lease_of_key(key).map_or(0, |id| self.tree().leases().key_count(id));
        batch.commands.iter().fold(due.map(size).sum(), |count, command| {
            count + max.checked_sub(count).map_or(0, |left| self.changes_by(command.inner(), left))
        })
    }

    /// Counts the changes of a command, until they exceed `max`.
    fn changes_by(&self, command: &Command, max: usize) -> usize {
        let deletions = Deletions { tree: self.tree(), value_bytes: CHANGE_BYTES };
        if let Command::Lease { id, change: LeaseChange::Revoke, .. } = command {
            1 + self.tree().leases().key_count(*id)
        } else if matches!(command, Command::ExtendLeases { .. } | Command::ShiftLeases(_)) {
            1 + self.tree().leases().len()
        } else if let Command::Txn(txn) = command {
            let steps = txn.step_count() + if compares_range(txn) { max + 1 } else { 0 };
            steps + max.checked_sub(steps).map_or(0, |left| deletions.of(command, left))
        } else if let Command::DeleteTree { .. } = command {
            1 + deletions.of(command, max)
        } else {
            command.changes()
        }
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
        let span = self.access().is_enabled().then(|| self.tree().leases().span(id));
        let Some(span) = span.flatten() else { return Ok(()) };
        // Usually one permission covers all keys. Checking each would make n puts take n² checks.
        if self.access().permit(by, &on_range(span.clone())).is_ok() {
            return Ok(());
        }
        self.tree()
            .leases()
            .unsorted_keys(id)
            .try_for_each(|key| self.access().permit(by, &on_key(key)))
    }
}

/// Returns whether a condition of a transaction can compare many keys.
fn compares_range(txn: &Txn) -> bool {
    txn.conditions.iter().any(|condition| !condition.range.is_one_key())
        || txn.steps().any(|step| matches!(step, TxnStep::Txn(nested) if compares_range(nested)))
}
