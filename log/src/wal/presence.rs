//! Presence: whether the files of an open log are still where a start would look for them.
//!
//! A file that is removed while it is open can still be written and synced, without any error. So after each
//! commit, the writer looks the segment up by its path. Once a second, it also looks for the other files.
//!
//! A missing file is final: putting it back would not bring back the writes since. Nothing more is acknowledged,
//! but the log does not fail, since the memory of the process may have the only copy of the data.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::segments::full_segments::FullSegments;
use crate::segments::segment;

/// The checks of one log. They pass until [`Self::require`] is called. Clones share the result.
#[derive(Clone, Debug)]
pub(crate) struct Presence {
    dir: PathBuf,
    full_segments: FullSegments,
    /// The paths that a start needs besides the segments.
    required: Arc<OnceLock<Vec<PathBuf>>>,
    vanished: Arc<OnceLock<PathBuf>>,
}

/// The segment that is being written.
#[derive(Debug)]
pub(super) struct OpenSegment {
    path: PathBuf,
    /// Its device and inode, which a copy at the same path does not have; `None` if they are unknown.
    identity: Option<(u64, u64)>,
}

impl Presence {
    pub(super) fn new(dir: &Path, full_segments: &FullSegments) -> Self {
        Self {
            dir: dir.to_owned(),
            full_segments: full_segments.clone(),
            required: Arc::default(),
            vanished: Arc::default(),
        }
    }

    /// Begins the checks. Only the first call has an effect.
    pub(super) fn require(&self, paths: Vec<PathBuf>) {
        self.required.get_or_init(|| paths);
    }

    /// Returns the first file that was found to be missing or replaced.
    pub(super) fn vanished(&self) -> Option<&PathBuf> {
        self.vanished.get()
    }

    /// Identifies a segment that okaywal has open.
    pub(super) fn open_segment(&self, first_commit: u64) -> OpenSegment {
        let path = segment::path(&self.dir, first_commit);
        OpenSegment { identity: identity_of(&path).ok(), path }
    }

    /// Checks that the path of a segment still leads to the open file.
    pub(super) fn check_segment(&self, segment: &OpenSegment) {
        if self.required.get().is_none() {
            return;
        }
        let has_vanished = match identity_of(&segment.path) {
            Ok(found) => segment.identity.is_some_and(|open| open != found),
            Err(error) => is_absence(&error),
        };
        if has_vanished {
            self.note(&segment.path);
        }
    }

    /// Checks that the required paths and the full segments exist. Returns whether any file has vanished so far.
    pub(super) fn check_others(&self) -> bool {
        let Some(required) = self.required.get() else { return false };
        if let Some(path) = [&self.dir].into_iter().chain(required).find(|path| is_absent(path)) {
            self.note(path);
        }
        for full in self.full_segments.all() {
            let path = segment::path(&self.dir, full.first_commit);
            // In this order: a segment is released before it is renamed.
            if is_absent(&path) && self.full_segments.released() < full.last_commit {
                self.note(&path);
            }
        }
        self.vanished().is_some()
    }

    fn note(&self, path: &Path) {
        self.vanished.get_or_init(|| path.to_owned());
    }
}

/// Returns the device and the inode of a file, without asking for its times.
///
/// Once a program has read them, Linux 6.13 and later give the next write a new time. Each sync would then have to
/// write the inode too.
#[cfg(target_os = "linux")]
fn identity_of(path: &Path) -> io::Result<(u64, u64)> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

    match statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
        Ok(file) => Ok((makedev(file.stx_dev_major, file.stx_dev_minor), file.stx_ino)),
        // Old kernels and some containers lack this call.
        Err(_) => identity_by_metadata(path),
    }
}

#[cfg(not(target_os = "linux"))]
fn identity_of(path: &Path) -> io::Result<(u64, u64)> {
    identity_by_metadata(path)
}

fn identity_by_metadata(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|file| (file.dev(), file.ino()))
}

fn is_absent(path: &Path) -> bool {
    fs::metadata(path).is_err_and(|error| is_absence(&error))
}

/// Other errors, such as a missing permission, do not show that a file is gone.
fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One call may fail where the other works, and that must not look like a replaced file.
    #[test]
    fn both_lookups_find_the_same_identity() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(identity_of(file.path()).unwrap(), identity_by_metadata(file.path()).unwrap());
    }
}
