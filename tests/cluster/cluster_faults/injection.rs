//! The faults: a machine is killed, paused or cut off, or all are killed.
//!
//! A fault lasts until it takes effect: the other machines follow a leader that is not affected,
//! and a machine that is cut off reports that it has no majority.

use std::time::Instant;

use super::{ClientsState, LONG_TIMEOUT, RECOVERY_TIMEOUT, SHORT_TIMEOUT, TIMEOUT};
use crate::support::cluster::Cluster;
use crate::support::eventually;
use crate::support::proxy::Cut;

/// The machines that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    Follower,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Kill,
    Pause,
    Cut(Cut),
    /// A cut that is too short for a new election.
    BriefCut(Cut),
}

pub(crate) const FAULTS: [(Fault, Target); 12] = [
    (Fault::Kill, Target::Leader),
    (Fault::Pause, Target::Leader),
    (Fault::Cut(Cut::Closed), Target::Leader),
    (Fault::Cut(Cut::Late), Target::Leader),
    (Fault::Cut(Cut::Silent), Target::Leader),
    (Fault::Pause, Target::Follower),
    (Fault::Cut(Cut::Closed), Target::Follower),
    (Fault::Cut(Cut::Late), Target::Follower),
    (Fault::Cut(Cut::Silent), Target::Follower),
    (Fault::BriefCut(Cut::Silent), Target::Leader),
    (Fault::BriefCut(Cut::Silent), Target::Follower),
    (Fault::Kill, Target::All),
];

fn wait_until_healthy(cluster: &Cluster) {
    eventually("all machines are healthy", || {
        let health = cluster.running().map(|server| server.try_get("/health?timeout=1"));
        health.flatten().filter(|health| health.status == 200).count() == 3
    });
}

/// Injects one fault after the other, and waits until the cluster is healthy again.
pub(crate) fn inject_all(
    cluster: &mut Cluster,
    shared: &ClientsState,
    faults: impl IntoIterator<Item = (Fault, Target)>,
) {
    let mut faults = faults.into_iter().peekable();
    assert!(faults.peek().is_some(), "there is no fault to inject");
    for fault in faults {
        inject(cluster, shared, fault);
    }
    wait_until_healthy(cluster);
}

fn inject(cluster: &mut Cluster, shared: &ClientsState, (fault, target): (Fault, Target)) {
    wait_until_healthy(cluster);
    let leader = cluster.leader();
    let at = if target == Target::Follower { (leader + 1) % 3 } else { leader };
    match fault {
        Fault::Kill if target == Target::All => restart_all(cluster),
        Fault::Kill => restart(cluster, at),
        Fault::Pause => pause(cluster, at),
        Fault::Cut(cut) => isolate(cluster, shared, at, cut),
        Fault::BriefCut(cut) => {
            cluster.cut(at, cut);
            shared.write(at, SHORT_TIMEOUT);
            cluster.heal(at);
        }
    }
    assert_recovers(shared, at, (fault, target));
}

/// Checks that a machine soon acknowledges a write after a fault. Requests begun before may be
/// lost.
fn assert_recovers(shared: &ClientsState, at: usize, after: (Fault, Target)) {
    let begun = Instant::now();
    while !shared.write(at, TIMEOUT) {
        assert!(
            begun.elapsed() < RECOVERY_TIMEOUT,
            "no write through machine {at} after {after:?}"
        );
    }
}

fn restart_all(cluster: &mut Cluster) {
    (0..3).for_each(|at| cluster.kill(at));
    (0..3).for_each(|at| cluster.launch(at, &[]));
    (0..3).for_each(|at| cluster.wait(at));
}

fn restart(cluster: &mut Cluster, at: usize) {
    cluster.kill(at);
    cluster.leader_without(at);
    cluster.launch(at, &[]);
    cluster.wait(at);
}

fn pause(cluster: &Cluster, at: usize) {
    cluster.server(at).signal("-STOP");
    let leader = cluster.leader_without(at);
    eventually("the leader reports the machine as unreachable", || {
        let list = cluster.server(leader).get("/v1/machines?detail=true").body;
        list.contains("\"role\":\"unreachable\"")
    });
    cluster.server(at).signal("-CONT");
}

/// Cuts a machine off until another one leads and it reports that it has no majority. Meanwhile it
/// must serve no read or write, and the other machines must.
fn isolate(cluster: &Cluster, shared: &ClientsState, at: usize, cut: Cut) {
    let never_responds = || {
        assert!(
            !shared.write(at, SHORT_TIMEOUT),
            "machine {at} is cut off and acknowledges a write"
        );
        assert!(!shared.read(at, SHORT_TIMEOUT), "machine {at} is cut off and answers a read");
    };
    cluster.cut(at, cut);
    never_responds();
    let leader = cluster.leader_without(at);
    eventually("the machine reports that there is no leader", || {
        cluster.server(at).try_get("/leader").is_some_and(|reply| reply.status == 503)
    });
    assert!(shared.write(leader, LONG_TIMEOUT), "the other machines accept writes");
    never_responds();
    cluster.heal(at);
}
