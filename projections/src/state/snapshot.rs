//! Snapshots: the conversion of a state to a sequence of items, and back.
//!
//! A checkpoint consists of a [`SnapshotHeader`], all nodes of the tree, all events of the ring,
//! all request ids, the hashes of passwords and tokens, and staged changes. The other projections are computed from
//! these: deadlines, machines and users from the nodes, and the digest is in the header.
//!
//! Not here: files and checksums. This module only defines how the items are serialized.

use std::sync::Arc;

use etcd_log::{Digest, EventNumber, Index, KeyPath, LogTime, SecretHash, Value};
use serde::{Deserialize, Serialize};

use crate::accounts::access::Access;
use crate::accounts::quotas::Quotas;
use crate::cluster::machines::Machines;
use crate::keys::expiry::ExpiryIndex;
use crate::keys::placeholders::Placeholders;
use crate::keys::revisions::{RevisionCounter, has_revisions};
use crate::keys::staged::{Staged, StagedPart};
use crate::keys::tree::{File, KeyTree, TreeEntry};
use crate::keys::watch_ring::WatchRing;
use crate::model::cluster_value::ClusterValue;
use crate::model::event::TreeEvent;
use crate::model::position::Position;
use crate::model::request::RequestRecord;
use crate::model::revisions::KeyRevisions;
use crate::model::system_keys::account_of;
use crate::pipeline::Projections;
use crate::requests::Requests;
use crate::state::State;
use crate::state::digest::Digester;

/// The metadata of a state, which its items must match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SnapshotHeader {
    /// The position of the state.
    pub position: Position,
    /// The hash over all commits up to this position.
    pub digest: Digest,
    /// The number of nodes in the tree, without the root.
    pub nodes: usize,
    /// The number of events in the ring.
    pub events: usize,
    /// The index of the newest event that was dropped from the ring.
    pub dropped: Index,
    /// The number of request ids; absent if zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub requests: usize,
    /// The newest command whose request id has been evicted; absent if there is none.
    #[serde(default, skip_serializing_if = "is_before_the_first")]
    pub forgotten: Index,
    /// The number of hashes of passwords and tokens; absent if zero.
    #[serde(default, skip_serializing_if = "is_none")]
    pub secrets: usize,
    /// The last event that changed users, roles, tokens or authentication; absent if there is none.
    #[serde(default, skip_serializing_if = "is_before_the_first_event")]
    pub access: EventNumber,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_before_the_first_event(number: &EventNumber) -> bool {
    *number == EventNumber(0)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_before_the_first(index: &Index) -> bool {
    *index == Index(0)
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_none(count: &usize) -> bool {
    *count == 0
}

/// A part of a state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub enum CheckpointItem {
    /// A key with a value.
    File {
        /// The key.
        key: KeyPath,
        /// The value.
        value: Value,
        /// The time at which it expires, as logged time; absent if it does not expire.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline: Option<LogTime>,
        /// The revisions; absent for keys from before log format 7.
        #[serde(default, skip_serializing_if = "KeyRevisions::is_default")]
        revisions: KeyRevisions,
    },
    /// A directory.
    Directory {
        /// The key.
        key: KeyPath,
    },
    /// An event in the ring.
    Event(Arc<TreeEvent>),
    /// The recorded result of a command with a request id.
    Request(#[serde(with = "super::stored_request")] Arc<RequestRecord>),
    /// The hash of a password or token.
    Secret {
        /// The key of the user or token.
        key: KeyPath,
        /// The hash.
        hash: SecretHash,
    },
    /// The revision; absent before the first change in log format 7.
    Revision(RevisionCounter),
    /// A part of a large restore.
    Staged(Arc<StagedPart>),
    /// The last event that has disabled authentication; absent if there is none.
    AuthDisabled(EventNumber),
}

/// The error of items that do not match their header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The number of some items is wrong.
    #[error("{what}: found {found}, expected {expected}")]
    Count {
        /// The kind of items.
        what: &'static str,
        /// The number of items.
        found: usize,
        /// The number in the header.
        expected: usize,
    },
    /// The request ids are not in the order of their commands.
    #[error("request ids are not in the order of their commands")]
    Order,
    /// The hashes do not match the users and tokens.
    #[error("passwords and tokens do not match the users")]
    Secrets,
    /// A key of a first state is out of order, or is one of the system and not as the system writes it.
    #[error("the key {} is out of order, or not as the system writes it", .0.escaped())]
    Key(KeyPath),
    /// An index, an event number or a revision of a first state is too large.
    #[error("an index, an event number or a revision is too large")]
    Number,
}

impl State {
    /// Returns the metadata of the state.
    pub fn snapshot_header(&self) -> SnapshotHeader {
        SnapshotHeader {
            position: self.position(),
            digest: self.digest(),
            nodes: self.tree().len(),
            events: self.ring().len(),
            dropped: self.ring().dropped(),
            requests: self.requests().len(),
            forgotten: self.requests().forgotten(),
            secrets: self.access().secrets().count(),
            access: self.access().changed(),
        }
    }

    /// Converts the state to items, in the order that [`Self::from_checkpoint`] requires.
    pub fn checkpoint_items(&self) -> impl Iterator<Item = CheckpointItem> {
        self.items_with(self.tree().files().map(|(key, file)| (key.clone(), file.clone())))
    }

    /// Passes the [items](Self::checkpoint_items) to `sink`, and drops each key after its item. So a copy of
    /// a changing state holds only the replaced values that it has not passed on yet.
    ///
    /// # Errors
    ///
    /// The first one of `sink`.
    pub fn drain_checkpoint_items<E>(
        mut self,
        sink: impl FnMut(CheckpointItem) -> Result<(), E>,
    ) -> Result<(), E> {
        let files = self.projections.tree.take_files();
        self.items_with(files).try_for_each(sink)
    }

    fn items_with(
        &self,
        files: impl Iterator<Item = (KeyPath, File)>,
    ) -> impl Iterator<Item = CheckpointItem> {
        let counter = self.tree().revision_counter();
        let counter = (!counter.is_first()).then_some(CheckpointItem::Revision(counter));
        let directories = self.tree().directories().map(|key| CheckpointItem::Directory { key });
        let files = files.filter_map(|(key, File { node, revisions })| {
            let TreeEntry::File { value, deadline } = node else { return None };
            Some(CheckpointItem::File { key, value, deadline, revisions })
        });
        let nodes = directories.chain(files);
        let events = self.ring().events().map(|event| CheckpointItem::Event(Arc::clone(event)));
        let requests = self
            .requests()
            .records
            .iter()
            .map(|record| CheckpointItem::Request(Arc::clone(record)));
        let secret = |(key, hash): (KeyPath, &SecretHash)| CheckpointItem::Secret {
            key,
            hash: hash.clone(),
        };
        let secrets = self.access().secrets().map(secret);
        let staged = self.staged.parts().cloned().map(CheckpointItem::Staged);
        let access = secrets.chain(self.access().last_disabled.map(CheckpointItem::AuthDisabled));
        counter.into_iter().chain(nodes).chain(events).chain(requests).chain(access).chain(staged)
    }

    /// Drops the state, and calls `step` after every few hundred keys that no copy shares. The caller can
    /// pause there, since freeing much memory at once delays the allocations of other threads.
    pub fn drop_in_steps(self, step: impl FnMut()) {
        self.projections.tree.drop_in_steps(step);
    }

    /// Restores a state. `ring_capacity` is the maximum number of events in the watch ring.
    ///
    /// # Errors
    ///
    /// If the items do not match the header, or are in a wrong order.
    ///
    /// # Panics
    ///
    /// If `ring_capacity` is zero.
    pub fn from_checkpoint(
        header: &SnapshotHeader,
        items: impl IntoIterator<Item = CheckpointItem>,
        ring_capacity: usize,
    ) -> Result<Self, RestoreError> {
        let (mut events, mut requests, mut secrets) = (Vec::new(), Vec::new(), Vec::new());
        let (mut counter, mut staged) = (RevisionCounter::default(), Staged::default());
        let mut placeholders = Placeholders::default();
        let mut last_disabled = None;
        let nodes = items.into_iter().filter_map(|item| {
            match item {
                CheckpointItem::File { key, value, deadline, revisions } => {
                    placeholders.add(&value);
                    return Some((key, TreeEntry::File { value, deadline }, revisions));
                }
                CheckpointItem::Directory { key } => {
                    return Some((key, TreeEntry::Directory, KeyRevisions::default()));
                }
                CheckpointItem::Event(event) => events.push(event),
                CheckpointItem::Request(record) => requests.push(record),
                CheckpointItem::Secret { key, hash } => secrets.push((key, hash)),
                CheckpointItem::Revision(found) => counter = found,
                CheckpointItem::Staged(part) => staged.add(part),
                CheckpointItem::AuthDisabled(event) => last_disabled = Some(event),
            }
            None
        });
        let position = header.position;
        let tree = KeyTree::restore(position, nodes);
        counter.is_active = ClusterValue::of(&tree).is_some_and(has_revisions);
        let tree = tree.counting_from(counter);
        check("nodes of the tree", tree.len(), header.nodes)?;
        check("events of the ring", events.len(), header.events)?;
        check("ids of requests", requests.len(), header.requests)?;
        check("passwords and tokens", secrets.len(), header.secrets)?;
        let expiry = ExpiryIndex::of(&tree);
        let machines = Machines::of(&tree);
        let ring = WatchRing::restore(ring_capacity, position.event, header.dropped, events);
        let requests = Requests::restore(position, header.forgotten, requests);
        let requests = requests.ok_or(RestoreError::Order)?;
        let access = Access::restore(header.access, account_values(&tree), secrets);
        let mut access = access.ok_or(RestoreError::Secrets)?;
        access.last_disabled = last_disabled;
        let quotas = Quotas::restore(&tree);
        let projections =
            Projections { tree, ring, expiry, machines, access, quotas, requests, placeholders };
        let digester = Digester::restore(header.digest);
        Ok(Self { position, projections, staged, digester, ..Self::new(ring_capacity) })
    }
}

pub(super) fn check(what: &'static str, found: usize, expected: usize) -> Result<(), RestoreError> {
    if found == expected { Ok(()) } else { Err(RestoreError::Count { what, found, expected }) }
}

fn account_values(tree: &KeyTree) -> impl Iterator<Item = (&KeyPath, &str, Option<LogTime>)> {
    tree.system_files().filter_map(|(key, node)| match node {
        TreeEntry::File { value, deadline } if account_of(key).is_some() => {
            Some((key, value.as_str()?, *deadline))
        }
        TreeEntry::File { .. } | TreeEntry::Directory => None,
    })
}
