//! The details of this machine and of the others, for `etcd status`.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::health::{self, Limit};
use etcd_base::retention_types::HistoryStatus;
use etcd_base::util::task;
use etcd_cluster::peers::{Details, ErasureStatus, Request, Response, history_lost_with};
use etcd_log::{Index, NodeId};
use etcd_storage::backup::BackupTask;
use etcd_storage::directory::release::Release;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::Node;

/// How long another machine may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Returns the details of a machine; `None` if it does not respond.
    pub(super) async fn details_of(&self, node: NodeId) -> Option<Details> {
        if node == self.inner.consensus.me() {
            return Some(self.details());
        }
        match self.inner.peers.ask(node, &Request::Details, &[], RESPONSE_TIMEOUT).await {
            Ok(Response::Details(details)) => Some(*details),
            Ok(_) | Err(_) => None,
        }
    }

    /// Runs the removal of a machine. The leader then logs the history that only that one had. It asks the
    /// machines meanwhile, so that the removal waits for none of them.
    pub(super) async fn logging_lost_history<T, E>(
        &self,
        name: &Arc<str>,
        removal: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let is_removed = *name == self.inner.members.name_of(self.inner.consensus.me());
        let keeps_all = !is_removed && self.inner.past.oldest() <= Index(1);
        if !self.inner.consensus.leads() || keeps_all {
            return removal.await;
        }
        let (succeeded, success) = oneshot::channel();
        let machines = self.inner.published.machines();
        let this = self.clone();
        let name = Arc::clone(name);
        task::spawn(async move {
            let this = &this;
            let asked = machines.iter().map(|machine| async move {
                Some((machine.name.to_string(), this.details_of(machine.node).await?))
            });
            let details = join_all(asked).await.into_iter().flatten().collect();
            if let Some(warning) = history_lost_with(&name, details)
                && success.await.is_ok()
            {
                tracing::warn!("{warning}");
            }
        });
        let removed = removal.await?;
        let _has_no_warning = succeeded.send(());
        Ok(removed)
    }

    /// Returns the details of this machine.
    pub(super) fn details(&self) -> Details {
        let facts = self.facts();
        let conditions = health::conditions(&facts);
        let bytes = self.current().state.quotas().total();
        Details {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            compatible_with: self.compatible_release().map(|release| release.to_string()),
            bytes,
            authentication: self.access().is_enabled(),
            backup: facts.backup,
            certificates: facts.certificates,
            authorities: facts.authorities,
            disk_free_bytes: self.inner.disk.free_bytes(),
            limit: facts.root_quota.into_iter().chain(facts.data_limit).reduce(Limit::fuller),
            conditions,
            erasure: self.erasure_status(),
            history: Some(Box::new(self.history_status())),
            mirror: self.recording().map(Box::new),
        }
    }

    /// Returns the release of `--compatible-with`, if that can read the log.
    pub fn compatible_release(&self) -> Option<Release> {
        let release = self.inner.members.identity.compatible_with?;
        (self.inner.published.format() <= release.log_format).then_some(release)
    }

    /// Returns the kept history. Its status is renewed once a second, and must not claim what a machine
    /// lacks that has just joined.
    pub(super) fn history_status(&self) -> HistoryStatus {
        let status = self.inner.upkeep.history_status();
        let oldest_index = self.inner.past.oldest();
        if oldest_index > status.oldest_index {
            return HistoryStatus { oldest_index, oldest_time: None, ..status };
        }
        status
    }

    fn erasure_status(&self) -> Option<ErasureStatus> {
        let erasures = Some(self.inner.published.erasures()).filter(|all| !all.is_empty())?;
        let backup = self.inner.backup_task.as_ref().and_then(BackupTask::cleanliness);
        Some(ErasureStatus {
            newest: erasures.last(),
            done: self.erased(),
            due_seconds: self.inner.upkeep.erasure_due().map(|due| due.as_secs()),
            backup: backup.as_ref().map(|backup| backup.done),
            backup_obstacle: backup.and_then(|backup| backup.obstacle),
        })
    }
}
