//! A copy of a log in a file without a name, for a served replay. Its source may then change or vanish.
//!
//! ```text
//! file = chunk │ chunk │ …          chunk = zstd(length │ entry │ length │ entry │ …)
//! ```
//!
//! Only batches are copied, and numbered anew. The places of the chunks stay in memory.

use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use etcd_base::util::files::{unnamed_file, unnamed_files_place};
use etcd_log::{
    Batch, Done, Entry, Index, IoError, LogError, LogId, LogState, LogStorage, Payload, RaftIndex,
    Write,
};

/// The size of the entries in a chunk. A read decodes one.
const CHUNK_BYTES: usize = 128 << 10;

/// The compression level of zstd.
const LEVEL: i32 = 1;

/// A copy that is being written.
#[derive(Debug)]
pub struct LogCopyWriter {
    file: File,
    chunks: Vec<Chunk>,
    /// The last command before the copy.
    before: Index,
    next: RaftIndex,
    /// The encoded entries of the next chunk.
    unwritten: Vec<u8>,
}

/// A complete copy, which can only be read. Clones share it.
#[derive(Clone, Debug)]
pub struct LogCopy {
    file: Arc<File>,
    chunks: Arc<[Chunk]>,
    state: LogState,
}

#[derive(Clone, Debug)]
struct Chunk {
    /// The entry after its last one.
    end: RaftIndex,
    bytes: Range<u64>,
}

/// Returns the first entry of a copy. As in any log, it is 0 only if the history has its beginning.
fn first_entry(before: Index) -> RaftIndex {
    RaftIndex(u64::from(before > Index(0)))
}

/// Returns the id of the entry before `next`.
fn id_before(next: RaftIndex) -> Option<LogId> {
    Some(LogId { index: RaftIndex(next.0.checked_sub(1)?), ..LogId::default() })
}

impl LogCopyWriter {
    /// Begins a copy of the batches after a command.
    pub fn create(before: Index) -> Result<Self, IoError> {
        let file = unnamed_file().map_err(failed("create a temporary file in"))?;
        let next = first_entry(before);
        Ok(Self { file, chunks: Vec::new(), before, next, unwritten: Vec::new() })
    }

    /// Returns the last entry so far, or the one that stands for the history before the copy.
    pub fn last(&self) -> Option<LogId> {
        id_before(self.next)
    }

    /// Adds a batch. Its check is left out, since that names an entry of the source.
    pub fn push(&mut self, batch: Arc<Batch>) -> Result<(), IoError> {
        let batch = match batch.check {
            Some(_) => Arc::new(Batch { check: None, ..Arc::unwrap_or_clone(batch) }),
            None => batch,
        };
        let id = LogId { index: self.next, ..LogId::default() };
        let mut encoded = Vec::new();
        Entry { id, payload: Payload::Batch(batch) }.encode(&mut encoded);
        self.unwritten.extend(encoded.len().to_le_bytes());
        self.unwritten.append(&mut encoded);
        self.next = self.next.next();

        if self.unwritten.len() >= CHUNK_BYTES {
            self.write_chunk().map_err(failed("write a temporary file in"))?;
        }
        Ok(())
    }

    /// Completes the copy.
    pub fn finish(mut self) -> Result<LogCopy, IoError> {
        if !self.unwritten.is_empty() {
            self.write_chunk().map_err(failed("write a temporary file in"))?;
        }
        let first = first_entry(self.before);
        let last = self.last();
        let oldest = (first, self.before);
        let state = LogState { first, last, committed: last, oldest, ..LogState::default() };
        Ok(LogCopy { file: Arc::new(self.file), chunks: self.chunks.into(), state })
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        let compressed = zstd::bulk::compress(&self.unwritten, LEVEL)?;
        self.file.write_all(&compressed)?;
        let start = self.chunks.last().map_or(0, |chunk| chunk.bytes.end);
        let bytes = start..start + compressed.len() as u64;
        self.chunks.push(Chunk { end: self.next, bytes });
        self.unwritten.clear();
        Ok(())
    }
}

impl LogCopy {
    fn read_chunk(&self, Chunk { bytes, .. }: &Chunk) -> io::Result<Vec<Entry>> {
        let length = usize::try_from(bytes.end - bytes.start).map_err(io::Error::other)?;
        let mut compressed = vec![0; length];
        self.file.read_exact_at(&mut compressed, bytes.start)?;
        let encoded = zstd::decode_all(&compressed[..])?;

        let mut entries = Vec::new();
        let mut rest = &encoded[..];
        while let Some((length, after)) = rest.split_first_chunk() {
            let split = after.split_at_checked(usize::from_le_bytes(*length));
            let (entry, later) = split.ok_or(io::ErrorKind::UnexpectedEof)?;
            entries.push(Entry::decode(entry).map_err(io::Error::other)?);
            rest = later;
        }
        Ok(entries)
    }
}

impl LogStorage for LogCopy {
    fn state(&self) -> LogState {
        self.state
    }

    /// Returns the entries of one chunk.
    fn entries(&self, range: Range<RaftIndex>, _: usize) -> Result<Vec<Arc<Entry>>, LogError> {
        if range.start < self.first() {
            return Err(LogError::NoLongerKept { wanted: range.start, first: self.first() });
        }
        let at = self.chunks.partition_point(|chunk| chunk.end <= range.start);
        let Some(chunk) = self.chunks.get(at) else { return Ok(Vec::new()) };
        let entries = self.read_chunk(chunk).map_err(failed("read a temporary file in"))?;
        let wanted = entries.into_iter().filter(|entry| range.contains(&entry.id.index));
        Ok(wanted.map(Arc::new).collect())
    }

    fn write(&self, _: Write, done: Done) {
        done(Err(LogError::NotRewritable("a copy can only be read")));
    }

    fn first(&self) -> RaftIndex {
        self.state.first
    }

    fn note_checkpoints(&self, _: Option<RaftIndex>, _: Option<RaftIndex>) {}

    fn note_committed(&self, _: LogId) {}
}

fn failed(action: &'static str) -> impl FnOnce(io::Error) -> IoError {
    move |error| IoError::at(action, &unnamed_files_place())(error)
}

#[cfg(test)]
mod tests {
    use etcd_log::{Command, KeyPath, LogTime};

    use super::*;

    fn batch(number: u64) -> Arc<Batch> {
        let key = KeyPath::clean("/k").unwrap();
        let set = Command::Set { key, value: format!("{number:01000}").into(), ttl: None };
        Arc::new(Batch::new(LogTime(number), vec![set]))
    }

    #[test]
    fn copy_returns_its_batches_from_any_entry() {
        let mut writer = LogCopyWriter::create(Index(7)).unwrap();
        for number in 1..=400 {
            writer.push(batch(number)).unwrap();
        }
        let copy = writer.finish().unwrap();
        assert!(copy.chunks.len() > 2);

        let from = |number| copy.entries(RaftIndex(number)..RaftIndex(u64::MAX), 0);
        for number in 1..=400 {
            assert_eq!(from(number).unwrap()[0].batch(), Some(&batch(number)));
        }
        assert_eq!(from(401).unwrap(), []);
        assert!(matches!(from(0), Err(LogError::NoLongerKept { .. })));
    }
}
