//! The state: all projections, and the only function that updates them.
//!
//! Running machines, restarts, watches on old events and the log tools all use [`State::apply`], so
//! there is only one implementation.

mod lease_ends;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use etcd_log::{
    Batch, Check, ClusterId, Command, Digest, IdempotentCommand, Index, KeyPath, LeaseChange,
    LeaseId, LogFormat, LogTime, RaftIndex, SecretHash, UserName,
};

use crate::access::Access;
use crate::cluster::{ActiveFormat, ClusterValue};
use crate::decide::{Decided, decide, decide_step};
use crate::decide_accounts::AccountChanges;
use crate::digest::Digester;
use crate::event::{Change, Event};
use crate::expiry::ExpiryIndex;
use crate::key_tree::KeyTree;
use crate::machines::Machines;
use crate::outcome::{Outcome, OutcomeKind, Position, Projection as _, Rejection, Requested};
use crate::quotas::Quotas;
use crate::requests::Requests;
use crate::revisions::BatchRevisions;
use crate::skipped::Skipped;
use crate::system_keys::skipped_key;
use crate::trail::Trail;
use crate::watch_ring::WatchRing;

/// The error of a state that differs from the one of a batch's proposer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{at} the state has digest {}, the proposer's had {}; at {}, expected {}",
    stands.0.digest, stands.1.digest, stands.0, stands.1
)]
pub struct Diverged {
    at: CheckedAt,
    /// The actual and the expected position and digest.
    stands: Box<(StateDigest, StateDigest)>,
}

/// The position of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckedAt {
    Entry(RaftIndex),
    Command(Index),
}

impl fmt::Display for CheckedAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(entry) => write!(f, "after entry {entry}"),
            Self::Command(index) => write!(f, "after command {index}"),
        }
    }
}

/// A position and the digest there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StateDigest {
    position: Position,
    digest: Digest,
}

impl fmt::Display for StateDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { index, event, time } = self.position;
        write!(f, "command {index}, event {event}, {time}")
    }
}

/// The projections that a snapshot contains.
pub(crate) type Folds = (KeyTree, WatchRing, ExpiryIndex, Machines, Access, Requests, Digester);

/// All state that results from the log up to a position. Cloning is O(1).
#[derive(Clone, Debug)]
pub struct State {
    position: Position,
    pub(crate) tree: KeyTree,
    pub(crate) ring: WatchRing,
    pub(crate) expiry: ExpiryIndex,
    pub(crate) machines: Machines,
    pub(crate) access: Access,
    quotas: Quotas,
    format: ActiveFormat,
    pub(crate) requests: Requests,
    pub(crate) digester: Digester,
    trail: Trail,
    /// The revisions around the events of the last batch, until they are taken.
    revisions: BatchRevisions,
    /// The keys before the transactions of the last batch that read some, until they are taken.
    txn_views: Vec<(Index, KeyTree)>,
}

impl State {
    /// Returns the state before the first command. `ring_capacity` is the maximum number of events
    /// in the watch ring.
    ///
    /// # Panics
    ///
    /// If `ring_capacity` is zero.
    pub fn new(ring_capacity: usize) -> Self {
        Self {
            position: Position::default(),
            tree: KeyTree::default(),
            ring: WatchRing::new(ring_capacity),
            expiry: ExpiryIndex::default(),
            machines: Machines::default(),
            access: Access::default(),
            quotas: Quotas::default(),
            format: ActiveFormat::default(),
            requests: Requests::default(),
            digester: Digester::default(),
            trail: Trail::default(),
            revisions: BatchRevisions::default(),
            txn_views: Vec::new(),
        }
    }

    /// Combines restored projections to a state.
    pub(crate) fn restore(position: Position, folds: Folds) -> Self {
        let (tree, ring, expiry, machines, access, requests, digester) = folds;
        let format = ActiveFormat::restore(position, &tree);
        let quotas = Quotas::restore(position, &tree);
        Self {
            position,
            tree,
            ring,
            expiry,
            machines,
            access,
            quotas,
            format,
            requests,
            digester,
            trail: Trail::default(),
            revisions: BatchRevisions::default(),
            txn_views: Vec::new(),
        }
    }

    /// Records which entry of the log resulted in this state, for later checks. A restored state
    /// does not know it.
    #[must_use]
    pub fn led_to_by(mut self, entry: Option<RaftIndex>) -> Self {
        if let Some(entry) = entry {
            self.trail.note(entry, self.position, self.digest());
        }
        self
    }

    /// Returns the position of the state.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns the current value of each key.
    pub fn tree(&self) -> &KeyTree {
        &self.tree
    }

    /// Returns the latest events.
    pub fn ring(&self) -> &WatchRing {
        &self.ring
    }

    /// Returns the deadlines of keys.
    pub fn expiry(&self) -> &ExpiryIndex {
        &self.expiry
    }

    /// Returns the registered machines of the cluster.
    pub fn machines(&self) -> &Machines {
        &self.machines
    }

    /// Returns the users, roles and tokens.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// Returns the quotas and the current sizes.
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Returns the request ids with the recorded outcomes.
    pub fn requests(&self) -> &Requests {
        &self.requests
    }

    /// Returns the identity of the cluster; `None` before the first `sync`.
    pub fn cluster(&self) -> Option<ClusterId> {
        ClusterValue::of(&self.tree).map(|value| value.cluster)
    }

    /// Returns the active log format.
    pub fn format(&self) -> LogFormat {
        self.format.get()
    }

    /// Returns the hash over all outcomes so far.
    pub fn digest(&self) -> Digest {
        self.digester.digest()
    }

    /// Returns the last position at which a check has verified the state; `None` if there was no
    /// check.
    pub fn checked(&self) -> Option<Position> {
        self.trail.checked()
    }

    /// Returns the revisions around the events of the last batch, once.
    pub fn take_revisions(&mut self) -> BatchRevisions {
        std::mem::take(&mut self.revisions)
    }

    /// Returns the keys before each transaction of the last batch whose answer needs them, with its
    /// index, once.
    pub fn take_txn_views(&mut self) -> Vec<(Index, KeyTree)> {
        std::mem::take(&mut self.txn_views)
    }

    /// Returns a check for the state after an entry; `None` if that state is no longer recorded.
    pub fn check_after(&self, entry: RaftIndex) -> Option<Check> {
        let (Position { index, event, time }, digest) = self.trail.find(entry)?;
        Some(Check { entry: Some(entry), index, event, time, digest })
    }

    /// Applies the next entry of the log, with its batch if it has one. The caller must have
    /// compared the state with the check in the batch, using [`Self::compare`].
    pub fn apply_entry(&mut self, entry: RaftIndex, batch: Option<&Batch>) -> Vec<Outcome> {
        if let Some(check) = batch.and_then(|batch| batch.check.as_ref()) {
            self.trail.note_check(self.stood(check).map(|stood| stood.position));
        }
        let outcomes = batch.map_or_else(Vec::new, |batch| self.apply(batch));
        self.trail.note(entry, self.position, self.digest());
        outcomes
    }

    /// Applies the next committed batch: advances the log clock, expires due keys, and executes
    /// each command. Returns all outcomes, in order; [`of_commands`](crate::of_commands) selects
    /// those of the commands.
    ///
    /// The clock never goes back: if a batch has an earlier time, it gets the time of the last
    /// batch. Each outcome results in a new position, so a position identifies a state.
    ///
    /// # Panics
    ///
    /// If the batch does not take its [number of indexes](Batch::indexes), which would be a bug.
    pub fn apply(&mut self, batch: &Batch) -> Vec<Outcome> {
        let time = batch.time.max(self.position.time);
        let before = self.position.index;
        (self.revisions, self.txn_views) = Default::default();
        let mut outcomes = Vec::with_capacity(batch.commands.len().max(1));
        while self.expire(time, &mut outcomes) {}
        if batch.is_skip() {
            outcomes.push(self.skip(time));
        } else {
            for command in &batch.commands {
                self.apply_command(command, time, &mut outcomes);
            }
        }
        if outcomes.is_empty() && time > self.position.time {
            let position = self.position.after_clock(time, false);
            outcomes.push(self.fold(Outcome::new(position, OutcomeKind::Tick)));
        }
        // Clients wait for the outcome with the index of their command.
        let decided = self.position.index.0 - before.0;
        assert_eq!(decided, batch.indexes(), "outcomes after {before}");
        outcomes
    }

    /// Records the current state for an entry without a batch, which a stream of batches does not
    /// include.
    pub(crate) fn note_passed(&mut self, entry: Option<RaftIndex>) {
        if let Some(entry) = entry.filter(|entry| self.trail.last() < Some(*entry)) {
            let (position, digest) = (self.position, self.digest());
            self.trail.note(entry, position, digest);
        }
    }

    /// Compares the state after an entry with the one that a proposer had after the same entry.
    /// Both the position and the digest must be equal.
    ///
    /// Succeeds without a comparison if the state after the entry is no longer recorded. If the
    /// check names no entry, compares only if this state is at the position of the check.
    ///
    /// # Errors
    ///
    /// If the states differ: then this machine or the proposer does not have the state that results
    /// from the log.
    pub fn compare(&self, check: &Check) -> Result<(), Diverged> {
        let Some(found) = self.stood(check) else { return Ok(()) };
        let expected = StateDigest { position: position_of(check), digest: check.digest };
        if found == expected {
            return Ok(());
        }
        let at = check.entry.map_or(CheckedAt::Command(check.index), CheckedAt::Entry);
        Err(Diverged { at, stands: Box::new((found, expected)) })
    }

    /// Returns the recorded position and digest that a check must be compared with, if there is
    /// one.
    fn stood(&self, check: &Check) -> Option<StateDigest> {
        let here = || StateDigest { position: self.position, digest: self.digest() };
        match check.entry {
            Some(entry) => {
                let found = self.trail.find(entry);
                found.map(|(position, digest)| StateDigest { position, digest })
            }
            None => (self.position == position_of(check)).then(here),
        }
    }

    fn apply_command(&mut self, command: &Command, time: LogTime, outcomes: &mut Vec<Outcome>) {
        let (by, command) = command.authored();
        let asked = if let Command::As(asked) = command { Some(asked) } else { None };
        let requested = asked.map(|asked| requested(by, asked));
        let behind = self.position.index;
        let commanded = Commanded { by: by.cloned(), requested, behind, time };
        if let Command::Txn(txn) = command {
            if let Err(rejection) = self.execute(&commanded, command, txn, outcomes) {
                outcomes.push(self.refuse(commanded, rejection));
            }
            return;
        }
        let rejection = match self.decide(by, asked, command, time) {
            Ok(Decided::Change(key, change)) => {
                return self.change(&commanded, (key, change), (None, None), outcomes);
            }
            Ok(Decided::Accounts(AccountChanges { changes, mut secret })) => {
                if matches!(command, Command::Lease { .. }) {
                    return self.change_all(&commanded, changes, &BTreeMap::new(), outcomes);
                }
                for change in changes {
                    self.change(&commanded, change, (secret.take(), None), outcomes);
                }
                return;
            }
            Ok(Decided::Steps(steps)) => {
                let before = outcomes.len();
                for step in steps {
                    if let Some(change) = decide_step(&self.tree, step, time) {
                        self.change(&commanded, change, (None, None), outcomes);
                    }
                }
                if outcomes.len() > before {
                    return;
                }
                Rejection::NothingToDo
            }
            Err(rejection) => rejection.by(commanded.by.as_ref()),
        };
        outcomes.push(self.refuse(commanded, rejection));
    }

    /// Skips numbers, and records that in a key.
    fn skip(&mut self, time: LogTime) -> Outcome {
        let position = self.position.after_skip(time);
        let times = Skipped::of(&self.tree).times + 1;
        let skipped = Skipped { times, index: position.index, event: position.event };
        let (key, change) = self.tree.overwriting(skipped_key(), skipped.to_string());
        self.fold(event(position, key, change, None))
    }

    /// Applies the outcome of a command that makes no event.
    fn refuse(&mut self, commanded: Commanded, rejection: Rejection) -> Outcome {
        let position = self.position.after_command(commanded.time, false);
        let refused = Outcome::new(position, OutcomeKind::Rejection(rejection));
        self.fold(Outcome { requested: commanded.requested, ..refused })
    }

    /// Decides what a command does. Rejects retries, commands that the user lacks the right to, and
    /// those that exceed a quota.
    fn decide<'c>(
        &self,
        by: Option<&UserName>,
        asked: Option<&IdempotentCommand>,
        command: &'c Command,
        time: LogTime,
    ) -> Result<Decided<'c>, Rejection> {
        if let Some(refused) = asked.and_then(|asked| self.requests.refuse(by, asked, time)) {
            return Err(refused);
        }
        self.access.permit_command(by, command).map_err(Rejection::Denied)?;
        if let Command::Lease { id, change: LeaseChange::Revoke, .. } = command {
            self.permit_lease_write(by, *id).map_err(Rejection::Denied)?;
        }
        let decided = decide((&self.tree, &self.access), command, time, self.position.index)?;
        self.quotas.permit(&self.tree, &decided)?;
        Ok(decided)
    }

    /// Applies one change of a command, and records the lease that the key has afterwards.
    fn change(
        &mut self,
        commanded: &Commanded,
        (key, change): (KeyPath, Change),
        (secret, lease): (Option<SecretHash>, Option<LeaseId>),
        outcomes: &mut Vec<Outcome>,
    ) {
        let before = self.tree.lease_of(&key);
        let changed = self.happen(commanded, (key.clone(), change), secret);
        if before.is_some() || lease.is_some() {
            self.note_leases(changed.position.event, before, lease);
        }
        outcomes.push(changed);
        if before != lease {
            self.attach(commanded, &key, (before, lease), outcomes);
        }
    }

    /// Applies one change of a command. All its events have the same index. The first one contains
    /// the request id.
    fn happen(
        &mut self,
        commanded: &Commanded,
        (key, change): (KeyPath, Change),
        secret: Option<SecretHash>,
    ) -> Outcome {
        let Commanded { by, requested, behind, time } = commanded;
        let is_first = self.position.index == *behind;
        let (position, requested) = if is_first {
            (self.position.after_command(*time, true), requested.clone())
        } else {
            (self.position.after_clock(*time, true), None)
        };
        let happened = event(position, key, change, by.clone());
        self.fold(Outcome { requested, secret, ..happened })
    }

    /// Applies an outcome to all projections. Returns it with the data for undoing it.
    fn fold(&mut self, outcome: Outcome) -> Outcome {
        self.position.follow(&outcome);
        let (undo, revisions) = self.tree.follow(&outcome);
        if let OutcomeKind::Event(event) = &outcome.what
            && self.tree.counts_revisions()
        {
            self.revisions.push(event.number, revisions);
        }
        self.ring.follow(&outcome, revisions);
        self.expiry.fold(&outcome);
        self.machines.fold(&outcome);
        self.access.fold(&outcome);
        self.quotas.follow(&outcome, &self.tree);
        self.format.fold(&outcome);
        self.requests.fold(&outcome);
        self.digester.follow(&outcome, self.tree.counts_revisions().then_some(revisions));
        Outcome { undo, ..outcome }
    }
}

/// A command that is being applied.
struct Commanded {
    /// The authenticated user.
    by: Option<UserName>,
    /// The client's request, if the command has a request id.
    requested: Option<Arc<Requested>>,
    /// The index of the command before it.
    behind: Index,
    time: LogTime,
}

/// Returns the request of a command with a request id.
fn requested(by: Option<&UserName>, asked: &IdempotentCommand) -> Arc<Requested> {
    let restore =
        if let Command::Restore(restore) = &*asked.command { Some(restore) } else { None };
    let at = restore.map(|restore| restore.at);
    Arc::new(Requested { id: asked.id.clone(), hash: asked.hash, at, by: by.cloned() })
}

/// Returns the position in a check.
fn position_of(check: &Check) -> Position {
    let Check { index, event, time, .. } = *check;
    Position { index, event, time }
}

fn event(position: Position, key: KeyPath, change: Change, by: Option<UserName>) -> Outcome {
    let Position { index, event: number, time } = position;
    let event = Event { number, index, time, key, change, by };
    Outcome::new(position, OutcomeKind::Event(Arc::new(event)))
}
