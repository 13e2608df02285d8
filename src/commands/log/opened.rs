//! The log in a data directory or an archive, opened for reading.
//!
//! The directory of a stopped machine is locked. That of a running one is read as it was when it was
//! opened, whatever the machine writes or removes afterwards.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::{Duration, Instant};

use etcd_log::{IoError, LogError, LogId, LogReader, NodeId, Payload, RaftIndex, Recovered};
use etcd_projections::State;
use etcd_storage::checkpoint::{self, Checkpoint, CheckpointFile, CheckpointStore};
use etcd_storage::directory::data_dir::{DataDir, DataDirError, identity_of};

use super::ToolError;
use super::walk::{Read, Reads};

/// How long to wait until a running machine has recorded that its last entries are committed. In a
/// cluster it does so with the next write, or after a second.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause before the log of a running machine is opened again.
const PAUSE: Duration = Duration::from_millis(250);

/// A log, as it was when it was opened.
pub(crate) struct Opened {
    pub log: LogReader,
    pub(super) recovered: Recovered,
    /// The entries that are known to be committed.
    pub(crate) settled: Range<RaftIndex>,
    /// The number of later entries, which may not be committed.
    pub(super) unsettled: u64,
    /// The path of the directory.
    pub(super) path: PathBuf,
    /// Whether a machine may be running here.
    pub(super) is_live: bool,
    checkpoints: CheckpointStore,
    /// The warning that the log lacks its beginning, which is given once.
    warning: Once,
    /// The lock that keeps a machine from starting here. An archive has none.
    _dir: Option<DataDir>,
}

impl Opened {
    /// Opens and verifies the log in a directory, and logs warnings about its condition. Fails if a
    /// machine runs there.
    pub(crate) fn open(path: &Path) -> Result<Self, ToolError> {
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

    /// Opens a log as [`Self::open`] does, but without a lock: a machine may be running there, or start.
    pub(super) fn open_live(path: &Path) -> Result<Self, ToolError> {
        if is_archive(path)? || identity_of(path)?.is_none() && !path.join("wal").exists() {
            return match Self::open(path) {
                // The machine has not joined its cluster yet.
                Err(ToolError::InUse(dir)) => Err(ToolError::Nothing(dir)),
                opened => opened,
            };
        }
        let (begun, mut opened) = (Instant::now(), Self::read_live(path)?);
        let end = opened.log.end(opened.log.state().last);
        while (opened.settled.end < end || !opened.has_start()?) && begun.elapsed() < COMMIT_TIMEOUT
        {
            drop(opened);
            std::thread::sleep(PAUSE);
            opened = Self::read_live(path)?;
        }
        if !opened.has_segments() {
            return Err(LogError::Missing(path.join("wal")).into());
        }
        if opened.settled.end < end {
            opened.report_notices();
        }
        Ok(opened)
    }

    fn read(
        path: &Path,
        wal: &Path,
        archive: &Path,
        dir: Option<DataDir>,
    ) -> Result<Self, ToolError> {
        Ok(Self::new(path, LogReader::open_settled(wal, archive)?, checkpoints_in(path), dir))
    }

    fn read_live(path: &Path) -> Result<Self, ToolError> {
        // Before the log, so that none is ahead of it.
        let checkpoints = checkpoints_in(path).pinned()?;
        // A quarter, since `bisect` opens two logs.
        let limit = rlimit::increase_nofile_limit(u64::MAX).unwrap_or_default();
        let max_open_files = usize::try_from(limit / 4).unwrap_or(usize::MAX);
        let log = LogReader::open_live(&path.join("wal"), &path.join("archive"), max_open_files)?;
        Ok(Self { is_live: true, ..Self::new(path, log, checkpoints, None) })
    }

    fn new(
        path: &Path,
        (log, recovered, mut settled): (LogReader, Recovered, Range<RaftIndex>),
        checkpoints: CheckpointStore,
        dir: Option<DataDir>,
    ) -> Self {
        // The log records its commit point late, so a kill can leave that behind a checkpoint, which
        // contains only committed entries. If the checkpoints cannot be listed, their readers say so.
        for file in checkpoints.list().unwrap_or_default() {
            if file.raft_index >= settled.end && has_entries_of(&log, &file) {
                settled.end = file.raft_index.next();
            }
        }

        let unsettled = log.end(log.state().last).0.saturating_sub(settled.end.0);
        Self {
            log,
            recovered,
            settled,
            unsettled,
            path: path.to_owned(),
            is_live: false,
            checkpoints,
            warning: Once::new(),
            _dir: dir,
        }
    }

    /// Returns the checkpoints. States that are read from them get a ring of `ring` events.
    pub(super) fn checkpoints(&self, ring: usize) -> CheckpointStore {
        self.checkpoints.clone().with_ring_capacity(ring)
    }

    /// Returns whether the log has its beginning, or a checkpoint replaces it.
    fn has_start(&self) -> Result<bool, ToolError> {
        let (first, files) = (self.log.first(), self.checkpoints.list()?);
        Ok(first == RaftIndex(0) || files.iter().any(|file| checkpoint::leads_into(file, first)))
    }

    /// Returns the empty state; or that of the oldest checkpoint, if the log lacks its beginning.
    pub(super) fn start(&self, ring: usize) -> Result<Checkpoint, ToolError> {
        let first = self.log.first();
        if first == RaftIndex(0) {
            return Ok(Checkpoint::empty(State::new(ring)));
        }
        let oldest = self.checkpoints(ring).oldest(|file| checkpoint::leads_into(file, first))?;
        let Some(oldest) = oldest else { return Err(ToolError::NoStart(first)) };
        let index = oldest.state.position().index;
        self.warning.call_once(|| {
            tracing::warn!(
                "history begins at {first}: starting from the checkpoint at index {index}"
            );
        });
        Ok(oldest)
    }

    /// Returns the newest checkpoint from which the committed entries can be replayed.
    pub(super) fn newest_checkpoint(&self) -> Result<Option<Checkpoint>, ToolError> {
        let (first, end) = (self.settled.start, self.settled.end);
        let fits =
            |file: &CheckpointFile| checkpoint::leads_into(file, first) && file.raft_index < end;
        Ok(self.checkpoints(1).newest(fits)?.map(|(checkpoint, _)| checkpoint))
    }

    /// Reads the committed entries from one on.
    pub(super) fn reads(&self, from: RaftIndex) -> Reads {
        self.reads_of(from..self.settled.end)
    }

    /// Reads some entries, which need not be committed.
    pub(super) fn reads_of(&self, entries: Range<RaftIndex>) -> Reads {
        Box::new(self.log.iter(entries).map(|entry| {
            let entry = entry?;
            Ok(Read::Entry { id: Some(entry.id), payload: entry.payload.clone() })
        }))
    }

    /// Returns whether the last membership has no voter but this machine. Then no write is acknowledged without it.
    pub(crate) fn is_only_voter(&self, node: NodeId) -> Result<bool, ToolError> {
        let log = &self.log;
        let mut membership = log.archived_membership();
        let in_segments = log.end(log.last_archived()).max(log.first())..log.end(log.state().last);
        for entry in log.iter(in_segments) {
            if let Payload::Membership(changed) = &entry?.payload {
                membership = Some(changed.clone());
            }
        }
        if membership.is_none() {
            membership = self.newest_checkpoint()?.map(|checkpoint| checkpoint.membership.1);
        }
        Ok(membership.is_some_and(|members| members.voters.iter().flatten().eq([&node])))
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

/// Returns whether a log has the entries of a checkpoint. The position alone proves nothing: the checkpoint may
/// be from another machine, and the entry here one that a later leader has replaced.
fn has_entries_of(log: &LogReader, file: &CheckpointFile) -> bool {
    let Some(id) = id_of_entry(log, file.raft_index) else { return false };
    checkpoint::read_last_entry(&file.path).is_ok_and(|last| last == Some(id))
}

/// Returns the id of an entry; `None` if the log lacks it.
pub(super) fn id_of_entry(log: &LogReader, index: RaftIndex) -> Option<LogId> {
    let end = log.end(log.state().last).min(index.next());
    let entry = log.iter(index..end).next()?.ok()?;
    Some(entry.id)
}

pub(super) fn checkpoints_in(dir: &Path) -> CheckpointStore {
    CheckpointStore::new(dir.join("checkpoints"), 1)
}

/// Returns whether a directory contains sealed files, but no data directory.
pub(super) fn is_archive(path: &Path) -> Result<bool, ToolError> {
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
