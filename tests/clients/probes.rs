//! Health checks as etcd's users configure them, and what a machine serves without a majority.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::clients::caller::{Caller, bytes, text};
use crate::clients::http2::{KEY, RANGE, WATCH, WATCH_ALL, connect, framed, request, status};
use crate::support::cluster::Cluster;
use crate::support::{Server, eventually, timeout};

/// Returns a cluster of which one follower is left, and that follower. It has the key `a`, and knows that
/// there is no leader.
fn without_a_majority() -> (Cluster, usize) {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let stays = (leader + 1) % 3;
    let caller = Caller::of(&cluster.server(stays).url);
    caller.put("a", "1");
    cluster.kill((leader + 2) % 3);
    cluster.kill(leader);
    eventually("no leader", || {
        caller.succeed("maintenance/status", &json!({}))["leader"].is_null()
    });
    (cluster, stays)
}

#[test]
#[ignore = "slow_clients"]
fn machine_without_a_majority_is_alive_and_serves_stale_reads() {
    let (cluster, stays) = without_a_majority();
    let server = cluster.server(stays);
    for (path, status) in [
        ("/health", 503),
        ("/health?serializable=false&exclude=NOSPACE", 503),
        ("/health?serializable=true", 200),
        ("/health?exclude=NOSPACE&serializable=true", 200),
        ("/livez/serializable_read", 200),
        ("/readyz", 503),
        ("/readyz?exclude=data_corruption&exclude=linearizable_read&exclude=other", 200),
        ("/readyz/linearizable_read", 503),
        ("/readyz/serializable_read", 200),
        ("/readyz/data_corruption", 200),
        ("/readyz/non_learner", 200),
        ("/readyz/other", 404),
    ] {
        let reply = server.get(path);
        assert_eq!((reply.status, reply.header("x-etcd-ignored")), (status, ""), "{path}");
    }
    let unhealthy: Value = serde_json::from_str(&server.get("/health").body).unwrap();
    assert!(unhealthy["health"] == "false" && unhealthy["reason"].is_string(), "{unhealthy}");

    let caller = Caller::of(&server.url);
    let range = |is_stale| json!({"request_range": {"key": bytes("a"), "serializable": is_stale}});
    let read =
        caller.succeed("kv/txn", &json!({"success": [range(true)], "failure": [range(true)]}));
    assert_eq!(text(&read["responses"][0]["response_range"]["kvs"][0]["value"]), "1");
    let mixed = json!({"success": [range(true)], "failure": [range(false)]});
    assert_eq!(caller.fail("kv/txn", &mixed), "etcdserver: no leader");
}

#[tokio::test]
async fn call_that_requires_a_leader_fails_at_once() {
    timeout::begin();
    let (cluster, stays) = without_a_majority();
    let server = cluster.server(stays);
    let mut client = connect(server).await;
    let stale = framed(&[KEY, b"\x38\x01"].concat());
    let response = client.send_request(request(server, RANGE, &[], stale.clone()));
    assert_eq!(status(response.await.unwrap()).await, "0");
    let headers = [("hasleader", "true"), ("grpc-timeout", "1H")];
    for (path, body) in
        [(RANGE, stale), ("/etcdserverpb.KV/Put", framed(KEY)), (WATCH, framed(WATCH_ALL))]
    {
        let response = client.send_request(request(server, path, &headers, body)).await.unwrap();
        assert_eq!(response.headers()["grpc-message"], "etcdserver: no leader", "{path}");
    }
    let reply = server.ask("POST", "/v3/watch", &[("Grpc-Metadata-Hasleader", "true")]);
    assert!(reply.status == 503 && reply.body.contains("no leader"), "{reply:?}");
}

#[tokio::test]
async fn status_and_health_ignore_an_expired_token() {
    timeout::begin();
    let dir = TempDir::new().unwrap();
    let server = Server::start(dir.path());
    Caller::of(&server.url).enable_auth();
    let mut client = connect(&server).await;
    for (path, expected) in [
        ("/etcdserverpb.Maintenance/Status", "0"),
        ("/grpc.health.v1.Health/Check", "0"),
        ("/etcdserverpb.Cluster/MemberList", "16"),
    ] {
        let call = request(&server, path, &[("token", "root~1~00")], framed(b""));
        assert_eq!(status(client.send_request(call).await.unwrap()).await, expected, "{path}");
    }
}
