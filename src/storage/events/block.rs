//! A block: consecutive records, compressed, with a header that tells which positions and keys they
//! cover.
//!
//! The header and the filter have one checksum, the body has another. So a reader that skips a
//! block because of its filter has verified what it relied on without reading the body.

use std::cell::RefCell;
use std::io;

use etcd_log::{EventNumber, Index, LogTime, Revision};
use etcd_projections::Position;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
use zstd::bulk::{Compressor, Decompressor};

use super::decoded::DecodedBlock;
use super::encoding;
use super::filter::KeySet;
use super::record::Record;
use super::value_ref::ValueRef;
use super::{BLOCK_BYTES, BLOCK_RECORDS};

/// The layout of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// That of format 0: blocks have no revisions, and repeat all previous values.
    WithoutRevisions,
    /// That of format 1.
    WithRevisions,
}

impl Layout {
    /// Returns the length of the revisions in a block's header, and in its line of the table.
    pub(super) const fn revisions(self) -> usize {
        match self {
            Self::WithoutRevisions => 0,
            Self::WithRevisions => 16,
        }
    }

    /// Returns the length of a block's header without the filter.
    pub(super) const fn head(self) -> usize {
        80 + self.revisions()
    }
}

/// The length of a header that is written, without the filter.
const HEAD: usize = Layout::WithRevisions.head();

/// The length of an encoded position.
pub(super) const POSITION: usize = 24;

/// The compression level of zstd. Compression runs beside the writes.
const LEVEL: i32 = 1;

/// The maximum size of a decompressed body: an almost full block, and one more record with two
/// values of the size of the largest command.
const MAX_RAW_BYTES: u32 = 256 << 20;

/// The capacity that a buffer keeps after a block with large values.
const KEPT_BYTES: usize = 4 << 20;

thread_local! {
    /// Making one takes a third as long as decompressing a block.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// The location of a block in its file, and the positions that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlockPlace {
    pub(super) offset: u64,
    /// The length of the whole block.
    pub(super) length: u32,
    /// The length of its filter.
    pub(super) filter: u32,
    /// The position before its first record.
    pub(super) before: Position,
    /// The position of its last record.
    pub(super) after: Position,
    pub(super) layout: Layout,
    pub(super) revisions: BlockRevisions,
}

/// The revisions by which blocks are found without reading them. Each is 0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BlockRevisions {
    /// The revision after the block. It is not known before the first change that a process writes.
    pub(super) after: Revision,
    /// The oldest revision to whose values the block refers.
    pub(super) referred: Revision,
}

impl BlockRevisions {
    /// Reads them from the start of some bytes.
    pub(super) fn read(bytes: &[u8], layout: Layout) -> Self {
        match layout {
            Layout::WithoutRevisions => Self::default(),
            Layout::WithRevisions => {
                Self { after: Revision(u64_at(bytes, 0)), referred: Revision(u64_at(bytes, 8)) }
            }
        }
    }

    pub(super) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.referred.0) << 64 | u128::from(self.after.0)).to_le_bytes()
    }

    /// Returns the oldest revision to whose values the block refers, if it refers to any.
    pub(super) fn oldest_referred(self) -> Option<Revision> {
        Some(self.referred).filter(|revision| *revision != Revision(0))
    }
}

impl BlockPlace {
    /// Returns the length of the header including the filter.
    pub(super) fn header_length(&self) -> usize {
        self.layout.head() + self.filter as usize
    }
}

/// The header of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockHeader {
    pub(super) place: BlockPlace,
    /// The length of the decompressed body.
    pub(super) raw: u32,
    count: u32,
    body_sum: u64,
}

impl BlockHeader {
    /// Parses a header without verifying its checksum. The error is the reason.
    pub(super) fn read(bytes: &[u8], offset: u64, layout: Layout) -> Result<Self, String> {
        let bytes = bytes.get(..layout.head()).ok_or("block is truncated")?;
        let number = |at: usize| u32_at(bytes, at);
        let (filter, body, raw, count) = (number(8), number(12), number(16), number(20));
        let (before, after) = (position_at(bytes, 32), position_at(bytes, 56));
        let length = bytes.len() as u64 + u64::from(filter) + u64::from(body);
        let length =
            u32::try_from(length).map_err(|_| format!("block of {length} bytes is too long"))?;
        if before >= after || count == 0 || raw > MAX_RAW_BYTES {
            return Err(format!("block of {count} records and {raw} bytes ends at {after:?}"));
        }
        let revisions = BlockRevisions::read(&bytes[80..], layout);
        let place = BlockPlace { offset, length, filter, before, after, layout, revisions };
        Ok(Self { place, raw, count, body_sum: u64_at(bytes, 24) })
    }

    /// Parses a header with its filter, and verifies both. The error is the reason.
    pub(super) fn check(bytes: &[u8], offset: u64, layout: Layout) -> Result<Self, String> {
        if bytes.len() < layout.head() {
            return Err("block is truncated".to_owned());
        }
        let (expected, found) = (u64_at(bytes, 0), xxh3_64_with_seed(&bytes[8..], offset));
        if found != expected {
            return Err(format!("block head has hash {found:016x}, expected {expected:016x}"));
        }
        let header = Self::read(bytes, offset, layout)?;
        if header.place.header_length() != bytes.len() {
            let (found, expected) = (bytes.len(), header.place.header_length());
            return Err(format!("block head and filter have {found} bytes, expected {expected}"));
        }
        Ok(header)
    }

    /// Verifies a body. The error is the reason.
    pub(super) fn check_body(&self, body: &[u8]) -> Result<(), String> {
        let (expected, found) = (self.body_sum, xxh3_64(body));
        if found == expected
            && body.len() + self.place.header_length() == self.place.length as usize
        {
            return Ok(());
        }
        Err(format!("block body has hash {found:016x}, expected {expected:016x}"))
    }

    /// Verifies and decodes a body. The error is the reason.
    pub(super) fn decode(&self, body: &[u8]) -> Result<DecodedBlock, String> {
        self.check_body(body)?;
        let raw = DECOMPRESSOR.with_borrow_mut(|it| it.decompress(body, self.raw as usize));
        let raw = raw.map_err(|error| format!("cannot decompress block: {error}"))?;
        let block = DecodedBlock::new(raw, self.place.before).map_err(|_| "cannot read records")?;
        let count = block.heads().len();
        let after = block.before(count);
        if (count, after) != (self.count as usize, self.place.after) {
            return Err(format!("block has {count} records and ends at {after:?}"));
        }
        Ok(block)
    }
}

/// A block that is being filled.
pub(super) struct BlockBuilder {
    compressor: Compressor<'static>,
    keys: KeySet,
    raw: Vec<u8>,
    bytes: Vec<u8>,
    before: Position,
    after: Position,
    revisions: BlockRevisions,
    count: usize,
    weight: usize,
}

impl BlockBuilder {
    /// Creates an empty builder.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            compressor: Compressor::new(LEVEL)?,
            keys: KeySet::default(),
            raw: Vec::with_capacity(2 * BLOCK_BYTES),
            bytes: Vec::with_capacity(BLOCK_BYTES),
            before: Position::default(),
            after: Position::default(),
            revisions: BlockRevisions::default(),
            count: 0,
            weight: 0,
        })
    }

    /// Starts a new block after a position, and discards the previous one.
    pub(super) fn begin(&mut self, before: Position) {
        self.keys.clear();
        for buffer in [&mut self.raw, &mut self.bytes] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES);
        }
        let after = if before == self.after { self.revisions.after } else { Revision(0) };
        self.revisions = BlockRevisions { after, ..BlockRevisions::default() };
        (self.before, self.after) = (before, before);
        (self.count, self.weight) = (0, 0);
    }

    /// Adds the next record. A reference replaces its previous value.
    pub(super) fn push(&mut self, record: &Record, previous: Option<&ValueRef>) {
        if let Some(event) = record.event() {
            self.keys.add(&event.key);
        }
        if let Some(change) = record.change() {
            self.revisions.after = change.revision();
        }
        if let Some(&ValueRef { revision, .. }) = previous {
            let oldest = self.revisions.oldest_referred();
            self.revisions.referred = oldest.map_or(revision, |oldest| oldest.min(revision));
        }
        encoding::encode(&mut self.raw, self.after, record, previous);
        self.after = record.position;
        self.count += 1;
        self.weight += encoding::weight(record);
    }

    /// Returns whether the block has reached its size.
    pub(super) fn is_full(&self) -> bool {
        is_block(self.count, self.weight)
    }

    /// Returns the position of the last record.
    pub(super) fn position(&self) -> Position {
        self.after
    }

    /// Completes the block for writing at an offset. Returns its bytes and its location.
    pub(super) fn finish(&mut self, offset: u64) -> io::Result<(&[u8], BlockPlace)> {
        let out = &mut self.bytes;
        out.clear();
        out.resize(HEAD, 0);
        self.keys.write(out);
        let filter = length(out.len() - HEAD)?;
        let start = out.len();
        out.reserve(zstd::zstd_safe::compress_bound(self.raw.len()));
        let mut end = io::Cursor::new(&mut *out);
        end.set_position(start as u64);
        let body = self.compressor.compress_to_buffer(&self.raw, &mut end)?;
        let header = [filter, length(body)?, length(self.raw.len())?, length(self.count)?];
        for (at, number) in (8..).step_by(4).zip(header) {
            out[at..at + 4].copy_from_slice(&number.to_le_bytes());
        }
        let body_sum = xxh3_64(&out[start..]);
        out[24..32].copy_from_slice(&body_sum.to_le_bytes());
        out[32..56].copy_from_slice(&position_bytes(self.before));
        out[56..80].copy_from_slice(&position_bytes(self.after));
        out[80..HEAD].copy_from_slice(&self.revisions.to_bytes());
        let sum = xxh3_64_with_seed(&out[8..start], offset);
        out[..8].copy_from_slice(&sum.to_le_bytes());
        let (before, after) = (self.before, self.after);
        let (length, layout, revisions) =
            (length(out.len())?, Layout::WithRevisions, self.revisions);
        let place = BlockPlace { offset, length, filter, before, after, layout, revisions };
        Ok((out, place))
    }
}

/// Returns whether this many records, with this many bytes of records, fill a block.
pub(super) fn is_block(count: usize, weight: usize) -> bool {
    count >= BLOCK_RECORDS || weight >= BLOCK_BYTES
}

fn length(length: usize) -> io::Result<u32> {
    u32::try_from(length).map_err(io::Error::other)
}

pub(super) fn position_bytes(position: Position) -> [u8; POSITION] {
    let Position { index, event, time } = position;
    let mut bytes = [0; POSITION];
    for (at, number) in (0..).step_by(8).zip([index.0, event.0, time.0]) {
        bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
    }
    bytes
}

pub(super) fn position_at(bytes: &[u8], at: usize) -> Position {
    Position {
        index: Index(u64_at(bytes, at)),
        event: EventNumber(u64_at(bytes, at + 8)),
        time: LogTime(u64_at(bytes, at + 16)),
    }
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
