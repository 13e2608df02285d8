//! Batches that overlap on fast links.

use std::time::Duration;

use super::LONG;
use crate::config::Config;
use crate::{Simulation, bursts, in_own_process, marks};

/// On these disks, a batch is slow. So batches overlap only while applying takes much of the time.
#[test]
fn batches_overlap_while_applying_takes_long() {
    in_own_process(|| {
        let config = Config { has_bursts: true, latency_ms: (1, 1), ..Config::plain() };
        let mut simulation = Simulation::at_rest_with(config);
        for name in &simulation.names {
            simulation.world.stored(name).disk().latency = Duration::from_millis(12);
        }
        let _counting = marks::count_on_this_thread(&simulation.world);
        let places = bursts::MARKS.map(marks::place_of);
        simulation.run_for(LONG / 10);
        simulation.run_until("batches overlap", |this| {
            let counts = this.world.counts();
            places.iter().all(|place| counts.contains_key(place))
        });
        simulation.finish_and_check();
    });
}
