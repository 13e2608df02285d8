//! A cluster of three real processes: a transcript, and machines that join, leave, move and
//! recover.
#![expect(clippy::print_stderr, reason = "the measured time is printed")]

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_cluster::peers::{CallError, PeerRefusal, Peers, Request, Sockets};
use etcd_log::{ClusterId, NodeId};

use crate::support::cluster::Cluster;
use crate::support::metrics::Metrics;
use crate::support::{Server, etcd, eventually};

/// The output of the program with these arguments.
fn run(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    String::from_utf8(text).unwrap()
}

/// A transcript: three machines start, the founder is killed, then all are killed and started
/// again.
#[test]
fn every_line_of_the_transcript_matches() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(
        cluster.server(0).post("/v1/keys/foo", &[("value", "bar")]).body,
        "{\"action\":\"SET\",\"key\":\"/foo\",\"value\":\"bar\",\"newKey\":true,\"index\":5}\n"
    );
    let machines = cluster.server(2).get("/v1/machines").body;
    assert_eq!(machines.split(", ").count(), 3, "{machines}");
    let keys = cluster.server(1).get("/v1/keys/_etcd/machines/node2").body;
    assert!(keys.contains(&cluster.server(1).url), "{keys}");

    let read = "{\"action\":\"GET\",\"key\":\"/foo\",\"value\":\"bar\",\"index\":5}\n";
    cluster.kill(0);
    assert_eq!(cluster.server(1).get("/v1/keys/foo?timeout=60").body, read);
    assert_eq!(cluster.server(2).get("/v1/keys/foo?min_index=5&timeout=60").body, read);
    assert_eq!(cluster.server(2).get("/v1/keys/foo?stale=true").body, read);
    cluster.kill(1);
    let alone = cluster.server(2).get("/v1/keys/foo?timeout=1.5");
    assert_eq!(alone.status, 503, "{}", alone.body);
    let which = alone.body.split(':').next().unwrap();
    assert!(matches!(which.trim_end(), "no leader" | "no majority"), "{}", alone.body);
    assert_eq!(cluster.server(2).get("/v1/keys/foo?stale=true").body, read);
    cluster.kill(2);

    for at in [2, 0, 1] {
        cluster.launch(at, &[]);
    }
    for at in 0..3 {
        cluster.wait(at);
        assert_eq!(cluster.server(at).get("/v1/keys/foo?timeout=60").body, read);
    }
}

/// Machines started at the same time, while the founder runs, all join.
#[test]
fn machines_that_join_at_once_all_become_members() {
    let mut cluster = Cluster::start(1, &[]);
    for at in 1..4 {
        cluster.servers.push(None);
        cluster.launch_new(at);
    }
    for at in 1..4 {
        cluster.wait(at);
    }
    let index = cluster.server(3).post("/v1/keys/k", &[("value", "v")]).body;
    assert!(index.ends_with("\"index\":6}\n"), "one sync, four joins: {index}");
}

/// After the leader is killed, writes succeed again and no acknowledged one is lost, ten times.
/// Prints the median time.
#[test]
#[ignore = "slow_cluster"]
fn killed_leader_is_replaced() {
    let mut cluster = Cluster::start(3, &[]);
    let mut times = Vec::new();
    for round in 0..10 {
        let leader = cluster.leader();
        cluster.kill(leader);
        let killed = Instant::now();
        let value = round.to_string();
        let other = cluster.running().next().unwrap();
        eventually("a write is acknowledged", || {
            other.post("/v1/keys/round?timeout=20", &[("value", &value)]).status == 200
        });
        times.push(killed.elapsed());
        let read = other.get("/v1/keys/round?timeout=60").body;
        assert!(read.contains(&format!("\"value\":\"{value}\"")), "{read}");
        cluster.launch(leader, &[]);
        cluster.wait(leader);
    }
    times.sort();
    // The time is only printed (`--nocapture`): it never fails a test.
    let median = times[times.len() / 2];
    eprintln!("a write after the leader was killed took {median:?} in the median of {times:?}");
}

/// Every machine answers writes and reads, and sees its own writes at any freshness. Concurrent
/// `testAndSet` requests succeed only once.
#[test]
fn every_machine_serves_reads_and_writes() {
    let cluster = Cluster::start(3, &[]);
    for at in 0..3 {
        let (server, value) = (cluster.server(at), at.to_string());
        let reply = server.post("/v1/keys/k", &[("value", &value)]);
        let index = reply.number("x-etcd-index");
        assert!(server.get("/v1/keys/k?stale=true").number("x-etcd-index") >= index);
        for other in cluster.running() {
            assert!(other.get("/v1/keys/k").body.contains(&format!("\"value\":\"{value}\"")));
            let seen = other.get(&format!("/v1/keys/k?min_index={index}"));
            assert_eq!(seen.status, 200);
        }
        assert_eq!(server.get("/health").body, "{\"health\":\"true\"}\n");
        assert!(server.get("/leader").body.starts_with("http://127.0.0.1:"));
    }
    let form = [("prevValue", "2"), ("value", "won")];
    let tests = cluster.running().map(|server| server.post("/v1/testAndSet/k", &form));
    let statuses: Vec<_> = tests.map(|reply| reply.status).collect();
    assert_eq!(statuses, [200, 400, 400]);
    let rejected = cluster.server(2).delete("/v1/keys/none");
    assert_eq!((rejected.status, &*rejected.body), (404, "404 page not found\n"));
}

/// A watch continues on another machine without gaps or repeats.
#[test]
fn watch_continues_on_another_machine() {
    let mut cluster = Cluster::start(3, &["-m", "10"]);
    let write = |cluster: &Cluster, from: u64| {
        for number in from..from + 30 {
            let value = number.to_string();
            let running: Vec<_> = cluster.running().collect();
            let server = running[usize::try_from(number).unwrap() % running.len()];
            let reply = server.post("/v1/keys/n?timeout=60", &[("value", &value)]);
            assert_eq!(reply.status, 200, "{}", reply.body);
        }
    };
    let numbers = |server: &Server, after: u64, count: usize| {
        let path = format!("/v1/watch/n?stream=true&after={after}");
        let lines: Vec<_> = server.lines(&path, &[]).take(count).collect();
        let event = |line: &String| {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            let value = line["value"].as_str().unwrap().parse::<u64>().unwrap();
            (value, line["event"].as_u64().unwrap())
        };
        lines.iter().map(event).collect::<Vec<_>>()
    };
    write(&cluster, 0);
    let first = numbers(cluster.server(1), 0, 20);
    let leader = cluster.leader();
    cluster.kill(leader);
    write(&cluster, 30);
    let other = cluster.running().next().unwrap();
    let rest = numbers(other, first.last().unwrap().1, 40);
    let values: Vec<_> = first.iter().chain(&rest).map(|(value, _)| *value).collect();
    assert_eq!(values, (0..60).collect::<Vec<_>>());
}

#[test]
fn removed_machine_cannot_come_back() {
    let mut cluster = Cluster::start(3, &[]);
    let url = cluster.server(1).url.clone();
    let table = run(&["machine", "list", "-u", &url]);
    let mut lines = table.lines();
    assert!(lines.next().unwrap().starts_with("NAME   ID"), "{table}");
    assert!(lines.next().unwrap().contains("leader") && table.lines().count() == 4, "{table}");

    assert_eq!(run(&["machine", "remove", "node3", "-u", &url]), "removed machine node3\n");
    let mut removed = cluster.servers[2].take().unwrap();
    assert!(!removed.wait().success());
    let words = removed.remaining_log();
    let expected = "etcd: this machine was removed from its cluster; to join again, start it as before, with -C and an empty directory";
    assert_eq!(words.last().unwrap(), expected, "{words:?}");
    let again = run(&["-d", cluster.dir(2).to_str().unwrap(), "-c", "0", "-s", "0"]);
    assert!(again.contains("this machine was removed from its cluster"), "{again}");
    let unknown = run(&["machine", "remove", "node3", "-u", &url]);
    assert_eq!(unknown, "etcd: there is no machine node3\n");

    // The leader can remove itself, and the remaining machine continues.
    assert_eq!(run(&["machine", "remove", "node1", "-u", &url]), "removed machine node1\n");
    assert!(!cluster.servers[0].take().unwrap().wait().success());
    eventually("the remaining machine leads", || {
        cluster.server(1).post("/v1/keys/k", &[("value", "v")]).status == 200
    });
    let last = run(&["machine", "remove", "node2", "-u", &url]);
    assert_eq!(last, "etcd: request refused: cannot remove the last machine\n");
}

/// Machines that restart on other ports announce their addresses, even two at once.
#[test]
fn moved_machines_announce_their_new_addresses() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(0).post("/v1/keys/k", &[("value", "v")]).status, 200);
    for moved in [vec![2], vec![1, 2]] {
        for &at in &moved {
            cluster.kill(at);
            cluster.change_ports(at);
        }
        for &at in &moved {
            cluster.launch(at, &[]);
        }
        for &at in &moved {
            cluster.wait(at);
        }
        for &at in &moved {
            let url = &cluster.server(at).url;
            eventually("all machines know its new address", || {
                cluster.running().all(|server| server.get("/v1/machines").body.contains(&**url))
            });
        }
    }
    assert_eq!(cluster.server(2).post("/v1/keys/k", &[("value", "w")]).status, 200);
}

#[test]
#[ignore = "slow_cluster"]
fn surviving_machine_can_found_a_new_cluster() {
    let mut cluster = Cluster::start(3, &[]);
    for number in 0..20 {
        let value = number.to_string();
        assert_eq!(cluster.server(1).post("/v1/keys/k", &[("value", &value)]).status, 200);
    }
    (0..3).for_each(|at| cluster.kill(at));
    let dir = cluster.dir(1);
    let dir = dir.to_str().unwrap();
    let output = run(&["recover", "-d", dir]);
    assert!(output.contains("--force-new-cluster"), "{output}");
    let output = run(&["recover", "--force-new-cluster", "-d", dir]);
    assert!(output.starts_with("all commands of machine node2 up to #"), "{output}");
    assert!(output.contains("is the first machine of new cluster"), "{output}");

    cluster.launch(1, &[]);
    cluster.wait(1);
    let value = cluster.server(1).get("/v1/keys/k").body;
    assert!(value.contains("\"value\":\"19\""), "{value}");
    assert_eq!(cluster.server(1).get("/v1/machines").body.split(", ").count(), 1);
    // A member of the old cluster cannot join by accident.
    cluster.launch(0, &[]);
    eventually("the old member cannot register", || {
        let log = cluster.server(0).new_log_lines();
        log.iter().any(|line| line.contains("waiting to register with the cluster: no leader"))
    });
    assert_eq!(cluster.server(1).get("/v1/machines").body.split(", ").count(), 1);
    assert_eq!(cluster.server(1).post("/v1/keys/k", &[("value", "new")]).status, 200);
}

/// A new machine, and one that missed many writes, receive a checkpoint and the entries after it,
/// and later the entire history.
#[test]
#[ignore = "slow_cluster"]
fn machine_that_lags_far_behind_receives_a_checkpoint() {
    let args = ["--checkpoint-bytes", "100kB", "--segment-bytes", "64KiB", "-m", "10"];
    let mut cluster = Cluster::start(3, &args);
    cluster.kill(2);
    let value = "v".repeat(2000);
    for number in 0..300 {
        let key = format!("/v1/keys/many/{}", number % 100);
        assert_eq!(cluster.server(1).post(&key, &[("value", &value)]).status, 200);
    }
    cluster.launch(2, &[]);
    cluster.wait(2);
    cluster.wait_for_log(2, "received a checkpoint at index");
    for direction in ["send", "receive"] {
        let name = format!("etcd_network_snapshot_{direction}_success");
        let has_it =
            |server: &Server| Metrics::of(server).values(&name, &[]).any(|count| count > 0);
        eventually("the transfer is counted", || cluster.running().any(has_it));
    }
    cluster.add();
    // A machine without the history forwards the watch to one that has it.
    for at in [2, 3] {
        let first = cluster.server(at).get("/v1/watch/many?index=10");
        assert!(first.body.contains("\"index\":10}"), "{}", first.body);
    }
    for at in [2, 3] {
        cluster.wait_for_log(at, "fetched the history before the checkpoint");
    }
    assert_eq!(cluster.server(3).get("/v1/keys/many/99").status, 200);
    for at in (0..4).rev() {
        let (status, _) = cluster.servers[at].take().unwrap().stop("-TERM");
        assert!(status.success());
        let dir = cluster.dir(at);
        let dir = dir.to_str().unwrap();
        let verified = run(&["log", "verify", "-d", dir]);
        assert!(verified.starts_with("good: ") && !verified.contains("etcd:"), "{verified}");
        let first = run(&["log", "show", "-d", dir, "--to", "1"]);
        assert!(first.contains("sync"), "{first}");
    }
}

/// Invalid messages on the peer port are refused and have no effect.
#[test]
fn invalid_peer_messages_are_refused() {
    let cluster = Cluster::start(1, &[]);
    let address = cluster.server(0).peer_url.trim_start_matches("http://").to_owned();
    for nonsense in [&b"etcd"[..], b"etcd\x02\x01\0\0\xff\xff\xff\xff", &[b'e'; 5000]] {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(nonsense).unwrap();
        drop(stream);
    }
    let known: ClusterId = cluster.server(0).cluster().parse().unwrap();
    let other = ClusterId(known.0 ^ 1);
    assert_eq!(refusal(other, None, &address), PeerRefusal::OtherCluster(known));
    let wrong = refusal(known, Some(NodeId(5)), &address);
    assert!(matches!(wrong, PeerRefusal::OtherMachine(_)), "{wrong:?}");
    // A machine whose name is taken gets an error that says so.
    let dir = tempfile::TempDir::new().unwrap();
    let (path, url) = (dir.path().join("x"), address.clone());
    let taken =
        run(&["-d", path.to_str().unwrap(), "-c", "0", "-s", "0", "-n", "node1", "-C", &url]);
    assert!(taken.contains("another machine has the name node1"), "{taken}");
    assert_eq!(cluster.server(0).get("/health").status, 200);
}

/// Sends a request to a machine that is expected to have this cluster and node id, and returns the
/// refusal.
fn refusal(cluster: ClusterId, node: Option<NodeId>, address: &str) -> PeerRefusal {
    let peers = Peers::new(NodeId(7), cluster, Arc::new(Sockets::Plain));
    let asking = async {
        let (request, timeout) = (Request::Status, Duration::from_mins(1));
        match node {
            None => peers.ask_at(address, &request, timeout).await.map(|(_, response)| response),
            Some(node) => {
                peers.learn(node, address);
                peers.ask(node, &request, &[], timeout).await
            }
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    match runtime.block_on(asking) {
        Err(CallError::Refused { refusal, .. }) => refusal,
        other => panic!("the request was not refused: {other:?}"),
    }
}
