//! Changes of the members in the log, one at a time.
//!
//! ```text
//! lock ─▶ read the members ─▶ decide ─▶ propose, only in this term
//! ```
//!
//! While a machine leads without interruption, no other one changes the members. Another leader may
//! have removed a machine in the meantime, so a proposal is bound to the term in which the members
//! were read.
//!
//! A change that has timed out or was cancelled releases the lock, but its command may still be committed.
//! The next change waits for that, so that it does not decide by outdated members.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_log::{Command, LogFormat, Machine, Term};
use etcd_projections::Machines;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

use super::{JoinError, Members};
use crate::publishing::recent_commits::Receipt;
use crate::reads_and_writes::{Proposer, Unavailable, WriteError};

/// The exclusive permission to change the members, until a deadline.
pub(super) struct MembershipChange<'m> {
    _alone: MutexGuard<'m, ()>,
    proposer: &'m Proposer,
    is_change_in_flight: &'m AtomicBool,
    /// The term in which this machine leads.
    term: Term,
    deadline: Instant,
    /// The current machines of the cluster.
    pub(super) machines: Machines,
    /// The log format in force.
    pub(super) format: LogFormat,
}

impl Members {
    /// Waits for a change of the members to end, and prevents others until the guard is dropped.
    pub async fn lock_changes(&self) -> MutexGuard<'_, ()> {
        self.inner.changing.lock().await
    }

    /// Waits for other changes of the members to end, and reads the current members. `timeout`
    /// applies to the whole change.
    pub(super) async fn begin_change(
        &self,
        timeout: Duration,
    ) -> Result<MembershipChange<'_>, Unavailable> {
        let deadline = Instant::now() + timeout;
        let alone = tokio::time::timeout_at(deadline, self.lock_changes()).await;
        let alone = alone.map_err(|_| Unavailable::NoLeader)?;
        let term = self.consensus.leads_in().ok_or(Unavailable::NoLeader)?;
        let is_change_in_flight = &self.inner.is_change_in_flight;
        if is_change_in_flight.load(Ordering::Relaxed) {
            self.proposer.flush(deadline).await?;
            is_change_in_flight.store(false, Ordering::Relaxed);
        }
        self.barrier.pass(deadline.saturating_duration_since(Instant::now())).await?;
        let now = self.published.now();
        Ok(MembershipChange {
            _alone: alone,
            proposer: &self.proposer,
            is_change_in_flight,
            term,
            deadline,
            machines: now.state.machines().clone(),
            format: now.state.format(),
        })
    }
}

impl MembershipChange<'_> {
    /// Returns the time until the deadline.
    pub(super) fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Proposes a command that was decided by these members.
    pub(super) async fn propose(&self, command: Command) -> Result<Receipt, WriteError> {
        self.is_change_in_flight.store(true, Ordering::Relaxed);
        let result = self.proposer.propose_in(self.term, command, self.left()).await;
        let is_unknown = matches!(result, Err(WriteError::Unknown));
        self.is_change_in_flight.store(is_unknown, Ordering::Relaxed);
        result
    }

    /// Writes a machine into the log, or its new addresses.
    pub(super) async fn write(&self, machine: Machine) -> Result<(), JoinError> {
        let name = Arc::clone(&machine.name);
        match self.propose(Command::Join(machine)).await?.commit.result {
            Ok(_) => Ok(()),
            Err(_) => Err(JoinError::Rejected(name)),
        }
    }
}
