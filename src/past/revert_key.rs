//! What a revert does to one key: the only place where an earlier value becomes a change.

use etcd_log::{Index, KeyPath, LeaseId, LogTime, RestoreChange, Ttl, UserName, Value};
use etcd_projections::{KeyState, KeyTree};

use super::diff::NetChange;
use super::revert_query::{RevertQuery, TtlPolicy};

/// A key that a revert leaves alone, although it has a change to undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The key.
    pub key: KeyPath,
    /// Why it is left alone.
    pub reason: ConflictReason,
}

/// Why a revert leaves a key alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConflictReason {
    /// A later command, which is not undone, has set or deleted it.
    Changed {
        /// The last such command.
        index: Index,
        /// Its user.
        by: Option<UserName>,
    },
    /// It has expired since, by itself or with its lease.
    Expired,
    /// Its earlier value is erased.
    Erased,
}

/// A key before the changes that are undone.
pub(super) struct Earlier {
    /// Its state; `None` if it had no value.
    pub(super) state: Option<KeyState>,
    /// The logged time of that state.
    pub(super) time: LogTime,
    /// The deadline that its lease had then, if leases come back and this one has ended.
    pub(super) lease_deadline: Option<LogTime>,
    /// What has happened to the key since, and is not undone.
    pub(super) conflict: Option<ConflictReason>,
}

/// The change of a key that differs from the past.
pub(super) struct KeyTarget {
    /// The current value, and the reverted one.
    pub(super) net: NetChange,
    ttl: Option<Ttl>,
    pub(super) lease: Option<LeaseId>,
    /// Whether the key had a lease, and will never expire.
    pub(super) is_permanent: bool,
}

impl KeyTarget {
    /// Returns the change that gives a key its earlier state; `None` if it needs none.
    pub(super) fn of(
        key: &KeyPath,
        earlier: Earlier,
        query: &RevertQuery,
        (tree, time): (&KeyTree, LogTime),
    ) -> Result<Option<Self>, ConflictReason> {
        let (now, then) = (tree.key_ref(key), earlier.state);
        if then.as_ref().is_some_and(is_place_in_queue) || (query.only_deleted && now.is_some()) {
            return Ok(None);
        }
        if let Some(reason) = earlier.conflict {
            return Err(reason);
        }
        let net = |to| NetChange { key: key.clone(), from: now.map(|it| it.value.clone()), to };
        let deletion =
            || now.map(|_| Self { net: net(None), ttl: None, lease: None, is_permanent: false });
        let Some(then) = then else { return Ok(deletion()) };
        let deadline = then.deadline.into_iter().chain(earlier.lease_deadline).min();
        let seconds = deadline.and_then(|it| seconds_left(it, query.ttl, (earlier.time, time)));
        if seconds == Some(0) {
            return Ok(deletion());
        }
        if then.value.is_erased() {
            return Err(ConflictReason::Erased);
        }
        let ttl = seconds.and_then(Ttl::new);
        let exists = |id: LeaseId| tree.leases().get(id).is_some();
        // The source of a mirror grants an ended lease again.
        let lease =
            then.lease.filter(|id| query.leases && (exists(*id) || tree.mirror().is_some()));
        let has_ended = earlier.lease_deadline.is_some() || lease.is_some_and(|id| !exists(id));
        let is_unchanged = now.filter(|now| *now.value == then.value).is_some_and(|now| {
            if has_ended && now.lease.is_some() {
                // Its owner has written it again, and keeps it alive.
                return true;
            }
            // The time to live can lead to the deadline that the key has anyway.
            let has_deadline = now.deadline == ttl.and(deadline)
                || now.deadline == seconds.map(|seconds| time.plus_seconds(seconds));
            has_deadline && (!query.leases || now.lease == lease)
        });
        let is_permanent = then.lease.is_some() && lease.is_none() && ttl.is_none();
        Ok((!is_unchanged).then(|| Self { net: net(Some(then.value)), ttl, lease, is_permanent }))
    }

    /// Returns the value that the key gets; `None` if it is deleted.
    pub(super) fn value(&self) -> Option<&Value> {
        self.net.to.as_ref()
    }

    pub(super) fn change(&self) -> RestoreChange {
        let (key, ttl) = (self.net.key.clone(), self.ttl);
        match (self.value().cloned(), self.lease) {
            (Some(value), Some(lease)) => RestoreChange::SetLeased { key, value, ttl, lease },
            (Some(value), None) => RestoreChange::set(key, value, ttl),
            (None, _) => RestoreChange::Delete(key),
        }
    }
}

/// Returns the seconds that a key with this deadline gets; `None` if it does not expire.
fn seconds_left(
    deadline: LogTime,
    policy: TtlPolicy,
    (then, now): (LogTime, LogTime),
) -> Option<u64> {
    let since = match policy {
        TtlPolicy::Drop => return None,
        TtlPolicy::Rest => then,
        TtlPolicy::Keep => now,
    };
    Some(deadline.0.saturating_sub(since.0).div_ceil(1_000_000_000))
}

/// Returns whether a key is named after its own lease, as those of locks and elections are. It would
/// hold its lock for a client that has released it.
fn is_place_in_queue(state: &KeyState) -> bool {
    let name = state.key.as_bytes().rsplit(|byte| *byte == b'/').next();
    state.lease.is_some_and(|lease| name == Some(format!("{:x}", lease.0).as_bytes()))
}
