//! The log output reports what happened, not each failed attempt.

use std::fs::File;
use std::time::Duration;

use tempfile::NamedTempFile;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::faults::Fault;
use crate::{Simulation, in_own_process};

/// Writes the log lines of all machines to a file from now on, at the level that the program has by default.
fn log_to(file: File) {
    let lines = tracing_subscriber::fmt::layer().with_writer(file);
    let shown = Targets::new().with_target("etcd", Level::INFO);
    tracing_subscriber::registry().with(lines).with(shown).init();
}

#[test]
#[ignore = "slow_computing"]
fn machine_that_is_down_for_a_minute_is_logged_once() {
    in_own_process(|| {
        let mut simulation = Simulation::at_rest();
        let (_, follower) = simulation.leader_and_follower();
        for name in simulation.live_machines() {
            let (node, runtime) = simulation.world.machine(name);
            node.log_first_conditions();
            runtime.spawn(node.log_conditions());
        }

        let log = NamedTempFile::new().unwrap();
        log_to(log.reopen().unwrap());
        simulation.for_some_time(Fault::Crash(vec![follower.clone()]), Duration::from_mins(1));

        let logged = std::fs::read_to_string(log.path()).unwrap();
        // By its end, the machine needs a checkpoint. But none is sent before it has responded.
        let [absence] = logged.lines().collect::<Vec<_>>()[..] else { panic!("{logged}") };
        assert!(absence.contains(&format!("machine {follower} is unreachable")), "{logged}");
        simulation.finish_and_check();
    });
}
