//! Shared parts of the benchmarks: the program to measure, and a machine that runs it.
//!
//! The environment variable `ETCD_BIN` names another program to measure, for example to compare two
//! builds.
#![allow(dead_code, reason = "each benchmark uses only a part")]
#![allow(clippy::unwrap_used, reason = "a benchmark that cannot run stops")]
#![allow(unreachable_pub, reason = "several benchmarks share this")]

pub mod callgrind;
pub mod delay;
pub mod process;
pub mod sockets;
pub mod wrk;

use std::ffi::{OsStr, OsString};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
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
        Self::start_command(command(program()).args(["-c", "0", "-s", "0"]), dir)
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
        while ureq::get(format!("{url}/health")).call().is_err() {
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

    /// Returns whether the machine is the leader.
    pub fn leads(&self) -> bool {
        // The request fails while there is no leader.
        ureq::get(format!("{}/leader", self.url)).call().is_ok_and(|mut leader| {
            let leader = leader.body_mut().read_to_string().unwrap();
            leader.trim_end() == format!("http://{}", self.peer)
        })
    }

    /// Sends a signal, like `-STOP`.
    pub fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
    }

    /// Stops the process and waits until it has ended.
    pub fn stop(mut self) {
        self.signal("-TERM");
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

/// Returns the number of runs and the seconds of each run from the command line. Both default to 5.
/// Arguments that are not numbers are ignored, since Cargo adds `--bench`.
pub fn runs_and_seconds() -> (usize, usize) {
    let mut numbers =
        std::env::args().skip(1).filter_map(|argument| argument.parse::<usize>().ok());
    (numbers.next().unwrap_or(5), numbers.next().unwrap_or(5))
}

/// Separates the thousands of a number: `12,800`.
pub fn thousands(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
    }
}

/// Shows the median of a figure in several rounds. If a round has that of another store after it, shows the
/// round with the median ratio: the figure, the ratio, and the other one.
pub fn shown_median(mut rounds: Vec<Vec<f64>>) -> String {
    let rank = |round: &[f64]| round[0] / round.get(1).unwrap_or(&1.0);
    rounds.sort_by(|one, other| rank(one).total_cmp(&rank(other)));
    let short = |figure: f64| format!("{figure:.*}", usize::from(figure < 100.0));
    match rounds[rounds.len() / 2][..] {
        [this, other] => format!("{}: **{:.2}** of {}", short(this), this / other, short(other)),
        ref alone => short(alone[0]),
    }
}
