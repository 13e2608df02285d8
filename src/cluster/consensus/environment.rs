//! The identity of a machine, and its environment: network, clock, timing, metrics.

use std::sync::Arc;

use etcd_base::metrics::Metrics;
use etcd_base::util::clock::Clock;
use etcd_log::{ClusterId, LogFormat, Machine};
use etcd_storage::directory::release::Release;

use super::timing::Timing;
use crate::peers::Connect;

/// The identity of a machine.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    /// The cluster that it belongs to.
    pub cluster: ClusterId,
    /// Its node id, name and addresses.
    pub machine: Machine,
    /// The newest log format that this program reads.
    pub reads: LogFormat,
    /// The release that must stay able to take its place, if there is one.
    pub compatible_with: Option<Release>,
    /// Whether it creates the cluster if its log is empty. Otherwise it waits to be added.
    pub creates_cluster: bool,
}

impl NodeIdentity {
    /// Returns the newest log format to which this machine lets the cluster rise.
    pub(crate) fn allowed_format(&self) -> LogFormat {
        match self.compatible_with {
            Some(release) => release.log_format.min(self.reads),
            None => self.reads,
        }
    }
}

/// The dependencies of a machine on the outside. Tests replace them.
#[derive(Clone, Debug)]
pub struct Environment {
    /// Connects to other machines.
    pub network: Arc<dyn Connect>,
    /// Addresses to try when the known ones no longer respond.
    pub hints: Vec<String>,
    /// The heartbeat interval and the election timeouts.
    pub timing: Timing,
    /// The wall clock.
    pub clock: Clock,
    /// The metrics.
    pub metrics: Metrics,
}
