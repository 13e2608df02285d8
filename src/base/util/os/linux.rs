//! The services of Linux.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Advice, MemfdFlags, fadvise, memfd_create};
use rustix::process::{Pid, getpid, set_child_subreaper};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, clock_gettime,
    timerfd_create, timerfd_settime,
};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::TcpStream;
use tokio::signal::unix::SignalKind;
use tokio::time::Instant;

use super::FileSystemKind;

/// Returns the host name of this computer; an empty text if it is unknown.
pub fn host_name() -> String {
    fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Returns the time since this computer has booted, including its suspensions.
pub(crate) fn uptime() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Begins to write a file to the disk from an offset on, and does not wait. Pages that are there already leave the cache.
pub fn start_writeback(file: &File, offset: u64) {
    let _only_advice = fadvise(file, offset, None, Advice::DontNeed);
}

/// Returns the memory of this computer, in bytes.
pub(crate) fn total_memory() -> Option<u64> {
    let meminfo = fs::read_to_string("/proc/meminfo").ok()?;
    let kilobytes = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kilobytes: u64 = kilobytes.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes << 10)
}

/// Makes this process the parent of each descendant whose parent ends, unless an emulator refuses that.
pub fn adopt_orphans() {
    let _unchanged = set_child_subreaper(Some(getpid()));
}

/// Returns the child processes of a process; none if it has ended.
pub fn children_of(id: Pid) -> Vec<Pid> {
    let Some(dir) = process_dir(id) else { return Vec::new() };
    let Ok(threads) = fs::read_dir(dir.join("task")) else { return Vec::new() };
    let mut children = Vec::new();
    // Each thread lists only those that it has started.
    for thread in threads.flatten() {
        let listed = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(listed.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)));
    }
    children
}

/// Returns when a process has started, as a text to compare; `None` if it does not exist.
pub fn start_time_of(id: Pid) -> Option<String> {
    let stat = fs::read(process_dir(id)?.join("stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // It is field 22. Field 2 is the name in parentheses, which may contain any byte.
    let (_, from_third) = stat.rsplit_once(") ")?;
    from_third.split(' ').nth(22 - 3).map(str::to_owned)
}

/// Returns the directory of a process; `None` if `/proc` is missing, or has the ids of another namespace.
fn process_dir(id: Pid) -> Option<PathBuf> {
    let own_id = fs::read_link("/proc/self").ok()?;
    if own_id.to_str()? != getpid().to_string() {
        return None;
    }
    Some(PathBuf::from(format!("/proc/{id}")))
}

/// Returns whether this process ignores a signal, as after `nohup`. A handler ends that for good.
pub fn is_signal_ignored(kind: SignalKind) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (kind.as_raw_value() - 1)) != 0)
}

/// Creates a file without a name. It is in memory.
pub fn unnamed_file() -> io::Result<File> {
    Ok(memfd_create("value", MemfdFlags::CLOEXEC)?.into())
}

/// Raises the nice value of this thread, if that is permitted.
pub fn lower_thread_priority(nice: i32) {
    let _unchanged = rustix::process::nice(nice);
}

/// Ends a connection if sent data is not acknowledged for so long.
pub fn set_send_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
}

/// Lets a write wait while so many bytes are not sent yet, if the kernel supports that.
pub fn limit_unsent_bytes(stream: &TcpStream, bytes: u32) {
    let _unchanged = SockRef::from(stream).set_tcp_notsent_lowat(bytes);
}

/// Returns a path that starts this program again, also after an upgrade has replaced its file.
pub fn own_program() -> io::Result<PathBuf> {
    let path = PathBuf::from("/proc/self/exe");
    // A chroot may have no /proc.
    let name = |error| std::env::args_os().next().map(PathBuf::from).ok_or(error);
    path.symlink_metadata().map(|_| path).or_else(name)
}

/// A timer with the resolution of the kernel. Those of tokio are about a millisecond late.
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    #[expect(deprecated, reason = "its successor is unsafe, for types that are no `OwnedFd`")]
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        Ok(Self(AsyncFd::with_interest(timer, Interest::READABLE)?))
    }

    pub async fn wait_until(&self, due: Instant) {
        let wait = due.saturating_duration_since(Instant::now());
        if wait.is_zero() {
            return;
        }
        let it_value = Timespec::try_from(wait).expect("requests are due within years");
        let when = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
        // This also resets a timer that has fired, so that it need not be read.
        let set = timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &when);
        set.expect("the time is valid");
        let fired = self.0.readable().await;
        fired.expect("the runtime runs as long as its tasks").clear_ready();
    }
}

/// Returns the kind of the file system with a directory.
pub fn file_system_kind(dir: &Path) -> FileSystemKind {
    // The type of these magic numbers differs between architectures.
    match rustix::fs::statfs(dir).map(|it| i128::from(it.f_type)) {
        Ok(0x9123_683e) => FileSystemKind::Btrfs,
        Ok(0x0102_1994) => FileSystemKind::InMemory,
        Ok(0x2fc1_2fc1) => FileSystemKind::Zfs,
        Ok(_) | Err(_) => FileSystemKind::Other,
    }
}

/// Makes the file system with a directory write and commit all its changes.
pub fn sync_file_system(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}
