//! Faults that a leader's heartbeats do not show: a second history, and a broken link between followers.

use std::fs;
use std::net::TcpListener;

use serde_json::Value;
use tempfile::TempDir;

use super::erasing::{run, set};
use super::outdated::with_founder_on_a_copy;
use crate::support::cluster::Cluster;
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::metrics::Metrics;
use crate::support::{Server, etcd, eventually};

/// Returns the status through several addresses, and the exit status.
fn status(urls: &[&str]) -> (Value, Option<i32>) {
    let output = etcd(&["status", "--json", "-u", &urls.join(",")]).output().unwrap();
    (serde_json::from_slice(&output.stdout).unwrap_or_default(), output.status.code())
}

/// Waits until the status through all running machines has a condition, and returns it.
fn until_status_of_all_has(cluster: &Cluster, code: &str) -> Value {
    let urls: Vec<_> = cluster.running().map(|server| server.url.as_str()).collect();
    let mut found = Value::Null;
    eventually(&format!("the status has {code}"), || {
        let (json, exit) = status(&urls);
        found = json;
        let mut conditions = found["conditions"].as_array().into_iter().flatten();
        exit == Some(9) && conditions.any(|condition| condition["code"] == code)
    });
    found
}

/// The others no longer list it, so it does not stop.
#[test]
#[ignore = "slow_cluster"]
fn founder_on_a_copy_from_when_it_was_alone_is_reported_on_both_sides() {
    assert_founder_on_a_copy_is_reported(&[]);
}

#[test]
#[ignore = "slow_cluster"]
fn founder_on_a_copy_is_also_reported_over_tls() {
    let secret = run(&["ca", "create"]);
    assert_founder_on_a_copy_is_reported(&["--peer-auto-tls", "--cluster-secret", secret.trim()]);
}

fn assert_founder_on_a_copy_is_reported(args: &[&str]) {
    let mut cluster = with_founder_on_a_copy(Cluster::start(1, args));
    cluster.machine("remove", 0, 1).unwrap();
    cluster.listed = vec![0, 1, 2];
    // The leader would go on notifying it of its removal.
    cluster.restart(1);
    cluster.restart(2);
    cluster.launch(0, &[]);
    cluster.wait(0);
    let condition = until_condition(cluster.server(0), "node1", "cluster-split");
    assert!(condition["facts"].as_str().unwrap().contains(&cluster.peer_address(1)), "{condition}");
    let metrics = Metrics::of(cluster.server(0));
    assert_eq!(metrics.sum("etcd_condition", &[("code", "cluster-split")]), 1);
    until_condition(cluster.server(1), "node3", "cluster-split");

    cluster.kill(0);
    fs::remove_dir_all(cluster.dir(0)).unwrap();
    cluster.launch(0, &[]);
    cluster.wait(0);
    until_healthy(cluster.server(0));
}

/// Starts node1 as a new cluster with these arguments, and then the others with their old directories.
fn assert_earlier_cluster_is_reported(cluster: &mut Cluster, args: &[&str]) {
    cluster.listed = vec![0, 1, 2];
    cluster.launch(0, args);
    cluster.wait(0);
    cluster.launch(1, &[]);
    cluster.launch(2, &[]);
    cluster.wait(1);
    cluster.wait(2);
    let status = until_status_of_all_has(cluster, "different-clusters");
    assert_eq!(status["cluster"], cluster.server(0).cluster());
    assert_eq!(status["addresses"][1]["cluster"], cluster.server(1).cluster());
    until_condition(cluster.server(0), "node1", "replaced-cluster-runs");

    cluster.kill(1);
    cluster.kill(2);
    until_healthy(cluster.server(0));
}

#[test]
#[ignore = "slow_cluster"]
fn members_that_return_beside_a_restored_one_are_reported() {
    let (mut cluster, place) = (Cluster::start(3, &[]), TempDir::new().unwrap());
    let (dir, place) = (cluster.dir(0), place.path().to_str().unwrap());
    set(cluster.server(0), "/k", "old");
    run(&["backup", "make", place, "-d", dir.to_str().unwrap()]);
    set(cluster.server(0), "/k", "new");
    (0..3).for_each(|at| cluster.kill(at));
    fs::remove_dir_all(&dir).unwrap();
    run(&["restore", place, "-d", dir.to_str().unwrap()]);
    assert_earlier_cluster_is_reported(&mut cluster, &[]);
}

#[test]
#[ignore = "slow_cluster"]
fn members_that_return_beside_a_forced_cluster_are_reported() {
    let mut cluster = Cluster::start(3, &[]);
    (0..3).for_each(|at| cluster.kill(at));
    assert_earlier_cluster_is_reported(&mut cluster, &["--force-new-cluster"]);
}

#[test]
#[ignore = "slow_cluster"]
fn firewall_between_the_followers_is_a_problem_wherever_one_asks() {
    let cluster = Cluster::start_behind_proxies(3, &[]);
    cluster.make_leader(0, 0);
    cluster.drop_responses(1, 2);
    cluster.drop_responses(2, 1);
    let condition = until_condition(cluster.server(0), "node2", "link-broken");
    assert!(condition["facts"].as_str().unwrap().contains("node3 at "), "{condition}");
    until_condition(cluster.server(0), "node3", "link-broken");
    until_condition(cluster.server(1), "node2", "link-broken");

    cluster.heal(1);
    cluster.heal(2);
    until_healthy(cluster.server(0));
}

#[test]
#[ignore = "slow_cluster"]
fn follower_whose_large_packets_are_dropped_is_a_problem() {
    let cluster = Cluster::start_behind_proxies(3, &[]);
    cluster.make_leader(0, 0);
    cluster.drop_large(1);
    until_condition(cluster.server(0), "node2", "link-broken");

    cluster.heal(1);
    until_healthy(cluster.server(0));
}

#[test]
#[ignore = "slow_cluster"]
fn stale_addresses_leave_a_cluster_healthy() {
    let (dir, other_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let other = Server::start(other_dir.path());
    let never_accepts = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = never_accepts.local_addr().unwrap().to_string();
    Server::start(dir.path()).stop("-TERM");
    let listed = [other.url.as_str(), &other.peer_url, &silent].join(",");
    let listed = listed.replace("http://", "");
    let server = Server::start_with(dir.path(), &["-c", "0", "-s", "0", "-C", &listed]);
    let mut logged = server.startup_log.clone();
    eventually("the addresses were asked", || {
        logged.extend(server.new_log_lines());
        logged.iter().any(|line| line.contains("ignoring -C"))
    });

    let (json, exit) = status(&[&server.url, &silent, &server.url]);
    assert_eq!(exit, Some(0), "{json}");
    assert_eq!(json["addresses"][1]["cluster"], Value::Null);
    eventually("two clusters in -u are a problem", || {
        let (json, exit) = status(&[&server.url, &other.url]);
        exit == Some(9) && json["conditions"][0]["code"] == "different-clusters"
    });
}
