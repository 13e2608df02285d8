//! Metrics in the Prometheus text format.
//!
//! ```text
//! request, commit, message ─▶ counters and histograms ─┐
//!                                                      ├─▶ /metrics
//! state of the machine     ─▶ readings, when scraped ──┘
//! ```
//!
//! A metric has the name that etcd uses for its counterpart, so that existing dashboards and
//! alerts work. `tests/clients/etcd_metrics.rs` lists those of etcd without one. Metrics may be open to
//! anyone, so labels contain no keys, values, users or other text of clients.
//!
//! The readings are taken in `machine::operations`, and `api` decides who may see them.

mod calls;
pub mod catalog;
mod commits;
mod health;
mod process;
mod raft;
mod readings;
mod reads;
mod registry;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use etcd_log::{NodeId, RaftIndex};
use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    TextEncoder,
};

use crate::util::lock::lock;
use crate::util::stderr;

use calls::CallMetrics;
pub use calls::{CountedCall, MessageCounter, MethodKind, MethodMetrics};
pub(crate) use catalog::Description;
pub use commits::CommitCounter;
use commits::CommitMetrics;
use health::HealthMetrics;
use raft::RaftMetrics;
pub use readings::Readings;
use reads::ReadMetrics;
use registry::Registry;

/// The upper bounds of the histogram buckets, in seconds.
const SECONDS: [f64; 15] = [
    0.000_25, 0.000_5, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.0,
    4.0, 16.0,
];

/// The counters and histograms of a machine. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: prometheus::Registry,
    requests: HistogramVec,
    calls: Arc<CallMetrics>,
    applied: Arc<CommitMetrics>,
    pub reads: Arc<ReadMetrics>,
    pub raft: Arc<RaftMetrics>,
    pub health: Arc<HealthMetrics>,
    commits: Histogram,
    event_writes: Histogram,
    leaders: IntCounter,
    failed_proposals: IntCounter,
    failed_logins: IntCounter,
    shed: IntCounterVec,
    /// When the first continuous backup of this process began.
    backup_begun: Arc<Mutex<Option<Instant>>>,
    /// The last time at which the backup was up to date.
    backed_up: Arc<Mutex<Option<Instant>>>,
    certificates: IntGaugeVec,
    /// The values of `certificates`, by port.
    expiries: Arc<Mutex<BTreeMap<String, SystemTime>>>,
    /// When the first CA of each port expires.
    authority_expiries: Arc<Mutex<BTreeMap<String, SystemTime>>>,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    unsent: IntCounterVec,
    round_trips: HistogramVec,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new(&Registry::default())
    }
}

impl Metrics {
    /// Returns all metrics that a machine can have, ordered by name.
    pub fn descriptions() -> Vec<Description> {
        let registry = Registry::default();
        Self::new(&registry);

        let mut all = registry.into_descriptions();
        all.extend(catalog::READINGS.iter().copied().cloned());
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    fn new(all: &Registry) -> Self {
        let (name, labels) = ("etcd_http_request_duration_seconds", ["route", "method", "code"]);
        let help = "Time from a client's request to the first byte of the response.";
        let requests = timed_each(all, name, help, &labels);
        let help = "Time to write and sync a commit to the log.";
        let commits = timed(all, "etcd_disk_wal_fsync_duration_seconds", help);
        let help = "Time to write a block of the event store.";
        let event_writes = timed(all, "etcd_disk_backend_commit_duration_seconds", help);
        let help = "Number of leader changes that this machine has seen.";
        let leaders = counted(all, "etcd_server_leader_changes_seen_total", help);
        let help = "Writes that were not committed in time, or whose outcome is unknown.";
        let failed_proposals = counted(all, "etcd_server_proposals_failed_total", help);
        let help = "Requests refused for a wrong password or token, or for too many attempts.";
        let failed_logins = counted(all, "etcd_auth_failures_total", help);
        let help = "Requests and connections refused, by reason.";
        let shed = counted_by(all, "etcd_shed_total", help, &["why"]);
        // Creates the series, so that they are exported with the value zero.
        for why in [ShedReason::Connections, ShedReason::Overloaded, ShedReason::Rate] {
            shed.with_label_values(&[why.label()]);
        }
        let help = "Time at which a port's certificate expires, in seconds since 1970.";
        let certificates = Opts::new("etcd_tls_not_after_seconds", help);
        let certificates = registered(all, IntGaugeVec::new(certificates, &["port"]));
        let sent_bytes = counted_each(all, "sent_bytes", "Bytes sent.", "To");
        let received_bytes = counted_each(all, "received_bytes", "Bytes received.", "From");
        let help = "Requests to a machine that got no response.";
        let unsent = counted_each(all, "sent_failures", help, "To");
        let name = "etcd_network_peer_round_trip_time_seconds";
        let help = "Round-trip time of a leader's heartbeat.";
        let round_trips = timed_each(all, name, help, &["To"]);
        Self {
            calls: CallMetrics::new(all).into(),
            applied: CommitMetrics::new(all).into(),
            reads: ReadMetrics::new(all).into(),
            raft: RaftMetrics::new(all).into(),
            health: HealthMetrics::new(all).into(),
            registry: all.collectors(),
            requests,
            commits,
            event_writes,
            leaders,
            failed_proposals,
            failed_logins,
            shed,
            backup_begun: Arc::default(),
            backed_up: Arc::default(),
            certificates,
            expiries: Arc::default(),
            authority_expiries: Arc::default(),
            sent_bytes,
            received_bytes,
            unsent,
            round_trips,
        }
    }
}

/// Why a valid request was refused (load shedding).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShedReason {
    /// All connection slots are taken, or those of the client.
    Connections,
    /// Writes arrive faster than they can be processed.
    Overloaded,
    /// The client exceeds its rate limit.
    Rate,
}

impl ShedReason {
    fn label(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Overloaded => "overloaded",
            Self::Rate => "rate",
        }
    }
}

/// Raises a gauge by one, until it is dropped.
#[derive(Debug)]
pub struct Raised(IntGauge);

impl Raised {
    fn new(gauge: IntGauge) -> Self {
        gauge.inc();
        Self(gauge)
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Every metric has a valid, unique name.
const NAMES: &str = "a name that no other metric has";

/// Registers a metric.
fn registered<M: Collector + Clone + 'static>(all: &Registry, metric: prometheus::Result<M>) -> M {
    let metric = metric.expect(NAMES);
    all.register(Box::new(metric.clone())).expect(NAMES);
    metric
}

fn counted(all: &Registry, name: &str, help: &str) -> IntCounter {
    registered(all, IntCounter::new(name, help))
}

/// Registers a counter for each other machine.
fn counted_each(all: &Registry, what: &str, help: &str, label: &str) -> IntCounterVec {
    counted_by(all, &format!("etcd_network_peer_{what}_total"), help, &[label])
}

fn counted_by(all: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    registered(all, IntCounterVec::new(Opts::new(name, help), labels))
}

fn gauged(all: &Registry, name: &str, help: &str) -> IntGauge {
    registered(all, IntGauge::new(name, help))
}

fn timed(all: &Registry, name: &str, help: &str) -> Histogram {
    registered(all, Histogram::with_opts(HistogramOpts::new(name, help).buckets(SECONDS.to_vec())))
}

fn timed_each(all: &Registry, name: &str, help: &str, labels: &[&str]) -> HistogramVec {
    let options = HistogramOpts::new(name, help).buckets(SECONDS.to_vec());
    registered(all, HistogramVec::new(options, labels))
}

impl Metrics {
    /// Returns the histogram of response times for a route, method and status.
    pub fn responses(&self, route: &str, method: &str, code: &str) -> Histogram {
        self.requests.with_label_values(&[route, method, code])
    }

    /// Returns the metrics of the calls of etcd v3.
    pub fn calls(&self) -> &Arc<CallMetrics> {
        &self.calls
    }

    /// Returns what counts the entries that a machine applies after those that its start replays.
    pub fn commit_counter(&self, me: NodeId, replayed: Option<RaftIndex>) -> CommitCounter {
        CommitCounter { metrics: Arc::clone(&self.applied), me, replayed }
    }

    /// Returns the histogram of the time to write a block of the event store.
    pub fn event_writes(&self) -> Histogram {
        self.event_writes.clone()
    }

    /// Records a write to the log, including its sync.
    pub fn committed(&self, took: Duration) {
        self.commits.observe(took.as_secs_f64());
    }

    /// Counts a change of the leader.
    pub fn leader_changed(&self) {
        self.leaders.inc();
    }

    /// Counts a write that was not committed in time, or whose outcome is unknown.
    pub fn proposal_failed(&self) {
        self.failed_proposals.inc();
    }

    /// Counts a failed login.
    pub fn login_failed(&self) {
        self.failed_logins.inc();
    }

    /// Records that the first continuous backup begins. Until one succeeds, the age counts from now.
    pub fn begin_backups(&self) {
        *lock(&self.backup_begun) = Some(Instant::now());
    }

    /// Returns whether a continuous backup has succeeded in this process.
    pub fn has_backed_up(&self) -> bool {
        lock(&self.backed_up).is_some()
    }

    /// Records that the backup contained everything that was committed at that time.
    pub fn backed_up(&self, then: Instant) {
        *lock(&self.backed_up) = Some(then);
    }

    /// Returns the time since the backup was last up to date; `None` without a backup.
    pub fn backup_age(&self) -> Option<Duration> {
        lock(&self.backed_up).or(*lock(&self.backup_begun)).map(|at| at.elapsed())
    }

    /// Records when the certificate of a port expires. The port is `clients` or `peers`.
    pub fn certificate(&self, port: &str, until: SystemTime) {
        let seconds = until.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        self.certificates.with_label_values(&[port]).set(seconds);
        lock(&self.expiries).insert(port.to_owned(), until);
    }

    /// Returns when the certificate of each port with TLS expires.
    pub fn certificate_expiries(&self) -> BTreeMap<String, SystemTime> {
        lock(&self.expiries).clone()
    }

    /// Records when the first CA of a port expires; `None` if the port trusts none.
    pub fn authority(&self, port: &str, until: Option<SystemTime>) {
        let mut expiries = lock(&self.authority_expiries);
        match until {
            Some(until) => expiries.insert(port.to_owned(), until),
            None => expiries.remove(port),
        };
    }

    /// Returns that time for each port that trusts a CA.
    pub fn authority_expiries(&self) -> BTreeMap<String, SystemTime> {
        lock(&self.authority_expiries).clone()
    }

    /// Counts a refused request or connection.
    pub fn shed(&self, why: ShedReason) {
        self.shed.with_label_values(&[why.label()]).inc();
    }

    /// Creates the counters of another machine, so that a rate includes their first change.
    pub fn add_machine(&self, name: &str) {
        for counters in [&self.sent_bytes, &self.received_bytes, &self.unsent] {
            counters.with_label_values(&[name]);
        }
    }

    /// Counts bytes sent to another machine.
    pub fn sent(&self, to: &str, bytes: usize) {
        self.sent_bytes.with_label_values(&[to]).inc_by(bytes as u64);
    }

    /// Counts bytes received from another machine.
    pub fn received(&self, from: &str, bytes: usize) {
        self.received_bytes.with_label_values(&[from]).inc_by(bytes as u64);
    }

    /// Counts a request that another machine did not respond to.
    pub fn request_failed(&self, by: &str) {
        self.unsent.with_label_values(&[by]).inc();
    }

    /// Records the response time of another machine to a heartbeat.
    pub fn round_trip(&self, to: &str, took: Duration) {
        self.round_trips.with_label_values(&[to]).observe(took.as_secs_f64());
    }

    /// Returns all metrics and the readings as text.
    ///
    /// # Panics
    ///
    /// Never: names and labels are UTF-8.
    pub fn text(&self, mut readings: Readings) -> String {
        if let Some(age) = self.backup_age() {
            readings.seconds(&catalog::BACKUP_LAG, age);
        }
        readings.count(&catalog::DROPPED_LOG_LINES, stderr::dropped_lines());
        readings.process();
        let mut families = self.registry.gather();
        families.extend(readings.families);
        families.sort_by(|one, other| one.name().cmp(other.name()));
        TextEncoder::new().encode_to_string(&families).expect("names and labels are UTF-8")
    }
}
