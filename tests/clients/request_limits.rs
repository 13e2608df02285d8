//! `--max-request-bytes` and `--max-txn-ops`: what one member accepts, all others and all tools can handle.
//!
//! That a large request causes no election depends on time: see `tests/simulation/directed/large_writes.rs`.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use etcd_follow::Follower;
use etcd_projections::{Bookmark, Commit, ModelError, ReadModel};
use flate2::Compression;
use futures_util::{StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::Barrier;

use crate::clients::caller::{Caller, bytes, list, number, revision, text};
use crate::clients::etcdctl::Etcdctl;
use crate::clients::grpc::{Grpc, TXN, field, number_field};
use crate::clients::http2::{self, WITH_GZIP, compressed, connect, request};
use crate::clients::take_over::restore;
use crate::support::cluster::Cluster;
use crate::support::etcd3::Etcd;
use crate::support::require::{ETCD_3_4, require};
use crate::support::{Server, WAIT_TIMEOUT, etcd, etcd_with_memory, eventually, timeout};

const PUT: &str = "/etcdserverpb.KV/Put";
const TOO_LARGE: &str = "3 etcdserver: request is too large";
const TOO_MANY: &str = "3 etcdserver: too many operations in txn request";

/// Sizes over this need log format 10.
const FORMAT_9_BYTES: usize = 12 << 20;

/// Higher than what is followed.
const FLAGS: [&str; 4] = ["--max-request-bytes", "104857600", "--max-txn-ops", "200000"];

fn put(key: &str, value: &str) -> Vec<u8> {
    [field(1, key), field(2, value)].concat()
}

/// Encodes a transaction that creates keys, unless one of them exists.
fn create(keys: usize, value: &str) -> Vec<u8> {
    let of = |at| {
        let key = format!("/many/{at}");
        [field(1, field(3, &key)), field(2, field(2, put(&key, value)))].concat()
    };
    (0..keys).flat_map(of).collect()
}

fn status(server: &Server, method: &str, message: &[u8]) -> String {
    Grpc::of(server).call(method, message).0.unwrap()
}

/// Repeats a write while the computer is too busy for it.
fn write(server: &Server, method: &str, message: &[u8]) {
    eventually("a write", || {
        let status = status(server, method, message);
        assert!(
            status == "0" || status.starts_with("14 ") || status.ends_with("requests"),
            "{status}"
        );
        status == "0"
    });
}

/// Repeats a call of the gateway until it succeeds.
fn succeed(url: &str, method: &str, request: &Value) -> Value {
    let mut response = (0, Value::Null);
    eventually(method, || {
        response = Caller::of(url).call(method, request);
        response.0 == 200
    });
    response.1
}

fn read(server: &Server, request: &Value) -> Value {
    succeed(&server.url, "kv/range", request)
}

fn run(args: &[&str], paths: &[&Path]) -> Vec<u8> {
    let output = etcd(args).args(paths).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// A large value, and the keys of a large transaction. JSON needs six bytes for each byte of their values.
struct Data {
    value: String,
    keys: usize,
}

impl Data {
    fn of(bytes: usize, keys: usize) -> Self {
        Self { value: "\0".repeat(bytes), keys }
    }

    fn write(&self, server: &Server) {
        write(server, PUT, &put("/large", &self.value));
        let value = "\0".repeat(self.value.len() / 2 / self.keys);
        write(server, TXN, &create(self.keys, &value));
    }

    fn assert_is_in(&self, server: &Server) {
        let many =
            json!({"key": bytes("/many/"), "range_end": bytes("/many0"), "count_only": true});
        assert_eq!(number(&read(server, &many)["count"]), self.keys as u64);
        assert_eq!(
            text(&read(server, &json!({"key": bytes("/large")}))["kvs"][0]["value"]),
            self.value
        );
    }

    fn assert_is_watched_in(&self, server: &Server) {
        let all = json!({"key": bytes("/"), "range_end": bytes("0"), "start_revision": 1});
        let responses = Caller::of(&server.url).stream("watch", &json!({"create_request": all}));
        let mut events = responses.flat_map(|response| list(&response["events"]).to_vec());
        assert_eq!(text(&events.next().unwrap()["kv"]["value"]), self.value);
        let many = events.filter(|event| text(&event["kv"]["key"]).starts_with("/many/"));
        assert_eq!(many.take(self.keys).count(), self.keys);
    }
}

#[test]
#[ignore = "slow_clients"]
fn members_with_other_flags_take_large_requests() {
    replicate(&Data::of(FORMAT_9_BYTES + 1, 6000));
}

#[test]
#[ignore = "slow_clients"]
fn tools_take_large_requests() {
    copy(&Data::of(FORMAT_9_BYTES + 1, 200));
}

#[test]
#[ignore = "slow_clients"]
fn largest_requests_are_replicated_and_copied() {
    let data = Data::of((50 << 20) - 100, 100_000);
    replicate(&data);
    copy(&data);
}

/// Only a follower has the flags. Each write is followed by a checkpoint, and is sealed.
fn replicate(data: &Data) {
    let flags = |at| {
        let own = FLAGS.iter().filter(|_| at == 1);
        ["--checkpoint-bytes", "1MiB"].iter().chain(own).map(ToString::to_string).collect()
    };
    let mut cluster = Cluster::start_each(3, flags, None);
    cluster
        .wait_for_log(1, "--max-request-bytes from 104857600 to 52428800, the highest supported");
    cluster.wait_for_log(1, "--max-txn-ops from 200000 to 100000, the highest supported");
    assert_eq!(status(cluster.server(0), PUT, &put("/a", &"v".repeat(3 << 19))), TOO_LARGE);
    assert_eq!(status(cluster.server(0), TXN, &create(129, "")), TOO_MANY);
    data.write(cluster.server(1));
    data.assert_is_watched_in(cluster.server(0));
    cluster.restart(2);
    cluster.add();
    for at in [2, 3] {
        data.assert_is_in(cluster.server(at));
    }
    data.assert_is_watched_in(cluster.server(3));
}

/// Fails with the size of the first large value.
struct FirstLarge;

impl ReadModel for FirstLarge {
    fn bookmark(&self) -> Bookmark {
        Bookmark::default()
    }

    fn apply(&mut self, commit: &Commit) -> Result<(), ModelError> {
        let value = commit.client_changes().find_map(|change| change.event().change.value());
        value.map_or(Ok(()), |value| Err(format!("{} bytes", value.len()).into()))
    }

    fn flush(&mut self, _: Bookmark) -> Result<(), ModelError> {
        Ok(())
    }
}

/// No copy is made or started with the flags.
fn copy(data: &Data) {
    let dir = TempDir::new().unwrap();
    let [first, snapshot, export, backups] =
        ["first", "keys.db", "log.jsonl", "backups"].map(|name| dir.path().join(name));
    let copies = ["of-snapshot", "of-export", "of-backup"].map(|name| dir.path().join(name));
    let server = Server::start_with(&first, &[&["-c", "0", "-s", "0"], &FLAGS[..]].concat());
    data.write(&server);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let ended = runtime.block_on(Follower::new([server.url.clone()]).feed(&mut FirstLarge));
    assert!(format!("{ended:?}").contains(&format!("{} bytes", data.value.len())), "{ended:?}");

    Caller::of(&server.url).save_snapshot(&snapshot);
    restore(&snapshot, &copies[0], "").unwrap();
    std::fs::write(&export, run(&["log", "export", "-d"], &[&first])).unwrap();
    run(&["log", "import", "-d"], &[&copies[1], &export]);
    run(&["backup", "make", "-d"], &[&first, &backups]);
    run(&["restore", "-d"], &[&copies[2], &backups]);
    for copy in copies {
        data.assert_is_in(&Server::start(&copy));
    }
}

#[test]
#[ignore = "slow_clients: needs etcd 3.4"]
fn large_values_of_etcd_are_restored_whole() {
    let dir = TempDir::new().unwrap();
    let folder = require(&ETCD_3_4);
    let [data, file, into] = ["first", "keys.db", "ours"].map(|name| dir.path().join(name));
    let first = Etcd::start_with(folder, &data, &["--max-request-bytes", "20000000"]);
    // No page of the database has a multiple of these 13 bytes, so a misplaced one shows.
    let values = [200_000, 1 << 20].map(|times| "0123456789abc".repeat(times));
    assert!(values[1].len() > FORMAT_9_BYTES);
    let revisions = values.each_ref().map(|value| {
        let put = json!({"key": bytes("/large"), "value": bytes(value)});
        revision(&succeed(&first.url, "kv/put", &put))
    });
    Etcdctl(first.url.clone()).run(&format!("snapshot save {}", file.display()));

    restore(&file, &into, "").unwrap();
    let server = Server::start(&into);
    for (value, at) in [(&values[0], revisions[0]), (&values[1], 0)] {
        let response = read(&server, &json!({"key": bytes("/large"), "revision": at}));
        assert!(text(&response["kvs"][0]["value"]) == *value, "at revision {at}");
    }
}

#[test]
#[ignore = "slow_clients"]
fn what_exceeds_raised_limits_is_refused() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--max-request-bytes", "20000000", "--max-txn-ops", "5000"];
    let server = Server::start_with(dir.path(), &args);
    assert!(!server.startup_log.iter().any(|line| line.contains("--max-")));
    assert_eq!(status(&server, PUT, &put("/a", &"v".repeat(20_000_000))), TOO_LARGE);
    assert_eq!(status(&server, TXN, &create(5001, "")), TOO_MANY);
    assert_eq!(status(&server, TXN, &field(2, "").repeat(1 << 20)), TOO_MANY);
    // A longer bound must not pass for an empty range.
    let long = [field(1, "a"), field(2, "z".repeat(9 << 20))].concat();
    assert_eq!(status(&server, "/etcdserverpb.KV/Range", &long), TOO_LARGE);
    // Each of these keys takes six times its size in the log.
    let delete = |byte| field(2, field(3, field(1, vec![byte; 3_500_000])));
    assert_eq!(status(&server, TXN, &(0..5).flat_map(delete).collect::<Vec<_>>()), TOO_LARGE);

    let caller = Caller::of(&server.url);
    let name = json!({"name": "n".repeat(3 << 20)});
    assert_eq!(caller.fail("auth/role/add", &name), "etcdserver: request is too large");
    let put = |at| json!({"request_put": {"key": bytes(&format!("/{at}")), "value": bytes(&"v".repeat(500))}});
    let mut puts: Vec<_> = (0..4999).map(put).collect();
    assert_eq!(list(&caller.succeed("kv/txn", &json!({"success": puts}))["responses"]).len(), 4999);
    puts.push(json!({"request_delete_range": {"key": bytes("/4998"), "range_end": bytes("/5")}}));
    assert!(caller.fail("kv/txn", &json!({"success": puts})).contains("duplicate key"));
}

#[test]
fn large_body_needs_no_announced_length() {
    let dir = TempDir::new().unwrap();
    let server = Server::start_with(dir.path(), &[&["-c", "0", "-s", "0"], &FLAGS[..]].concat());
    let body = json!({"key": bytes("/a"), "value": bytes(&"v".repeat(4 << 20))}).to_string();
    let mut body = body.as_bytes();
    let request = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/put", server.url));
    let response =
        request.header("Grpc-Timeout", "60S").send(ureq::SendBody::from_reader(&mut body));
    assert_eq!(response.unwrap().status(), 200);
}

#[tokio::test]
async fn raised_limit_applies_after_decompression() {
    timeout::begin();
    let limit: usize = 3 << 20;
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--max-request-bytes", &limit.to_string()];
    let server = Server::start_with(dir.path(), &args);
    let mut client = connect(&server).await;
    // As in etcd, a message that is far too large is not even read, and has another status.
    for (length, expected) in [(limit - 100, "0"), (limit, "3"), (limit + (1 << 20), "8")] {
        let body = compressed(&put("/a", &"v".repeat(length)), Compression::fast());
        assert!(body.len() < limit / 10);
        let response = client.send_request(request(&server, PUT, &WITH_GZIP, body)).await;
        assert_eq!(http2::status(response.unwrap()).await, expected, "{length} bytes");
    }
    let value = text(&read(&server, &json!({"key": bytes("/a")}))["kvs"][0]["value"]);
    assert_eq!(value, "v".repeat(limit - 100));
}

/// Each holds 30 of the 80 MiB for bodies when it has arrived, and needs another 30 to be decompressed.
#[tokio::test]
async fn compressed_requests_do_not_wait_for_each_other() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let mut command = etcd_with_memory(320, &["-c", "0", "-s", "0"]);
    let server = Server::start_command(command.args(FLAGS).arg("-d").arg(dir.path()));
    // Only a comparison of the value: a write could be shed for other reasons.
    let value = field(7, "v".repeat((10 << 20) - 100));
    let txn = field(1, [field(3, "/a"), number_field(2, 3), value].concat());
    let body = compressed(&txn, Compression::none());
    let in_step = Arc::new(Barrier::new(2));
    let call = async || {
        let pieces: Vec<_> = body.chunks(64 << 10).map(Bytes::copy_from_slice).collect();
        let in_step = Arc::clone(&in_step);
        let frames = stream::iter(pieces).then(move |piece| {
            let in_step = Arc::clone(&in_step);
            async move {
                in_step.wait().await;
                Ok::<_, Infallible>(Frame::data(piece))
            }
        });
        let request = request(&server, TXN, &WITH_GZIP, Vec::new());
        let request = request.map(|_| StreamBody::new(frames.boxed()));
        let mut client = connect(&server).await;
        http2::status(client.send_request(request).await.unwrap()).await
    };
    assert_eq!(<[_; 2]>::from(tokio::join!(call(), call())), ["0", "0"]);
}

#[test]
fn lower_limits_only_warn() {
    let dir = TempDir::new().unwrap();
    let args = ["-c", "0", "-s", "0", "--max-request-bytes", "10", "--max-txn-ops", "0"];
    let server = Server::start_with(dir.path(), &args);
    let warnings = server.startup_log.iter().filter(|line| line.contains("ignoring --max-"));
    assert_eq!(warnings.count(), 2);
    write(&server, TXN, &create(128, "value"));
}

#[test]
#[ignore = "slow_clients"]
fn small_member_lowers_its_limits_and_those_of_the_others() {
    let mut cluster = Cluster::start(1, &FLAGS);
    cluster.memory.insert(1, 320);
    cluster.add();
    cluster
        .wait_for_log(1, "--max-request-bytes from 104857600 to 10485760, the highest value for");
    eventually("the other member knows its memory", || {
        // Unless it is refused, this changes nothing.
        let compare =
            field(1, [field(3, "/a"), vec![2 << 3, 3], field(7, vec![0xff; 13 << 20])].concat());
        let txn = [compare, field(2, field(2, put("/a", "")))].concat();
        status(cluster.server(0), TXN, &txn) == TOO_LARGE
    });
    cluster.wait_for_log(0, "the smallest voter has 128.0 MiB for one write");
    let value = "v".repeat((10 << 20) - 100);
    write(cluster.server(1), PUT, &put("/a", &value));
    assert_eq!(
        text(&read(cluster.server(1), &json!({"key": bytes("/a")}))["kvs"][0]["value"]),
        value
    );
}
