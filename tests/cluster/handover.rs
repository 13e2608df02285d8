//! Maintenance under load: the leader hands over, and no write fails.

use crate::support::cluster::Cluster;
use crate::support::writers::Writers;

/// Each step of a handover may take an election timeout. With this one, a slow fsync does not end it, and
/// an ordinary election in its place would fail writes.
const LONG_ELECTION: [&str; 2] = ["--election", "5000-9000"];

#[test]
#[ignore = "slow_cluster"]
fn rolling_restart_fails_no_write() {
    // The promise has a condition (docs/operate/cluster.md): no step of a handover exceeds the election timeout. Other
    // tests share this disk, so the timeout is the 1.5 s that a stopping machine waits at most.
    let mut cluster = Cluster::start(3, &["--election", "1500-3000"]);
    let written = Writers::during(&mut cluster, 3, |cluster, writers| {
        for at in 0..3 {
            // The machine leads at its first stop, and follows at its second.
            cluster.make_leader(at, at);
            let log = cluster.restart(at);
            assert!(log.iter().any(|line| line.contains("handed the leadership over")), "{log:?}");
            writers.go_on();
            cluster.restart(at);
            writers.go_on();
        }
    });
    assert_eq!(written.failures, [""; 0]);
    written.check_kept(&cluster);
}

/// This part of the promise has no condition.
#[test]
#[ignore = "slow_cluster"]
fn rolling_restart_with_default_timeouts_loses_no_write() {
    let mut cluster = Cluster::start(3, &[]);
    let written = Writers::during(&mut cluster, 3, |cluster, writers| {
        for _ in 0..3 {
            cluster.restart(cluster.leader());
            writers.go_on();
        }
    });
    written.check_kept(&cluster);
}

#[test]
#[ignore = "slow_cluster"]
fn chosen_machine_leads_at_once() {
    let mut cluster = Cluster::start(3, &LONG_ELECTION);
    let written = Writers::during(&mut cluster, 3, |cluster, _| {
        for (at, through) in [(1, 0), (2, 0), (2, 2), (0, 0), (1, 2)] {
            let output = cluster.machine("lead", at, through).unwrap();
            assert_eq!(output, format!("elected machine node{}\n", at + 1));
            assert_eq!(cluster.leader(), at);
        }
    });
    assert_eq!(written.failures, [""; 0]);
    assert!(cluster.machine("lead", 8, 0).unwrap_err().contains("there is no machine node9"));
    cluster.kill(2);
    assert!(cluster.machine("lead", 2, 0).unwrap_err().contains("it does not respond"));
    assert_eq!(cluster.leader(), 1);
    assert_eq!(cluster.server(0).get("/v1/machines/node1/lead").status, 405);
}

#[test]
fn leader_hands_over_before_its_removal() {
    let mut cluster = Cluster::start(3, &LONG_ELECTION);
    for (leader, through) in [(0, 0), (1, 2)] {
        cluster.make_leader(leader, through);
        cluster.machine("remove", leader, through).unwrap();
        let mut removed = cluster.servers[leader].take().unwrap();
        assert_eq!(removed.wait().code(), Some(3));
        let log = removed.remaining_log();
        assert!(log.iter().any(|line| line.contains("handed the leadership over")), "{log:?}");
    }
    assert_eq!(cluster.running().next().unwrap().put("/v1/keys/a", &[("value", "1")]).status, 200);
}
