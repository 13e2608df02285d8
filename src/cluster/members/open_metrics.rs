//! Whether `/metrics` needs a user, once authentication is enabled.
//!
//! In etcd it does not. An upgrade must not open what was closed, so etcd's flags open it only in a cluster
//! that was created with them. Its first machine writes that into the log, before it registers.

use etcd_log::Command;

use super::Members;
use crate::reads_and_writes::WriteError;

/// What the settings of a machine say about access to its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetricsPolicy {
    /// The value of `--open-metrics`. It applies to this machine only.
    pub flag: Option<bool>,
    /// Whether addresses or members are set as for etcd.
    pub is_of_etcd: bool,
}

impl Members {
    /// Sets the policy. Call this once, before the machine registers.
    pub fn set_metrics_policy(&self, policy: MetricsPolicy) {
        self.inner.metrics_policy.get_or_init(|| policy);
    }

    fn metrics_policy(&self) -> MetricsPolicy {
        self.inner.metrics_policy.get().copied().unwrap_or_default()
    }

    /// Returns whether this machine serves its metrics without a user.
    pub fn has_open_metrics(&self) -> bool {
        let MetricsPolicy { flag, is_of_etcd } = self.metrics_policy();
        flag.unwrap_or_else(|| is_of_etcd && self.published.now().state.tree().has_open_metrics())
    }

    /// Logs who may read the metrics, if etcd's flags decide that. Call this after the machine has registered.
    pub fn log_metrics_access(&self) {
        if self.metrics_policy() != (MetricsPolicy { flag: None, is_of_etcd: true }) {
            return;
        }
        if self.has_open_metrics() {
            tracing::info!("as in etcd, /metrics needs no user; --open-metrics=false changes that");
        } else if self.published.access().is_enabled() {
            tracing::info!("unlike in etcd, /metrics needs a user; --open-metrics changes that");
        }
    }

    /// Records the policy in a new cluster. One that is restored from a backup keeps what its log says.
    pub(super) async fn open_metrics_of_new_cluster(&self) -> Result<(), WriteError> {
        let is_new = !self.published.now().state.tree().has_had_machines();
        if is_new && self.metrics_policy().is_of_etcd {
            self.propose_if_readable(Command::OpenMetrics {}).await?;
        }
        Ok(())
    }
}
