//! Connects the continuous backup to the state, and to the status of the machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_base::health::BackupFacts;
use etcd_base::metrics::{Readings, catalog};
use etcd_base::util::task;
use etcd_cluster::publishing::published::StateReader;
use etcd_log::{Index, KeyPath, LogTime, NodeId, Value};
use etcd_projections::Erasures;
use etcd_storage::backup::{BackupTask, Cluster};
use tokio::time::Instant;

use super::handle::Node;

impl Node {
    pub(super) fn continuous_backup(&self) -> Option<&BackupTask> {
        self.inner.backup_task.as_ref().filter(|backup| backup.continuous.is_some())
    }

    /// Starts the continuous backup and its upkeep, if there is one.
    pub(super) fn maintain_backup(&self, reached: LogTime) {
        let Some(backup) = self.continuous_backup() else { return };
        let is_sole_member = self.inner.consensus.sole_member_since().is_some();
        task::spawn(backup.clone().run(self.inner.metrics.clone(), is_sole_member));
        let published = self.inner.published.clone();
        let woken = backup.clone();
        // A series is cleaned only once it has the erasure.
        task::spawn(async move {
            let mut seen = Index(0);
            while published.until_erasure_after(seen).await {
                seen = published.index();
                woken.wake();
            }
        });
        let cluster = Box::new(PublishedCluster(self.inner.published.clone()));
        let shutdown = self.shutdown();
        task::spawn(backup.clone().maintain(reached, cluster, move || shutdown.has_begun()));
    }

    /// Sends the rest of the log to that backup, as far as that is possible before a deadline.
    pub async fn finish_backup(&self, deadline: Instant) {
        if let Some(backup) = self.continuous_backup() {
            backup.finish(deadline).await;
        }
    }

    /// Returns how current and how complete that backup is.
    pub(super) fn backup_facts(&self) -> Option<BackupFacts> {
        let backup = self.continuous_backup()?;
        let settings = backup.continuous.as_ref()?;
        let checked = backup.checked();
        Some(BackupFacts {
            age_seconds: self.inner.metrics.backup_age().unwrap_or_default().as_secs(),
            interval_seconds: settings.interval.as_secs(),
            pending: !self.inner.metrics.has_backed_up(),
            oldest_index: checked.oldest,
            oldest_time: checked.oldest_time.map(LogTime::to_utc),
            verified_seconds: checked.verified.map(|since| since.elapsed().as_secs()),
            unverified_seconds: checked.verified.unwrap_or(backup.started).elapsed().as_secs(),
            check_seconds: settings.check_interval.as_secs(),
            unusable: checked.unusable,
            damage: checked.damage.or(checked.loss),
            failure: checked.failure,
        })
    }

    /// Reads how far back a restore reaches, and when that was verified.
    pub(super) fn read_backup(&self, read: &mut Readings) {
        let Some(backup) = self.backup_facts() else { return };
        if let Some(Index(oldest)) = backup.oldest_index {
            read.count(&catalog::BACKUP_OLDEST_INDEX, oldest);
        }
        if let Some(time) = backup.oldest_time {
            read.count(&catalog::BACKUP_OLDEST_TIME, time.timestamp().unsigned_abs());
        }
        if let Some(seconds) = backup.verified_seconds {
            read.seconds(&catalog::BACKUP_VERIFIED_AGE, Duration::from_secs(seconds));
        }
    }
}

/// What the upkeep of a backup reads of the published state.
struct PublishedCluster(StateReader);

impl Cluster for PublishedCluster {
    fn members(&self) -> BTreeSet<NodeId> {
        self.0.machines().iter().map(|machine| machine.node).collect()
    }

    fn erasures(&self) -> Arc<Erasures> {
        self.0.erasures()
    }

    fn value(&self, key: &KeyPath) -> Option<Value> {
        self.0.now().state.tree().value(key).cloned()
    }
}
