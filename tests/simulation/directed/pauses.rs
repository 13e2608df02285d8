//! A machine does not take its own pause for a fault of others.

use etcd_base::health::Code;

use super::LONG;
use crate::faults::Fault;
use crate::{Simulation, in_own_process};

#[test]
#[ignore = "slow_computing"]
fn pause_is_no_time_without_a_leader() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (_, follower) = simulation.leader_and_follower();
        // Otherwise it would hear the leader in its first step after the pause.
        let until = simulation.sim.elapsed() + 2 * LONG;
        simulation.begin(Fault::Isolate(follower.clone()), until);
        simulation.for_some_time(Fault::Pause(follower.clone()), LONG / 4);
        simulation.check(Simulation::step);
        assert!(!simulation.reports(&follower, Code::NoLeader));

        simulation.run_until("it misses the leader", |it| it.reports(&follower, Code::NoLeader));
        simulation.finish_and_check();
    });
}
