//! An event file: a header, blocks, and a table of the blocks at the end.
//!
//! A damaged file is truncated before the damage. The lost events are restored from the log.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use etcd_base::util::os::start_writeback;
use etcd_log::{ClusterId, IoError, KeyPath, NodeId};
use etcd_projections::Position;
use xxhash_rust::xxh3::xxh3_64;

use super::block::{
    BlockHeader, BlockPlace, BlockRevisions, Layout, POSITION, position_at, position_bytes, u32_at,
    u64_at,
};
use super::decoded::DecodedBlock;
use super::filter::may_hold;
use super::open_files::{NamedFile, OpenFiles};

const MAGIC: &[u8; 8] = b"etcdevts";
const END: &[u8; 8] = b"etcdends";

/// The size of the stretches that go to the disk as soon as they are written. The system would collect the events of
/// half a minute, and the syncs of the log would wait behind all of them.
const WRITEBACK_BYTES: u64 = 2 << 20;

/// The format in which event files are written.
pub const FORMAT: u32 = 1;

/// The oldest format that is read.
pub const FIRST_FORMAT: u32 = 0;

/// The length of the file's header.
pub(super) const HEADER: usize = 56;

/// The length of the part after the table.
const TRAILER: usize = 4 + 8 + 8;

/// The length of a table entry without its revisions.
const LINE: usize = 16 + 2 * POSITION;

/// A handle to an event file. Clones refer to the same file.
#[derive(Clone, Debug)]
pub(super) struct EventFile {
    file: Arc<NamedFile>,
    /// Unique in this process.
    id: u64,
}

/// An event file and its blocks.
#[derive(Debug)]
pub(super) struct OpenedFile {
    pub(super) file: EventFile,
    /// The position before the first block.
    pub(super) before: Position,
    pub(super) blocks: Vec<BlockPlace>,
}

/// The reason why an event file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileFault {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The contents are damaged.
    #[error("{} is damaged at byte {offset}: {what}", path.display())]
    Damaged {
        path: PathBuf,
        /// The offset of the damaged part.
        offset: u64,
        /// The reason.
        what: String,
    },
}

/// Returns a new, random path for a file that begins after a position: readers may still use an
/// older file of the same position.
fn path(dir: &Path, before: Position) -> PathBuf {
    let Position { index, event, .. } = before;
    dir.join(format!("{:020}-{}-{:016x}.events", index.0, event.0, NodeId::random().0))
}

impl EventFile {
    fn named(path: &Path, open_files: &OpenFiles) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { file: open_files.named(path), id: NEXT_ID.fetch_add(1, Ordering::Relaxed) }
    }

    /// Creates a file for the records after a position.
    pub(super) fn create(
        dir: &Path,
        open_files: &OpenFiles,
        cluster: ClusterId,
        before: Position,
    ) -> Result<Self, IoError> {
        Self::create_at(&path(dir, before), open_files, cluster, before)
    }

    /// As [`Self::create`], with a given path.
    pub(super) fn create_at(
        path: &Path,
        open_files: &OpenFiles,
        cluster: ClusterId,
        before: Position,
    ) -> Result<Self, IoError> {
        let file = Self::named(path, open_files);
        file.file.create().map_err(IoError::at("create", path))?;
        match file.write(&header(cluster, before), 0) {
            Ok(()) => Ok(file),
            Err(error) => {
                // If an incomplete file cannot be removed, the next start removes it.
                let _removed = file.remove();
                Err(error)
            }
        }
    }

    /// Opens a file and finds its blocks: from its table, or by scanning it up to the first invalid
    /// block. Fails if the file belongs to another cluster.
    pub(super) fn open(
        path: &Path,
        open_files: &OpenFiles,
        cluster: ClusterId,
    ) -> Result<OpenedFile, FileFault> {
        let file = Self::named(path, open_files);
        let length = file.length()?;
        let start = file.read(0, HEADER.min(usize::try_from(length).unwrap_or(HEADER)))?;
        let (before, layout) =
            check_header(&start, cluster).map_err(|what| file.damaged(0, what))?;
        let blocks = match file.table(length, before, layout)? {
            Some(blocks) => blocks,
            None => file.scan(length, before, layout)?,
        };
        Ok(OpenedFile { file, before, blocks })
    }

    /// Returns whether two handles refer to the same file.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.id == other.id
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    fn opened(&self) -> Result<Arc<File>, IoError> {
        self.file.open().map_err(IoError::at("open", self.path()))
    }

    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> Result<(), IoError> {
        let file = self.opened()?;
        file.write_all_at(bytes, offset).map_err(IoError::at("write", self.path()))?;
        let stretch = offset - offset % WRITEBACK_BYTES;
        if offset + bytes.len() as u64 >= stretch + WRITEBACK_BYTES {
            start_writeback(&file, stretch);
        }
        Ok(())
    }

    /// Writes the table after the blocks. No more blocks can be added then.
    pub(super) fn close(&self, blocks: &[BlockPlace]) -> Result<(), IoError> {
        let end = end_of(blocks);
        let table = table_bytes(blocks);
        self.write(&table, end)?;
        self.cut(end + table.len() as u64)
    }

    /// Truncates the file.
    pub(super) fn cut(&self, length: u64) -> Result<(), IoError> {
        self.opened()?.set_len(length).map_err(IoError::at("cut", self.path()))
    }

    /// Deletes the file.
    pub(super) fn remove(&self) -> Result<(), IoError> {
        self.file.remove().map_err(IoError::at("remove", self.path()))
    }

    /// Returns whether a block may have events at or below a key. Reads only its header.
    pub(super) fn may_hold(&self, place: &BlockPlace, key: &KeyPath) -> Result<bool, FileFault> {
        let bytes = self.read(place.offset, place.header_length())?;
        self.header_of(place, &bytes)?;
        Ok(may_hold(&bytes[place.layout.head()..], key))
    }

    /// Returns the length of a block once it is decompressed.
    pub(super) fn raw_length(&self, place: &BlockPlace) -> Result<usize, FileFault> {
        let bytes = self.read(place.offset, place.header_length())?;
        Ok(self.header_of(place, &bytes)?.raw as usize)
    }

    /// Reads and decodes a block.
    pub(super) fn decode(&self, place: &BlockPlace) -> Result<DecodedBlock, FileFault> {
        let bytes = self.read(place.offset, place.length as usize)?;
        let (header, body) = bytes.split_at(place.header_length());
        self.header_of(place, header)?.decode(body).map_err(|what| self.damaged(place.offset, what))
    }

    /// Verifies that a header is that of the expected block.
    fn header_of(&self, place: &BlockPlace, bytes: &[u8]) -> Result<BlockHeader, FileFault> {
        let wrong = |what| self.damaged(place.offset, what);
        let header = BlockHeader::check(bytes, place.offset, place.layout).map_err(wrong)?;
        if header.place != *place {
            return Err(wrong(format!("block ends at {:?}", header.place.after)));
        }
        Ok(header)
    }

    pub(super) fn damaged(&self, offset: u64, what: String) -> FileFault {
        FileFault::Damaged { path: self.path().to_owned(), offset, what }
    }

    fn length(&self) -> Result<u64, IoError> {
        let metadata = self.opened()?.metadata().map_err(IoError::at("read", self.path()))?;
        Ok(metadata.len())
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, IoError> {
        let mut bytes = vec![0; length];
        let read = self.opened()?.read_exact_at(&mut bytes, offset);
        read.map_err(IoError::at("read", self.path()))?;
        Ok(bytes)
    }

    /// Reads the table at the end of the file; `None` if it is missing or damaged.
    fn table(
        &self,
        length: u64,
        before: Position,
        layout: Layout,
    ) -> Result<Option<Vec<BlockPlace>>, IoError> {
        let Some(trailer_at) = length.checked_sub(TRAILER as u64) else { return Ok(None) };
        let trailer = self.read(trailer_at, TRAILER)?;
        let line = LINE + layout.revisions();
        let bytes = u64::from(u32_at(&trailer, 0)) * line as u64;
        let start = trailer_at.checked_sub(bytes).filter(|start| *start >= HEADER as u64);
        let Some(start) = start.filter(|_| trailer[12..] == *END) else { return Ok(None) };
        let table =
            self.read(start, usize::try_from(bytes).expect("the table is shorter than the file"))?;
        let blocks: Vec<_> = table.chunks_exact(line).map(|line| read_line(line, layout)).collect();
        let is_valid = xxh3_64(&table) == u64_at(&trailer, 4)
            && follow(&blocks, before)
            && end_of(&blocks) == start;
        Ok(is_valid.then_some(blocks))
    }

    /// Finds the blocks of a file without a table, and truncates the file after the last valid one.
    fn scan(
        &self,
        length: u64,
        before: Position,
        layout: Layout,
    ) -> Result<Vec<BlockPlace>, IoError> {
        let mut blocks: Vec<BlockPlace> = Vec::new();
        loop {
            let offset = end_of(&blocks);
            let after = blocks.last().map_or(before, |block| block.after);
            match self.block_at(offset, length, layout)? {
                Some(block) if block.before == after => blocks.push(block),
                Some(_) | None => break,
            }
        }
        self.cut(end_of(&blocks))?;
        Ok(blocks)
    }

    /// Reads and verifies the block at an offset; `None` if there is no valid one.
    fn block_at(
        &self,
        offset: u64,
        end: u64,
        layout: Layout,
    ) -> Result<Option<BlockPlace>, IoError> {
        let fits = |bytes: usize| offset + bytes as u64 <= end;
        if !fits(layout.head()) {
            return Ok(None);
        }
        let header = BlockHeader::read(&self.read(offset, layout.head())?, offset, layout);
        let Some(place) = header.ok().map(|header| header.place) else { return Ok(None) };
        if !fits(place.length as usize) {
            return Ok(None);
        }
        let bytes = self.read(offset, place.length as usize)?;
        let (header, body) = bytes.split_at(place.header_length());
        let header = BlockHeader::check(header, offset, layout);
        Ok(header.and_then(|header| header.check_body(body).map(|()| header.place)).ok())
    }
}

/// Returns the offset after the last block.
pub(super) fn end_of(blocks: &[BlockPlace]) -> u64 {
    blocks.last().map_or(HEADER as u64, |block| block.offset + u64::from(block.length))
}

fn header(cluster: ClusterId, before: Position) -> [u8; HEADER] {
    let mut header = [0; HEADER];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&FORMAT.to_le_bytes());
    header[16..24].copy_from_slice(&cluster.0.to_le_bytes());
    header[24..48].copy_from_slice(&position_bytes(before));
    let sum = xxh3_64(&header[..48]);
    header[48..].copy_from_slice(&sum.to_le_bytes());
    header
}

/// Returns the position before the first record, and the layout. The error tells what is wrong with
/// the header.
fn check_header(header: &[u8], cluster: ClusterId) -> Result<(Position, Layout), String> {
    if header.len() < HEADER || header[..8] != *MAGIC {
        return Err("not a file of events".to_owned());
    }
    if u64_at(header, 48) != xxh3_64(&header[..48]) {
        return Err("header has a wrong hash".to_owned());
    }
    let (format, found) = (u32_at(header, 8), ClusterId(u64_at(header, 16)));
    let layout = match format {
        FIRST_FORMAT => Layout::WithoutRevisions,
        FORMAT => Layout::WithRevisions,
        _ => return Err(format!("format {format} is not supported, expected {FORMAT}")),
    };
    if found != cluster {
        return Err(format!("file belongs to cluster {found}, expected {cluster}"));
    }
    Ok((position_at(header, 24), layout))
}

fn table_bytes(blocks: &[BlockPlace]) -> Vec<u8> {
    let mut table = Vec::new();
    for block in blocks {
        table.extend_from_slice(&block.offset.to_le_bytes());
        table.extend_from_slice(&block.length.to_le_bytes());
        table.extend_from_slice(&block.filter.to_le_bytes());
        table.extend_from_slice(&position_bytes(block.before));
        table.extend_from_slice(&position_bytes(block.after));
        table.extend_from_slice(&block.revisions.to_bytes());
    }
    let sum = xxh3_64(&table);
    let count = u32::try_from(blocks.len()).expect("a file has few blocks");
    table.extend_from_slice(&count.to_le_bytes());
    table.extend_from_slice(&sum.to_le_bytes());
    table.extend_from_slice(END);
    table
}

fn read_line(line: &[u8], layout: Layout) -> BlockPlace {
    BlockPlace {
        offset: u64_at(line, 0),
        length: u32_at(line, 8),
        filter: u32_at(line, 12),
        before: position_at(line, 16),
        after: position_at(line, 16 + POSITION),
        layout,
        revisions: BlockRevisions::read(&line[LINE..], layout),
    }
}

/// Returns whether blocks are consecutive, by their offsets and by their positions.
fn follow(blocks: &[BlockPlace], before: Position) -> bool {
    let mut next = (HEADER as u64, before);
    blocks.iter().all(|block| {
        let follows = (block.offset, block.before) == next && block.before < block.after;
        next = (block.offset.saturating_add(u64::from(block.length)), block.after);
        follows && block.header_length() < block.length as usize
    })
}
