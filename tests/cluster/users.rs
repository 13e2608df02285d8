//! Users of a cluster: every change is effective on all machines at once, even under faults.

use crate::cluster::cluster_faults::{
    FAULTS, Fault, SMALL, Target, assert_linearizable_while, inject_all,
};
use crate::support::cluster::Cluster;
use crate::support::users::ROOT;

/// Once a user, a role or a permission is acknowledged, it applies on every machine.
#[test]
#[ignore = "slow_cluster"]
fn changes_of_users_apply_on_all_machines_at_once() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.enable_auth();
    for number in 0..12 {
        let (name, at) = (format!("user{number}"), number % 3);
        let root = cluster.server(at).client_as("root", ROOT);
        let user = format!("/v1/auth/users/{name}");
        assert_eq!(root.ask("POST", &user, &[("password", "x")]).status, 200);
        let others =
            [(at + 1) % 3, (at + 2) % 3].map(|at| cluster.server(at).client_as(&name, "x"));
        for other in &others {
            let refused = other.set("/app/a", "1");
            assert_eq!(refused.status, 403, "{name}: {}", refused.body);
        }
        assert_eq!(root.ask("PUT", &format!("{user}/roles/dev"), &[]).status, 200);
        assert!(others.iter().all(|other| other.set("/app/a", "1").status == 200));
        assert_eq!(root.delete(&format!("{user}/roles/dev")).status, 200);
        assert!(others.iter().all(|other| other.get("/v1/keys/app/a").status == 403));
    }
}

/// Machines are killed, paused and cut off while authentication is enabled.
#[test]
#[ignore = "slow_cluster"]
fn operations_during_faults_with_users_are_linearizable() {
    let mut cluster = Cluster::start_behind_proxies(3, &SMALL);
    cluster.enable_auth();
    assert_linearizable_while(&mut cluster, |cluster, shared| {
        let some = |(_, target): &(Fault, Target)| matches!(target, Target::Leader);
        inject_all(cluster, shared, FAULTS.into_iter().filter(some));
    });
}
