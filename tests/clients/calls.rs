//! gRPC calls over HTTP/2 as no client library sends them.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use flate2::Compression;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::Response;
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::Builder;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, list, number};
use crate::clients::http2::{
    KEEP_ALIVE, KEY, RANGE, WATCH, WATCH_ALL, WITH_GZIP, compressed, connect, connect_with, framed,
    request, status,
};
use crate::support::cluster::Cluster;
use crate::support::{Server, WAIT_TIMEOUT, eventually, time_waiting_for_cpu, timeout};

#[tokio::test]
async fn malformed_calls_have_their_status() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    // A value of 2 MiB less 16 KiB, whose length has three bytes.
    let large_put = [KEY, b"\x12\x80\x80\x7f", &vec![b'x'; 127 << 14]].concat();
    let gzip = |message: &[u8]| compressed(message, Compression::fast());
    for (name, path, headers, body, expected) in [
        ("a valid one", RANGE, &[][..], framed(KEY), "0"),
        ("unknown method", "/etcdserverpb.KV/None", &[], framed(KEY), "12"),
        ("no frame", RANGE, &[], KEY.to_vec(), "13"),
        ("truncated", RANGE, &[], framed(KEY)[..6].to_vec(), "13"),
        ("not protobuf", RANGE, &[], framed(b"\xff\xff\xff"), "13"),
        ("compressed", RANGE, &[], [&[1], &framed(KEY)[1..]].concat(), "12"),
        ("gzip", RANGE, &WITH_GZIP, gzip(KEY), "0"),
        ("too long without gzip", RANGE, &WITH_GZIP, gzip(&vec![0; 3 << 20]), "8"),
        ("watch, too long without gzip", WATCH, &WITH_GZIP, gzip(&vec![0; 65 << 10]), "8"),
        ("too long", RANGE, &[], framed(&vec![0; 3 << 20]), "8"),
        ("larger than etcd allows", "/etcdserverpb.KV/Put", &[], framed(&large_put), "3"),
        ("long time limit", RANGE, &[("grpc-timeout", "99999999H")], framed(KEY), "0"),
        ("no time limit", RANGE, &[("grpc-timeout", "18446744073709551615S")], framed(KEY), "0"),
        ("another site", RANGE, &[("sec-fetch-site", "cross-site")], framed(KEY), "7"),
        ("watch of a long key", WATCH, &[], framed(&vec![0; 65 << 10]), "8"),
    ] {
        let response = client.send_request(request(&server, path, headers, body)).await;
        assert_eq!(status(response.unwrap()).await, expected, "{name}");
    }
}

/// An operation without content has two bytes, and takes a hundred times as much memory once it is decoded.
#[tokio::test]
async fn small_request_needs_little_memory() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    let before = server.peak_kib();
    let operations = framed(&b"\x12\0".repeat(700_000));
    let response = client.send_request(request(&server, "/etcdserverpb.KV/Txn", &[], operations));
    assert_eq!(status(response.await.unwrap()).await, "3");
    let grown = (server.peak_kib() - before) >> 10;
    assert!(grown < 50, "{grown} MiB for a request of 1.4 MB");
    let operations = vec![json!({"": 0}); 250_000];
    let request = json!({"success": operations});
    assert_eq!(Caller::of(&server.url).call("kv/txn", &request).0, 400);
    let grown = (server.peak_kib() - before) >> 10;
    assert!(grown < 100, "{grown} MiB for a request of 2 MB");
}

/// A client opens 10,000 watches on one connection and reads none. Others are served.
#[tokio::test]
#[ignore = "slow_clients"]
async fn unread_streams_harm_no_other_client() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let value = "x".repeat(100 << 10);
    for number in 0..20 {
        assert_eq!(
            server.post(&format!("/v1/keys/big/{number}"), &[("value", &value)]).status,
            200
        );
    }
    let before = server.resident_kib();
    let client = connect(&server).await;
    let create = framed(WATCH_ALL);
    let mut unread = Vec::new();
    for _ in 0..10_000 {
        let (mut client, request) = (client.clone(), request(&server, WATCH, &[], create.clone()));
        client.ready().await.unwrap();
        unread.push(tokio::spawn(async move { client.send_request(request).await }));
    }
    let mut other = connect(&server).await;
    for _ in 0..100 {
        let (begun, waited) = (Instant::now(), time_waiting_for_cpu(server.pid()));
        let response = other.send_request(request(&server, RANGE, &[], framed(KEY)));
        let response = tokio::time::timeout(2 * WAIT_TIMEOUT, response).await;
        assert_eq!(status(response.unwrap().unwrap()).await, "0");
        // Opening the streams takes an unoptimised build seconds, and longer on a busy computer.
        let waited = time_waiting_for_cpu(server.pid()).saturating_sub(waited);
        let took = begun.elapsed();
        assert!(took < Duration::from_secs(20) + waited, "{took:?}, {waited:?} without a core");
    }
    let grown = server.resident_kib().saturating_sub(before) >> 10;
    assert!(grown < 1500, "{grown} MiB for streams of 2 MiB each, which would be 20 GiB");
    drop(unread);
}

/// Reads of the past share a few permits. Watches whose client takes no responses must not keep
/// them.
#[tokio::test]
async fn unread_old_watches_do_not_stop_those_of_other_clients() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    // More events than the ring holds.
    for _ in 0..12 {
        let put = |key| json!({"key": bytes(&format!("/{key}")), "value": bytes(&"x".repeat(200))});
        let puts: Vec<_> = (0..100).map(|key| json!({"request_put": put(key)})).collect();
        caller.succeed("kv/txn", &json!({"success": puts}));
    }
    let (mut client, mut unread) = (connect(&server).await, Vec::new());
    for _ in 0..20 {
        let creates = framed(WATCH_ALL).repeat(40);
        unread.push(client.send_request(request(&server, WATCH, &[], creates)).await.unwrap());
    }
    let old = json!({"create_request": {"key": bytes("/0"), "start_revision": 2}});
    let watch = move || {
        let has_events = |response: Value| !list(&response["events"]).is_empty();
        (0..10).all(|_| caller.stream("watch", &old).any(has_events))
    };
    let watched = tokio::time::timeout(WAIT_TIMEOUT, tokio::task::spawn_blocking(watch)).await;
    assert!(watched.expect("an old watch hangs").unwrap());
}

/// A client that is connected to a machine without a leader must learn that early enough to try another.
#[tokio::test]
#[ignore = "slow_clients"]
async fn machine_without_a_majority_fails_calls_early() {
    timeout::begin();
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let (stays, stopped) = ((leader + 1) % 3, [leader, (leader + 2) % 3]);
    let caller = Caller::of(&cluster.server(stays).url);
    let queued = || {
        let queue = json!({"key": bytes("q/"), "range_end": bytes("q0"), "serializable": true});
        number(&caller.succeed("kv/range", &queue)["count"])
    };
    for id in 1..=2 {
        caller.succeed("lease/grant", &json!({"ID": id, "TTL": 600}));
    }
    caller.succeed("lock/lock", &json!({"name": bytes("q"), "lease": 1}));
    let mut client = connect(cluster.server(stays)).await;
    let lock = framed(b"\x0a\x01q\x10\x02");
    let waiter =
        client.send_request(request(cluster.server(stays), "/v3lockpb.Lock/Lock", &[], lock));
    while queued() < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // The machine has the outcome of the waiter's write before that of a later one.
    caller.put("/a", "1");
    for at in stopped {
        cluster.kill(at);
    }
    let server = cluster.server(stays);
    // This stream stays open, and has nothing to extend.
    let idle = StreamBody::new(tokio_stream::pending::<Result<Frame<Bytes>, Infallible>>());
    let keep_alive = request(server, KEEP_ALIVE, &[("hasleader", "true")], Vec::new());
    let keep_alive = connect(server).await.send_request(keep_alive.map(|_| idle)).await.unwrap();
    assert_eq!(tokio::time::timeout(WAIT_TIMEOUT, status(keep_alive)).await.unwrap(), "14");
    drop(waiter);
    let calls = [("/etcdserverpb.Lease/LeaseRevoke", &b"\x08\x01"[..]), (RANGE, KEY)];
    let calls = calls.map(|(path, message)| {
        client.send_request(request(server, path, &[("grpc-timeout", "1H")], framed(message)))
    });
    for response in calls {
        let response = tokio::time::timeout(WAIT_TIMEOUT, response).await.unwrap();
        assert_eq!(status(response.unwrap()).await, "14");
    }
    // The first attempt to remove the waiter has timed out as well.
    cluster.launch(leader, &[]);
    eventually("the waiter leaves the queue", || queued() == 1);
}

/// etcd's Go client sends all due extensions at once, each in a frame of its own.
#[tokio::test]
async fn burst_of_small_messages_keeps_the_connection() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let lease = json!({"ID": 1 << 14, "TTL": 600});
    assert_eq!(Caller::of(&server.url).call("lease/grant", &lease).0, 200);
    // This client has the same limit for small frames, which depends on its window.
    let mut builder = Builder::new(TokioExecutor::new());
    let mut client =
        connect_with(&server.url, builder.initial_connection_window_size(64 << 20)).await;
    let extension = Bytes::from(framed(b"\x08\x80\x80\x01"));
    let frames = (0..20_000).map(move |_| Ok::<_, Infallible>(Frame::data(extension.clone())));
    let request = request(&server, KEEP_ALIVE, &[], Vec::new());
    let response =
        client.send_request(request.map(|_| StreamBody::new(tokio_stream::iter(frames))));
    assert_eq!(status(response.await.unwrap()).await, "0");
}

#[tokio::test]
async fn keep_alives_are_answered_in_order_before_a_malformed_one() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for id in [1, 2] {
        Caller::of(&server.url).succeed("lease/grant", &json!({"ID": id, "TTL": 100 + id}));
    }
    // The lease 3 does not exist.
    let ids: Vec<u8> = [1, 2, 3].into_iter().cycle().take(3000).collect();
    let messages = ids.iter().map(|id| framed(&[8, *id])).chain([framed(b"\x08")]);
    let call = request(&server, KEEP_ALIVE, &[], messages.flatten().collect());
    let body = connect(&server).await.send_request(call).await.unwrap().collect().await.unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "13");
    let mut rest = body.to_bytes();
    for id in ids {
        rest.advance(1);
        let length = rest.get_u32() as usize;
        let (response, fields) = (rest.split_to(length), [0x10, id, 0x18, 100 + id]);
        assert!(response.ends_with(&fields[..if id == 3 { 2 } else { 4 }]), "{response:?}");
    }
    assert!(rest.is_empty());
}

#[tokio::test]
async fn streamed_range_has_messages_of_a_megabyte() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    for key in 0..7 {
        Caller::of(&server.url).put(&format!("a{key}"), &"x".repeat(400_000));
    }
    let mut client = connect(&server).await;
    let mut stream = |options: &[u8]| {
        let message = framed(&[KEY, b"\x12\x01b", options].concat());
        client.send_request(request(&server, "/etcdserverpb.KV/RangeStream", &[], message))
    };
    let keys_in_messages = async |response: Response<Incoming>| {
        let (mut body, mut keys) = (response.collect().await.unwrap().to_bytes(), vec![]);
        while body.has_remaining() {
            let (_, length) = (body.get_u8(), body.get_u32() as usize);
            keys.push(body.split_to(length).len() / 400_000);
        }
        keys
    };
    assert_eq!(keys_in_messages(stream(b"").await.unwrap()).await, [3, 3, 1]);
    // At revision 6, there were five keys.
    Caller::of(&server.url).put("a0", "short");
    assert_eq!(keys_in_messages(stream(b"\x20\x06").await.unwrap()).await, [3, 2]);
    for (name, option) in [("descending", b"\x28\x02"), ("a first revision", b"\x50\x02")] {
        assert_eq!(status(stream(option).await.unwrap()).await, "12", "{name}");
    }
}
