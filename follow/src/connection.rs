//! An HTTP connection to a machine, through TCP, TLS or its admin socket.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{HOST, HeaderValue};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use crate::addresses::{SOCKET_SCHEME, TLS_SCHEME, authority};
use crate::dial;
use crate::error::Fault;

/// The interval between attempts to connect to an admin socket that is missing.
const SOCKET_INTERVAL: Duration = Duration::from_millis(20);

/// Decides whether to wait any longer for an admin socket.
pub(crate) type SocketWait = fn(&Path, Duration) -> io::Result<()>;

/// The settings for new connections.
#[derive(Clone, Default)]
pub(crate) struct Connector {
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) socket_wait: Option<SocketWait>,
}

/// A connection. Dropping it closes the connection.
#[derive(Debug)]
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    host: HeaderValue,
    _task: JoinSet<()>,
}

impl Connector {
    /// Connects to a machine. The timeout applies neither to an admin socket, nor to the lookup of a name.
    pub(crate) async fn connect(&self, url: &str, timeout: Duration) -> Result<Connection, Fault> {
        if let Some(path) = url.strip_prefix(SOCKET_SCHEME) {
            return Connection::start(self.open_socket(Path::new(path)).await?, "localhost").await;
        }
        let needs_tls = url.starts_with(TLS_SCHEME);
        let tls = needs_tls.then(|| self.tls.clone().ok_or(Fault::NoTls)).transpose()?;
        let address = authority(url);
        let addresses = dial::resolve(address, dial::RECENT).await?;
        let connecting = tokio::time::timeout(timeout, async {
            let stream = dial::connect(&addresses).await?;
            stream.set_nodelay(true)?;
            let Some(tls) = tls else { return Connection::start(stream, address).await };
            let (host, _port) = address.rsplit_once(':').unwrap_or((address, ""));
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
            let handshake =
                TlsConnector::from(tls).connect(name.map_err(io::Error::other)?, stream);
            // The state of TLS is large.
            Box::pin(async { Connection::start(handshake.await.map_err(explain)?, address).await })
                .await
        });
        connecting.await.map_err(io::Error::from)?
    }

    async fn open_socket(&self, path: &Path) -> io::Result<UnixStream> {
        let begun = Instant::now();
        loop {
            match (UnixStream::connect(path).await, self.socket_wait) {
                // The socket does not exist yet, or was left behind by a process that was killed.
                (Err(error), Some(wait))
                    if matches!(
                        error.kind(),
                        ErrorKind::NotFound | ErrorKind::ConnectionRefused
                    ) =>
                {
                    wait(path, begun.elapsed())?;
                }
                (connected, _) => return connected,
            }
            tokio::time::sleep(SOCKET_INTERVAL).await;
        }
    }
}

/// Explains a TLS handshake that fails as at a port without TLS.
fn explain(error: io::Error) -> io::Error {
    use rustls::Error::{AlertReceived, InvalidMessage};
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(AlertReceived(AlertDescription::HandshakeFailure) | InvalidMessage(_)) => {
            io::Error::other(
                "it refuses TLS; if it does not use TLS, write http:// instead of https://",
            )
        }
        _ => error,
    }
}

impl Connection {
    async fn start<S>(stream: S, host: &str) -> Result<Self, Fault>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let host = HeaderValue::try_from(host).map_err(io::Error::other)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let mut task = JoinSet::new();
        // The reader of the response gets the error of the connection.
        task.spawn(async { drop(connection.await) });
        Ok(Self { sender, host, _task: task })
    }

    /// Waits until a request can be sent. Fails if the connection is closed.
    pub(crate) async fn ready(&mut self) -> Result<(), Fault> {
        Ok(self.sender.ready().await?)
    }

    /// Sends a request, and waits for the headers of the response.
    pub(crate) async fn send(
        &mut self,
        mut request: hyper::Request<Full<Bytes>>,
    ) -> Result<hyper::Response<Incoming>, Fault> {
        request.headers_mut().insert(HOST, self.host.clone());
        self.ready().await?;
        Ok(self.sender.send_request(request).await?)
    }
}

/// Applies a timeout to the wait for data.
pub(crate) async fn within<T>(
    timeout: Duration,
    wait: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let silent = Fault::Silent { seconds: timeout.as_secs() };
    tokio::time::timeout(timeout, wait).await.unwrap_or(Err(silent))
}
