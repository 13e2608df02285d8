//! What an undo does to one key: the only place where an earlier value becomes a change.

use etcd_base::util::lock_holder::names_holder;
use etcd_log::{Index, KeyPath, LeaseId, LogTime, RestoreChange, Revision, Ttl, UserName, Value};
use etcd_projections::{KeyRef, KeyState, Position};

use super::hazard::{Hazard, Warning};
use super::inputs::PlanInputs;
use super::query::TtlPolicy;
use crate::past::diff::NetChange;

/// A key that an undo leaves alone, although it has a change to undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The key.
    pub key: KeyPath,
    /// Why it is left alone.
    pub reason: ConflictReason,
}

impl Conflict {
    /// Returns its hazard, if that is the reason.
    pub fn hazard(&self) -> Option<Hazard> {
        if let ConflictReason::Hazard(warning) = &self.reason { Some(warning.hazard) } else { None }
    }
}

/// Why an undo leaves a key alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConflictReason {
    /// A later command, which is not undone, has set or deleted it.
    Changed {
        /// The last such command.
        index: Index,
        /// Its user.
        by: Option<UserName>,
    },
    /// The source of a mirror has set or deleted it since an earlier plan.
    ChangedInSource,
    /// It has expired since, by itself or with its lease.
    Expired,
    /// Its earlier value is erased.
    Erased,
    /// A client holds a lock or leads an election with it, or waits for that.
    Held,
    /// It has a hazard that the undo does not include.
    Hazard(Box<Warning>),
}

/// A key before the changes that are undone.
pub(in crate::past) struct Earlier {
    /// Its state; `None` if it had no value.
    pub(in crate::past) state: Option<KeyState>,
    /// The position of that state, or of the change that has replaced it.
    pub(in crate::past) position: Position,
    /// The deadline that its lease had then, if leases come back and this one has ended.
    pub(in crate::past) lease_deadline: Option<LogTime>,
    /// What has happened to the key since, and is not undone.
    pub(in crate::past) conflict: Option<ConflictReason>,
    /// Whether the source of a mirror may have written it since a restore.
    pub(in crate::past) is_rewritten: bool,
}

impl Earlier {
    pub(in crate::past) fn new(state: Option<KeyState>, position: Position) -> Self {
        Self { state, position, lease_deadline: None, conflict: None, is_rewritten: false }
    }
}

/// The change of a key that differs from the past.
pub(in crate::past) struct KeyTarget {
    /// The current value, and the one that comes back.
    pub(in crate::past) net: NetChange,
    /// The revisions that have set these two; 0 for an absent key.
    pub(in crate::past) from_revision: Revision,
    pub(in crate::past) to_revision: Revision,
    ttl: Option<Ttl>,
    pub(in crate::past) lease: Option<LeaseId>,
    /// Whether it has or had a lease or a deadline.
    pub(in crate::past) is_temporary: bool,
    pub(in crate::past) is_rewritten: bool,
    /// The length of the chain of owners that have to be written before it.
    pub(in crate::past) depth: u8,
}

impl KeyTarget {
    /// Returns the change that gives a key its earlier state; `None` if it needs none.
    pub(in crate::past) fn of(
        key: &KeyPath,
        earlier: Earlier,
        inputs: PlanInputs<'_>,
    ) -> Result<Option<Self>, ConflictReason> {
        let now = inputs.present.get(key);
        let then = earlier.state.as_ref();
        if then.is_some_and(|then| is_place_in_queue(key, then.lease))
            || (inputs.query.only_deleted && now.is_some())
        {
            return Ok(None);
        }
        if let Some(reason) = earlier.conflict {
            return Err(reason);
        }
        let deletion = Self {
            net: NetChange { key: key.clone(), from: now.map(|now| now.value.clone()), to: None },
            from_revision: now.map_or(Revision(0), |now| now.revisions.modified),
            to_revision: Revision(0),
            ttl: None,
            lease: None,
            is_temporary: now.is_some_and(|now| now.lease.is_some() || now.deadline.is_some())
                || then.is_some_and(|then| then.lease.is_some() || then.deadline.is_some()),
            is_rewritten: earlier.is_rewritten,
            depth: 0,
        };
        match deletion.with_state(earlier, now, inputs)? {
            Some(_) if now.is_some_and(is_held) => Err(ConflictReason::Held),
            target => Ok(target),
        }
    }

    /// Turns a deletion into the change to an earlier state.
    fn with_state(
        self,
        earlier: Earlier,
        now: Option<KeyRef<'_>>,
        PlanInputs { query, present, base, .. }: PlanInputs<'_>,
    ) -> Result<Option<Self>, ConflictReason> {
        let Some(then) = earlier.state else { return Ok(now.and(Some(self))) };
        let deadline = then.deadline.into_iter().chain(earlier.lease_deadline).min();
        let times = (earlier.position.time, base.time);
        let seconds = deadline.and_then(|it| seconds_left(it, query.ttl, times));
        if seconds == Some(0) {
            return Ok(now.and(Some(self)));
        }
        if then.value.is_erased() {
            return Err(ConflictReason::Erased);
        }
        let ttl = seconds.and_then(Ttl::new);
        let tree = present.tree;
        let exists = |id: LeaseId| tree.leases().get(id).is_some();
        let with_leases = query.includes(Hazard::Lease);
        // The source of a mirror grants an ended lease again.
        let lease = then.lease.filter(|id| with_leases && (exists(*id) || tree.mirror().is_some()));
        let has_ended = earlier.lease_deadline.is_some() || lease.is_some_and(|id| !exists(id));
        let is_unchanged = now.filter(|now| *now.value == then.value).is_some_and(|now| {
            let is_renewed = deadline.is_some() && now.deadline >= deadline;
            if is_renewed || (has_ended && now.lease.is_some()) {
                // Its owner has written it again, and keeps it alive.
                return true;
            }
            // The time to live can lead to the deadline that the key has anyway.
            let has_deadline = now.deadline == ttl.and(deadline)
                || now.deadline == seconds.map(|seconds| base.time.plus_seconds(seconds));
            has_deadline && (!with_leases || now.lease == lease)
        });
        Ok((!is_unchanged).then(|| Self {
            net: NetChange { to: Some(then.value), ..self.net },
            to_revision: then.revisions.modified,
            ttl,
            lease,
            ..self
        }))
    }

    /// Returns the value that the key gets; `None` if it is deleted.
    pub(in crate::past) fn value(&self) -> Option<&Value> {
        self.net.to.as_ref()
    }

    pub(in crate::past) fn change(&self) -> RestoreChange {
        let key = self.net.key.clone();
        let ttl = self.ttl;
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
fn is_place_in_queue(key: &KeyPath, lease: Option<LeaseId>) -> bool {
    let name = key.as_bytes().rsplit(|byte| *byte == b'/').next();
    lease.is_some_and(|lease| name == Some(format!("{:x}", lease.0).as_bytes()))
}

/// Returns whether a key is such a place, or held by `etcd lock`. Without it, a second client would get the lock.
fn is_held(now: KeyRef<'_>) -> bool {
    is_place_in_queue(now.key, now.lease)
        || (now.deadline.is_some() && now.value.as_str().is_some_and(names_holder))
}
