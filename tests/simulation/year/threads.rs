//! Keeps the simulated time from outrunning the threads of the real log.
//!
//! Otherwise a busy computer would look like a disk that hangs, and its load would decide a run.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::thread;
use std::time::Duration;

const TASKS: &str = "/proc/self/task";

/// The other threads of this process, which must run no other test.
#[derive(Default)]
pub(super) struct Threads {
    /// The file with the state of each. Opening them for each tick would take most of a run.
    states: Vec<File>,
    /// The number of links of [`TASKS`], which changes with the number of threads.
    links: u64,
}

impl Threads {
    /// Waits until all of them sleep.
    pub(super) fn wait_until_idle(&mut self) {
        loop {
            let links = fs::metadata(TASKS).unwrap().nlink();
            if links != self.links {
                *self = Self { states: open_states(), links };
            }
            match self.states.iter().map(is_asleep).find(|it| *it != Some(true)) {
                None => return,
                Some(None) => self.links = 0,
                Some(Some(_)) => thread::sleep(Duration::from_micros(100)),
            }
        }
    }
}

fn open_states() -> Vec<File> {
    let own = fs::read_link("/proc/thread-self").unwrap();
    let all = fs::read_dir(TASKS).unwrap().flatten().map(|thread| thread.path());
    let others = all.filter(|path| path.file_name() != own.file_name());
    others.flat_map(|path| File::open(path.join("stat"))).collect()
}

/// Returns `None` if the thread has ended.
fn is_asleep(state: &File) -> Option<bool> {
    let mut start = [0; 32];
    state.read_exact_at(&mut start, 0).ok()?;
    // As in `4711 (log-writer) S`.
    Some(start[memchr::memrchr(b')', &start)? + 2] == b'S')
}
