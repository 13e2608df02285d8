//! What a mirror adds to the plan of a revert, so that a client can write it to the source.

use std::collections::HashMap;

use etcd_log::{ClusterId, KeyPath, LeaseId, LogTime, Revision, Ttl, Value};
use etcd_projections::{KeyTree, Mirror, Position, lease_key};
use serde::{Deserialize, Serialize};

use super::diff::NetChange;
use super::error::PastError;
use super::reader::Reader;
use crate::storage::events::Interest;

/// The state of the source for which a revert is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceState {
    /// Its cluster id.
    pub cluster: ClusterId,
    /// The last revision that the mirror has.
    pub revision: Revision,
    /// Whether the source has continued with another history.
    pub diverged: bool,
    /// The time to which relative points in time refer.
    pub time: LogTime,
}

/// What the source needs to make a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SourceWrite {
    /// The last revision that has set the key; 0 if it is absent.
    pub mod_revision: Revision,
    /// The lease that the key gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// The lifetime of that lease, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
}

/// The part of a preview that only a mirror has.
#[derive(Debug)]
pub struct SourcePlan {
    /// The state of the source.
    pub state: SourceState,
    /// One for each change, in the same order.
    pub writes: Vec<SourceWrite>,
}

impl SourcePlan {
    /// Completes changes, each with the lease that its key gets. They undo what lies between two positions.
    pub(super) fn of(
        reader: &Reader,
        (changes, leases): (&[NetChange], &[Option<LeaseId>]),
        between: (Position, Position),
        (tree, time): (&KeyTree, LogTime),
    ) -> Result<Option<Self>, PastError> {
        let Some(mirror) = tree.mirror() else { return Ok(None) };
        let Some(cluster) = mirror.source.cluster else { return Ok(None) };
        let ended = leases.iter().flatten().filter(|id| tree.leases().get(**id).is_none());
        let ended = last_lifetimes(reader, ended.map(|id| lease_key(*id)), between)?;
        let seconds = |id: LeaseId| {
            let ttl = tree.leases().get(id).map(|lease| lease.ttl);
            ttl.or_else(|| *ended.get(&lease_key(id))?).unwrap_or(Mirror::ASSUMED_TTL).get()
        };
        let writes = changes.iter().zip(leases).map(|(change, &lease)| SourceWrite {
            mod_revision: tree.key_ref(&change.key).map_or(Revision(0), |it| it.revisions.modified),
            lease,
            ttl: lease.map(seconds),
        });
        let (revision, diverged) = (tree.revision(), mirror.diverged.is_some());
        let state = SourceState { cluster, revision, diverged, time };
        Ok(Some(Self { state, writes: writes.collect() }))
    }
}

/// Returns the lifetimes that the leases with these keys had when they ended.
fn last_lifetimes(
    reader: &Reader,
    keys: impl Iterator<Item = KeyPath>,
    between: (Position, Position),
) -> Result<HashMap<KeyPath, Option<Ttl>>, PastError> {
    let mut found: HashMap<_, Option<Ttl>> = keys.map(|key| (key, None)).collect();
    let Some(leases) = found.keys().next().and_then(KeyPath::parent) else { return Ok(found) };
    reader.visit(between, Interest::Below(leases), |record| {
        if let Some(change) = record.change().filter(|change| change.after().is_none())
            && let Some(ttl @ None) = found.get_mut(&change.event().key)
        {
            // The value of a lease begins with its lifetime.
            let text = change.event().change.prev().and_then(Value::as_str);
            *ttl = text.and_then(|text| text.split(' ').next()?.parse().ok());
        }
        Ok(true)
    })?;
    Ok(found)
}
