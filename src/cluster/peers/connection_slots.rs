//! Connection slots: limits on the connections to the peer port, for each member and for others.
//!
//! ```text
//! new connection ─▶ slot for non-members ─ frame of a member ─▶ slot of that member
//!                     │ too many: the oldest is evicted           │ too many of this member:
//!                     ▼ idle too long: closed                     ▼ its oldest idle one is evicted
//! ```
//!
//! Connections of non-members therefore never displace those of members, and a member whose old
//! connections are dead can always open new ones.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::NodeId;
use tokio::sync::Notify;

/// The maximum number of connections that no member has used yet.
const NON_MEMBERS: usize = 32;

/// The maximum number of connections of each member: a few for requests, and one for each watch
/// whose history it fetches from here.
const PER_MEMBER: usize = 64;

/// The connection slots of a port. Clones share them.
#[derive(Clone, Debug)]
pub struct ConnectionSlots {
    table: Arc<Table>,
}

#[derive(Debug)]
struct Table {
    /// The maximum for non-members, for each member, and in total.
    max: (usize, usize, usize),
    next: AtomicU64,
    /// The slots in use, the oldest first.
    slots: Mutex<Vec<Slot>>,
    last_warning: RateLimit,
}

#[derive(Debug)]
struct Slot {
    number: u64,
    /// The member that uses the connection; `None` until one does.
    member: Option<NodeId>,
    state: Arc<SlotState>,
}

/// The state that the table shares with a [`ConnectionSlot`].
#[derive(Debug)]
struct SlotState {
    is_idle: AtomicBool,
    is_evicted: Notify,
}

/// The slot of one connection. Dropping it frees the slot.
#[derive(Debug)]
pub struct ConnectionSlot {
    slots: ConnectionSlots,
    number: u64,
    /// The first member that used the connection, and usually the only one.
    member: OnceLock<NodeId>,
    state: Arc<SlotState>,
}

impl ConnectionSlots {
    /// Creates slots for `max` connections in total.
    pub fn new(max: usize) -> Self {
        let non_members = NON_MEMBERS.min(max / 4).max(1);
        let per_member = PER_MEMBER.min(max / 4).max(1);
        Self::of((non_members, per_member, max.max(2)))
    }

    /// Creates slots without a limit.
    pub(super) fn unbounded() -> Self {
        Self::of((usize::MAX, usize::MAX, usize::MAX))
    }

    fn of(max: (usize, usize, usize)) -> Self {
        let table = Table {
            max,
            next: AtomicU64::new(0),
            slots: Mutex::default(),
            last_warning: RateLimit::default(),
        };
        Self { table: Arc::new(table) }
    }

    /// Allocates a slot for a new connection. If none is free for non-members, the oldest of theirs
    /// is evicted.
    pub fn take(&self) -> ConnectionSlot {
        let number = self.table.next.fetch_add(1, Ordering::Relaxed);
        let state = Arc::new(SlotState { is_idle: true.into(), is_evicted: Notify::new() });
        let (non_members, _, all) = self.table.max;
        let mut slots = lock(&self.table.slots);
        if slots.iter().filter(|slot| slot.member.is_none()).count() >= non_members {
            evict(&mut slots, |slot| slot.member.is_none());
            if self.table.last_warning.is_due() {
                tracing::warn!(
                    "limit of {non_members} peer connections from non-members reached: closing the oldest for each new one"
                );
            }
        }
        if slots.len() >= all {
            // The port is full: prefer non-members, then idle connections, then the oldest.
            let _evicted = evict(&mut slots, |slot| slot.member.is_none())
                || evict(&mut slots, Slot::is_idle)
                || evict(&mut slots, |_| true);
        }
        slots.push(Slot { number, member: None, state: Arc::clone(&state) });
        drop(slots);
        ConnectionSlot { slots: self.clone(), number, member: OnceLock::new(), state }
    }
}

impl Slot {
    fn is_idle(&self) -> bool {
        self.state.is_idle.load(Ordering::Relaxed)
    }
}

/// Evicts the first slot for which `may_evict` holds. Returns whether there is one.
fn evict(slots: &mut Vec<Slot>, may_evict: impl Fn(&Slot) -> bool) -> bool {
    let Some(at) = slots.iter().position(may_evict) else { return false };
    slots.remove(at).state.is_evicted.notify_one();
    true
}

impl ConnectionSlot {
    /// Assigns the slot to a member. If the member has too many, its oldest idle one is evicted, or
    /// else its oldest.
    pub(super) fn assign_to(&self, member: NodeId) {
        if self.member.get() == Some(&member) {
            return;
        }
        let _first = self.member.set(member);
        let mut slots = lock(&self.slots.table.slots);
        let is_here = |slot: &Slot| slot.number == self.number;
        match slots.iter_mut().find(|slot| is_here(slot)) {
            Some(slot) if slot.member != Some(member) => slot.member = Some(member),
            Some(_) | None => return,
        }
        let (_, per_member, _) = self.slots.table.max;
        let is_its = |slot: &Slot| slot.member == Some(member);
        if slots.iter().filter(|slot| is_its(slot)).count() > per_member {
            let _evicted =
                evict(&mut slots, |slot| is_its(slot) && slot.is_idle() && !is_here(slot))
                    || evict(&mut slots, |slot| is_its(slot) && !is_here(slot));
        }
    }

    /// Returns whether a member has used the connection.
    pub(super) fn is_assigned(&self) -> bool {
        self.member.get().is_some()
    }

    /// Records whether a request is being answered on the connection.
    pub(super) fn set_idle(&self, is_idle: bool) {
        self.state.is_idle.store(is_idle, Ordering::Relaxed);
    }

    /// Waits until the slot is evicted.
    pub async fn evicted(&self) {
        self.state.is_evicted.notified().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        lock(&self.slots.table.slots).retain(|slot| slot.number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn is_evicted(slot: &ConnectionSlot) -> bool {
        slot.evicted().now_or_never().is_some()
    }

    #[test]
    fn non_members_evict_only_non_members() {
        let slots = ConnectionSlots::new(40);
        let member = slots.take();
        member.assign_to(NodeId(1));
        let mut others: Vec<_> = (0..10).map(|_| slots.take()).collect();
        assert!(!others.iter().any(is_evicted));
        for _ in 0..300 {
            others.push(slots.take());
            assert!(is_evicted(&others.remove(0)));
        }
        assert!(!is_evicted(&member) && !others.iter().any(is_evicted));
        // A closed connection frees its slot.
        drop(others.pop());
        let next = slots.take();
        assert!(!others.iter().any(is_evicted) && !is_evicted(&next));
    }

    #[test]
    fn member_evicts_only_its_own_connections() {
        let slots = ConnectionSlots::new(40);
        let take = |member: u64| {
            let slot = slots.take();
            slot.assign_to(NodeId(member));
            slot
        };
        let other = take(2);
        let mut its: Vec<_> = (0..10).map(|_| take(1)).collect();
        its[0].set_idle(false);
        its.push(take(1));
        // The oldest connection is busy, so the second oldest is evicted.
        assert!(is_evicted(&its.remove(1)) && !is_evicted(&its[0]));
        for slot in &its {
            slot.set_idle(false);
        }
        its.push(take(1));
        assert!(is_evicted(&its.remove(0)));
        assert!(!is_evicted(&other) && !its.iter().any(is_evicted));
    }

    #[test]
    fn total_is_bounded() {
        let slots = ConnectionSlots::new(8);
        let connections: Vec<_> = (0..20).map(|_| slots.take()).collect();
        for (member, slot) in (0..).zip(&connections) {
            slot.assign_to(NodeId(member));
        }
        assert!(lock(&slots.table.slots).len() <= 8);
    }
}
