//! The calls of etcd v3, under the names and labels of gRPC's metrics for Go.
//!
//! Dashboards subtract the calls that were handled from those that were started, so each call must be
//! counted as handled exactly once, however it ends. [`CountedCall`] does that when it is dropped.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts};

use super::{Registry, counted, counted_by, registered, timed, timed_each};

/// The code of a call that has succeeded.
const OK: &str = "OK";

/// The code of a call that its client has abandoned.
const CANCELED: &str = "Canceled";

/// The codes that are exported before they occur. A sum of successes or of failures is then 0, not absent.
const INITIAL_CODES: [&str; 2] = [OK, "Unavailable"];

/// The labels for the versions that clients state. They are fixed, since a client may state any text.
const CLIENT_VERSIONS: [&str; 11] =
    ["3.0", "3.1", "3.2", "3.3", "3.4", "3.5", "3.6", "3.7", "3.8", "3.9", "unknown"];

/// The methods whose successful calls have a histogram of their own, with its name.
const TIMED_METHODS: [(&str, &str); 3] = [
    ("Hash", "etcd_mvcc_hash_duration_seconds"),
    ("HashKV", "etcd_mvcc_hash_rev_duration_seconds"),
    ("Snapshot", "etcd_disk_backend_snapshot_duration_seconds"),
];

/// How the messages of a method flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodKind {
    /// One request, one response.
    Unary,
    /// The same, but it waits for other clients. Its duration says nothing about this machine.
    Waiting,
    /// One request, many responses.
    ServerStream,
    /// Many requests and responses.
    Bidirectional,
}

impl MethodKind {
    fn label(self) -> &'static str {
        match self {
            Self::Unary | Self::Waiting => "unary",
            Self::ServerStream => "server_stream",
            Self::Bidirectional => "bidi_stream",
        }
    }
}

/// Returns the label `type` of a method, if etcd times it as a request.
fn request_type(service: &str, method: &str) -> Option<String> {
    match (service.strip_prefix("etcdserverpb.")?, method) {
        ("KV", "Compact") => Some("Compaction".to_owned()),
        ("Auth", _) if !method.starts_with("Auth") => Some(format!("Auth{method}")),
        ("KV" | "Auth", _) | (_, "LeaseGrant" | "LeaseRevoke" | "Alarm") => Some(method.to_owned()),
        _ => None,
    }
}

/// The metrics of all methods.
#[derive(Debug)]
pub struct CallMetrics {
    started: IntCounterVec,
    handled: IntCounterVec,
    seconds: HistogramVec,
    request_seconds: HistogramVec,
    timed_methods: [(&'static str, Histogram); 3],
    received: IntCounterVec,
    sent: IntCounterVec,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    by_client_version: IntCounterVec,
    api_version: IntGaugeVec,
}

impl CallMetrics {
    pub(super) fn new(all: &Registry) -> Self {
        let with_code = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let labels = &with_code[..3];
        let count = |name, help| counted_by(all, name, help, labels);
        let bytes = |direction: &str| {
            let name = format!("etcd_network_client_grpc_{direction}_bytes_total");
            counted(all, &name, &format!("Bytes of the messages that calls have {direction}."))
        };
        let timed_method = |(method, name)| {
            (method, timed(all, name, &format!("Duration of successful calls of {method}.")))
        };
        let version = Opts::new("etcd_cluster_version", "Version of the served API of etcd.");
        Self {
            started: count("grpc_server_started_total", "Calls that have begun."),
            handled: counted_by(
                all,
                "grpc_server_handled_total",
                "Calls that have ended, by code.",
                &with_code,
            ),
            seconds: timed_each(
                all,
                "grpc_server_handling_seconds",
                "Duration of calls that are no streams, and wait for no other client.",
                labels,
            ),
            request_seconds: timed_each(
                all,
                "etcd_server_request_duration_seconds",
                "Duration of calls for keys, leases, alarms and accounts.",
                &["type", "success"],
            ),
            timed_methods: TIMED_METHODS.map(timed_method),
            received: count("grpc_server_msg_received_total", "Messages that calls have received."),
            sent: count("grpc_server_msg_sent_total", "Messages that calls have sent."),
            received_bytes: bytes("received"),
            sent_bytes: bytes("sent"),
            by_client_version: counted_by(
                all,
                "etcd_server_client_requests_total",
                "Calls, by the version that their client states.",
                &["type", "client_api_version"],
            ),
            api_version: registered(all, IntGaugeVec::new(version, &["cluster_version"])),
        }
    }

    /// Exports the version of the API. As in etcd, it has no patch number.
    pub fn set_api_version(&self, version: &str) {
        let minor = version.rsplit_once('.').map_or(version, |(minor, _)| minor);
        self.api_version.with_label_values(&[minor]).set(1);
    }

    /// Creates the series of a method, whose path is `/SERVICE/METHOD`.
    pub fn method(self: &Arc<Self>, path: &'static str, kind: MethodKind) -> Arc<MethodMetrics> {
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let handled = |code| self.handled.with_label_values(&[kind.label(), service, name, code]);
        let [succeeded, _] = INITIAL_CODES.map(handled);
        let labels = [kind.label(), service, name];
        Arc::new(MethodMetrics {
            all: Arc::clone(self),
            kind,
            labels,
            started: self.started.with_label_values(&labels),
            succeeded,
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            by_client_version: Default::default(),
            seconds: Default::default(),
        })
    }
}

/// The series of one method, so that a call need not look them up.
#[derive(Debug)]
pub struct MethodMetrics {
    all: Arc<CallMetrics>,
    kind: MethodKind,
    labels: [&'static str; 3],
    started: IntCounter,
    succeeded: IntCounter,
    received: IntCounter,
    sent: IntCounter,
    by_client_version: [OnceLock<IntCounter>; CLIENT_VERSIONS.len()],
    /// For failures, and for successes. Created at the first call, since they have many series.
    seconds: [OnceLock<Vec<Histogram>>; 2],
}

impl MethodMetrics {
    /// Counts a call as started, whose client may state its version.
    pub fn begin(self: &Arc<Self>, client_version: &[u8]) -> CountedCall {
        self.started.inc();
        let at = match client_version {
            [b'3', b'.', minor @ b'0'..=b'9'] | [b'3', b'.', minor @ b'0'..=b'9', b'.', ..] => {
                usize::from(minor - b'0')
            }
            _ => CLIENT_VERSIONS.len() - 1,
        };
        let create = || {
            let is_unary = matches!(self.kind, MethodKind::Unary | MethodKind::Waiting);
            let labels = [if is_unary { "unary" } else { "stream" }, CLIENT_VERSIONS[at]];
            self.all.by_client_version.with_label_values(&labels)
        };
        self.by_client_version[at].get_or_init(create).inc();
        CountedCall(Some(OpenCall { method: Arc::clone(self), begun: Instant::now() }))
    }

    fn count_request(&self, bytes: usize) {
        self.received.inc();
        self.all.received_bytes.inc_by(bytes as u64);
    }

    /// Returns the histograms that have the duration of a call.
    fn histograms(&self, has_succeeded: bool) -> Vec<Histogram> {
        let Self { all, labels: labels @ [_, service, name], .. } = self;
        let is_timed = self.kind == MethodKind::Unary;
        let of_grpc = is_timed.then(|| all.seconds.with_label_values(labels));
        let of_request = request_type(service, name)
            .filter(|_| is_timed)
            .map(|kind| all.request_seconds.with_label_values(&[kind, has_succeeded.to_string()]));
        let own = all.timed_methods.iter().find(|(method, _)| has_succeeded && method == name);
        [of_grpc, of_request, own.map(|(_, it)| it.clone())].into_iter().flatten().collect()
    }
}

/// Counts the responses of a stream. The default one counts nothing.
#[derive(Debug, Default)]
pub struct MessageCounter(Option<IntCounter>);

impl MessageCounter {
    pub fn count(&self) {
        self.0.iter().for_each(IntCounter::inc);
    }
}

/// A call in progress. If it is dropped before it has ended, it counts as cancelled. The default one counts
/// nothing.
#[derive(Debug, Default)]
pub struct CountedCall(Option<OpenCall>);

#[derive(Debug)]
struct OpenCall {
    method: Arc<MethodMetrics>,
    begun: Instant,
}

impl CountedCall {
    /// Counts a request of this size.
    pub fn received(&self, bytes: usize) {
        self.0.iter().for_each(|call| call.method.count_request(bytes));
    }

    /// Returns what counts a request of some size, for the task of a stream.
    pub fn request_counter(&self) -> impl Fn(usize) + use<> {
        let method = self.0.as_ref().map(|call| Arc::clone(&call.method));
        move |bytes| method.iter().for_each(|method| method.count_request(bytes))
    }

    /// Counts the only response of a call, which has this size.
    pub fn responded(&self, bytes: usize) {
        self.0.iter().for_each(|call| call.method.sent.inc());
        self.sent(bytes);
    }

    /// Returns what counts the responses of a stream. [`Self::sent`] counts their bytes.
    pub fn response_counter(&self) -> MessageCounter {
        MessageCounter(self.0.as_ref().map(|call| call.method.sent.clone()))
    }

    /// Counts bytes of responses.
    pub fn sent(&self, bytes: usize) {
        self.0.iter().for_each(|call| call.method.all.sent_bytes.inc_by(bytes as u64));
    }

    /// Counts the call as handled, with the name of its code if it has failed. Only the first end counts.
    pub fn end(&mut self, failure: Option<&str>) {
        let Some(OpenCall { method, begun }) = self.0.take() else { return };
        let MethodMetrics { all, labels: [kind, service, name], .. } = &*method;
        match failure {
            None => method.succeeded.inc(),
            Some(code) => all.handled.with_label_values(&[*kind, service, name, code]).inc(),
        }
        let (seconds, has_succeeded) = (begun.elapsed().as_secs_f64(), failure.is_none());
        let histograms = &method.seconds[usize::from(has_succeeded)];
        for histogram in histograms.get_or_init(|| method.histograms(has_succeeded)) {
            histogram.observe(seconds);
        }
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.end(Some(CANCELED));
    }
}
