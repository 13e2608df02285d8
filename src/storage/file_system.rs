//! The free space of a real file system, also where `statvfs` does not tell it. All of it blocks.
//!
//! | the file system | what is done about it |
//! |---|---|
//! | reports no size | the free space is unknown |
//! | frees space only at its next commit, as btrfs does | it is made to commit once little is free |
//! | has a quota that it does not report | a *probe* allocates space ahead of the directory, and frees it at once |
//!
//! Once a probe has met a quota, the volume counts as that small.
//!
//! *Limits*: a probe needs `fallocate`. It does not see what other programs take of the same quota later. While it
//! meets the quota, another write may meet it too.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use std::{fs, io};

use bytesize::ByteSize;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::time::Instant;

use crate::util::lock::lock;
use crate::util::os::{self, FileSystemKind};

/// How many reserves a probe allocates, and below how many btrfs has to commit. The fastest writers take less than
/// that between two checks.
const RESERVES_AHEAD: u64 = 4;

/// The number of times that the size of a probe is halved, to find what a quota leaves.
const BISECTIONS: u32 = 4;

/// The interval at which a machine that refuses writes looks whether its quota was raised.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);

/// The file system of a data directory.
#[derive(Debug)]
pub(super) struct FileSystem {
    dir: PathBuf,
    kind: FileSystemKind,
    reserve: u64,
    probed: Mutex<Probed>,
}

/// What the probes have found.
#[derive(Clone, Copy, Debug, Default)]
struct Probed {
    /// The size that the directory can reach, if a quota limits that.
    quota: Option<u64>,
    /// The size of the directory at the last probe; `None` before the first.
    size: Option<u64>,
    at: Option<Instant>,
    /// The most free space since the directory was last measured. Until that falls, it has not grown.
    free: u64,
}

impl FileSystem {
    pub(super) fn of(dir: &Path, reserve: u64) -> Self {
        let kind = os::file_system_kind(dir);
        Self { dir: dir.to_owned(), kind, reserve, probed: Mutex::default() }
    }

    /// Returns the free bytes, and the size of the volume.
    pub(super) fn measure(&self) -> io::Result<(u64, u64)> {
        let (free, total) = measure_file_system(&self.dir)?;
        let Some(quota) = lock(&self.probed).quota else { return Ok((free, total)) };
        Ok((free.min(quota.saturating_sub(bytes_in(&self.dir))), total.min(quota)))
    }

    /// Makes the next measurement true. `is_low` says whether writes are refused.
    pub(super) fn refresh(&self, is_low: bool) {
        let Ok((free, _)) = measure_file_system(&self.dir) else { return };
        if self.kind == FileSystemKind::Btrfs && free < self.ahead() {
            // If that fails, so will the next write, with an error of its own.
            let _committed = os::sync_file_system(&self.dir);
        }

        // In memory, a probe would count as memory of this process. Beyond a limit of file sizes, it would end it.
        if self.kind != FileSystemKind::InMemory && getrlimit(Resource::Fsize).current.is_none() {
            let before = *lock(&self.probed);
            let after = self.probe_if_due(before, free, is_low);
            *lock(&self.probed) = after;
            if let (None, Some(quota)) = (before.quota, after.quota) {
                tracing::warn!(
                    "a disk quota limits the data directory to about {}",
                    ByteSize(quota)
                );
            }
        }
    }

    fn ahead(&self) -> u64 {
        self.reserve.saturating_mul(RESERVES_AHEAD)
    }

    fn probe_if_due(&self, last: Probed, free: u64, is_low: bool) -> Probed {
        let has_waited = last.at.is_some_and(|at| at.elapsed() >= RAISE_INTERVAL);
        let may_be_raised = is_low && last.quota.is_some() && has_waited;
        let may_have_grown = free.saturating_add(self.reserve / 4) < last.free;
        if last.size.is_some() && !may_be_raised && !may_have_grown {
            return Probed { free: free.max(last.free), ..last };
        }

        let size = bytes_in(&self.dir);
        // Other programs must not notice it.
        let ahead = self.ahead().min(free / 2);
        let quota = match last.quota {
            // Half of what should be left, so that it does not meet the quota each time.
            Some(quota) if !may_be_raised => {
                let half = ahead.min(quota.saturating_sub(size) / 2);
                self.room_below(half).map_or(last.quota, |room| Some(size + room))
            }
            // A directory that has stopped growing needs none.
            None if last.size.is_some_and(|then| size < then.saturating_add(self.reserve)) => {
                return Probed { free, ..last };
            }
            Some(_) | None => self.room_below(ahead).map(|room| size + room),
        };
        Probed { quota, size: Some(size), at: Some(Instant::now()), free }
    }

    /// Returns about how many bytes a quota leaves, if that is fewer than these.
    fn room_below(&self, bytes: u64) -> Option<u64> {
        if !self.exceeds_quota(bytes) {
            return None;
        }
        let mut fitting = 0;
        let mut exceeding = bytes;
        for _ in 0..BISECTIONS {
            let middle = u64::midpoint(fitting, exceeding);
            if self.exceeds_quota(middle) {
                exceeding = middle;
            } else {
                fitting = middle;
            }
        }
        Some(fitting)
    }

    /// The file has no name, so a crash leaves nothing. Other errors say nothing of a quota.
    fn exceeds_quota(&self, bytes: u64) -> bool {
        match tempfile::tempfile_in(&self.dir) {
            Ok(file) => fallocate(&file, FallocateFlags::empty(), 0, bytes) == Err(Errno::DQUOT),
            Err(error) => error.kind() == io::ErrorKind::QuotaExceeded,
        }
    }
}

/// Returns the free bytes and the size of the volume with a directory, as it reports them.
pub(crate) fn measure_file_system(dir: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(dir)?;
    // Such as ramfs, and some file systems in user space or on the network.
    if disk.f_blocks == 0 {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system reports no size"));
    }
    // As with `df`, the blocks that only root may use do not count.
    let total = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_add(disk.f_bavail);
    Ok((disk.f_bavail.saturating_mul(disk.f_frsize), total.saturating_mul(disk.f_frsize)))
}

/// Returns the size of all files in and below a directory.
fn bytes_in(dir: &Path) -> u64 {
    let mut bytes = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        // It may be deleted meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { bytes_in(&entry.path()) } else { metadata.len() };
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_space_of_a_real_disk_is_known() {
        let (free, total) = measure_file_system(&std::env::temp_dir()).unwrap();
        assert!((1..=total).contains(&free));
    }
}
