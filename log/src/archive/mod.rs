//! The archive: settled history in a sequence of sealed files.
//!
//! ```text
//! archive/00000000000000000001-00000000000000041877.sealed   commands 1 to 41877
//!         00000000000000041878-00000000000000083412.sealed   the next commands, without a gap
//!         draft.tmp                                          left by a crash; removed
//! ```
//!
//! Files are added at the end and removed at the beginning. Each contains the hash of the one
//! before it, so every start detects a missing, swapped or duplicated file. A copy of the directory
//! is a backup, unless it is made during an erasure.

pub(crate) mod damaged;
pub(crate) mod opening;
pub(crate) mod retention;
pub(crate) mod sealed;

use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use self::opening::{Opening, list};
use self::sealed::{Predecessor, Sealed, SealedReader};
use crate::disk::Disk;
use crate::error::LogError;
use crate::files::IoError;
use crate::types::{Entry, Index, LogId, RaftIndex};

/// The number of files kept open for readers.
const OPEN_FILES: usize = 4;

/// The sealed files of a directory. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Archive {
    shared: Arc<Contents>,
}

struct Contents {
    dir: PathBuf,
    /// Oldest first, without gaps.
    files: Mutex<VecDeque<Arc<Sealed>>>,
    /// The files that were read last, the latest first.
    open: Mutex<VecDeque<Arc<SealedReader>>>,
    /// Held while the next file is written.
    sealing: Mutex<()>,
    /// Keeps a file from being replaced between its lookup and its read.
    replacing: RwLock<()>,
    is_erasing: AtomicBool,
}

impl Archive {
    /// Opens the archive of a directory, which need not exist.
    ///
    /// # Errors
    ///
    /// If a file is missing, damaged, written by a later version, or cannot be read.
    pub(crate) fn open(dir: &Path, opening: &Opening<'_>) -> Result<Self, LogError> {
        Ok(Self::with_files(dir, opening.files(dir)?))
    }

    fn with_files(dir: &Path, files: VecDeque<Arc<Sealed>>) -> Self {
        let (files, open, sealing) = (Mutex::new(files), Mutex::default(), Mutex::default());
        Self {
            shared: Arc::new(Contents {
                dir: dir.to_owned(),
                files,
                open,
                sealing,
                replacing: RwLock::default(),
                is_erasing: AtomicBool::new(false),
            }),
        }
    }

    /// Returns the directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.shared.dir
    }

    /// Removes the draft that a crash left and all forgotten files, and syncs the names of the
    /// others.
    ///
    /// # Errors
    /// If the operating system reports an error.
    pub(crate) fn clear_up(&self, disk: &dyn Disk) -> Result<(), LogError> {
        let dir = self.dir();
        let draft = sealed::draft(dir);
        let kept = self.files().front().map(|file| file.path.clone());
        let forgotten = list(dir)?.into_iter().map(|(path, ..)| path);
        let forgotten: Vec<_> = forgotten.take_while(|path| Some(path) != kept.as_ref()).collect();
        for path in draft.exists().then_some(&draft).into_iter().chain(&forgotten) {
            disk.remove(path).map_err(IoError::at("remove", path))?;
        }
        // The last process may have been killed between a rename and the sync of the directory. The
        // segments that the file replaces are deleted soon, so its name must be durable first.
        Ok(disk.sync_dir(dir).map_err(IoError::at("sync", dir))?)
    }

    /// Keeps the oldest files open, so that they stay readable if another process removes them.
    pub(crate) fn pin_oldest(&self, count: usize) -> Result<(), LogError> {
        for file in self.files().iter_mut().take(count) {
            *file = Arc::new(file.pinned()?);
        }
        Ok(())
    }

    /// Returns the files, oldest first.
    pub(crate) fn sealed(&self) -> Vec<Arc<Sealed>> {
        self.files().iter().cloned().collect()
    }

    /// Returns the first entry, if there is one.
    pub(crate) fn first(&self) -> Option<RaftIndex> {
        self.files().front().map(|file| file.footer.first)
    }

    /// Returns the first entry and the last command before it, if there is an entry.
    pub(crate) fn oldest(&self) -> Option<(RaftIndex, Index)> {
        self.files().front().map(|file| (file.footer.first, file.footer.before))
    }

    /// Returns the newest file.
    pub(crate) fn newest(&self) -> Option<Arc<Sealed>> {
        self.files().back().cloned()
    }

    /// Returns the last entry, if there is one.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.newest().map(|file| file.footer.last)
    }

    /// Returns what the next file must continue from.
    pub(crate) fn predecessor(&self) -> Option<Predecessor> {
        self.newest().map(|file| file.as_predecessor())
    }

    /// Locks the end of the archive for writing. Both the archiver and the backfill write files.
    pub(crate) fn sealing(&self) -> MutexGuard<'_, ()> {
        lock(&self.shared.sealing)
    }

    /// Adds a new sealed file.
    ///
    /// # Panics
    ///
    /// If it does not follow the last one: the next start would refuse the archive.
    pub(crate) fn push(&self, sealed: Sealed) {
        let mut files = self.files();
        let last = files.back().map(|last| (last.hash, last.footer.last.index.next()));
        let follows = last.is_none_or(|(hash, next)| {
            (sealed.footer.previous == Some(hash) || !sealed.footer.is_chained())
                && sealed.footer.first == next
        });
        assert!(follows, "{} does not follow the last file", sealed.path.display());
        files.push_back(Arc::new(sealed));
    }

    /// Makes the synced draft the oldest file. The caller must hold [`Self::sealing`].
    pub(crate) fn push_front(&self, disk: &dyn Disk, sealed: Sealed) -> Result<(), LogError> {
        let dir = self.dir();
        let sync = || disk.sync_dir(dir).map_err(IoError::at("sync", dir));
        let oldest = self.files().front().cloned();
        if let Some(oldest) = oldest {
            // A trimmed file has kept its name, which would put it before the new one.
            let path = sealed::path(dir, oldest.footer.before.next(), oldest.footer.index);
            if path != oldest.path {
                let _replacing =
                    self.shared.replacing.write().unwrap_or_else(PoisonError::into_inner);
                disk.rename(&oldest.path, &path).map_err(IoError::at("rename", &oldest.path))?;
                self.files()[0] = Arc::new(Sealed::clone(&oldest).at(path));
                sync()?;
            }
        }
        let draft = sealed::draft(dir);
        disk.rename(&draft, &sealed.path).map_err(IoError::at("rename", &draft))?;
        self.files().push_front(Arc::new(sealed));
        Ok(sync()?)
    }

    /// Sets whether files may have values that are about to be erased.
    pub(crate) fn set_erasing(&self, is_erasing: bool) {
        self.shared.is_erasing.store(is_erasing, Ordering::SeqCst);
    }

    /// Returns that. A new file must then be unchained: the hash of such a file would confirm a guess.
    pub(crate) fn is_erasing(&self) -> bool {
        self.shared.is_erasing.load(Ordering::SeqCst)
    }

    /// Puts the synced draft in the place of the file at `sealed.path`. The caller must hold
    /// [`Self::sealing`].
    pub(crate) fn replace(&self, disk: &dyn Disk, sealed: Sealed) -> Result<(), LogError> {
        let draft = sealed::draft(self.dir());
        {
            let _replacing = self.shared.replacing.write().unwrap_or_else(PoisonError::into_inner);
            disk.rename(&draft, &sealed.path).map_err(IoError::at("rename", &draft))?;
            lock(&self.shared.open).clear();
            let mut files = self.files();
            let file = files.iter_mut().find(|file| file.path == sealed.path);
            *file.expect("only the holder of the lock removes files") = Arc::new(sealed);
        }
        Ok(disk.sync_dir(self.dir()).map_err(IoError::at("sync", self.dir()))?)
    }

    /// Removes the files up to an entry from the list, and returns them.
    pub(crate) fn forget(&self, upto: LogId) -> Vec<Arc<Sealed>> {
        let mut files = self.files();
        let gone = files.iter().take_while(|file| file.footer.last.index <= upto.index).count();
        let gone = files.drain(..gone).collect();
        drop(files);
        lock(&self.shared.open).retain(|reader| reader.last > upto.index);
        gone
    }

    /// Returns the file that contains an entry, if there is one.
    pub(crate) fn file_of(&self, index: RaftIndex) -> Option<Arc<Sealed>> {
        let file = self.file_with(|file| file.footer.last.index < index);
        file.filter(|file| file.footer.first <= index)
    }

    /// Returns the entries from `index` to the end of its block; none if the archive does not
    /// contain `index`.
    ///
    /// # Errors
    ///
    /// If the block is damaged or cannot be read.
    pub(crate) fn entries(&self, index: RaftIndex) -> Result<Vec<Arc<Entry>>, LogError> {
        let _reading = self.shared.replacing.read().unwrap_or_else(PoisonError::into_inner);
        match self.file_of(index) {
            Some(file) => self.reader(&file)?.entries(index),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the entry that contains the command `index`, and the last command before that entry.
    /// Returns the first entry for a command before the archive, and `None` for one after it.
    ///
    /// # Errors
    ///
    /// As [`Self::entries`].
    pub(crate) fn find(&self, index: Index) -> Result<Option<(RaftIndex, Index)>, LogError> {
        let _reading = self.shared.replacing.read().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = self.file_with(|file| file.footer.index < index) else { return Ok(None) };
        if index <= file.footer.before {
            return Ok(Some((file.footer.first, file.footer.before)));
        }
        self.reader(&file)?.find(index).map(Some)
    }

    /// Returns the first file for which `is_before` is false.
    fn file_with(&self, is_before: impl Fn(&Sealed) -> bool) -> Option<Arc<Sealed>> {
        let files = self.files();
        let at = files.partition_point(|file| is_before(file));
        files.get(at).cloned()
    }

    fn reader(&self, file: &Sealed) -> Result<Arc<SealedReader>, LogError> {
        let mut open = lock(&self.shared.open);
        let last = file.footer.last.index;
        if let Some(reader) = open.iter().find(|reader| reader.last == last) {
            return Ok(Arc::clone(reader));
        }
        let reader = Arc::new(file.reader()?);
        open.push_front(Arc::clone(&reader));
        open.truncate(OPEN_FILES);
        Ok(reader)
    }

    fn files(&self) -> MutexGuard<'_, VecDeque<Arc<Sealed>>> {
        lock(&self.shared.files)
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Archive").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
