//! What the alerts and dashboards for etcd read.

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes};
use crate::clients::http2::{KEY, RANGE, WATCH, WATCH_ALL, connect, framed, request, status};
use crate::support::cluster::Cluster;
use crate::support::metrics::Metrics;
use crate::support::{Server, eventually, timeout};

const STARTED: &str = "grpc_server_started_total";
const HANDLED: &str = "grpc_server_handled_total";
const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";

fn handled(server: &Server, method: &str, code: &str) -> u64 {
    Metrics::of(server).values(HANDLED, &[("grpc_method", method), ("grpc_code", code)]).sum()
}

/// Returns the number of streams of watches, as a dashboard computes it.
fn open_watch_streams(server: &Server) -> u64 {
    let labels = [("grpc_service", "etcdserverpb.Watch"), ("grpc_type", "bidi_stream")];
    let metrics = Metrics::of(server);
    metrics.sum(STARTED, &labels) - metrics.sum(HANDLED, &labels)
}

/// A query of a series that is absent has no result: its alert never fires, and its panel stays empty.
#[test]
fn every_member_has_the_series_of_etcds_mixin_before_any_failure() {
    let cluster = Cluster::start(3, &[]);
    for server in cluster.running() {
        Caller::of(&server.url).put("a", "1");
        eventually("it knows the others", || {
            Metrics::of(server).values("etcd_network_peer_sent_failures_total", &[]).count() == 2
        });
        let metrics = Metrics::of(server);
        let (unary, stream) = (("grpc_type", "unary"), ("grpc_type", "bidi_stream"));
        let leases = [stream, ("grpc_service", "etcdserverpb.Lease")];
        for (name, labels) in [
            (STARTED, &[unary][..]),
            (STARTED, &leases),
            (HANDLED, &leases),
            (HANDLED, &[unary, ("grpc_code", "Unavailable")]),
            ("grpc_server_handling_seconds_bucket", &[unary, ("grpc_method", "Put")]),
            (RECEIVED, &[]),
            (SENT, &[]),
            ("etcd_network_peer_received_bytes_total", &[]),
            ("etcd_network_peer_sent_bytes_total", &[]),
            ("etcd_disk_backend_commit_duration_seconds_bucket", &[]),
            ("etcd_disk_wal_fsync_duration_seconds_bucket", &[]),
            ("etcd_mvcc_db_total_size_in_bytes", &[]),
            ("etcd_mvcc_db_total_size_in_use_in_bytes", &[]),
            ("etcd_server_has_leader", &[]),
            ("etcd_server_leader_changes_seen_total", &[]),
            ("etcd_server_proposals_failed_total", &[]),
            ("etcd_server_quota_backend_bytes", &[]),
            ("process_resident_memory_bytes", &[]),
        ] {
            assert!(metrics.values(name, labels).next().is_some(), "{name} {labels:?}");
        }
        assert_eq!(open_watch_streams(server), 0);
    }
    eventually("the leader has measured its heartbeats", || {
        let metrics = Metrics::of(cluster.server(cluster.leader()));
        metrics.values("etcd_network_peer_round_trip_time_seconds_count", &[]).count() == 2
    });
}

#[test]
fn loss_of_the_majority_shows_as_failures() {
    let mut cluster = Cluster::start(2, &[]);
    let leader = cluster.leader();
    cluster.kill(1 - leader);
    let server = cluster.server(leader);
    let failed = || Metrics::of(server).sum("etcd_server_proposals_failed_total", &[]);
    let before = failed();
    assert!(server.put("/v1/keys/a?timeout=1", &[("value", "1")]).status >= 500);
    assert!(failed() > before);
    eventually("a request to the other machine has failed", || {
        Metrics::of(server).sum("etcd_network_peer_sent_failures_total", &[]) > 0
    });
}

#[tokio::test]
async fn calls_are_counted_with_their_code_and_size() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    for (path, message, expected) in [
        (RANGE, KEY, "0"),
        (RANGE, KEY, "0"),
        (RANGE, b"", "3"),
        (RANGE, b"\xff", "13"),
        ("/etcdserverpb.KV/Canary", b"", "12"),
    ] {
        let response = client.send_request(request(&server, path, &[], framed(message))).await;
        assert_eq!(status(response.unwrap()).await, expected);
    }
    let codes = ["OK", "InvalidArgument", "Internal"].map(|code| handled(&server, "Range", code));
    assert_eq!(codes, [2, 1, 1]);
    let metrics = Metrics::of(&server);
    assert_eq!([STARTED, HANDLED].map(|name| metrics.sum(name, &[])), [4, 4]);
    assert_eq!(metrics.sum("grpc_server_handling_seconds_count", &[]), 4);
    assert_eq!(metrics.sum(RECEIVED, &[]), 2 * KEY.len() as u64);
    assert!(metrics.sum(SENT, &[]) > 0);
}

#[test]
fn calls_of_the_gateway_are_counted_like_those_of_grpc() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    caller.put("a", &"x".repeat(100_000));
    caller.succeed("kv/range", &json!({"key": bytes("a")}));
    caller.fail("kv/range", &json!({"key": bytes("a"), "revision": 99}));
    caller.fail("kv/range", &json!({"key": 7}));
    let codes = ["OK", "OutOfRange", "InvalidArgument"].map(|code| handled(&server, "Range", code));
    assert_eq!(codes, [1, 1, 1]);
    let metrics = Metrics::of(&server);
    assert_eq!([RECEIVED, SENT].map(|name| metrics.sum(name, &[]) / 1000), [100, 100]);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_counts_as_open_until_it_ends() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    let mut watch =
        |message: &[u8]| client.send_request(request(&server, WATCH, &[], framed(message)));
    let abandoned = watch(WATCH_ALL).await.unwrap();
    assert_eq!(status(watch(&vec![0; 65 << 10]).await.unwrap()).await, "8");
    assert_eq!(
        (open_watch_streams(&server), handled(&server, "Watch", "ResourceExhausted")),
        (1, 1)
    );
    Caller::of(&server.url).put("a", &"x".repeat(10_000));
    eventually("the event is counted", || Metrics::of(&server).sum(SENT, &[]) > 10_000);
    drop(abandoned);
    eventually("it is cancelled", || handled(&server, "Watch", "Canceled") == 1);
    assert_eq!(open_watch_streams(&server), 0);
}

/// The alert for slow calls would otherwise fire whenever clients compete for a lock.
#[test]
fn lock_has_no_duration() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    Caller::of(&server.url).succeed("lock/lock", &json!({"name": bytes("door")}));
    assert_eq!(handled(&server, "Lock", "OK"), 1);
    assert_eq!(Metrics::of(&server).values("grpc_server_handling_seconds_count", &[]).count(), 0);
}

#[test]
fn writes_of_the_event_store_are_timed() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    Caller::of(&server.url).put("a", &"x".repeat(1_000_000));
    eventually("a block is written", || {
        Metrics::of(&server).sum("etcd_disk_backend_commit_duration_seconds_count", &[]) > 0
    });
}
