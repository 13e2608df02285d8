//! A member whose history differs from its leader's refuses linearizable reads. Its watches and feeds end, too.
//!
//! ```text
//! a read is refused for that ─▶ watches end, and new ones are refused ─▶ a read passes again ─▶ watches are served
//! ```
//!
//! They end as at a shutdown, so their clients continue on another machine. A read can pass again if it was the leader
//! whose state was damaged, and another one was elected.

use std::time::Duration;

use etcd_cluster::reads_and_writes::{Shutdown, Unavailable};

use super::Node;

/// The interval at which the history is compared again, and how long that may take.
const INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Returns the signal that watches have to end: the machine shuts down, or has another history than its leader.
    pub fn end_of_watches(&self) -> Shutdown {
        self.inner.ends_watches.subscribe().into()
    }

    /// Refuses a new watch on another history. At a shutdown, the watch itself ends.
    pub(super) fn admit_watch(&self) -> Result<(), Unavailable> {
        let ends_watches = *self.inner.ends_watches.borrow();
        if ends_watches && !*self.inner.shutdown.borrow() {
            return Err(Unavailable::NoLeader);
        }
        Ok(())
    }

    /// Keeps the watches ended while the history differs, until the machine shuts down.
    pub(super) async fn guard_watches(self) {
        let barrier = &self.inner.reads.barrier;
        let ends_watches = &self.inner.ends_watches;
        let mut refusals = barrier.refusals_for_history();
        let guarding = async {
            while refusals.changed().await.is_ok() {
                tracing::warn!("ending all watches, as the history differs from the leader's");
                ends_watches.send_replace(true);
                while barrier.pass_to_read(INTERVAL).await.is_err() {
                    tokio::time::sleep(INTERVAL).await;
                }
                refusals.mark_unchanged();
                tracing::info!("serving watches again, as the history agrees with the leader's");
                // Under the lock of the signal, so that a shutdown at the same time is not undone.
                ends_watches.send_modify(|ends| *ends = *self.inner.shutdown.borrow());
            }
        };
        self.shutdown().allows(guarding).await;
    }
}
