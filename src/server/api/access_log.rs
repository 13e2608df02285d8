//! The access log: counts responses by route, method and status, and logs slow requests.
//!
//! ```text
//! slow request: PUT /v1/keys/foo took 312 ms: 2 ms until it was queued, 250 ms in the queue,
//! 60 ms to commit and apply; request id 0f8f; traceparent 00-4bf9…
//! ```
//!
//! A log line contains no value and no query string. At most one is written per second, with the
//! number of those that were suppressed. Since this code runs for every request, it stores as
//! little as possible for fast ones.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use etcd_base::metrics::Metrics;
use etcd_base::util::printable::Printable;
use etcd_base::util::rate_limit::RateLimit;
use etcd_machine::operations::Client;
use hyper::header::{HeaderName, HeaderValue};
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request, StatusCode};
use prometheus::Histogram;

use super::v1::below;

/// The routes that are counted separately; the last one stands for all others.
pub(super) const ROUTES: [&str; 42] = [
    "/v1/keys",
    "/v1/testAndSet",
    "/v1/list",
    "/v1/watch",
    "/v1/history",
    "/v1/diff",
    "/v1/log",
    "/v1/commits",
    "/v1/feed",
    "/v1/state",
    "/v1/undo",
    "/v1/decode",
    "/v1/auth",
    "/v1/backup",
    "/v1/damage",
    "/v1/quotas",
    "/v1/erase",
    "/v1/retention",
    "/v1/timeline",
    "/v1/top",
    "/v1/pulse",
    "/v1/mirror",
    "/v1/machines",
    "/v1/leader",
    "/v1/openapi.yaml",
    "/etcdserverpb.KV",
    "/etcdserverpb.Watch",
    "/etcdserverpb.Lease",
    "/etcdserverpb.Cluster",
    "/etcdserverpb.Maintenance",
    "/etcdserverpb.Auth",
    "/v3lockpb.Lock",
    "/v3electionpb.Election",
    "/v3",
    "/leader",
    "/version",
    "/health",
    "/livez",
    "/readyz",
    "/metrics",
    "/debug",
    "other",
];

const METHOD_COUNT: usize = 6;

/// The methods that are counted separately; the last one stands for all others.
static METHODS: [(Method, &str); METHOD_COUNT] = [
    (Method::GET, "GET"),
    (Method::PUT, "PUT"),
    (Method::POST, "POST"),
    (Method::DELETE, "DELETE"),
    (Method::HEAD, "HEAD"),
    (Method::OPTIONS, "other"),
];

/// The minimum time between two log lines.
const INTERVAL: Duration = Duration::from_secs(1);

/// The header that identifies a request in logs.
const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// The header that identifies a request across services (W3C Trace Context).
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The maximum number of logged characters of an id, which clients and proxies may choose freely.
const ID_CHARS: usize = 128;

/// Records responses.
pub(super) struct AccessLog {
    metrics: Metrics,
    /// The counters for responses with status 200, which are nearly all.
    ok_responses: [[OnceLock<Histogram>; METHOD_COUNT]; ROUTES.len()],
    /// The duration from which a request is slow.
    slow: Duration,
    last_line: RateLimit,
    suppressed: AtomicU64,
}

/// What is recorded about a request.
pub(super) struct AccessLogEntry {
    route: usize,
    method: usize,
    at: Instant,
    path: Option<PathAndQuery>,
    /// Ids under which the request appears in other logs. Boxed, since few requests have any.
    ids: Option<Box<Ids>>,
    /// Whether the request waits for an event, and may take any time.
    pub(super) may_wait: bool,
    /// When the command began to wait for the proposer, and when that took it from the queue.
    proposed_at: Option<(Instant, Instant)>,
}

struct Ids {
    request: Option<HeaderValue>,
    trace: Option<HeaderValue>,
}

impl AccessLogEntry {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let (path, headers) = (request.uri().path(), request.headers());
        let route = ROUTES.iter().position(|route| below(path, route).is_some());
        let method = METHODS.iter().position(|(method, _)| method == request.method());
        let (id, trace) = (headers.get(&X_REQUEST_ID), headers.get(&TRACEPARENT));
        let ids = (id.is_some() || trace.is_some())
            .then(|| Box::new(Ids { request: id.cloned(), trace: trace.cloned() }));
        Self {
            route: route.unwrap_or(ROUTES.len() - 1),
            method: method.unwrap_or(METHODS.len() - 1),
            at: Instant::now(),
            path: request.uri().path_and_query().cloned(),
            ids,
            may_wait: false,
            proposed_at: None,
        }
    }

    /// Notes that the request is a watch, which is never logged as slow. Its path and ids would keep
    /// hyper's whole buffer in memory.
    pub(super) fn note_watch(&mut self) {
        (self.may_wait, self.path, self.ids) = (true, None, None);
    }

    /// Notes when the write of a client was proposed, if there was one.
    pub(super) fn note_proposal(&mut self, client: &Client) {
        self.proposed_at = client.proposed_at().map(|at| (at.0.into_std(), at.1.into_std()));
    }
}

impl AccessLog {
    pub(super) fn new(metrics: Metrics, slow: Duration) -> Self {
        let (last_line, suppressed) = (RateLimit::every(INTERVAL), AtomicU64::default());
        Self {
            metrics,
            ok_responses: ROUTES.map(|_| Default::default()),
            slow,
            last_line,
            suppressed,
        }
    }

    /// Records that the response to a request begins.
    pub(super) fn note(&self, entry: &AccessLogEntry, status: StatusCode) {
        let took = entry.at.elapsed();
        let (route, method) = (ROUTES[entry.route], METHODS[entry.method].1);
        let responses = |status: StatusCode| self.metrics.responses(route, method, status.as_str());
        if status == StatusCode::OK {
            let ok_responses = &self.ok_responses[entry.route][entry.method];
            ok_responses.get_or_init(|| responses(status)).observe(took.as_secs_f64());
        } else {
            responses(status).observe(took.as_secs_f64());
        }
        if took >= self.slow && !entry.may_wait {
            self.log_slow(entry, took);
        }
    }

    fn log_slow(&self, entry: &AccessLogEntry, took: Duration) {
        if self.last_line.is_due() {
            let suppressed = self.suppressed.swap(0, Ordering::Relaxed);
            tracing::warn!("{}", SlowRequestLine { entry, took, suppressed });
        } else {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct SlowRequestLine<'a> {
    entry: &'a AccessLogEntry,
    took: Duration,
    /// The number of slow requests that were not logged since the last line.
    suppressed: u64,
}

impl fmt::Display for SlowRequestLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { entry, took, suppressed } = self;
        let path = entry.path.as_ref().map_or("*", PathAndQuery::path);
        let method = METHODS[entry.method].1;
        write!(f, "slow request: {method} {} took {} ms", Printable(path), took.as_millis())?;
        if let Some((queued, dequeued)) = entry.proposed_at {
            let received = queued.duration_since(entry.at);
            let waited = dequeued.duration_since(queued);
            let rest = took.saturating_sub(received + waited);
            let [received, waited, rest] = [received, waited, rest].map(|step| step.as_millis());
            write!(f, ": {received} ms until it was queued, {waited} ms in the queue")?;
            write!(f, ", {rest} ms to commit and apply")?;
        }
        let ids = entry.ids.iter().flat_map(|ids| {
            let named = [("request id", &ids.request), ("traceparent", &ids.trace)];
            named.into_iter().filter_map(|(name, id)| Some((name, shown(id.as_ref()?))))
        });
        for (name, id) in ids {
            write!(f, "; {name} {}", Printable(id))?;
        }
        if *suppressed > 0 {
            write!(f, "; {suppressed} other slow requests not logged")?;
        }
        Ok(())
    }
}

/// Returns an id, shortened for the log.
fn shown(id: &HeaderValue) -> String {
    let text = String::from_utf8_lossy(id.as_bytes());
    match text.char_indices().nth(ID_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_shows_durations_and_no_value() {
        let request = Request::put("/v1/keys/a%20b?value=secret")
            .header("x-request-id", "0f8f")
            .header("traceparent", "00-4bf9-00f0-01");
        let mut entry = AccessLogEntry::of(&request.body(()).unwrap());
        let [queued, dequeued] = [2, 252].map(|after| entry.at + Duration::from_millis(after));
        entry.proposed_at = Some((queued, dequeued));
        let line =
            SlowRequestLine { entry: &entry, took: Duration::from_millis(312), suppressed: 0 };
        assert_eq!(
            line.to_string(),
            "slow request: PUT /v1/keys/a%20b took 312 ms: 2 ms until it was queued, 250 ms in the queue, 60 ms to commit and apply; request id 0f8f; traceparent 00-4bf9-00f0-01"
        );
        // An id may contain any bytes and have any length.
        let id = HeaderValue::from_bytes(&[b"\xff\t", &b"x".repeat(10_000)[..]].concat()).unwrap();
        let request = Request::get("/leader").header("x-request-id", id).body(()).unwrap();
        let line = SlowRequestLine {
            entry: &AccessLogEntry::of(&request),
            took: Duration::ZERO,
            suppressed: 0,
        };
        let id = format!("\u{fffd}\\t{}...", "x".repeat(ID_CHARS - 2));
        assert_eq!(
            line.to_string(),
            format!("slow request: GET /leader took 0 ms; request id {id}")
        );
        let entry = AccessLogEntry::of(&Request::get("/leader").body(()).unwrap());
        let line =
            SlowRequestLine { entry: &entry, took: Duration::from_millis(312), suppressed: 7 };
        let line = line.to_string();
        assert_eq!(line, "slow request: GET /leader took 312 ms; 7 other slow requests not logged");
    }

    #[test]
    fn unknown_routes_are_counted_together() {
        for (path, route) in [
            ("/v1/keys/a/b", "/v1/keys"),
            ("/v1/keysmith", "other"),
            ("/v1/decode", "/v1/decode"),
            ("/leader", "/leader"),
            ("/etcdserverpb.Lease/LeaseGrant", "/etcdserverpb.Lease"),
            ("/v3/kv/put", "/v3"),
            ("/canary", "other"),
        ] {
            assert_eq!(
                ROUTES[AccessLogEntry::of(&Request::get(path).body(()).unwrap()).route],
                route
            );
        }
    }
}
