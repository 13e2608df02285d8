//! The metrics that are read from the state of the machine when they are requested.

use std::time::Duration;

use etcd_base::health::Code;
use etcd_base::memory::Pool;
use etcd_base::metrics::{Metrics, Readings, catalog};
use etcd_base::retention_types::HistoryLimit;
use etcd_cluster::members::MetricsPolicy;
use etcd_log::{Alarm, LogId, NodeId};
use etcd_projections::{Quota, compacted};

use super::Node;

impl Node {
    /// Returns the counters and histograms of this machine.
    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// Sets who may read the metrics. Call this before the machine registers.
    pub fn set_metrics_policy(&self, policy: MetricsPolicy) {
        self.inner.members.set_metrics_policy(policy);
    }

    /// Returns whether the metrics need no user.
    pub fn has_open_metrics(&self) -> bool {
        self.inner.members.has_open_metrics()
    }

    /// Logs who may read the metrics, if etcd's flags decide that.
    pub fn log_metrics_access(&self) {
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
        read.flags(&catalog::CONDITION, series);
    }

    /// Reads the metrics of the server, with etcd's names.
    fn read_server(&self, read: &mut Readings) {
        let (inner, consensus) = (&self.inner, &self.inner.consensus);
        let id = consensus.me().to_string();
        read.fact(&catalog::SERVER_ID, &id);
        read.flag(&catalog::IS_LEADER, consensus.leads());
        read.flag(&catalog::IS_LEARNER, !self.has_vote());
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index.0);
        read.count(&catalog::PROPOSALS_COMMITTED, index(consensus.committed()));
        read.count(&catalog::PROPOSALS_APPLIED, index(inner.published.applied()));
        let waiting = inner.proposer.waiting() as u64;
        read.count(&catalog::PROPOSALS_PENDING, waiting);
        read.count(&catalog::WAL_WRITTEN_BYTES, inner.log.written_bytes());
    }

    /// Reads what this machine knows of the members. Followers are connected only to the leader.
    fn read_members(&self, read: &mut Readings, alarms: &[Alarm]) {
        let consensus = &self.inner.consensus;
        let (me, members) = (consensus.me(), consensus.membership().nodes);
        let with_me = |node: NodeId| [me, node].map(|it| it.to_string());
        let known = members.keys().map(|node| (with_me(*node), true));
        read.flags(&catalog::KNOWN_PEERS, known);
        let active: Vec<_> = if consensus.leads() {
            let others = members.into_keys().filter(|node| *node != me);
            others.map(|node| (with_me(node), consensus.hears(node))).collect()
        } else {
            consensus.leader().map(|leader| (with_me(leader), true)).into_iter().collect()
        };
        read.flags(&catalog::ACTIVE_PEERS, active);
        let raised = alarms.iter().map(|Alarm { machine, kind }| {
            ([machine.to_string(), format!("{kind:?}").to_uppercase()], true)
        });
        read.flags(&catalog::ALARMS, raised);
    }

    /// Reads the revisions that clients of etcd v3 see.
    fn read_revisions(&self, read: &mut Readings) {
        let now = self.current();
        let (tree, of_accounts) = (now.state.tree(), now.state.access().changed().0.max(1));
        read.count(&catalog::CURRENT_REVISION, tree.revision().0);
        let first = compacted(tree);
        read.count(&catalog::COMPACT_REVISION, first.map_or(0, |it| it.0));
        read.count(&catalog::AUTH_REVISION, of_accounts);
    }

    /// Reads the pools of the memory.
    fn read_memory(&self, read: &mut Readings) {
        let memory = self.memory();
        memory.measure(Pool::Writes, self.inner.proposer.waiting_bytes() as u64);
        let shares = Pool::ALL.map(|(pool, name)| (name, memory.plan().share(pool)));
        read.counts(&catalog::POOL_SHARE, &shares);
        let measured = Pool::ALL.into_iter().filter(|(pool, _)| *pool != Pool::Program);
        let used: Vec<_> = measured.map(|(pool, name)| (name, memory.used(pool))).collect();
        read.counts(&catalog::POOL_USED, &used);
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
        read.count(&catalog::KEYS, keys);
        read.count(&catalog::DATA_SIZE, total);
        read.count(&catalog::DATA_SIZE_IN_USE, total);
        let lowest = inner.data_limits.lowest();
        let limit = size_at_limit(footprint, lowest.used, lowest.max);
        let max = size_at_limit(total, lowest.used, lowest.max).min(max.unwrap_or(u64::MAX));
        read.count(&catalog::QUOTA_BACKEND, max);
        read.count(&catalog::FOOTPRINT, footprint);
        read.count(&catalog::DATA_LIMIT, limit);
        let watches = inner.published.watches() as u64;
        read.count(&catalog::WATCHES, watches);
        read.count(&catalog::LOG_INDEX, index);
        let oldest = inner.past.oldest().0;
        read.count(&catalog::OLDEST_INDEX, oldest);
        if let Some(bytes) = inner.log.sealed_bytes() {
            read.count(&catalog::ARCHIVE_BYTES, bytes);
        }
        let damaged = inner.log.damaged_file();
        read.flag(&catalog::IS_DAMAGED, damaged.is_some());
        if let Some(file) = damaged {
            read.fact(&catalog::DAMAGED_FILE, &file);
        }
        read.flag(&catalog::EVENTS_ARE_STORED, inner.past.stores_events());
        let now = inner.log_clock.now(inner.published.logged());
        let late = next.map_or(0, |deadline| now.0.saturating_sub(deadline.0));
        let late = Duration::from_nanos(late);
        read.seconds(&catalog::EXPIRY_LAG, late);
        read.flag(&catalog::DISK_IS_SHORT, inner.disk.is_low());
    }

    /// Reads how far back this machine can read, and why.
    fn read_history(&self, read: &mut Readings) {
        let history = self.history_status();
        if let Some(time) = history.oldest_time {
            read.count(&catalog::OLDEST_TIME, time.timestamp().unsigned_abs());
        }
        let limit = match history.limit {
            HistoryLimit::None => "none",
            HistoryLimit::Retain => "retain",
            HistoryLimit::Disk => "disk",
            HistoryLimit::Backup => "backup",
            HistoryLimit::Fetching => "fetching",
            HistoryLimit::Unavailable => "unavailable",
        };
        read.fact(&catalog::HISTORY_LIMIT, limit);
        read.flag(&catalog::RETAIN_FITS, history.shortfall.is_none());
    }
}

/// Estimates the size of keys and values at which their footprint reaches a limit, if further ones are
/// like the present ones.
fn size_at_limit(size: u64, footprint: u64, limit: u64) -> u64 {
    let scaled = (u128::from(limit) * u128::from(size)).checked_div(footprint.into());
    scaled.and_then(|it| u64::try_from(it).ok()).filter(|it| *it > 0).unwrap_or(limit)
}
