//! A quota that is exhausted under load: all machines reject the same writes, and accept new ones
//! once keys are deleted.

use std::thread;

use crate::support::cluster::Cluster;
use crate::support::{Server, etcd};

/// Sets values of different lengths until one is rejected. Returns the number of accepted ones.
fn fill(server: &Server, machine: usize) -> usize {
    let is_set = |number: &usize| {
        let value = "v".repeat(100 + 37 * (number % 50));
        let reply = server.put(&format!("/v1/keys/app/{machine}/{number}"), &[("value", &value)]);
        assert!([200, 507].contains(&reply.status), "{reply:?}");
        reply.status == 200
    };
    (0..10_000).take_while(is_set).count()
}

#[test]
#[ignore = "slow_cluster"]
fn machines_agree_on_writes_that_exceed_a_quota() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.server(0).ask("PUT", "/v1/quotas/app?bytes=200kB", &[]).status, 200);
    for round in 0..3 {
        let set: Vec<_> = thread::scope(|scope| {
            let fill = |(at, server)| scope.spawn(move || fill(server, at));
            let filling: Vec<_> = cluster.running().enumerate().map(fill).collect();
            filling.into_iter().map(|filling| filling.join().unwrap()).collect()
        });
        assert!(set.iter().sum::<usize>() > 50, "{set:?} in round {round}");
        // Deleted keys free their space at once.
        for (at, set) in set.into_iter().enumerate() {
            for number in 0..set {
                let removed = cluster.server(at).delete(&format!("/v1/keys/app/{at}/{number}"));
                assert_eq!(removed.status, 200, "{}", removed.body);
            }
        }
    }
    let last = cluster.server(0).put("/v1/keys/last", &[("value", "x")]).number("x-etcd-index");
    (0..3).for_each(|at| {
        let reached = format!("/v1/keys/last?min_index={last}");
        assert_eq!(cluster.server(at).get(&reached).status, 200);
    });
    let states = (0..3).map(|at| {
        assert!(cluster.servers[at].take().unwrap().stop("-TERM").0.success());
        let (dir, to) = (cluster.dir(at), last.to_string());
        let replay = ["log", "replay", "--at", &to, "-d", dir.to_str().unwrap()];
        let output = etcd(&replay).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    });
    let states: Vec<_> = states.collect();
    assert!(
        states[0].contains("\ndigest: ") && states.iter().all(|one| *one == states[0]),
        "{states:#?}"
    );
}
