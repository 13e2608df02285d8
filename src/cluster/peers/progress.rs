//! A timeout for streamed requests, which progress renews.
//!
//! A streamed request may take long in total, as long as data arrives. An empty piece only shows
//! that the other machine is alive; it does not count as progress, or a machine that sends nothing
//! else could keep the request open for ever.

use std::future::Future;
use std::io;
use std::time::Duration;

use tokio::time::Instant;

/// A timeout that progress renews.
#[derive(Clone, Copy, Debug)]
pub struct ProgressTimeout {
    timeout: Duration,
    until: Instant,
}

impl ProgressTimeout {
    /// Starts the limit: the first progress must be made within this time.
    pub fn begin(timeout: Duration) -> Self {
        Self { timeout, until: Instant::now() + timeout }
    }

    /// Restarts the limit after progress.
    pub fn renew(&mut self) {
        self.until = Instant::now() + self.timeout;
    }

    /// Waits for a future, but not beyond the limit.
    ///
    /// # Errors
    ///
    /// If the timeout passes first.
    pub async fn wait<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        let waited = tokio::time::timeout_at(self.until, work).await;
        waited.map_err(|_| io::ErrorKind::TimedOut.into())
    }
}
