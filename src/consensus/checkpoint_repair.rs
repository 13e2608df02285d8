//! Replacing a checkpoint that cannot be sent because its file is damaged or missing.
//!
//! The next regular one is only due after further writes, and those may need the follower that waits for
//! this one. The file is checked only after a failed transfer, since the receiver verifies it anyway.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;

use super::engine::Consensus;
use super::snapshot::Checkpoints;
use crate::storage::checkpoint::check_hash;
use crate::util::blocking::blocking;
use crate::util::error_chain::ErrorChain;

/// The shortest and the longest pause after a check. It doubles while no new checkpoint appears: a write
/// may fail only at its end, for lack of space.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

impl Consensus {
    /// Checks the current checkpoint after failed transfers, and has another one written if necessary.
    /// Ends with the engine.
    pub(super) async fn repair_checkpoints(self, checkpoints: Checkpoints) {
        let mut metrics = self.raft.server_metrics();
        tokio::select! {
            biased;
            () = async { while metrics.changed().await.is_ok() {} } => {}
            () = self.repair_for_ever(&checkpoints) => {}
        }
    }

    async fn repair_for_ever(&self, checkpoints: &Checkpoints) {
        let (shortest, longest) = PAUSE;
        let mut pause = shortest;
        loop {
            self.network.suspect_checkpoint.notified().await;
            let Some(current) = checkpoints.current() else { continue };
            match blocking(move || check_hash(&current.snapshot.file.path)).await {
                Ok(()) => pause = shortest,
                Err(error) => {
                    let error = ErrorChain(&error).to_string();
                    tracing::warn!("writing a new checkpoint for another machine: {error}");
                    // This fails only if openraft has failed, which `failure` reports.
                    let _triggered = self.raft.trigger().snapshot().await;
                }
            }
            tokio::time::sleep(pause).await;
            pause = longest.min(2 * pause);
        }
    }
}
