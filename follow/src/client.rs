//! The client: requests that follow one another on one connection, which moves to the next machine
//! when one fails.
//!
//! ```text
//! request ─▶ kept connection ─▶ response
//!                │ lost, or the machine is unavailable (503, 504)
//!                ▼
//!            the same request, with the same Idempotency-Key, to the next machine
//! ```
//!
//! A client that lasts learns the other machines from the cluster. A reported address may belong to
//! another machine by the time it is used. So the client checks the cluster there before it sends a
//! request with its credentials.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use etcd_log::ClusterId;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONNECTION, HeaderValue, InvalidHeaderValue};
use hyper::{Method, StatusCode, Uri};
use rustls::ClientConfig;
use tokio::time::Instant;

use crate::addresses::Addresses;
use crate::connection::{Connection, Connector};
use crate::error::{ClientError, Fault};
use crate::lines::Unread;
use crate::request::Request;
use crate::response::Response;
use crate::silence::Silence;

/// The timeout for connecting to a port.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after all machines were tried.
const PAUSE: Duration = Duration::from_millis(100);

/// The timeout for the list of machines, for connecting to a machine in it, and for the check of that
/// machine. A reported address may be out of reach, and a given one must get its next attempt in time.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum length of the response of etcd to `/version`, which has three numbers.
const MAX_VERSION_BYTES: usize = 1024;

/// How long a list of machines is used before the next one is requested.
const LIST_AGE: Duration = Duration::from_secs(30);

/// A client of a cluster. It connects with the first request, and sends one request at a time. For
/// several at the same time, clone it: a clone has a connection of its own.
pub struct Client {
    addresses: Addresses,
    connector: Connector,
    authorization: Option<HeaderValue>,
    /// The connection to the machine in use, between requests.
    connection: Option<Connection>,
    /// When the list of machines is due; `None` before the first response.
    list_due: Option<Instant>,
    is_stale: bool,
    /// Whether the last response said that there is no leader, or no majority.
    lacks_majority: bool,
}

impl Client {
    /// Creates a client for the cluster with these machines, which are tried in this order. A URL is
    /// `http://host:port`, `https://host:port` or `host:port`; or `unix:PATH` for the admin socket of
    /// a machine on this computer.
    pub fn new<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> Self {
        let addresses = Addresses::new(urls.into_iter().map(Into::into).collect());
        let connector = Connector::default();
        Self {
            addresses,
            connector,
            authorization: None,
            connection: None,
            list_due: None,
            is_stale: false,
            lacks_majority: false,
        }
    }

    /// Uses TLS for machines whose addresses begin with `https://`.
    pub fn tls(mut self, config: Arc<ClientConfig>) -> Self {
        self.connector.tls = Some(config);
        self
    }

    /// Authenticates with this value of the `Authorization` header. It is sent to all machines of the
    /// cluster.
    pub fn authorization(self, mut value: HeaderValue) -> Self {
        value.set_sensitive(true);
        Self { authorization: Some(value), ..self }
    }

    /// Authenticates with a user's password (RFC 7617). A colon would end the name there, so the name is
    /// sent with `%3A` for it, and with `%25` for a percent sign.
    ///
    /// # Panics
    ///
    /// Never: Base64 is valid in a header.
    pub fn password(self, user: &str, password: &str) -> Self {
        let user = user.replace('%', "%25").replace(':', "%3A");
        let value = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        self.authorization(value.try_into().expect("Base64 is valid in a header"))
    }

    /// Authenticates with a token (RFC 6750).
    ///
    /// # Errors
    ///
    /// If it has characters that a header cannot have.
    pub fn token(self, token: &str) -> Result<Self, InvalidHeaderValue> {
        Ok(self.authorization(format!("Bearer {token}").try_into()?))
    }

    /// Waits for an admin socket that is missing, until `check` fails. It gets the path of the socket,
    /// and the time waited so far.
    pub fn wait_for_socket(mut self, check: fn(&Path, Duration) -> io::Result<()>) -> Self {
        self.connector.socket_wait = Some(check);
        self
    }

    /// Lets each read return what the machine has, even without a majority. That may be outdated.
    pub fn stale(self, is_stale: bool) -> Self {
        Self { is_stale, ..self }
    }

    /// Returns whether reads are [stale](Self::stale).
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Returns whether the last request has failed because the machine has no leader, or no majority. A
    /// [stale](Self::stale) read would not.
    pub fn lacks_majority(&self) -> bool {
        self.lacks_majority
    }

    /// Returns the URLs that the client was created with.
    pub fn urls(&self) -> &[String] {
        &self.addresses.given
    }

    /// Returns the URL of the machine in use.
    pub fn url(&self) -> &str {
        self.addresses.current()
    }

    /// Returns the value of the `Authorization` header, if there is one.
    pub fn credentials(&self) -> Option<&HeaderValue> {
        self.authorization.as_ref()
    }

    /// Sends a request until a machine responds, and returns the response with any status. A status of
    /// 503 or 504 means that all machines were unavailable.
    ///
    /// # Errors
    ///
    /// If no machine responds. [`ClientError::OutcomeUnknown`] means that a write may have happened.
    pub async fn send(&mut self, request: Request) -> Result<Response, ClientError> {
        let (request, begun) = (request.with_idempotency_key(), Instant::now());
        let mut may_have_happened = false;
        loop {
            let result = self.try_each_machine(&request, &mut may_have_happened).await;
            let is_unavailable = result.as_ref().is_ok_and(Response::is_temporary);
            let is_of_machine = result.as_ref().is_ok_and(|response| response.cluster().is_some());
            let status = result.as_ref().map_or(0, |response| response.status.as_u16());
            let code = result.as_ref().map_or("", Response::code);
            // These come before the idempotency key is looked up, so they say nothing of earlier attempts.
            let is_undecided = is_unavailable
                || !is_of_machine
                || matches!(status, 401 | 408 | 429)
                || code == "disk-full";
            let is_unknown = may_have_happened && is_undecided;
            let may_succeed =
                if is_unknown { request.is_idempotent && status != 401 } else { is_unavailable };
            if may_succeed && begun.elapsed() < request.retry_for {
                let pause = result.ok().and_then(|response| response.retry_after());
                let max_pause = request.timeout.min(request.retry_for);
                tokio::time::sleep(pause.unwrap_or(PAUSE).min(max_pause)).await;
                continue;
            }
            self.lacks_majority = matches!(code, "no-leader" | "no-majority");
            let source = match result {
                Ok(response) if !is_unknown => return self.accept(response).await,
                Ok(response) => response.message().into(),
                Err(fault) => fault.into_cause(),
            };
            let url = self.addresses.all().collect::<Vec<_>>().join(", ");
            return Err(if is_unknown {
                ClientError::OutcomeUnknown { url, source }
            } else {
                ClientError::Unreachable { url, source }
            });
        }
    }

    /// Sends a request to the machine in use: once, as it is, and to any HTTP server.
    ///
    /// # Errors
    ///
    /// If there is no response. A write may have happened.
    pub async fn send_once(&mut self, request: &Request) -> Result<Response, Fault> {
        self.attempt(request, &mut false).await
    }

    /// Connects to the machine in use, unless the client is connected. Requests do this themselves.
    ///
    /// # Errors
    ///
    /// If the machine is unreachable.
    pub async fn connect(&mut self) -> Result<(), Fault> {
        self.connection = Some(self.take_connection(CONNECT_TIMEOUT).await?);
        Ok(())
    }

    /// Returns whether the client has kept a connection.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Continues with the next machine, if there is another one.
    pub fn switch_machine(&mut self) {
        if self.machine_count() > 1 {
            self.disconnect();
            self.addresses.advance();
        }
    }

    /// Asks the machine in use for the others of its cluster, so that the client can continue with
    /// them. If that fails, the known ones stay. A client does this by itself after its second request.
    pub async fn learn_machines(&mut self) {
        if !self.addresses.can_learn() || !self.is_connected() {
            return;
        }
        self.list_due = Some(Instant::now() + LIST_AGE);
        let request = Request::new(Method::GET, "/v1/machines").timeout(LIST_TIMEOUT);
        if let Ok(response) = self.send_once(&request).await
            && let (StatusCode::OK, Some(cluster)) = (response.status, response.cluster())
        {
            self.set_machines(&response.body, Some(cluster));
        }
    }

    /// Replaces the reported machines. With a cluster, each connection to one of them is checked first.
    pub(crate) fn set_machines(&mut self, list: &[u8], cluster: Option<ClusterId>) {
        let has_tls = self.connector.tls.is_some();
        if !self.addresses.learn(&String::from_utf8_lossy(list), cluster, has_tls) {
            self.disconnect();
        }
    }

    /// Returns a client of the given addresses, or the first invalid one.
    pub(crate) fn validated(self) -> Result<Self, String> {
        let addresses = self.addresses.validated(self.connector.tls.is_some())?;
        Ok(Self { addresses, connection: None, ..self })
    }

    pub(crate) fn machine_count(&self) -> usize {
        self.addresses.all().count()
    }

    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends a request to each machine until one succeeds or refuses it. If all fail, returns the last
    /// response of an unavailable machine, another response, or the first fault, in this order.
    async fn try_each_machine(
        &mut self,
        request: &Request,
        may_have_happened: &mut bool,
    ) -> Result<Response, Fault> {
        let (mut failure, mut left) = (None, self.machine_count());
        loop {
            let was_connected = self.is_connected();
            let result = self.attempt(request, may_have_happened).await;
            if *may_have_happened && !request.is_idempotent {
                return result;
            }
            let result = match (result, failure) {
                // A machine closes a connection after a time without requests.
                (Err(Fault::Http(_)), None) if was_connected => {
                    failure = None;
                    continue;
                }
                (Ok(response), _) if response.is_temporary() => Ok(response),
                (Ok(response), _) if request.is_write() => return Ok(response),
                (Ok(it), _) if it.cluster().is_some() && !it.status.is_server_error() => {
                    return Ok(it);
                }
                (_, Some(Ok(earlier))) => Ok(earlier),
                (Err(_), Some(earlier)) => earlier,
                (result, _) => result,
            };
            self.switch_machine();
            if left <= 1 {
                return result;
            }
            (failure, left) = (Some(result), left - 1);
        }
    }

    /// Returns the response of a machine, and keeps the list of machines up to date. A single request
    /// needs no list.
    async fn accept(&mut self, response: Response) -> Result<Response, ClientError> {
        if let Some(cluster) = response.cluster().filter(|_| !response.status.is_server_error()) {
            self.addresses.responded(cluster);
            match self.list_due {
                None => self.list_due = Some(Instant::now()),
                Some(due) if due <= Instant::now() => self.learn_machines().await,
                Some(_) => {}
            }
        }
        let accepted = response.of_machine();
        if let Err(ClientError::NoMachine { url, .. }) = &accepted
            && let Some(version) = self.etcd_version_at(url).await
        {
            return Err(ClientError::OtherEtcd { url: url.clone(), version });
        }
        accepted
    }

    /// Returns the version of the server at one of the addresses, if that is etcd.
    async fn etcd_version_at(&self, url: &str) -> Option<String> {
        let mut server = self.clone();
        for _ in 0..self.machine_count() {
            if server.url() != url {
                server.switch_machine();
            }
        }

        let request = Request::new(Method::GET, "/version").timeout(LIST_TIMEOUT);
        let response = server.send_once(&request.max_bytes(MAX_VERSION_BYTES)).await.ok()?;
        let versions: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
        let version = versions.get("etcdserver")?.as_str()?;
        Some(version.escape_debug().to_string())
    }

    /// Sends a request to the machine in use. Sets the flag if the outcome of a write is unknown.
    async fn attempt(
        &mut self,
        request: &Request,
        may_have_happened: &mut bool,
    ) -> Result<Response, Fault> {
        let mut http = hyper::Request::new(Full::new(request.body.clone()));
        *http.method_mut() = request.method.clone();
        let uri = if self.is_stale && request.method == Method::GET {
            Uri::try_from(request.clone().query("stale", true).path)
        } else {
            Uri::try_from(&request.path)
        };
        *http.uri_mut() = uri.map_err(io::Error::other)?;
        http.headers_mut().clone_from(&request.headers);
        http.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
        let connection = self.take_connection(request.timeout).await?;
        let result = self.exchange(connection, http, request).await;
        let is_known = result.as_ref().is_ok_and(|it| it.status != StatusCode::GATEWAY_TIMEOUT);
        *may_have_happened |= request.is_write() && !is_known;
        result
    }

    /// Returns the kept connection if it is still open, or a new one.
    async fn take_connection(&mut self, timeout: Duration) -> Result<Connection, Fault> {
        if let Some(mut kept) = self.connection.take()
            && kept.ready().await.is_ok()
        {
            return Ok(kept);
        }
        // This future is large, and rarely needed.
        Box::pin(self.new_connection(timeout)).await
    }

    /// Connects. At a reported address, checks the cluster without credentials.
    async fn new_connection(&mut self, timeout: Duration) -> Result<Connection, Fault> {
        let Some(expected) = self.addresses.expected_cluster() else {
            return self.connector.connect(self.url(), timeout.min(CONNECT_TIMEOUT)).await;
        };
        let timeout = timeout.min(LIST_TIMEOUT);
        let connection = self.connector.connect(self.url(), timeout).await?;
        let mut http = hyper::Request::default();
        *http.uri_mut() = Uri::from_static("/version");
        let limits = Request::new(Method::GET, "").timeout(timeout).max_bytes(4 << 10);
        let found = self.exchange(connection, http, &limits).await?.cluster();
        let checked = self.connection.take().filter(|_| found == Some(expected));
        checked.ok_or_else(|| io::Error::other("it is not a machine of the same cluster").into())
    }

    /// Sends `http` with the limits of a request. Keeps the connection after a complete response.
    async fn exchange(
        &mut self,
        mut connection: Connection,
        http: hyper::Request<Full<Bytes>>,
        &Request { timeout, max_bytes, is_streamed, .. }: &Request,
    ) -> Result<Response, Fault> {
        let mut silence = Silence::begin(timeout);
        let head = silence.wait(connection.send(http)).await?;
        let (parts, body) = head.into_parts();
        let (status, headers, url) = (parts.status, parts.headers, self.url().to_owned());
        if is_streamed && status == StatusCode::OK {
            let unread = Some(Unread { body, timeout, _connection: connection });
            return Ok(Response { status, headers, body: Bytes::new(), url, unread });
        }

        let body = silence.read_body(body, max_bytes).await?;
        if headers.get(CONNECTION).is_none_or(|value| value != "close") {
            self.connection = Some(connection);
        }
        Ok(Response { status, headers, body, url, unread: None })
    }
}

impl Clone for Client {
    fn clone(&self) -> Self {
        Self {
            addresses: self.addresses.clone(),
            connector: self.connector.clone(),
            authorization: self.authorization.clone(),
            connection: None,
            list_due: None,
            is_stale: self.is_stale,
            lacks_majority: false,
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("urls", &self.urls()).finish_non_exhaustive()
    }
}
