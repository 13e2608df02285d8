//! Decisions about leases.

use etcd_log::{KeyPath, LeaseChange, LeaseId, LogTime};

use super::Decision;
use crate::keys::leases::{Lease, Leases};
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::lease_key;
use crate::model::unknown::unknown_variant;

/// The maximum number of leases. A new leader extends all of them with one command.
const MAX_LEASES: usize = 100_000;

/// Decides a change of a lease. A lifetime starts at `time`.
pub(super) fn decide_lease(
    leases: Leases<'_>,
    id: LeaseId,
    change: LeaseChange,
    time: LogTime,
) -> Result<Decision<'static>, Refusal> {
    match (change, leases.get(id)) {
        (LeaseChange::Grant(_), Some(_)) => Err(Refusal::LeaseExists(id)),
        (LeaseChange::Grant(_), None) if leases.len() >= MAX_LEASES => Err(Refusal::TooManyLeases),
        (LeaseChange::Grant(ttl), None) => Ok(Decision::Change(leases.start(id, ttl, time))),
        (_, None) => Err(Refusal::LeaseNotFound(id)),
        (LeaseChange::KeepAlive, Some(lease)) => {
            // The time of a batch can be behind the clock, and that of an earlier extension was not.
            let deadline = lease.deadline.max(time.plus_seconds(lease.ttl.get()));
            Ok(Decision::Refresh { key: lease_key(id), time, deadline })
        }
        (LeaseChange::Revoke, Some(_)) => Ok(Decision::EndLease(leases.end(id))),
        (change, _) => unknown_variant(&change),
    }
}

/// Returns the changes that give each lease its whole lifetime from a time on.
pub(super) fn extend_leases(
    leases: Leases<'_>,
    from: LogTime,
) -> Result<Vec<(KeyPath, TreeChange)>, Refusal> {
    // Their ends differ, so that they need not all end with one batch.
    let extended = leases.ids().zip(from.0..).filter_map(|(id, from)| {
        let (from, Lease { ttl, deadline }) = (LogTime(from), leases.get(id)?);
        (from.plus_seconds(ttl.get()) > deadline).then(|| leases.start(id, ttl, from))
    });
    let changes: Vec<_> = extended.collect();
    if changes.is_empty() { Err(Refusal::NothingToDo) } else { Ok(changes) }
}
