//! Methods of the state and its projections that take or return outcomes.

use std::sync::Arc;

use etcd_log::{
    Batch, EventNumber, Index, IndexedBatch, KeyPath, KeyRange, LeaseId, LogTime, RaftIndex,
    RequestId, Revision, UserName,
};

use super::from_text;
use super::outcome::{Outcome, OutcomeKind, Projection};
use super::rejection::FirstAnswer;
use crate::accounts::access::Access;
use crate::cluster::machines::Machines;
use crate::keys::expiry::ExpiryIndex;
use crate::keys::tree::KeyTree;
use crate::keys::watch_ring::WatchRing;
use crate::model::commit::Commit;
use crate::model::position::Position;
use crate::model::revisions::EventRevisions;
use crate::replay::ReplayError;
use crate::requests::{Entry, Requests};
use crate::state::State;

/// The revisions around the events of a batch.
#[derive(Clone, Debug, Default)]
#[deprecated(note = "use `KeyChange::revisions`")]
pub struct BatchRevisions(Vec<(EventNumber, EventRevisions)>);

impl BatchRevisions {
    /// Returns those of an event.
    pub fn of(&self, number: EventNumber) -> EventRevisions {
        let at = self.0.binary_search_by_key(&number, |(number, _)| *number);
        at.map_or_default(|at| self.0[at].1)
    }

    /// Returns the number of events.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no events.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// What the outcomes of the last batch lack, until it is taken.
#[derive(Clone, Debug, Default)]
pub(crate) struct LastBatch {
    revisions: BatchRevisions,
    txn_views: Vec<(Index, KeyTree)>,
}

impl State {
    /// Applies the next committed batch, and returns its outcomes.
    #[deprecated(note = "use `State::commit`")]
    pub fn apply(&mut self, batch: &Batch) -> Vec<Outcome> {
        let mut commits = Vec::new();
        self.commit_each(None, Some(batch), |commit, view| commits.push((commit, view)));
        self.outcomes(commits)
    }

    /// Applies the next entry of the log, and returns its outcomes.
    #[deprecated(note = "use `State::commit_entry`")]
    pub fn apply_entry(&mut self, entry: RaftIndex, batch: Option<&Batch>) -> Vec<Outcome> {
        let mut commits = Vec::new();
        self.commit_each(Some(entry), batch, |commit, view| commits.push((commit, view)));
        if batch.is_some() { self.outcomes(commits) } else { Vec::new() }
    }

    /// Applies the next batch of a recorded or opened log, and returns its outcomes.
    #[deprecated(note = "use `State::commit_next`")]
    pub fn replay(&mut self, next: &IndexedBatch) -> Result<Vec<Outcome>, ReplayError> {
        let mut commits = Vec::new();
        self.commit_next_each(next, |commit, view| commits.push((commit, view)))?;
        Ok(self.outcomes(commits))
    }

    /// Returns the revisions around the events of the last batch, once.
    #[deprecated(note = "use `KeyChange::revisions`")]
    pub fn take_revisions(&mut self) -> BatchRevisions {
        std::mem::take(&mut self.last_batch.revisions)
    }

    /// Returns the keys before each transaction of the last batch that reads, with its index, once.
    #[deprecated(note = "use `State::commit_each`")]
    pub fn take_txn_views(&mut self) -> Vec<(Index, KeyTree)> {
        std::mem::take(&mut self.last_batch.txn_views)
    }

    /// Records which entry of the log resulted in this state.
    #[deprecated(note = "use `State::after_entry`")]
    #[must_use]
    pub fn led_to_by(self, entry: Option<RaftIndex>) -> Self {
        self.after_entry(entry)
    }

    fn outcomes(&mut self, commits: Vec<(Commit, Option<KeyTree>)>) -> Vec<Outcome> {
        let (mut outcomes, mut last) = (Vec::new(), LastBatch::default());
        for (commit, view) in commits {
            outcomes.extend(commit.outcomes());
            last.txn_views.extend(view.map(|view| (commit.position.index, view)));
            let counted = commit.changes.iter().filter(|_| self.tree().counts_revisions());
            last.revisions.0.extend(counted.map(|it| (it.event().number, it.revisions())));
        }
        self.last_batch = last;
        outcomes
    }
}

impl KeyTree {
    /// Sets a key in a copy of the tree.
    #[deprecated(note = "use `KeyTree::redo`")]
    pub fn set_value(
        &mut self,
        key: &KeyPath,
        value: Arc<str>,
        lease: Option<LeaseId>,
        revision: Revision,
    ) {
        self.replace(key, Some(etcd_log::Value::from_encoded(value)), lease, revision);
    }

    /// Removes the keys of a range from a copy of the tree.
    #[deprecated(note = "use `KeyTree::redo`")]
    pub fn remove_range(&mut self, range: Option<&KeyRange>) {
        let found = range.into_iter().flat_map(|range| self.keys_in(range));
        for key in found.map(|found| found.key.clone()).collect::<Vec<_>>() {
            self.replace(&key, None, None, self.revision());
        }
    }
}

impl WatchRing {
    /// Returns the revisions around an event; `None` if they are not known here.
    #[deprecated(note = "use `WatchRing::changes_since`")]
    pub fn revisions(&self, number: EventNumber) -> Option<&EventRevisions> {
        self.changes_since(number)?.next().map(|change| &change.revisions)
    }
}

impl Requests {
    /// The maximum number of ids.
    #[deprecated(note = "use `Requests::MAX_IDS`")]
    pub const MOST: usize = Self::MAX_IDS;

    /// The maximum total length of the texts in the outcomes, in bytes.
    #[deprecated(note = "use `Requests::MAX_BYTES`")]
    pub const MOST_BYTES: usize = Self::MAX_BYTES;

    /// Returns the outcome of the first command with this id.
    #[deprecated(note = "use `Requests::get`")]
    pub fn find(
        &self,
        by: Option<&UserName>,
        id: &RequestId,
        time: LogTime,
    ) -> Option<&Arc<FirstAnswer>> {
        self.entry(by, id, time).map(lend)
    }

    /// Returns all records, oldest first.
    #[deprecated(note = "use `Requests::records`")]
    pub fn iter(&self) -> impl Iterator<Item = &Arc<FirstAnswer>> {
        self.entries.iter().map(|entry| lend(entry))
    }
}

fn lend(entry: &Entry) -> &Arc<FirstAnswer> {
    entry.lent.get_or_init(|| Arc::new((&entry.record).into()))
}

/// Implements [`Projection`] by what a projection does with an outcome, besides advancing.
macro_rules! projections {
    ($($projection:ty => |$this:ident, $outcome:ident| $fold:block)*) => {$(
        impl Projection for $projection {
            fn position(&self) -> Position {
                self.position
            }

            fn fold(&mut self, $outcome: &Outcome) {
                let mut position = self.position;
                position.follow($outcome);
                let $this = &mut *self;
                $fold
                self.position = position;
            }
        }
    )*};
}

projections! {
    KeyTree => |tree, outcome| {
        if let Some(event) = outcome.effect() { tree.apply(&from_text(event)); }
    }
    ExpiryIndex => |index, outcome| {
        if let Some(event) = outcome.effect() { index.apply(&from_text(event)); }
    }
    WatchRing => |ring, outcome| {
        if let OutcomeKind::Event(event) = &outcome.what { ring.apply_event(from_text(event)); }
    }
    Machines => |machines, outcome| {
        if let OutcomeKind::Event(event) = &outcome.what { machines.apply(&from_text(event)); }
    }
    Access => |access, outcome| {
        if let OutcomeKind::Event(event) = &outcome.what {
            access.apply(&from_text(event), outcome.secret.as_ref());
        }
    }
    Requests => |requests, outcome| {
        requests.position = outcome.position;
        match (&outcome.requested, outcome.effect(), &outcome.what) {
            (Some(request), Some(event), _) => requests.record(request, Ok(&from_text(event))),
            (Some(request), None, OutcomeKind::Rejection(rejection)) => {
                if let Some(refusal) = rejection.refusal() { requests.record(request, Err(&refusal)); }
            }
            (None, Some(event), _) => requests.count(&from_text(event)),
            (_, None, _) => {}
        }
        requests.evict();
    }
}
