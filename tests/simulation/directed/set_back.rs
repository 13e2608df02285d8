//! A machine on an older copy of its disk stops, and is replaced.

use std::time::Duration;

use etcd_machine::operations::MemberAction;

use super::{LONG, TIMEOUT};
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

/// Sets a follower back, and calls `before_start` with its name and that of the other follower.
fn follower_stops(before_start: impl FnOnce(&mut Simulation, &str, &str)) {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, follower) = simulation.leader_and_follower();
        let is_other = |name: &&String| ![&leader, &follower].contains(name);
        let other = simulation.live_machines().find(is_other).unwrap().clone();
        simulation.take_older_copy(&follower);
        simulation.write(&leader, TIMEOUT).unwrap();
        simulation.run_for(Duration::from_millis(500));
        assert!(simulation.set_back(&follower));

        before_start(&mut simulation, &follower, &other);
        simulation.restart(&follower);
        simulation.run_until("it stops", |this| this.world.is_gone(&follower));
        simulation.run_until("a new machine replaces it", Simulation::is_at_rest);
        simulation.finish_and_check();
    });
}

fn hand_over(simulation: &mut Simulation, to: &str) {
    let node = simulation.world.id_of(to).unwrap();
    simulation.world.request_action(node, MemberAction::Lead);
    simulation.run_until("another one leads", |this| this.world.leader().as_deref() == Some(to));
}

fn slow_down_names(simulation: &mut Simulation, of: &str) {
    let until = simulation.sim.elapsed() + LONG;
    simulation.begin(Fault::SlowNames(of.to_owned()), until);
}

#[test]
#[ignore = "slow_computing"]
fn leader_detects_the_loss() {
    follower_stops(|_, _, _| {});
}

#[test]
#[ignore = "slow_computing"]
fn former_leader_detects_the_loss() {
    follower_stops(|simulation, _, other| hand_over(simulation, other));
}

/// By then, the new leader has brought its log up to date.
#[test]
fn former_leader_is_reached_only_after_a_slow_lookup() {
    follower_stops(|simulation, follower, other| {
        hand_over(simulation, other);
        slow_down_names(simulation, follower);
    });
}
