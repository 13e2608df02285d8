//! The background work of the event store: the key index, expired files, and the cache of blocks.
//! Nothing that is stored or read waits for it.

use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_log::IoError;
use tokio::time::{Instant, sleep, timeout_at};

use super::store::EventStore;
use crate::directory::disk_space::DiskSpace;

/// The interval at which unused blocks are evicted from the cache.
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);

/// The pause after a file could not be written.
const RETRY: Duration = Duration::from_secs(10);

/// The minimum time between two looks for work, so that not each written block wakes a thread.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

impl EventStore {
    /// Does the background work until it is cancelled, with about half a core at most. Work on another
    /// thread ends soon once `must_stop` holds.
    pub async fn keep_up(
        &self,
        disk: DiskSpace,
        must_stop: impl Fn() -> bool + Clone + Send + 'static,
    ) {
        let mut evict_at = Instant::now();
        loop {
            let (store, disk, must_stop) = (self.clone(), disk.clone(), must_stop.clone());
            let begun = Instant::now();
            let worked = blocking(move || store.upkeep_step(&disk, &must_stop)).await;
            if evict_at <= begun {
                self.cache.evict_unused();
                evict_at = begun + EVICTION_INTERVAL;
            }
            match worked {
                Ok(true) => sleep(begun.elapsed()).await,
                Ok(false) => {
                    let woken = self.upkeep.notified();
                    if self.cache.is_empty() {
                        woken.await;
                    } else {
                        let _woken = timeout_at(evict_at, woken).await;
                    }
                    sleep(LOOK_INTERVAL).await;
                }
                Err(error) => {
                    tracing::debug!("cannot maintain the event store: {}", ErrorChain(&error));
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Does the next piece of work. Returns `false` if there is none.
    pub(super) fn upkeep_step(
        &self,
        disk: &DiskSpace,
        must_stop: &dyn Fn() -> bool,
    ) -> Result<bool, IoError> {
        Ok(self.compact_expired(disk, must_stop)? || self.index_next(disk, must_stop)?)
    }

    /// Notes that there may be work.
    pub(super) fn note_upkeep(&self) {
        self.upkeep.notify_one();
    }
}
