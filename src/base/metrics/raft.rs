//! The work of Raft besides its entries: heartbeats, read barriers, promotions, and checkpoints, which etcd
//! calls snapshots.

use std::time::Instant;

use etcd_log::NodeId;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};

use super::{Raised, Registry, counted, counted_by, gauged, registered, timed, timed_each};

/// The metrics of Raft.
#[derive(Debug)]
pub struct RaftMetrics {
    pub unplanned_leader_changes: IntCounter,
    pub late_heartbeats: IntCounter,
    pub failed_barriers: IntCounter,
    pub slow_barriers: IntCounter,
    pub checkpoint_writes: Histogram,
    pub checkpoint_downloads: Histogram,
    pub sent_checkpoints: Transfers,
    pub received_checkpoints: Transfers,
    installing: IntGauge,
    promotions: IntCounter,
    failed_promotions: IntCounterVec,
    disconnections: IntCounterVec,
}

impl RaftMetrics {
    pub(super) fn new(all: &Registry) -> Self {
        let count = |name, help| counted(all, name, help);
        Self {
            unplanned_leader_changes: count(
                "etcd_unplanned_leader_changes_total",
                "Leader changes that this voter has seen, without planned handovers.",
            ),
            late_heartbeats: count(
                "etcd_server_heartbeat_send_failures_total",
                "Times that the leader was over an interval late for its heartbeats.",
            ),
            failed_barriers: count(
                "etcd_server_read_indexes_failed_total",
                "Attempts to confirm the leader for reads that have failed.",
            ),
            slow_barriers: count(
                "etcd_server_slow_read_indexes_total",
                "Attempts to confirm the leader for reads that took 500 ms or more.",
            ),
            checkpoint_writes: timed(
                all,
                "etcd_debugging_snap_save_total_duration_seconds",
                "Time to write a checkpoint.",
            ),
            checkpoint_downloads: timed(
                all,
                "etcd_snap_db_save_total_duration_seconds",
                "Time to receive and store a checkpoint of the leader.",
            ),
            sent_checkpoints: Transfers::new(all, "send", "To"),
            received_checkpoints: Transfers::new(all, "receive", "From"),
            installing: gauged(
                all,
                "etcd_server_snapshot_apply_in_progress_total",
                "Whether a checkpoint of the leader is being verified or installed.",
            ),
            promotions: count(
                "etcd_server_learner_promote_successes",
                "Calls of MemberPromote that have succeeded.",
            ),
            failed_promotions: counted_by(
                all,
                "etcd_server_learner_promote_failures",
                "Calls of MemberPromote that have failed.",
                &["Reason"],
            ),
            disconnections: counted_by(
                all,
                "etcd_network_disconnected_peers_total",
                "Times that a member has become unreachable for this leader.",
                &["Local", "Remote"],
            ),
        }
    }

    /// Shows that a checkpoint is being installed, until the result is dropped.
    pub fn installing(&self) -> Raised {
        Raised::new(self.installing.clone())
    }

    /// Counts a request for a promotion, with the text of its error if it has failed.
    pub fn promoted(&self, failure: Option<&'static str>) {
        match failure {
            None => self.promotions.inc(),
            Some(reason) => self.failed_promotions.with_label_values(&[reason]).inc(),
        }
    }

    /// Counts that a member has become unreachable.
    pub fn disconnected(&self, me: NodeId, other: NodeId) {
        self.disconnections.with_label_values(&[me.to_string(), other.to_string()]).inc();
    }
}

/// The transfers of checkpoints in one direction.
#[derive(Debug)]
pub struct Transfers {
    open: IntGaugeVec,
    successes: IntCounterVec,
    failures: IntCounterVec,
    seconds: HistogramVec,
}

impl Transfers {
    fn new(all: &Registry, direction: &str, label: &str) -> Self {
        let name = |what| format!("etcd_network_snapshot_{direction}_{what}");
        let count = |what, help| counted_by(all, &name(what), help, &[label]);
        let open = Opts::new(name("inflights_total"), "Transfers of checkpoints in progress.");
        let help = "Duration of successful transfers of checkpoints, with their installation.";
        Self {
            open: registered(all, IntGaugeVec::new(open, &[label])),
            successes: count("success", "Transfers of checkpoints that have succeeded."),
            failures: count("failures", "Transfers of checkpoints that have failed."),
            seconds: timed_each(all, &name("total_duration_seconds"), help, &[label]),
        }
    }

    /// Counts a transfer to or from a machine as begun.
    pub fn begin(&self, machine: &str) -> Transfer {
        Transfer {
            _open: Raised::new(self.open.with_label_values(&[machine])),
            begun: Instant::now(),
            successes: self.successes.with_label_values(&[machine]),
            failures: Some(self.failures.with_label_values(&[machine])),
            seconds: self.seconds.with_label_values(&[machine]),
        }
    }
}

/// A transfer in progress. If it is dropped before it has succeeded, it counts as failed.
#[derive(Debug)]
pub struct Transfer {
    _open: Raised,
    begun: Instant,
    successes: IntCounter,
    failures: Option<IntCounter>,
    seconds: Histogram,
}

impl Transfer {
    pub fn succeed(mut self) {
        self.failures = None;
        self.successes.inc();
        self.seconds.observe(self.begun.elapsed().as_secs_f64());
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.failures.iter().for_each(IntCounter::inc);
    }
}
