//! The timeout of a request about the past.
//!
//! The work for a request stops soon after its timeout: readers check the deadline between two
//! chunks. Otherwise repeated requests would pile up.

use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_cluster::reads_and_writes::Unavailable;
use tokio::time::Instant;

use super::error::PastError;

/// When the timeout of a request ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(Instant);

impl Deadline {
    /// Returns the deadline of a timeout that begins now.
    pub(super) fn after(timeout: Duration) -> Self {
        Self(Instant::now() + timeout)
    }

    /// Returns the remaining time.
    pub(super) fn left(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }

    /// Waits for a future. Returns `None` if the deadline passes first.
    pub(super) async fn timeout<T>(self, work: impl Future<Output = T>) -> Option<T> {
        tokio::time::timeout_at(self.0, work).await.ok()
    }

    /// Fails if the deadline has passed.
    pub(super) fn check(self) -> Result<(), Unavailable> {
        if self.0 < Instant::now() { Err(Unavailable::Late) } else { Ok(()) }
    }

    /// Runs blocking work, and returns its result if it is in time. The work must check the
    /// deadline as it goes.
    pub(super) async fn within<T: Send + 'static>(
        self,
        work: impl FnOnce() -> Result<T, PastError> + Send + 'static,
    ) -> Result<T, PastError> {
        let working = blocking(move || {
            self.check()?;
            work()
        });
        self.timeout(working).await.ok_or(Unavailable::Late)?
    }
}
