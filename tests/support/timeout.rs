//! A timeout for each test, which names a test that hangs.
//!
//! A test can only be ended by aborting its process, which also ends the other tests in it and the
//! processes they started. So the limit is much longer than any test takes.
//!
//! The limit applies once `begin` is called. Tests with a tokio runtime and golden scripts call it
//! in their first line (`tests/tidy.rs` reports those that do not). The others call it through
//! shared code that starts a process or opens a log.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "no state depends on how long a test may take")]
#![allow(unreachable_pub, reason = "several test programs share this")]

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::process::{Command, abort};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;
use std::{env, fs, thread};

/// The default limit.
const TIMEOUT: Duration = Duration::from_mins(10);

/// The environment variable with another limit, in seconds.
pub const TIMEOUT_VARIABLE: &str = "TEST_LIMIT";

thread_local! {
    /// Disconnects when the thread ends.
    static RUNNING: RefCell<Option<Sender<()>>> = const { RefCell::new(None) };
}

/// Starts the timeout of the test in this thread. Where one thread runs several tests, each call
/// restarts it.
pub fn begin() {
    if is_benchmark() {
        return;
    }
    let test = thread::current().name().unwrap_or("a thread of a test").to_owned();
    let seconds = env::var(TIMEOUT_VARIABLE).map(|seconds| seconds.parse().unwrap());
    let timeout = seconds.map_or(TIMEOUT, Duration::from_secs);
    let (running, ended) = mpsc::channel();
    RUNNING.set(Some(running));
    thread::spawn(move || {
        if ended.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
            end(&test, timeout);
        }
    });
}

/// Returns whether `cargo bench` runs this program, which then has no timeout.
pub fn is_benchmark() -> bool {
    env::args().any(|argument| argument == "--bench")
}

fn end(test: &str, timeout: Duration) {
    // `eprintln!` would be captured, and only shown for tests that fail.
    let _written = writeln!(io::stderr(), "\n{test} hangs: it has run for more than {timeout:?}");
    for process in started() {
        let group = format!("-{process}");
        let _ended = Command::new("kill").args(["-KILL", "--", &process, &group]).output();
    }
    abort();
}

/// The child processes of this one. Most lead a process group with their own children.
fn started() -> Vec<String> {
    let parent = std::process::id().to_string();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = processes.filter_map(|process| process.file_name().into_string().ok());
    let is_ours = |number: &String| {
        let stat = fs::read_to_string(format!("/proc/{number}/stat")).unwrap_or_default();
        // The name is in parentheses and may contain any character. The state and the parent follow
        // it.
        let after_name = stat.rsplit(')').next().unwrap_or_default();
        after_name.split_whitespace().nth(1) == Some(&parent)
    };
    numbers.filter(is_ours).collect()
}
