//! The metrics of etcd 3.7: which exist here, what they count, and who may read them.

use serde_json::json;
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, number, revision};
use crate::clients::http2::{KEY, RANGE, connect, framed, request, status};
use crate::support::cluster::Cluster;
use crate::support::etcd3::Etcd;
use crate::support::metrics::Metrics;
use crate::support::{Credentials, Server, WAIT_TIMEOUT, agent, etcd, eventually, timeout};

/// The beginnings of the names of etcd's metrics that are omitted, by reason.
const OMITTED: [(&str, &[&str]); 9] = [
    ("no Go", &["go_", "promhttp_", "etcd_server_go_version"]),
    (
        "no bbolt, and nothing to defragment",
        &[
            "etcd_debugging_disk_backend_",
            "etcd_disk_backend_defrag_",
            "etcd_disk_defrag_",
            "etcd_mvcc_db_open_read_transactions",
        ],
    ),
    (
        "no etcd v2, proxy or feature gates",
        &["etcd_debugging_store_", "etcd_grpc_proxy_", "etcd_server_feature_enabled"],
    ),
    (
        "a compaction removes nothing",
        &[
            "etcd_debugging_mvcc_db_compaction_keys_",
            "etcd_debugging_mvcc_db_compaction_pause_",
            "etcd_debugging_mvcc_db_compaction_total_",
            "etcd_debugging_mvcc_index_compaction_",
        ],
    ),
    (
        "watches pull, so there is no queue and no loop that sends it",
        &["etcd_debugging_mvcc_pending_events_", "etcd_debugging_server_watch_send_loop_"],
    ),
    ("commands are applied in batches", &["etcd_server_apply_duration_"]),
    ("a write of the log is timed with its sync", &["etcd_disk_wal_write_duration_"]),
    (
        "a checkpoint is timed as a whole",
        &["etcd_debugging_snap_save_marshalling_", "etcd_snap_fsync_", "etcd_snap_db_fsync_"],
    ),
    ("they count the traffic of all processes", &["process_network_"]),
];

/// They never go down. This store exports them as counters, and etcd as gauges.
const COUNTERS_HERE: [&str; 2] =
    ["etcd_server_proposals_applied_total", "etcd_server_proposals_committed_total"];

const FLAGS_OF_ETCD: &str = "--listen-client-urls http://127.0.0.1:0";

#[test]
#[ignore = "slow_clients: builds etcd 3.7"]
fn names_types_and_labels_are_those_of_etcd() {
    let dir = TempDir::new().unwrap();
    let etcd = Etcd::start_reference(&dir.path().join("theirs"));
    let server = Server::start(&dir.path().join("ours"));
    let [theirs, ours] = [&etcd.url, &server.url].map(|url| {
        let caller = Caller::of(url);
        caller.put("a", "1");
        caller.succeed("kv/range", &json!({"key": bytes("a")}));
        assert_eq!(caller.call("cluster/member/promote", &json!({"ID": 1})).0, 404);
        let alarm = json!({"action": "ACTIVATE", "memberID": 1, "alarm": "NOSPACE"});
        caller.succeed("maintenance/alarm", &alarm);
        agent(WAIT_TIMEOUT).get(format!("{url}/readyz")).call().unwrap();
        Metrics::at(url)
    });
    let (theirs, ours) = (theirs.families(), ours.families());
    let omitted = || OMITTED.iter().flat_map(|(_, beginnings)| *beginnings);
    for (name, (kind, labels)) in &theirs {
        let kind = if COUNTERS_HERE.contains(name) { "counter" } else { kind };
        let is_omitted = omitted().any(|beginning| name.starts_with(beginning));
        assert_eq!(ours.get(name), (!is_omitted).then_some(&(kind, labels.clone())), "{name}");
    }
    for beginning in omitted() {
        assert!(theirs.keys().any(|name| name.starts_with(beginning)), "etcd has no {beginning}");
    }
}

/// Checks the sums of metrics.
#[track_caller]
fn assert_metrics(server: &Server, expected: &[(&str, u64)]) {
    let metrics = Metrics::of(server);
    let found: Vec<_> = expected.iter().map(|(name, _)| (*name, metrics.sum(name, &[]))).collect();
    assert_eq!(found, expected);
}

#[test]
fn writes_reads_and_watches_are_counted_but_no_replay() {
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let caller = Caller::of(&server.url);
    let mut watch = caller.stream("watch", &json!({"create_request": {"key": bytes("a")}}));
    watch.next().unwrap();
    caller.put("a", "12");
    assert_eq!(server.put("/v1/keys/b", &[("value", "345")]).status, 200);
    let put = |key| json!({"request_put": {"key": bytes(key)}});
    let read = json!({"request_range": {"key": bytes("a")}});
    caller.succeed("kv/txn", &json!({"success": [put("c"), put("d"), read]}));
    caller.fail("kv/put", &json!({"key": bytes("e"), "lease": 7}));
    caller.succeed("kv/deleterange", &json!({"key": bytes("a"), "range_end": bytes("z")}));
    let last = revision(&caller.succeed("kv/range", &json!({"key": bytes("a")})));
    assert_eq!(server.get("/v1/keys/b").status, 200);
    caller.succeed("kv/compaction", &json!({"revision": last - 1}));
    caller.succeed("maintenance/hashkv", &json!({}));
    assert_eq!([server.get("/health").status, server.get("/livez").status], [200, 200]);
    watch.nth(1).unwrap();
    let revisions = [
        ("etcd_debugging_mvcc_current_revision", last),
        ("etcd_debugging_mvcc_compact_revision", last - 1),
    ];
    assert_metrics(&server, &revisions);
    assert_metrics(
        &server,
        &[
            ("etcd_mvcc_put_total", 4),
            ("etcd_debugging_mvcc_total_put_size_in_bytes", 10),
            ("etcd_mvcc_delete_total", 1),
            ("etcd_mvcc_txn_total", 1),
            ("etcd_mvcc_range_total", 3),
            ("etcd_server_range_duration_seconds_count", 1),
            ("etcd_server_request_duration_seconds_count", 6),
            ("etcd_mvcc_hash_rev_duration_seconds_count", 1),
            ("etcd_debugging_mvcc_events_total", 2),
            ("etcd_debugging_mvcc_watch_stream_total", 1),
            ("etcd_server_client_requests_total", 8),
            ("grpc_server_msg_received_total", 8),
            ("grpc_server_msg_sent_total", 9),
            ("etcd_server_health_success", 1),
            ("etcd_server_healthchecks_total", 1),
        ],
    );
    let metrics = Metrics::of(&server);
    assert!(metrics.sum("etcd_debugging_mvcc_db_compaction_last", &[]) > 1_700_000_000);
    assert!(metrics.sum("etcd_disk_wal_write_bytes_total", &[]) > 500);
    drop(watch);
    eventually("the stream has ended", || {
        // In HTTP/1, only a response shows that the client has gone.
        caller.put("a", "1");
        Metrics::of(&server).sum("etcd_debugging_mvcc_watch_stream_total", &[]) == 0
    });
    server.kill();
    let server = Server::start(dir.path());
    Caller::of(&server.url).succeed("kv/range", &json!({"key": bytes("a")}));
    assert_metrics(&server, &[revisions[1], ("etcd_mvcc_put_total", 0)]);
}

#[test]
fn every_member_counts_leases_but_only_the_leader_their_extensions_and_expiries() {
    let mut cluster = Cluster::start(2, &[]);
    let caller = Caller::of(&cluster.server(0).url);
    let grant = |ttl: u64| number(&caller.succeed("lease/grant", &json!({"TTL": ttl}))["ID"]);
    let (lasting, _short) = (grant(600), grant(2));
    caller.first_line("lease/keepalive", &json!({"ID": lasting}));
    caller.succeed("lease/revoke", &json!({"ID": lasting}));
    for server in cluster.running() {
        eventually("both have ended", || {
            Metrics::of(server).sum("etcd_debugging_lease_revoked_total", &[]) == 2
        });
        let expected = [
            ("etcd_debugging_lease_granted_total", 2),
            ("etcd_debugging_lease_ttl_total_sum", 602),
            ("etcd_network_known_peers", 2),
        ];
        assert_metrics(server, &expected);
    }
    let in_all = |name| cluster.running().map(|it| Metrics::of(it).sum(name, &[])).sum::<u64>();
    assert_eq!(in_all("etcd_debugging_lease_renewed_total"), 1);
    assert_eq!(in_all("etcd_debugging_server_lease_expired_total"), 1);
    let active =
        |server: &Server| Metrics::of(server).values("etcd_network_active_peers", &[]).sum::<u64>();
    eventually("they are connected", || cluster.running().map(active).eq([1, 1]));
    cluster.kill(1);
    let server = cluster.server(0);
    eventually("the loss of the majority shows", || {
        server.get("/health").status == 503 && active(server) == 0
    });
    for name in ["etcd_server_health_failures", "etcd_server_read_indexes_failed_total"] {
        eventually(name, || Metrics::of(server).sum(name, &[]) > 0);
    }
}

#[tokio::test]
async fn label_of_a_clients_version_is_never_its_own_text() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    let mut client = connect(&server).await;
    for version in ["3.7", "3.7.4", "canary", "3.70"] {
        let call = request(&server, RANGE, &[("client-api-version", version)], framed(KEY));
        assert_eq!(status(client.send_request(call).await.unwrap()).await, "0");
    }
    let metrics = Metrics::of(&server);
    let calls =
        |it| metrics.sum("etcd_server_client_requests_total", &[("client_api_version", it)]);
    assert_eq!(["3.7", "unknown"].map(calls), [2, 2]);
}

/// Starts a machine of this program, or of another one.
fn start(dir: &TempDir, flags: &str) -> Server {
    let line = format!("-s 0 --name a {flags} -d");
    let args: Vec<_> = line.split_whitespace().collect();
    Server::start_command(etcd(&args).arg(dir.path()))
}

/// Returns the status of `/metrics` without a user, after a start with each of these flags.
fn statuses<const N: usize>(dir: &TempDir, flags: [&str; N]) -> [u16; N] {
    flags.map(|flags| start(dir, flags).get("/metrics").status)
}

#[test]
fn metrics_need_no_user_with_the_flags_of_etcd_and_show_nothing_of_users() {
    let dir = TempDir::new().unwrap();
    let mut server = start(&dir, FLAGS_OF_ETCD);
    assert!(server.startup_log.iter().any(|line| line.contains("/metrics needs no user")));
    let [root, alice] = Caller::of(&server.url).enable_auth();
    root.put("canary", "canary");
    alice.fail("kv/range", &json!({"key": bytes("canary")}));
    alice.fail("cluster/member/promote", &json!({"ID": 1}));
    assert_eq!(server.get("/v1/keys/canary").status, 401);
    // A scraper may still send a password that has changed.
    server.credentials = Some(Credentials::password("canary", "canary"));
    let reply = server.get("/metrics");
    assert_eq!(reply.status, 200);
    assert!(!reply.body.contains("canary") && !reply.body.contains("alice"), "{}", reply.body);
    server.kill();
    let closed = format!("{FLAGS_OF_ETCD} --open-metrics=false");
    assert_eq!(statuses(&dir, [FLAGS_OF_ETCD, &closed, "-c 0"]), [200, 401, 401]);
}

#[test]
fn metrics_stay_closed_in_a_cluster_that_was_created_with_own_flags() {
    let dir = TempDir::new().unwrap();
    let server = start(&dir, "-c 0");
    Caller::of(&server.url).enable_auth();
    server.kill();
    let opened = format!("{FLAGS_OF_ETCD} --open-metrics");
    let flags = [&*opened, "-c 0 --open-metrics", FLAGS_OF_ETCD];
    assert_eq!(statuses(&dir, flags), [200, 200, 401]);
}
