//! The log of a stopped machine, or an archive, opened for reading.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use etcd_log::{IoError, LogError, LogReader, RaftIndex, Recovered};
use etcd_projections::State;

use super::ToolError;
use super::walk::{Read, Reads, Walk};
use crate::storage::checkpoint::{self, Checkpoint, CheckpointStore};
use crate::storage::data_dir::{DataDir, DataDirError};

/// A log that no machine is writing.
pub(in crate::tools) struct Opened {
    pub(in crate::tools) log: LogReader,
    pub(super) recovered: Recovered,
    /// The entries that are known to be committed.
    pub(in crate::tools) settled: Range<RaftIndex>,
    /// The number of later entries, which may not be committed.
    pub(super) unsettled: u64,
    /// The path of the directory.
    pub(super) path: PathBuf,
    /// The lock that keeps a machine from starting here. An archive has none.
    _dir: Option<DataDir>,
}

impl Opened {
    /// Opens and verifies the log in a directory, and logs warnings about its condition.
    pub(in crate::tools) fn open(path: &Path) -> Result<Self, ToolError> {
        if is_archive(path)? {
            return Self::read(path, &path.join("wal"), path, None);
        }
        let dir = DataDir::open_read_only(path).map_err(|error| match error {
            DataDirError::InUse(dir) => ToolError::InUse(dir),
            other => other.into(),
        })?;
        let is_machine = dir.identity()?.is_some();
        let (wal, archive) = (dir.wal(), dir.archive());
        let opened = Self::read(path, &wal, &archive, Some(dir))?;
        if opened.recovered.node.is_none() && is_machine {
            // The directory has an identity, so it is not a copy of an archive: the segments are
            // missing.
            return Err(LogError::Missing(wal).into());
        }
        opened.report_notices();
        Ok(opened)
    }

    /// Opens only the sealed files of a directory. A machine may be running there; entries that it
    /// has not sealed yet are left out.
    pub(super) fn open_sealed(path: &Path) -> Result<Self, ToolError> {
        let archive = if is_archive(path)? { path.to_owned() } else { path.join("archive") };
        Self::read(path, &path.join("no-segments"), &archive, None)
    }

    fn read(
        path: &Path,
        wal: &Path,
        archive: &Path,
        dir: Option<DataDir>,
    ) -> Result<Self, ToolError> {
        let (log, recovered, settled) = LogReader::open_settled(wal, archive)?;
        let unsettled = log.end(log.state().last).0.saturating_sub(settled.end.0);
        Ok(Self { log, recovered, settled, unsettled, path: path.to_owned(), _dir: dir })
    }

    /// Returns the checkpoints. States that are read from them get a ring of `ring` events.
    pub(super) fn checkpoints(&self, ring: usize) -> CheckpointStore {
        CheckpointStore::new(self.path.join("checkpoints"), ring)
    }

    /// Returns the empty state; or that of the oldest checkpoint, if the log lacks its beginning.
    fn start(&self, ring: usize) -> Result<Checkpoint, ToolError> {
        let first = self.log.first();
        if first == RaftIndex(0) {
            return Ok(Checkpoint::empty(State::new(ring)));
        }
        let oldest = self.checkpoints(ring).oldest(|file| checkpoint::leads_into(file, first))?;
        let Some(oldest) = oldest else { return Err(ToolError::NoStart(first)) };
        let index = oldest.state.position().index;
        tracing::warn!("history begins at {first}: starting from the checkpoint at index {index}");
        Ok(oldest)
    }

    /// Starts a replay of the committed entries, with a ring of `ring` events.
    pub(super) fn walk(&self, ring: usize) -> Result<Walk, ToolError> {
        let start = self.start(ring)?;
        let next = start.applied.map_or(RaftIndex(0), |id| id.index.next());
        Ok(Walk::new(start.state, self.reads(next)))
    }

    /// Reads the committed entries from one on.
    pub(super) fn reads(&self, from: RaftIndex) -> Reads {
        let entries = self.log.iter(from..self.settled.end);
        Box::new(entries.map(|entry| {
            let entry = entry?;
            Ok(Read::Entry { id: Some(entry.id), payload: entry.payload.clone() })
        }))
    }

    /// Returns whether the segments were read, not only sealed files.
    pub(super) fn has_segments(&self) -> bool {
        self.recovered.node.is_some()
    }

    fn report_notices(&self) {
        if let Some(path) = &self.recovered.unreadable_high_water {
            tracing::warn!(
                "cannot read {}: the loss of the last write would go unnoticed",
                path.display()
            );
        }
        if let Some(torn) = &self.recovered.torn {
            tracing::warn!("{torn}; the next start discards it");
        }
        if self.unsettled > 0 {
            tracing::warn!(
                "ignoring {} entries at the end that are not known to be committed",
                self.unsettled
            );
        }
    }
}

/// Returns whether a directory contains sealed files, but no data directory.
fn is_archive(path: &Path) -> Result<bool, ToolError> {
    let listed = match std::fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        listed => listed.map_err(IoError::at("list", path))?,
    };
    let mut is_archive = false;
    for entry in listed {
        let name = entry.map_err(IoError::at("list", path))?.file_name();
        if name == "node.json" || name == "wal" || name == "archive" {
            return Ok(false);
        }
        is_archive |= Path::new(&name).extension().is_some_and(|end| end == "sealed");
    }
    Ok(is_archive)
}
