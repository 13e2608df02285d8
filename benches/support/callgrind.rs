//! The number of instructions that a machine executes for a request, counted by callgrind.
//!
//! Counted is what all threads of the process execute in user space while clients send requests:
//! also background tasks, but neither the kernel nor the start. Unlike a time, the number hardly
//! depends on the other load of the computer.
//!
//! Under callgrind, only one thread runs at a time, fifty times slower than usual. So batches differ
//! from those of a normal run: 64 concurrent writes become about two batches.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use etcd_base::util::IS_DEV_BUILD;

use super::sockets::Connections;
use super::{Server, command, program};

/// Leaves timers out as far as possible. They run more often per request where callgrind is slower.
const FEW_TIMERS: [&str; 4] = ["--heartbeat", "10000", "--election", "30000-60000"];

/// The size of a value in bytes.
const VALUE_BYTES: usize = 256;

/// The timeout of a request. The default one is too short for a build of the tests on a busy
/// computer. A release build keeps it, because this parameter takes instructions, too.
const TIMEOUT_QUERY: &str = if IS_DEV_BUILD { "?timeout=60" } else { "" };

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// A linearizable read.
    Get,
    /// A write of 256 bytes.
    Put,
}

/// A machine under callgrind.
pub struct CountedMachine {
    /// The process.
    pub machine: Server,
    /// The file of callgrind. It writes each count into another one, with a number as extension.
    profile: PathBuf,
    counts: usize,
}

impl CountedMachine {
    /// Starts on a data directory.
    ///
    /// # Panics
    ///
    /// If valgrind is not installed.
    pub fn start(dir: &Path) -> Self {
        assert!(is_installed(), "valgrind is missing; install it with apt-get install valgrind");
        let profile = dir.with_extension("callgrind");
        let mut valgrind = command("valgrind");
        // Otherwise the program executes itself again, without valgrind.
        valgrind.env("MALLOC_ARENA_MAX", "1");
        // Without fair scheduling, a thread that waits may be left out for long.
        valgrind.args(["--tool=callgrind", "--instr-atstart=no", "--fair-sched=try"]);
        valgrind.arg(format!("--callgrind-out-file={}", profile.display()));
        valgrind.arg(format!("--log-file={}", dir.with_extension("valgrind").display()));
        valgrind.arg(pipes(&profile));
        valgrind.arg(program()).args(["-c", "0", "-s", "0"]).args(FEW_TIMERS);
        let machine = super::start_command(&mut valgrind, dir);
        let counted = Self { machine, profile, counts: 0 };
        counted.control(&["instrumentation", "on"]);
        counted
    }

    /// Sends a request for each of these keys, with so many in flight at once. Returns the number
    /// of instructions for each.
    pub fn count(&mut self, request: Request, keys: &[u64], in_flight: usize) -> u64 {
        let value = (request == Request::Put).then(|| "v".repeat(VALUE_BYTES));
        let paths = keys.iter().map(|key| format!("/v1/keys/tree/key-{key}{TIMEOUT_QUERY}"));
        let mut clients = Connections::open(&self.machine.url, in_flight);
        // The first request of a connection costs more.
        clients.send(paths.clone().take(in_flight), value.as_deref());
        self.take_count();
        clients.send(paths, value.as_deref());
        self.take_count() / keys.len() as u64
    }

    /// Returns the number of instructions since the last call.
    fn take_count(&mut self) -> u64 {
        self.control(&["dump"]);
        self.counts += 1;
        let path = format!("{}.{}", self.profile.display(), self.counts);
        let profile = std::fs::read_to_string(&path).unwrap();
        let total = profile.lines().find_map(|line| line.strip_prefix("totals: ")).unwrap();
        total.trim().parse().unwrap()
    }

    /// Sends a command to callgrind.
    fn control(&self, words: &[&str]) {
        let mut vgdb = Command::new("vgdb");
        vgdb.arg(format!("--pid={}", self.machine.pid())).arg(pipes(&self.profile)).args(words);
        let output = vgdb.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

/// Returns the flag for the pipes to callgrind. They are beside its file, so that none are left over.
fn pipes(profile: &Path) -> String {
    format!("--vgdb-prefix={}", profile.with_extension("pipe").display())
}

/// Returns whether valgrind runs.
pub fn is_installed() -> bool {
    let mut valgrind = Command::new("valgrind");
    valgrind.arg("--version").stdout(Stdio::null()).status().is_ok_and(|status| status.success())
}
