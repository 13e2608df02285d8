//! Stores the difference between the log clock and the wall clock, so that it survives a restart.

use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_storage::directory::clock_file::{ClockFile, ClockReading};

use super::Node;

/// The interval at which the clocks are compared. A wall clock that jumps ahead is noticed at the
/// next write.
const INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Stores the difference whenever it changes, until the machine shuts down.
    pub(super) async fn store_clock(self, file: ClockFile, mut stored: Option<ClockReading>) {
        let (mut shutdown, failure_logged) = (self.shutdown(), RateLimit::default());
        if stored.is_none() {
            // A damaged file would be of no use at the next start either.
            let damaged = file.clone();
            let _removed = blocking(move || damaged.write(None)).await;
        }
        loop {
            let is_last = shutdown.has_begun();
            let logged = self.inner.published.logged();
            let reading = self.inner.log_clock.to_store(stored, logged);
            if reading != stored {
                let writer = file.clone();
                match blocking(move || writer.write(reading)).await {
                    Ok(()) => stored = reading,
                    Err(error) if failure_logged.is_due() => {
                        tracing::warn!("cannot store the clock offset: {}", ErrorChain(&error));
                    }
                    Err(_) => {}
                }
            }
            if is_last {
                return;
            }
            tokio::select! {
                () = tokio::time::sleep_until(self.inner.consensus.next_beat(INTERVAL)) => {}
                () = self.inner.log_clock.jumped() => {}
                () = shutdown.begun() => {}
            }
        }
    }
}
