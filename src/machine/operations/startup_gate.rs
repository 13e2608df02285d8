//! The startup gate: holds back reads after a start until the state is recent enough.
//!
//! At first a machine only has its last checkpoint and the entries that it knows to be committed.
//! It may have acknowledged more than that before it stopped. Its state is therefore not served
//! until it has been confirmed once:
//!
//! ```text
//! start ─▶ closed ─┬─ a linearizable read succeeds ─▶ overdue keys expire ─▶ open
//!                  └─ there are other machines, but none answers for a few seconds ─▶ open, stale
//! ```
//!
//! A machine without others has everything in its own log, and waits until that is applied, however
//! long it takes. One with others that it cannot reach would otherwise never serve a read.

use std::time::Duration;

use etcd_base::util::task;
use etcd_cluster::consensus::Consensus;
use etcd_cluster::reads_and_writes::read_barrier::Barrier;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Unavailable;
use super::overdue_keys::OverdueKeys;

/// How long a machine waits for others before it serves its state.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long one attempt to confirm the state may take.
const TRY: Duration = Duration::from_secs(1);

/// Whether reads are held back. Clones share the state.
#[derive(Clone, Debug)]
pub(super) struct StartupGate {
    /// Whether the state may be served.
    is_open: watch::Sender<bool>,
}

impl StartupGate {
    /// Returns a gate that holds nothing back.
    pub(super) fn open() -> Self {
        Self { is_open: watch::Sender::new(true) }
    }

    /// Closes the gate, and opens it once the state may be served.
    pub(super) fn start(consensus: Consensus, barrier: Barrier, overdue_keys: OverdueKeys) -> Self {
        let (is_open, _) = watch::channel(false);
        let gate = Self { is_open: is_open.clone() };
        task::spawn(async move {
            let begun = Instant::now();
            while barrier.confirm(TRY).await.is_err() {
                if begun.elapsed() >= TIMEOUT && !consensus.is_alone() {
                    tracing::debug!("serving stale reads: no leader has confirmed the state");
                    is_open.send_replace(true);
                    return;
                }
            }
            overdue_keys.while_expiring().await;
            is_open.send_replace(true);
        });
        gate
    }

    /// Waits until the state may be served, up to `timeout`.
    pub(super) async fn wait_until_open(&self, timeout: Duration) -> Result<(), Unavailable> {
        if *self.is_open.borrow() {
            return Ok(());
        }
        let mut is_open = self.is_open.subscribe();
        let waiting = is_open.wait_for(|is_open| *is_open);
        let waited = tokio::time::timeout(timeout, waiting).await;
        waited.map(drop).map_err(|_| Unavailable::NoLeader)
    }
}
