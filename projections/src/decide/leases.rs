//! Decisions about leases.

use etcd_log::{KeyPath, LeaseChange, LeaseId, LeaseShift, LogFormat, LogTime};

use super::Decision;
use crate::keys::lease_clock::LeaseClock;
use crate::keys::lease_offset::LeaseOffset;
use crate::keys::leases::{Lease, LeaseRecord, Leases};
use crate::keys::tree::KeyTree;
use crate::model::event::TreeChange;
use crate::model::refusal::Refusal;
use crate::model::system_keys::shifted_key;
use crate::model::unknown::unknown_variant;

/// The maximum number of leases, and the first log format in which only the data limit bounds them.
const MAX_LEASES: usize = 100_000;
const UNBOUNDED: LogFormat = LogFormat(10);

/// Decides a change of a lease. A lifetime starts at `time`.
pub(super) fn decide_lease(
    tree: &KeyTree,
    id: LeaseId,
    change: LeaseChange,
    time: LogTime,
) -> Result<Decision<'static>, Refusal> {
    let leases = tree.leases();
    let is_full = leases.len() >= MAX_LEASES && tree.format() < UNBOUNDED;
    match (change, leases.keyed_record(id)) {
        (LeaseChange::Grant(_), Some(_)) => Err(Refusal::LeaseExists(id)),
        (LeaseChange::Grant(_), None) if is_full => Err(Refusal::TooManyLeases),
        (LeaseChange::Grant(ttl), None) => Ok(Decision::Change(leases.start(id, ttl, time))),
        (_, None) => Err(Refusal::LeaseNotFound(id)),
        (LeaseChange::KeepAlive, Some((key, lease))) => {
            let end = LeaseOffset::of(tree).recorded(time.plus_seconds(lease.ttl.get()));
            // The time of a batch can be behind the clock, and that of an earlier extension was not.
            let deadline = lease.deadline.max(end);
            if lease.is_graced {
                let lease = LeaseRecord { deadline, is_graced: false, ..lease };
                return Ok(Decision::Change(leases.set(id, lease)));
            }
            Ok(Decision::Refresh { key: key.clone(), time, deadline })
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

/// Returns the changes of a shift in a batch with this time.
///
/// The deadlines that result do not depend on the offset, which only saves changes. It is zero for as many
/// leases as earlier formats allow, since programs of that time read the deadlines from the keys.
pub(super) fn shift_leases(
    tree: &KeyTree,
    shift: LeaseShift,
    time: LogTime,
) -> Vec<(KeyPath, TreeChange)> {
    let (leases, before) = (tree.leases(), LeaseClock::of(tree));
    let after = LeaseClock { shifted_to: shift.to.max(time), is_fast: shift.fast };
    let from = shift.from.max(time).max(before.shifted_to);
    // The deadline of a lease that has so many nanoseconds left, on a clock with this pace.
    let deadline_in = |nanos: u128, pace: u64| {
        let left = (nanos * u128::from(after.pace())).div_ceil(pace.into());
        let deadline = u64::try_from(u128::from(after.shifted_to.0) + left);
        deadline.map_or(LogTime::MAX, LogTime).min(LogTime::MAX)
    };
    let old_offset = LeaseOffset::of(tree);
    let offset = if leases.len() > MAX_LEASES {
        old_offset.moved(from, after.shifted_to)
    } else {
        LeaseOffset::default()
    };
    let shifted = leases.records().zip(0_u128..).filter_map(|((id, lease), place)| {
        // Their ends differ, so that they need not all end with one batch.
        let in_seconds =
            |seconds: u64| deadline_in(u128::from(seconds) * 1_000_000_000 + place, 10);
        let left = old_offset.deadline(lease.deadline).0.saturating_sub(from.0);
        let moved = deadline_in(left.into(), before.pace()).min(in_seconds(lease.ttl.get()));
        let graced = in_seconds(shift.grace.min(lease.ttl.get()));
        let gets_grace = shift.grace > 0 && !lease.is_graced && graced > moved;
        let deadline = offset.recorded(if gets_grace { graced } else { moved });
        let shifted = LeaseRecord { deadline, is_graced: gets_grace || lease.is_graced, ..lease };
        (shifted != lease).then(|| leases.set(id, shifted))
    });
    let clock = tree.overwriting(shifted_key(), after.to_string());
    [clock].into_iter().chain(offset.change(tree)).chain(shifted).collect()
}
