//! Disk space monitoring: refuses writes before the log runs out of space.
//!
//! ```text
//! free ───────────────────────┬─────────── reserve ───────────┬ 0
//!         writes are accepted │ writes are refused; reads and │ the log cannot be written,
//!                             │ watches work; no ballast      │ and the process ends
//! ```
//!
//! Only a leader refuses writes. A follower forwards them, since its refusal would save it no space.
//!
//! The *ballast* is a preallocated file that is deleted when the free space falls below the
//! reserve. This leaves space for the work that frees more: writing a checkpoint, sealing segments
//! and dropping old history.
//!
//! The reserve itself is only for the log. No checkpoint may use it, because a follower must write
//! whatever its leader sends, and a failed log write ends the process. Writes are accepted again
//! once the ballast can be restored with the reserve still free.
//!
//! *Limits*: other processes can use up the reserve.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use etcd_base::util::blocking::blocking;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;

use super::ballast::Ballast;
use super::file_system::FileSystem;

/// The interval between checks. Even the fastest writers need seconds to fill the reserve.
const INTERVAL: Duration = Duration::from_millis(200);

/// The interval while there is plenty of space.
const LONG_INTERVAL: Duration = Duration::from_secs(1);

/// The free bytes above the reserve from which on there is plenty: more than any disk writes within
/// the long interval.
const AMPLE_BYTES: u64 = 16 << 30;

/// The interval between warnings that the free space is unknown. On some file systems, it always is.
const UNKNOWN_WARNING_INTERVAL: Duration = Duration::from_hours(24);

/// The name of the ballast file.
pub const BALLAST: &str = "ballast";

/// The disk space that is kept free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reserve {
    /// Writes are refused below this number of free bytes.
    pub free: u64,
    /// The size of the ballast file, in bytes.
    pub ballast: u64,
}

/// The file system of a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The used and the free space.
    pub total: u64,
    /// The free space, if there were no ballast.
    pub free: u64,
    /// Below this free space, writes are refused.
    pub reserve: u64,
    /// The size that the ballast must have.
    pub ballast: u64,
}

/// Returns the free bytes of the volume with a directory, and its size.
pub(crate) type Measure = fn(&Path) -> io::Result<(u64, u64)>;

/// The free space of a disk. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct DiskSpace {
    monitor: Arc<Monitor>,
}

#[derive(Debug)]
struct Monitor {
    is_low: AtomicBool,
    free: AtomicU64,
    reserve: u64,
    /// `None` for an unlimited disk.
    gauge: Option<Arc<Gauge>>,
    ballast: u64,
    /// Limits the warnings that the free space is unknown.
    unknown_warning: RateLimit,
}

/// What measures the volume of a directory.
#[derive(Debug)]
struct Gauge {
    dir: PathBuf,
    volume: MeasuredVolume,
}

#[derive(Debug)]
enum MeasuredVolume {
    Real(FileSystem),
    Simulated(Measure),
}

impl Gauge {
    fn real(dir: PathBuf, reserve: u64) -> Self {
        Self { volume: MeasuredVolume::Real(FileSystem::of(&dir, reserve)), dir }
    }

    /// Returns the free bytes, and the size.
    fn measure(&self) -> io::Result<(u64, u64)> {
        match &self.volume {
            MeasuredVolume::Real(file_system) => file_system.measure(),
            MeasuredVolume::Simulated(measure) => measure(&self.dir),
        }
    }

    /// Returns the free bytes, after all that it takes to know them.
    fn check(&self, is_low: bool) -> io::Result<u64> {
        if let MeasuredVolume::Real(file_system) = &self.volume {
            file_system.refresh(is_low);
        }
        self.measure().map(|(free, _)| free)
    }
}

impl Default for Monitor {
    /// An unlimited disk.
    fn default() -> Self {
        Self {
            is_low: AtomicBool::default(),
            free: AtomicU64::new(u64::MAX),
            reserve: 0,
            gauge: None,
            ballast: 0,
            unknown_warning: RateLimit::every(UNKNOWN_WARNING_INTERVAL),
        }
    }
}

impl DiskSpace {
    /// Returns whether there is space for writes that add nothing, such as deletions and extensions of leases.
    /// They are small, and also accepted while half the reserve is free.
    pub fn has_half_reserve(&self) -> bool {
        !self.is_low() || self.monitor.free.load(Ordering::Relaxed) >= self.monitor.reserve / 2
    }

    /// Monitors the disk of a directory, and keeps a ballast file in that directory.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    pub fn watch(dir: PathBuf, reserve: Reserve) -> Self {
        Self::watch_gauge(Gauge::real(dir, reserve.free), reserve)
    }

    /// As [`Self::watch`], for a volume that is simulated.
    pub fn watch_with(dir: PathBuf, reserve: Reserve, measure: Measure) -> Self {
        Self::watch_gauge(Gauge { dir, volume: MeasuredVolume::Simulated(measure) }, reserve)
    }

    fn watch_gauge(gauge: Gauge, reserve: Reserve) -> Self {
        let gauge = Arc::new(gauge);
        let ballast = Ballast::new(gauge.dir.join(BALLAST), reserve.ballast);
        let free = gauge.check(false).unwrap_or(u64::MAX);
        let monitor = Monitor {
            free: AtomicU64::new(free),
            reserve: reserve.free,
            gauge: Some(Arc::clone(&gauge)),
            ballast: reserve.ballast,
            ..Monitor::default()
        };
        let disk = Self { monitor: Arc::new(monitor) };
        let missing_before = ballast.missing();
        let required = reserve.free.saturating_add(missing_before);
        let has_space = free >= required && ballast.restore();
        disk.monitor.is_low.store(!has_space, Ordering::Relaxed);
        // The log writes before the first check.
        if !has_space {
            ballast.delete();
        }
        disk.monitor.free.store(ballast.correct(free, missing_before), Ordering::Relaxed);

        let watched = disk.clone();
        let monitored = disk.clone();
        let check =
            Arc::new(move || watched.update(gauge.check(watched.is_low()), reserve, &ballast));
        task::spawn(async move {
            loop {
                let check = Arc::clone(&check);
                blocking(move || check()).await;
                tokio::time::sleep(monitored.interval()).await;
            }
        });
        disk
    }

    /// Returns the time until the next check.
    fn interval(&self) -> Duration {
        let has_ample_space = !self.is_low() && self.has_space_for_checkpoint(AMPLE_BYTES);
        if has_ample_space { LONG_INTERVAL } else { INTERVAL }
    }

    /// Creates a monitor whose reserve exceeds the disk, before any check has noticed it.
    #[cfg(any(test, feature = "test-kits"))]
    pub fn with_reserve_of_all(dir: &Path) -> Self {
        let reserve = u64::MAX;
        let gauge = Some(Arc::new(Gauge::real(dir.to_owned(), reserve)));
        Self { monitor: Arc::new(Monitor { reserve, gauge, ..Monitor::default() }) }
    }

    /// Replaces the number of free bytes.
    #[cfg(test)]
    pub(crate) fn set_free(&self, bytes: u64) {
        self.monitor.free.store(bytes, Ordering::Relaxed);
    }

    /// Creates the monitor of a simulated disk, which is empty until [`Self::simulate_full`].
    pub fn simulated(reserve: u64) -> Self {
        Self { monitor: Arc::new(Monitor { reserve, ..Monitor::default() }) }
    }

    /// Fills a simulated disk, or empties it.
    pub fn simulate_full(&self, is_full: bool) {
        self.monitor.free.store(if is_full { 0 } else { u64::MAX }, Ordering::Relaxed);
        self.monitor.is_low.store(is_full, Ordering::Relaxed);
    }

    /// Returns the free space, as far as it was checked or counted; `None` if it is unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(self.monitor.free.load(Ordering::Relaxed)).filter(|free| *free < u64::MAX)
    }

    /// Returns whether writes must be refused.
    pub fn is_low(&self) -> bool {
        self.monitor.is_low.load(Ordering::Relaxed)
    }

    /// Returns whether writes are accepted and the reserve stays free after writing this many
    /// bytes.
    pub fn has_space_besides_reserve(&self, bytes: u64) -> bool {
        !self.is_low() && self.has_space_for_checkpoint(bytes)
    }

    /// Returns whether the reserve stays free after writing a checkpoint of this size. Other than
    /// [`Self::has_space_besides_reserve`], this may hold while writes are refused: the checkpoint
    /// then uses the space of the deleted ballast.
    pub(crate) fn has_space_for_checkpoint(&self, bytes: u64) -> bool {
        let free = self.monitor.free.load(Ordering::Relaxed);
        free.saturating_sub(self.monitor.reserve) >= bytes
    }

    /// Returns whether the reserve is free, by asking the file system: a fast writer can use it up
    /// between two checks. May block.
    pub fn has_reserve(&self) -> bool {
        self.measures_at_least(self.monitor.reserve)
    }

    /// Returns whether writing this many bytes could cause writes to be refused, by asking the file system. It
    /// allows for a log that grows meanwhile. May block.
    pub(crate) fn would_endanger_writes(&self, bytes: u64) -> bool {
        let needed = self.monitor.reserve.saturating_add(self.margin() + bytes);
        !self.is_low() && !self.measures_at_least(needed)
    }

    fn measures_at_least(&self, bytes: u64) -> bool {
        let free = self.monitor.gauge.as_deref().map(Gauge::measure);
        // Unknown free space is no reason to refuse.
        free.is_none_or(|free| !free.is_ok_and(|(free, _)| free < bytes))
    }

    /// Returns the space that caches leave beyond the reserve.
    fn margin(&self) -> u64 {
        (self.monitor.reserve / 4).max(1)
    }

    /// Returns whether a cache may write this many bytes. It leaves some space beyond the reserve.
    pub fn has_space_for_cache(&self, bytes: u64) -> bool {
        self.has_space_besides_reserve(bytes + self.margin())
    }

    /// Measures the volume; `None` if its size is unknown. May block.
    pub fn volume(&self) -> Option<Volume> {
        let Monitor { gauge, reserve, ballast, .. } = &*self.monitor;
        let gauge = gauge.as_ref()?;
        let (free, total) = gauge.measure().ok()?;
        let taken = fs::metadata(gauge.dir.join(BALLAST)).map_or(0, |file| file.len());
        let free = free.saturating_add(taken);
        Some(Volume { total, free, reserve: *reserve, ballast: *ballast })
    }

    /// Counts what a cache has written. Otherwise it could use up the reserve and the ballast before the next check.
    pub fn note_used(&self, bytes: u64) {
        let lower = |free: u64| (free < u64::MAX).then(|| free.saturating_sub(bytes));
        // An unknown free space stays unknown.
        let _before = self.monitor.free.try_update(Ordering::Relaxed, Ordering::Relaxed, lower);
    }

    /// Counts the growth of a temporary file without a name, which a quota includes.
    pub(super) fn add_unnamed(&self, bytes: u64) {
        self.note_used(bytes);
        if let Some(file_system) = self.file_system() {
            file_system.unnamed_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Stops counting such a file, which has this size.
    pub(super) fn remove_unnamed(&self, bytes: u64) {
        if let Some(file_system) = self.file_system() {
            file_system.unnamed_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn file_system(&self) -> Option<&FileSystem> {
        match &self.monitor.gauge.as_ref()?.volume {
            MeasuredVolume::Real(file_system) => Some(file_system),
            MeasuredVolume::Simulated(_) => None,
        }
    }

    fn update(&self, free: io::Result<u64>, reserve: Reserve, ballast: &Ballast) {
        let free = free.unwrap_or_else(|error| {
            // Unknown free space is no reason to refuse: log writes report errors of their own.
            if self.monitor.unknown_warning.is_due() {
                tracing::warn!("cannot determine the free disk space: {}", ErrorChain(&error));
            }
            u64::MAX
        });
        let missing_before = ballast.missing();
        let is_low = if self.is_low() {
            free < reserve.free.saturating_add(missing_before) || !ballast.restore()
        } else {
            free < reserve.free
        };
        if is_low {
            ballast.delete();
        }

        self.monitor.free.store(ballast.correct(free, missing_before), Ordering::Relaxed);
        if self.monitor.is_low.swap(is_low, Ordering::Relaxed) && !is_low {
            tracing::info!("enough disk space again: accepting writes");
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_base::util::timeout;
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn writes_are_refused_below_the_reserve_until_the_ballast_is_restored() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("ballast"), 5000);
        let reserve = Reserve { free: 100, ballast: 5000 };
        let disk = DiskSpace::default();
        assert!(ballast.restore());
        for (free, is_low) in
            [(100, false), (99, true), (98, true), (100, true), (5099, true), (5100, false)]
        {
            disk.update(Ok(free), reserve, &ballast);
            assert_eq!((disk.is_low(), ballast.missing() == 0), (is_low, !is_low), "{free}");
        }
    }

    #[test]
    fn free_space_follows_the_ballast_at_once() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("ballast"), 5000);
        let reserve = Reserve { free: 100, ballast: 5000 };
        let disk = DiskSpace::simulated(reserve.free);
        assert!(ballast.restore());

        disk.update(Ok(10), reserve, &ballast);
        assert!(disk.is_low() && disk.has_half_reserve());
        disk.update(Ok(5100), reserve, &ballast);
        assert!(!disk.is_low() && !disk.has_space_for_cache(1));
    }

    #[test]
    fn cache_stops_before_the_reserve_without_another_check() {
        let disk = DiskSpace::simulated(100);
        disk.note_used(50);
        assert_eq!(disk.free_bytes(), None);

        disk.set_free(200);
        assert!(disk.has_space_for_cache(50));
        disk.note_used(50);
        assert!(!disk.has_space_for_cache(50));
    }

    #[test]
    fn without_ballast_only_the_reserve_counts() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("ballast"), 0);
        let disk = DiskSpace::default();
        for (free, is_low) in [(100, false), (99, true), (100, false)] {
            disk.update(Ok(free), Reserve { free: 100, ballast: 0 }, &ballast);
            assert_eq!(disk.is_low(), is_low, "{free}");
        }
    }

    #[test]
    fn checkpoint_leaves_the_reserve_to_the_log() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("ballast"), 0);
        let monitor = Monitor { reserve: 100, ..Monitor::default() };
        let disk = DiskSpace { monitor: Arc::new(monitor) };
        for (free, max) in [(350, Some(250)), (100, Some(0)), (99, Some(0))] {
            disk.update(Ok(free), Reserve { free: 100, ballast: 0 }, &ballast);
            let found = (0..=free).rev().find(|bytes| disk.has_space_for_checkpoint(*bytes));
            assert_eq!(found, max, "{free}");
        }
    }

    #[tokio::test]
    async fn reserve_is_checked_without_delay() {
        timeout::begin();
        let dir = TempDir::new().unwrap();
        let watched = |free| {
            DiskSpace::watch(dir.path().to_owned(), Reserve { free, ballast: 0 }).has_reserve()
        };
        assert!(watched(1) && !watched(u64::MAX) && DiskSpace::default().has_reserve());
    }

    #[test]
    fn warning_about_unknown_space_is_rate_limited() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("ballast"), 0);
        let disk = DiskSpace::default();
        disk.update(Err(io::Error::other("no response")), Reserve::default(), &ballast);
        assert!(!disk.monitor.unknown_warning.is_due(), "the warning was just logged");
    }

    #[test]
    fn unknown_space_refuses_no_writes() {
        let dir = TempDir::new().unwrap();
        let ballast = Ballast::new(dir.path().join("ballast"), 10);
        let reserve = Reserve { free: 100, ballast: 10 };
        let disk = DiskSpace::default();
        disk.update(Ok(0), reserve, &ballast);
        disk.update(Err(io::Error::other("no response")), reserve, &ballast);
        assert!(!disk.is_low());
    }
}
