//! The pipeline: every change of a key passes through all projections, in one order.
//!
//! ```text
//! stream of batches ─▶ fold ─▶ event ─▶ key tree ─▶ watch ring ─▶ expiry index ─▶ the smaller folds
//! ```
//!
//! The fold (`state/fold.rs`) decides what a command does, and alone feeds the projections. It gets its batches from
//! one of these streams, and cannot tell them apart:
//!
//! | for | the stream | is applied in |
//! |---|---|---|
//! | a running machine | the entries that Raft commits | `src/cluster/consensus/local_log/state_machine.rs` |
//! | its start | the entries after its checkpoint | the same function |
//! | a replay beside it | the entries on its disk | `src/cluster/publishing/replay.rs` |
//! | a tool, or a test of yours | the batches of a recording or a directory | `src/commands/log/walk.rs`, `read_model/replay.rs` |
//! | the tests of recorded logs | the batches in `tests/recorded` | `tests/durability/recorded.rs` |
//!
//! A projection cannot refuse an event, reads no clock, and does no I/O. So the same log gives the same projections
//! everywhere.
//!
//! Not here: projections of users. A [`ReadModel`](crate::ReadModel) gets the finished commits.

use std::sync::Arc;

use etcd_log::{LeaseId, SecretHash};

use crate::accounts::access::Access;
use crate::accounts::quotas::Quotas;
use crate::cluster::machines::Machines;
use crate::keys::expiry::ExpiryIndex;
use crate::keys::placeholders::Placeholders;
use crate::keys::tree::KeyTree;
use crate::keys::watch_ring::WatchRing;
use crate::model::commit::Commit;
use crate::model::erasure::Erasure;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::key_change::{KeyChange, Undo};
use crate::model::revisions::{EventRevisions, KeyRevisions};
use crate::requests::Requests;

/// A part of the [`State`](crate::State) that is computed from the log, one event at a time.
///
/// Only the state feeds its projections. One of your own implements [`ReadModel`](crate::ReadModel).
pub trait Projection {
    /// Folds in the next event.
    fn fold(&mut self, _step: &mut Step<'_>) {}

    /// Forgets the values that an erasure covers.
    fn forget(&mut self, _erasure: &Erasure) {}

    /// Ends a commit, all of whose events are folded in. A refused command has none.
    fn end_commit(&mut self, _commit: &Commit) {}
}

/// All projections of the store. Cloning is O(1).
#[derive(Clone, Debug)]
pub(crate) struct Projections {
    pub(crate) tree: KeyTree,
    pub(crate) ring: WatchRing,
    pub(crate) expiry: ExpiryIndex,
    pub(crate) machines: Machines,
    pub(crate) access: Access,
    pub(crate) quotas: Quotas,
    pub(crate) requests: Requests,
    pub(crate) placeholders: Placeholders,
}

impl Projections {
    /// Returns the projections of an empty log.
    pub(crate) fn new(ring_capacity: usize) -> Self {
        Self {
            tree: KeyTree::default(),
            ring: WatchRing::new(ring_capacity),
            expiry: ExpiryIndex::default(),
            machines: Machines::default(),
            access: Access::default(),
            quotas: Quotas::default(),
            requests: Requests::default(),
            placeholders: Placeholders::default(),
        }
    }

    /// Feeds an event to every projection. Returns it as a change, with the key before and after it.
    pub(crate) fn feed(&mut self, mut step: Step<'_>) -> KeyChange {
        for projection in self.in_order() {
            projection.fold(&mut step);
        }
        // A new quota, or a new log format, also counts keys that the event has not changed.
        self.quotas.recount_after(step.event(), &self.tree);
        step.change
    }

    /// Tells every projection of an erasure.
    pub(crate) fn forget(&mut self, erasure: &Erasure) {
        for projection in self.in_order() {
            projection.forget(erasure);
        }
    }

    /// Tells every projection that a commit has ended.
    pub(crate) fn end_commit(&mut self, commit: &Commit) {
        for projection in self.in_order() {
            projection.end_commit(commit);
        }
    }

    /// The key tree is first, because it completes the step: only it knows what an event replaces.
    fn in_order(&mut self) -> [&mut dyn Projection; 8] {
        let Self { tree, ring, expiry, machines, access, quotas, requests, placeholders } = self;
        [tree, ring, expiry, machines, access, quotas, requests, placeholders]
    }
}

/// An event on its way through the pipeline.
#[derive(Debug)]
pub struct Step<'s> {
    change: KeyChange,
    details: Details,
    /// The hash of the password or token that the event concerns. No key has it.
    secret: Option<&'s SecretHash>,
}

/// What the fold knows of an event's key, besides its value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Details {
    /// The lease that the key had before.
    pub(crate) released: Option<LeaseId>,
    /// The lease that it has afterwards.
    pub(crate) lease: Option<LeaseId>,
    /// The revisions that it had before, in an etcd that this store takes over.
    pub(crate) inherited: Option<KeyRevisions>,
    /// The revisions that it has afterwards, if a mirror has listed them.
    pub(crate) listed: Option<KeyRevisions>,
}

impl<'s> Step<'s> {
    pub(crate) fn new(event: TreeEvent, details: Details, secret: Option<&'s SecretHash>) -> Self {
        let change = KeyChange::new(Arc::new(event), Undo::default(), EventRevisions::default());
        Self { change, details, secret }
    }

    /// Returns the event.
    pub fn event(&self) -> &TreeEvent {
        self.change.event()
    }
}

impl Projection for KeyTree {
    fn fold(&mut self, step: &mut Step<'_>) {
        let Details { released, lease, inherited, listed } = step.details;
        let (undo, mut revisions) = self.apply(step.event());
        if let Some(before) = inherited {
            self.set_revisions(&step.event().key, before.set_at(revisions.revision));
            revisions.replaced = before;
        }
        if let Some(after) = listed {
            self.set_revisions(&step.event().key, after);
        }

        step.change.undo = undo;
        step.change.revisions = EventRevisions { released, lease, ..revisions };
        step.change.listed = listed.map(Box::new);
    }

    fn end_commit(&mut self, commit: &Commit) {
        self.position = commit.position;
    }
}

impl Projection for WatchRing {
    fn fold(&mut self, step: &mut Step<'_>) {
        // A refresh has no event number of its own, by which a watch could find it.
        if !matches!(step.event().change, TreeChange::Refresh { .. }) {
            self.apply(step.change.clone());
        }
    }

    fn forget(&mut self, erasure: &Erasure) {
        self.erase(erasure);
    }
}

impl Projection for ExpiryIndex {
    fn fold(&mut self, step: &mut Step<'_>) {
        self.apply(step.event());
    }
}

impl Projection for Machines {
    fn fold(&mut self, step: &mut Step<'_>) {
        self.apply(step.event());
    }
}

impl Projection for Access {
    fn fold(&mut self, step: &mut Step<'_>) {
        self.apply(step.event(), step.secret);
    }
}

impl Projection for Quotas {
    fn fold(&mut self, step: &mut Step<'_>) {
        self.apply(step.event());
    }
}

impl Projection for Requests {
    fn forget(&mut self, erasure: &Erasure) {
        self.erase(erasure.upto.index);
    }

    fn end_commit(&mut self, commit: &Commit) {
        self.apply(commit);
    }
}

impl Projection for Placeholders {
    fn fold(&mut self, step: &mut Step<'_>) {
        self.apply(&step.event().change);
    }
}
