//! Damaged files: the sealed files that cannot be read back as they were written.
//!
//! Damage does not stop the machine, because its next checkpoint replaces these entries. Other
//! machines learn where the intact part of history begins, and request nothing before it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use super::sealed::Sealed;
use crate::types::{Index, RaftIndex};

/// The damaged files by the index of their last entry.
#[derive(Debug, Default)]
pub(crate) struct DamagedFiles {
    files: Mutex<BTreeMap<RaftIndex, DamagedFile>>,
}

#[derive(Debug)]
struct DamagedFile {
    path: PathBuf,
    /// The last command in the file.
    index: Index,
    /// Whether the damage was reported. The archiver does this for files that readers found.
    is_reported: bool,
    /// What the file looked like then; `None` if it was absent.
    stamp: Option<Stamp>,
}

/// The length of a file, and when it was last written.
type Stamp = (u64, SystemTime);

fn stamp_of(path: &Path) -> Option<Stamp> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.len(), metadata.modified().ok()?))
}

impl DamagedFiles {
    /// Records whether the archiver found a file to be damaged.
    pub(crate) fn note(&self, file: &Sealed, is_damaged: bool) {
        let mut files = self.lock();
        if is_damaged {
            files.insert(file.footer.last.index, DamagedFile::new(file, true));
        } else {
            files.remove(&file.footer.last.index);
        }
    }

    /// Records that a reader failed to read a file.
    pub(crate) fn suspect(&self, file: &Sealed) {
        let mut files = self.lock();
        let damaged = || DamagedFile::new(file, false);
        files.entry(file.footer.last.index).or_insert_with(damaged);
    }

    /// Returns whether a reader failed to read the file and the damage is not reported yet.
    pub(crate) fn is_suspect(&self, file: &Sealed) -> bool {
        let files = self.lock();
        files.get(&file.footer.last.index).is_some_and(|file| !file.is_reported)
    }

    /// Returns whether a file no longer looks as this list has it: an intact one is absent, or a damaged one has
    /// changed.
    pub(crate) fn is_outdated(&self, file: &Sealed) -> bool {
        let stamp = stamp_of(&file.path);
        match self.lock().get(&file.footer.last.index) {
            Some(damaged) => damaged.stamp != stamp,
            None => stamp.is_none(),
        }
    }

    /// Returns the newest damaged file that contains an entry at or after `first`.
    pub(crate) fn newest(&self, first: RaftIndex) -> Option<PathBuf> {
        let files = self.lock();
        files.range(first..).next_back().map(|(_, file)| file.path.clone())
    }

    /// Returns the first entry after all damaged files, and the last command before it.
    pub(crate) fn end(&self) -> Option<(RaftIndex, Index)> {
        let files = self.lock();
        files.last_key_value().map(|(last, file)| (last.next(), file.index))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftIndex, DamagedFile>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DamagedFile {
    fn new(file: &Sealed, is_reported: bool) -> Self {
        Self {
            path: file.path.clone(),
            index: file.footer.index,
            is_reported,
            stamp: stamp_of(&file.path),
        }
    }
}
