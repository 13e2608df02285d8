//! Wall clocks that jump do not let keys expire.

use std::time::Duration;

use super::LONG;
use crate::faults::{Fault, YEAR};
use crate::{Simulation, in_own_process, trace_text};

/// A key that expires later than any test ends.
const LASTING_KEY: &str = "/kept";

impl Simulation {
    /// Starts three voters with a key that expires later than the test ends.
    fn with_lasting_key() -> Self {
        let mut simulation = Self::at_rest();
        simulation.world.request_lasting_key(LASTING_KEY);
        simulation.run_until("the key is set", |this| this.world.all_have(LASTING_KEY));
        simulation
    }
}

#[test]
fn no_key_expires_when_the_leaders_clock_jumps_a_year_ahead() {
    in_own_process(
        "directed::clocks::no_key_expires_when_the_leaders_clock_jumps_a_year_ahead",
        || {
            let mut simulation = Simulation::with_lasting_key();
            let (leader, _) = simulation.leader_and_follower();
            let until = simulation.sim.elapsed() + LONG;
            simulation.begin(Fault::ClockJumps(leader, YEAR), until);
            simulation.run_for(LONG);
            let world = simulation.world.clone();
            simulation.finish_and_check();
            assert!(world.all_have(LASTING_KEY), "{}the key is gone", trace_text(&world));
        },
    );
}

/// All wall clocks jump ahead together, as when wrong clocks are corrected. The log clock
/// approaches them slowly, and must not jump to them at a restart.
#[test]
fn no_key_expires_when_all_clocks_jump_a_year_before_a_restart() {
    in_own_process(
        "directed::clocks::no_key_expires_when_all_clocks_jump_a_year_before_a_restart",
        || {
            let mut simulation = Simulation::with_lasting_key();
            let forever = simulation.sim.elapsed() + 10 * LONG;
            for name in simulation.names.clone() {
                simulation.begin(Fault::ClockJumps(name, YEAR), forever);
            }
            simulation.run_for(LONG / 4);
            simulation.for_some_time(Fault::Crash(simulation.names.clone()), Duration::ZERO);
            simulation.run_until("a machine leads", |this| this.world.leader().is_some());
            simulation.run_for(LONG / 4);
            let world = simulation.world.clone();
            assert!(world.all_have(LASTING_KEY), "{}the key is gone", trace_text(&world));
            simulation.finish_and_check();
            assert!(world.all_have(LASTING_KEY), "{}the key is gone", trace_text(&world));
        },
    );
}

/// A machine that starts cannot tell that its clock is wrong, but the others can.
#[test]
fn no_key_expires_when_a_leader_starts_a_year_ahead() {
    in_own_process("directed::clocks::no_key_expires_when_a_leader_starts_a_year_ahead", || {
        let mut simulation = Simulation::with_lasting_key();
        let (ahead, _) = simulation.leader_and_follower();
        let forever = simulation.sim.elapsed() + 10 * LONG;
        simulation.begin(Fault::ClockJumps(ahead.clone(), YEAR), forever);
        let becomes_leader = format!("{ahead} becomes leader");
        let times = |this: &Simulation| trace_text(&this.world).matches(&becomes_leader).count();
        let before = times(&simulation);
        let others: Vec<_> = simulation.names.iter().filter(|it| **it != ahead).cloned().collect();
        for _ in 0..10 {
            // It gets the longest log, and the others cannot elect each other.
            simulation.for_some_time(Fault::SendsNothing(ahead.clone()), LONG / 100);
            simulation.for_some_time(Fault::Crash(simulation.names.clone()), Duration::ZERO);
            simulation.begin(Fault::Cut(others[0].clone(), others[1].clone()), forever);
            simulation.run_until("a machine leads", |this| this.world.leader().is_some());
            let (_, cut) = simulation.faults.pop().unwrap();
            simulation.end(&cut);
            simulation.run_for(LONG / 10);
            if times(&simulation) > before {
                break;
            }
        }
        assert!(times(&simulation) > before, "{ahead} never became leader again");
        simulation.run_for(LONG / 4);
        let world = simulation.world.clone();
        assert!(world.all_have(LASTING_KEY), "{}the key is gone", trace_text(&world));
        simulation.finish_and_check();
        assert!(world.all_have(LASTING_KEY), "{}the key is gone", trace_text(&world));
    });
}

/// The clock of a machine is corrected while it is stopped, so that its log clock is five minutes
/// ahead. No other machine can be elected: one is down, and the other has a shorter log.
#[test]
fn writes_continue_if_only_a_machine_with_a_wrong_log_clock_can_lead() {
    in_own_process(
        "directed::clocks::writes_continue_if_only_a_machine_with_a_wrong_log_clock_can_lead",
        || {
            let mut simulation = Simulation::at_rest();
            let (leader, wrong) = simulation.leader_and_follower();
            let is_third = |name: &&String| ![&leader, &wrong].contains(name);
            let behind = simulation.names.iter().find(is_third).unwrap().clone();
            let forever = simulation.sim.elapsed() + 10 * LONG;
            simulation.begin(Fault::ClockJumps(wrong.clone(), -300), forever);
            simulation.begin(Fault::Crash(vec![behind]), forever);
            simulation.run_for(LONG / 4);
            simulation.begin(Fault::Crash(vec![wrong]), forever);
            simulation.begin(Fault::Crash(vec![leader]), forever);
            // All faults end, except the crash of the leader.
            while simulation.faults.len() > 1 {
                let (_, fault) = simulation.faults.remove(0);
                simulation.end(&fault);
            }
            // Each step checks that the healthy majority acknowledges writes in time.
            simulation.run_for(LONG / 2);
            simulation.finish_and_check();
        },
    );
}
