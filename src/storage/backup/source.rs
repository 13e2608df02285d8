//! What a backup is made of: the log and the checkpoints of a machine.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use etcd_base::util::files::if_found;
use etcd_log::{
    ClusterId, Digest, Index, IoError, LogError, LogReader, LogTime, NodeId, RaftIndex,
};
use tempfile::TempPath;

use super::BackupError;
use super::drafts::Drafts;
use super::part::{LocalPart, PartWriter};
use super::record::Mark;
use crate::checkpoint::{CheckpointError, CheckpointFile, CheckpointStore, leads_into};
use crate::erasure_pass::Progress;

/// A machine, running or stopped. Its methods block.
#[derive(Clone, Debug)]
pub struct BackupSource {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The clusters that it was restored or recovered from.
    pub replaces: Vec<ClusterId>,
    /// Its id.
    pub node: NodeId,
    /// Its data directory.
    pub dir: PathBuf,
    /// Its log.
    pub log: LogReader,
    /// Its checkpoints.
    pub checkpoints: CheckpointStore,
    /// The end of the committed entries, if it is stopped.
    pub end: Option<RaftIndex>,
}

/// A part that was made of the log.
pub(super) struct NewPart {
    pub(super) part: LocalPart,
    /// The uncompressed size.
    pub(super) entry_bytes: u64,
    /// The last command of the last batch that has an erasure.
    pub(super) last_erasure: Option<Index>,
}

/// A verified checkpoint, under a path that neither retention nor an erasure changes.
pub(super) struct HeldCheckpoint {
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) time: LogTime,
    pub(super) is_redacted: bool,
    _link: Option<TempPath>,
}

impl BackupSource {
    /// Returns how far it is with its erasures.
    pub(super) fn erasures(&self) -> Progress {
        Progress::read(&self.checkpoints)
    }

    /// Returns the last command before the log.
    pub(super) fn before(&self) -> Index {
        self.log.state().oldest.1
    }

    /// Returns the mark of a command, if an entry of the log ends with it.
    pub(super) fn mark_of(&self, command: Index) -> Result<Option<Mark>, BackupError> {
        if command <= self.before() || command > self.log.last_command() {
            return Ok(None);
        }
        let (at, before) = self.log.find(command)?;
        let entries = self.log.entries(at..at.next(), 0)?;
        let entry = entries.first().filter(|entry| before.0 + entry.commands() == command.0);
        Ok(entry.and_then(|entry| Mark::of(entry)))
    }

    /// Returns the entry directly after a command, if the log tells it.
    pub(super) fn entry_after(&self, command: Index) -> Result<Option<RaftIndex>, BackupError> {
        if command == Index(0) && self.log.first() == RaftIndex(0) {
            return Ok(Some(RaftIndex(0)));
        }
        Ok(self.mark_of(command)?.map(|mark| mark.id.index.next()))
    }

    /// Returns the entry after the last committed command; `from` if there is none after that entry.
    pub(super) fn end_of_commands(&self, from: RaftIndex) -> Result<RaftIndex, BackupError> {
        let (last, _) = self.log.find(self.log.last_command())?;
        let mut end = self.end.unwrap_or_else(|| self.log.settled_end()).min(last.next());
        while end > from {
            let last = RaftIndex(end.0 - 1);
            if self.log.entries(last..end, 0)?.iter().any(|entry| entry.commands() > 0) {
                return Ok(end);
            }
            end = last;
        }
        Ok(from)
    }

    /// Writes entries, which follow the command `before`, to a part. After each command,
    /// `ends_early` is asked with its index and the size of the entries so far.
    pub(super) fn write_part(
        &self,
        drafts: &Drafts,
        entries: Range<RaftIndex>,
        before: Index,
        ends_early: impl Fn(Index, u64) -> bool,
    ) -> Result<NewPart, BackupError> {
        let mut writer = PartWriter::create(drafts, before)?;
        let mut entry_bytes = 0;
        let mut last_erasure = None;
        for entry in self.log.iter(entries.clone()) {
            let entry = entry?;
            writer.push(&entry)?;
            entry_bytes += entry.size() as u64;
            if entry.batch().is_some_and(|batch| batch.has_erasure()) {
                last_erasure = Some(writer.last());
            }
            let is_last = entry.id.index.next() == entries.end;
            if is_last || (entry.commands() > 0 && ends_early(writer.last(), entry_bytes)) {
                return Ok(NewPart { part: writer.finish()?, entry_bytes, last_erasure });
            }
        }
        Err(LogError::NoLongerKept { wanted: entries.start, first: self.log.first() }.into())
    }

    /// Returns the checkpoints that the log continues, oldest first.
    pub(super) fn usable_checkpoints(&self) -> Result<Vec<CheckpointFile>, BackupError> {
        let first = self.log.first();
        let mut files = self.checkpoints.list()?;
        files.retain(|file| leads_into(file, first));
        Ok(files)
    }

    /// Keeps a checkpoint of a running machine through a link; `None` if it is deleted or damaged.
    pub(super) fn hold(
        &self,
        file: &CheckpointFile,
        drafts: &Drafts,
    ) -> Result<Option<HeldCheckpoint>, BackupError> {
        let name = name_of(file);
        let mut path = file.path.clone();
        let mut link = None;
        if self.end.is_none()
            && let Drafts::Within(dir) = drafts
        {
            path = dir.join(&name);
            // A copy onto an earlier link would empty the checkpoint.
            if_found(fs::remove_file(&path)).map_err(IoError::at("remove", &path))?;
            link = Some(TempPath::try_from_path(&path).map_err(IoError::at("find", &path))?);
            let linked =
                fs::hard_link(&file.path, &path).or_else(|_| fs::copy(&file.path, &path).map(drop));
            if if_found(linked).map_err(IoError::at("copy", &file.path))?.is_none() {
                return Ok(None);
            }
        }

        let read = self.checkpoints.read_as(&path, |contents| {
            contents.items.for_each(drop);
            Ok(contents.header.clone())
        });
        let header = match read {
            Ok(checkpoint) => checkpoint.state,
            Err(CheckpointError::Io(error)) => return Err(error.into()),
            Err(_) => return Ok(None),
        };
        let is_redacted = header.digest == Digest::ERASED;
        Ok(Some(HeldCheckpoint {
            name,
            path,
            time: header.position.time,
            is_redacted,
            _link: link,
        }))
    }
}

/// Returns the name of a checkpoint, which is also that of its copy.
pub(super) fn name_of(file: &CheckpointFile) -> String {
    file.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the size of a checkpoint; 0 if it is deleted.
pub(super) fn bytes_of(file: &CheckpointFile) -> u64 {
    file.path.metadata().map_or(0, |metadata| metadata.len())
}
