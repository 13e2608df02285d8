//! The free space of a real file system, also where `statvfs` does not tell it. All of it blocks.
//!
//! | the file system | what is done about it |
//! |---|---|
//! | reports no size | the free space is unknown |
//! | frees space only at its next commit, as btrfs does | it is made to commit once little is free |
//! | has a quota that it does not report | a *probe* allocates space ahead of the directory, and frees it at once |
//! | has such a quota, and cannot allocate without writing | a start writes a small probe, so it does not fail as the last run did |
//!
//! Once a probe has met a quota, the volume counts as that small.
//!
//! Other files under the same quota therefore shorten the history. A raised quota is noticed within seconds while
//! writes are refused, and otherwise at the next start.
//!
//! Without `fallocate`, and on ZFS, only a start with less than 32 MiB left finds the quota. So the process ends when
//! it first reaches the quota. After a restart it keeps within the quota, but forgets it at the restart after that.
//! On tmpfs, or with a `ulimit -f` below the size of a probe, no quota is found.
//!
//! *Limits*: a probe does not see what other programs take of the same quota later. While it meets the quota,
//! another write may meet it too.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use bytesize::ByteSize;
use etcd_base::util::lock::lock;
use etcd_base::util::os::{self, FileSystemKind};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::process::{Resource, getrlimit};
use tokio::time::Instant;

/// How many reserves a probe allocates, and below how many btrfs has to commit. The fastest writers take less than
/// that between two checks.
const RESERVES_AHEAD: u64 = 4;

/// The number of times that the size of a probe is halved, to find what a quota leaves.
const BISECTIONS: u32 = 4;

/// The interval at which a machine that refuses writes looks whether its quota was raised.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);

/// The largest probe that is written. It delays the start.
const MAX_WRITTEN_BYTES: u64 = 32 << 20;

/// It is written in pieces of this size.
const PIECE_BYTES: usize = 1 << 20;

/// The file system of a data directory.
#[derive(Debug)]
pub(super) struct FileSystem {
    dir: PathBuf,
    kind: FileSystemKind,
    reserve: u64,
    probing: Probing,
    /// It is locked during a probe, whose space no measurement may count as used.
    probed: Mutex<Probed>,
    /// The size of the temporary files that have no name in the directory.
    pub(super) unnamed_bytes: AtomicU64,
}

/// How a quota is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probing {
    Allocating,
    WritingAtStart,
    Never,
}

impl Probing {
    fn of(dir: &Path, kind: FileSystemKind, reserve: u64) -> Self {
        let max_file = getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX);
        let max_probe = reserve.saturating_mul(RESERVES_AHEAD);
        // In memory, a probe would count as memory of this process. Beyond a limit of file sizes, it would fail.
        if kind == FileSystemKind::InMemory || max_file < max_probe {
            return Self::Never;
        }
        let is_unsupported = |error: io::Error| error.kind() == io::ErrorKind::Unsupported;
        if kind == FileSystemKind::Zfs || allocate_probe(dir, 1).is_err_and(is_unsupported) {
            return Self::WritingAtStart;
        }
        Self::Allocating
    }
}

/// What the probes have found.
#[derive(Clone, Copy, Debug, Default)]
struct Probed {
    /// The size that the directory can reach, if a quota limits that.
    quota: Option<u64>,
    /// The size of the directory at the last probe.
    size: u64,
    /// When a probe has last looked for the quota.
    searched: Option<Instant>,
    /// The most free space since the directory was last measured. Until that falls, it has not grown.
    free: u64,
}

impl Probed {
    fn is_search_due(&self, is_low: bool) -> bool {
        let Some(searched) = self.searched else { return true };
        is_low && self.quota.is_some() && searched.elapsed() >= RAISE_INTERVAL
    }
}

impl FileSystem {
    pub(crate) fn of(dir: &Path, reserve: u64) -> Self {
        let kind = os::file_system_kind(dir);
        Self {
            dir: dir.to_owned(),
            kind,
            reserve,
            probing: Probing::of(dir, kind, reserve),
            probed: Mutex::default(),
            unnamed_bytes: AtomicU64::new(0),
        }
    }

    /// Returns the free bytes, and the size of the volume.
    pub(crate) fn measure(&self) -> io::Result<(u64, u64)> {
        let probed = lock(&self.probed);
        let (free, total) = measure_file_system(&self.dir)?;
        let Some(quota) = probed.quota else { return Ok((free, total)) };
        Ok((free.min(quota.saturating_sub(self.size())), total.min(quota)))
    }

    /// Makes the next measurement true. `is_low` says whether writes are refused.
    pub(crate) fn refresh(&self, is_low: bool) {
        let Ok((free, _)) = measure_file_system(&self.dir) else { return };
        if self.kind == FileSystemKind::Btrfs && free < self.ahead() {
            // If that fails, so will the next write, with an error of its own.
            let _committed = os::sync_file_system(&self.dir);
        }

        let mut probed = lock(&self.probed);
        let last = *probed;
        *probed = match self.probing {
            Probing::Allocating if last.is_search_due(is_low) => self.search(last, free),
            Probing::Allocating => self.follow_growth(last, free),
            Probing::WritingAtStart if last.searched.is_none() => self.search_by_writing(free),
            Probing::WritingAtStart | Probing::Never => last,
        };
        if let (None, Some(quota)) = (last.quota, probed.quota) {
            tracing::warn!("a disk quota limits the data directory to about {}", ByteSize(quota));
        }
    }

    /// Returns the size of the directory.
    fn size(&self) -> u64 {
        bytes_in(&self.dir) + self.unnamed_bytes.load(Ordering::Relaxed)
    }

    fn ahead(&self) -> u64 {
        self.reserve.saturating_mul(RESERVES_AHEAD)
    }

    /// Returns the size of the largest probe. Other programs must not notice it.
    fn max_probe(&self, free: u64) -> u64 {
        self.ahead().min(free / 2)
    }

    /// Looks for a quota, or whether the known one was raised.
    fn search(&self, last: Probed, free: u64) -> Probed {
        let size = self.size();
        let max = self.max_probe(free);
        let precision = max >> BISECTIONS;
        let is_raised = |quota: u64| {
            let beyond_it = quota.saturating_sub(size) + precision;
            allocate_probe(&self.dir, beyond_it.min(max)).is_ok()
        };
        let quota = match last.quota {
            Some(quota) if !is_raised(quota) => Some(quota),
            Some(_) | None => self.room_below(max).map(|room| size + room),
        };
        Probed { quota, size, searched: Some(Instant::now()), free }
    }

    /// Looks whether a quota is nearly used up.
    fn search_by_writing(&self, free: u64) -> Probed {
        let size = self.size();
        let written = write_probe(&self.dir, self.max_probe(free).min(MAX_WRITTEN_BYTES));
        let quota = has_met_quota(written).then_some(size);
        Probed { quota, size, searched: Some(Instant::now()), free }
    }

    /// Probes ahead of a directory that has grown.
    fn follow_growth(&self, last: Probed, free: u64) -> Probed {
        let may_have_grown = free.saturating_add(self.reserve / 4) < last.free;
        if !may_have_grown {
            return Probed { free: free.max(last.free), ..last };
        }

        let size = self.size();
        let Some(quota) = last.quota else {
            let has_grown = size >= last.size.saturating_add(self.reserve);
            return if has_grown { self.search(last, free) } else { Probed { free, ..last } };
        };
        // Half of what should be left, so that it meets only a quota that has fallen.
        let half = self.max_probe(free).min(quota.saturating_sub(size) / 2);
        let quota = self.room_below(half).map_or(quota, |room| size + room);
        Probed { quota: Some(quota), size, free, ..last }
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

    fn exceeds_quota(&self, bytes: u64) -> bool {
        has_met_quota(allocate_probe(&self.dir, bytes))
    }
}

/// Other errors say nothing of a quota.
fn has_met_quota(probe: io::Result<()>) -> bool {
    probe.is_err_and(|error| error.kind() == io::ErrorKind::QuotaExceeded)
}

/// Allocates space, and frees it. The file has no name, so a crash leaves nothing.
fn allocate_probe(dir: &Path, bytes: u64) -> io::Result<()> {
    let file = tempfile::tempfile_in(dir)?;
    let allocated = fallocate(&file, FallocateFlags::empty(), 0, bytes);
    // XFS frees the space of a closed file only later, and until then the disk would seem fuller.
    let freed = file.set_len(0);
    allocated?;
    freed
}

/// Writes bytes that do not compress to a file without a name.
fn write_probe(dir: &Path, bytes: u64) -> io::Result<()> {
    let mut file = tempfile::tempfile_in(dir)?;
    let mut piece = vec![0; PIECE_BYTES];
    getrandom::fill(&mut piece).map_err(io::Error::other)?;
    for _ in 0..bytes / PIECE_BYTES as u64 {
        file.write_all(&piece)?;
    }
    // A server on the network reports its quota only then.
    file.sync_all()
}

/// Returns the free bytes and the size of the volume with a directory, as it reports them.
pub fn measure_file_system(dir: &Path) -> io::Result<(u64, u64)> {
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

    #[test]
    fn files_with_and_without_a_name_count_against_a_quota() {
        let dir = tempfile::tempdir().unwrap();
        let file_system = FileSystem::of(dir.path(), 0);
        lock(&file_system.probed).quota = Some(1000);
        fs::write(dir.path().join("named"), [0; 100]).unwrap();
        file_system.unnamed_bytes.store(200, Ordering::Relaxed);
        assert_eq!(file_system.measure().unwrap(), (700, 1000));
    }
}
