//! The round trip from this leader to a majority, without the time that disks and load add.

use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::NodeId;
use tokio::time::Instant;

use crate::consensus::engine::Consensus;

/// The interval of the measurements, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(1);

/// Measures the round trip with heartbeats, which need no disk. Ends with the engine.
pub(in crate::consensus) async fn run(consensus: Consensus) {
    let (mut timer, mut measured_voters) = (consensus.idle_timer(), Vec::new());
    while !consensus.has_stopped() {
        timer.next(INTERVAL).await;
        let (begun, voters) = (Instant::now(), consensus.membership().voters);
        if consensus.probe_quorum_without(NodeId::NONE, |_| true, INTERVAL).await {
            let mut known = lock(&consensus.network.round_trip);
            // Load makes a heartbeat slow far more often than its link does.
            let max = if voters == measured_voters { *known + *known / 32 } else { INTERVAL };
            (*known, measured_voters) = (begun.elapsed().min(max), voters);
        }
    }
}

impl Consensus {
    /// Returns the round trip to the nearest majority; zero until this machine has led.
    pub(crate) fn round_trip(&self) -> Duration {
        *lock(&self.network.round_trip)
    }

    /// Returns how many appends this leader may have in flight to a follower: several on a long link.
    pub(crate) fn max_appends(&self) -> usize {
        self.network.window()
    }
}
