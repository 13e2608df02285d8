//! The memory that the bodies of all requests, and all unsent responses, may take together.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::util::memory;

/// The memory for the clients of a machine. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    pub(super) requests: MemoryPool,
    /// For the data of HTTP/2 requests that wait for `requests`. That of HTTP/1 stays with the system.
    pub(super) waiting: MemoryPool,
    pub(super) responses: MemoryPool,
}

/// An amount of memory, counted in KiB.
#[derive(Clone, Debug)]
pub(super) struct MemoryPool {
    free: Arc<Semaphore>,
    kib: u32,
}

/// Memory that is reserved until this is dropped.
pub(in crate::api) type Reserved = OwnedSemaphorePermit;

impl MemoryBudget {
    /// Divides the memory of a process: a quarter is for requests, but at least enough for a few of the
    /// largest; an eighth is for those that wait; a sixteenth is for responses, and no more than clients that read need.
    pub(in crate::api) fn of(bytes: u64) -> Self {
        let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX);
        let pool = |kib| MemoryPool { free: Arc::new(Semaphore::new(kib as usize)), kib };
        Self {
            requests: pool((kib / 4).clamp(8 << 10, 1 << 28)),
            waiting: pool((kib / 8).clamp(8 << 10, 1 << 27)),
            responses: pool((kib / 16).clamp(64 << 10, 1 << 20)),
        }
    }
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::of(memory::limit())
    }
}

impl MemoryPool {
    /// Returns whether a further reservation has to wait.
    pub(super) fn is_exhausted(&self) -> bool {
        self.free.available_permits() == 0
    }

    /// Waits for memory. One reservation counts as a quarter of the pool at most, so that it never
    /// needs the memory of all others.
    pub(super) async fn reserve(&self, bytes: usize) -> Reserved {
        let reserved = Arc::clone(&self.free).acquire_many_owned(self.counted_kib(bytes)).await;
        reserved.expect("the semaphore is never closed")
    }

    /// As [`Self::reserve`], if that needs no waiting.
    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reserved> {
        Arc::clone(&self.free).try_acquire_many_owned(self.counted_kib(bytes)).ok()
    }

    fn counted_kib(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(self.kib / 4)
    }
}
