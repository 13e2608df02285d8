//! The directory of checkpoints.
//!
//! A checkpoint is written under a temporary name, synced and renamed, so a file with a final name
//! is complete. A damaged one is skipped, and more of the log is replayed instead.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::files::{if_found, paths_in};
use etcd_base::util::lock::lock;
use etcd_log::checkpoint::{CheckpointError, CheckpointFile, check_hash, parse_name};
use etcd_log::{EventNumber, Index, IoError, RaftIndex, Value, sync_dir, write_durably};
use etcd_projections::{CheckpointItem, Position, Redaction, RestoreError, State, is_reserved};
use tokio::sync::Notify;

use super::file::{self, Checkpoint, Contents};
use super::pace::Pace;
use crate::directory::disk_space::DiskSpace;
use crate::directory::identity::RequiredFormat;
use crate::directory::value_file::ValueFile;

/// The extension of a checkpoint that was received from another machine and is not in use yet.
const RECEIVED: &str = "received";

/// The number of checkpoints that this process has received.
static RECEIVED_COUNT: AtomicU64 = AtomicU64::new(0);

/// The directory of checkpoints.
#[derive(Clone, Debug)]
pub struct CheckpointStore {
    dir: PathBuf,
    ring_capacity: usize,
    disk: DiskSpace,
    required_format: RequiredFormat,
    /// The open files that are listed and read instead of the directory.
    pinned: Option<Arc<BTreeMap<PathBuf, File>>>,
    /// The command before which no state is written or sent any more.
    erased: Arc<AtomicU64>,
    /// Held during a write, and while `erased` changes.
    turn: Arc<Mutex<()>>,
    /// How many threads wait for that lock.
    waiting: Arc<AtomicU64>,
    added: Arc<Notify>,
    /// The most log between two checkpoints that the disk allows, in bytes.
    max_distance: Arc<AtomicU64>,
}

impl CheckpointStore {
    /// Creates a handle to a directory, which is created with the first checkpoint. States that are
    /// read get a ring of `ring_capacity` events.
    pub fn new(dir: PathBuf, ring_capacity: usize) -> Self {
        Self {
            dir,
            ring_capacity,
            disk: DiskSpace::default(),
            required_format: RequiredFormat::default(),
            pinned: None,
            erased: Arc::default(),
            turn: Arc::default(),
            waiting: Arc::default(),
            added: Arc::default(),
            max_distance: Arc::new(u64::MAX.into()),
        }
    }

    /// Opens all checkpoints. The result lists and reads these, even after another process has removed
    /// them. Its clones share the positions in the files, so only one may read at a time.
    pub fn pinned(self) -> Result<Self, CheckpointError> {
        let mut files = BTreeMap::new();
        for CheckpointFile { path, .. } in self.list()? {
            let file = if_found(File::open(&path)).map_err(IoError::at("open", &path))?;
            files.extend(file.map(|file| (path, file)));
        }
        Ok(Self { pinned: Some(Arc::new(files)), ..self })
    }

    /// Gives the states that are read a ring of `ring_capacity` events.
    pub fn with_ring_capacity(self, ring_capacity: usize) -> Self {
        Self { ring_capacity, ..self }
    }

    /// Keeps the reserve of this disk free when writing.
    #[must_use]
    pub fn with_disk(self, disk: DiskSpace) -> Self {
        Self { disk, ..self }
    }

    /// Sets the handle through which the log format of the directory is recorded.
    #[must_use]
    pub fn with_required_format(self, required_format: RequiredFormat) -> Self {
        Self { required_format, ..self }
    }

    /// Returns the handle through which the log format of the directory is recorded.
    pub fn required_format(&self) -> &RequiredFormat {
        &self.required_format
    }

    /// Removes the temporary files of a process that was stopped while writing.
    ///
    /// # Errors
    ///
    /// If a file cannot be removed.
    pub fn remove_temporary(&self) -> Result<(), CheckpointError> {
        for path in paths_in(&self.dir)? {
            if path.extension().is_some_and(|extension| extension == "tmp") {
                fs::remove_file(&path).map_err(IoError::at("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Returns a file for a checkpoint that is being received from another machine. Its temporary
    /// name keeps it out of use until [`Self::promote`].
    ///
    /// # Errors
    ///
    /// If the directory cannot be created.
    pub fn received_file(
        &self,
        raft_index: RaftIndex,
        index: Index,
        event: EventNumber,
    ) -> Result<CheckpointFile, CheckpointError> {
        self.make()?;
        // Several checkpoints of the same position may be received at the same time.
        let number = RECEIVED_COUNT.fetch_add(1, Ordering::Relaxed);
        let mut file = CheckpointFile::at(&self.dir, raft_index, index, event);
        file.path.as_mut_os_string().push(format!(".{number}.{RECEIVED}"));
        Ok(file)
    }

    /// Puts a received checkpoint into use, once the log continues after it. Returns it under its
    /// final name.
    ///
    /// # Errors
    ///
    /// If the file cannot be renamed.
    pub fn promote(&self, file: &CheckpointFile) -> Result<CheckpointFile, CheckpointError> {
        let path = self.path_of(file);
        fs::rename(&file.path, &path).map_err(IoError::at("rename", &file.path))?;
        sync_dir(&self.dir)?;
        self.added.notify_one();
        Ok(CheckpointFile { path, ..file.clone() })
    }

    /// Cleans up the received files of a process that was stopped: puts those into use that the log
    /// continues after, and removes the others.
    ///
    /// # Errors
    ///
    /// If a file cannot be renamed or removed.
    pub fn clean_up_received(&self, committed: Option<RaftIndex>) -> Result<(), CheckpointError> {
        for path in paths_in(&self.dir)? {
            if path.extension().is_none_or(|extension| extension != RECEIVED) {
                continue;
            }
            // name.checkpoint.number.received
            let file = parse_name(&path.with_extension("").with_extension(""));
            let counts = |file: &CheckpointFile| {
                Some(file.raft_index) <= committed && self.verify(&path).is_ok()
            };
            match file.filter(counts) {
                Some(file) => drop(self.promote(&CheckpointFile { path, ..file })?),
                None => fs::remove_file(&path).map_err(IoError::at("remove", &path))?,
            }
        }
        Ok(())
    }

    /// Lists the checkpoints, oldest first.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    pub fn list(&self) -> Result<Vec<CheckpointFile>, CheckpointError> {
        let paths = match &self.pinned {
            Some(pinned) => pinned.keys().cloned().collect(),
            None => paths_in(&self.dir)?,
        };
        let mut files: Vec<_> = paths.iter().filter_map(|path| parse_name(path)).collect();
        files.sort_by_key(|file| file.raft_index);
        Ok(files)
    }

    /// Reads the newest valid checkpoint that `fits`, and returns it with its file. Logs each
    /// damaged one that it skips.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read, or a later version wrote a checkpoint.
    pub fn newest(
        &self,
        fits: impl Fn(&CheckpointFile) -> bool,
    ) -> Result<Option<(Checkpoint, CheckpointFile)>, CheckpointError> {
        first_good(self.list()?.into_iter().rev().filter(fits), |path| self.read(path))
    }

    /// As [`Self::newest`], with a state that `build` makes.
    ///
    /// # Errors
    ///
    /// As [`Self::newest`].
    pub fn newest_as<S>(
        &self,
        fits: impl Fn(&CheckpointFile) -> bool,
        build: impl Fn(Contents<'_>) -> Result<S, RestoreError>,
    ) -> Result<Option<Checkpoint<S>>, CheckpointError> {
        let files = self.list()?.into_iter().rev().filter(fits);
        Ok(first_good(files, |path| self.read_as(path, &build))?.map(|(checkpoint, _)| checkpoint))
    }

    /// Reads the oldest valid checkpoint that `fits`, as [`Self::newest`] does.
    ///
    /// # Errors
    ///
    /// As [`Self::newest`].
    pub fn oldest(
        &self,
        fits: impl Fn(&CheckpointFile) -> bool,
    ) -> Result<Option<Checkpoint>, CheckpointError> {
        let oldest = first_good(self.list()?.into_iter().filter(fits), |path| self.read(path))?;
        Ok(oldest.map(|(checkpoint, _)| checkpoint))
    }

    /// Reads a checkpoint.
    ///
    /// # Errors
    ///
    /// If it is damaged or cannot be read.
    pub fn read(&self, path: &Path) -> Result<Checkpoint, CheckpointError> {
        self.read_mapped(path, |item| item)
    }

    /// Checks that a checkpoint can be read, without holding its values.
    ///
    /// # Errors
    ///
    /// As [`Self::read`].
    pub fn verify(&self, path: &Path) -> Result<(), CheckpointError> {
        let empty = Value::from("");
        let without_value = |mut item| {
            if let CheckpointItem::File { key, value, .. } = &mut item
                && !is_reserved(key)
            {
                *value = empty.clone();
            }
            item
        };
        self.read_mapped(path, without_value).map(drop)
    }

    /// Returns a temporary file, which is removed on drop or at the next start.
    pub fn draft(&self) -> Result<tempfile::NamedTempFile, CheckpointError> {
        self.make()?;
        let draft = tempfile::Builder::new().suffix(".tmp").tempfile_in(&self.dir);
        Ok(draft.map_err(IoError::at("create a file in", &self.dir))?)
    }

    /// Verifies a synced checkpoint from another machine. Puts it into use if it is the one after this entry
    /// and command, and returns whether it is.
    pub fn adopt(&self, path: &Path, after: (RaftIndex, Index)) -> Result<bool, CheckpointError> {
        check_hash(path)?;
        let (raft_index, Position { index, event, .. }) = file::read_position(path)?;
        let is_expected = (raft_index, index) == after;
        if is_expected {
            self.promote(&CheckpointFile { raft_index, index, event, path: path.to_owned() })?;
        }
        Ok(is_expected)
    }

    /// Reads a checkpoint, and passes each item through `map` first.
    ///
    /// # Errors
    ///
    /// As [`Self::read`].
    pub fn read_mapped(
        &self,
        path: &Path,
        map: impl FnMut(CheckpointItem) -> CheckpointItem,
    ) -> Result<Checkpoint, CheckpointError> {
        self.read_as(path, |Contents { entry, header, items }| {
            Ok(State::from_checkpoint(header, items.map(map), self.ring_capacity)?
                .after_entry(entry))
        })
    }

    /// Reads a checkpoint, whose state `build` makes.
    pub(crate) fn read_as<S>(
        &self,
        path: &Path,
        build: impl FnOnce(Contents<'_>) -> Result<S, RestoreError>,
    ) -> Result<Checkpoint<S>, CheckpointError> {
        let pinned = self.pinned.as_ref().and_then(|pinned| pinned.get(path));
        let file = pinned.map_or_else(|| File::open(path), File::try_clone);
        file::read(file.map_err(IoError::at("open", path))?, path, build)
    }

    /// Writes a checkpoint durably.
    ///
    /// # Errors
    ///
    /// If it cannot be written, or would use the disk space reserved for the log.
    pub fn write(&self, checkpoint: &Checkpoint) -> Result<CheckpointFile, CheckpointError> {
        self.write_owned(checkpoint.clone(), Pace::default())
    }

    /// As [`Self::write`], and frees each replaced value as soon as it is written.
    pub(super) fn write_owned(
        &self,
        checkpoint: Checkpoint,
        pace: Pace,
    ) -> Result<CheckpointFile, CheckpointError> {
        self.make()?;
        let raft_index = checkpoint.applied.map_or_default(|id| id.index);
        let Position { index, event, .. } = checkpoint.state.position();
        let file = CheckpointFile::at(&self.dir, raft_index, index, event);
        let _turn = self.take_turn();
        self.check_not_outdated(index)?;
        write_durably(&file.path, |out| file::write(out, checkpoint, &self.disk, pace))?;
        self.added.notify_one();
        Ok(file)
    }

    /// Opens a checkpoint from which another machine is to continue.
    ///
    /// # Errors
    ///
    /// [`CheckpointError::Outdated`] if an erasure may have redacted it.
    pub fn open_unredacted(&self, file: &CheckpointFile) -> Result<File, CheckpointError> {
        let opened = File::open(&file.path);
        // In this order: a later erasure replaces the name, and leaves the open file as it is.
        self.check_not_outdated(file.index)?;
        Ok(opened.map_err(IoError::at("open", &file.path))?)
    }

    fn check_not_outdated(&self, index: Index) -> Result<(), CheckpointError> {
        if index.0 < self.erased.load(Ordering::SeqCst) {
            return Err(CheckpointError::Outdated);
        }
        Ok(())
    }

    /// Waits for the checkpoint that is being written.
    fn take_turn(&self) -> MutexGuard<'_, ()> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let turn = lock(&self.turn);
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        turn
    }

    /// Returns whether an erasure or another checkpoint waits for the one that is being written.
    pub(super) fn is_awaited(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Ensures that no further checkpoint from before an erasure appears or is sent: waits for the one that is being
    /// written, and removes those that were received in vain.
    pub fn refuse_before(&self, erasure: Index) -> Result<(), CheckpointError> {
        let turn = self.take_turn();
        self.erased.store(erasure.0, Ordering::SeqCst);
        drop(turn);
        for path in
            paths_in(&self.dir)?.iter().filter(|it| it.extension().is_some_and(|it| it == RECEIVED))
        {
            if parse_name(&path.with_extension("").with_extension(""))
                .is_some_and(|it| it.index < erasure)
            {
                if_found(fs::remove_file(path)).map_err(IoError::at("remove", path))?;
            }
        }
        Ok(())
    }

    /// Replaces a checkpoint by what an erasure leaves of it, unless it is deleted.
    pub fn redact(
        &self,
        file: &CheckpointFile,
        redaction: &Redaction,
    ) -> Result<(), CheckpointError> {
        let path = &file.path;
        let Some(old) = if_found(File::open(path)).map_err(IoError::at("open", path))? else {
            return Ok(());
        };
        Ok(write_durably(path, |out| {
            file::write_redacted(out, (old, path), redaction, &self.disk)
        })?)
    }

    /// Writes what [`Self::redact`] would make of a checkpoint to another file.
    pub(crate) fn write_redacted(
        &self,
        path: &Path,
        redaction: &Redaction,
        out: &File,
    ) -> Result<(), IoError> {
        let old = File::open(path).map_err(IoError::at("open", path))?;
        file::write_redacted(out, (old, path), redaction, &self.disk)
            .map_err(IoError::at("write to", &self.dir))
    }

    /// Deletes some checkpoints, durably.
    pub fn remove(
        &self,
        is_unwanted: impl Fn(&CheckpointFile) -> bool,
    ) -> Result<(), CheckpointError> {
        for CheckpointFile { path, .. } in self.list()?.into_iter().filter(is_unwanted) {
            if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?;
            sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Waits until a checkpoint was added since the last call.
    pub async fn until_added(&self) {
        self.added.notified().await;
    }

    /// Limits the log between two checkpoints, in bytes.
    pub fn set_max_distance(&self, bytes: u64) {
        self.max_distance.store(bytes, Ordering::Relaxed);
    }

    /// Returns that limit.
    pub(super) fn max_distance(&self) -> u64 {
        self.max_distance.load(Ordering::Relaxed)
    }

    /// Returns the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the free space of its disk.
    pub fn disk(&self) -> &DiskSpace {
        &self.disk
    }

    /// Returns the final path of a checkpoint.
    pub fn path_of(&self, file: &CheckpointFile) -> PathBuf {
        CheckpointFile::at(&self.dir, file.raft_index, file.index, file.event).path
    }

    /// Returns a file for the values of a state, in this directory.
    pub fn value_file(&self) -> ValueFile {
        ValueFile::new(self.dir.clone(), self.disk.clone())
    }

    fn make(&self) -> Result<(), CheckpointError> {
        if !self.dir.exists() {
            fs::create_dir_all(&self.dir).map_err(IoError::at("create", &self.dir))?;
            self.dir.parent().map_or(Ok(()), sync_dir)?;
        }
        Ok(())
    }
}

/// Reads the first valid checkpoint, and logs the damaged ones before it.
fn first_good<T>(
    files: impl Iterator<Item = CheckpointFile>,
    read: impl Fn(&Path) -> Result<T, CheckpointError>,
) -> Result<Option<(T, CheckpointFile)>, CheckpointError> {
    for file in files {
        match read(&file.path) {
            Ok(checkpoint) => return Ok(Some((checkpoint, file))),
            Err(error @ CheckpointError::NewerFormat { .. }) => return Err(error),
            Err(error) => tracing::warn!("skipping a checkpoint: {}", ErrorChain(&error)),
        }
    }
    Ok(None)
}
