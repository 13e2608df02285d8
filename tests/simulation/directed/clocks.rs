//! Wall clocks that jump do not let keys expire, and wrong ones are logged.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::health::Code;

use super::{LONG, TIMEOUT};
use crate::config::Config;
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
#[ignore = "slow_computing"]
fn no_key_expires_when_the_leaders_clock_jumps_a_year_ahead() {
    in_own_process(|| {
        let mut simulation = Simulation::with_lasting_key();
        let (leader, _) = simulation.leader_and_follower();
        let until = simulation.sim.elapsed() + LONG;
        simulation.begin(Fault::ClockJumps(leader, YEAR), until);
        simulation.run_for(LONG);
        let world = simulation.world.clone();
        simulation.finish_and_check();
        assert!(world.all_have(LASTING_KEY), "{}the key is gone", trace_text(&world));
    });
}

/// All wall clocks jump ahead together, as when wrong clocks are corrected. The log clock
/// approaches them slowly, and must not jump to them at a restart.
#[test]
#[ignore = "slow_computing"]
fn no_key_expires_when_all_clocks_jump_a_year_before_a_restart() {
    in_own_process(|| {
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
    });
}

/// A machine that starts cannot tell that its clock is wrong, but the others can.
#[test]
#[ignore = "slow_computing"]
fn no_key_expires_when_a_leader_starts_a_year_ahead() {
    in_own_process(|| {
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
#[ignore = "slow_computing"]
fn writes_continue_if_only_a_machine_with_a_wrong_log_clock_can_lead() {
    in_own_process(|| {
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
    });
}

/// After a power failure, one of two voters starts before its clock is set. It does not know yet which of its
/// entries are committed, so its state has no time.
#[test]
fn writes_continue_after_a_voter_has_started_a_year_behind() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config { machines: 2, ..Config::plain() });
        let (leader, follower) = simulation.leader_and_follower();
        let forever = simulation.sim.elapsed() + 10 * LONG;
        // The leader gets the longer log, so that it leads again.
        simulation.begin(Fault::Cut(leader.clone(), follower.clone()), forever);
        simulation.write(&leader, Duration::from_millis(100)).unwrap_err();
        simulation.begin(Fault::Crash(vec![leader]), forever);
        simulation.begin(Fault::ClockJumps(follower.clone(), -YEAR), forever);
        simulation.for_some_time(Fault::Crash(vec![follower]), Duration::ZERO);
        simulation.run_for(Duration::from_millis(100));
        while let Some((_, fault)) = simulation.faults.pop() {
            simulation.end(&fault);
        }
        // Each step checks that the healthy majority acknowledges writes in time.
        simulation.run_for(LONG / 2);
        simulation.finish_and_check();
    });
}

impl Simulation {
    /// Writes through a machine, and returns the logged time that it has then.
    fn time_of_write(&mut self, name: &str) -> Duration {
        self.write(name, LONG / 2).unwrap();
        let (node, _) = self.world.machine(name);
        Duration::from_nanos(node.now().state.position().time.0)
    }
}

/// All machines run on one laptop.
#[test]
#[ignore = "slow_computing"]
fn suspension_counts_on_the_leader_and_on_its_successor() {
    const SUSPENSION: Duration = Duration::from_mins(2);
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, follower) = simulation.leader_and_follower();
        let suspend = |simulation: &Simulation| {
            for name in &simulation.names {
                simulation.world.stored(name).suspend(SUSPENSION);
            }
        };
        let before = simulation.time_of_write(&follower);
        suspend(&simulation);
        let after_first = simulation.time_of_write(&follower);
        assert!(after_first >= before + SUSPENSION);
        assert_eq!(simulation.world.leader().as_ref(), Some(&leader), "its time is accepted");

        // No entry of this leader shows the time after the second one.
        let forever = simulation.sim.elapsed() + 10 * LONG;
        simulation.begin(Fault::Crash(vec![leader]), forever);
        simulation.run_for(Duration::from_millis(100));
        suspend(&simulation);
        simulation.run_for(LONG / 4);
        assert!(simulation.time_of_write(&follower) >= after_first + SUSPENSION);
    });
}

#[test]
#[ignore = "slow_computing"]
fn follower_reports_that_its_clock_is_ahead_of_the_leaders() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (leader, follower) = simulation.leader_and_follower();
        let is_reported = |this: &Simulation| this.reports(&follower, Code::ClockAheadOfLog);
        simulation.for_some_time(Fault::ClockJumps(follower.clone(), 300), LONG / 2);
        assert!(is_reported(&simulation) && !simulation.reports(&leader, Code::ClockAheadOfLog));
        simulation.run_until("the warning ends", |this| !is_reported(this));
        simulation.finish_and_check();
    });
}

/// A writer that collects the log lines.
#[derive(Clone, Default)]
struct LogBuffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for LogBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
#[ignore = "slow_computing"]
fn leader_with_a_clock_ahead_is_logged_by_name() {
    let log = LogBuffer::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(move || writer.clone())
        .finish();
    let _subscriber = tracing::subscriber::set_default(subscriber);
    let mut simulation = Simulation::new(Config::plain());
    for (name, ahead) in [("m1", 2000), ("m2", 0), ("m3", 100)] {
        simulation.world.store(name, Duration::from_millis(ahead));
    }
    simulation.world.quiet();
    // Longer than a minute, to see that the warning is repeated, but rarely.
    while simulation.sim.elapsed() < Duration::from_secs(70) {
        simulation.step().unwrap();
    }
    let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    let warnings = log.lines().filter(|line| line.contains("clock of leader m1 is"));
    let ahead: Vec<u32> = warnings
        .map(|line| line.split(" is ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap())
        .collect();
    assert_eq!(ahead.len(), 4, "{log}");
    assert!(ahead.iter().all(|ahead| (1800..=2000).contains(ahead)), "{log}");
}

/// The follower refuses the entry again after its restart. No other leader is possible, so it accepts it in the end.
#[test]
fn writes_resume_after_one_of_two_voters_has_logged_a_time_a_year_ahead() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest_with(Config { machines: 2, ..Config::plain() });
        let (leader, follower) = simulation.leader_and_follower();
        let forever = simulation.sim.elapsed() + 10 * LONG;
        // The leader gets the longer log, so that it leads again.
        simulation.begin(Fault::Cut(leader.clone(), follower.clone()), forever);
        simulation.write(&leader, Duration::from_millis(100)).unwrap_err();
        simulation.begin(Fault::Crash(simulation.names.clone()), forever);
        simulation.begin(Fault::ClockJumps(leader.clone(), YEAR), forever);
        // All faults end, except the wrong clock.
        while simulation.faults.len() > 1 {
            let (_, fault) = simulation.faults.remove(0);
            simulation.end(&fault);
        }
        simulation.run_until("its entry is refused", |this| this.world.refuses(&follower, &leader));
        simulation.begin(Fault::Crash(simulation.names.clone()), forever);
        simulation.heal();

        simulation.run_for(LONG / 2);
        simulation.write(&follower, TIMEOUT).unwrap();
        simulation.finish_and_check();
    });
}
