//! What operators learn of the kept history: from the status, the metrics, a removal and a recovery.

use std::fs;

use crate::support::cluster::Cluster;
use crate::support::conditions::machines_with;
use crate::support::metrics::Metrics;
use crate::support::{Server, WAIT_TIMEOUT, etcd, eventually};

/// Small files, so that a few writes are sealed.
const SMALL: [&str; 2] = ["--segment-bytes=16KiB", "--checkpoint-bytes=24KiB"];

fn status(server: &Server) -> String {
    String::from_utf8(etcd(&["status", "-u", &server.url]).output().unwrap().stdout).unwrap()
}

/// Runs a command that has to succeed, and returns its standard error.
fn warnings(args: &[&str]) -> String {
    let output = etcd(args).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn write(server: &Server) {
    for _ in 0..10 {
        server.put("/v1/keys/a", &[("value", &"x".repeat(4000))]);
    }
}

#[test]
fn retention_that_does_not_fit_is_a_warning() {
    let mut cluster = Cluster::start_with_first_args(1, &["--retain=100TB"]);
    cluster.wait_for_log(0, " needs about ");
    cluster.add();
    eventually("both machines report their history", || {
        let status = status(cluster.server(1));
        status.contains("healthy")
            && machines_with(&status, ": since #1 at 2") == 2
            && machines_with(&status, "Z, complete\n") == 2
            && status.contains("\nwarning: node1: --retain ")
            && !status.contains("warning: node2")
    });
    let metrics = [0, 1].map(|at| Metrics::of(cluster.server(at)));
    assert_eq!(metrics.each_ref().map(|it| it.sum("etcd_log_retain_fits", &[])), [0, 1]);
    assert_eq!(metrics[0].sum("etcd_log_history_limit", &[("limit", "none")]), 1);
    assert!(metrics[0].sum("etcd_log_oldest_time_seconds", &[]) > 1_700_000_000);
}

#[test]
fn removal_of_the_last_machine_with_old_history_warns() {
    let args = |at| {
        let own = if at == 0 { "--retain=0B" } else { "--replica" };
        SMALL.into_iter().chain([own]).map(str::to_owned).collect()
    };
    let mut cluster = Cluster::start_each(1, args, None);
    cluster.add();
    cluster.add();
    let server = cluster.server(0);
    eventually("only the leader has deleted history", || {
        write(server);
        let status = status(server);
        status.contains("Z, limited by --retain 0B\n") && machines_with(&status, ", complete") == 2
    });
    assert_eq!(warnings(&["machine", "remove", "node3", "-u", &server.url]), "");
    let expected = "only machine node2 is known to have the history from #1 to #";
    let warned = warnings(&["machine", "remove", "node2", "-u", &server.url]);
    assert!(warned.contains(expected), "{warned}");
    cluster.wait_for_log(0, expected);
    cluster.kill(1);
    warnings(&["log", "history", "/a", "-d", cluster.dir(1).to_str().unwrap()]);
}

#[test]
#[ignore = "slow_cluster"]
fn recovery_names_the_commands_that_were_not_fetched() {
    let mut cluster = Cluster::start(3, &SMALL);
    let leader = cluster.leader();
    let away = (leader + 1) % 3;
    let dir = cluster.dir(away);
    eventually("the follower has a sealed file", || {
        write(cluster.server(leader));
        Metrics::of(cluster.server(away)).sum("etcd_log_archive_bytes", &[]) > 0
    });
    cluster.kill(away);
    // After an erasure it gets a checkpoint, and fetches nothing until it can write this file.
    fs::create_dir(dir.join("checkpoints/erased.json")).unwrap();
    cluster.server(leader).post("/v1/erase/unrelated", &[]);
    eventually("the others are done", || {
        machines_with(&status(cluster.server(leader)), ": done") == 2
    });
    cluster.launch(away, &[]);
    cluster.wait(away);
    eventually("it lacks history", || status(cluster.server(leader)).contains(", fetching older"));
    for path in ["/v1/history/a?", "/v1/keys/a?at=8&"] {
        let reply = cluster.server(away).get(&format!("{path}timeout=1"));
        assert_eq!(reply.status, 503, "{path}: {}", reply.body);
    }
    cluster.kill(away);
    let warned = warnings(&["recover", "--force-new-cluster", "-d", dir.to_str().unwrap()]);
    assert!(warned.contains("lacks the commands #") && warned.contains("is lost"), "{warned}");
    assert!(!warned.contains("#1 to"), "{warned}");
}

#[test]
#[ignore = "slow_cluster"]
fn status_says_when_a_large_store_cleans_its_files() {
    let cluster = Cluster::start(1, &[]);
    let server = cluster.server(0);
    write(server);
    for key in 0..18 {
        server.put(&format!("/v1/keys/large/{key}"), &[("value", &"x".repeat(1_000_000))]);
    }
    let compaction = server.agent(WAIT_TIMEOUT).post(format!("{}/v3/kv/compaction", server.url));
    assert_eq!(compaction.send(r#"{"revision":20}"#).unwrap().status(), 200);
    warnings(&["retain", "/a", "0", "-u", &server.url]);
    eventually("it is postponed", || status(server).contains("in progress; cleaning is due in 1"));
}
