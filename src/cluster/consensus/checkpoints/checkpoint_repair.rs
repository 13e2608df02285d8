//! Replacing a checkpoint whose file is damaged, missing, or redacted by an erasure.
//!
//! The next regular one is only due after further writes. Those may need a follower that waits for this one, and
//! without it, a machine that has deleted old history cannot start. The content is checked only after a failed
//! transfer, since the receiver verifies it anyway.

use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_storage::checkpoint::check_hash;
use openraft::async_runtime::WatchReceiver as _;

use super::snapshot::Checkpoints;
use crate::consensus::engine::Consensus;

/// The shortest and the longest pause after a check. It doubles while no new checkpoint appears: a write
/// may fail only at its end, for lack of space.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// The interval at which the file is looked for.
const INTERVAL: Duration = Duration::from_secs(10);

impl Consensus {
    /// Checks the current checkpoint, and has another one written if necessary. Ends with the engine.
    pub(in crate::consensus) async fn repair_checkpoints(self, checkpoints: Checkpoints) {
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
            let failed_transfer = self.network.suspect_checkpoint.notified();
            let is_suspect = tokio::time::timeout(INTERVAL, failed_transfer).await.is_ok();
            let Some(current) = checkpoints.current() else { continue };
            let store = checkpoints.store.clone();
            let file = current.snapshot.file;
            let check = move || {
                if !is_suspect && file.path.exists() {
                    return Ok(());
                }
                store.open_unredacted(&file)?;
                check_hash(&file.path)
            };
            match blocking(check).await {
                Ok(()) if !is_suspect => continue,
                Ok(()) => pause = shortest,
                Err(error) => {
                    let error = ErrorChain(&error).to_string();
                    tracing::warn!("writing a new checkpoint: {error}");
                    // This fails only if openraft has failed, which `failure` reports.
                    let _triggered = self.raft.trigger().snapshot().await;
                }
            }
            tokio::time::sleep(pause).await;
            pause = longest.min(2 * pause);
        }
    }
}
