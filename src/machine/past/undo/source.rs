//! What a mirror adds to the plan of an undo, so that a client can write it to the source.

use std::collections::HashMap;

use etcd_log::{ClusterId, KeyPath, LeaseId, LogTime, Revision, Ttl, Value};
use etcd_projections::{Mirror, Position, lease_key};
use etcd_storage::events::Interest;
use serde::{Deserialize, Serialize};

use super::model::inputs::PlanInputs;
use super::model::key::KeyTarget;
use super::model::present::FoundSource;
use crate::past::error::PastError;
use crate::past::reader::Reader;

/// The state of the source for which an undo is planned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceState {
    /// Its cluster id.
    pub cluster: ClusterId,
    /// The last revision that the mirror has.
    pub revision: Revision,
    /// Whether the source has continued with another history.
    pub diverged: bool,
    /// The time to which relative points in time refer.
    pub time: LogTime,
    /// After a divergence, the etcd that the mirror reaches now, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<FoundSource>,
}

/// What the source needs to make a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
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
    /// Completes changes, which go back to a position.
    pub(super) fn of(
        inputs: PlanInputs<'_>,
        targets: &[KeyTarget],
        at: Position,
    ) -> Result<Option<Self>, PastError> {
        let tree = inputs.present.tree;
        let Some(mirror) = tree.mirror() else { return Ok(None) };
        let Some(cluster) = mirror.source.cluster else { return Ok(None) };
        let leases = targets.iter().filter_map(|target| target.lease);
        let ended = leases.filter(|id| tree.leases().get(*id).is_none());
        let ended = last_lifetimes(inputs.reader, ended.map(lease_key), (at, inputs.base))?;
        let seconds = |id: LeaseId| {
            let ttl = tree.leases().get(id).map(|lease| lease.ttl);
            ttl.or_else(|| *ended.get(&lease_key(id))?).unwrap_or(Mirror::ASSUMED_TTL).get()
        };
        let writes = targets.iter().map(|target| SourceWrite {
            mod_revision: target.from_revision,
            lease: target.lease,
            ttl: target.lease.map(seconds),
        });
        let found = inputs.present.source.map(|keys| keys.source.clone());
        let diverged = mirror.diverged.is_some() || found.is_some();
        let state =
            SourceState { cluster, revision: tree.revision(), diverged, time: inputs.now, found };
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
