//! A block: consecutive records, compressed, with a header that tells which positions and keys they
//! cover.
//!
//! The header and the filter have one checksum, the body has another. So a reader that skips a
//! block because of its filter has verified what it relied on without reading the body.

use std::io;

use etcd_log::{EventNumber, Index, LogTime};
use etcd_projections::Position;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
use zstd::bulk::Compressor;

use super::encoding::{self, Records};
use super::filter::KeySet;
use super::record::{Interest, Record};
use super::{BLOCK_BYTES, BLOCK_RECORDS};

/// The length of a block's header without the filter.
pub(super) const HEAD: usize = 80;

/// The length of an encoded position.
pub(super) const POSITION: usize = 24;

/// The compression level of zstd. Compression runs beside the writes.
const LEVEL: i32 = 1;

/// The maximum size of a decompressed body: an almost full block, and one more record with two
/// values of the maximum batch size.
const MAX_RAW_BYTES: u32 = 256 << 20;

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
}

impl BlockPlace {
    /// Returns the length of the header including the filter.
    pub(super) fn header_length(&self) -> usize {
        HEAD + self.filter as usize
    }
}

/// The header of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockHeader {
    pub(super) place: BlockPlace,
    raw: u32,
    count: u32,
    body_sum: u64,
}

impl BlockHeader {
    /// Parses a header without verifying its checksum. The error is the reason.
    pub(super) fn read(bytes: &[u8; HEAD], offset: u64) -> Result<Self, String> {
        let number = |at: usize| u32_at(bytes, at);
        let (filter, body, raw, count) = (number(8), number(12), number(16), number(20));
        let (before, after) = (position_at(bytes, 32), position_at(bytes, 56));
        let length = HEAD as u64 + u64::from(filter) + u64::from(body);
        let length =
            u32::try_from(length).map_err(|_| format!("block of {length} bytes is too long"))?;
        if before >= after || count == 0 || raw > MAX_RAW_BYTES {
            return Err(format!("block of {count} records and {raw} bytes ends at {after:?}"));
        }
        let place = BlockPlace { offset, length, filter, before, after };
        Ok(Self { place, raw, count, body_sum: u64_at(bytes, 24) })
    }

    /// Parses a header with its filter, and verifies both. The error is the reason.
    pub(super) fn check(bytes: &[u8], offset: u64) -> Result<Self, String> {
        let first = bytes.first_chunk().ok_or("block is truncated")?;
        let (expected, found) = (u64_at(bytes, 0), xxh3_64_with_seed(&bytes[8..], offset));
        if found != expected {
            return Err(format!("block head has hash {found:016x}, expected {expected:016x}"));
        }
        let header = Self::read(first, offset)?;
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

    /// Decodes the records of interest from a body, each with the position before it. The error is
    /// the reason.
    pub(super) fn decode(
        &self,
        body: &[u8],
        interest: &Interest,
    ) -> Result<Vec<(Position, Record)>, String> {
        self.check_body(body)?;
        let raw = zstd::bulk::decompress(body, self.raw as usize);
        let raw = raw.map_err(|error| format!("cannot decompress block: {error}"))?;
        let mut records = Records::new(&raw, self.place.before);
        let (mut found, mut count) = (Vec::new(), 0);
        while !records.is_at_end() {
            let before = records.position;
            let record = records.next(interest);
            let record = record.map_err(|_| format!("cannot read record {count}"))?;
            found.extend(record.map(|record| (before, record)));
            count += 1;
        }
        if (count, records.position) != (self.count, self.place.after) {
            return Err(format!("block has {count} records and ends at {:?}", records.position));
        }
        Ok(found)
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
            count: 0,
            weight: 0,
        })
    }

    /// Starts a new block after a position, and discards the previous one.
    pub(super) fn begin(&mut self, before: Position) {
        self.keys.clear();
        self.raw.clear();
        (self.before, self.after) = (before, before);
        (self.count, self.weight) = (0, 0);
    }

    /// Adds the next record.
    pub(super) fn push(&mut self, record: &Record) {
        if let Some(event) = record.event() {
            self.keys.add(&event.key);
        }
        encoding::encode(&mut self.raw, self.after, record);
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
        let body = self.compressor.compress(&self.raw)?;
        let out = &mut self.bytes;
        out.clear();
        out.resize(HEAD, 0);
        self.keys.write(out);
        let filter = length(out.len() - HEAD)?;
        let header = [filter, length(body.len())?, length(self.raw.len())?, length(self.count)?];
        for (at, number) in (8..).step_by(4).zip(header) {
            out[at..at + 4].copy_from_slice(&number.to_le_bytes());
        }
        out[24..32].copy_from_slice(&xxh3_64(&body).to_le_bytes());
        out[32..56].copy_from_slice(&position_bytes(self.before));
        out[56..80].copy_from_slice(&position_bytes(self.after));
        let sum = xxh3_64_with_seed(&out[8..], offset);
        out[..8].copy_from_slice(&sum.to_le_bytes());
        out.extend_from_slice(&body);
        let (before, after) = (self.before, self.after);
        let place = BlockPlace { offset, length: length(out.len())?, filter, before, after };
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
