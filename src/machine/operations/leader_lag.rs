//! How far the time that the leader writes into the log is behind this machine's wall clock.
//!
//! The logged time does not show that, since it is also old if nothing is written. So a follower asks the leader,
//! but only while the logged time is old. A leader cannot notice that its own wall clock is behind.

use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_cluster::publishing::log_clock::MAX_JUMP;
use etcd_log::LogTime;

use super::Node;

/// The interval at which a follower compares the clocks.
const INTERVAL: Duration = Duration::from_secs(5);

impl Node {
    /// Returns the lag, as it was last measured.
    pub(super) fn leader_lag(&self) -> Duration {
        let inner = &self.inner;
        if inner.consensus.leads() { inner.log_clock.lag() } else { *lock(&inner.leader_lag) }
    }

    /// Measures the lag while there are other machines, until this one shuts down.
    pub(super) async fn measure_leader_lag(self) {
        let mut shutdown = self.shutdown();
        let mut timer = self.inner.consensus.idle_timer();
        while shutdown.allows(timer.next(INTERVAL)).await {
            let lag = self.ask_for_lag().await;
            *lock(&self.inner.leader_lag) = lag.unwrap_or_default();
        }
    }

    /// Returns the lag; `None` if it is unknown, or certainly small.
    async fn ask_for_lag(&self) -> Option<Duration> {
        // It is read first, so that a slow response does not count as lag.
        let wall = self.inner.log_clock.wall();
        let lag_of = |time: LogTime| Duration::from_nanos(wall.0.saturating_sub(time.0));
        let logged = self.inner.published.logged();
        if self.inner.consensus.leads() || logged == LogTime(0) || lag_of(logged) <= MAX_JUMP {
            return None;
        }
        let time = self.inner.reads.leader_clock.next().await.ok()?;
        Some(lag_of(time))
    }
}
