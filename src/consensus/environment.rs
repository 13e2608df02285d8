//! The identity of a machine, and its environment: network, clock, timing, metrics.

use std::sync::Arc;

use etcd_log::{ClusterId, LogFormat, Machine};

use super::timing::Timing;
use crate::metrics::Metrics;
use crate::peers::Connect;
use crate::util::clock::Clock;

/// The identity of a machine.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    /// The cluster that it belongs to.
    pub cluster: ClusterId,
    /// Its node id, name and addresses.
    pub machine: Machine,
    /// The newest log format that this program reads.
    pub reads: LogFormat,
    /// Whether it creates the cluster if its log is empty. Otherwise it waits to be added.
    pub creates_cluster: bool,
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
