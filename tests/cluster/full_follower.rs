//! A follower with a full disk fails no client: it forwards writes, or lets clients try another machine.

use crate::support::cluster::Cluster;
use crate::support::conditions::until_condition;
use crate::support::metrics::Metrics;
use crate::support::{Server, etcd, eventually, unhealthy};

/// With this reserve, every disk is full.
const FULL: [&str; 2] = ["--disk-reserve", "1000PB"];

/// Sets `/a` with a command that tries the full machine first, and checks the value on the other one.
#[track_caller]
fn set_through(full: &Server, healthy: &Server, value: &str) {
    let urls = format!("{},{}", full.url, healthy.url);
    let set = etcd(&["set", "/a", value, "-u", &urls]).output().unwrap();
    assert!(set.status.success(), "{set:?}");
    assert_eq!(healthy.get("/v1/keys/a?raw=true").body, value);
}

#[test]
fn full_follower_forwards_writes() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.kill(2);
    cluster.launch(2, &FULL);
    cluster.wait(2);
    let full = cluster.server(2);

    set_through(full, cluster.server(0), "1");
    assert_eq!(full.put("/v1/keys/b", &[("value", "2")]).status, 200);
    assert_eq!(full.get("/v1/keys/b?raw=true").body, "2");

    let health = full.get("/health");
    let reason = "disk nearly full: this machine stops once its log has no space";
    assert_eq!((health.status, health.body), (503, unhealthy(reason)));
    let ready = full.get("/readyz/disk_room");
    assert!(ready.status == 503 && ready.body.contains("it forwards writes"), "{ready:?}");
    let is_logged = |line: &String| line.contains("disk nearly full: it forwards writes");
    assert!(full.startup_log.iter().any(is_logged), "{:?}", full.startup_log);

    let condition = until_condition(cluster.server(0), "node3", "data-outgrows-disk");
    assert_eq!(condition["remedy"], "free some space, or enlarge the volume");
}

#[test]
#[ignore = "slow_cluster"]
fn follower_without_space_for_a_checkpoint_lets_clients_fail_over() {
    const WARNING: &str = "cannot receive a checkpoint: not enough disk space";
    const REASON: &str = "this machine has no disk space to catch up with the leader";

    let args = ["--checkpoint-bytes", "100kB", "--segment-bytes", "64KiB", "-m", "10"];
    let mut cluster = Cluster::start(3, &args);
    cluster.kill(2);
    let value = "v".repeat(2000);
    for number in 0..300 {
        let key = format!("/v1/keys/many/{}", number % 100);
        assert_eq!(cluster.server(1).post(&key, &[("value", &value)]).status, 200);
    }

    // It never becomes ready.
    cluster.launch(2, &FULL);
    cluster.wait_for_log(2, WARNING);
    let full = cluster.server(2);
    eventually("it has refused several offers", || {
        let metrics = Metrics::of(full);
        metrics.values("etcd_network_snapshot_receive_failures", &[]).any(|count| count > 5)
    });
    let log = full.new_log_lines();
    assert!(!log.iter().any(|line| line.contains(WARNING)), "{log:?}");

    for path in ["/health", "/health?exclude=NOSPACE"] {
        eventually("it names the cause", || full.get(path).body == unhealthy(REASON));
    }
    let ready = full.get("/readyz").body;
    assert!(ready.contains("it cannot catch up") && !ready.contains("no majority"), "{ready}");
    for refused in [full.put("/v1/keys/a", &[("value", "0")]), full.get("/v1/keys/a")] {
        assert_eq!((refused.status, refused.body.trim_end()), (503, REASON));
    }
    set_through(full, cluster.server(0), "1");

    cluster.kill(2);
    cluster.launch(2, &[]);
    cluster.wait(2);
    assert_eq!(cluster.server(2).get("/v1/keys/a?raw=true").body, "1");
}
