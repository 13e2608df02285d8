//! Where a watch from an index begins.
//!
//! An expiry has no index of its own, but that of the command before it:
//!
//! ```text
//! #6 set /lock      #6 expire /lock      #7 set /other
//!                 ▲                    ▲
//!                 │                    └ a watch from #7 that is created after the expiry
//!                 └ a watch from #7 that waits already
//! ```
//!
//! Clients continue with the index of their last event plus one. Such a watch has to return an expiry that
//! happens while it waits, or a client would wait for ever on a free lock. It must not return one that
//! this machine has applied before, or the client would get the same expiry again and again.

use etcd_log::{EventNumber, Index};
use etcd_projections::{State, TreeChange, TreeEvent, WatchRing};

/// The index before which a watch skips events.
#[derive(Clone, Copy, Debug)]
pub(super) enum FirstIndex {
    /// Each event after the cursor belongs to the watch.
    Any,
    /// The command was applied before the watch was created.
    Applied(Index),
    /// The command was not applied when the watch was created. Its cursor began after the newest event.
    Awaited(Index),
}

impl FirstIndex {
    /// Returns the lowest index that an event of the watch can have.
    pub(super) fn lowest(self) -> Index {
        match self {
            Self::Any => Index(0),
            Self::Applied(index) => index,
            Self::Awaited(index) => Index(index.0.saturating_sub(1)),
        }
    }

    /// Returns whether the index and the kind of an event show that it belongs to the watch.
    pub(super) fn admits(self, event: &TreeEvent) -> bool {
        match self {
            Self::Any => true,
            Self::Awaited(index) if is_expiry(event) => event.index.next() >= index,
            Self::Applied(index) | Self::Awaited(index) => event.index >= index,
        }
    }

    /// Returns whether the ring has dropped events that tell where the watch begins.
    pub(super) fn needs_events_before(self, ring: &WatchRing) -> bool {
        matches!(self, Self::Awaited(_)) && !ring.reaches_back_to(self.lowest())
    }

    /// Returns the number of the watch's first event in the ring of a state; `None` if commands that the watch
    /// skips are still to come.
    ///
    /// All later events belong to the watch too, such as the deletions that follow the expiry of a lease.
    pub(super) fn first_event_in(self, state: &State) -> Option<EventNumber> {
        let position = state.position();
        if position.index < self.lowest() {
            return None;
        }

        let ring = state.ring();
        let mut candidates = ring.events_since(ring.first_at(self.lowest()));
        match candidates.find(|event| self.admits(event)) {
            Some(event) => Some(event.number),
            None => Some(position.event.next()),
        }
    }
}

fn is_expiry(event: &TreeEvent) -> bool {
    matches!(event.change, TreeChange::Expire { .. })
}
