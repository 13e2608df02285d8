//! The options of a write-ahead log.

use std::path::PathBuf;
use std::sync::Arc;

use crate::archive::retention::Retain;
use crate::disk::SegmentSize;
use crate::notice::{OnCommit, OnFatal, OnNotice};
use crate::recovery::scan::MAX_SEGMENT_BYTES;
use crate::segments::frame::MAX_PAYLOAD;
use crate::types::NodeId;

/// The minimum size of a segment, in bytes. A base frame fits in it.
const MIN_BYTES: u32 = 1 << 10;

/// The maximum size of a segment, in bytes. A scan reads a whole segment into memory.
const MAX_BYTES: u32 = 256 << 20;

/// The options for opening a [`Wal`](crate::Wal).
#[derive(Clone)]
pub struct WalOptions {
    /// The directory of the segments. It is created if it does not exist.
    pub dir: PathBuf,
    /// The directory of the sealed files. It is created if it does not exist.
    pub archive: PathBuf,
    /// The identity of this machine. Opening another machine's log fails.
    pub node: NodeId,
    /// Whether opening fails if there is no log. Set it if the machine has run before: then a
    /// missing log means lost data.
    pub must_exist: bool,
    /// The approximate maximum size of the cache for recent entries, in bytes.
    pub cache_bytes: usize,
    /// The number of bytes to preallocate for a segment, from 1 KiB to 256 MiB. Other values are
    /// clamped.
    pub segment_bytes: u32,
    /// The retention policy for sealed files.
    pub retain: Retain,
    /// The callback for the error that stops the log.
    pub on_fatal: OnFatal,
    /// The callback for events of the log.
    pub on_notice: OnNotice,
    /// The callback for the duration of each commit.
    pub on_commit: OnCommit,
}

impl WalOptions {
    /// The default of [`Self::cache_bytes`]: 4 MiB.
    pub const CACHE_BYTES: usize = 4 << 20;

    /// The default of [`Self::segment_bytes`]: 8 MiB.
    ///
    /// Creating a segment delays the commit that needs it: by 12 ms for 16 MiB, 50 ms for 64 MiB,
    /// and twice as long while a checkpoint is written.
    pub const SEGMENT_BYTES: u32 = 8 << 20;

    /// Returns the default options for a machine's log in these directories.
    pub fn new(dir: PathBuf, archive: PathBuf, node: NodeId, on_fatal: OnFatal) -> Self {
        Self {
            dir,
            archive,
            node,
            must_exist: false,
            cache_bytes: Self::CACHE_BYTES,
            segment_bytes: Self::SEGMENT_BYTES,
            retain: Retain::DEFAULT,
            on_fatal,
            on_notice: Arc::new(drop),
            on_commit: Arc::new(drop),
        }
    }

    pub(super) fn segment_size(&self) -> SegmentSize {
        // The last commit of a segment may exceed this size, and a scan must still accept the
        // segment.
        const {
            assert!(MAX_BYTES as u64 + (4 * MAX_PAYLOAD) as u64 <= MAX_SEGMENT_BYTES);
            assert!(Self::SEGMENT_BYTES >= MIN_BYTES && Self::SEGMENT_BYTES <= MAX_BYTES);
        }
        SegmentSize { allocated: self.segment_bytes.clamp(MIN_BYTES, MAX_BYTES) }
    }
}
