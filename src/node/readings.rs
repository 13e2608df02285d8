//! The metrics that are read from the state of the machine when they are requested.

use std::time::Duration;

use etcd_log::{Alarm, LogId, NodeId};
use etcd_projections::{Quota, compacted};

use super::Node;
use crate::health::Code;
use crate::members::MetricsPolicy;
use crate::memory::Pool;
use crate::metrics::{Metrics, Readings};
use crate::retention::HistoryLimit;

impl Node {
    /// Returns the counters and histograms of this machine.
    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// Sets who may read the metrics. Call this before the machine registers.
    pub(crate) fn set_metrics_policy(&self, policy: MetricsPolicy) {
        self.inner.members.set_metrics_policy(policy);
    }

    /// Returns whether the metrics need no user.
    pub(crate) fn has_open_metrics(&self) -> bool {
        self.inner.members.has_open_metrics()
    }

    /// Logs who may read the metrics, if etcd's flags decide that.
    pub(crate) fn log_metrics_access(&self) {
        self.inner.members.log_metrics_access();
    }

    /// Reads the current metrics of this machine, which knows these alarms.
    pub(super) fn readings(&self, alarms: &[Alarm]) -> Readings {
        let mut read = Readings::new(self.inner.consensus.leader().is_some());
        self.read_conditions(&mut read);
        self.read_server(&mut read);
        self.read_members(&mut read, alarms);
        self.read_revisions(&mut read);
        self.read_state(&mut read);
        self.read_history(&mut read);
        self.read_backup(&mut read);
        self.read_memory(&mut read);
        self.read_mirror(&mut read);
        read
    }

    /// Reads the verdict. Each code has a series, so that an alert also sees the end of a condition.
    fn read_conditions(&self, read: &mut Readings) {
        let conditions = self.conditions();
        let series = Code::ALL.iter().map(|code| {
            let labels = [code.name(), code.severity().name()].map(str::to_owned);
            (labels, conditions.iter().any(|condition| condition.is_any(&[*code])))
        });
        let help = "Whether this machine reports a condition, which etcd status describes.";
        read.flags(("etcd_condition", help), ["code", "severity"], series);
    }

    /// Reads the metrics of the server, with etcd's names.
    fn read_server(&self, read: &mut Readings) {
        let (inner, consensus) = (&self.inner, &self.inner.consensus);
        let id = consensus.me().to_string();
        read.fact("etcd_server_id", "Id of this machine.", "server_id", &id);
        read.flag(
            "etcd_server_is_leader",
            "Whether this machine is the leader.",
            consensus.leads(),
        );
        read.flag(
            "etcd_server_is_learner",
            "Whether this machine is a learner, without a vote.",
            !self.has_vote(),
        );
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index.0);
        read.total(
            "etcd_server_proposals_committed_total",
            "Index of the last committed entry of the Raft log.",
            index(consensus.committed()),
        );
        read.total(
            "etcd_server_proposals_applied_total",
            "Index of the last applied entry of the Raft log.",
            index(inner.published.applied()),
        );
        let waiting = inner.proposer.waiting() as u64;
        read.count("etcd_server_proposals_pending", "Requests that wait to be proposed.", waiting);
        let help = "Bytes written to the log since the start.";
        read.count("etcd_disk_wal_write_bytes_total", help, inner.log.written_bytes());
    }

    /// Reads what this machine knows of the members. Followers are connected only to the leader.
    fn read_members(&self, read: &mut Readings, alarms: &[Alarm]) {
        let consensus = &self.inner.consensus;
        let (me, members) = (consensus.me(), consensus.membership().nodes);
        let (labels, with_me) =
            (["Local", "Remote"], |node: NodeId| [me, node].map(|it| it.to_string()));
        let known = members.keys().map(|node| (with_me(*node), true));
        read.flags(("etcd_network_known_peers", "Members that this machine knows."), labels, known);
        let active: Vec<_> = if consensus.leads() {
            let others = members.into_keys().filter(|node| *node != me);
            others.map(|node| (with_me(node), consensus.hears(node))).collect()
        } else {
            consensus.leader().map(|leader| (with_me(leader), true)).into_iter().collect()
        };
        let help = "Whether a member responds to this leader; on a follower, its leader.";
        read.flags(("etcd_network_active_peers", help), labels, active);
        let raised = alarms.iter().map(|Alarm { machine, kind }| {
            ([machine.to_string(), format!("{kind:?}").to_uppercase()], true)
        });
        let labels = ["server_id", "alarm_type"];
        read.flags(("etcd_debugging_server_alarms", "Alarms that are raised."), labels, raised);
    }

    /// Reads the revisions that clients of etcd v3 see.
    fn read_revisions(&self, read: &mut Readings) {
        let now = self.current();
        let (tree, of_accounts) = (now.state.tree(), now.state.access().changed().0.max(1));
        let help = "Revision of the keys.";
        read.count("etcd_debugging_mvcc_current_revision", help, tree.revision().0);
        let (help, first) = ("Revision of the last compaction, or 0.", compacted(tree));
        read.count("etcd_debugging_mvcc_compact_revision", help, first.map_or(0, |it| it.0));
        read.count("etcd_debugging_auth_revision", "Revision of users and roles.", of_accounts);
    }

    /// Reads the pools of the memory.
    fn read_memory(&self, read: &mut Readings) {
        let memory = self.memory();
        memory.measure(Pool::Writes, self.inner.proposer.waiting_bytes() as u64);
        let shares = Pool::ALL.map(|(pool, name)| (name, memory.plan().share(pool)));
        let help = "Share of each pool in the memory of the machine, in bytes.";
        read.counts("etcd_memory_pool_bytes", help, "pool", &shares);
        let measured = Pool::ALL.into_iter().filter(|(pool, _)| *pool != Pool::Program);
        let used: Vec<_> = measured.map(|(pool, name)| (name, memory.used(pool))).collect();
        let help = "Estimated use of each pool, with what it has borrowed, in bytes.";
        read.counts("etcd_memory_pool_used_bytes", help, "pool", &used);
    }

    /// Reads the metrics of the state.
    fn read_state(&self, read: &mut Readings) {
        let inner = &self.inner;
        let root = |quota: &&Quota| quota.prefix.is_root();
        let (index, keys, next, total, footprint, max) = {
            let now = self.current();
            let (state, quotas) = (&now.state, now.state.quotas());
            let next = state.expiry().next().map(|(deadline, _)| deadline);
            let max = quotas.iter().find(root).map(|quota| quota.most);
            let keys = state.tree().len() as u64;
            (state.position().index.0, keys, next, quotas.total(), state.footprint(), max)
        };
        read.count("etcd_debugging_mvcc_keys_total", "Number of keys and directories.", keys);
        let help = "Size of all keys and values, in bytes.";
        read.count("etcd_mvcc_db_total_size_in_bytes", help, total);
        read.count("etcd_mvcc_db_total_size_in_use_in_bytes", help, total);
        let lowest = inner.data_limits.lowest();
        let limit = size_at_limit(footprint, lowest.used, lowest.max);
        let max = size_at_limit(total, lowest.used, lowest.max).min(max.unwrap_or(u64::MAX));
        let help = "Size of all keys and values at the quota or the data limit, in bytes.";
        read.count("etcd_server_quota_backend_bytes", help, max);
        let help = "Estimated memory of all keys and values, in bytes.";
        read.count("etcd_data_footprint_bytes", help, footprint);
        let help =
            "Footprint from which writes that add data are refused: the lowest of all voters.";
        read.count("etcd_data_limit_bytes", help, limit);
        let watches = inner.published.watches() as u64;
        read.count("etcd_debugging_mvcc_watcher_total", "Number of active watches.", watches);
        read.count("etcd_log_index", "Index of the last applied command.", index);
        let oldest = inner.past.oldest().0;
        read.count("etcd_log_oldest_index", "Index of the oldest command that is kept.", oldest);
        if let Some(bytes) = inner.log.sealed_bytes() {
            read.count("etcd_log_archive_bytes", "Size of the sealed files, in bytes.", bytes);
        }
        let (help, damaged) = ("Whether a sealed file is damaged.", inner.log.damaged_file());
        read.flag("etcd_log_is_damaged", help, damaged.is_some());
        if let Some(file) = damaged {
            read.fact("etcd_log_damaged_file", "Name of the damaged sealed file.", "file", &file);
        }
        let help = "Whether events are stored, to read and watch the past.";
        read.flag("etcd_log_events_are_stored", help, inner.past.stores_events());
        let now = inner.log_clock.now(inner.published.logged());
        let late = next.map_or(0, |deadline| now.0.saturating_sub(deadline.0));
        let late = Duration::from_nanos(late);
        let help = "Time by which the next expiry is overdue.";
        read.seconds("etcd_expiry_lag_seconds", help, late);
        let help = "Whether writes are refused because the disk is nearly full.";
        read.flag("etcd_disk_is_short", help, inner.disk.is_low());
    }

    /// Reads how far back this machine can read, and why.
    fn read_history(&self, read: &mut Readings) {
        let history = self.history_status();
        if let Some(time) = history.oldest_time {
            let help = "Unix time from which on all changes can be read.";
            read.count("etcd_log_oldest_time_seconds", help, time.timestamp().unsigned_abs());
        }
        let limit = match history.limit {
            HistoryLimit::None => "none",
            HistoryLimit::Retain => "retain",
            HistoryLimit::Disk => "disk",
            HistoryLimit::Backup => "backup",
            HistoryLimit::Fetching => "fetching",
            HistoryLimit::Unavailable => "unavailable",
        };
        read.fact(
            "etcd_log_history_limit",
            "Why the history begins where it does.",
            "limit",
            limit,
        );
        let help = "Whether the disk has room for the history that --retain asks for.";
        read.flag("etcd_log_retain_fits", help, history.shortfall.is_none());
    }
}

/// Estimates the size of keys and values at which their footprint reaches a limit, if further ones are
/// like the present ones.
fn size_at_limit(size: u64, footprint: u64, limit: u64) -> u64 {
    let scaled = (u128::from(limit) * u128::from(size)).checked_div(footprint.into());
    scaled.and_then(|it| u64::try_from(it).ok()).filter(|it| *it > 0).unwrap_or(limit)
}
