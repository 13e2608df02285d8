//! The lock of a data directory, which keeps all other processes out while one writes.
//!
//! | process | lock |
//! |---|---|
//! | a machine, or a tool that writes | exclusive |
//! | a tool that reads | shared; none if the file system does not support locks |
//! | a check whether a machine runs there | shared, for an instant; the others retry meanwhile |

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::{Duration, Instant};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::if_found;
use etcd_log::IoError;

use super::data_dir::DataDirError;

/// How long [`is_in_use`] may hold the lock on a busy computer.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// The interval between attempts to lock.
const PAUSE: Duration = Duration::from_millis(5);

/// Locks an open lock file, or fails if another process holds it.
pub(super) fn lock_now(lock: &File, dir: &Path) -> Result<(), DataDirError> {
    retry(|| lock.try_lock(), dir)
}

fn retry(try_lock: impl Fn() -> Result<(), TryLockError>, dir: &Path) -> Result<(), DataDirError> {
    let begun = Instant::now();
    loop {
        match try_lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) if begun.elapsed() < PROBE_TIMEOUT => {
                std::thread::sleep(PAUSE);
            }
            Err(TryLockError::WouldBlock) => return Err(DataDirError::InUse(dir.to_owned())),
            Err(TryLockError::Error(error)) => return Err(IoError::at("lock", dir)(error).into()),
        }
    }
}

/// Locks a directory for reading. A copy of a data directory may lack a lock file.
pub(super) fn lock_to_read(dir: &Path) -> Result<Option<File>, DataDirError> {
    let path = dir.join("LOCK");
    let opened = if_found(File::open(&path));
    let Some(lock) = opened.map_err(IoError::at("read", &path))? else { return Ok(None) };
    match retry(|| lock.try_lock_shared(), dir) {
        Err(DataDirError::Io(error)) => {
            // Reading is harmless. At worst it sees a log that is being written.
            tracing::warn!("reading without a lock: {}", ErrorChain(&error));
            tracing::warn!("stop any machine that runs on this directory first");
        }
        locked => locked?,
    }
    Ok(Some(lock))
}

/// Returns whether a process that writes, such as a running machine, has locked a directory.
pub fn is_in_use(dir: &Path) -> bool {
    let lock = File::open(dir.join("LOCK"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}
