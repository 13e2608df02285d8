//! The memory in which a watch holds large old events.
//!
//! Any watch may hold a small part of the past. For more it needs room. If there is none, it drops all that it
//! has read, waits, and reads again: so no watch waits while it holds what another one waits for.

use etcd_base::memory::{Memory, Pool, Reservation};

/// The room of one watch. It has none at first.
#[derive(Debug, Default)]
pub(super) struct Room {
    reserved: Option<Reservation>,
    /// Whether it was awaited for events that are not read again yet.
    pub(super) is_ahead: bool,
}

impl Room {
    /// Waits for room for events of this size.
    pub(super) async fn wait_for(memory: &Memory, bytes: u64) -> Self {
        Self {
            reserved: Some(memory.reserve(Pool::LargeEvents, size(bytes)).await),
            is_ahead: true,
        }
    }

    /// Grows to this size if that needs no waiting. Otherwise the room is lost.
    pub(super) fn try_to_fit(&mut self, memory: &Memory, bytes: u64) -> bool {
        if self.bytes() < bytes {
            // An empty pool takes any size.
            self.reserved = None;
            self.reserved = memory.try_reserve(Pool::LargeEvents, size(bytes));
        }
        self.bytes() >= bytes
    }

    /// Frees what exceeds a size.
    pub(super) fn shrink_to(&mut self, bytes: u64) {
        if let Some(reserved) = &mut self.reserved {
            reserved.set(reserved.bytes().min(bytes));
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.reserved.as_ref().map_or(0, Reservation::bytes)
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
