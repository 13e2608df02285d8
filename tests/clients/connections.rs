//! An HTTP/2 connection outlasts what goes wrong with its streams, and with it the leases of its client.

use std::convert::Infallible;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::clients::caller::{Caller, bytes, number};
use crate::clients::http2::{KEEP_ALIVE, KEY, WATCH, WATCH_ALL, connect_with, framed, request};
use crate::support::metrics::Metrics;
use crate::support::{Server, eventually, timeout};

/// The types of frames, and their flags (RFC 9113).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// The fields of a put, as gRPC's C core sends them to two endpoints; and references to them.
const PUT: &[u8] = b"\x40\x05:path\x14/etcdserverpb.KV/Put\x40\x0a:authority\x0da:2379,b:2379\
    \x83\x86\x40\x0ccontent-type\x10application/grpc";
const PUT_AGAIN: &[u8] = b"\xc0\xbf\x83\x86\xbe";

/// A client that writes frames, and reads none after the server's settings.
struct RawClient(TcpStream);

impl RawClient {
    fn connect(server: &Server) -> Self {
        let mut stream = TcpStream::connect(server.url.trim_start_matches("http://")).unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        stream.write_all(&frame(SETTINGS, 0, 0, b"")).unwrap();
        stream.read_exact(&mut [0; 9]).unwrap();
        stream.write_all(&frame(SETTINGS, ACK, 0, b"")).unwrap();
        Self(stream)
    }

    fn send(&mut self, frames: &[u8]) {
        self.0.write_all(frames).unwrap();
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the frames of a call.
fn call(stream: u32, fields: &[u8], message: &[u8]) -> Vec<u8> {
    let message = framed(message);
    let data = message.chunks(16 << 10).flat_map(|part| frame(DATA, 0, stream, part)).collect();
    [frame(HEADERS, END_HEADERS, stream, fields), data, frame(DATA, END_STREAM, stream, b"")]
        .concat()
}

fn until_version(server: &Server, version: u64) {
    let (caller, key) = (Caller::of(&server.url), json!({"key": bytes("a"), "keys_only": true}));
    eventually("the put", || {
        number(&caller.succeed("kv/range", &key)["kvs"][0]["version"]) == version
    });
}

#[test]
fn megabyte_needs_no_round_trip_for_a_larger_window() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = RawClient::connect(&server);
    client.send(&call(1, PUT, &[KEY, b"\x12\xc0\x84\x3d", &vec![b'x'; 1_000_000]].concat()));
    until_version(&server, 1);
}

/// They arrive together, as after a pause of the machine.
#[test]
fn thousands_of_cancelled_calls_leave_the_connection_open() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = RawClient::connect(&server);
    client.send(&call(1, PUT, KEY));
    until_version(&server, 1);
    let cancelled = (1..=3000).map(|call| 2 * call + 1).flat_map(|stream| {
        [
            frame(HEADERS, END_HEADERS, stream, PUT_AGAIN),
            frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]),
        ]
    });
    client.send(&cancelled.flatten().collect::<Vec<_>>());
    client.send(&call(6003, PUT_AGAIN, KEY));
    until_version(&server, 2);
}

/// A client reads neither a watch nor large responses, until the machine abandons those. Longer waits are tested in
/// paused time: for gRPC in `src/server/api/transport/message_stream.rs`, and for pings in `http2.rs` beside it.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow_clients"]
async fn unread_streams_keep_their_connection() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.succeed("lease/grant", &json!({"ID": 1, "TTL": 600}));
    for key in ["a", "/b/1", "/b/2"] {
        caller.put(key, &"x".repeat(1 << 20));
    }
    let mut builder = Builder::new(TokioExecutor::new());
    let mut client = connect_with(&server.url, builder.initial_stream_window_size(64 << 10)).await;
    let mut open = async |request: hyper::Request<_>, message| {
        let (sender, body) = mpsc::unbounded_channel::<Result<_, Infallible>>();
        let send =
            move |message| sender.send(Ok(Frame::data(Bytes::from(framed(message))))).unwrap();
        send(message);
        let request = request.map(|_| StreamBody::new(UnboundedReceiverStream::new(body)));
        (send, client.send_request(request))
    };
    let call_of = |path| request(&server, path, &[], Vec::new());
    let (extend, extended) = open(call_of(KEEP_ALIVE), b"\x08\x01").await;
    let mut extended = extended.await.unwrap();
    assert!(extended.frame().await.unwrap().unwrap().is_data());
    let _watch = open(call_of(WATCH), WATCH_ALL).await.1.await.unwrap();
    let get = |path| hyper::Request::get(format!("{}{path}", server.url)).body("".into()).unwrap();
    let mut unread = Vec::new();
    for request in [get("/v1/keys/b?recursive=true"), get("/v1/keys/b/1")] {
        let (_, response) = open(request, KEY).await;
        unread.push(response.await.unwrap());
    }

    let used = |pool| Metrics::of(&server).sum("etcd_memory_pool_used_bytes", &[("pool", pool)]);
    eventually("the listing is abandoned", || used("reads") == 0);
    eventually("only the watch holds a value", || used("responses") < 2 << 20);

    for response in unread {
        assert!(response.collect().await.is_err(), "its stream is reset");
    }
    extend(b"\x08\x01");
    assert!(extended.frame().await.unwrap().unwrap().is_data());
}
