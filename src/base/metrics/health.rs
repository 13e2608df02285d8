//! The results of health checks.

use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts};

use super::{Registry, counted, counted_by, registered};

/// The metrics of `/health`, `/readyz` and `/livez`.
#[derive(Debug)]
pub struct HealthMetrics {
    successes: IntCounter,
    failures: IntCounter,
    last: IntGaugeVec,
    checks: IntCounterVec,
}

impl HealthMetrics {
    pub(super) fn new(all: &Registry) -> Self {
        let help = "Whether a check of /readyz or /livez has passed the last time.";
        let last = IntGaugeVec::new(Opts::new("etcd_server_healthcheck", help), &["type", "name"]);
        let (help, labels) = ("Checks of /readyz and /livez.", ["type", "name", "status"]);
        Self {
            successes: counted(
                all,
                "etcd_server_health_success",
                "Requests to /health that have passed.",
            ),
            failures: counted(
                all,
                "etcd_server_health_failures",
                "Requests to /health that have failed.",
            ),
            last: registered(all, last),
            checks: counted_by(all, "etcd_server_healthchecks_total", help, &labels),
        }
    }

    /// Counts a request to `/health`.
    pub fn asked(&self, has_passed: bool) {
        if has_passed { &self.successes } else { &self.failures }.inc();
    }

    /// Counts a check of a probe, which is `readyz` or `livez`.
    pub fn checked(&self, probe: &'static str, name: &'static str, has_passed: bool) {
        self.last.with_label_values(&[probe, name]).set(has_passed.into());
        let status = if has_passed { "success" } else { "error" };
        self.checks.with_label_values(&[probe, name, status]).inc();
    }
}
