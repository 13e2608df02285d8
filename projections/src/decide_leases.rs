//! Decisions about leases.
//!
//! A lease is a key of the system with a deadline. Each key that has the lease is recorded below it
//! (`system_keys`).

use std::sync::Arc;

use etcd_log::{KeyPath, LeaseChange, LeaseId, LogTime, Ttl};

use crate::event::{Change, Event};
use crate::key_tree::{KeyTree, TreeNode};
use crate::later::later;
use crate::outcome::{Position, Projection as _, Rejection};
use crate::system_keys::{attached_key, lease_key, leases_key};

/// The maximum number of leases. A new leader extends all of them with one command.
const MOST: usize = 100_000;

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Its lifetime, in seconds.
    pub ttl: Ttl,
    /// The time at which it ends, as logged time.
    pub deadline: LogTime,
}

/// Returns a lease; `None` if it does not exist.
pub fn lease(tree: &KeyTree, id: LeaseId) -> Option<Lease> {
    match tree.get(&lease_key(id))? {
        TreeNode::File { value, deadline: Some(deadline) } => {
            Some(Lease { ttl: value.parse().ok()?, deadline: *deadline })
        }
        TreeNode::File { deadline: None, .. } | TreeNode::Directory => None,
    }
}

/// Returns all leases, sorted by id.
pub fn leases(tree: &KeyTree) -> impl Iterator<Item = LeaseId> {
    let children = tree.children(&leases_key());
    let mut last = None;
    children.filter_map(move |(key, _)| {
        let id = key.name().parse().ok();
        // One with keys is also a directory.
        (std::mem::replace(&mut last, id) != id).then_some(id).flatten()
    })
}

/// Returns the number of leases, in constant time.
pub fn lease_count(tree: &KeyTree) -> usize {
    tree.attachments().leases()
}

/// Returns the keys that have a lease, in byte order.
pub fn keys_of_lease(tree: &KeyTree, id: LeaseId) -> Vec<KeyPath> {
    let mut keys: Vec<_> = attached(tree, id).collect();
    keys.sort_by(|left, right| left.as_str().cmp(right.as_str()));
    keys
}

/// Returns the keys that have a lease, in any order.
pub(crate) fn attached(tree: &KeyTree, id: LeaseId) -> impl Iterator<Item = KeyPath> {
    tree.children(&lease_key(id)).filter_map(|(key, _)| attached_key(key.name()))
}

/// What a lease's command changes.
pub(crate) enum LeaseEffect {
    /// A key of the system.
    Change((KeyPath, Change)),
    /// The lease ends, with its keys.
    Revoke(LeaseId),
}

/// Decides a change of a lease.
pub(crate) fn decide_lease(
    tree: &KeyTree,
    id: LeaseId,
    change: LeaseChange,
    time: LogTime,
) -> Result<LeaseEffect, Rejection> {
    match (change, lease(tree, id)) {
        (LeaseChange::Grant(_), Some(_)) => Err(Rejection::LeaseExists(id)),
        (LeaseChange::Grant(_), None) if lease_count(tree) >= MOST => Err(Rejection::TooManyLeases),
        (LeaseChange::Grant(ttl), None) => Ok(LeaseEffect::Change(set(id, ttl, None, time))),
        (_, None) => Err(Rejection::LeaseNotFound(id)),
        (LeaseChange::KeepAlive, Some(lease)) => Err(refreshed(tree, id, lease, time)),
        (LeaseChange::Revoke, Some(_)) => Ok(LeaseEffect::Revoke(id)),
        (change, _) => later(&change),
    }
}

/// Returns the changes that give each lease its whole lifetime from a time on.
pub(crate) fn extend_leases(tree: &KeyTree, from: LogTime) -> Vec<(KeyPath, Change)> {
    // Their ends differ, so that they need not all end with one batch.
    let extended = leases(tree).zip(from.0..).filter_map(|(id, from)| {
        let from = LogTime(from);
        let Lease { ttl, deadline } = lease(tree, id)?;
        let is_longer = from.plus_seconds(ttl.get()) > deadline;
        is_longer.then(|| set(id, ttl, Some(ttl), from))
    });
    extended.collect()
}

fn set(id: LeaseId, ttl: Ttl, prev: Option<Ttl>, time: LogTime) -> (KeyPath, Change) {
    let text = |ttl: Ttl| Arc::from(ttl.to_string());
    let deadline = Some(time.plus_seconds(ttl.get()));
    (lease_key(id), Change::Set { value: text(ttl), prev: prev.map(text), deadline })
}

/// Returns the outcome of an extension, which makes no event.
fn refreshed(tree: &KeyTree, id: LeaseId, lease: Lease, time: LogTime) -> Rejection {
    let Position { index, event: number, .. } = tree.position();
    // The time of a batch can be behind the clock, and that of an earlier extension was not.
    let deadline = lease.deadline.max(time.plus_seconds(lease.ttl.get()));
    let change = Change::Refresh { deadline };
    let (index, key) = (index.next(), lease_key(id));
    Rejection::Refreshed(Arc::new(Event { number, index, time, key, change, by: None }))
}
