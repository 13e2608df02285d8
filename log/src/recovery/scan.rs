//! The scan: verifies every byte of all segments before any is used.
//!
//! It computes the state of the log from the segments, oldest first. A commit is valid as a whole
//! or not at all. The bytes after an invalid commit decide between two cases:
//!
//! ```text
//! … commit 7 │ commit 8, broken │ no newer frame             a torn tail: commit 8 was never
//!                                                            acknowledged; it is cut off
//! … commit 7 │ commit 8, broken │ … a frame of commit 9 …    damage: commit 8 was acknowledged,
//!                                                            since 9 followed; the start fails
//! ```
//!
//! It is also damage if the high-water mark says that the commit was acknowledged. After the last
//! commit there may be frames from an earlier use of the segment. They belong to lower commits and
//! do not count.
//!
//! Finally, the segments are joined with the archive. They must begin where it ends, or earlier.
//!
//! The scan modifies nothing. `repair` cuts off the torn tail.

use std::fs;
use std::path::Path;

use crate::archive::Archive;
use crate::archive::opening::{LostFooter, Opening};
use crate::error::{Damage, Gap, LogError};
use crate::files::IoError;
use crate::recovery::high_water::{self, HighWaterMark};
use crate::recovery::scanned::{Recovered, Scanned, Shown, Visitor};
use crate::recovery::segment_scan::SegmentScan;
use crate::segments::frame::Chain;
use crate::segments::segment::{self, SegmentFile};
use crate::segments::tail::Tail;
use crate::types::{Index, LogId, RaftIndex};

/// The maximum length of a segment, in bytes: a full one, exceeded by the largest commit. It bounds
/// the memory of a scan.
pub(crate) const MAX_SEGMENT_BYTES: u64 = 1 << 30;

// Frame offsets are stored in 32 bits.
const _: () = assert!(MAX_SEGMENT_BYTES <= u32::MAX as u64);

/// Reads and verifies all segments in `dir`. Passes each record to the visitor, if there is one;
/// otherwise entries are verified but not parsed.
///
/// # Errors
///
/// If a file is damaged, written by a later version, or cannot be read.
pub(crate) fn scan(
    dir: &Path,
    max_cached_bytes: usize,
    mut visit: Option<Visitor<'_>>,
) -> Result<Scanned, LogError> {
    let mut scanned = Scanned::new(max_cached_bytes);
    let listing = segment::list(dir)?;
    scanned.spare = listing.spare;
    for segment in listing.segments {
        let bytes = read_segment(&segment, &scanned)?;
        scanned.add_segment(&segment, &bytes, u64::MAX, &mut visit)?;
    }
    scanned.finish(dir, high_water::read(dir)?)?;
    Ok(scanned)
}

/// Reads a segment, unless it is too long to be one.
pub(crate) fn read_segment(segment: &SegmentFile, scanned: &Scanned) -> Result<Vec<u8>, LogError> {
    let path = &segment.path;
    let length = fs::metadata(path).map_err(IoError::at("read", path))?.len();
    if length > MAX_SEGMENT_BYTES {
        let what =
            format!("file has {length} bytes, the limit of a segment is {MAX_SEGMENT_BYTES}");
        return Err(Damage::at(path, 0, scanned.next_entry(), what));
    }
    Ok(fs::read(path).map_err(IoError::at("read", path))?)
}

impl Scanned {
    /// Returns the state before the first segment.
    pub(crate) fn new(max_cached_bytes: usize) -> Self {
        Self {
            tail: Tail::new(max_cached_bytes),
            recovered: Recovered::default(),
            chain: Chain::default(),
            commit: 0,
            salt: 0,
            whole: Vec::new(),
            blank: Vec::new(),
            spare: Vec::new(),
        }
    }

    /// Verifies the next segment and adds its records. Ignores the bytes after `last_commit`.
    pub(crate) fn add_segment(
        &mut self,
        segment: &SegmentFile,
        bytes: &[u8],
        last_commit: u64,
        visit: &mut Option<Visitor<'_>>,
    ) -> Result<(), LogError> {
        SegmentScan { scanned: self, segment, bytes, last_commit }.run(visit)
    }

    /// Ends the scan. Fails if the log ends before its high-water mark: then acknowledged writes are
    /// lost.
    pub(crate) fn finish(&mut self, dir: &Path, mark: high_water::Found) -> Result<(), LogError> {
        self.tail.clamp_committed();
        let path = high_water::path(dir);
        let HighWaterMark { commit, crc } = match mark {
            high_water::Found::Nothing => return Ok(()),
            high_water::Found::Unreadable => {
                self.recovered.unreadable_high_water = Some(path);
                return Ok(());
            }
            high_water::Found::Mark(mark) => mark,
        };
        let is_unchanged = commit < self.commit || (commit, crc) == (self.commit, self.chain.crc);
        if is_unchanged {
            return Ok(());
        }
        let (path, offset, what) = match (&self.recovered.torn, self.active()) {
            (Some(torn), _) => (&torn.path, torn.offset, format!("{}; ", torn.what)),
            (None, Some(active)) => (&active.file.path, active.length as u64, String::new()),
            (None, None) => return Err(LogError::Missing(dir.to_owned())),
        };
        let found = self.commit;
        let what = if commit == found {
            format!("{what}commit {commit} differs from the acknowledged one")
        } else {
            format!("{what}the log ends with commit {found}, but {commit} was acknowledged")
        };
        Err(Damage::at(path, offset, self.next_entry(), what))
    }

    /// Opens the archive, and checks that the segments continue it without a gap.
    pub(crate) fn join(
        &mut self,
        dir: &Path,
        lost_footer: LostFooter,
    ) -> Result<Archive, LogError> {
        let tail = (!self.whole.is_empty()).then_some(&self.tail);
        let archive = Archive::open(dir, &Opening { tail, lost_footer })?;
        let Some(last) = archive.last() else {
            self.check_start(None, Index(0))?;
            return Ok(archive);
        };
        let command = archive.newest().map_or(Index(0), |file| file.footer.index);
        if self.whole.is_empty() {
            // This is a copy of an archive, without segments.
            self.tail.start_after(last, command);
            if let Some(before) = archive.first().and_then(|first| first.0.checked_sub(1)) {
                // The term of the entry is unknown. Recording it as forgotten lets the next start
                // accept that the archive begins here.
                self.tail.forget(LogId { index: RaftIndex(before), ..LogId::default() });
            }
            return Ok(archive);
        }
        self.check_start(Some(last), command)?;
        let in_segments = self.tail.id(last.index);
        let end = self.tail.last();
        if end < Some(last) || in_segments.is_some_and(|id| id != last) {
            let what = format!(
                "the archive ends at entry {last}, the segments at {}",
                Shown(in_segments.or(end))
            );
            let path = self.whole.last().map_or(dir, |segment| &segment.file.path);
            return Err(Damage::at(path, 0, self.next_entry(), what));
        }
        self.tail.release(last);
        self.tail.set_committed(last);
        Ok(archive)
    }

    /// Checks that the oldest segment begins where the archive ends, or earlier.
    fn check_start(&self, archived: Option<LogId>, command: Index) -> Result<(), LogError> {
        let Some(oldest) = self.whole.first() else { return Ok(()) };
        let start = self.tail.released();
        let known = [archived, self.tail.forgotten(), self.tail.missing()];
        let known = known.into_iter().flatten().max_by_key(|id| id.index);
        if start.map(|id| id.index) <= known.map(|id| id.index) {
            return Ok(());
        }
        let next = (known.map_or(RaftIndex(0), |id| id.index.next()), command.next());
        let found = format!("the log after {}", Shown(start));
        let expected = format!("the log after {}", Shown(known));
        Err(Gap::before(&oldest.file.path, found, expected, next))
    }
}
