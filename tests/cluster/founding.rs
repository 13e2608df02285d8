//! Machines that are started with the same command line: one of them creates the cluster, the
//! others join, and no fault leads to a second cluster.

use std::fs;

use etcd_cluster::peers::{Handler, Incoming, PeerRefusal, Request, Response, serve};
use etcd_log::{ClusterId, NodeId};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};

use crate::support::cluster::Cluster;
use crate::support::{WAIT_TIMEOUT, agent, etcd};

/// Starts machines with the same line, in this order, and waits until they are ready.
fn start(order: &[usize]) -> Cluster {
    let mut cluster = Cluster::listed(order.len());
    launch_all(&mut cluster, order);
    cluster
}

fn launch_all(cluster: &mut Cluster, order: &[usize]) {
    for &at in order {
        cluster.launch(at, &[]);
    }
    for &at in order {
        cluster.wait(at);
    }
}

/// Waits for a line in the log of a machine that is not ready.
fn wait_for_log(cluster: &mut Cluster, at: usize, what: &str) -> String {
    cluster.servers[at].as_mut().unwrap().wait_for_log(what)
}

/// Kills all machines, and deletes the data of some.
fn lose(cluster: &mut Cluster, lost: &[usize]) {
    (0..cluster.servers.len()).for_each(|at| cluster.kill(at));
    for &at in lost {
        fs::remove_dir_all(cluster.dir(at)).unwrap();
    }
}

fn has_identity(cluster: &Cluster, at: usize) -> bool {
    cluster.dir(at).join("node.json").exists()
}

#[test]
fn machines_with_the_same_line_form_one_cluster_in_any_order() {
    for order in [[0, 1, 2], [2, 1, 0]] {
        let mut cluster = start(&order);
        let founder = cluster.server(0).startup_log.last().unwrap();
        assert!(founder.contains("founded a new cluster with "), "{founder}");
        assert_eq!(cluster.server(2).post("/v1/keys/k", &[("value", "v")]).status, 200);
        let id = cluster.server(0).cluster().to_owned();
        assert!(cluster.running().all(|server| server.cluster() == id));
        // Each machine is restarted with the line of its first start.
        lose(&mut cluster, &[]);
        launch_all(&mut cluster, &order);
        for server in cluster.running() {
            assert_eq!(server.cluster(), id);
            assert!(server.get("/v1/keys/k").body.contains("\"value\":\"v\""));
        }
        assert_eq!(cluster.list().matches("\"name\"").count(), 3);
    }
}

#[test]
fn first_machine_waits_for_a_silent_one() {
    let mut cluster = Cluster::listed(3);
    cluster.launch(0, &[]);
    cluster.launch(1, &[]);
    let silent = cluster.peer_address(2);
    let logged = wait_for_log(&mut cluster, 0, "waiting for all machines in -C");
    assert!(logged.contains(&silent), "{logged}");
    wait_for_log(&mut cluster, 1, "cannot join the cluster yet");
    assert!(!has_identity(&cluster, 0) && !has_identity(&cluster, 1));
    cluster.launch(2, &[]);
    (0..3).for_each(|at| cluster.wait(at));
}

#[test]
fn lost_disk_of_the_first_machine_creates_no_second_cluster() {
    let mut cluster = start(&[0, 1, 2]);
    let id = cluster.server(0).cluster().to_owned();
    assert_eq!(cluster.server(0).post("/v1/keys/k", &[("value", "v")]).status, 200);
    lose(&mut cluster, &[0]);
    cluster.launch(0, &[]);
    wait_for_log(&mut cluster, 0, "waiting for all machines in -C");
    assert!(!has_identity(&cluster, 0));
    cluster.launch(1, &[]);
    cluster.launch(2, &[]);
    (1..3).for_each(|at| cluster.wait(at));
    // The cluster still has the machine that was lost.
    let mut new = cluster.servers[0].take().unwrap();
    assert_eq!(new.wait().code(), Some(3));
    let logged = new.remaining_log();
    let taken = "another machine has the name node1; remove that machine first";
    assert!(logged.iter().any(|line| line.contains(taken)), "{logged:?}");
    let advice = "run etcd machine remove node1 -d DIR";
    assert!(logged.iter().any(|line| line.contains(advice)), "{logged:?}");
    let url = cluster.server(1).url.clone();
    let removed = etcd(&["machine", "remove", "node1", "-u", &url]).output().unwrap();
    assert!(removed.status.success(), "{removed:?}");
    cluster.launch(0, &[]);
    cluster.wait(0);
    assert_eq!(cluster.server(0).cluster(), id);
    assert!(cluster.server(0).get("/v1/keys/k").body.contains("\"value\":\"v\""));
    for member in cluster.running().skip(1) {
        let logged = [member.startup_log.clone(), member.new_log_lines()].concat();
        let is_taken_for_another = logged.iter().any(|line| line.contains("ignoring -C"));
        assert!(!is_taken_for_another, "a new machine is no other cluster: {logged:#?}");
    }
}

/// The remaining machine has no majority, so the others can neither join nor found a cluster.
#[test]
fn two_machines_with_lost_disks_found_no_second_cluster() {
    let mut cluster = start(&[0, 1, 2]);
    let id = cluster.server(2).cluster().to_owned();
    lose(&mut cluster, &[0, 1]);
    cluster.launch(0, &[]);
    cluster.launch(1, &[]);
    wait_for_log(&mut cluster, 0, "waiting for all machines in -C");
    cluster.launch(2, &[]);
    for at in 0..2 {
        wait_for_log(&mut cluster, at, "refused the request: it is not ready");
        assert!(!has_identity(&cluster, at));
    }
    // The new machines at their addresses do not respond for those that are lost.
    wait_for_log(&mut cluster, 2, "clients: ");
    let alone = cluster.server(2).get("/v1/keys/k?timeout=1");
    assert_eq!(alone.status, 503, "{}", alone.body);
    assert!(alone.body.contains("node1") && alone.body.contains("node2"), "{}", alone.body);
    // An operator decides that the others are lost for good.
    cluster.kill(2);
    let recover = etcd(&["recover", "--force-new-cluster", "-d"]).arg(cluster.dir(2)).output();
    assert!(recover.unwrap().status.success());
    cluster.launch(2, &[]);
    (0..3).for_each(|at| cluster.wait(at));
    let recovered = cluster.server(2).cluster();
    assert!(recovered != id && cluster.running().all(|server| server.cluster() == recovered));
}

#[test]
fn different_lists_are_logged_and_found_no_cluster() {
    let mut cluster = Cluster::listed(3);
    let address = |at| cluster.peer_address(at);
    let [right, wrong] = [[0, 1, 2], [0, 2, 1]].map(|order| order.map(address).join(","));
    let at = address(1);
    cluster.launch(0, &[]);
    cluster.launch(2, &[]);
    cluster.listed = vec![0, 2, 1];
    cluster.launch(1, &[]);
    let expected = format!("-C differs between machines: {right} here, {wrong} at {at}");
    wait_for_log(&mut cluster, 0, &expected);
    wait_for_log(&mut cluster, 1, &format!("-C differs between machines: {wrong} here, {right}"));
    assert!((0..3).all(|at| !has_identity(&cluster, at)));
    cluster.kill(1);
    cluster.listed = vec![0, 1, 2];
    cluster.launch(1, &[]);
    (0..3).for_each(|at| cluster.wait(at));
}

/// The new machine is not in the list, and the first machine of the list is down.
#[test]
fn unlisted_machine_joins_through_any_member() {
    let mut cluster = start(&[0, 1, 2]);
    cluster.kill(0);
    cluster.leader_without(0);
    cluster.servers.push(None);
    cluster.launch_new(3);
    cluster.wait(3);
    assert_eq!(cluster.server(3).cluster(), cluster.server(1).cluster());
}

#[test]
fn machine_that_lists_only_itself_creates_a_cluster_of_one() {
    let cluster = start(&[0]);
    assert!(cluster.server(0).startup_log.last().unwrap().contains("founded a new cluster; "));
    assert_eq!(cluster.server(0).post("/v1/keys/k", &[("value", "v")]).status, 200);
}

/// A process that responds like a new machine, and never joins.
#[derive(Clone)]
struct NewMachine {
    process: NodeId,
    list: Vec<String>,
}

impl Handler for NewMachine {
    fn identity(&self) -> (NodeId, ClusterId) {
        (self.process, ClusterId(0))
    }

    fn accepts_from(&self, _: NodeId) -> bool {
        false
    }

    async fn respond(&self, request: Request, _: Incoming<'_>) -> Result<Response, PeerRefusal> {
        match request {
            Request::Founding => Ok(Response::New { list: self.list.clone() }),
            _ => Err(PeerRefusal::NotReady),
        }
    }
}

/// Responds at the addresses of these machines until the returned runtime is dropped.
fn respond_as_new(cluster: &Cluster, machines: &[usize]) -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let list: Vec<_> = cluster.listed.iter().map(|at| cluster.peer_address(*at)).collect();
    for &at in machines {
        let listener = runtime.block_on(TcpListener::bind(cluster.peer_address(at))).unwrap();
        let machine = NewMachine { process: NodeId(at as u64 + 1), list: list.clone() };
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let serving = serve(Box::new(stream), machine.clone(), std::future::pending());
                tokio::spawn(serving);
            }
        });
    }
    runtime
}

/// The other machines die after they have answered that they are new, and the founder after it has
/// created the cluster.
#[test]
#[ignore = "slow_cluster"]
fn founder_refuses_writes_until_a_majority_has_joined() {
    let mut cluster = Cluster::listed(3);
    let others = respond_as_new(&cluster, &[1, 2]);
    let refuses = "refusing writes until 2 of the machines in -C have a vote: 1 so far";
    let new = "this cluster is new: a majority of its machines has not joined yet";
    cluster.launch(0, &["--metrics-address", "127.0.0.1:0"]);
    wait_for_log(&mut cluster, 0, refuses);
    let founder = cluster.server(0);
    let id = founder.cluster().to_owned();
    let reply = founder.post("/v1/keys/k", &[("value", "v")]);
    assert_eq!((reply.status, reply.body), (503, format!("{new}\n")));
    let monitoring = founder.startup_log.iter().find_map(|line| line.split_once("monitoring: "));
    let ready =
        agent(WAIT_TIMEOUT).get(format!("{}/readyz", monitoring.unwrap().1)).call().unwrap();
    assert_eq!(ready.status(), 503);
    // The owner of the directory cannot write either.
    let quota = etcd(&["quota", "set", "1GiB", "-d"]).arg(cluster.dir(0)).output().unwrap();
    assert!(!quota.status.success(), "{quota:?}");

    cluster.kill(0);
    drop(others);
    cluster.launch(0, &[]);
    wait_for_log(&mut cluster, 0, refuses);
    cluster.launch(1, &[]);
    cluster.wait(0);
    cluster.wait(1);
    assert_eq!(cluster.server(1).post("/v1/keys/k", &[("value", "v")]).status, 200);
    assert!(!cluster.dir(0).join("founding.json").exists());
    cluster.launch(2, &[]);
    cluster.wait(2);
    assert!(cluster.running().all(|server| server.cluster() == id));
}

#[test]
fn founder_finds_the_listed_machines_at_new_addresses() {
    let mut cluster = Cluster::listed(5);
    cluster.listed = vec![0, 1, 2];
    let others = respond_as_new(&cluster, &[1, 2]);
    cluster.launch(0, &[]);
    wait_for_log(&mut cluster, 0, "refusing writes until 2 of the machines in -C have a vote");
    cluster.kill(0);
    drop(others);
    cluster.listed = vec![0, 3, 4];
    cluster.launch(0, &[]);
    cluster.launch(3, &[]);
    cluster.wait(0);
    cluster.wait(3);
    assert_eq!(cluster.server(3).post("/v1/keys/k", &[("value", "v")]).status, 200);
}

#[test]
fn automatic_certificates_need_a_secret_or_a_join_token() {
    let dir = TempDir::new().unwrap();
    let args = ["--peer-auto-tls", "-c", "0", "-s", "0", "-C", "127.0.0.1:1,127.0.0.1:2", "-d"];
    let output = etcd(&args).arg(dir.path()).output().unwrap();
    let printed = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{printed}");
    assert!(printed.contains("requires --cluster-secret or --join-token"), "{printed}");
}
