//! Writes that only raised limits permit cause no election: heartbeats do not wait behind them.
//!
//! Each takes several election timeouts to cross a link, and as long again to reach the disks. Work takes no
//! simulated time; `src/base/util/blocking.rs` tests that it delays no other task.

use std::time::Duration;

use etcd_cluster::authentication::Principal;
use etcd_cluster::consensus::Role;
use etcd_log::{KeyPath, PutLease, Txn, TxnStep, Value};
use futures_util::FutureExt as _;

use super::{LONG, TIMEOUT};
use crate::config::Config;
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

/// The least time that a write takes on each link, and on each disk.
const SLOW: Duration = Duration::from_secs(3);

/// Writes keys with one transaction through a follower, and checks at every tick that all machines keep their roles.
fn write_keeps_the_leader(keys: usize, value_bytes: usize) {
    let config = Config { checkpoint_bytes: 1 << 30, ..Config::plain() };
    assert!(SLOW > 2 * config.timing.election.1);
    let mut simulation = Simulation::at_rest_with(config);
    simulation.world.quiet();
    simulation.run_for(TIMEOUT);
    let (leader, follower) = simulation.leader_and_follower();
    let (vote, roles) = (simulation.world.vote_of(&leader), simulation.world.roles());
    assert!(roles.iter().all(|(_, role)| matches!(role, Role::Leader | Role::Follower(_))));

    let value = Value::from_bytes(&vec![b'v'; value_bytes]);
    let key = |at: usize| KeyPath::clean(&format!("/large/{at}")).unwrap();
    let then = (0..keys).map(|at| TxnStep::put(key(at), Some(value.clone()), PutLease::None));
    let txn = Txn { then: then.collect(), ..Txn::default() };
    let bandwidth = u32::try_from((keys * value_bytes) as u64 / SLOW.as_secs()).unwrap();
    let begun = simulation.sim.elapsed();
    simulation.begin(Fault::NarrowLinks(bandwidth), begun + LONG);
    for name in &simulation.names {
        simulation.world.stored(name).disk().latency = SLOW;
    }

    let (node, runtime) = simulation.world.machine(&follower);
    let client = node.client(Principal::Owner);
    let write = runtime.spawn(async move { client.execute(txn, &[], LONG).await.map(drop) });
    let last = key(keys - 1);
    simulation.run_until("all machines have applied the write", |this| {
        assert_eq!(this.world.roles(), roles, "{}", this.world.describe_machines());
        write.is_finished() && this.world.all_have(last.as_str())
    });
    write.now_or_never().unwrap().unwrap().unwrap();
    assert_eq!(simulation.world.vote_of(&leader), vote);
    let took = simulation.sim.elapsed().saturating_sub(begun);
    assert!(took > 2 * SLOW, "the write was not slow: {took:?}");
}

#[test]
#[ignore = "slow_computing"]
fn put_of_32_mib_causes_no_election() {
    in_own_process(|| write_keeps_the_leader(1, 32 << 20));
}

#[test]
#[ignore = "slow_computing"]
fn transaction_of_100_000_operations_causes_no_election() {
    in_own_process(|| write_keeps_the_leader(100_000, 50));
}
