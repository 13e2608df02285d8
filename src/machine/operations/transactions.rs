//! The client's operations on ranges of keys, for the etcd v3 API: read, execute a transaction,
//! compact.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::busy;
use etcd_cluster::publishing::published::StateGuard;
use etcd_cluster::publishing::recent_commits::Receipt;
use etcd_cluster::reads_and_writes::error::{ReadError, Unavailable, WriteError};
use etcd_cluster::reads_and_writes::shutdown::Shutdown;
use etcd_cluster::reads_and_writes::view::{ReadPermit, View};
use etcd_log::{
    ClusterId, Command, KeyPath, KeyRange, LeaseId, NodeId, PutLease, Revision, Term, Txn, TxnStep,
};
use etcd_projections::{
    Access, Commit, Denied, KeyChange, KeyTree, Permission, Refusal, StepResult, Success,
    TxnResult, compacted,
};

use super::client::Client;
use super::reads::Freshness;
use crate::past::{
    CommitStream, CommitsError, PastError, RangeView, RangeWatch, check_complete, in_turn,
};

/// A transaction that compares or reads more ranges takes long to evaluate.
const MANY_RANGES: usize = 1000;

/// The identities that each response of the etcd v3 API has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Responder {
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
}

/// An executed transaction: all that its response is made from.
#[derive(Clone, Debug)]
pub struct TxnReceipt {
    /// The course that it took.
    pub result: TxnResult,
    /// The revision after it.
    pub revision: Revision,
    /// Its commit; `None` if it cannot write, and was not logged.
    commit: Option<Arc<Commit>>,
    /// The keys before it, if it has a step that reads.
    pub keys_before: Option<Arc<KeyTree>>,
}

impl TxnReceipt {
    /// Returns the changes that its steps made, in order.
    pub fn changes(&self) -> impl Iterator<Item = &KeyChange> + Clone {
        self.commit.iter().flat_map(|commit| commit.client_changes())
    }

    /// Returns the number of changes of a transaction with a single write; 0 for any other transaction.
    pub fn count_of_only_step(&self) -> usize {
        if let [StepResult::Wrote(count)] = self.result.steps[..] { count } else { 0 }
    }
}

/// Why a transaction or compaction was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnError {
    /// It was refused, and changed nothing.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It was not answered with a commit.
    #[error(transparent)]
    Write(WriteError),
}

impl Client {
    /// Returns the identities for a response.
    pub fn responder(&self) -> Responder {
        let consensus = &self.node.inner.consensus;
        let (cluster, machine) = (self.node.cluster(), consensus.me());
        Responder { cluster, machine, term: consensus.term() }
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

    /// Returns a signal of when watches have to end.
    pub fn end_of_watches(&self) -> Shutdown {
        self.node.end_of_watches()
    }

    /// Returns the Raft status of this machine. Requires no permission.
    pub fn raft_status(&self) -> RaftStatus {
        let inner = &self.node.inner;
        let applied = inner.published.applied().map_or(0, |id| id.index.0);
        if inner.is_replay {
            // Clients wait for a leader before they read.
            let leader = Some(inner.consensus.me());
            return RaftStatus { leader, last: applied, applied, is_learner: false };
        }
        RaftStatus {
            leader: inner.consensus.leader(),
            last: inner.consensus.last_entry().map_or(0, |id| id.index.0),
            applied,
            is_learner: !self.node.has_vote(),
        }
    }

    /// Returns whether the password or token of the client is no longer valid.
    pub fn has_outdated_credentials(&self) -> bool {
        self.principal.is_outdated(&self.node.summary().access)
    }

    /// Returns a state that is fresh enough, if the client may read a range.
    ///
    /// # Errors
    ///
    /// If there is none within `timeout`, or the client lacks the permission.
    pub async fn read_range(
        &self,
        range: &KeyRange,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<StateGuard, ReadError> {
        self.counters().reads.ranges.inc();
        self.read_permitted(|_| Permission::ReadRange(range.clone()), freshness, timeout).await
    }

    /// Returns a lasting view of the newest state, for a range that takes long to read.
    ///
    /// # Errors
    ///
    /// If no read permit is free within `timeout`, or the client may not read the range.
    pub async fn lasting_range(
        &self,
        range: &KeyRange,
        timeout: Duration,
    ) -> Result<View, ReadError> {
        let view = self.node.inner.reads.views.lasting(timeout).await?;
        self.permit_range(range)?;
        check_complete(&view.tree)?;
        Ok(view)
    }

    /// Checks whether the client may read a range.
    ///
    /// # Errors
    ///
    /// If it may not.
    pub fn permit_range(&self, range: &KeyRange) -> Result<(), Denied> {
        self.require_open()?;
        self.principal.permit(&self.node.summary().access, &Permission::ReadRange(range.clone()))
    }

    /// Reads the keys of a range at an earlier revision. `read` may block, and may be called again.
    ///
    /// # Errors
    ///
    /// If the revision is no longer kept, or the keys are not read within `timeout`.
    pub async fn read_at_revision<T>(
        &self,
        revision: Revision,
        range: &KeyRange,
        timeout: Duration,
        read: impl Fn(RangeView) -> Result<T, PastError>,
    ) -> Result<T, PastError> {
        self.node.inner.past.read_at_revision(revision, range, timeout, read).await
    }

    /// Returns whether the current keys can answer a read of a range at an earlier revision.
    pub fn is_unchanged_since(&self, tree: &KeyTree, range: &KeyRange, revision: Revision) -> bool {
        self.node.inner.past.is_unchanged_since(tree, range, revision)
    }

    /// Watches a range from a revision on, or from the next change. `directory` must contain the range.
    /// Also returns the current revision.
    ///
    /// # Errors
    ///
    /// If the machine serves no reads within `timeout`, or the client may not read the range.
    pub async fn watch_range(
        &self,
        range: KeyRange,
        directory: KeyPath,
        first: Option<Revision>,
        timeout: Duration,
    ) -> Result<(RangeWatch, Revision), ReadError> {
        self.node.inner.reads.startup_gate.wait_until_open(timeout).await?;
        let permit = self.permit(Permission::ReadRange(range.clone()))?;
        Ok(self.node.inner.past.watch_range(range, directory, first, permit))
    }

    /// Streams all commits after a bookmark. Only `root` may, since they contain every value.
    ///
    /// # Errors
    ///
    /// If there is no current state within `timeout`, or the client is not `root`; and then if the
    /// history ends before the bookmark.
    pub async fn commits(
        &self,
        after: etcd_projections::Bookmark,
        timeout: Duration,
    ) -> Result<Result<CommitStream, CommitsError>, ReadError> {
        drop(self.node.inner.reads.state(Freshness::Linearizable, timeout).await?);
        Ok(self.node.inner.past.commits(after, self.permit(Permission::Everything)?))
    }

    /// Reads from a lasting view of the newest state. `read` may block, and is called again if it was short of memory.
    pub async fn read_lasting<T>(
        &self,
        timeout: Duration,
        read: impl Fn(View) -> Result<T, PastError>,
    ) -> Result<T, PastError> {
        let read = |view: View| {
            check_complete(&view.tree)?;
            busy(true, || read(view))
        };
        in_turn(&self.node.inner.reads.views, timeout, |view| ready(read(view))).await
    }

    /// Waits for a permit for a large response, with this much memory for it.
    pub async fn large_permit(
        &self,
        bytes: usize,
        timeout: Duration,
    ) -> Result<Option<ReadPermit>, PastError> {
        self.read_lasting(timeout, |view| {
            view.hold().add(bytes)?;
            Ok(view.into_permit(0))
        })
        .await
    }

    /// Checks permissions in the current state. One that the client lacks may just have been granted
    /// through another machine, so the newest state is waited for before it is refused.
    pub(super) async fn permit_current(
        &self,
        permit: impl Fn(&Access) -> Result<(), Denied>,
        timeout: Duration,
    ) -> Result<(), ReadError> {
        if permit(&self.node.summary().access).is_ok() {
            return Ok(());
        }
        let now = self.node.inner.reads.state(Freshness::Linearizable, timeout).await?;
        Ok(permit(now.state.access())?)
    }

    /// Checks permissions that the log does not check, because no command contains their keys.
    pub async fn require(
        &self,
        permissions: &[Permission],
        timeout: Duration,
    ) -> Result<(), ReadError> {
        let permit = |access: &Access| {
            self.require_open()?;
            permissions.iter().try_for_each(|it| self.principal.permit(access, it))
        };
        self.permit_current(permit, timeout).await
    }

    /// Checks what the log leaves to this machine: the ranges that a response contains, and the leases
    /// of all branches. The log checks only those that a key gets.
    fn permit_txn(&self, access: &Access, txn: &Txn, reads: &[KeyRange]) -> Result<(), Denied> {
        self.require_open()?;
        if !access.is_enabled() {
            return Ok(());
        }
        let by = self.principal.name(access);
        for range in reads {
            access.permit(by.as_ref(), &Permission::ReadRange(range.clone()))?;
        }
        let mut leases = BTreeSet::new();
        collect_leases(txn, &mut leases);
        leases.into_iter().try_for_each(|id| self.permit_lease_write(id))
    }

    /// Checks whether the client may write all keys of a lease.
    pub(super) fn permit_lease_write(&self, id: LeaseId) -> Result<(), Denied> {
        let state = &self.node.current().state;
        state.permit_lease_write(self.author(state).as_ref(), id)
    }

    /// Evaluates a transaction that writes nothing, without the log.
    ///
    /// # Errors
    ///
    /// If there is no current state within `timeout`, or the client may not read the ranges that
    /// the response contains.
    pub async fn evaluate(
        &self,
        txn: &Txn,
        reads: &[KeyRange],
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<TxnReceipt, TxnError> {
        self.reach_source(freshness, timeout).await?;
        let now = self.node.inner.reads.state(freshness, timeout).await?;
        let tree = now.state.tree();
        check_complete(tree)?;
        // This includes the ranges of the conditions.
        let by = self.author(&now.state);
        let result = busy(txn.conditions.len() + reads.len() > MANY_RANGES, || {
            now.state.access().permit_command(by.as_ref(), &Command::Txn(txn.clone()))?;
            self.permit_txn(now.state.access(), txn, reads)?;
            Ok::<_, TxnError>(tree.evaluate(txn)?)
        })?;
        let keys_before = Some(Arc::new(tree.clone()));
        Ok(TxnReceipt { result, revision: tree.revision(), commit: None, keys_before })
    }

    /// Executes a transaction. The log decides whether the client may write its keys. The response
    /// contains keys of the ranges `reads`.
    ///
    /// # Errors
    ///
    /// If it is refused, or its outcome is not known within `timeout`.
    pub async fn execute(
        &self,
        txn: Txn,
        reads: &[KeyRange],
        timeout: Duration,
    ) -> Result<TxnReceipt, TxnError> {
        self.permit_current(|access| self.permit_txn(access, &txn, reads), timeout).await?;
        let Receipt { commit, keys_before } = self.propose(Command::Txn(txn), timeout).await?;
        let Success::Txn(result) = commit.result.clone()? else {
            unreachable!("a transaction is executed or refused")
        };
        // A permission may have been withdrawn before the transaction. That is no reason to tell the
        // client that nothing was written.
        let permitted = reads.iter().try_for_each(|range| self.permit_range(range));
        permitted.map_err(|_| WriteError::Unknown)?;
        Ok(TxnReceipt { result, revision: commit.revision, commit: Some(commit), keys_before })
    }

    /// Proposes a command, and returns the revision after it.
    ///
    /// # Errors
    ///
    /// If it is refused, or its result is not known within `timeout`.
    pub async fn commit(&self, command: Command, timeout: Duration) -> Result<Revision, TxnError> {
        let commit = self.propose(command, timeout).await?.commit;
        Ok(commit.result.as_ref().map(|_| commit.revision).map_err(Refusal::clone)?)
    }
}

/// Adds the leases that the puts of a transaction name, in all of its branches.
fn collect_leases(txn: &Txn, leases: &mut BTreeSet<LeaseId>) {
    for step in txn.steps() {
        match step {
            TxnStep::Put { lease: PutLease::Lease(id), .. }
            | TxnStep::PutBytes { lease: PutLease::Lease(id), .. } => drop(leases.insert(*id)),
            TxnStep::Txn(nested) => collect_leases(nested, leases),
            _ => {}
        }
    }
}

impl From<WriteError> for TxnError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Denied(denied) => denied.into(),
            error => Self::Write(error),
        }
    }
}

impl From<ReadError> for TxnError {
    fn from(error: ReadError) -> Self {
        WriteError::from(error).into()
    }
}

impl From<Denied> for TxnError {
    fn from(denied: Denied) -> Self {
        Self::Refused(Refusal::Denied(denied))
    }
}

impl From<Unavailable> for TxnError {
    fn from(unavailable: Unavailable) -> Self {
        Self::Write(unavailable.into())
    }
}
