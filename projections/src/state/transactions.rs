//! Executes transactions: one outcome for the answer, then an event for each change.

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::{Command, KeyPath, LeaseId, Txn};

use super::{Commanded, State};
use crate::decide::Decided;
use crate::decide_accounts::AccountChanges;
use crate::decide_txn::{TxnPlan, decide_txn};
use crate::event::Change;
use crate::outcome::{Outcome, OutcomeKind, Rejection};

impl State {
    /// Executes a transaction. Its outcome precedes its events.
    pub(super) fn execute(
        &mut self,
        commanded: &Commanded,
        command: &Command,
        txn: &Txn,
        outcomes: &mut Vec<Outcome>,
    ) -> Result<(), Rejection> {
        let permitted = self.access.permit_command(commanded.by.as_ref(), command);
        permitted.map_err(Rejection::Denied)?;
        let TxnPlan { succeeded, changes, leases, has_reads } = decide_txn(&self.tree, txn)?;
        let is_new = |(key, id): &(&KeyPath, &LeaseId)| self.tree.lease_of(key) != Some(**id);
        let taken = leases.iter().filter(is_new).map(|(_, id)| id);
        for id in taken.collect::<BTreeSet<_>>() {
            self.permit_lease_write(commanded.by.as_ref(), *id).map_err(Rejection::Denied)?;
        }
        let decided = Decided::Accounts(AccountChanges { changes, secret: None });
        self.quotas.permit(&self.tree, &decided)?;
        let Decided::Accounts(AccountChanges { changes, .. }) = decided else {
            unreachable!("it was made above")
        };
        let position = self.position.after_command(commanded.time, false);
        if has_reads {
            self.txn_views.push((position.index, self.tree.clone()));
        }
        let revision = self.tree.revision_after(!changes.is_empty());
        let executed = OutcomeKind::Rejection(Rejection::Executed { succeeded, revision });
        outcomes.push(self.fold(Outcome::new(position, executed)));
        self.change_all(commanded, changes, &leases, outcomes);
        Ok(())
    }

    /// Applies changes, then removes the directories that they leave empty. `leases` has those of the
    /// changed keys.
    pub(super) fn change_all(
        &mut self,
        commanded: &Commanded,
        changes: Vec<(KeyPath, Change)>,
        leases: &BTreeMap<KeyPath, LeaseId>,
        outcomes: &mut Vec<Outcome>,
    ) {
        let mut emptied: Vec<KeyPath> = Vec::new();
        for (key, change) in changes {
            if matches!(change, Change::Delete { .. })
                && let Some(directory) = key.parent()
                && emptied.last() != Some(&directory)
            {
                emptied.push(directory);
            }
            let lease = leases.get(&key).copied();
            self.change(commanded, (key, change), (None, lease), outcomes);
        }
        // More would take too long, and remain as they do after deletions by the v1 API.
        let most = outcomes.len() + Txn::MOST_CHANGES;
        for directory in emptied {
            if outcomes.len() < most {
                self.remove_empty(commanded, directory, outcomes);
            }
        }
    }

    /// Removes a directory if it is empty, then the one above it, and so on. Clients of etcd v3 do not
    /// know of them.
    pub(super) fn remove_empty(
        &mut self,
        commanded: &Commanded,
        directory: KeyPath,
        outcomes: &mut Vec<Outcome>,
    ) {
        let mut next = Some(directory);
        while let Some(directory) = next.filter(|directory| self.tree.is_removable(directory)) {
            next = directory.parent();
            outcomes.push(self.happen(commanded, (directory, Change::DeleteDir), None));
        }
    }
}
