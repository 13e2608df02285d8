//! The copier: writes the settled log to sealed files of its own, for backups.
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
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::archive::sealed::{self, Predecessor, Sealed, SealedWriter};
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
}

impl Copier {
    /// Starts a copy of all entries that the log still has. Writes its files to `dir`, which must
    /// exist.
    pub fn new(log: LogReader, dir: PathBuf) -> Self {
        let (next, before) = log.state().oldest;
        let from = Predecessor { before, ..Predecessor::default() };
        Self { log, dir, next, from, file: None, last: before }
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
        if !newest.is_long() && footer.first >= self.log.first() {
            let start = Predecessor { before: footer.before, ..Predecessor::default() };
            self.next = footer.first;
            self.from = before.map_or(start, |before| before.sealed.as_predecessor());
        }
        Ok(())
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
        Ok(own.first() == copied.last())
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
        if self.log.last_command() <= self.last || self.next >= end {
            return Ok(None);
        }
        let mut file = match self.file.take() {
            Some(file) => file,
            None => SealedWriter::create(&RealDisk, &self.dir, self.from.clone())?,
        };
        self.fill(&mut file, end)?;
        // Without a new command, the file would get the name of the existing one.
        if file.index() <= self.last {
            self.file = Some(file);
            return Ok(None);
        }
        let sealed = file.pause()?;
        self.last = file.index();
        let copied = CopiedFile { sealed, path: sealed::draft(&self.dir) };
        if copied.is_long() {
            self.from = copied.sealed.as_predecessor();
        } else {
            self.file = Some(file);
        }
        Ok(Some(copied))
    }

    /// Appends the next entries to a file.
    fn fill(&mut self, file: &mut SealedWriter<'_>, end: RaftIndex) -> Result<(), LogError> {
        let (mut bytes, mut payload) = (0, Vec::new());
        for entry in self.log.iter(self.next..end) {
            let entry: Arc<Entry> = entry?;
            payload.clear();
            entry.encode(&mut payload);
            file.push(&payload)?;
            self.next = self.next.next();
            // Rewritten entries do not count, so each call makes the same progress.
            if file.index() > self.last {
                bytes += payload.len() as u64;
            }
            if bytes >= MAX_BYTES {
                break;
            }
        }
        Ok(())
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
mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::archive::sealed::BLOCK_BYTES;
    use crate::history::History;
    use crate::storage::{LogStorage as _, Write};
    use crate::testing::fixtures::{entry, options, write};
    use crate::types::NodeId;
    use crate::wal::Wal;

    /// Writes entries and marks them as committed.
    fn fill(wal: &Wal, entries: std::ops::Range<u64>, value: &str) {
        let last = entry(entries.end - 1, 1, "").id;
        for index in entries {
            write(wal, Write::Append(vec![entry(index, 1, value)])).unwrap();
        }
        wal.note_committed(last);
    }

    /// A value of 1 MiB that compresses to half of it at best.
    fn dense() -> String {
        (0..1 << 16).map(|_| NodeId::random().to_string()).collect()
    }

    /// Copies new entries, stores the file, and returns its first and last command.
    fn copy(copier: &mut Copier, to: &Path) -> Option<(u64, u64)> {
        let file = copier.copy(copier.settled()).unwrap()?;
        std::fs::copy(file.path(), to.join(file.name())).unwrap();
        let name = file.name();
        let (first, last) = name.trim_end_matches(".sealed").split_once('-').unwrap();
        Some((first.parse().unwrap(), last.parse().unwrap()))
    }

    /// The files of a copy, oldest first.
    fn files(dir: &Path) -> Vec<CopiedFile> {
        let mut paths: Vec<_> =
            std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().path()).collect();
        paths.sort();
        paths.iter().map(|path| CopiedFile::open(path).unwrap()).collect()
    }

    fn commands(dir: &Path) -> Vec<u64> {
        let batches = History::open(dir).unwrap().into_iter();
        batches.map(|batch| batch.unwrap().index.0).collect()
    }

    #[test]
    fn copy_is_an_archive_and_can_be_extended() {
        let dirs = [(); 3].map(|()| TempDir::new().unwrap());
        let [dir, drafts, to] = dirs.each_ref().map(TempDir::path);
        let (wal, _) = Wal::open(&options(dir, 1024)).unwrap();
        let mut copier = Copier::new(wal.reader(), drafts.to_owned());
        assert_eq!(copy(&mut copier, to), None, "there is nothing yet");
        fill(&wal, 0..20, "v");
        assert_eq!(copy(&mut copier, to), Some((1, 20)));
        assert_eq!(copy(&mut copier, to), None, "there is nothing new");
        fill(&wal, 20..30, "v");
        assert_eq!(copy(&mut copier, to), Some((1, 30)), "it takes the place of the other");
        // With both files present, a reader uses the longer one.
        let all: Vec<_> = (1..=30).collect();
        assert_eq!(commands(to), all);
        std::fs::remove_file(files(to)[0].path()).unwrap();
        assert_eq!(commands(to), all);
    }

    /// A file that was extended many times is byte for byte equal to one written at once.
    #[test]
    fn extended_file_equals_one_written_at_once() {
        let dirs = [(); 4].map(|()| TempDir::new().unwrap());
        let [dir, drafts, often, once] = dirs.each_ref().map(TempDir::path);
        let (wal, _) = Wal::open(&options(dir, 1 << 20)).unwrap();
        let mut copier = Copier::new(wal.reader(), drafts.to_owned());
        let value = "v".repeat(BLOCK_BYTES / 10);
        for entry in 0..35 {
            fill(&wal, entry..entry + 1, &value);
            assert_eq!(copy(&mut copier, often), Some((1, entry + 1)));
        }
        let mut copier = Copier::new(wal.reader(), drafts.to_owned());
        assert_eq!(copy(&mut copier, once), Some((1, 35)));
        let read = |dir: &Path| std::fs::read(files(dir).last().unwrap().path()).unwrap();
        assert_eq!(read(often), read(once));
    }

    #[test]
    fn full_file_is_followed_by_another() {
        let dirs = [(); 3].map(|()| TempDir::new().unwrap());
        let [dir, drafts, to] = dirs.each_ref().map(TempDir::path);
        let (wal, _) = Wal::open(&options(dir, 1 << 20)).unwrap();
        let mut copier = Copier::new(wal.reader(), drafts.to_owned());
        fill(&wal, 0..20, &dense());
        assert_eq!(copy(&mut copier, to), Some((1, 20)));
        fill(&wal, 20..22, "v");
        assert_eq!(copy(&mut copier, to), Some((21, 22)));
        // Another process continues the copy.
        let mut other = Copier::new(wal.reader(), drafts.to_owned());
        let [long, short] = &files(to)[..] else { panic!("two files") };
        other.resume(short, Some(long)).unwrap();
        assert_eq!(copy(&mut other, to), None);
        fill(&wal, 22..24, "v");
        assert_eq!(copy(&mut other, to), Some((21, 24)));
        assert_eq!(commands(to).len(), 24);
    }

    /// Entries that compress to a hundredth of their size are copied completely, and only once.
    #[test]
    fn well_compressed_entries_are_copied_once() {
        let dirs = [(); 3].map(|()| TempDir::new().unwrap());
        let [dir, drafts, to] = dirs.each_ref().map(TempDir::path);
        let (wal, _) = Wal::open(&options(dir, 8 << 20)).unwrap();
        fill(&wal, 0..150, &"v".repeat(1 << 20));
        let mut copier = Copier::new(wal.reader(), drafts.to_owned());
        let files = std::iter::from_fn(|| copy(&mut copier, to));
        assert_eq!(files.collect::<Vec<_>>(), [(1, 64), (65, 128), (129, 150)]);
    }

    /// A copy without its first files can be opened and written as a log, repeatedly.
    #[test]
    fn copy_without_its_beginning_is_a_log() {
        let dirs = [(); 4].map(|()| TempDir::new().unwrap());
        let [dir, drafts, to, new] = dirs.each_ref().map(TempDir::path);
        let (wal, _) = Wal::open(&options(dir, 8 << 20)).unwrap();
        let mut copier = Copier::new(wal.reader(), drafts.to_owned());
        for (entries, value) in [(0..20, &*dense()), (20..22, "v")] {
            fill(&wal, entries, value);
            assert!(copy(&mut copier, to).is_some());
        }
        std::fs::remove_file(files(to)[0].path()).unwrap();
        std::fs::rename(to, new.join("archive")).unwrap();
        for next in 22..25 {
            let (wal, _) = Wal::open(&options(new, 8 << 20)).unwrap();
            assert_eq!(wal.reader().first(), RaftIndex(20));
            fill(&wal, next..next + 1, "v");
            wal.close().unwrap();
        }
    }
}
