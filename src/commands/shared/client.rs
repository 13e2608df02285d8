//! How the commands use the client of `etcd-follow`: its settings, and errors that name flags.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_base::tls::TlsFileError;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::scope::Scope;
use etcd_follow::{
    Client, ClientError, Fault, Follower, Lines, Method, Request, Response, StatusCode,
};
use etcd_storage::directory::data_dir::admin_socket_path;

use super::starting;

/// The timeout for a response that may take long, as when the cluster has to elect a leader first.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(15);

/// The `timeout=` that requests for history send, in seconds. It is shorter than [`LONG_TIMEOUT`], so
/// that the machine's own error arrives in time.
pub(crate) const SERVER_TIMEOUT_SECONDS: u64 = 12;

/// The maximum length of a short response: enough for thousands of machines.
pub(crate) const MAX_SHORT_BYTES: usize = 1 << 20;

const NO_TLS: &str =
    "for https://, name its certificate authority with --ca-file; without TLS, use http://";

/// The reason why a request fails.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The client's own error says it all.
    #[error(transparent)]
    Client(ClientError),
    /// The port requires TLS.
    #[error("{0} requires TLS: use https://, and name its certificate authority with --ca-file")]
    RequiresTls(String),
    /// The port is the peer port of a machine.
    #[error("{0} is a peer port; -u requires the client port, 4001 by default")]
    PeerPort(String),
    /// The machine does not accept clients yet, or has reached its limit of connections.
    #[error("{0} is not ready: {1}")]
    NotReady(String, String),
    /// The server is not a machine of a cluster.
    #[error("{0} is not a machine of a cluster: it responded with status {1}")]
    NoMachine(String, StatusCode),
}

impl From<ClientError> for RequestError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::RequiresTls(url) => Self::RequiresTls(url),
            ClientError::Unreachable { url, mut source } => {
                if matches!(source.downcast_ref(), Some(Fault::NoTls)) {
                    source = NO_TLS.into();
                }
                Self::Client(ClientError::Unreachable { url, source: NotReached(source).into() })
            }
            error => Self::Client(error),
        }
    }
}

/// Why no machine was reached. A transparent error leaves the [`ClientError`] within it out of the chain of
/// sources, so this type marks the source of that.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) struct NotReached(pub(crate) Box<dyn Error + Send + Sync>);

/// Returns whether a command has failed because it reached no machine.
pub(crate) fn reached_no_machine(error: &(dyn Error + 'static)) -> bool {
    error.is::<NotReached>()
        || matches!(error.downcast_ref(), Some(ClientError::Unreachable { .. }))
        || error.source().is_some_and(reached_no_machine)
}

/// The reason why the configured credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The TLS configuration is invalid.
    #[error("cannot set up TLS")]
    Tls(#[from] TlsFileError),
    /// The file of a password or a token cannot be read.
    #[error("cannot read a {what} from {}", path.display())]
    Secret {
        /// The kind of secret.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// An address is invalid. It is not shown, since it may contain a password.
    #[error(
        "invalid address in -u or ETCD_CLI_URL: expected HOST:PORT; for a user and a password, use --user"
    )]
    Address,
    /// The password cannot be read from the terminal.
    #[error("cannot read the password")]
    Password(#[source] io::Error),
}

/// Returns a client of these machines. At an admin socket, it waits for a machine that is starting.
pub(crate) fn client_of(urls: Vec<String>) -> Client {
    Client::new(urls).wait_for_socket(|socket, waited| {
        starting::check(socket.parent().unwrap_or(socket), waited).map_err(io::Error::other)
    })
}

/// Returns the URL of the admin socket in a data directory.
fn admin_socket_url(dir: &Path) -> String {
    format!("unix:{}", admin_socket_path(dir).display())
}

/// Returns a client of the machine that runs in a directory.
pub(crate) fn admin_client(dir: &Path) -> Client {
    client_of(vec![admin_socket_url(dir)])
}

/// Returns the request that reads a scope at a route.
pub(crate) fn read_request(route: &str, scope: &Scope) -> Request {
    match scope {
        Scope::Subtree(key) => Request::for_key(Method::GET, route, key),
        Scope::Prefix(prefix) => Request::for_prefix(Method::GET, route, prefix),
    }
}

/// Returns a follower of a scope on the same machines, which logs its faults.
pub(crate) fn follower(client: &Client, scope: &Scope) -> Follower {
    let follower = Follower::from(client.clone());
    let follower = match scope.clone() {
        Scope::Subtree(key) => follower.prefix(key),
        Scope::Prefix(prefix) => follower.byte_prefix(prefix),
    };
    follower.on_fault(|url, fault| tracing::warn!("{url}: {}", ErrorChain(fault)))
}

/// Asks each machine once for a listing or a history of any length. An error status is an error.
pub(crate) async fn lines(client: &mut Client, request: Request) -> Result<Lines, ClientError> {
    Ok(streamed(client, request).await?.into_lines())
}

/// As [`lines`], with the headers of the response.
pub(crate) async fn streamed(
    client: &mut Client,
    request: Request,
) -> Result<Response, ClientError> {
    let request = request.streamed().timeout(LONG_TIMEOUT).retry_for(Duration::ZERO);
    client.send(request).await?.check()
}

/// Asks each machine once for a short response with any status. For a server that is not a machine,
/// the error says what it is.
pub(crate) async fn ask(client: &mut Client, request: Request) -> Result<Response, RequestError> {
    let request = request.max_bytes(MAX_SHORT_BYTES).timeout(LONG_TIMEOUT);
    match client.send(request.retry_for(Duration::ZERO)).await {
        Ok(response) if response.cluster().is_some() => Ok(response),
        Ok(response) => Err(RequestError::NotReady(response.url.clone(), response.message())),
        Err(ClientError::NoMachine { url, status }) => {
            // `/version` is the only HTTP request that the peer port responds to with success.
            let mut server = client.clone();
            while server.url() != url {
                server.switch_machine();
            }
            let version = server.send_once(&Request::new(Method::GET, "/version")).await;
            if version.is_ok_and(|version| version.is_ok() && version.body.starts_with(b"etcd ")) {
                return Err(RequestError::PeerPort(url));
            }
            Err(RequestError::NoMachine(url, status))
        }
        Err(error) => Err(error.into()),
    }
}
