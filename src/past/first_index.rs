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
//! happens while it waits, or a client would wait for ever on a free lock. It must not return an earlier
//! one, or the client would get the same expiry again and again.

use etcd_log::{EventNumber, Index};
use etcd_projections::{State, TreeChange, TreeEvent};

/// The index before which a watch skips events.
#[derive(Clone, Copy, Debug)]
pub(super) enum FirstIndex {
    /// There is none: the cursor alone tells where the watch is.
    Passed,
    /// The command was applied before the watch was created.
    Applied(Index),
    /// The command was not applied yet. The cursor is after all events of that time.
    Awaited(Index),
}

impl FirstIndex {
    /// Returns the lowest index that an event of the watch can have.
    pub(super) fn lowest(self) -> Index {
        match self {
            Self::Passed => Index(0),
            Self::Applied(index) => index,
            Self::Awaited(index) => Index(index.0.saturating_sub(1)),
        }
    }

    /// Returns whether an event after the cursor belongs to the watch.
    pub(super) fn admits(self, event: &TreeEvent) -> bool {
        match self {
            Self::Passed => true,
            Self::Applied(index) => event.index >= index,
            Self::Awaited(index) if is_expiry(event) => event.index.next() >= index,
            Self::Awaited(index) => event.index >= index,
        }
    }

    /// Returns the number from which on all events in the ring of a state belong to the watch; `None` if
    /// commands that it skips are still to come.
    ///
    /// That includes the keys of an expired lease, which are deletions that follow its expiry.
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
