//! A majority starts on older copies, and the third member returns with the writes that they have lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use super::copies::{copy, last_words, put_back, value};
use super::erasing::{run, set};
use super::old_history::{SMALL, until_history_is_deleted, write_history};
use crate::support::cluster::Cluster;
use crate::support::conditions::{until_condition, until_healthy};
use crate::support::{StopOnDrop, WAIT_TIMEOUT, agent, etcd};

/// The number of keys that only node1 has.
const LOST: usize = 30;

/// Lets node2 and node3 forget what node1 has written, and continue without it.
fn lose_writes(cluster: &mut Cluster) {
    let aside = TempDir::new().unwrap();
    let copy_of = |at: usize| aside.path().join(at.to_string());
    set(cluster.server(0), "/k", "old");
    for at in [1, 2] {
        assert_eq!(value(cluster.server(at), "/k"), "old");
        cluster.kill(at);
        copy(&cluster.dir(at), &copy_of(at));
        cluster.launch(at, &[]);
        cluster.wait(at);
    }

    cluster.make_leader(0, 0);
    set(cluster.server(0), "/k", "lost");
    for number in 0..LOST {
        set(cluster.server(0), &format!("/lost/{number}"), "x");
    }
    (0..3).for_each(|at| cluster.kill(at));
    for at in [1, 2] {
        put_back(&copy_of(at), &cluster.dir(at));
        cluster.launch(at, &[]);
    }
    cluster.wait(1);
    cluster.wait(2);
    set(cluster.server(1), "/k", "new");
    // The log tools omit the last write of a running machine.
    set(cluster.server(1), "/later", "x");
}

/// Returns all commands in the log of node1.
fn log_of_node1(cluster: &Cluster) -> String {
    let shown = etcd(&["log", "show"]).arg(cluster.dir(0)).output().unwrap();
    assert!(shown.status.success(), "{shown:?}");
    String::from_utf8(shown.stdout).unwrap()
}

/// Starts node1, and checks that it stops for good, answers no read from its history, and keeps its log.
fn assert_node1_stays_out(cluster: &mut Cluster) {
    let before = log_of_node1(cluster);
    let url = format!("http://{}/v1/keys/k?raw=true", cluster.client_address(0));
    let has_stopped = AtomicBool::new(false);
    let words = thread::scope(|scope| {
        let _stop = StopOnDrop(&has_stopped);
        scope.spawn(|| {
            while !has_stopped.load(Ordering::Relaxed) {
                let response = agent(WAIT_TIMEOUT).get(&url).call();
                assert!(!response.is_ok_and(|it| it.status() == 200), "node1 has answered a read");
                thread::sleep(Duration::from_millis(5));
            }
        });
        cluster.launch(0, &[]);
        last_words(cluster, 0)
    });
    assert!(words.contains("has another history") && words.contains("etcd log bisect"), "{words}");

    cluster.launch(0, &[]);
    let words = last_words(cluster, 0);
    assert!(words.contains("must stay out") && words.contains("etcd log bisect"), "{words}");
    assert_eq!(log_of_node1(cluster), before);
    assert_eq!(value(cluster.server(1), "/k"), "new");
}

#[test]
fn member_with_lost_writes_stops_and_they_can_be_saved() {
    let mut cluster = Cluster::start(3, &[]);
    lose_writes(&mut cluster);
    assert_node1_stays_out(&mut cluster);
    let condition = until_condition(cluster.server(1), "node1", "machine-contradicts");
    assert!(condition["remedy"].as_str().unwrap().contains("keep its directory"), "{condition}");
    let status = etcd(&["status", "-u", &cluster.server(1).url]).output().unwrap();
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(!status.contains("unreachable at"), "{status}");

    // As in the runbook.
    let aside = TempDir::new().unwrap();
    let lost = aside.path().join("lost");
    copy(&cluster.dir(0), &lost);
    let lost = lost.to_str().unwrap();
    run(&["recover", "--force-new-cluster", "-d", lost]);
    let found = run(&["log", "bisect", lost, cluster.dir(1).to_str().unwrap()]);
    let (_, rest) = found.split_once("identical up to command #").unwrap();
    let changes = run(&["log", "diff", lost, rest.lines().next().unwrap()]);
    assert_eq!(changes.matches("+ /lost/").count(), LOST, "{changes}");

    cluster.machine("remove", 0, 1).unwrap();
    until_healthy(cluster.server(1));
}

/// The others have deleted the entries that differ, and no process remains that has applied them.
#[test]
#[ignore = "slow_cluster"]
fn member_with_lost_writes_gets_no_checkpoint_from_a_trimmed_leader() {
    let mut cluster = Cluster::start(3, &[&SMALL[..], &["--retain", "100KiB"]].concat());
    lose_writes(&mut cluster);
    write_history(cluster.server(1));
    for at in [1, 2] {
        until_history_is_deleted(cluster.server(at));
        cluster.restart(at);
    }
    assert_node1_stays_out(&mut cluster);
    until_condition(cluster.server(1), "node1", "machine-contradicts");
}
