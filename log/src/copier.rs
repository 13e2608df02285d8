//! The copier: writes the settled log to sealed files of its own. It is for users of this library: the backups
//! of the server are made with [`CopyWriter`](crate::CopyWriter).
//!
//! ```text
//! the log    archive/ sealed segments covered by a checkpoint │ wal/ newer entries
//! its copy   …0001-4711.sealed   …4712-9230.sealed   …9231-9588.sealed ◀─ short: it grows
//! ```
//!
//! Unlike the archive, a copy can include entries of segments that are not full yet, and it is a
//! valid archive. A short file is uploaded as it is and extended later. The longer version begins
//! with the same command and replaces it. Each entry is read and compressed once, except those of
//! the last block.
//!
//! Not here: where copies are stored, and when they are made.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use crate::archive::sealed::{self, Predecessor, SealedWriter};
use crate::copied_file::CopiedFile;
use crate::disk::Disk as _;
use crate::disk::real::RealDisk;
use crate::error::LogError;
use crate::files::IoError;
use crate::reader::LogReader;
use crate::types::{Entry, Index, RaftIndex};

/// The length from which on a file is complete and the next one begins, in bytes.
const LONG: u64 = 1 << 20;

/// The approximate maximum of uncompressed entry bytes that one call adds to a file. A file with
/// this many is complete, however well it compresses.
const MAX_BYTES: u64 = 64 << 20;

impl CopiedFile {
    fn is_long(&self) -> bool {
        self.sealed.bytes >= LONG || self.sealed.entry_bytes >= MAX_BYTES
    }
}

/// Writes a copy of a log, file by file, while the log may be written. After an error it must not
/// be used again.
pub struct Copier {
    log: LogReader,
    dir: PathBuf,
    /// The next entry to copy.
    next: RaftIndex,
    /// The end of the previous file.
    from: Predecessor,
    /// The newest file, while it is incomplete.
    file: Option<SealedWriter<'static>>,
    /// The last command in the copy.
    last: Index,
    /// Whether the copy can be continued from the names of its files.
    is_blind: bool,
    /// Whether the previous file has an erasure. Its hash would confirm a guess at the erased values.
    follows_erasure: bool,
}

impl Copier {
    /// Starts a copy of all entries that the log still has. Writes its files to `dir`, which must
    /// exist.
    pub fn new(log: LogReader, dir: PathBuf) -> Self {
        let (next, before) = log.state().oldest;
        let from = Predecessor { before, ..Predecessor::default() };
        Self {
            log,
            dir,
            next,
            from,
            file: None,
            last: before,
            is_blind: false,
            follows_erasure: false,
        }
    }

    /// Makes a copy that this machine cannot read back, and continues it after the command `last`, if it has
    /// one. Its files are unchained and end with a command, so that their names tell enough.
    ///
    /// # Errors
    ///
    /// If the log no longer has the entries after that command, or cannot be read.
    pub fn resume_blindly(&mut self, last: Option<Index>) -> Result<(), LogError> {
        self.is_blind = true;
        let Some(last) = last else { return Ok(()) };
        let (entry, before) = self.log.find(last)?;
        if before >= last {
            return Err(LogError::NoLongerKept {
                wanted: RaftIndex(entry.0.saturating_sub(1)),
                first: entry,
            });
        }
        (self.next, self.last, self.from.before) = (entry.next(), last, last);
        Ok(())
    }

    /// Writes a file again, with the entries as the log has them from `since` on. Returns `None` if the file
    /// ends before that. The copier must not be used for anything else afterwards.
    ///
    /// # Errors
    ///
    /// If the log does not have these entries, or a file cannot be read or written.
    pub fn copy_again(
        &self,
        old: &CopiedFile,
        since: RaftIndex,
    ) -> Result<Option<CopiedFile>, LogError> {
        let (footer, reader) = (&old.sealed.footer, old.sealed.reader()?);
        let (mut next, end) = (footer.first, footer.last.index.next());
        if end <= since {
            return Ok(None);
        }
        let from = Predecessor {
            before: footer.before,
            time: reader.time_before(),
            ..old.sealed.as_predecessor()
        };
        let mut file = SealedWriter::create(&RealDisk, &self.dir, from)?.unchained()?;
        while next < since {
            for entry in reader.entries(next)?.iter().take_while(|entry| entry.id.index < since) {
                file.push_entry(entry)?;
                next = next.next();
            }
        }
        for entry in self.log.iter(next..end) {
            file.push_entry(&*entry?)?;
            next = next.next();
        }
        if next < end {
            return Err(LogError::NotRewritable("its copy is ahead of it"));
        }
        Ok(Some(CopiedFile { sealed: file.pause()?, path: sealed::draft(&self.dir) }))
    }

    /// Continues an existing copy: extends its newest file, or begins a new file after it if that
    /// one is complete or the log no longer has its first entries. `before` is the file before
    /// `newest`, if there is one.
    ///
    /// # Errors
    ///
    /// If the log no longer has the entries after `newest`, or is another log.
    pub fn resume(
        &mut self,
        newest: &CopiedFile,
        before: Option<&CopiedFile>,
    ) -> Result<(), LogError> {
        self.resume_after(newest)?;
        let footer = &newest.sealed.footer;
        // A file that an erasure changes does not grow: the log may still have the values.
        if !newest.is_long()
            && footer.is_chained()
            && footer.first >= self.log.first()
            && !self.follows_erasure
        {
            let start = Predecessor { before: footer.before, ..Predecessor::default() };
            self.next = footer.first;
            self.from = before.map_or(start, |before| before.sealed.as_predecessor());
        }
        Ok(())
    }

    fn has_erasure(&self, file: &CopiedFile) -> Result<bool, LogError> {
        let footer = &file.sealed.footer;
        self.log
            .iter(footer.first.max(self.log.first())..footer.last.index.next())
            .try_fold(false, |found, entry| {
                Ok(found || entry?.batch().is_some_and(|batch| batch.has_erasure()))
            })
    }

    /// The former name of [`Self::resume`].
    ///
    /// # Errors
    ///
    /// As [`Self::resume`].
    #[deprecated(note = "renamed to resume")]
    pub fn go_on(
        &mut self,
        newest: &CopiedFile,
        before: Option<&CopiedFile>,
    ) -> Result<(), LogError> {
        self.resume(newest, before)
    }

    /// The former name of [`Self::resume_after`].
    ///
    /// # Errors
    ///
    /// As [`Self::resume`].
    #[deprecated(note = "renamed to resume_after")]
    pub fn go_behind(&mut self, newest: &CopiedFile) -> Result<(), LogError> {
        self.resume_after(newest)
    }

    /// Continues an existing copy with a new file after `newest`, however short that is.
    ///
    /// # Errors
    ///
    /// As [`Self::resume`].
    pub fn resume_after(&mut self, newest: &CopiedFile) -> Result<(), LogError> {
        let (footer, first) = (&newest.sealed.footer, self.log.first());
        let next = footer.last.index.next();
        if next < first {
            return Err(LogError::NoLongerKept { wanted: next, first });
        }
        self.last = footer.index;
        // If the entries cannot be read, they may have one.
        self.follows_erasure = self.has_erasure(newest).unwrap_or(true);
        (self.next, self.from) = (next, newest.sealed.as_predecessor());
        Ok(())
    }

    /// Returns the first and the last command in the log.
    pub fn commands(&self) -> (Index, Index) {
        (self.log.state().oldest.1.next(), self.log.last_command())
    }

    /// Returns whether the log contains the last entry of a copied file. A log that lost its latest
    /// entries may receive them again from other machines.
    pub fn reaches(&self, file: &CopiedFile) -> bool {
        self.log.state().last.is_some_and(|own| own.index >= file.sealed.footer.last.index)
    }

    /// Returns whether the last entry of a copied file is equal to the one in this log, or is no
    /// longer in the log. It differs if another process, started on a copy of the same directory,
    /// wrote the file.
    ///
    /// # Errors
    ///
    /// If the file or the log cannot be read, or the log does not contain the entry yet.
    pub fn agrees(&self, file: &CopiedFile) -> Result<bool, LogError> {
        let last = file.sealed.footer.last.index;
        if last < self.log.first() {
            return Ok(true);
        }
        let copied = file.sealed.reader()?.entries(last)?;
        let own = self.log.entries(last..last.next(), 0)?;
        Ok(own.first().zip(copied.last()).is_some_and(|(own, copied)| own.agrees_with(copied)))
    }

    /// Returns the last command in the copy.
    pub fn last(&self) -> Index {
        self.last
    }

    /// Returns the first entry that is not settled.
    pub fn settled(&self) -> RaftIndex {
        self.log.settled_end()
    }

    /// Copies the entries before `end` that are not in the copy yet, as many as fit in one file.
    /// Returns `None` if there is no new command among them.
    ///
    /// The next call may change the returned file, so the caller must store it first.
    ///
    /// # Errors
    ///
    /// If the log cannot be read or the file cannot be written.
    pub fn copy(&mut self, end: RaftIndex) -> Result<Option<CopiedFile>, LogError> {
        if self.file.is_none() {
            // The draft of a complete file may have values that are erased.
            self.clear_up()?;
        }
        if self.log.last_command() <= self.last || self.next >= end {
            return Ok(None);
        }
        let end = if self.is_blind { self.end_of_commands(end)? } else { end };
        let create = || SealedWriter::create(&RealDisk, &self.dir, self.from.clone());
        let mut file = match self.file.take() {
            Some(file) => file,
            None if self.is_blind || self.follows_erasure => create()?.unchained()?,
            None => create()?,
        };
        let has_erasure = self.fill(&mut file, end)?;
        // Without a new command, the file would get the name of the existing one.
        if file.index() <= self.last {
            self.file = Some(file);
            return Ok(None);
        }
        let sealed = file.pause()?;
        self.last = file.index();
        let copied = CopiedFile { sealed, path: sealed::draft(&self.dir) };
        // A longer version of the file would bring back what is erased in the copy.
        if copied.is_long() || has_erasure {
            self.follows_erasure = has_erasure;
            self.from = copied.sealed.as_predecessor();
        } else {
            self.file = Some(file);
        }
        Ok(Some(copied))
    }

    /// Returns the entry after the last command before `end`.
    fn end_of_commands(&self, mut end: RaftIndex) -> Result<RaftIndex, LogError> {
        while end > self.next {
            let last = RaftIndex(end.0 - 1);
            if self.log.entries(last..end, 0)?.iter().any(|entry| entry.commands() > 0) {
                break;
            }
            end = last;
        }
        Ok(end)
    }

    /// Appends the next entries to a file. Returns whether one of them has an erasure.
    fn fill(&mut self, file: &mut SealedWriter<'_>, end: RaftIndex) -> Result<bool, LogError> {
        let (mut bytes, mut has_erasure) = (0, false);
        for entry in self.log.iter(self.next..end) {
            let entry: Arc<Entry> = entry?;
            let length = file.push_entry(&entry)?;
            has_erasure |= entry.batch().is_some_and(|batch| batch.has_erasure());
            self.next = self.next.next();
            // Rewritten entries do not count, so each call makes the same progress.
            if file.index() > self.last {
                bytes += length as u64;
            }
            if bytes >= MAX_BYTES && entry.commands() > 0 {
                break;
            }
        }
        Ok(has_erasure)
    }

    /// Removes the draft that an interrupted process left.
    ///
    /// # Errors
    ///
    /// If the operating system reports an error.
    pub fn clear_up(&self) -> Result<(), LogError> {
        let draft = sealed::draft(&self.dir);
        if draft.exists() {
            RealDisk.remove(&draft).map_err(IoError::at("remove", &draft))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Copier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copier")
            .field("dir", &self.dir)
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
