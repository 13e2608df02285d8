//! Repair of the segments after a successful scan, before okaywal opens them.

use std::path::Path;

use crate::disk::{Disk, SegmentSize};
use crate::error::LogError;
use crate::files::IoError;
use crate::recovery::scanned::{Scanned, WholeSegment};
use crate::segments::segment;

/// Removes what okaywal would misread after the last commit of each segment, syncs the newest
/// segment, and deletes superfluous spare segments.
pub(crate) fn repair(
    disk: &dyn Disk,
    dir: &Path,
    scanned: &Scanned,
    size: SegmentSize,
) -> Result<(), LogError> {
    let spare = scanned.spare.iter().skip(segment::MAX_SPARE);
    for path in scanned.blank.iter().chain(spare) {
        disk.remove(path).map_err(IoError::at("remove", path))?;
    }
    for (at, segment) in scanned.whole.iter().enumerate() {
        let is_active = at + 1 == scanned.whole.len();
        // The scan may have read data that the last process had not synced before it died. It must
        // be durable before anything is written after it.
        if is_active || segment.has_more {
            end_segment(disk, segment, is_active)?;
        }
        pad_with_hole(disk, segment, size.allocated.into())?;
    }
    Ok(disk.sync_dir(dir).map_err(IoError::at("sync", dir))?)
}

/// Ends a segment after its last commit, because okaywal could mistake the bytes there for more
/// commits. The newest segment is truncated. In the others, which are not extended, a zero byte is
/// enough.
fn end_segment(disk: &dyn Disk, segment: &WholeSegment, is_active: bool) -> Result<(), LogError> {
    let (path, end) = (&segment.file.path, segment.length as u64);
    let mut file = disk.open(path).map_err(IoError::at("open", path))?;
    if segment.has_more && is_active {
        file.set_len(end).map_err(IoError::at("cut", path))?;
    } else if segment.has_more {
        file.write_at(&[0], end).map_err(IoError::at("write", path))?;
    }
    Ok(file.sync().map_err(IoError::at("sync", path))?)
}

/// Extends a segment whose last commit has exceeded its size, without taking space. okaywal would fill it with
/// zeros up to twice that size.
fn pad_with_hole(disk: &dyn Disk, segment: &WholeSegment, size: u64) -> Result<(), IoError> {
    let (path, padded) = (&segment.file.path, (segment.length as u64).next_multiple_of(size));
    if padded > size && path.metadata().is_ok_and(|file| file.len() < padded) {
        disk.open(path)
            .and_then(|mut file| file.set_len(padded))
            .map_err(IoError::at("extend", path))?;
    }
    Ok(())
}
