//! Writes and reads of the v1 API on one machine: 10,000 keys with values of 256 bytes, sent by `wrk`.
//!
//! ```text
//! cargo bench --bench v1 -- 7 3                       7 rounds of 3 s for each row
//! ETCD_OTHER=PROGRAM cargo bench --bench v1 -- 7 3    in turn with another build, such as the last release
//! ```
#![expect(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![expect(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]

mod support;

use std::path::Path;
use std::time::Instant;

use support::sockets::Connections;
use support::{Machine, command, program, runs_and_seconds, shown_median};
use tempfile::TempDir;

const KEYS: usize = 10_000;

/// Sends the method in its first argument to all keys, in an order different from that of their names.
const SCRIPT: &str = r#"
local count, method, keys = 0
local headers = {["Content-Type"] = "application/x-www-form-urlencoded"}
local form = "value=" .. string.rep("v", 256)
init = function(arguments) method, keys = arguments[1], tonumber(arguments[2]) end
request = function()
  count = count + 1
  local path = "/v1/keys/bench/key-" .. (count * 7919 % keys)
  if method == "GET" then return wrk.format(method, path) end
  return wrk.format(method, path, headers, form)
end
done = function(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  print(summary.requests / summary.duration * 1e6, latency:percentile(99) / 1e3, failed)
end
"#;

fn main() {
    let (dir, (rounds, seconds)) = (TempDir::new().unwrap(), runs_and_seconds());
    let script = dir.path().join("load.lua");
    std::fs::write(&script, SCRIPT).unwrap();
    let programs = [program()].into_iter().chain(std::env::var_os("ETCD_OTHER"));
    let start = |(number, program): (usize, _)| {
        let data = dir.path().join(number.to_string());
        let machine = Machine::start_command(command(program).args(["-c", "0", "-s", "0"]), &data);
        let paths = (0..KEYS).map(|key| format!("/v1/keys/bench/key-{key}"));
        Connections::open(&machine.url, 64).send(paths, Some(&"v".repeat(256)));
        machine
    };
    let machines: Vec<_> = programs.enumerate().map(start).collect();
    println!("| request | connections | a second | 99 %, ms | processor time, µs |");
    println!("|---|--:|--:|--:|--:|");
    for (method, connections) in [("PUT", 1), ("PUT", 64), ("GET", 1), ("GET", 64)] {
        let load = Load { script: &script, method, connections, seconds };
        let rounds: Vec<_> = (0..rounds).map(|round| load.run_on_all(&machines, round)).collect();
        let cell = |figure: fn(&Sample) -> f64| {
            shown_median(
                rounds.iter().map(|samples| samples.iter().map(figure).collect()).collect(),
            )
        };
        let (rate, latency, time) = (cell(|it| it.rate), cell(|it| it.ms), cell(|it| it.micros));
        println!("| {method} | {connections} | {rate} | {latency} | {time} |");
    }
}

/// What one round has measured on one machine.
struct Sample {
    /// Requests a second.
    rate: f64,
    /// The 99th percentile of their latency.
    ms: f64,
    /// The processor time of one.
    micros: f64,
}

struct Load<'l> {
    script: &'l Path,
    method: &'l str,
    connections: usize,
    seconds: usize,
}

impl Load<'_> {
    /// The machines take turns at being first.
    fn run_on_all(&self, machines: &[Machine], round: usize) -> Vec<Sample> {
        let first = round % machines.len();
        let in_turn = machines[first..].iter().chain(&machines[..first]);
        let mut samples: Vec<_> = in_turn.map(|machine| self.run(machine)).collect();
        samples.rotate_right(first);
        samples
    }

    fn run(&self, machine: &Machine) -> Sample {
        let mut wrk = command("wrk");
        wrk.args(["-t1", &format!("-c{}", self.connections), &format!("-d{}", self.seconds)]);
        wrk.arg("-s").arg(self.script).args([&machine.url, "--", self.method, &KEYS.to_string()]);
        let (before, begun) = (machine.cpu_time(), Instant::now());
        let output = String::from_utf8(wrk.output().expect("wrk is in PATH").stdout).unwrap();
        let cores = machine.cpu_time().saturating_sub(before).div_duration_f64(begun.elapsed());
        let last = output.lines().last().unwrap_or_default().split_whitespace();
        let figures: Vec<f64> = last.filter_map(|word| word.parse().ok()).collect();
        let [rate, ms, 0.0] = figures[..] else { panic!("requests have failed: {output}") };
        Sample { rate, ms, micros: cores / rate * 1e6 }
    }
}
