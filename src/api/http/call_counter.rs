//! Counts the calls on an HTTP/2 connection, to close it when it is idle and its slot is needed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The interval at which a connection is checked for calls.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How many checks in a row a connection may have no calls before it has had one, or while other clients
/// wait for its slot.
const IDLE_CHECKS: u32 = 3;

/// Counts the calls on a connection.
#[derive(Clone, Debug, Default)]
pub(in crate::api) struct CallCounter(Arc<CallCounts>);

#[derive(Debug, Default)]
struct CallCounts {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// A call, until its answer was sent.
#[derive(Debug)]
pub(in crate::api) struct CountedCall(Arc<CallCounts>);

impl CallCounter {
    pub(in crate::api) fn begin(&self) -> CountedCall {
        self.0.begun.fetch_add(1, Ordering::Relaxed);
        CountedCall(Arc::clone(&self.0))
    }

    /// Waits until the connection has had no calls for a while, and its slot is needed.
    pub(in crate::api) async fn until_idle(self, is_contended: impl Fn() -> bool) {
        let (mut last, mut idle) = (0, 0);
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let begun = self.0.begun.load(Ordering::Relaxed);
            let is_idle = begun == last && self.0.ended.load(Ordering::Relaxed) == begun;
            (last, idle) = (begun, if is_idle { idle + 1 } else { 0 });
            if idle >= IDLE_CHECKS && (begun == 0 || is_contended()) {
                return;
            }
        }
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Relaxed);
    }
}
