//! The wiper: overwrites the old entries that reused segments still contain.
//!
//! ```text
//! in use    header │ commits │ bytes of an earlier use ─▶ zeros
//! spare     header │ bytes of an earlier use ───────────▶ zeros
//! ```
//!
//! Truncating would be quicker, but commits to space that is not allocated are slower.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io, thread};

use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use crate::files::IoError;
use crate::segments::full_segments::FullSegments;
use crate::segments::segment::{self, FILE_HEADER};

/// How much is overwritten at once, in bytes.
const PIECE_BYTES: usize = 256 << 10;

/// The pause while okaywal renames a released segment.
const RENAMING: Duration = Duration::from_millis(10);

/// Where the commits of each segment end, by its number. The writer holds the lock during a commit.
#[derive(Clone, Debug, Default)]
pub(super) struct SegmentEnds(Arc<Mutex<BTreeMap<u64, u64>>>);

impl SegmentEnds {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of the segment with the last commit.
    pub(super) fn newest(&self) -> u64 {
        self.lock().keys().next_back().copied().unwrap_or(0)
    }
}

/// Wipes the segments of a directory, while they are written.
pub(super) struct Wiper<'w> {
    pub(super) disk: &'w dyn Disk,
    pub(super) dir: &'w Path,
    pub(super) ends: &'w SegmentEnds,
    pub(super) full_segments: &'w FullSegments,
}

/// The result of a look at the directory.
enum Step {
    Wiped(Box<dyn DiskFile>, PathBuf),
    /// A file is being renamed.
    Busy,
    Nothing,
}

impl Wiper<'_> {
    /// Wipes all files. Returns `false` at once if the segment `ended` or an older one is still in use.
    pub(super) fn run(&self, ended: u64) -> Result<bool, LogError> {
        if segment::list(self.dir)?.segments.iter().any(|it| it.first_commit <= ended) {
            return Ok(false);
        }
        // Files are known by their inodes, and a listing may miss one that is being renamed.
        let (mut wiped, mut empty_looks) = (BTreeSet::new(), 0);
        while empty_looks < 2 {
            match self.step(&mut wiped)? {
                _ if self.full_segments.is_stopped() => return Err(LogError::Closed),
                Step::Wiped(mut file, path) => file.sync().map_err(IoError::at("sync", &path))?,
                Step::Busy => thread::sleep(RENAMING),
                Step::Nothing => empty_looks += 1,
            }
        }
        Ok(true)
    }

    /// Overwrites the next file. Commits wait meanwhile, but not for its sync.
    fn step(&self, wiped: &mut BTreeSet<u64>) -> Result<Step, LogError> {
        let ends = self.ends.lock();
        let (listing, header) = (segment::list(self.dir)?, FILE_HEADER as u64);
        if listing.segments.iter().any(|it| it.first_commit <= self.full_segments.released()) {
            return Ok(Step::Busy);
        }
        let used = listing.segments.into_iter();
        let used = used.map(|it| (it.path, ends.get(&it.first_commit).copied().unwrap_or(header)));
        for (path, end) in used.chain(listing.spare.into_iter().map(|path| (path, header))) {
            match self.overwrite(&path, end, wiped) {
                Ok(Some(file)) => return Ok(Step::Wiped(file, path)),
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Step::Busy),
                Err(error) => return Err(IoError::at("overwrite", &path)(error).into()),
            }
        }
        Ok(Step::Nothing)
    }

    /// Overwrites a file from an offset on, unless that is done already.
    fn overwrite(
        &self,
        path: &Path,
        from: u64,
        wiped: &mut BTreeSet<u64>,
    ) -> io::Result<Option<Box<dyn DiskFile>>> {
        let metadata = fs::metadata(path)?;
        if wiped.contains(&metadata.ino()) {
            return Ok(None);
        }
        let (mut file, zeros) = (self.disk.open(path)?, vec![0; PIECE_BYTES]);
        for offset in (from..metadata.len()).step_by(PIECE_BYTES) {
            let left = usize::try_from(metadata.len() - offset).unwrap_or(usize::MAX);
            file.write_at(&zeros[..left.min(PIECE_BYTES)], offset)?;
        }
        wiped.insert(metadata.ino());
        Ok(Some(file))
    }
}
