//! A load on the v1 API, sent by `wrk`: 10,000 keys with values of 256 bytes.

use std::time::Instant;

use tempfile::NamedTempFile;

use super::sockets::Connections;
use super::table::{Better, Figure};
use super::{Server, command};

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

/// Creates the keys.
pub fn fill(machine: &Server) {
    let paths = (0..KEYS).map(|key| format!("/v1/keys/bench/key-{key}"));
    Connections::open(&machine.url, 64).send(paths, Some(&"v".repeat(256)));
}

/// The figures of a sample, for a table.
pub const FIGURES: &[Figure<Sample>] = &[
    Figure { name: "rate", unit: "1/s", better: Better::Higher, read: |it| it.rate },
    Figure { name: "99 % latency", unit: "ms", better: Better::Lower, read: |it| it.ms },
    Figure { name: "processor time", unit: "µs/op", better: Better::Lower, read: |it| it.micros },
];

/// What one round has measured on one machine.
pub struct Sample {
    /// Requests a second.
    pub rate: f64,
    /// The 99th percentile of their latency.
    pub ms: f64,
    /// The processor time of one.
    pub micros: f64,
}

/// The requests of one round.
pub struct Load {
    pub method: &'static str,
    pub connections: usize,
    pub seconds: usize,
}

impl Load {
    pub fn run(&self, machine: &Server) -> Sample {
        let script = NamedTempFile::new().unwrap();
        std::fs::write(&script, SCRIPT).unwrap();
        let mut wrk = command("wrk");
        wrk.args(["-t1", &format!("-c{}", self.connections), &format!("-d{}", self.seconds)]);
        wrk.arg("-s").arg(script.path()).args([&machine.url, "--", self.method, &KEYS.to_string()]);
        let (before, begun) = (machine.cpu_time(), Instant::now());
        let output = String::from_utf8(wrk.output().expect("wrk is in PATH").stdout).unwrap();
        let cores = machine.cpu_time().saturating_sub(before).div_duration_f64(begun.elapsed());
        let last = output.lines().last().unwrap_or_default().split_whitespace();
        let figures: Vec<f64> = last.filter_map(|word| word.parse().ok()).collect();
        let [rate, ms, 0.0] = figures[..] else { panic!("requests have failed: {output}") };
        Sample { rate, ms, micros: cores / rate * 1e6 }
    }
}
