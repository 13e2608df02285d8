//! Read replicas: machines that serve clients without a vote.

use serde_json::Value;

use crate::support::cluster::Cluster;
use crate::support::{etcd, eventually};

const REPLICA: usize = 1;

/// Starts one voter and its replica.
fn with_replica() -> Cluster {
    with_replica_and(&[], &[])
}

/// Starts one voter and its replica, with arguments for both, and for the replica alone.
fn with_replica_and(args: &[&str], own: &'static [&'static str]) -> Cluster {
    let mut cluster = Cluster::start(1, args);
    cluster.change_own_args(move |at| {
        let own = ["--replica"].iter().chain(own).filter(|_| at == REPLICA);
        own.map(ToString::to_string).collect()
    });
    cluster.add();
    cluster
}

fn roles(cluster: &Cluster) -> Vec<String> {
    let list: Vec<Value> = serde_json::from_str(&cluster.list()).unwrap();
    list.iter().map(|machine| machine["role"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn replica_serves_everything_and_is_not_needed_for_a_write() {
    let mut cluster = with_replica();
    let set = |cluster: &Cluster, at, value| {
        let written = cluster.server(at).put("/v1/keys/a", &[("value", value)]);
        assert_eq!(written.status, 200, "{}", written.body);
        written.number("x-etcd-index")
    };
    let first = set(&cluster, REPLICA, "one");
    cluster.server(REPLICA).signal("-STOP");
    set(&cluster, 0, "two");
    cluster.server(REPLICA).signal("-CONT");
    let replica = cluster.server(REPLICA);
    assert_eq!(replica.get("/v1/keys/a?raw=true").body, "two");
    assert_eq!(replica.get(&format!("/v1/keys/a?raw=true&at={first}")).body, "one");
    assert!(replica.get(&format!("/v1/watch/a?index={first}")).body.contains("one"));
    assert_eq!(replica.get("/v1/history/a").body.matches("\"key\":\"/a\"").count(), 2);
    assert_eq!([replica.get("/health").status, replica.get("/readyz").status], [200, 200]);
    // The role is in the log.
    cluster.change_own_args(|_| Vec::new());
    cluster.restart(REPLICA);
    set(&cluster, REPLICA, "three");
    assert_eq!(roles(&cluster), ["leader", "replica"]);
}

#[test]
fn replica_leads_only_after_its_promotion() {
    let mut cluster = with_replica();
    assert!(cluster.machine("lead", REPLICA, 0).unwrap_err().contains("promote it first"));
    for through in [0, REPLICA] {
        assert!(
            cluster.machine("remove", 0, through).unwrap_err().contains("last machine with a vote")
        );
    }
    assert!(
        cluster.machine("promote", 0, 0).unwrap_err().contains("neither a learner nor a replica")
    );
    assert_eq!(cluster.machine("promote", REPLICA, REPLICA).unwrap(), "promoted machine node2\n");
    // The flag does not take the vote away.
    cluster.restart(REPLICA);
    cluster.make_leader(REPLICA, 0);
    assert_eq!(roles(&cluster), ["follower", "leader"]);
}

#[test]
fn replica_that_has_lost_its_disk_joins_again_but_only_as_a_replica() {
    let mut cluster = with_replica();
    let before = cluster.id(REPLICA);
    cluster.kill(REPLICA);
    std::fs::remove_dir_all(cluster.dir(REPLICA)).unwrap();
    let (dir, through) = (cluster.dir(REPLICA), cluster.peer_address(0));
    let voter = etcd(&["-c", "0", "-s", "0", "-C", &through, "-d"]).arg(dir).output().unwrap();
    assert!(String::from_utf8_lossy(&voter.stderr).contains("another machine has the name node2"));
    cluster.launch(REPLICA, &[]);
    cluster.wait(REPLICA);
    assert_ne!(cluster.id(REPLICA), before);
    assert_eq!(roles(&cluster), ["leader", "replica"]);
}

#[test]
fn new_voter_does_not_wait_for_the_history_of_a_replica() {
    let short = ["--segment-bytes", "4096", "--checkpoint-bytes", "8000", "--retain", "1KiB"];
    let mut cluster = with_replica_and(&short, &[]);
    cluster.kill(REPLICA);
    eventually("the first commands are deleted", || {
        assert_eq!(cluster.server(0).put("/v1/keys/a", &[("value", &"x".repeat(500))]).status, 200);
        cluster.server(0).get("/v1/keys/a?at=1").status == 410
    });
    cluster.add();
    // It has fetched what is kept, or found that nothing is.
    cluster.wait_for_log(2, "history before the checkpoint");
}

#[test]
fn memory_of_a_replica_is_not_the_limit_of_the_cluster() {
    let cluster = with_replica_and(&[], &["--data-limit", "1MiB"]);
    let (replica, value) = (cluster.server(REPLICA), "x".repeat(400_000));
    for key in ["a", "b", "c", "d"] {
        assert_eq!(replica.put(&format!("/v1/keys/{key}"), &[("value", &value)]).status, 200);
    }
    eventually("the replica knows the voter's limit", || replica.get("/health").status == 200);
    assert!(
        replica.get("/v1/machines?detail=true&verbose=true").body.contains("data limit reached")
    );
}

#[test]
fn cluster_is_recovered_from_its_replica() {
    let mut cluster = with_replica();
    assert_eq!(cluster.server(REPLICA).put("/v1/keys/a", &[("value", "kept")]).status, 200);
    let add = r#"{"peerURLs":["http://127.0.0.1:1"]}"#;
    let url = format!("{}/v3/cluster/member/add", cluster.server(0).url);
    assert_eq!(ureq::post(url).send(add).unwrap().status(), 200);
    assert_eq!(cluster.server(REPLICA).get("/v1/keys/a").status, 200);
    assert_eq!(roles(&cluster), ["leader", "replica", "unstarted"]);
    (0..2).for_each(|at| cluster.kill(at));
    let recovered =
        etcd(&["recover", "--force-new-cluster", "-d"]).arg(cluster.dir(REPLICA)).output().unwrap();
    assert!(recovered.status.success(), "{recovered:?}");
    cluster.launch(REPLICA, &[]);
    cluster.wait(REPLICA);
    assert_eq!(cluster.server(REPLICA).get("/v1/keys/a?raw=true").body, "kept");
    assert_eq!(roles(&cluster), ["leader"]);
}

#[test]
fn replica_creates_no_cluster() {
    let mut cluster = Cluster::listed(1);
    cluster.launch(0, &["--replica"]);
    cluster.wait_for_log(0, "a replica cannot create a cluster");
    assert_eq!(cluster.servers[0].as_mut().unwrap().wait().code(), Some(3));
    assert_eq!(etcd(&["--replica"]).output().unwrap().status.code(), Some(2));
}
