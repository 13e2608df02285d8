//! Views: the keys as they were at one index, for as long as a request reads them.
//!
//! A view is a copy of the key tree, which takes O(1) and shares everything that has not changed
//! since. While it exists, each part of the tree that a write changes is copied once. A view that
//! lasts long may therefore cost as much as the tree itself, so there are few lasting views, and
//! each has a hold (`memory/hold.rs`). A view that is dropped before its request waits for
//! anything is *brief*, and not counted.
//!
//! Reads of history have permits of their own, so that they do not delay listings of the current
//! keys.
//!
//! A view is not the published state: holding that would make each write copy more than the tree.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::memory::{Hold, Pool};
use etcd_log::{LogId, LogTime};
use etcd_projections::{KeyTree, Position, State};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::error::Unavailable;
use crate::publishing::log_clock::LogClock;
use crate::publishing::published::{Published, StateReader};

/// The maximum number of lasting views, and of responses from history.
const MAX_LASTING: usize = 16;

/// The keys at one index.
#[derive(Debug)]
pub struct View {
    /// The keys and their values.
    pub tree: KeyTree,
    /// The position of the state.
    pub position: Position,
    /// The last entry applied; none before the first.
    pub applied: Option<LogId>,
    /// The time for which expiries are computed.
    pub time: LogTime,
    /// The permit of a lasting view.
    permit: Option<ReadPermit>,
}

/// A permit for a large, lasting response. It may hold memory until the permit is dropped.
#[derive(Debug)]
pub struct ReadPermit {
    _slot: OwnedSemaphorePermit,
    /// Its memory.
    pub hold: Hold,
}

impl ReadPermit {
    /// Lets another response begin, and keeps the memory.
    pub fn into_hold(self) -> Hold {
        self.hold
    }
}

impl View {
    /// Makes a view of a state that no writer uses.
    pub fn of(state: &State) -> Self {
        let (tree, position) = (state.tree().clone(), state.position());
        Self { tree, position, applied: None, time: position.time, permit: None }
    }

    /// Replaces the keys, and keeps the permit.
    pub fn with(self, tree: KeyTree) -> Self {
        Self { tree, ..self }
    }

    /// Returns the memory of the reader.
    pub fn hold(&self) -> Hold {
        self.permit.as_ref().map_or_default(|permit| permit.hold.clone())
    }

    /// Drops the keys, except for values of this size, and keeps the permit.
    pub fn into_permit(self, value_bytes: usize) -> Option<ReadPermit> {
        self.permit.inspect(|permit| permit.hold.keep_only(value_bytes))
    }
}

/// Makes views of the published state. Clones share the permits.
#[derive(Clone, Debug)]
pub struct Views {
    published: StateReader,
    clock: LogClock,
    permits: Arc<Semaphore>,
}

impl Views {
    /// Makes the source of views with permits of its own.
    pub fn new(published: StateReader, clock: LogClock) -> Self {
        Self { published, clock, permits: Arc::new(Semaphore::new(MAX_LASTING)) }
    }

    /// Returns a brief view of a state.
    pub fn brief(&self, published: &Published) -> View {
        self.view(published, None)
    }

    /// Returns a lasting view of the newest state once a permit is free. It is never older than a
    /// brief view made before.
    ///
    /// # Errors
    ///
    /// If no permit is free within `timeout`, or no memory.
    pub async fn lasting(&self, timeout: Duration) -> Result<View, Unavailable> {
        self.lasting_with(Hold::BASE_BYTES as u64, timeout).await
    }

    /// As [`Self::lasting`], for a reader that needs this much memory.
    pub async fn lasting_with(&self, bytes: u64, timeout: Duration) -> Result<View, Unavailable> {
        let (until, memory) = (Instant::now() + timeout, self.published.memory());
        let slot = self.slot(until);
        let reserved = async {
            let reserved =
                self.published.reserve_read(usize::try_from(bytes).unwrap_or(usize::MAX));
            timeout_at(until, reserved).await.map_err(|_| Unavailable::NoMemory)
        };
        // A read that waits for much memory must not keep small ones from beginning.
        let (slot, reserved) = if bytes > Hold::BASE_BYTES as u64 {
            let reserved = reserved.await?;
            (slot.await?, reserved)
        } else {
            (slot.await?, reserved.await?)
        };
        let now = self.published.now();
        let hold = memory.hold(now.state.tree(), reserved);
        Ok(self.view(&now, Some(ReadPermit { _slot: slot, hold })))
    }

    /// As [`Self::lasting`], for a reader that must not wait for memory, and so has an allowance.
    pub async fn lasting_with_allowance(
        &self,
        allowance: u64,
        timeout: Duration,
    ) -> Result<View, Unavailable> {
        let slot = self.slot(Instant::now() + timeout).await?;
        let now = self.published.now();
        let hold = self.published.memory().hold_with_allowance(now.state.tree(), allowance);
        Ok(self.view(&now, Some(ReadPermit { _slot: slot, hold })))
    }

    async fn slot(&self, until: Instant) -> Result<OwnedSemaphorePermit, Unavailable> {
        match timeout_at(until, Arc::clone(&self.permits).acquire_owned()).await {
            Ok(Ok(slot)) => Ok(slot),
            // The slots may be taken by reads that wait for memory.
            _ if self.published.memory().is_exhausted(Pool::Reads) => Err(Unavailable::NoMemory),
            _ => Err(Unavailable::Busy),
        }
    }

    fn view(&self, published: &Published, permit: Option<ReadPermit>) -> View {
        let Published { state, applied } = published;
        let position = state.position();
        let (tree, time) = (state.tree().clone(), self.clock.now(position.time));
        View { tree, position, applied: *applied, time, permit }
    }
}
