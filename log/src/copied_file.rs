//! Sealed files outside of an archive, as backups have them: each is read and written on its own.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive::sealed::{Predecessor, Sealed, SealedWriter};
use crate::disk::real::RealDisk;
use crate::error::LogError;
use crate::types::{Entry, Index, RaftIndex};

/// A file of a copy, whose footer has been verified.
#[derive(Clone, Debug)]
pub struct CopiedFile {
    sealed: Sealed,
    /// The path of the file.
    path: PathBuf,
}

impl CopiedFile {
    /// Reads a file's footer and checks the layout of the file.
    ///
    /// # Errors
    ///
    /// If the file is damaged, written by a later version, or cannot be read.
    pub fn open(path: &Path) -> Result<Self, LogError> {
        let sealed = Sealed::open(path, (RaftIndex(0), Index(0)))?;
        Ok(Self { sealed, path: path.to_owned() })
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the name under which the file must be stored. It states the first and last command.
    pub fn name(&self) -> String {
        let name = self.sealed.path.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    /// Returns its length.
    pub fn bytes(&self) -> u64 {
        self.sealed.bytes
    }

    /// Returns which entries it has.
    pub fn entries(&self) -> Range<RaftIndex> {
        self.sealed.footer.first..self.sealed.footer.last.index.next()
    }

    /// Returns the last command before it.
    pub fn before(&self) -> Index {
        self.sealed.footer.before
    }

    /// Returns its last command.
    pub fn last(&self) -> Index {
        self.sealed.footer.index
    }

    /// Returns whether it is part of a hash chain.
    pub fn is_chained(&self) -> bool {
        self.sealed.footer.is_chained()
    }

    /// Returns whether it continues another file.
    pub fn follows(&self, previous: &Self) -> bool {
        let has_hash = self.is_chained() && previous.is_chained();
        self.entries().start == previous.entries().end
            && self.before() == previous.last()
            && (!has_hash || self.sealed.footer.previous == Some(previous.sealed.hash))
    }

    /// Reads the whole file, and verifies its hashes.
    ///
    /// # Errors
    ///
    /// If it is damaged or cannot be read.
    pub fn verify(&self) -> Result<(), LogError> {
        self.at_its_path().verify(|| false)
    }

    /// Returns the entries from one to the end of its block; none if the file does not have it.
    ///
    /// # Errors
    ///
    /// If that block is damaged or cannot be read.
    pub fn read_block(&self, from: RaftIndex) -> Result<Vec<Arc<Entry>>, LogError> {
        if !self.entries().contains(&from) {
            return Ok(Vec::new());
        }
        self.at_its_path().reader()?.entries(from)
    }

    /// Returns the entry with a command; `None` if the file does not have it.
    ///
    /// # Errors
    ///
    /// As [`Self::read_block`].
    pub fn entry_of(&self, command: Index) -> Result<Option<Arc<Entry>>, LogError> {
        if command <= self.before() || command > self.last() {
            return Ok(None);
        }
        let (entry, _) = self.at_its_path().reader()?.find(command)?;
        Ok(self.read_block(entry)?.into_iter().next())
    }

    /// A file that was just written is not at its final path yet.
    fn at_its_path(&self) -> Sealed {
        self.sealed.clone().at(self.path.clone())
    }
}

/// Writes a file that is not part of a hash chain, so that it can be replaced on its own.
pub struct CopyWriter {
    file: SealedWriter<'static>,
    draft: PathBuf,
}

impl CopyWriter {
    /// Begins a file at a path, whose entries follow the command `before`. The caller renames or removes it.
    ///
    /// # Errors
    ///
    /// If the file cannot be created.
    pub fn at(draft: &Path, before: Index) -> Result<Self, LogError> {
        let from = Predecessor { before, ..Predecessor::default() };
        let file = SealedWriter::create_through(&RealDisk, Path::new(""), draft.to_owned(), from)?;
        Ok(Self { file: file.unchained()?, draft: draft.to_owned() })
    }

    /// Appends the next entry.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    ///
    /// # Panics
    ///
    /// If the entry does not follow the last one.
    pub fn push(&mut self, entry: &Entry) -> Result<(), LogError> {
        self.file.push_entry(entry)
    }

    /// Returns the last command so far.
    pub fn last(&self) -> Index {
        self.file.index()
    }

    /// Completes the file, which must have an entry. It is not synced.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn finish(mut self) -> Result<CopiedFile, LogError> {
        Ok(CopiedFile { sealed: self.file.end()?, path: self.draft })
    }
}

impl fmt::Debug for CopyWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyWriter").field("draft", &self.draft).finish_non_exhaustive()
    }
}
