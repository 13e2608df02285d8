//! The client's operations on ranges of keys, for the etcd v3 API: read, execute a transaction,
//! compact.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_log::{
    ClusterId, Command, KeyPath, KeyRange, LeaseId, NodeId, PutLease, Revision, Term, Txn, TxnStep,
};
use etcd_projections::{
    Denied, KeyTree, OutcomeKind, Permission, Rejection, State, compacted, evaluate,
};
use tokio::time::Instant;

use super::client::Client;
use super::error::{ReadError, Unavailable, WriteError};
use super::reads::Freshness;
use super::shutdown::Shutdown;
use super::view::{ReadPermit, View};
use crate::past::{PastError, RangeWatch};
use crate::state::published::StateGuard;

/// The identities that each answer of the etcd v3 API has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnsweredBy {
    /// The cluster.
    pub cluster: ClusterId,
    /// This machine.
    pub machine: NodeId,
    /// The latest term that it knows.
    pub term: Term,
}

/// The Raft status of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// The leader, if it is known.
    pub leader: Option<NodeId>,
    /// The index of the last entry in the log.
    pub last: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// Whether this machine has no vote.
    pub is_learner: bool,
    /// The total size of all keys and values, in bytes.
    pub bytes: u64,
}

/// The result of a transaction.
#[derive(Clone, Debug)]
pub struct TxnResult {
    /// Whether its conditions held.
    pub succeeded: bool,
    /// The revision after it.
    pub revision: Revision,
    /// The keys before it, if it has a step that reads.
    pub before: Option<KeyTree>,
}

/// Why a transaction or compaction was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TxnError {
    /// It was refused, and changed nothing.
    #[error(transparent)]
    Refused(RefusedTxn),
    /// It was not answered with an outcome.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// The reason for a refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RefusedTxn(pub Rejection);

impl Client {
    /// Returns the identities for an answer.
    pub fn answered_by(&self) -> AnsweredBy {
        let consensus = &self.node.inner.consensus;
        let (cluster, machine) = (self.node.cluster(), consensus.me());
        AnsweredBy { cluster, machine, term: consensus.term() }
    }

    /// Returns the revision of the keys on this machine. Requires no permission.
    pub fn revision(&self) -> Revision {
        self.node.current().state.tree().revision()
    }

    /// Returns the first revision that clients of etcd v3 can read; `None` if nothing was compacted.
    pub fn compacted(&self) -> Option<Revision> {
        compacted(self.node.current().state.tree())
    }

    /// Returns a signal of when the machine shuts down.
    pub fn shutdown(&self) -> Shutdown {
        self.node.shutdown()
    }

    /// Returns the Raft status of this machine. Requires no permission.
    pub fn raft_status(&self) -> RaftStatus {
        let inner = &self.node.inner;
        RaftStatus {
            leader: inner.consensus.leader(),
            last: inner.consensus.last_entry().map_or(0, |id| id.index.0),
            applied: inner.published.applied().map_or(0, |id| id.index.0),
            is_learner: !self.node.has_vote(),
            bytes: self.node.current().state.quotas().total(),
        }
    }

    /// Returns a state that is fresh enough, if the client may read a range.
    ///
    /// # Errors
    ///
    /// If there is none within `limit`, or the client lacks the permission.
    pub(crate) async fn read_range(
        &self,
        range: &KeyRange,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<StateGuard, ReadError> {
        self.read_permitted(|_| Permission::ReadRange(range.clone()), freshness, limit).await
    }

    /// Returns a lasting view of the newest state, for a range that takes long to read.
    ///
    /// # Errors
    ///
    /// If no read permit is free within `limit`, or the client may not read the range.
    pub async fn lasting_range(
        &self,
        range: &KeyRange,
        limit: Duration,
    ) -> Result<View, ReadError> {
        let view = self.node.inner.reads.views.lasting(limit).await?;
        self.permit_range(range)?;
        Ok(view)
    }

    /// Checks whether the client may read a range.
    ///
    /// # Errors
    ///
    /// If it may not.
    pub fn permit_range(&self, range: &KeyRange) -> Result<(), Denied> {
        let now = self.node.current();
        self.principal.permit(now.state.access(), &Permission::ReadRange(range.clone()))
    }

    /// Returns the keys at and below a directory at an earlier revision.
    ///
    /// # Errors
    ///
    /// If the revision is no longer kept, or the view is not ready within `limit`.
    pub async fn view_at_revision(
        &self,
        revision: Revision,
        directory: &KeyPath,
        limit: Duration,
    ) -> Result<View, PastError> {
        self.node.inner.past.view_at_revision(revision, directory, limit).await
    }

    /// Watches a range from a revision on, or from the next change. `directory` must contain the range.
    /// Also returns the current revision.
    ///
    /// # Errors
    ///
    /// If the machine serves no reads within `limit`, or the client may not read the range.
    pub async fn watch_range(
        &self,
        range: KeyRange,
        directory: KeyPath,
        first: Option<Revision>,
        limit: Duration,
    ) -> Result<(RangeWatch, Revision), ReadError> {
        self.node.inner.reads.startup_gate.wait_until_open(limit).await?;
        let permit = self.permit(Permission::ReadRange(range.clone()))?;
        Ok(self.node.inner.past.watch_range(range, directory, first, permit))
    }

    /// Waits for a permit for a large answer.
    ///
    /// # Errors
    ///
    /// If none is free within `limit`.
    pub async fn large_permit(&self, limit: Duration) -> Result<Option<ReadPermit>, Unavailable> {
        Ok(self.node.inner.reads.views.lasting(limit).await?.into_place())
    }

    /// Checks permissions in the current state. One that the client lacks may just have been granted
    /// through another machine, so the newest state is waited for before it is refused.
    pub(super) async fn permit_current(
        &self,
        permit: impl Fn(&State) -> Result<(), Denied>,
        limit: Duration,
    ) -> Result<(), ReadError> {
        if permit(&self.node.current().state).is_ok() {
            return Ok(());
        }
        Ok(permit(&self.node.inner.reads.state(Freshness::Linearizable, limit).await?.state)?)
    }

    /// Checks permissions that the log does not check, because no command contains their keys.
    pub(crate) async fn require(
        &self,
        permissions: &[Permission],
        limit: Duration,
    ) -> Result<(), ReadError> {
        let permit = |state: &State| {
            permissions.iter().try_for_each(|it| self.principal.permit(state.access(), it))
        };
        self.permit_current(permit, limit).await
    }

    /// Checks what the log leaves to this machine: the ranges that a response contains, and the leases
    /// of all branches. The log checks only those that a key gets.
    fn permit_txn(&self, state: &State, txn: &Txn, reads: &[KeyRange]) -> Result<(), Denied> {
        if !state.access().is_enabled() {
            return Ok(());
        }
        let (by, mut leases) = (self.author(state), BTreeSet::new());
        for range in reads {
            state.access().permit(by.as_ref(), &Permission::ReadRange(range.clone()))?;
        }
        collect_leases(txn, &mut leases);
        leases.into_iter().try_for_each(|id| state.permit_lease_write(by.as_ref(), id))
    }

    /// Evaluates a transaction that writes nothing, without the log.
    ///
    /// # Errors
    ///
    /// If there is no current state within `limit`, or the client may not read the ranges that the answer
    /// contains.
    pub async fn evaluate(
        &self,
        txn: &Txn,
        reads: &[KeyRange],
        limit: Duration,
    ) -> Result<TxnResult, TxnError> {
        let now = self.node.inner.reads.state(Freshness::Linearizable, limit).await?;
        let tree = now.state.tree();
        // This includes the ranges of the conditions.
        let by = self.author(&now.state);
        now.state.access().permit_command(by.as_ref(), &Command::Txn(txn.clone()))?;
        self.permit_txn(&now.state, txn, reads)?;
        let succeeded =
            evaluate(tree, txn).map_err(|refused| TxnError::Refused(RefusedTxn(refused)))?;
        let revision = tree.revision();
        Ok(TxnResult { succeeded, revision, before: Some(tree.clone()) })
    }

    /// Executes a transaction. The log decides whether the client may write its keys. The answer contains
    /// keys of the ranges `reads`.
    ///
    /// # Errors
    ///
    /// If it is refused, or its outcome is not known within `limit`.
    pub async fn execute(
        &self,
        txn: Txn,
        reads: &[KeyRange],
        limit: Duration,
    ) -> Result<TxnResult, TxnError> {
        self.permit_current(|state| self.permit_txn(state, &txn, reads), limit).await?;
        let needs_keys = |step: &TxnStep| matches!(step, TxnStep::Read | TxnStep::Txn(_));
        let ticket =
            txn.steps().any(needs_keys).then(|| self.node.inner.published.take_txn_ticket());
        let outcome = self.propose(Command::Txn(txn), limit).await?;
        match outcome.what {
            OutcomeKind::Rejection(Rejection::Executed { succeeded, revision }) => {
                let index = outcome.position.index;
                let before = ticket.and_then(|ticket| ticket.view(index));
                // A right may have been withdrawn before the transaction. That is no reason to tell the
                // client that nothing was written.
                let permitted = reads.iter().try_for_each(|range| self.permit_range(range));
                permitted.map_err(|_| WriteError::Unknown)?;
                Ok(TxnResult { succeeded, revision, before })
            }
            OutcomeKind::Rejection(rejection) => Err(TxnError::Refused(RefusedTxn(rejection))),
            OutcomeKind::Event(_) | OutcomeKind::Tick => {
                unreachable!("a transaction is executed or refused")
            }
        }
    }

    /// Makes the revisions before this one unreadable for clients of etcd v3. Returns the revision at
    /// which that happened.
    ///
    /// # Errors
    ///
    /// If it is refused, or its outcome is not known within `limit`.
    pub async fn compact(&self, revision: Revision, limit: Duration) -> Result<Revision, TxnError> {
        let result = self.submit(Command::Compact { revision }, limit).await?;
        match result.outcome.into_event() {
            Ok(_) => Ok(result.revision),
            Err(rejection) => Err(TxnError::Refused(RefusedTxn(rejection))),
        }
    }

    /// Returns the ids, names and addresses of the machines, and which of them have no vote.
    ///
    /// # Errors
    ///
    /// If there is no state that is fresh enough within `limit`, or the client is not authenticated.
    pub async fn members(
        &self,
        freshness: Freshness,
        limit: Duration,
    ) -> Result<Vec<(etcd_log::Machine, bool)>, ReadError> {
        let until = Instant::now() + limit;
        drop(self.node.inner.reads.state(freshness, limit).await?);
        let left = until.saturating_duration_since(Instant::now());
        let machines = self.machines(left.max(Duration::from_millis(1))).await?;
        let consensus = &self.node.inner.consensus;
        let with_vote = machines.into_iter().map(|machine| {
            let is_learner = !consensus.is_voter(machine.node);
            (machine, is_learner)
        });
        Ok(with_vote.collect())
    }
}

/// Adds the leases that the puts of a transaction name, in all of its branches.
fn collect_leases(txn: &Txn, leases: &mut BTreeSet<LeaseId>) {
    for step in txn.steps() {
        match step {
            TxnStep::Put { lease: PutLease::Lease(id), .. } => drop(leases.insert(*id)),
            TxnStep::Txn(nested) => collect_leases(nested, leases),
            _ => {}
        }
    }
}

impl From<ReadError> for TxnError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Unavailable(unavailable) => unavailable.into(),
            ReadError::Denied(denied) => denied.into(),
        }
    }
}

impl From<Denied> for TxnError {
    fn from(denied: Denied) -> Self {
        Self::Refused(RefusedTxn(Rejection::Denied(denied)))
    }
}

impl From<Unavailable> for TxnError {
    fn from(unavailable: Unavailable) -> Self {
        Self::Write(unavailable.into())
    }
}
