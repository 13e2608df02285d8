//! Tells the continuous backup what it needs of the state: members and erasures.

use std::sync::Arc;

use etcd_log::{Index, LogTime};

use super::handle::Node;
use crate::util::task;

impl Node {
    /// Starts the tasks that erase in the continuous backup and shorten it, if there is one.
    pub(super) fn maintain_backup(&self, reached: LogTime) {
        let backup = self.inner.backup_task.clone();
        let Some(backup) = backup.filter(|backup| backup.always.is_some()) else { return };
        let published = self.inner.published.clone();
        let wake = Arc::clone(&backup.wake);
        // The draft of the newest file has the erased values, until the erasure is copied and ends that file.
        task::spawn(async move {
            let mut seen = Index(0);
            while published.until_erasure_after(seen).await {
                seen = published.index();
                wake.notify_one();
            }
        });
        let published = self.inner.published.clone();
        let members = move || published.machines().iter().map(|machine| machine.node).collect();
        let shutdown = self.shutdown();
        task::spawn(backup.maintain(reached, members, move || shutdown.has_begun()));
    }
}
