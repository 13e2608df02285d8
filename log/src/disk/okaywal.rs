//! The segments as okaywal writes them: each commit is an okaywal entry of one chunk.
//!
//! # Hazards of okaywal 0.3.1
//!
//! okaywal is small and no longer maintained, so its version is pinned. It can lose data or block in the following
//! ways. `testing::okaywal_hazards` tests most of the guards.
//!
//! ## At a start
//!
//! * A flipped bit in a marker hides later entries, recycled segments contain old frames, and a value can imitate a
//!   frame. `segments::frame` adds frames with a chained CRC and a salt, which are checked before okaywal opens the
//!   files.
//! * A torn write, or an empty or zero-filled newest segment, makes `open` fail, and trailing bytes look like an
//!   entry. `recovery::scan` distinguishes these from damage, and `recovery::repair` removes them.
//! * Old bytes can complete a torn entry of two chunks, and `recover` skips too far after an unread chunk. This
//!   module writes one chunk for each fsync, and reads every chunk.
//! * The head of an entry has no checksum, so an old entry of the same length can complete it.
//!   `recovery::segment_scan` takes frames from before the segment for a torn write.
//! * Recovered pages may not be on disk. `recovery::repair` syncs them before the machine votes.
//! * `open` doubles each segment that a large commit has exceeded, which can fill the disk. `recovery::repair` first
//!   extends it with a hole.
//! * It takes `wal-1-bak` for segment 1. `segments::segment` refuses unknown names.
//!
//! ## While it writes
//!
//! * A rollback, or a forced checkpoint of an empty active segment, loses later writes. Dropping a failed writer
//!   panics. This module does none of these.
//! * After a failed fsync, every commit hangs. Any error ends the process, as does a minute without progress
//!   (`wal::watchdog`).
//! * A recycled segment is renamed without a sync of the directory. `wal::writer` syncs it before the first
//!   acknowledgement.
//! * Commits fail after an error from `checkpoint_to`, or once its thread ends. `segments::full_segments` blocks that
//!   call until the segment is sealed, and stops the thread last.
//! * Creating a segment of 64 MiB stalls a commit for up to 50 ms. Segments have 8 MiB, which takes 6 ms.
//! * It duplicates the file descriptor for each fsync. The server reserves a quarter of its open files for the log
//!   (`src/server/api/transport/connection_budget.rs`).
//! * It keeps every released segment. Those beyond 32, or fewer on a small volume, are emptied, and a start removes
//!   all but four.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use okaywal::{
    Configuration, Entry, EntryId, EntryWriter, LogManager, SegmentReader, WriteAheadLog,
};

use super::{SegmentSize, Segments};
use crate::segments::full_segments::FullSegments;
use crate::segments::segment;

/// The size of okaywal's write buffer, in bytes. It is small because each segment keeps its own.
const BUFFER_BYTES: usize = 16 << 10;

/// The segments, written by okaywal.
#[derive(Debug)]
pub(crate) struct OkaywalSegments {
    wal: WriteAheadLog,
}

impl OkaywalSegments {
    pub(crate) fn open(
        dir: &Path,
        size: SegmentSize,
        full_segments: FullSegments,
    ) -> io::Result<Self> {
        let mut configuration = Configuration::default_for(dir)
            .preallocate_bytes(size.allocated)
            .checkpoint_after_bytes(size.full())
            .buffer_bytes(BUFFER_BYTES);
        configuration.version_info = Arc::new(segment::VERSION.to_vec());
        Ok(Self { wal: configuration.open(Manager { full_segments, dir: dir.to_owned() })? })
    }
}

impl Segments for OkaywalSegments {
    fn commit(&mut self, number: u64, frames: &[u8]) -> io::Result<(u64, u64)> {
        write_chunk(self.wal.begin_entry()?, number, frames)
    }

    fn close(self: Box<Self>) {
        // The manager stops okaywal's checkpoint thread with an error, and `shutdown` returns that
        // error.
        let _ended = self.wal.shutdown();
    }
}

/// Writes a chunk as one okaywal entry and syncs it. Returns its segment and offset.
fn write_chunk(entry: EntryWriter<'_>, number: u64, chunk: &[u8]) -> io::Result<(u64, u64)> {
    assert_eq!(entry.id(), EntryId(number), "okaywal counts its entries as commits are counted");
    // After a failed write, dropping the entry would make okaywal roll it back and panic before the
    // error is reported. Leaking it avoids both; the process ends soon anyway.
    let mut entry = ManuallyDrop::new(entry);
    let length = u32::try_from(chunk.len()).map_err(io::Error::other)?;
    let mut writer = ManuallyDrop::new(entry.begin_chunk(length)?);
    writer.write_all(chunk)?;
    let record = ManuallyDrop::into_inner(writer).finish()?;
    ManuallyDrop::into_inner(entry).commit()?;
    let mut position = Vec::with_capacity(16);
    record.position.serialize_to(&mut position)?;
    let number = |at: usize| u64::from_le_bytes(position[at..at + 8].try_into().expect("eight"));
    // okaywal returns the offset of the chunk. The commit begins with a marker and a number before
    // it, 9 bytes in total.
    Ok((number(0), number(8) - 9))
}

/// okaywal's callbacks for recovery and full segments.
#[derive(Debug)]
struct Manager {
    full_segments: FullSegments,
    dir: PathBuf,
}

impl Manager {
    /// Truncates the oldest segment, which is about to be released, if there are enough spare ones
    /// to reuse. The file itself stays, because okaywal has it open.
    fn empty_if_spare(&self) -> io::Result<()> {
        let listing = segment::list(&self.dir).map_err(io::Error::other)?;
        let spare =
            listing.spare.iter().flat_map(|path| path.metadata()).filter(|it| it.len() > 0).count();
        match listing.segments.first() {
            Some(oldest) if spare >= self.full_segments.max_spare() => {
                OpenOptions::new().write(true).open(&oldest.path)?.set_len(0)
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl LogManager for Manager {
    fn recover(&mut self, entry: &mut Entry<'_>) -> io::Result<()> {
        // The scan has already read the entry. But if a chunk is not read, okaywal skips four bytes
        // too many and mistakes the next entry for the end of the segment.
        match entry.read_all_chunks()? {
            Some(_) => Ok(()),
            None => Err(io::Error::new(io::ErrorKind::InvalidData, "entry is truncated")),
        }
    }

    /// Blocks until a full segment is no longer needed. When this returns, okaywal reuses the
    /// segment. Writes to other segments continue meanwhile.
    fn checkpoint_to(
        &mut self,
        last: EntryId,
        _entries: &mut SegmentReader,
        _wal: &WriteAheadLog,
    ) -> io::Result<()> {
        if self.full_segments.wait_until_released(last.0) {
            return self.empty_if_spare();
        }
        // After a success, okaywal would overwrite the segment.
        Err(io::Error::new(io::ErrorKind::Interrupted, "the log is closing"))
    }
}
