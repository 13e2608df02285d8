//! A session with a cluster: requests that follow one another on one connection, which moves to
//! the next machine when one fails.
//!
//! ```text
//! request ─▶ kept connection ─▶ answer
//!                │ lost, or the machine cannot answer (503, 504)
//!                ▼
//!            the same request, with the same Idempotency-Key, to the next machine
//! ```
//!
//! A session that lasts learns the other machines from the cluster, and can continue with them.
//!
//! So every write takes effect at most once, however often it is sent. A session sends one request
//! at a time. For several at the same time, open several sessions.

use std::time::Duration;

use bytes::Bytes;
use etcd_log::{ClusterId, KeyPath};
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::{Method, StatusCode};
use percent_encoding::utf8_percent_encode;
use tokio::time::{Instant, timeout};

use super::machines::Machines;
use crate::tools::client::{self, Cause, ClientError, Connection, Failure, Lines, Sender};
use crate::tools::log::Remote;
use crate::tools::trust::Trust;
use crate::util::path_encoding::ENCODED;
use crate::util::printable::Printable;

/// The time limit for an answer. It is longer than the default `timeout=` of a request, so that the
/// machine's own error arrives.
const ANSWER_LIMIT: Duration = Duration::from_secs(8);

/// How long a request is repeated while no machine can answer it, or while it is unknown whether a
/// write has happened: enough for an election, or the restart of a machine.
const PATIENCE: Duration = Duration::from_secs(10);

/// The maximum length of an answer: enough for the preview of the largest restore.
const ANSWER_BYTES: usize = 64 << 20;

/// The pause after all machines were tried.
const PAUSE: Duration = Duration::from_millis(100);

/// The time limit for the list of machines, for connecting to a machine in it, and for the check of
/// that machine.
const LIST_LIMIT: Duration = Duration::from_secs(1);

/// How long a list of machines is used before the next one is requested.
const LIST_AGE: Duration = Duration::from_secs(30);

/// The maximum length of an answer to such a check.
const CHECK_BYTES: usize = 4 << 10;

/// A session with the machines of a cluster. It connects with the first request.
#[derive(Debug)]
pub struct Session {
    machines: Machines,
    open: Option<OpenConnection>,
    /// Whether a machine has answered a request.
    has_begun: bool,
    /// When the list of machines was last requested.
    listed: Option<Instant>,
    /// The first part of all idempotency keys.
    id: u64,
    /// The number of writes so far.
    writes: u64,
}

/// An open connection.
struct OpenConnection {
    sender: Sender,
    _connection: Connection,
}

/// An answer of a machine.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Reply {
    /// The HTTP status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// The URL of the machine.
    pub url: String,
}

/// A request, which may be sent several times.
struct Repeated<'a> {
    method: &'a Method,
    path: &'a str,
    body: &'a Bytes,
    /// The value of `Idempotency-Key`, for writes.
    id: Option<HeaderValue>,
    limit: Duration,
}

impl Session {
    /// Creates a session with these machines. They are used in this order.
    ///
    /// # Panics
    ///
    /// If the operating system provides no random numbers.
    pub fn new(machines: Remote) -> Self {
        let id = getrandom::u64().expect("the operating system gives random numbers");
        let machines = Machines::new(machines);
        Self { machines, open: None, has_begun: false, listed: None, id, writes: 0 }
    }

    /// Sends a request, and returns the answer with any status. A status of 503 or 504 means that
    /// no machine could answer in time.
    ///
    /// The path contains the query. The body is a form, or a value for requests with `raw=true`.
    ///
    /// # Errors
    ///
    /// If no machine answers. [`ClientError::OutcomeUnknown`] means that a write may have happened.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Reply, ClientError> {
        self.send_within(ANSWER_LIMIT, method, path, body).await
    }

    /// As [`Session::send`], with another time limit for each answer.
    ///
    /// # Errors
    ///
    /// As [`Session::send`].
    ///
    /// # Panics
    ///
    /// Never: digits are valid in a header.
    pub async fn send_within(
        &mut self,
        limit: Duration,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Result<Reply, ClientError> {
        let is_write = !matches!(method, Method::GET | Method::HEAD);
        let id = is_write.then(|| {
            self.writes += 1;
            let id = HeaderValue::try_from(format!("{:016x}-{}", self.id, self.writes));
            id.expect("digits are valid in a header")
        });
        let request = Repeated { method: &method, path, body: &body.into(), id, limit };
        let begun = Instant::now();
        // Whether an earlier attempt may have changed something.
        let mut may_have_happened = false;
        loop {
            let mut failed = None;
            for _ in 0..self.machines.count() {
                match self.ask_current(&request, &mut may_have_happened).await {
                    Ok(reply) if !reply.is_temporary() => {
                        let reply = reply.of_machine()?;
                        self.machines.answered(reply.cluster());
                        self.go_on().await;
                        return Ok(reply);
                    }
                    Ok(reply) => {
                        let is_unknown = reply.status == StatusCode::GATEWAY_TIMEOUT;
                        may_have_happened |= request.id.is_some() && is_unknown;
                        failed = Some(Ok(reply));
                    }
                    Err(failure) => {
                        let is_sent = matches!(failure, Failure::Unanswered(_));
                        may_have_happened |= request.id.is_some() && is_sent;
                        let (Failure::NotSent(cause) | Failure::Unanswered(cause)) = failure;
                        failed = failed.or(Some(Err(cause)));
                    }
                }
                self.move_on();
            }
            let may_recover = may_have_happened || matches!(failed, Some(Ok(_)));
            if !may_recover || begun.elapsed() > PATIENCE {
                return self.give_up(failed, may_have_happened);
            }
            let wait = failed.and_then(Result::ok).and_then(|reply| reply.retry_after());
            tokio::time::sleep(wait.unwrap_or(PAUSE).min(limit)).await;
        }
    }

    /// Sends a request that changes nothing to the machine in use, without a retry. Returns `None`
    /// if there is no response.
    pub(super) async fn send_once(
        &mut self,
        method: Method,
        path: &str,
        body: impl Into<Bytes>,
    ) -> Option<Reply> {
        let body = &body.into();
        let request = Repeated { method: &method, path, body, id: None, limit: ANSWER_LIMIT };
        self.ask_current(&request, &mut false).await.ok()
    }

    /// Returns whether requests have a password or a token.
    pub(super) fn has_credentials(&self) -> bool {
        self.machines.given.trust.authorization.is_some()
    }

    /// Sends a GET request, and returns the answer line by line, for listings and histories of any
    /// length. It uses a connection of its own.
    ///
    /// # Errors
    ///
    /// If no machine answers, or if the answer is an error.
    pub(in crate::tools) async fn lines(&self, path: &str) -> Result<Lines, ClientError> {
        let Remote { urls, trust } = &self.machines.given;
        client::get(urls, trust, path).await
    }

    /// Requests the list of machines if the session has lasted for several requests, and the last
    /// list is old. A single request needs none.
    async fn go_on(&mut self) {
        let lasts = std::mem::replace(&mut self.has_begun, true);
        if lasts && self.listed.is_none_or(|at| at.elapsed() > LIST_AGE) {
            self.learn_machines().await;
        }
    }

    /// Asks the machine in use for the others of its cluster, so that the session can continue with
    /// them. If that fails, the known ones stay.
    pub(super) async fn learn_machines(&mut self) {
        if !self.machines.can_learn() {
            return;
        }
        self.listed = Some(Instant::now());
        let Some(open) = self.open.take() else { return };
        let (method, body) = (Method::GET, Bytes::new());
        let path = "/v1/machines";
        let request = Repeated { method: &method, path, body: &body, id: None, limit: LIST_LIMIT };
        let Ok(reply) = self.exchange(open, &request).await else { return };
        if let Some(cluster) = reply.cluster()
            && reply.status == StatusCode::OK
            && !self.machines.learn(cluster, &String::from_utf8_lossy(&reply.body))
        {
            self.open = None;
        }
    }

    /// Sends a request to the machine in use. If the kept connection is lost, as after a time
    /// without requests, it connects again. The write that was sent before may have happened.
    async fn ask_current(
        &mut self,
        request: &Repeated<'_>,
        may_have_happened: &mut bool,
    ) -> Result<Reply, Failure> {
        if let Some(open) = self.open.take() {
            match self.exchange(open, request).await {
                Err(Failure::Unanswered(cause)) if cause.is::<hyper::Error>() => {
                    *may_have_happened |= request.id.is_some();
                }
                Err(Failure::NotSent(_)) => {}
                answered => return answered,
            }
        }
        let expected = self.machines.expected_cluster();
        // A reported address may be out of reach of this computer. Then the given machine must get
        // its next attempt in time.
        let limit = expected.map_or(request.limit, |_| request.limit.min(LIST_LIMIT));
        let connecting = client::connect(self.machines.url(), &self.machines.given.trust);
        let connected = if limit < ANSWER_LIMIT {
            // The renewal of a lock has less time than a connection may take.
            timeout(limit, connecting).await.unwrap_or_else(|late| Err(late.into()))
        } else {
            connecting.await
        };
        let (sender, connection) = connected.map_err(Failure::NotSent)?;
        let mut open = OpenConnection { sender, _connection: connection };
        if let Some(cluster) = expected {
            let checked = self.check_cluster(&mut open, cluster, request.limit).await;
            checked.map_err(Failure::NotSent)?;
        }
        self.exchange(open, request).await
    }

    /// Checks that a machine belongs to a cluster, without credentials.
    async fn check_cluster(
        &self,
        open: &mut OpenConnection,
        expected: ClusterId,
        limit: Duration,
    ) -> Result<(), Cause> {
        let to = (self.machines.url(), &Trust::default());
        let request = client::request(to, Method::GET, "/version", Bytes::new())?;
        let answered = timeout(limit.min(LIST_LIMIT), async {
            open.sender.ready().await?;
            let (head, body) = open.sender.send_request(request).await?.into_parts();
            // The connection can be used again after the whole answer.
            Limited::new(body, CHECK_BYTES).collect().await?;
            Ok::<_, Cause>(cluster_of(&head.headers))
        });
        if answered.await?? == Some(expected) {
            return Ok(());
        }
        Err("it is not a machine of the same cluster".into())
    }

    /// Sends a request on a connection, and keeps the connection after a complete answer.
    async fn exchange(
        &mut self,
        mut open: OpenConnection,
        request: &Repeated<'_>,
    ) -> Result<Reply, Failure> {
        let (url, trust) = (self.machines.url(), &self.machines.given.trust);
        let (method, body) = (request.method.clone(), request.body.clone());
        let sent = client::request((url, trust), method, request.path, body);
        let mut sent = sent.map_err(Failure::NotSent)?;
        if let Some(id) = &request.id {
            sent.headers_mut().insert("idempotency-key", id.clone());
        }
        open.sender.ready().await.map_err(|error| Failure::NotSent(error.into()))?;
        let answered = timeout(request.limit, async {
            let (head, body) = open.sender.send_request(sent).await?.into_parts();
            let body = Limited::new(body, ANSWER_BYTES).collect().await?.to_bytes();
            let url = url.to_owned();
            Ok::<_, Cause>(Reply { status: head.status, headers: head.headers, body, url })
        });
        let reply = answered.await.unwrap_or_else(|late| Err(late.into()));
        let reply = reply.map_err(Failure::Unanswered)?;
        self.open = Some(open);
        Ok(reply)
    }

    /// Continues with the next machine.
    fn move_on(&mut self) {
        if self.machines.count() > 1 {
            self.open = None;
            self.machines.move_on();
        }
    }

    /// Returns the last answer, or the error, after all machines have failed.
    fn give_up(
        &self,
        failed: Option<Result<Reply, Cause>>,
        may_have_happened: bool,
    ) -> Result<Reply, ClientError> {
        let url = self.machines.names();
        match failed {
            Some(Ok(reply)) if !may_have_happened => Ok(reply),
            Some(Ok(reply)) => {
                Err(ClientError::OutcomeUnknown { url, source: reply.text().into() })
            }
            Some(Err(source)) if may_have_happened => {
                Err(ClientError::OutcomeUnknown { url, source })
            }
            Some(Err(source)) => Err(ClientError::Unreachable { url, source }),
            None => Err(ClientError::NoMachine(url)),
        }
    }
}

impl std::fmt::Debug for OpenConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Open")
    }
}

impl Reply {
    /// Returns whether the request succeeded.
    pub fn is_ok(&self) -> bool {
        self.status.is_success()
    }

    /// Returns the value of a header; empty if it is absent or not text.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// Returns the code of an error, such as `key-exists`. For machines that send no code, it is
    /// derived from the status and the text. Empty for other errors.
    pub fn code(&self) -> &str {
        let code = self.header("x-etcd-error");
        if !code.is_empty() || self.is_ok() {
            return code;
        }
        let text = &self.body[..];
        match self.status.as_u16() {
            400 if text.starts_with(b"Key Already Exists") => "key-exists",
            400 if text.starts_with(b"Test ") && text.trim_ascii_end().ends_with(b" fails") => {
                "test-failed"
            }
            400 if text.starts_with(b"Not A File") => "not-a-file",
            401 => "unauthenticated",
            403 => "not-permitted",
            404 => "key-not-found",
            504 => "outcome-unknown",
            _ => "",
        }
    }

    /// Returns the body of an error as one line of text, with control characters escaped.
    pub fn text(&self) -> String {
        Printable(String::from_utf8_lossy(&self.body).trim_end()).to_string()
    }

    /// Returns the identity of the cluster; `None` if another server has answered.
    pub fn cluster(&self) -> Option<ClusterId> {
        cluster_of(&self.headers)
    }

    /// Returns whether another machine may answer, or this one later.
    fn is_temporary(&self) -> bool {
        matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT)
    }

    /// Returns how long the machine asks to wait.
    fn retry_after(&self) -> Option<Duration> {
        let seconds = self.headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
        Some(Duration::from_secs(seconds).min(PATIENCE))
    }

    /// Rejects the answer of a server that is not a machine.
    fn of_machine(self) -> Result<Self, ClientError> {
        if self.cluster().is_some() {
            return Ok(self);
        }
        if client::is_tls_notice(&self.body) {
            return Err(ClientError::SpeaksTls(self.url));
        }
        Err(ClientError::NoMachine(self.url))
    }
}

/// Returns the cluster that an answer names.
fn cluster_of(headers: &HeaderMap) -> Option<ClusterId> {
    headers.get("x-etcd-cluster-id")?.to_str().ok()?.parse().ok()
}

/// Returns the path of a request for a key, with its query: `/v1/keys/a%20b?ttl=5`. Fields without
/// a value are omitted. A key that no path names is sent as `exact=`.
pub fn path_of(route: &str, key: &KeyPath, fields: &[(&str, Option<&str>)]) -> String {
    let (in_path, exact) =
        if key.is_clean() { (key.as_str(), None) } else { ("/", Some(key.as_str())) };
    let mut path = format!("{route}{}", utf8_percent_encode(in_path, ENCODED));
    let fields = [("exact", exact)].into_iter().chain(fields.iter().copied());
    let given = fields.filter_map(|(name, value)| Some((name, value?)));
    for (at, (name, value)) in given.enumerate() {
        path.push(if at == 0 { '?' } else { '&' });
        path.push_str(name);
        path.push('=');
        path.extend(utf8_percent_encode(value, ENCODED));
    }
    path
}
