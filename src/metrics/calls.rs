//! The calls of etcd v3, under the names and labels of gRPC's metrics for Go.
//!
//! Dashboards subtract the calls that were handled from those that were started, so each call must be
//! counted as handled exactly once, however it ends. [`CountedCall`] does that when it is dropped.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, Opts, Registry};

use super::{counted, registered, timed_each};

/// The code of a call that has succeeded.
const OK: &str = "OK";

/// The code of a call that its client has abandoned.
const CANCELED: &str = "Canceled";

/// The codes that are exported before they occur. A sum of successes or of failures is then 0, not absent.
const INITIAL_CODES: [&str; 2] = [OK, "Unavailable"];

/// How the messages of a method flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MethodKind {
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

/// The metrics of all methods.
#[derive(Clone, Debug)]
pub(crate) struct CallMetrics {
    started: IntCounterVec,
    handled: IntCounterVec,
    seconds: HistogramVec,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
}

impl CallMetrics {
    pub(super) fn new(all: &Registry) -> Self {
        let with_code = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let labels = &with_code[..3];
        let started = Opts::new("grpc_server_started_total", "Calls that have begun.");
        let handled = Opts::new("grpc_server_handled_total", "Calls that have ended, by code.");
        let help = "Duration of calls that are no streams, and wait for no other client.";
        let bytes = |direction: &str| {
            let name = format!("etcd_network_client_grpc_{direction}_bytes_total");
            counted(all, &name, &format!("Bytes of the messages that calls have {direction}."))
        };
        Self {
            started: registered(all, IntCounterVec::new(started, labels)),
            handled: registered(all, IntCounterVec::new(handled, &with_code)),
            seconds: timed_each(all, "grpc_server_handling_seconds", help, labels),
            received_bytes: bytes("received"),
            sent_bytes: bytes("sent"),
        }
    }

    /// Creates the series of a method, whose path is `/SERVICE/METHOD`.
    pub(crate) fn method(&self, path: &'static str, kind: MethodKind) -> Arc<MethodMetrics> {
        let (service, name) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let handled = |code| self.handled.with_label_values(&[kind.label(), service, name, code]);
        let [succeeded, _] = INITIAL_CODES.map(handled);
        let labels = [kind.label(), service, name];
        Arc::new(MethodMetrics {
            all: self.clone(),
            kind,
            labels,
            started: self.started.with_label_values(&labels),
            succeeded,
            seconds: OnceLock::new(),
        })
    }
}

/// The series of one method, so that a call need not look them up.
#[derive(Debug)]
pub(crate) struct MethodMetrics {
    all: CallMetrics,
    kind: MethodKind,
    labels: [&'static str; 3],
    started: IntCounter,
    succeeded: IntCounter,
    /// Created at the first call, since it has many series.
    seconds: OnceLock<Histogram>,
}

impl MethodMetrics {
    /// Counts a call as started.
    pub(crate) fn begin(self: &Arc<Self>) -> CountedCall {
        self.started.inc();
        CountedCall(Some(OpenCall { method: Arc::clone(self), begun: Instant::now() }))
    }
}

/// A call in progress. If it is dropped before it has ended, it counts as cancelled. The default one counts
/// nothing.
#[derive(Debug, Default)]
pub(crate) struct CountedCall(Option<OpenCall>);

#[derive(Debug)]
struct OpenCall {
    method: Arc<MethodMetrics>,
    begun: Instant,
}

impl CountedCall {
    /// Counts the bytes of a request.
    pub(crate) fn received(&self, bytes: usize) {
        self.0.iter().for_each(|call| call.method.all.received_bytes.inc_by(bytes as u64));
    }

    /// Returns what counts the bytes of a request, for the task of a stream.
    pub(crate) fn request_counter(&self) -> impl Fn(usize) + use<> {
        let counter = self.0.as_ref().map(|call| call.method.all.received_bytes.clone());
        move |bytes| counter.iter().for_each(|counter| counter.inc_by(bytes as u64))
    }

    /// Counts the bytes of a response.
    pub(crate) fn sent(&self, bytes: usize) {
        self.0.iter().for_each(|call| call.method.all.sent_bytes.inc_by(bytes as u64));
    }

    /// Counts the call as handled, with the name of its code if it has failed. Only the first end counts.
    pub(crate) fn end(&mut self, failure: Option<&str>) {
        let Some(OpenCall { method, begun }) = self.0.take() else { return };
        let MethodMetrics { all, labels: labels @ [kind, service, name], .. } = &*method;
        match failure {
            None => method.succeeded.inc(),
            Some(code) => all.handled.with_label_values(&[*kind, service, name, code]).inc(),
        }
        if method.kind == MethodKind::Unary {
            let seconds = method.seconds.get_or_init(|| all.seconds.with_label_values(labels));
            seconds.observe(begun.elapsed().as_secs_f64());
        }
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.end(Some(CANCELED));
    }
}
