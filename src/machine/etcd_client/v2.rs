//! Finds keys of etcd v2. They are apart from those of v3, and no snapshot has them.

use bytes::Bytes;
use etcd_base::util::task;
use http_body_util::{BodyExt as _, Empty};
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use super::channel::{CALL_TIMEOUT, CallError, connect, transport};
use super::endpoint::Endpoint;

/// A list of the root directory names its entries within so many bytes, if it has any.
const START_BYTES: usize = 1024;

impl Endpoint {
    /// Returns whether the member serves etcd v2, and lists a key or a directory there.
    pub async fn has_v2_keys(&self) -> Result<bool, CallError> {
        timeout(CALL_TIMEOUT, self.list_v2_root()).await.map_err(transport)?
    }

    /// Uses HTTP/1, since a port without TLS takes all HTTP/2 for gRPC.
    async fn list_v2_root(&self) -> Result<bool, CallError> {
        let (stream, origin) = connect(&self.url, self.tls.as_ref()).await?;
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(transport)?;
        task::spawn(connection);

        let host = origin.split_once("://").unwrap_or_default().1;
        let request = Request::get("/v2/keys/").header(HOST, host).body(Empty::<Bytes>::new());
        let mut response =
            sender.send_request(request.map_err(transport)?).await.map_err(transport)?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Ok(false),
            status => return Err(CallError::Transport(format!("status {status}"))),
        }

        let mut start = Vec::new();
        while start.len() < START_BYTES
            && let Some(frame) = response.frame().await
        {
            start.extend(frame.map_err(transport)?.into_data().unwrap_or_default());
        }
        Ok(memchr::memmem::find(&start, br#""nodes":[{"#).is_some())
    }
}
