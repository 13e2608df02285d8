//! Admission: every check of a command, before it changes anything.
//!
//! ```text
//! command ─▶ is it a retry? ─▶ may its user do that? ─▶ what does it do? ─▶ is there room? ─▶ decision
//! ```
//!
//! The first check that fails gives the refusal, so their order is part of the log format.

use std::collections::BTreeSet;

use etcd_log::{Command, LeaseChange, LogTime, StagedRestore, UserName};

use super::State;
use crate::decide::revert::check_guard;
use crate::decide::txn::TxnPlan;
use crate::decide::{Decision, decide};
use crate::model::refusal::Refusal;

impl State {
    /// Decides what the next command does, or refuses it.
    pub(super) fn admit<'c>(
        &self,
        by: Option<&UserName>,
        command: &'c Command,
        time: LogTime,
    ) -> Result<Decision<'c>, Refusal> {
        if let Command::As(idempotent) = command {
            self.requests().permit(by, idempotent, time)?;
        }

        self.access().permit_command(by, command).map_err(Refusal::Denied)?;
        if let Command::Lease { id, change: LeaseChange::Revoke, .. } = command {
            self.permit_lease_write(by, *id).map_err(Refusal::Denied)?;
        }

        let decision = decide((self.tree(), self.access()), command, time, self.position.index)?;
        self.admit_decision(by, &decision)?;
        Ok(decision)
    }

    /// Makes the checks that depend on what a command would change.
    fn admit_decision(
        &self,
        by: Option<&UserName>,
        decision: &Decision<'_>,
    ) -> Result<(), Refusal> {
        match decision {
            Decision::Change(change) => self.quotas().permit(std::slice::from_ref(change)),
            Decision::Changes(changes) => self.quotas().permit(changes),
            Decision::Revert(steps) => self.quotas().permit_revert(self.tree(), steps.iter()),
            Decision::Stage(part) => self.staged.permit(part),
            Decision::RevertStaged(revert) => self.admit_staged(revert),
            Decision::Txn(plan) => self.admit_txn(by, plan),
            Decision::TakeOver(plan) => self.quotas().permit(&plan.txn.changes),
            // These add nothing to the keys of clients, or have no quotas.
            Decision::Accounts(_)
            | Decision::Mirror(_)
            | Decision::EndLease(_)
            | Decision::Refresh { .. }
            | Decision::Erase(_) => Ok(()),
        }
    }

    fn admit_staged(&self, revert: &StagedRestore) -> Result<(), Refusal> {
        let parts = self.staged.ending_with(&revert.scope(), revert.after)?;
        if let Some(guard) = revert.guard {
            check_guard(self.tree(), (revert.base, guard), parts.changes())?;
        }
        self.quotas().permit_revert(self.tree(), parts.changes())
    }

    /// A user who adds a key to a lease must be permitted to write its other keys.
    fn admit_txn(&self, by: Option<&UserName>, plan: &TxnPlan) -> Result<(), Refusal> {
        let mut joined = BTreeSet::new();
        for (key, id) in &plan.leases {
            if self.tree().leases().of_key(key) != Some(*id) {
                joined.insert(*id);
            }
        }
        for id in joined {
            self.permit_lease_write(by, id).map_err(Refusal::Denied)?;
        }
        self.quotas().permit(&plan.changes)
    }
}
