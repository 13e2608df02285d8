//! What a machine applies: writes of keys, and leases, through any API and from any machine.
//!
//! As in etcd, every machine counts them, except that only the leader counts extensions and expiries of
//! leases. What a start replays is not counted again, since it would look like a burst of writes.

use std::sync::Arc;
use std::time::Duration;

use etcd_log::{Batch, Command, LeaseChange, LogId, NodeId, RaftIndex};
use etcd_projections::{Commit, KeyChange, StepResult, Success, TxnResult, lease_of_key};
use prometheus::{Histogram, HistogramOpts, IntCounter, IntGauge, exponential_buckets};

use super::{NAMES, Registry, counted, gauged, registered};

/// From this duration on, applying an entry counts as slow, as in etcd.
const SLOW: Duration = Duration::from_millis(100);

/// The metrics of applied commits.
#[derive(Debug)]
pub(super) struct CommitMetrics {
    puts: IntCounter,
    put_bytes: IntGauge,
    deletions: IntCounter,
    txns: IntCounter,
    compacted_at: IntGauge,
    granted: IntCounter,
    lifetimes: Histogram,
    renewed: IntCounter,
    revoked: IntCounter,
    expired: IntCounter,
    slow: IntCounter,
}

impl CommitMetrics {
    pub(super) fn new(all: &Registry) -> Self {
        let count = |name, help| counted(all, name, help);
        let gauge = |name, help| gauged(all, name, help);
        let help = "Lifetimes of granted leases, in seconds.";
        let lifetimes = HistogramOpts::new("etcd_debugging_lease_ttl_total", help)
            .buckets(exponential_buckets(1.0, 2.0, 24).expect(NAMES));
        Self {
            puts: count("etcd_mvcc_put_total", "Keys that were set."),
            put_bytes: gauge(
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Size of all keys and values that were set.",
            ),
            deletions: count(
                "etcd_mvcc_delete_total",
                "Deletions of a key or a range, and expiries of keys.",
            ),
            txns: count("etcd_mvcc_txn_total", "Transactions that have made several writes."),
            compacted_at: gauge(
                "etcd_debugging_mvcc_db_compaction_last",
                "Unix time of the last compaction since the start, or 0.",
            ),
            granted: count("etcd_debugging_lease_granted_total", "Leases that were granted."),
            lifetimes: registered(all, Histogram::with_opts(lifetimes)),
            renewed: count(
                "etcd_debugging_lease_renewed_total",
                "Extensions of leases while this machine led.",
            ),
            revoked: count(
                "etcd_debugging_lease_revoked_total",
                "Leases that were revoked, or have expired.",
            ),
            expired: count(
                "etcd_debugging_server_lease_expired_total",
                "Leases that have expired while this machine led.",
            ),
            slow: count(
                "etcd_server_slow_apply_total",
                "Entries that took 100 ms or more to apply.",
            ),
        }
    }
}

/// Counts the entries that one machine applies.
#[derive(Debug)]
pub struct CommitCounter {
    pub(super) metrics: Arc<CommitMetrics>,
    pub(super) me: NodeId,
    /// The last entry that the log had at the start.
    pub(super) replayed: Option<RaftIndex>,
}

/// The writes of an entry, so that each metric changes once for it.
#[derive(Default)]
struct Writes {
    puts: u64,
    put_bytes: usize,
    deletions: u64,
}

impl CommitCounter {
    /// Counts an entry with its commits, and the time that it took to apply.
    pub fn count<'c>(
        &self,
        (entry, batch): (LogId, &Batch),
        commits: impl Iterator<Item = &'c Commit>,
        took: Duration,
    ) {
        if Some(entry.index) <= self.replayed {
            return;
        }
        let (metrics, has_led) = (&*self.metrics, entry.node == self.me);
        let (mut commands, mut writes) = (batch.commands.iter(), Writes::default());
        for commit in commits {
            let command = if commit.is_of_command() { commands.next() } else { None };
            let Ok(success) = &commit.result else { continue };
            self.add_writes(commit, success, &mut writes);
            match command.map(Command::inner) {
                Some(Command::Lease { change, .. }) => self.count_lease(*change, has_led),
                Some(Command::Compact { .. }) => {
                    metrics
                        .compacted_at
                        .set((commit.position.time.0 / 1_000_000_000).cast_signed());
                }
                None if commit.events().take(1).any(|it| lease_of_key(&it.key).is_some()) => {
                    metrics.revoked.inc();
                    metrics.expired.inc_by(has_led.into());
                }
                _ => {}
            }
        }
        metrics.puts.inc_by(writes.puts);
        metrics.put_bytes.add((writes.put_bytes as u64).cast_signed());
        metrics.deletions.inc_by(writes.deletions);
        metrics.slow.inc_by((took >= SLOW).into());
    }

    fn add_writes(&self, commit: &Commit, success: &Success, writes: &mut Writes) {
        let (mut puts, mut removed) = (0, 0);
        for event in commit.client_changes().map(KeyChange::event) {
            if let Some(value) = event.change.value() {
                puts += 1;
                writes.put_bytes += event.key.as_bytes().len() + value.len();
            } else {
                removed += 1;
            }
        }
        writes.puts += puts;
        let Success::Txn(result) = success else { return writes.deletions += removed };
        // As in etcd, the deletion of a range counts once, however many keys it has.
        let steps = writing_steps(result);
        writes.deletions += steps.saturating_sub(puts);
        if steps > 1 {
            self.metrics.txns.inc();
        }
    }

    fn count_lease(&self, change: LeaseChange, has_led: bool) {
        match change {
            LeaseChange::Grant(ttl) => {
                self.metrics.granted.inc();
                self.metrics.lifetimes.observe(Duration::from_secs(ttl.get()).as_secs_f64());
            }
            LeaseChange::KeepAlive if has_led => self.metrics.renewed.inc(),
            LeaseChange::Revoke => self.metrics.revoked.inc(),
            _ => {}
        }
    }
}

/// Returns the number of puts and deletions that a transaction has executed.
fn writing_steps(result: &TxnResult) -> u64 {
    let of = |step: &StepResult| if let StepResult::Txn(it) = step { writing_steps(it) } else { 1 };
    result.steps.iter().map(of).sum()
}
