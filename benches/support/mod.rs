//! Shared parts of the benchmarks: a server process and the load generator `wrk`.
//!
//! The environment variable `ETCD_BIN` names another program to measure, for example to compare two
//! builds.
#![allow(dead_code, reason = "each benchmark uses only a part")]
#![allow(clippy::print_stdout, reason = "a benchmark prints its figures")]
#![allow(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![allow(unreachable_pub, reason = "several benchmarks share this")]

pub mod callgrind;
pub mod h2load;
pub mod others;
pub mod sockets;

use std::ffi::{OsStr, OsString};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Returns the program to measure.
pub fn program() -> OsString {
    std::env::var_os("ETCD_BIN").unwrap_or_else(|| env!("CARGO_BIN_EXE_etcd").into())
}

/// Returns a command with a clean environment: variables that begin with `ETCD_` are flags.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let variables = std::env::vars_os().map(|(name, _)| name);
    for name in variables.filter(|name| name.as_encoded_bytes().starts_with(b"ETCD_")) {
        command.env_remove(name);
    }
    command
}

/// Returns the CPU time that a process has used since its start.
pub fn cpu_time(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let (_, fields) = stat.rsplit_once(") ").unwrap();
    let times = fields.split(' ').skip(11).take(2);
    let ticks: u64 = times.map(|time| time.parse::<u64>().unwrap()).sum();
    // Linux reports 100 ticks per second on all platforms.
    Duration::from_millis(10 * ticks)
}

/// Returns a number of a process from a file like `status` or `io`.
pub fn process_number(pid: u32, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
    let line = text.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// Resets the peak resident memory of a process.
pub fn reset_peak(pid: u32) {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
}

/// A server process.
pub struct Machine {
    child: Child,
    /// The URL for clients.
    pub url: String,
    /// The address for other machines: `host:port`.
    pub peer: String,
    /// The time from the start until the machine was healthy.
    pub healthy_after: Duration,
}

impl Machine {
    /// Starts on a data directory.
    pub fn start(dir: &Path) -> Self {
        Self::start_with(dir, &[])
    }

    /// Starts on a data directory with further arguments.
    pub fn start_with(dir: &Path, args: &[&str]) -> Self {
        Self::start_command(command(program()).args(["-c", "0", "-s", "0"]).args(args), dir)
    }

    /// Starts a command that runs the program, with the flags for its ports, on a data directory.
    pub fn start_command(command: &mut Command, dir: &Path) -> Self {
        let started = Instant::now();
        let mut child = command.arg("-d").arg(dir).stderr(Stdio::piped()).spawn().unwrap();
        let (mut url, mut peer) = (String::new(), String::new());
        for line in BufReader::new(child.stderr.take().unwrap()).lines() {
            let line = line.unwrap();
            if let Some((_, rest)) = line.split_once("INFO clients: ") {
                let (clients, peers) = rest.split_once("  peers: http://").unwrap();
                (url, peer) = (clients.to_owned(), peers.to_owned());
            }
            if line.contains(" ready in ") {
                break;
            }
            assert!(!line.starts_with("etcd:"), "{line}");
        }
        while unverified_client().get(format!("{url}/health")).call().is_err() {
            let exited = child.try_wait().unwrap();
            assert!(exited.is_none(), "the machine exited during startup: {exited:?}");
            std::thread::sleep(Duration::from_millis(1));
        }
        Self { child, url, peer, healthy_after: started.elapsed() }
    }

    /// The id of the process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The resident memory of the process, in KiB.
    pub fn resident_kib(&self) -> u64 {
        process_number(self.pid(), "status", "VmRSS:")
    }

    /// The peak resident memory since [`Self::reset_peak`], in KiB.
    pub fn peak_kib(&self) -> u64 {
        process_number(self.pid(), "status", "VmHWM:")
    }

    /// Waits for this duration, and returns the CPU time that the process used meanwhile.
    pub fn cpu_time_during(&self, duration: Duration) -> Duration {
        let before = self.cpu_time();
        std::thread::sleep(duration);
        self.cpu_time().saturating_sub(before)
    }

    /// The CPU time that the process has used since its start.
    pub fn cpu_time(&self) -> Duration {
        cpu_time(self.pid())
    }

    /// Resets the value of [`Self::peak_kib`].
    pub fn reset_peak(&self) {
        reset_peak(self.pid());
    }

    /// Returns whether the machine is the leader.
    pub fn leads(&self) -> bool {
        // The request fails while there is no leader.
        ureq::get(format!("{}/leader", self.url)).call().is_ok_and(|mut leader| {
            let leader = leader.body_mut().read_to_string().unwrap();
            leader.trim_end() == format!("http://{}", self.peer)
        })
    }

    /// Stops the process and waits until it has ended.
    pub fn stop(mut self) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
        self.child.wait().unwrap();
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // It may have been stopped before.
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Sets 10,000 keys to 256-byte values, in an order different from that of their names, or reads
/// them.
///
/// `PUT idempotent` sends an `Idempotency-Key` with each write. `PUT with ignored header` sends the
/// same text in a header that the server ignores. `PUT as CREDENTIALS` sends an `Authorization`
/// header. `PUT v2` and `GET v2` use the v2 API of etcd, whose reads are linearizable on demand.
const LOAD: &str = r#"
local n, value, method, run = 0, string.rep("v", 256), METHOD, os.time()
local headers = {["Content-Type"] = "application/x-www-form-urlencoded"}
local id_headers = {
  ["PUT idempotent"] = "Idempotency-Key",
  ["PUT with ignored header"] = "Meaningless-Key",
}
local id_header = id_headers[method]
local credentials = method:match("^PUT as (.+)$")
if credentials then headers["Authorization"] = credentials end
local keys, query = "/v1/keys/bench/key-", ""
if method:match(" v2$") then keys, query = "/v2/keys/bench/key-", "?quorum=true" end
local is_get = method:match("^GET")
request = function()
  n = n + 1
  if id_header then headers[id_header] = run .. "-" .. n end
  local path = keys .. (n * 7919 % 10000)
  if is_get then return wrk.format("GET", path .. query) end
  return wrk.format("PUT", path, headers, "value=" .. value)
end
"#;

/// The result of a run: the rate of the requests, and their latency.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// The requests per second.
    pub rate: f64,
    /// The 99th percentile of the latency, in milliseconds.
    pub latency: f64,
}

/// Returns the sample with the median rate.
pub fn median(mut samples: Vec<Sample>) -> Sample {
    samples.sort_by(|one, other| one.rate.total_cmp(&other.rate));
    samples[samples.len() / 2]
}

/// The settings of a measurement.
pub struct Load<'a> {
    dir: &'a Path,
    /// The number of runs.
    pub runs: usize,
    /// The seconds of each run.
    pub seconds: usize,
}

impl<'a> Load<'a> {
    /// Reads the settings from the command line and prints a header. The script for `wrk` is
    /// written to this directory.
    pub fn from_args(dir: &'a Path) -> Self {
        let (runs, seconds) = runs_and_seconds();
        println!(
            "{runs} runs of {seconds} s each; median requests/s, 99th percentile of the latency"
        );
        Self { dir, runs, seconds }
    }

    /// Measures one kind of request and prints the median.
    pub fn row(&self, name: &str, method: &str, connections: usize, url: &str) {
        self.rows(&[(name, method, connections, url)]);
    }

    /// Measures several kinds of requests in turn, so that all have the same conditions, and prints
    /// the median of each. A row consists of a name, a method, the number of connections and a URL.
    pub fn rows(&self, rows: &[(&str, &str, usize, &str)]) {
        let mut results = vec![Vec::new(); rows.len()];
        for _ in 0..self.runs {
            for ((_, method, connections, url), results) in rows.iter().zip(&mut results) {
                results.push(self.measure(method, *connections, url));
            }
        }
        for ((name, ..), results) in rows.iter().zip(results) {
            let Sample { rate, latency } = median(results);
            println!("{name:<40} {rate:>9.0}/s  {latency:.1} ms");
        }
    }

    /// Measures one run with a method of [`LOAD`].
    pub fn measure(&self, method: &str, connections: usize, url: &str) -> Sample {
        let script = self.dir.join("load.lua");
        std::fs::write(&script, load_script(method)).unwrap();
        let text = wrk(&script, connections, self.seconds, url);
        assert!(!text.contains("Non-2xx"), "wrk reports failed requests: {text}");
        let rate = word_after(&text, "Requests/sec:").parse().unwrap();
        Sample { rate, latency: milliseconds(&word_after(&text, "\n     99%")) }
    }
}

/// Returns the script for a method of [`LOAD`].
fn load_script(method: &str) -> String {
    LOAD.replace("METHOD", &format!("{method:?}"))
}

/// Returns the number of runs and the seconds of each run from the command line. Both default to 5.
/// Arguments that are not numbers are ignored, since Cargo adds `--bench`.
pub fn runs_and_seconds() -> (usize, usize) {
    let mut numbers =
        std::env::args().skip(1).filter_map(|argument| argument.parse::<usize>().ok());
    (numbers.next().unwrap_or(5), numbers.next().unwrap_or(5))
}

/// Runs `wrk` with a script and returns its output.
pub fn wrk(script: &Path, connections: usize, seconds: usize, url: &str) -> String {
    let output = Command::new("wrk")
        .args(["-t1", &format!("-c{connections}"), &format!("-d{seconds}"), "--latency"])
        .arg("-s")
        .arg(script)
        .arg(url)
        .output()
        .expect("wrk is in PATH");
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the word after a label in the output of `wrk`.
pub fn word_after(text: &str, label: &str) -> String {
    let (_, rest) =
        text.split_once(label).unwrap_or_else(|| panic!("no {label} in the output of wrk: {text}"));
    rest.split_whitespace().next().unwrap().to_owned()
}

/// Parses a duration in the output of `wrk`: `812.00us`, `3.74ms` or `1.02s`.
fn milliseconds(text: &str) -> f64 {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let factor = match &text[digits.len()..] {
        "us" => 1e-3,
        "ms" => 1.0,
        "s" => 1e3,
        unit => panic!("unknown unit {unit} in the output of wrk"),
    };
    digits.parse::<f64>().unwrap() * factor
}

/// Separates the thousands of a number: `12,800`.
pub fn thousands(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
    }
}

/// Returns an HTTP client that accepts any certificate.
fn unverified_client() -> ureq::Agent {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = ureq::tls::TlsConfig::builder().disable_verification(true);
    let tls = tls.unversioned_rustls_crypto_provider(provider).build();
    ureq::Agent::config_builder().tls_config(tls).build().new_agent()
}
