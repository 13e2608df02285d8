//! Failing disks: the process exits with the cause in its last log line, and has all acknowledged
//! writes after a restart.
//!
//! strace injects the faults.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::support::require::{STRACE, require};
use crate::support::{Server, etcd};

/// Small segments and frequent checkpoints, so that many files are sealed.
const ARGS: [&str; 8] =
    ["-c", "0", "-s", "0", "--segment-bytes", "65536", "--checkpoint-bytes", "20000"];

/// A fault to inject.
struct Fault {
    /// The system call that fails.
    call: &'static str,
    /// The file or directory on which it fails.
    path: &'static str,
    /// The error it returns.
    error: &'static str,
    /// The number of the first call that fails, counted per thread.
    from: u32,
}

/// Starts the server under strace, which injects the fault.
fn start_with_fault(dir: &Path, fault: &Fault) -> Server {
    let Fault { call, path, error, from } = fault;
    let mut command = Command::new("strace");
    command
        .args(["-f", "-o", "/dev/null", "-e"])
        .arg(format!("inject={call}:error={error}:when={from}+"))
        .arg("-P")
        .arg(dir.join(path))
        .arg(env!("CARGO_BIN_EXE_etcd"))
        .args(ARGS)
        .arg("-d")
        .arg(dir)
        .stdin(Stdio::null())
        .stderr(Stdio::piped());
    Server::start_command(&mut command)
}

/// Writes until the process ends. Returns the last acknowledged value.
fn write_until_exit(server: &Server) -> usize {
    let url = format!("{}/v1/keys/a", server.url);
    let mut acknowledged = 0;
    for value in 1..10_000 {
        match ureq::post(&url).send_form([("value", &*value.to_string())]) {
            Ok(_) => acknowledged = value,
            Err(_) => return acknowledged,
        }
    }
    panic!("the process continues with a failing disk");
}

/// Injects a fault while the process serves, and checks its last log line and the state after a
/// restart.
fn assert_fault_stops_the_process_without_loss(fault: &Fault, expected: &str) {
    require(&STRACE);
    let dir = TempDir::new().unwrap();
    let mut server = start_with_fault(dir.path(), fault);
    let acknowledged = write_until_exit(&server);
    assert!(acknowledged > 3, "{acknowledged}");
    assert_eq!(server.wait().code(), Some(1));
    let lines = server.remaining_log();
    assert!(lines.last().unwrap().contains(expected), "{lines:#?}");

    let server = Server::start_with(dir.path(), &ARGS);
    let line: serde_json::Value = serde_json::from_str(&server.get("/v1/keys/a").body).unwrap();
    let value: usize = line["value"].as_str().unwrap().parse().unwrap();
    // The write that failed may still have reached the disk.
    assert!((acknowledged..=acknowledged + 1).contains(&value), "{value} after {acknowledged}");
}

#[test]
#[ignore = "slow_machine: needs strace"]
fn process_exits_when_fsync_of_a_commit_fails() {
    let fault = Fault { call: "fdatasync", path: "wal/wal-1", error: "EIO", from: 30 };
    let words = "wal/wal-1: Input/output error (os error 5)";
    assert_fault_stops_the_process_without_loss(&fault, words);
}

#[test]
#[ignore = "slow_machine: needs strace"]
fn process_exits_when_a_write_finds_the_disk_full() {
    // strace counts per thread. The thread that creates a segment first fills it with zeros, which
    // takes this many writes.
    let fault = Fault { call: "write", path: "wal/wal-1", error: "ENOSPC", from: 35 };
    let words = "wal/wal-1: No space left on device (os error 28)";
    assert_fault_stops_the_process_without_loss(&fault, words);
}

#[test]
#[ignore = "slow_machine: needs strace"]
fn process_exits_when_fsync_of_a_sealed_file_fails() {
    let fault = Fault { call: "fsync", path: "archive/draft.tmp", error: "EIO", from: 2 };
    let words = "cannot sync";
    assert_fault_stops_the_process_without_loss(&fault, words);
}

#[test]
#[ignore = "slow_machine: needs strace"]
fn process_exits_when_rename_of_a_sealed_file_fails() {
    let fault = Fault { call: "rename", path: "archive/draft.tmp", error: "EIO", from: 2 };
    let words = "archive/draft.tmp: Input/output error (os error 5)";
    assert_fault_stops_the_process_without_loss(&fault, words);
}

#[test]
#[ignore = "slow_machine: needs strace"]
fn process_exits_when_fsync_of_the_archive_fails() {
    // One sync at the start, and one for each sealed file.
    let fault = Fault { call: "fsync", path: "archive", error: "EIO", from: 3 };
    let words = "archive: Input/output error (os error 5)";
    assert_fault_stops_the_process_without_loss(&fault, words);
}

/// A file whose directory is not synced can be gone after a power loss.
#[test]
#[ignore = "slow_machine: needs strace"]
fn keys_and_revocations_are_not_reported_as_written_unless_their_directory_is_synced() {
    require(&STRACE);
    let dir = TempDir::new().unwrap();
    for args in [&["cert", "init"][..], &["cert", "client", "alice"]] {
        assert!(etcd(args).current_dir(dir.path()).output().unwrap().status.success());
    }
    for line in ["cert revoke alice", "cert client bob", "backup keygen certs/backup.key"] {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "-e", "inject=fsync:error=EIO", "-P"]);
        strace.arg(dir.path().join("certs")).arg(env!("CARGO_BIN_EXE_etcd")).args(line.split(' '));
        let output = strace.current_dir(dir.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("cannot sync certs"), "{line}: {error}");
    }
}
