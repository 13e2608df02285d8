//! Abandoned leases end, however often leaders change and clocks step. The checks at the end of each run
//! show that no lease has ended early.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_log::LeaseId;

use super::LONG;
use crate::config::Config;
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

/// The time between two faults: a third of the lifetime of their leases.
const CALM: Duration = Duration::from_secs(1);

impl Simulation {
    /// Returns the leases that any running machine has.
    fn leases(&self) -> BTreeSet<LeaseId> {
        let machines = self.world.machines_up().into_iter();
        let of = |node: &etcd_machine::operations::Node| {
            node.now().state.tree().leases().ids().collect::<Vec<_>>()
        };
        machines.flat_map(|(_, node, _)| of(&node)).collect()
    }

    /// Crashes all machines, and with them their clients.
    fn crash_all(&mut self) {
        self.for_some_time(Fault::Crash(self.names.clone()), 4 * CALM);
        // The first leader may be replaced before it has committed anything.
        self.run_until("a machine leads, and all have applied their log", |this| {
            let machines = this.world.machines_up();
            this.world.leader().is_some()
                && machines.iter().all(|(_, node, _)| node.now().state.position().index.0 > 0)
        });
    }

    /// Abandons the leases of all clients, and repeats a disturbance until they have ended.
    fn leases_end_despite(disturb: impl Fn(&mut Self)) {
        let mut simulation = Self::at_rest_with(Config { v3_clients: 1, ..Config::plain() });
        simulation.run_until("there are leases", |this| this.leases().len() >= 2);
        let abandoned = simulation.leases();
        simulation.crash_all();
        simulation.run_for(CALM / 2);
        assert!(!simulation.leases().is_disjoint(&abandoned), "they outlive the outage");
        let has_ended = (0..8).any(|_| {
            disturb(&mut simulation);
            simulation.leases().is_disjoint(&abandoned)
        });
        assert!(has_ended, "of {abandoned:?}, some are among {:?}", simulation.leases());
        simulation.run_for(LONG / 4);
        simulation.finish_and_check();
    }
}

#[test]
#[ignore = "slow_computing"]
fn abandoned_leases_end_although_leaders_change() {
    in_own_process(|| {
        Simulation::leases_end_despite(|simulation| {
            simulation.crash_all();
            simulation.run_for(CALM);
        });
    });
}

#[test]
#[ignore = "slow_computing"]
fn abandoned_leases_end_although_the_leaders_clock_steps() {
    in_own_process(|| {
        Simulation::leases_end_despite(|simulation| {
            let (leader, _) = simulation.leader_and_follower();
            simulation.for_some_time(Fault::ClockJumps(leader, 30), CALM / 2);
            simulation.run_for(CALM / 2);
        });
    });
}
