//! Writes and reads of the v1 API on one machine: 10,000 keys with values of 256 bytes, sent by `wrk`.
//!
//! ```text
//! cargo bench --bench v1 -- 7 3                       7 rounds of 3 s for each row
//! ETCD_OTHER=PROGRAM cargo bench --bench v1 -- 7 3    in turn with another build, such as the last release
//! ```
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use support::table::Table;
use support::wrk::{self, Load, Sample};
use support::{Server, command, program, runs_and_seconds};
use tempfile::TempDir;

fn main() {
    let (dir, (rounds, seconds)) = (TempDir::new().unwrap(), runs_and_seconds());
    let programs = [program()].into_iter().chain(std::env::var_os("ETCD_OTHER"));
    let start = |(number, program): (usize, _)| {
        let data = dir.path().join(number.to_string());
        let machine = support::start_command(command(program).args(["-c", "0", "-s", "0"]), &data);
        wrk::fill(&machine);
        machine
    };
    let machines: Vec<_> = programs.enumerate().map(start).collect();
    let stores = ["this build", "the other"];
    let table = Table { stores: &stores[..machines.len()], figures: wrk::FIGURES };
    println!("{}", table.header("request"));
    for (method, connections) in [("PUT", 1), ("PUT", 64), ("GET", 1), ("GET", 64)] {
        let load = Load { method, connections, seconds };
        let rounds: Vec<_> = (0..rounds).map(|round| run_on_all(&load, &machines, round)).collect();
        let plural = if connections == 1 { "" } else { "s" };
        println!("{}", table.row(&format!("{method}, {connections} connection{plural}"), &rounds));
    }
}

/// The machines take turns at being first.
fn run_on_all(load: &Load, machines: &[Server], round: usize) -> Vec<Sample> {
    let first = round % machines.len();
    let in_turn = machines[first..].iter().chain(&machines[..first]);
    let mut samples: Vec<_> = in_turn.map(|machine| load.run(machine)).collect();
    samples.rotate_right(first);
    samples
}
