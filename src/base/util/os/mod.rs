//! What differs between Linux and macOS. Both files have the same items.
//!
//! Not here: syncs. On macOS, `fsync` leaves the data in the cache of the drive, but `File::sync_all` and
//! `File::sync_data` use `F_FULLFSYNC` there. This program and okaywal sync only with these two.

mod file_system;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod macos;

pub use file_system::FileSystemKind;
#[cfg(target_os = "linux")]
pub use linux::{
    Timer, adopt_orphans, children_of, file_system_kind, host_name, is_signal_ignored,
    limit_unsent_bytes, lower_thread_priority, own_program, set_send_timeout, start_time_of,
    start_writeback, sync_file_system, unnamed_file,
};
#[cfg(target_os = "linux")]
pub(crate) use linux::{total_memory, uptime};
#[cfg(not(target_os = "linux"))]
pub use macos::{
    Timer, adopt_orphans, children_of, file_system_kind, host_name, is_signal_ignored,
    limit_unsent_bytes, lower_thread_priority, own_program, set_send_timeout, start_time_of,
    start_writeback, sync_file_system, unnamed_file,
};
#[cfg(not(target_os = "linux"))]
pub(crate) use macos::{total_memory, uptime};

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _, Write as _};
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use rustix::process::{Pid, getpid};
    use tokio::time::Instant;

    use super::*;
    use crate::util::timeout;

    #[test]
    fn computer_has_a_name_and_memory() {
        assert!(!host_name().is_empty() && !host_name().contains('\n'));
        assert!(total_memory().is_some_and(|bytes| bytes > 64 << 20));
    }

    #[test]
    fn uptime_advances() {
        let before = uptime();
        std::thread::sleep(Duration::from_millis(2));
        assert!(uptime() > before);
    }

    #[test]
    fn unnamed_file_keeps_its_bytes() {
        let (mut file, mut text) = (unnamed_file().unwrap(), String::new());
        file.write_all(b"value").and_then(|()| file.rewind()).unwrap();
        file.read_to_string(&mut text).unwrap();
        assert_eq!(text, "value");
    }

    #[test]
    fn child_process_of_any_thread_is_listed() {
        let thread = std::thread::spawn(|| {
            let mut cat = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
            let id = Pid::from_child(&cat);
            // The list may have a gap while another test reaps a process.
            let is_listed = (0..100).any(|_| children_of(getpid()).contains(&id));
            cat.wait().unwrap();
            is_listed
        });
        assert!(thread.join().unwrap());
    }

    #[tokio::test]
    async fn timer_is_never_early() {
        timeout::begin();
        let timer = Timer::new().unwrap();
        for micros in [300, 0, 2000] {
            let due = Instant::now() + Duration::from_micros(micros);
            timer.wait_until(due).await;
            assert!(Instant::now() >= due);
        }
    }
}
