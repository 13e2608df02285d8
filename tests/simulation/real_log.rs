//! The real log, with its segments, archive and threads, on a disk with simulated crashes.
//!
//! Writes reach the log's threads at once, but are acknowledged only when the simulated sync is
//! over. So a crash can lose or keep any of the writes in progress. Each start uses a new directory
//! with what the last crash left of the previous one.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_log::crashing::CrashingDisk;
use etcd_log::{Entry, LogReader, NodeId, RaftIndex, Retain, Wal, WalOptions};
use tempfile::TempDir;

use super::dice::Dice;
use super::machine_storage::memory_dir;

/// The size of the entries that are read at once and cached: so small that most reads use the disk.
const READ_BYTES: usize = 16 << 10;

/// The disk of a machine, across crashes.
#[derive(Debug)]
pub(crate) struct RealDisk {
    home: TempDir,
    segment_bytes: u32,
    starts: u32,
    /// The simulated disk of the current process, and a reader of its log.
    now: Option<(CrashingDisk, LogReader)>,
}

impl RealDisk {
    pub(crate) fn new(segment_bytes: u32) -> Self {
        Self { home: memory_dir(), segment_bytes, starts: 0, now: None }
    }

    /// Opens what the last crash left.
    pub(crate) fn open(&mut self, node: NodeId) -> Wal {
        let disk = CrashingDisk::new(&self.dir());
        let options = WalOptions {
            segment_bytes: self.segment_bytes,
            cache_bytes: READ_BYTES,
            retain: Retain::Forever,
            must_exist: self.starts > 0,
            ..WalOptions::new(PathBuf::new(), PathBuf::new(), node, Arc::new(|error| fail(&error)))
        };
        let (wal, _) = disk.open(options).unwrap();
        // A crash from here on cannot undo the creation of the log.
        disk.told();
        self.now = Some((disk, wal.reader()));
        wal
    }

    /// Marks all earlier writes as acknowledged: a crash keeps them.
    pub(crate) fn mark_acknowledged(&self) {
        let (disk, _) = self.now.as_ref().unwrap();
        disk.told();
    }

    /// Simulates a power failure.
    pub(crate) fn crash(&mut self, dice: &Dice) {
        // The machine may have crashed before it opened the log.
        let Some((disk, _)) = self.now.take() else { return };
        self.starts += 1;
        disk.crash(dice.number(), &self.dir()).unwrap();
    }

    /// Returns all entries; `None` while history from before a checkpoint is missing.
    pub(crate) fn history(&self) -> Option<Vec<Arc<Entry>>> {
        let (_, reader) = self.now.as_ref()?;
        let is_whole = || reader.state().missing.is_none();
        let all = is_whole().then(|| reader.iter(RaftIndex(0)..RaftIndex(u64::MAX)))?;
        let all = all.collect::<Result<_, _>>();
        // The log's thread may have installed a checkpoint meanwhile.
        is_whole().then(|| all.unwrap())
    }

    /// A reader of the log, while that is open.
    pub(crate) fn reader(&self) -> Option<LogReader> {
        self.now.as_ref().map(|(_, reader)| reader.clone())
    }

    /// The number of sealed files.
    pub(crate) fn sealed(&self) -> usize {
        self.now.as_ref().map_or(0, |(_, reader)| reader.archived().0)
    }

    fn dir(&self) -> PathBuf {
        let dir = self.home.path().join(self.starts.to_string());
        std::fs::create_dir_all(&dir).unwrap();
        dir
    }
}

/// Aborts the process: a panic on a thread of the log would go unnoticed.
pub(crate) fn fail(error: &etcd_log::LogError) -> ! {
    eprintln!("the log failed: {error:?}");
    std::process::abort();
}
