//! A log as a stream of entries, independent of the type of its storage.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, iter};

use etcd_base::util::blocking::blocking;
use etcd_log::{
    Entry, EntryStream, Index, LogError, LogFile, LogId, LogState, LogStorage, RaftIndex,
};
use itertools::Itertools as _;

/// The bytes of entries per read. Bounds the memory that a reader uses.
const CHUNK_BYTES: usize = 1 << 20;

/// A read-only handle to a log. Clones refer to the same log.
#[derive(Clone)]
pub struct LogSource {
    log: Arc<dyn Read>,
}

/// The methods of [`LogStorage`] that readers need, as an object-safe trait.
trait Read: Send + Sync {
    fn state(&self) -> LogState;
    fn first(&self) -> RaftIndex;
    fn sealed_bytes(&self) -> Option<u64>;
    fn written_bytes(&self) -> u64;
    fn damaged_file(&self) -> Option<PathBuf>;
    fn intact_since(&self) -> (RaftIndex, Index);
    fn is_hanging(&self) -> bool;
    fn vanished_file(&self) -> Option<PathBuf>;
    fn files(&self) -> Vec<LogFile>;
    fn entries(&self, range: Range<RaftIndex>) -> Result<Vec<Arc<Entry>>, LogError>;
}

impl<L: LogStorage> Read for L {
    fn state(&self) -> LogState {
        LogStorage::state(self)
    }

    fn first(&self) -> RaftIndex {
        LogStorage::first(self)
    }

    fn sealed_bytes(&self) -> Option<u64> {
        LogStorage::sealed_bytes(self)
    }

    fn written_bytes(&self) -> u64 {
        LogStorage::written_bytes(self)
    }

    fn damaged_file(&self) -> Option<PathBuf> {
        LogStorage::damaged_file(self)
    }

    fn intact_since(&self) -> (RaftIndex, Index) {
        LogStorage::intact_since(self)
    }

    fn files(&self) -> Vec<LogFile> {
        LogStorage::files(self)
    }

    fn is_hanging(&self) -> bool {
        LogStorage::is_hanging(self)
    }

    fn vanished_file(&self) -> Option<PathBuf> {
        LogStorage::vanished_file(self)
    }

    fn entries(&self, range: Range<RaftIndex>) -> Result<Vec<Arc<Entry>>, LogError> {
        LogStorage::entries(self, range, CHUNK_BYTES)
    }
}

impl LogSource {
    /// Creates a handle to a log.
    pub fn new(log: impl LogStorage) -> Self {
        Self { log: Arc::new(log) }
    }

    /// Returns the first retained entry.
    pub fn first(&self) -> RaftIndex {
        self.log.first()
    }

    /// Returns the name of a damaged sealed file, if one was found.
    pub fn damaged_file(&self) -> Option<String> {
        let path = self.log.damaged_file()?;
        Some(path.file_name().unwrap_or_default().to_string_lossy().into_owned())
    }

    /// Returns the first entry after all known damage, and the last command before it.
    pub fn intact_since(&self) -> (RaftIndex, Index) {
        self.log.intact_since()
    }

    /// Returns whether a write is taking so long that the disk may be hanging.
    pub fn is_hanging(&self) -> bool {
        self.log.is_hanging()
    }

    /// Returns a file that was removed or replaced under the log, which then completes no more writes.
    pub fn vanished_file(&self) -> Option<PathBuf> {
        self.log.vanished_file()
    }

    /// Returns the files with entries, oldest first.
    pub fn files(&self) -> Vec<LogFile> {
        self.log.files()
    }

    /// Returns the total size of the sealed files; `None` if this log has none.
    pub fn sealed_bytes(&self) -> Option<u64> {
        self.log.sealed_bytes()
    }

    /// Returns how many bytes were written to the segments since the start.
    pub fn written_bytes(&self) -> u64 {
        self.log.written_bytes()
    }

    /// Returns the first retained entry, and the last command before it.
    pub fn oldest(&self) -> (RaftIndex, Index) {
        self.log.state().oldest
    }

    /// Returns the last missing entry, while the entries up to it are still being fetched from
    /// another machine.
    pub fn missing(&self) -> Option<LogId> {
        self.log.state().missing
    }

    /// Streams a range of entries. Ends early if the log does. In a simulation it reads in place,
    /// unlike `LogReader::read`, so that the order of events is always the same.
    pub fn read(&self, range: Range<RaftIndex>) -> EntryStream {
        let log = Arc::clone(&self.log);
        EntryStream::new(range, move |range| {
            let log = Arc::clone(&log);
            blocking(move || log.entries(range))
        })
    }

    /// As [`Self::read`], but blocks its caller, as a task of `spawn_busy` may. Entries that another core has decoded
    /// can take longer to fetch from its cache than to decode.
    pub fn read_in_place(
        &self,
        mut range: Range<RaftIndex>,
    ) -> impl Iterator<Item = Result<Arc<Entry>, LogError>> + use<> {
        let log = Arc::clone(&self.log);
        let pieces = iter::from_fn(move || {
            let piece = (range.start < range.end).then(|| log.entries(range.clone()))?;
            let count = piece.as_ref().map_or(0, Vec::len) as u64;
            range.start = if count > 0 { RaftIndex(range.start.0 + count) } else { range.end };
            Some(piece)
        });
        pieces.flatten_ok()
    }
}

impl fmt::Debug for LogSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogSource").field("first", &self.first()).finish_non_exhaustive()
    }
}
