//! A consistent view of a log that another process is writing.
//!
//! ```text
//! read the high-water mark ─▶ copy the segments ─▶ scan them up to the mark ─▶ open the sealed files
//! ```
//!
//! * **Writing** continues after the high-water mark, where the scan ends. All commits up to the mark
//!   are synced, and their chain of checksums must end with the mark's.
//! * **Sealing** lets the writer reuse a segment. So the view reads its own copies, in memory.
//! * **Retention** removes the oldest sealed files. So the view keeps them open.
//!
//! If the writer seals or removes a file during these steps, one of the checks of the scan fails, and
//! the steps are repeated. Only if the mark is missing or does not fit the archive, as after a power failure,
//! the scan ends at the last complete commit, which may not be synced yet. The view takes no lock, and writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::ops::Range;
use std::path::Path;

use crate::archive::opening::LostFooter;
use crate::error::LogError;
use crate::reader::LogReader;
use crate::recovery::high_water::{self, Found};
use crate::recovery::scan;
use crate::recovery::scanned::{Recovered, Scanned};
use crate::segments::segment;
use crate::types::{Membership, Payload, RaftIndex};

/// The maximum number of attempts while the writer renames and removes files.
const ATTEMPTS: usize = 100;

impl LogReader {
    /// Opens the log of a machine that may be running, as [`Self::open_settled`] opens that of a
    /// stopped one. The reader has every entry that was synced before the call, and never changes.
    ///
    /// It holds the segments in memory, and keeps the oldest `max_open_files` sealed files open.
    /// Reading fails if retention removes a later one.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub fn open_live(
        dir: &Path,
        archive: &Path,
        max_open_files: usize,
    ) -> Result<(Self, Recovered, Range<RaftIndex>), LogError> {
        let (log, recovered) = open_with_retries(dir, archive, max_open_files)?;
        let settled = log.settled(newest_membership(&log)?);
        Ok((log, recovered, settled))
    }
}

/// Where a scan ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    HighWaterMark,
    LastCommit,
}

/// Repeats the steps until they succeed, or fail for another reason than a concurrent change.
fn open_with_retries(
    dir: &Path,
    archive: &Path,
    max_open_files: usize,
) -> Result<(LogReader, Recovered), LogError> {
    let mut previous = None;
    for _ in 0..ATTEMPTS {
        let names = file_names([dir, archive]);
        let error = match open_once(dir, archive, max_open_files, End::HighWaterMark) {
            Ok(opened) => return Ok(opened),
            Err(error) => Some(error.to_string()),
        };
        if error == previous && names == file_names([dir, archive]) {
            break;
        }
        previous = error;
    }
    // After a power failure, the mark may be older than the archive. Damage fails here, too.
    open_once(dir, archive, max_open_files, End::LastCommit)
}

fn open_once(
    dir: &Path,
    archive: &Path,
    max_open_files: usize,
    end: End,
) -> Result<(LogReader, Recovered), LogError> {
    let mark = read_mark(dir)?;
    let last_commit = match mark {
        Found::Mark(mark) if end == End::HighWaterMark => mark.commit,
        _ => u64::MAX,
    };
    let (mut scanned, mut copies) = (Scanned::new(0), BTreeMap::new());
    let mut segments = segment::list(dir)?.segments;
    segments.retain(|segment| segment.first_commit <= last_commit);
    // All are copied before any is scanned, which leaves the writer less time to reuse one.
    for segment in &segments {
        copies.insert(segment.first_commit, scan::read_segment(segment, &scanned)?);
    }
    for (segment, bytes) in segments.iter().zip(copies.values()) {
        scanned.add_segment(segment, bytes, last_commit, &mut None)?;
    }
    scanned.finish(dir, mark)?;
    let archive = scanned.join(archive, LostFooter::Refuse)?;
    archive.pin_oldest(max_open_files)?;
    let Scanned { tail, recovered, .. } = scanned;
    Ok((LogReader::with_copies(dir, archive, tail, copies), recovered))
}

/// Reads the mark. A read during its write may return a mix of two marks, so an invalid one is read
/// again.
fn read_mark(dir: &Path) -> Result<Found, LogError> {
    let mut reads = (0..ATTEMPTS).map(|_| high_water::read(dir));
    reads.find(|read| !matches!(read, Ok(Found::Unreadable))).unwrap_or(Ok(Found::Unreadable))
}

/// Returns the last membership in the segments.
fn newest_membership(log: &LogReader) -> Result<Option<Membership>, LogError> {
    let (first, mut newest) = (log.tail().first(), None);
    for entry in log.iter(first..RaftIndex(u64::MAX)) {
        if let Payload::Membership(members) = &entry?.payload {
            newest = Some(members.clone());
        }
    }
    Ok(newest)
}

/// Returns the names in directories. The scan reports a directory that cannot be listed.
fn file_names(dirs: [&Path; 2]) -> BTreeSet<OsString> {
    let entries = dirs.into_iter().flat_map(fs::read_dir).flatten().flatten();
    entries.map(|entry| entry.file_name()).collect()
}
