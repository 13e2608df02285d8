//! The timeout of tests.

use std::fs;
use std::process::{Command, Stdio};

use crate::support::eventually;
use crate::support::timeout::{TIMEOUT_VARIABLE, begin};

/// The environment variable that makes this test hang, and names the file for the id of its child
/// process.
const HANGS: &str = "TEST_HANGS";

#[test]
fn hanging_test_is_named_and_its_child_processes_are_killed() {
    if let Some(note) = std::env::var_os(HANGS) {
        let mut started = Command::new("sleep").arg("1000").stdout(Stdio::null()).spawn().unwrap();
        fs::write(note, started.id().to_string()).unwrap();
        begin();
        started.wait().unwrap();
        // The child was just killed, and this process is about to be aborted.
        loop {
            std::thread::park();
        }
    }
    let name = "program::timeout::hanging_test_is_named_and_its_child_processes_are_killed";
    let dir = tempfile::TempDir::new().unwrap();
    let note = dir.path().join("started");
    let mut hanging = Command::new(std::env::current_exe().unwrap());
    hanging.args([name, "--exact", "--test-threads=2"]).stdin(Stdio::null());
    let output = hanging.env(HANGS, &note).env(TIMEOUT_VARIABLE, "0").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(printed.contains(&format!("{name} hangs: it has run for more than 0ns")), "{printed}");
    assert!(!output.status.success());
    let started = fs::read_to_string(note).unwrap();
    // A process that has ended but was not reaped has a directory without a command line.
    let command = format!("/proc/{started}/cmdline");
    eventually("the child process ends", || fs::read(&command).unwrap_or_default().is_empty());
}
