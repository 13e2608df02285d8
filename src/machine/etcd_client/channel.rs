//! A connection for gRPC calls.
//!
//! The JSON gateway would not do: etcd may have it disabled, and does not take a certificate for a user there.

use std::convert::Infallible;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use etcd_base::tls::ClientTls;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_follow::dial;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, BodyStream, Full, Limited, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use percent_encoding::percent_decode;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a call may wait for its response, and then for each piece of it.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_mins(1);

/// The size of the largest message of gRPC.
const MAX_RESPONSE_BYTES: usize = 2 << 30;

/// The length of what precedes a message: whether it is compressed, and its length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The reason why a call fails.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The server has responded with this code and message.
    #[error("{1}")]
    Refused(u8, String),
    /// There is no valid response.
    #[error("{0}")]
    Transport(String),
}

impl CallError {
    /// Returns whether the token is missing, has expired, or is from before a change of the accounts.
    pub(super) fn needs_token(&self) -> bool {
        matches!(self, Self::Refused(code, why) if *code == code::UNAUTHENTICATED
            || why.contains("revision of auth store is old")
            || why.contains("user name is empty"))
    }

    /// Returns whether the client lacks credentials or permissions.
    pub fn is_denied(&self) -> bool {
        self.needs_token()
            || matches!(self, Self::Refused(_, why) if why.contains("permission denied"))
    }
}

/// The codes of gRPC that callers tell apart.
pub mod code {
    pub(crate) const CANCELLED: u8 = 1;
    pub const INVALID_ARGUMENT: u8 = 3;
    pub const NOT_FOUND: u8 = 5;
    pub const PERMISSION_DENIED: u8 = 7;
    pub const FAILED_PRECONDITION: u8 = 9;
    pub(crate) const OUT_OF_RANGE: u8 = 11;
    pub(crate) const UNIMPLEMENTED: u8 = 12;
    pub const UNAVAILABLE: u8 = 14;
    pub const UNAUTHENTICATED: u8 = 16;
}

pub(super) fn transport(error: impl Error) -> CallError {
    CallError::Transport(ErrorChain(&error).to_string())
}

/// An HTTP/2 connection to a client port.
#[derive(Debug)]
pub(super) struct Channel {
    sender: SendRequest<BoxBody<Bytes, Infallible>>,
    /// The scheme and the authority of requests.
    origin: String,
    /// What authenticates the calls.
    token: Mutex<Option<HeaderValue>>,
    /// When a piece of any response has arrived last.
    pub(super) last_piece: LastPiece,
}

/// A call whose response is a stream.
#[derive(Debug)]
pub(super) struct Streaming {
    pub(super) response: Incoming,
    /// The request stays open until this is dropped. The gRPC proxy of etcd ends a watch with its request.
    _request: oneshot::Sender<Infallible>,
}

/// The time at which a piece of a response has arrived last. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct LastPiece(Arc<Mutex<Option<Instant>>>);

impl LastPiece {
    pub(super) fn note(&self) {
        *lock(&self.0) = Some(Instant::now());
    }

    pub(super) fn time(&self) -> Option<Instant> {
        *lock(&self.0)
    }
}

/// Waits until the host of a URL is known, however long that takes. The connection reports a failure.
pub(crate) async fn look_up(url: &str) {
    if let Some(("http" | "https", address)) = url.split_once("://") {
        drop(dial::resolve(address, dial::RECENT).await);
    }
}

/// A connection, with or without TLS.
pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// Connects to `http://HOST:PORT`, `https://HOST:PORT`, `unix://PATH` or `unixs://PATH`. Also returns the scheme and
/// the authority for requests.
pub(super) async fn connect<'u>(
    url: &'u str,
    tls: Option<&ClientTls>,
) -> Result<(Box<dyn Socket>, &'u str), CallError> {
    let (scheme, address) = url.split_once("://").unwrap_or_default();
    // A lookup that takes long is not cut short.
    let addresses = match scheme {
        "http" | "https" => dial::resolve(address, dial::RECENT).await.map_err(transport)?,
        _ => Vec::new(),
    };
    let port = async || {
        let stream = dial::connect(&addresses).await.map_err(transport)?;
        stream.set_nodelay(true).map(|()| stream).map_err(transport)
    };
    let socket = async || UnixStream::connect(address).await.map_err(transport);
    let connect = async {
        let connected: (Box<dyn Socket>, _) = match (scheme, tls) {
            ("http", _) => (Box::new(port().await?), url),
            ("unix", _) => (Box::new(socket().await?), "http://localhost"),
            ("https", Some(tls)) => {
                (tls.connect(address, port().await?).await.map_err(transport)?, url)
            }
            ("unixs", Some(tls)) => {
                // As for etcdctl, the name of the file is the `HOST` or `HOST:PORT` of the certificate.
                let name = address.rsplit('/').next().unwrap_or_default();
                (tls.connect(name, socket().await?).await.map_err(transport)?, "https://localhost")
            }
            _ => {
                let expected = "expected http:// or unix://, or with a CA, https:// or unixs://";
                return Err(CallError::Transport(expected.to_owned()));
            }
        };
        Ok(connected)
    };
    timeout(CONNECT_TIMEOUT, Box::pin(connect)).await.map_err(transport)?
}

impl Channel {
    pub(super) async fn open(url: &str, tls: Option<&ClientTls>) -> Result<Self, CallError> {
        let (stream, origin) = connect(url, tls.map(ClientTls::with_http2).as_ref()).await?;
        let started = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (sender, connection) = started.map_err(transport)?;
        // It ends with the sender. Calls get its error.
        task::spawn(connection);
        Ok(Self {
            sender,
            origin: origin.to_owned(),
            token: Mutex::default(),
            last_piece: LastPiece::default(),
        })
    }

    pub(super) fn set_token(&self, token: Option<String>) -> Result<(), CallError> {
        let mut token = token.map(HeaderValue::try_from).transpose().map_err(transport)?;
        if let Some(token) = &mut token {
            token.set_sensitive(true);
        }
        *lock(&self.token) = token;
        Ok(())
    }

    /// Calls a method of etcd, such as `KV/Range`.
    pub(super) async fn call<A: Message + Default>(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<A, CallError> {
        let response = self.send(self.request(method, message)?).await?;
        check_status(response.headers())?;
        A::decode(response.body().get(PREFIX_BYTES..).unwrap_or_default()).map_err(transport)
    }

    /// Calls a method that responds with a stream. etcd ends that when the member has no leader.
    pub(super) async fn stream(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<Streaming, CallError> {
        let (open, closed) = oneshot::channel();
        let until_closed = closed.map(|_| stream::empty()).flatten_stream();
        let kept_open =
            |body| BoxBody::new(StreamBody::new(BodyStream::new(body).chain(until_closed)));
        let mut request = self.request(method, message)?.map(kept_open);
        request.headers_mut().insert("hasleader", HeaderValue::from_static("true"));
        let response = self.sender.clone().send_request(request).await.map_err(transport)?;
        if response.headers().contains_key("grpc-status") || !response.status().is_success() {
            check_status(response.headers())?;
        }
        Ok(Streaming { response: response.into_body(), _request: open })
    }

    fn request(
        &self,
        method: &str,
        message: &impl Message,
    ) -> Result<Request<Full<Bytes>>, CallError> {
        let length = u32::try_from(message.encoded_len()).map_err(transport)?;
        let body = [&[0][..], &length.to_be_bytes(), &message.encode_to_vec()].concat();
        let mut request = Request::post(format!("{}/etcdserverpb.{method}", self.origin))
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers");
        if let Some(token) = &*lock(&self.token) {
            request = request.header("token", token);
        }
        request.body(body.into()).map_err(transport)
    }

    /// Returns whether the server is this store. Its responses to HTTP name their cluster.
    pub(super) async fn is_this_store(&self) -> bool {
        let request = Request::get(format!("{}/version", self.origin)).body(Full::default());
        let Ok(request) = request else { return false };
        self.send(request).await.is_ok_and(|it| it.headers().contains_key("x-etcd-cluster-id"))
    }

    /// Returns the response to a request, with its trailers among the headers.
    async fn send(&self, request: Request<Full<Bytes>>) -> Result<Response<Bytes>, CallError> {
        let request = request.map(BoxBody::new);
        let sent = timeout(CALL_TIMEOUT, self.sender.clone().send_request(request)).await;
        let (mut parts, body) = sent.map_err(transport)?.map_err(transport)?.into_parts();

        let mut body = Limited::new(body, MAX_RESPONSE_BYTES);
        let mut bytes = Vec::new();
        while let Some(frame) = timeout(CALL_TIMEOUT, body.frame()).await.map_err(transport)? {
            let frame = frame.map_err(|error| transport(&*error))?;
            self.last_piece.note();
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            parts.headers.extend(frame.into_trailers().unwrap_or_default());
        }
        Ok(Response::from_parts(parts, bytes.into()))
    }
}

pub(super) fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    match headers.get("grpc-status").and_then(|code| code.to_str().ok()?.parse().ok()) {
        Some(0) => Ok(()),
        Some(code) => {
            let message = headers.get("grpc-message").map_or(&[][..], HeaderValue::as_bytes);
            Err(CallError::Refused(code, percent_decode(message).decode_utf8_lossy().into_owned()))
        }
        None => Err(CallError::Transport("the response is not one of gRPC".to_owned())),
    }
}
