//! Handovers under load, and replicas that fall behind. Times are those of the simulated clock.

use std::time::Duration;

use etcd_base::metrics::Readings;
use etcd_machine::operations::{Client, MemberAction};

use super::{LONG, TIMEOUT};
use crate::config::Config;
use crate::faults::{Fault, VERY_SLOW};
use crate::linearizability::Response;
use crate::{Simulation, in_own_process};

impl Simulation {
    /// The highest index that a machine has applied.
    fn newest_index(&self) -> u64 {
        let up = self.world.machines_up().into_iter();
        up.map(|(_, node, _)| node.now().state.position().index.0).max().unwrap()
    }

    /// Makes a machine the leader, and waits until that is reported.
    pub(super) fn hand_over_to(&mut self, name: &str) {
        let node = self.world.id_of(name).unwrap();
        let lead = async move |client: Client| {
            client.manage_member(node, MemberAction::Lead, TIMEOUT).await
        };
        self.call(name, lead).unwrap();
    }

    /// Returns how many leader changes a machine has counted as unplanned.
    fn unplanned_changes(&self, name: &str) -> u64 {
        let (node, _) = self.world.machine(name);
        let text = node.metrics().text(Readings::default());
        let mut lines = text.lines();
        let count = lines.find_map(|it| it.strip_prefix("etcd_unplanned_leader_changes_total "));
        count.unwrap().parse().unwrap()
    }

    fn unknown_outcomes(&self) -> usize {
        self.world.history().iter().filter(|it| it.response == Response::Unknown).count()
    }
}

#[test]
#[ignore = "slow_computing"]
fn handovers_leave_no_outcome_unknown() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config::busy());
        simulation.add_machine();
        simulation.add_machine();
        simulation.run_until("two machines have joined", Simulation::is_at_rest);
        for (round, name) in (1..=15).zip(simulation.names.clone().iter().cycle().skip(1)) {
            let begun = simulation.sim.elapsed();
            simulation
                .world
                .request_action(simulation.world.id_of(name).unwrap(), MemberAction::Lead);
            simulation.run_until("it is done", |this| {
                this.world.counts().get("handovers") == Some(&round)
            });
            assert_eq!(simulation.world.leader().as_ref(), Some(name));
            let took = simulation.sim.elapsed().saturating_sub(begun);
            assert!(took < Duration::from_millis(400), "less than an election timeout: {took:?}");
        }
        simulation.world.quiet();
        simulation.run_for(LONG / 5);
        assert_eq!(simulation.unknown_outcomes(), 0);
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn replica_with_a_fault_delays_no_write() {
    in_own_process(|| {
        let mut simulation =
            Simulation::at_rest_with(Config { client_pause_ms: 100, ..Config::plain() });
        let replica = simulation.add_replica();
        simulation
            .run_until("the replica serves", |this| this.world.probes().has_acknowledged(&replica));
        let leader = simulation.world.vote_of(&simulation.world.leader().unwrap());
        for fault in [
            Fault::DiskHangs(replica.clone()),
            Fault::Pause(replica.clone()),
            Fault::SlowDisk(replica.clone(), VERY_SLOW),
            Fault::Crash(vec![replica.clone()]),
        ] {
            let until = simulation.sim.elapsed() + Duration::from_secs(3);
            simulation.begin(fault, until);
            while simulation.sim.elapsed() < until {
                let before = simulation.newest_index();
                simulation.run_for(Duration::from_millis(200));
                assert!(simulation.newest_index() > before, "no write for 200 ms");
            }
            let (_, fault) = simulation.faults.pop().unwrap();
            simulation.end(&fault);
        }
        assert_eq!(simulation.world.vote_of(&simulation.world.leader().unwrap()), leader);
        assert!(simulation.world.machine_views().iter().all(|view| view.voters[0].len() == 3));
        simulation.finish_and_check();
    });
}

/// The commands of the successor reach the former leader while that forwards its own to the successor.
/// Neither may wait for the other.
#[test]
#[ignore = "slow_computing"]
fn commands_that_cross_in_a_handover_have_known_outcomes() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config::busy());
        for _ in 0..6 {
            let (_, successor) = simulation.leader_and_follower();
            let late = Fault::LateProposals(successor.clone(), Duration::from_millis(100));
            simulation.world.links().set_faults(vec![late]);
            simulation.hand_over_to(&successor);
            simulation.run_for(LONG / 40);
        }
        simulation.world.quiet();
        simulation.run_for(LONG / 5);
        assert_eq!(simulation.unknown_outcomes(), 0);
        simulation.finish_and_check();
    });
}

#[test]
fn loss_of_the_leader_counts_as_unplanned_and_a_requested_handover_does_not() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let names = simulation.names.clone();
        let counts = |simulation: &Simulation| -> Vec<u64> {
            names.iter().map(|name| simulation.unplanned_changes(name)).collect()
        };
        simulation.run_for(LONG / 40);
        let before = counts(&simulation);
        for _ in 0..4 {
            let (_, successor) = simulation.leader_and_follower();
            simulation.hand_over_to(&successor);
            simulation.run_for(LONG / 40);
        }
        assert_eq!(counts(&simulation), before);

        simulation.run_for(LONG / 20);
        let (leader, follower) = simulation.leader_and_follower();
        let before = simulation.unplanned_changes(&follower);
        simulation.for_some_time(Fault::Crash(vec![leader]), LONG / 5);
        assert!(simulation.unplanned_changes(&follower) > before);
        simulation.finish_and_check();
    });
}

#[test]
#[ignore = "slow_computing"]
fn handover_for_a_slow_disk_counts_as_unplanned() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, _) = simulation.leader_and_follower();
        let before = simulation.unplanned_changes(&leader);
        simulation.for_some_time(Fault::SlowDisk(leader.clone(), VERY_SLOW), LONG);
        simulation.run_until("it is counted", |this| this.unplanned_changes(&leader) > before);
        simulation.finish_and_check();
    });
}
