//! The services of macOS. Where only unsafe code could call the kernel, a program of the system is asked.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Pid;
use rustix::time::{ClockId, clock_gettime};
use tokio::net::TcpStream;
use tokio::signal::unix::SignalKind;
use tokio::time::{Instant, sleep_until};

use super::FileSystemKind;

/// Returns the host name of this computer; an empty text if it is unknown.
pub fn host_name() -> String {
    output_of("/bin/hostname", &[])
}

/// Returns the time since this computer has booted, including its suspensions. Here, `CLOCK_MONOTONIC`
/// continues during sleep, and `Instant` reads `CLOCK_UPTIME_RAW`, which does not.
pub(crate) fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// Does nothing: there is no such advice.
pub fn start_writeback(_file: &File, _offset: u64) {}

/// Returns the memory of this computer, in bytes.
pub(crate) fn total_memory() -> Option<u64> {
    output_of("/usr/sbin/sysctl", &["-n", "hw.memsize"]).parse().ok()
}

/// Does nothing: only the first process adopts orphans.
pub fn adopt_orphans() {}

/// Returns the child processes of a process; none if it has ended.
pub fn children_of(id: Pid) -> Vec<Pid> {
    let children = output_of("/usr/bin/pgrep", &["-P", &id.to_string()]);
    children.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect()
}

/// Returns when a process has started, as a text to compare; `None` if it does not exist.
pub fn start_time_of(id: Pid) -> Option<String> {
    let time = output_of("/bin/ps", &["-o", "lstart=", "-p", &id.to_string()]);
    if time.is_empty() { None } else { Some(time) }
}

/// Returns whether this process ignores a signal, as after `nohup`. A handler ends that for good.
pub fn is_signal_ignored(kind: SignalKind) -> bool {
    // A shell inherits that, and then cannot trap the signal.
    let number = kind.as_raw_value();
    let script = format!("trap exit {number}; kill -{number} $$; echo ignored");
    output_of("/bin/sh", &["-c", &script]) == "ignored"
}

/// Creates a file without a name. It is in the temporary directory.
pub fn unnamed_file() -> io::Result<File> {
    tempfile::tempfile()
}

/// Does nothing, since all threads of a process have one nice value.
pub fn lower_thread_priority(_nice: i32) {}

/// Does nothing, so a connection whose data is not acknowledged lasts until TCP gives up.
pub fn set_send_timeout(_stream: &TcpStream, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Does nothing, so the kernel buffers as much as it likes.
pub fn limit_unsent_bytes(_stream: &TcpStream, _bytes: u32) {}

/// Returns a path that starts this program again.
pub fn own_program() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// A timer of tokio, which is about a millisecond late.
pub struct Timer;

impl Timer {
    pub fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn wait_until(&self, due: Instant) {
        sleep_until(due).await;
    }
}

/// Returns what a program prints; an empty text if it cannot be run.
fn output_of(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).stderr(Stdio::null()).output();
    output.map_or_default(|it| String::from_utf8_lossy(&it.stdout).trim().to_owned())
}

/// Returns the kind of the file system with a directory.
pub fn file_system_kind(_dir: &Path) -> FileSystemKind {
    FileSystemKind::Other
}

/// No file system here needs it.
pub fn sync_file_system(_dir: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
