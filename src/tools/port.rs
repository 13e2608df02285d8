//! Requests to a running machine with a short response, through its client port or its admin
//! socket.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Method, StatusCode};
use tokio::time::timeout;

use super::client::{self, Failure, UNIX};
use super::trust::Trust;
use crate::storage::data_dir::admin_socket_path;
use crate::storage::lock::is_in_use;

/// The time limit for a response. The cluster may have to elect a leader first.
const LIMIT: Duration = client::LIMIT;

/// The maximum length of a response: enough for thousands of machines.
pub(super) const ANSWER_BYTES: usize = 1 << 20;

/// The address of a machine, and the credentials for it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// `http://host:port`, `https://host:port` or `host:port`; several, separated by commas; or
    /// `unix:PATH` for an admin socket.
    pub url: String,
    /// The credentials.
    pub trust: Trust,
}

impl Endpoint {
    /// Returns the admin socket of the machine in a directory.
    pub fn admin_socket(dir: &Path) -> Self {
        let url = format!("{UNIX}{}", admin_socket_path(dir).display());
        Self { url, trust: Trust::default() }
    }

    /// Returns whether a machine runs in a directory, or starts there, and accepts this user at its
    /// admin socket.
    pub fn is_running(dir: &Path) -> bool {
        UnixStream::connect(admin_socket_path(dir)).is_ok() || is_in_use(dir)
    }

    /// Returns whether a directory has a machine that this user could ask: it runs there, or is
    /// stopped and has left its identity.
    pub fn has_machine(dir: &Path) -> bool {
        let is_absent = |error: io::Error| {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied)
        };
        Self::is_running(dir) || !File::open(dir.join("node.json")).is_err_and(is_absent)
    }

    /// Returns the URL of each machine.
    pub(super) fn urls(&self) -> impl Iterator<Item = &str> {
        // A path may contain a comma.
        let is_socket = self.url.starts_with(UNIX);
        self.url.split(move |it| it == ',' && !is_socket)
    }
}

/// The reason why a request fails.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PortError {
    /// The connection failed.
    #[error("cannot reach a machine at {url}")]
    Unreachable {
        /// The URL.
        url: String,
        /// The error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The port is the peer port of a machine.
    #[error("{0} is a peer port; -u requires the client port, 4001 by default")]
    PeerPort(String),
    /// The port requires TLS.
    #[error("{0} requires TLS: use https://, and name its certificate authority with --ca-file")]
    SpeaksTls(String),
    /// The machine does not accept clients yet, or has reached its limit of connections.
    #[error("{0} is not ready: {1}")]
    NotReady(String, String),
    /// The server is not a machine of a cluster.
    #[error("{0} is not a machine of a cluster: it answered with status {1}")]
    NoMachine(String, StatusCode),
}

/// A response.
pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
    /// Whether it names a cluster, as all responses of machines do.
    is_from_machine: bool,
}

impl Answer {
    /// Returns the body, which is one line.
    pub(super) fn message(&self) -> String {
        String::from_utf8_lossy(&self.body).trim_end().to_owned()
    }
}

/// Returns the response of a machine. For any other server, returns an error that describes it.
pub(super) async fn from_machine(
    at: &Endpoint,
    answer: Result<Answer, Failure>,
) -> Result<Answer, PortError> {
    let failed = |failure| {
        let (Failure::NotSent(source) | Failure::Unanswered(source)) = failure;
        PortError::Unreachable { url: at.url.clone(), source }
    };
    let answer = answer.map_err(failed)?;
    if answer.is_from_machine {
        return Ok(answer);
    }
    if client::is_tls_notice(&answer.body) {
        return Err(PortError::SpeaksTls(at.url.clone()));
    }
    // A machine that is starting, or has reached its limit of connections.
    if answer.status == StatusCode::SERVICE_UNAVAILABLE {
        return Err(PortError::NotReady(at.url.clone(), answer.message()));
    }
    // `/version` is the only HTTP request that the peer port answers successfully.
    let version = ask(at, Method::GET, "/version", "").await.map_err(failed)?;
    if version.status == StatusCode::OK && version.body.starts_with(b"etcd ") {
        return Err(PortError::PeerPort(at.url.clone()));
    }
    Err(PortError::NoMachine(at.url.clone(), answer.status))
}

/// Sends a request with a form, which may be empty. If a machine cannot be reached or cannot answer,
/// the next one is asked.
pub(super) async fn ask(
    at: &Endpoint,
    method: Method,
    path: &str,
    form: &str,
) -> Result<Answer, Failure> {
    let mut urls = at.urls().peekable();
    loop {
        let url = urls.next().unwrap_or_default();
        let answer = ask_one((url, &at.trust), method.clone(), path, form).await;
        let is_refused = match &answer {
            Ok(answer) => answer.status == StatusCode::SERVICE_UNAVAILABLE,
            Err(Failure::NotSent(_)) => true,
            Err(Failure::Unanswered(_)) => method == Method::GET,
        };
        if !is_refused || urls.peek().is_none() {
            return answer;
        }
    }
}

async fn ask_one(
    at: (&str, &Trust),
    method: Method,
    path: &str,
    form: &str,
) -> Result<Answer, Failure> {
    let (answer, _connection) = client::ask(at, method, path, form, LIMIT).await?;
    let status = answer.status();
    let is_from_machine = answer.headers().contains_key("x-etcd-cluster-id");
    let body = timeout(LIMIT, Limited::new(answer.into_body(), ANSWER_BYTES).collect()).await;
    let body = body.unwrap_or_else(|late| Err(late.into())).map_err(Failure::Unanswered)?;
    Ok(Answer { status, body: body.to_bytes(), is_from_machine })
}
