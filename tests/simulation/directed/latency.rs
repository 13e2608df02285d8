//! Clusters in which all disks are slow, or all links are long.

use std::time::Duration;

use etcd_cluster::consensus::Timing;

use super::{LONG, TIMEOUT};
use crate::config::Config;
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

const MILLI: Duration = Duration::from_millis(1);

impl Simulation {
    fn with_slow_disks(machines: usize, sync: Duration) -> Self {
        let mut simulation = Self::at_rest_with(Config { machines, ..Config::plain() });
        simulation.world.quiet();
        simulation.run_for(TIMEOUT);
        for name in &simulation.names {
            simulation.world.stored(name).disk().latency = sync;
        }
        simulation
    }

    /// Crashes the leader, and writes through its successor. Returns how long the election took.
    fn replace_leader(&mut self) -> Duration {
        let (leader, follower) = self.leader_and_follower();
        let begun = self.sim.elapsed();
        self.crash(&leader);
        self.run_until("another machine leads", |this| this.world.leader().is_some());
        let took = self.sim.elapsed().saturating_sub(begun);
        self.write(&follower, LONG / 2).unwrap();
        took
    }

    /// Creates a cluster on long links, where connecting takes two round trips, as with TLS.
    fn on_long_links(round_trip: Duration, timing: Timing) -> Self {
        let one_way = u64::try_from(round_trip.as_millis() / 2).unwrap();
        let latency_ms = (one_way, one_way);
        let mut simulation = Self::new(Config { timing, latency_ms, ..Config::plain() });
        simulation.world.quiet();
        // Connecting itself takes half a round trip.
        simulation.world.links().set_handshake(round_trip * 3 / 2);
        for count in [2, 3] {
            simulation.run_until("another machine has a vote", |this| {
                let views = this.world.machine_views();
                views.iter().any(|it| matches!(&*it.voters, [voters] if voters.len() >= count))
            });
        }
        simulation.run_for(TIMEOUT);
        simulation
    }

    /// Checks that all machines serve after they have lost their connections.
    fn check_serves_after_restart(mut self) {
        self.for_some_time(Fault::Crash(self.names.clone()), MILLI);
        self.run_until("a machine leads", |this| this.world.leader().is_some());
        self.run_for(TIMEOUT);
        for name in self.names.clone() {
            self.call(&name, async |it| it.until_readable(TIMEOUT).await).unwrap();
            self.write(&name, TIMEOUT).unwrap();
        }
        self.replace_leader();
        for (name, ..) in self.world.machines_up() {
            self.call(&name, async |it| it.until_readable(TIMEOUT).await).unwrap();
        }
    }
}

#[test]
#[ignore = "slow_computing"]
fn votes_of_slow_disks_count() {
    in_own_process(|| {
        for (machines, sync) in [(3, 650), (5, 650), (3, 1500), (5, 1500)] {
            let took = Simulation::with_slow_disks(machines, sync * MILLI).replace_leader();
            assert!(took < (1500 + 4 * sync) * MILLI, "{took:?} for {machines} at {sync} ms");
        }
    });
}

#[test]
fn handover_waits_for_slow_disks() {
    in_own_process(|| {
        let mut simulation = Simulation::with_slow_disks(3, 650 * MILLI);
        let (former, successor) = simulation.leader_and_follower();
        simulation.hand_over_to(&successor);
        simulation.write(&former, TIMEOUT).unwrap();
        assert_eq!(simulation.world.leader(), Some(successor));
    });
}

#[test]
#[ignore = "slow_computing"]
fn handshake_does_not_count_for_a_request() {
    in_own_process(|| {
        for round_trip in [220 * MILLI, 280 * MILLI] {
            Simulation::on_long_links(round_trip, Timing::default()).check_serves_after_restart();
        }
    });
}

#[test]
fn handshake_may_outlast_an_election_timeout() {
    in_own_process(|| {
        let simulation = Simulation::on_long_links(20 * MILLI, Timing::default());
        simulation.world.links().set_handshake(1200 * MILLI);
        simulation.check_serves_after_restart();
    });
}

#[test]
#[ignore = "slow_computing"]
fn timeouts_follow_the_settings() {
    in_own_process(|| {
        for heartbeat in [350 * MILLI, 600 * MILLI] {
            let timing =
                Timing { heartbeat, election: (10 * heartbeat, 20 * heartbeat), seed: None };
            Simulation::on_long_links(heartbeat, timing).check_serves_after_restart();
        }
    });
}
