//! A sole member that has an empty or an old store, in the place of a member of a larger cluster.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use etcd_cluster::consensus::Timing;
use etcd_cluster::peers::{Peers, Request, Response, Sockets};
use etcd_log::{ClusterId, NodeId};
use tempfile::TempDir;

use super::copies::{copy, last_words, put_back, value};
use super::erasing::{run, set};
use crate::support::cluster::Cluster;
use crate::support::conditions::until_healthy;
use crate::support::{Server, WAIT_TIMEOUT, eventually};

/// Returns three machines with `/k=later`, of which the first is down. It has a copy from when it was alone.
pub(super) fn with_founder_on_a_copy(mut cluster: Cluster) -> Cluster {
    let aside = TempDir::new().unwrap();
    set(cluster.server(0), "/k", "alone");
    cluster.kill(0);
    copy(&cluster.dir(0), &aside.path().join("copy"));
    cluster.launch(0, &[]);
    cluster.wait(0);
    cluster.add();
    cluster.add();
    cluster.make_leader(1, 1);
    set(cluster.server(1), "/k", "later");

    cluster.kill(0);
    put_back(&aside.path().join("copy"), &cluster.dir(0));
    cluster
}

/// Returns three machines with `/k=later`, of which the first is down. It has lost its directory.
fn with_lost_founder(args: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(3, args);
    set(cluster.server(0), "/k", "later");
    cluster.kill(0);
    fs::remove_dir_all(cluster.dir(0)).unwrap();
    cluster
}

/// Waits until the first machine has stopped with a reason, and checks that it names both ways on.
fn assert_founder_stops(cluster: &mut Cluster, reason: &str) -> String {
    let words = last_words(cluster, 0);
    for text in [reason, "etcd machine remove", "etcd recover --force-new-cluster"] {
        assert!(words.contains(text), "{text}: {words}");
    }
    assert!(!cluster.dir(0).join("excluded").exists());
    words
}

/// Follows the advice to join.
fn join_again(cluster: &mut Cluster) {
    cluster.leader();
    run(&["machine", "remove", "node1", "-d", text(&cluster.dir(1))]);
    fs::remove_dir_all(cluster.dir(0)).unwrap();
    cluster.listed = vec![1];
    cluster.launch(0, &[]);
    cluster.wait(0);
    assert_eq!(value(cluster.server(0), "/k"), "later");
    until_healthy(cluster.server(0));
}

/// Follows the advice to keep the data.
fn keep_data(cluster: &mut Cluster) {
    run(&["recover", "--force-new-cluster", "-d", text(&cluster.dir(0))]);
    assert_founder_serves_beside_the_others(cluster);
}

/// Starts the first machine, which asks the others before it is ready.
fn assert_founder_serves_beside_the_others(cluster: &mut Cluster) {
    cluster.listed = vec![1, 2];
    cluster.launch(0, &[]);
    cluster.wait(0);
    notify(cluster.server(0), &cluster.peer_address(1));
    set(cluster.server(0), "/own", "x");
    assert_eq!(value(cluster.server(1), "/k"), "later");
}

/// Sends the notice that a cluster at an address expects a member. The response follows the machine's question there.
fn notify(server: &Server, address: &str) {
    let peers = Peers::new(NodeId::random(), ClusterId(0), Arc::new(Sockets::Plain));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let notice = Request::Expected { address: address.into() };
    eventually("the notice is handled", || {
        let asking = peers.ask_at(without_scheme(&server.peer_url), &notice, WAIT_TIMEOUT);
        matches!(runtime.block_on(asking), Ok((_, Response::Done)))
    });
}

fn without_scheme(url: &str) -> &str {
    url.trim_start_matches("http://")
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn founder_without_its_directory_stops_at_each_start_until_it_joins() {
    let mut cluster = with_lost_founder(&[]);
    for _ in 0..2 {
        cluster.launch(0, &[]);
        assert_founder_stops(&mut cluster, "has created a new cluster");
    }
    join_again(&mut cluster);
}

/// A cluster that has lost its leader with that directory calls only after an election timeout.
#[test]
fn founder_without_its_directory_serves_nothing_within_an_election_timeout() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.kill(0);
    fs::remove_dir_all(cluster.dir(0)).unwrap();
    let started = Instant::now();
    cluster.launch(0, &[]);
    cluster.wait(0);
    let (_shortest, longest) = Timing::default().election;
    assert!(started.elapsed() > longest);
}

#[test]
#[ignore = "slow_cluster"]
fn founder_without_its_directory_also_stops_over_tls() {
    let secret = run(&["ca", "create"]);
    let mut cluster = with_lost_founder(&["--peer-auto-tls", "--cluster-secret", secret.trim()]);
    cluster.launch(0, &[]);
    assert_founder_stops(&mut cluster, "has created a new cluster");
    join_again(&mut cluster);
}

#[test]
#[ignore = "slow_cluster"]
fn empty_store_can_be_kept() {
    let mut cluster = with_lost_founder(&[]);
    cluster.leader();
    cluster.launch(0, &[]);
    assert_founder_stops(&mut cluster, "has created a new cluster");
    keep_data(&mut cluster);
    assert_eq!(cluster.server(0).get("/v1/keys/k").status, 404);
}

/// One member is no majority, and has no leader.
#[test]
#[ignore = "slow_cluster"]
fn new_cluster_stops_when_a_member_of_the_earlier_one_returns_and_can_keep_its_writes() {
    let mut cluster = with_lost_founder(&[]);
    cluster.kill(1);
    cluster.kill(2);
    cluster.launch(0, &[]);
    cluster.wait(0);
    set(cluster.server(0), "/k", "meanwhile");

    cluster.launch(1, &[]);
    assert_founder_stops(&mut cluster, "has created a new cluster");
    cluster.launch(2, &[]);
    cluster.wait(1);
    keep_data(&mut cluster);
    assert_eq!(value(cluster.server(0), "/k"), "meanwhile");
}

#[test]
fn founder_on_a_copy_stops_before_it_serves_if_its_list_has_a_later_history() {
    let mut cluster = with_founder_on_a_copy(Cluster::start(1, &[]));
    // No notice can reach it there.
    cluster.change_ports(0);
    cluster.listed = vec![1, 2];
    cluster.launch(0, &[]);
    let words = assert_founder_stops(&mut cluster, "older copy");
    assert!(!words.contains("ready in") && !words.contains("admin socket"), "{words}");

    keep_data(&mut cluster);
    assert_eq!(value(cluster.server(0), "/k"), "alone");
}

#[test]
#[ignore = "slow_cluster"]
fn founder_on_a_copy_stops_without_a_list_and_can_join() {
    let secret = run(&["ca", "create"]);
    for args in [&[][..], &["--peer-auto-tls", "--cluster-secret", secret.trim()]] {
        let mut cluster = with_founder_on_a_copy(Cluster::start(1, args));
        cluster.launch(0, &[]);
        assert_founder_stops(&mut cluster, "older copy");
        join_again(&mut cluster);
    }
}

#[test]
#[ignore = "slow_cluster"]
fn founder_on_a_copy_stops_when_its_list_responds_later() {
    let mut cluster = with_founder_on_a_copy(Cluster::start(1, &[]));
    cluster.kill(1);
    cluster.kill(2);
    cluster.change_ports(0);
    cluster.listed = vec![1, 2];
    cluster.launch(0, &[]);
    cluster.wait(0);

    // It neither lists the new address, nor has a leader.
    cluster.launch(1, &[]);
    assert_founder_stops(&mut cluster, "older copy");
}

#[test]
#[ignore = "slow_cluster"]
fn restored_or_forked_machine_serves_in_the_place_of_its_original() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = TempDir::new().unwrap();
    let [original, backup, snapshot] =
        ["original", "backup", "snapshot.db"].map(|name| aside.path().join(name));
    let dir = cluster.dir(0);
    set(cluster.server(0), "/k", "later");
    run(&["backup", "make", text(&backup), "-d", text(&dir)]);
    run(&["snapshot", text(&snapshot), "-d", text(&dir)]);
    cluster.terminate(0);
    fs::rename(&dir, &original).unwrap();

    for tool in [
        ["restore", text(&backup), "-d", text(&dir)].as_slice(),
        &["restore", text(&snapshot), "-d", text(&dir), "--name", "node1"],
        &["log", "fork", text(&original), "--at", "5", "-d", text(&dir)],
    ] {
        run(tool);
        cluster.listed = Vec::new();
        cluster.launch(0, &[]);
        cluster.wait(0);
        notify(cluster.server(0), &cluster.peer_address(1));
        cluster.terminate(0);
        assert_founder_serves_beside_the_others(&mut cluster);
        cluster.kill(0);
        fs::remove_dir_all(&dir).unwrap();
    }
}

/// The removed machines still list it, and form a majority of their own.
#[test]
#[ignore = "slow_cluster"]
fn machine_that_has_removed_the_others_does_not_stop_for_their_copies() {
    let mut cluster = Cluster::start(3, &[]);
    let aside = TempDir::new().unwrap();
    let copy_of = |at: usize| aside.path().join(at.to_string());
    set(cluster.server(0), "/k", "later");
    for at in [1, 2] {
        cluster.terminate(at);
        copy(&cluster.dir(at), &copy_of(at));
        cluster.launch(at, &[]);
        cluster.wait(at);
    }
    cluster.make_leader(0, 0);
    for at in [1, 2] {
        cluster.machine("remove", at, 0).unwrap();
        last_words(&mut cluster, at);
    }
    cluster.terminate(0);

    cluster.listed = vec![1, 2];
    for at in [1, 2] {
        put_back(&copy_of(at), &cluster.dir(at));
        cluster.launch(at, &[]);
    }
    cluster.wait(1);
    for _ in 0..20 {
        set(cluster.server(1), "/k", "later");
    }
    assert_founder_serves_beside_the_others(&mut cluster);
}

/// The other cluster has a member with the same name, at another address.
#[test]
fn notice_or_stale_address_stops_no_machine() {
    let other = Cluster::start(1, &[]);
    let home = TempDir::new().unwrap();
    let dir = home.path().join("node1");
    Server::start(&dir).stop("-TERM");
    let server = Server::start_with(&dir, &["-c", "0", "-s", "0", "-C", &other.peer_address(0)]);

    let never_accepts = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = never_accepts.local_addr().unwrap().to_string();
    let own_addresses = [&server.peer_url, &server.url].map(|url| without_scheme(url));
    for address in [&*other.peer_address(0), &silent, "no address"].into_iter().chain(own_addresses)
    {
        notify(&server, address);
    }
    set(&server, "/k", "x");
    assert!(server.stop("-TERM").0.success());
}
