//! Machines with generated certificates: admission by join token, and availability while
//! certificates and the certificate authority change.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::support::cluster::Cluster;
use crate::support::{
    Server, StopOnDrop, certs, error_line_in, etcd, eventually, permanent_refusal,
};
use etcd_cluster::authentication::JoinToken;
use tempfile::TempDir;

/// Runs a subcommand on a data directory and returns its output.
fn tool(args: &[&str], dir: &Path) -> String {
    let output = etcd(args).arg("-d").arg(dir).output().unwrap();
    let (text, errors) = (String::from_utf8(output.stdout), String::from_utf8(output.stderr));
    assert!(output.status.success(), "{args:?}: {}", errors.unwrap());
    text.unwrap().trim_end().to_owned()
}

/// Starts three machines. The second and third join with a token.
fn start(more: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, &[&["--peer-auto-tls"], more].concat());
    let token = tool(&["join-token"], &cluster.dir(0));
    cluster.change_own_args(move |at| match at {
        0 => Vec::new(),
        _ => vec!["--join-token".to_owned(), token.clone()],
    });
    (0..2).for_each(|_| cluster.add());
    eventually("all machines have a vote", || {
        cluster.list().matches("\"role\":\"follower\"").count() == 2
    });
    cluster
}

#[test]
#[ignore = "slow_cluster"]
fn machine_needs_a_valid_token_to_join() {
    let cluster = start(&[]);
    let list = cluster.list();
    assert_eq!(list.matches("\"peerUrl\":\"https://").count(), 3, "{list}");
    let (dir, founder) = (TempDir::new().unwrap(), cluster.dir(0));
    let path = dir.path().join("new");
    let through = cluster.server(1).peer_url.trim_start_matches("https://").to_owned();
    let refused = |more: &[&str]| {
        let args = ["-c", "0", "-s", "0", "-d", path.to_str().unwrap(), "-C", &through];
        error_line_in(&permanent_refusal(&[&args, more].concat()))
    };
    let to_join = "it requires TLS: join with --join-token; etcd join-token creates one there";
    assert!(refused(&[]).ends_with(to_join), "{}", refused(&[]));
    let foreign = TempDir::new().unwrap();
    let _other = Server::start_with(foreign.path(), &["-c", "0", "-s", "0", "--peer-auto-tls"]);
    let foreign = tool(&["join-token"], foreign.path());
    let other = refused(&["--join-token", &foreign]);
    assert!(
        other.contains("its certificate authority is not the one of the join token"),
        "{other}"
    );

    let invalid = "the join token is unknown or expired";
    let revoked = tool(&["join-token"], &founder);
    let list = || tool(&["token", "list"], &founder);
    let id = revoked.parse::<JoinToken>().unwrap().id;
    tool(&["token", "remove", &id.to_string()], &founder);
    assert!(refused(&["--join-token", &revoked]).ends_with(invalid));
    let left = list();
    let short = tool(&["join-token", "--ttl", "1s"], &founder);
    eventually("the token has expired", || list() == left);
    assert!(refused(&["--join-token", &short]).ends_with(invalid));
    assert!(!path.join("node.json").exists());
}

/// A client that trusts the CA of one machine trusts all of them.
#[test]
fn client_ports_of_all_machines_share_one_ca() {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let args = ["-c", "0", "-s", "0", "--auto-tls", "--peer-auto-tls"];
    let founder = Server::start_with(dirs[0].path(), &args);
    let token = tool(&["join-token"], dirs[0].path());
    let through = founder.peer_url.trim_start_matches("https://");
    let joins = ["-C", through, "--join-token", &token];
    let joined = Server::start_with(dirs[1].path(), &[&args[..], &joins].concat());
    let ca_certificate = std::fs::read(dirs[0].path().join("tls/ca.crt")).unwrap();
    let mut machines = [founder, joined];
    for server in &mut machines {
        server.trust = Some(certs::trust(&ca_certificate, None));
        assert_eq!(server.get("/health").status, 200);
    }
}

/// Writes to a machine, and returns whether it acknowledged the write. It may fail only if the
/// cluster lost its leader, as on a computer that is too busy to send heartbeats.
fn write(server: &Server, term: &mut u64) -> bool {
    let reply = server.post("/v1/keys/a", &[("value", "x")]);
    let now = reply.number("x-raft-term");
    let has_new_term = || server.get("/v1/keys/a").number("x-raft-term") > *term;
    assert!(reply.status == 200 || has_new_term(), "{}", reply.body);
    *term = now;
    reply.status == 200
}

/// Clients that write to all machines, to each one write after another without a pause.
struct Writers {
    /// How many writes each machine has acknowledged.
    acknowledged: Vec<AtomicUsize>,
    is_done: AtomicBool,
}

impl Writers {
    /// Waits until each machine has acknowledged a write that began after this call.
    fn wait_for_new_writes(&self) {
        let count = || self.acknowledged.iter().map(|count| count.load(Ordering::Relaxed));
        let before: Vec<_> = count().collect();
        eventually("each machine acknowledges new writes", || {
            // The first of them may have begun before.
            count().zip(&before).all(|(now, before)| now >= before + 2)
        });
    }
}

/// Writes to all machines while `action` runs, and asserts that no write fails.
fn write_while(cluster: &Cluster, action: impl FnOnce(&Writers)) {
    let acknowledged = cluster.running().map(|_| AtomicUsize::new(0)).collect();
    let writers = Writers { acknowledged, is_done: AtomicBool::new(false) };
    std::thread::scope(|scope| {
        let _end = StopOnDrop(&writers.is_done);
        for (server, acknowledged) in cluster.running().zip(&writers.acknowledged) {
            let is_done = &writers.is_done;
            scope.spawn(move || {
                let mut term = server.get("/leader").number("x-raft-term");
                while !is_done.load(Ordering::Relaxed) {
                    let is_acknowledged = write(server, &mut term);
                    acknowledged.fetch_add(usize::from(is_acknowledged), Ordering::Relaxed);
                }
            });
        }
        action(&writers);
    });
}

fn certificates(cluster: &Cluster) -> Vec<String> {
    let paths = (0..3).map(|at| cluster.dir(at).join("peer-tls/machine.crt"));
    paths.map(|path| std::fs::read_to_string(path).unwrap()).collect()
}

/// No request fails. A connection ends with its certificate, so the last third of that has to outlast a request.
#[test]
#[ignore = "slow_cluster"]
fn certificates_are_renewed_before_they_expire() {
    let cluster = start(&["--certificate-life", "18"]);
    write_while(&cluster, |writers| {
        // Each certificate is renewed before it expires; the first ones have expired at the end.
        for _ in 0..3 {
            let before = certificates(&cluster);
            eventually("each machine has another certificate", || {
                certificates(&cluster).iter().zip(&before).all(|(now, before)| now != before)
            });
            writers.wait_for_new_writes();
        }
    });
}

#[test]
#[ignore = "slow_cluster"]
fn ca_is_replaced_without_failed_requests() {
    let mut cluster = start(&[]);
    let ca_certificate = |at: usize| {
        std::fs::read_to_string(cluster.dir(at).join("peer-tls/authorities.pem")).unwrap()
    };
    let before = ca_certificate(0);
    let token = tool(&["join-token"], &cluster.dir(0));
    write_while(&cluster, |writers| {
        writers.wait_for_new_writes();
        std::thread::scope(|scope| {
            let rotating = scope.spawn(|| tool(&["ca", "rotate"], &cluster.dir(cluster.leader())));
            // For some seconds, all machines trust both the old and the new CA.
            eventually("all machines trust the new CA", || {
                (0..3).all(|at| ca_certificate(at) != before)
            });
            writers.wait_for_new_writes();
            let output = rotating.join().unwrap();
            assert!(output.starts_with("node1, node2, node3: "), "{output}");
        });
        writers.wait_for_new_writes();
    });
    let after = ca_certificate(0);
    assert!(after != before && (1..3).all(|at| ca_certificate(at) == after));
    let dir = TempDir::new().unwrap();
    let through = cluster.server(0).peer_url.trim_start_matches("https://").to_owned();
    let path = dir.path().join("new");
    let args = ["-c", "0", "-s", "0", "-d", path.to_str().unwrap(), "-C", &through];
    let refused =
        error_line_in(&permanent_refusal(&[&args[..], &["--join-token", &token]].concat()));
    assert!(refused.contains("its certificate authority is not the one"), "{refused}");
    // Each machine restarts with its previous arguments.
    for at in 0..3 {
        cluster.kill(at);
        cluster.launch(at, &[]);
        cluster.wait(at);
    }
    // While a machine is down, the CA cannot be replaced.
    cluster.kill(2);
    let leader = cluster.leader_without(2);
    let output = etcd(&["ca", "rotate", "-d"]).arg(cluster.dir(leader)).output().unwrap();
    let refused = String::from_utf8(output.stderr).unwrap();
    assert!(refused.contains("cannot update machine node3"), "{refused}");
    cluster.launch(2, &[]);
    cluster.wait(2);
    let follower = (0..3).find(|at| *at != cluster.leader()).unwrap();
    let output = etcd(&["ca", "rotate", "-d"]).arg(cluster.dir(follower)).output().unwrap();
    let refused = String::from_utf8(output.stderr).unwrap();
    assert!(refused.contains(" is the leader; run the command there"), "{refused}");
    tool(&["ca", "rotate"], &cluster.dir(cluster.leader()));
    assert_eq!(cluster.server(2).post("/v1/keys/a", &[("value", "x")]).status, 200);
}
