//! Parts on the local disk, on their way to or from a series. Dropping one removes its file.

use std::path::Path;
use std::sync::Arc;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{CopiedFile, CopyWriter, Entry, Index, IoError, LogError, RaftIndex};
use itertools::Itertools as _;

use super::BackupError;
use super::drafts::{Draft, Drafts};
use super::record::{Extent, Mark};

/// The sizes of parts, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartSizes {
    /// The size at which short parts are joined.
    pub(super) long: u64,
    /// The size from which on a joined part is not joined again.
    pub(super) joined: u64,
    /// The size of the entries at which a part is complete, however well they compress.
    pub(super) max_entries: u64,
}

impl PartSizes {
    pub(super) const DEFAULT: Self = Self::of(1 << 20);

    pub(super) const fn of(long: u64) -> Self {
        Self { long, joined: long / 4, max_entries: long * 16 }
    }
}

/// A part in plain text.
#[derive(Debug)]
pub struct LocalPart {
    pub file: CopiedFile,
    /// Its name in the series.
    pub(super) name: String,
    /// How messages call it.
    location: String,
    draft: Draft,
}

/// A part that is being written.
#[derive(Debug)]
pub struct PartWriter {
    file: CopyWriter,
    draft: Draft,
}

impl LocalPart {
    /// Opens a file that was fetched from a location.
    pub(super) fn open(draft: Draft, name: &str, location: String) -> Result<Self, BackupError> {
        let file = CopiedFile::open(&draft).map_err(|error| at_location(error, &location))?;
        Ok(Self { file, name: name.to_owned(), location, draft })
    }

    pub fn verify(&self) -> Result<(), BackupError> {
        self.file.verify().map_err(|error| at_location(error, &self.location))
    }

    /// Returns the entries from one on, and ends after an error.
    pub fn into_entries(
        self,
        mut next: RaftIndex,
    ) -> impl Iterator<Item = Result<Arc<Entry>, BackupError>> {
        let blocks = std::iter::from_fn(move || match self.read_block(next) {
            Ok(block) => {
                next = block.last()?.id.index.next();
                Some(Ok(block))
            }
            Err(error) => {
                next = self.file.entries().end;
                Some(Err(error))
            }
        });
        blocks.flatten_ok()
    }

    fn read_block(&self, from: RaftIndex) -> Result<Vec<Arc<Entry>>, BackupError> {
        self.file.read_block(from).map_err(|error| at_location(error, &self.location))
    }

    /// Returns the mark of a command, if the part has it.
    pub(super) fn mark_of(&self, command: Index) -> Result<Option<Mark>, BackupError> {
        Ok(self.entry_of(command)?.as_deref().and_then(Mark::of))
    }

    pub(super) fn entry_of(&self, command: Index) -> Result<Option<Arc<Entry>>, BackupError> {
        self.file.entry_of(command).map_err(|error| at_location(error, &self.location))
    }

    /// Returns what it covers; `None` if it has no command.
    pub(super) fn extent(&self) -> Result<Option<Extent>, BackupError> {
        let first = self.mark_of(self.file.before().next())?;
        let last = self.mark_of(self.file.last())?;
        Ok(first.zip(last).map(|(first, last)| Extent {
            entries: self.file.entries(),
            first,
            last,
        }))
    }

    /// Syncs the file, and moves it to a directory on the same volume.
    pub fn keep_in(self, dir: &Path) -> Result<(), IoError> {
        self.draft.keep(&dir.join(self.name))
    }
}

impl PartWriter {
    /// Begins a part whose entries follow the command `before`.
    pub fn create(drafts: &Drafts, before: Index) -> Result<Self, BackupError> {
        let draft = drafts.create()?;
        let file = CopyWriter::at(&draft, before)?;
        Ok(Self { file, draft })
    }

    pub fn push(&mut self, entry: &Entry) -> Result<(), BackupError> {
        Ok(self.file.push(entry)?)
    }

    /// Returns the last command so far.
    pub fn last(&self) -> Index {
        self.file.last()
    }

    pub fn finish(self) -> Result<LocalPart, BackupError> {
        let file = self.file.finish()?;
        let location = self.draft.display().to_string();
        Ok(LocalPart { name: file.name(), file, location, draft: self.draft })
    }
}

/// Reports damage of a temporary file as that of its origin.
fn at_location(error: LogError, location: &str) -> BackupError {
    let LogError::Damage(mut damage) = error else { return error.into() };
    damage.path = location.into();
    BackupError::Damaged(ErrorChain(&LogError::Damage(damage)).to_string())
}
