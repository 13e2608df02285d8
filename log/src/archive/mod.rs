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
//! is a backup.

pub(crate) mod damaged;
pub(crate) mod retention;
pub(crate) mod sealed;

use std::collections::VecDeque;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use self::sealed::{Predecessor, Sealed, SealedReader};
use crate::disk::Disk;
use crate::error::{Damage, Gap, LogError};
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
    /// Opens the archive of a directory, which need not exist. Checks all footers, and that each
    /// file follows the one before it.
    ///
    /// Files up to the entry `forgotten` are left out: they only wait for their removal, and may be
    /// damaged. Unchained ones that lead into the log stay, since they may have been fetched again.
    /// `is_copy` says that there are no segments; such an archive may begin at any entry.
    ///
    /// # Errors
    ///
    /// If a file is missing, damaged, written by a later version, or cannot be read.
    pub(crate) fn open(
        dir: &Path,
        forgotten: Option<LogId>,
        is_copy: bool,
    ) -> Result<Self, LogError> {
        let mut files: VecDeque<Arc<Sealed>> = VecDeque::new();
        let mut next = (RaftIndex(0), Index(1));
        let kept_from = forgotten.map_or(RaftIndex(0), |upto| upto.index.next());
        // Damage found before the first file that is kept.
        let mut damage = None;
        let mut earlier = Vec::new();
        let mut listed = list(dir)?;
        if is_copy {
            // While a copy is being made, a longer file with the same first command replaces the
            // newest one. For a moment both exist.
            let firsts: Vec<_> = listed.iter().map(|(_, first, _)| *first).collect();
            let mut next = firsts.iter().skip(1);
            listed.retain(|(_, first, last)| next.next() != Some(first) || last < first);
        }
        for (path, first, last) in listed {
            let sealed = match Sealed::open(&path, next) {
                Ok(sealed) => sealed,
                Err(error @ LogError::Damage(_)) if forgotten.is_some() && files.is_empty() => {
                    damage.get_or_insert(error);
                    continue;
                }
                Err(error) => return Err(error),
            };
            // This file shows whether the damaged one before it is still needed.
            match damage.take() {
                Some(error) if sealed.footer.first > kept_from => return Err(error),
                Some(_) | None => {}
            }
            if sealed.footer.last.index < kept_from {
                earlier.push(sealed);
                continue;
            }
            check_name(&sealed, first, last, next)?;
            if let Some(before) = files.back() {
                check_order(&sealed, before, next)?;
            }
            next = (sealed.footer.last.index.next(), sealed.footer.index.next());
            files.push_back(Arc::new(sealed));
        }
        if let Some(error) = damage {
            return Err(error);
        }
        if let Some(oldest) = files.front().filter(|_| !is_copy) {
            let (found, expected) = (oldest.footer.first, kept_from);
            if found > expected {
                let command = if forgotten.is_some() { oldest.footer.before } else { Index(0) };
                let next = (expected, command.next());
                let (found, expected) = (format!("entry {found}"), format!("entry {expected}"));
                return Err(Gap::before(&oldest.path, found, expected, next));
            }
        }
        while let Some(file) = earlier.pop_if(|file| {
            let first = files.front().map_or(kept_from, |next| next.footer.first);
            !file.footer.is_chained() && file.footer.last.index.next() == first
        }) {
            files.push_front(Arc::new(file));
        }
        Ok(Self::with_files(dir, files))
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

/// Lists the sealed files of a directory, oldest first, with the first and last command in their
/// names.
fn list(dir: &Path) -> Result<Vec<(PathBuf, Index, Index)>, LogError> {
    let mut files = Vec::new();
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
        Err(error) => return Err(IoError::at("list", dir)(error).into()),
    };
    for entry in entries {
        let path = entry.map_err(IoError::at("list", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(commands) = name.strip_suffix(".sealed") else { continue };
        let numbers = commands.split_once('-').and_then(|(first, last)| {
            Some((Index(first.parse().ok()?), Index(last.parse().ok()?)))
        });
        let Some((first, last)) = numbers else { return Err(LogError::Stray(path)) };
        files.push((path, first, last));
    }
    files.sort_by_key(|(_, first, last)| (*first, *last));
    Ok(files)
}

/// Checks that a file contains the commands that its name states.
fn check_name(
    file: &Sealed,
    first: Index,
    last: Index,
    next: (RaftIndex, Index),
) -> Result<(), LogError> {
    let (from, to) = (file.footer.before.next(), file.footer.index);
    // An erasure may have trimmed the file.
    if to == last && (from == first || (from > first && !file.footer.is_chained())) {
        return Ok(());
    }
    let what = format!("file holds commands {from} to {to}");
    Err(Damage::at(&file.path, 0, next, what))
}

/// Checks that a file follows the one before it and begins with the entry and command `next`.
fn check_order(file: &Sealed, before: &Sealed, next: (RaftIndex, Index)) -> Result<(), LogError> {
    let begins = (file.footer.first, file.footer.before.next());
    if begins != next {
        let shown = |(entry, command)| format!("entry {entry} and command {command}");
        return Err(Gap::before(&file.path, shown(begins), shown(next), next));
    }
    let is_chained = file.footer.is_chained() && before.footer.is_chained();
    if is_chained && file.footer.previous != Some(before.hash) {
        let what = format!("file does not follow {}", before.path.display());
        return Err(Damage::at(&file.path, 0, next, what));
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
