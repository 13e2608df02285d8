//! A client of HTTP/2 and of gRPC, which sends what a test gives it.

use std::convert::Infallible;
use std::io::Read as _;

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::GzEncoder;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

use crate::support::Server;

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// A message that creates a watch of all keys from revision 2 on.
pub(crate) const WATCH_ALL: &[u8] = b"\x0a\x08\x0a\x01\0\x12\x01\0\x18\x02";

/// A message with the key `a`.
pub(crate) const KEY: &[u8] = b"\x0a\x01a";

/// The headers of a call whose messages are [`compressed`].
pub(crate) const WITH_GZIP: [(&str, &str); 2] =
    [("grpc-encoding", "gzip"), ("grpc-timeout", "60S")];

pub(crate) async fn connect<B>(server: &Server) -> SendRequest<B>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    connect_with(&server.url, &Builder::new(TokioExecutor::new())).await
}

pub(crate) async fn connect_with<B>(url: &str, builder: &Builder<TokioExecutor>) -> SendRequest<B>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let stream = TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    // As in clients of gRPC. Otherwise the body of each small request follows its headers 40 ms later.
    stream.set_nodelay(true).unwrap();
    let (client, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Returns a gRPC call.
pub(crate) fn request(
    server: &Server,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
) -> Request<Full<Bytes>> {
    let uri = format!("{}{path}", server.url);
    let request = Request::post(uri).header("content-type", "application/grpc");
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(Full::from(body)).unwrap()
}

/// Puts the frame of gRPC around a message.
pub(crate) fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    [&[0], &length[..], message].concat()
}

/// Compresses a message, and puts the frame of gRPC around it.
pub(crate) fn compressed(message: &[u8], level: Compression) -> Vec<u8> {
    let mut gzip = Vec::new();
    GzEncoder::new(message, level).read_to_end(&mut gzip).unwrap();
    [&[1], &framed(&gzip)[1..]].concat()
}

/// Reads the response to a call, and returns its status.
pub(crate) async fn status(response: Response<Incoming>) -> String {
    let (parts, body) = response.into_parts();
    let trailers = body.collect().await.unwrap().trailers().cloned().unwrap_or_default();
    let status = parts.headers.get("grpc-status").or_else(|| trailers.get("grpc-status"));
    status.unwrap().to_str().unwrap().to_owned()
}
