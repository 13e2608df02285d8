//! Reads the records of etcd's WAL.
//!
//! ```text
//! file     SEQUENCE-INDEX.wal, in hexadecimal; the live entries of earlier files are before that index
//! record   length: 7 bytes, little-endian │ padding: 1 byte │ protobuf │ zeros up to a multiple of 8
//! ```
//!
//! A length of 0 ends a file. Each record has the CRC-32C of all data so far. A torn last record is an error
//! like any other damage: etcd repairs it at its next start.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use etcd_base::util::files::paths_in;
use etcd_log::IoError;
use prost::Message;

use super::UnusableMember;

/// A file of the WAL.
#[derive(Debug)]
pub(super) struct WalFile {
    pub(super) path: PathBuf,
    /// The index of the entry that was next when the file was begun.
    pub(super) first: u64,
}

/// Returns the files of a member's WAL in their order; at least one.
pub(super) fn files(member: &Path) -> Result<Vec<WalFile>, UnusableMember> {
    let mut paths = paths_in(&member.join("wal"))?;
    paths.sort();
    let files = paths.into_iter().filter_map(|path| {
        let (_, index) = path.file_name()?.to_str()?.strip_suffix(".wal")?.split_once('-')?;
        Some(WalFile { first: u64::from_str_radix(index, 16).ok()?, path })
    });
    Some(files.collect::<Vec<_>>()).filter(|all| !all.is_empty()).ok_or(UnusableMember::NoWal)
}

/// What a record says.
pub(super) enum Record {
    /// The id of this member.
    Owner(u64),
    /// An entry. It replaces earlier ones from its index on.
    Entry(Entry),
    State(HardState),
    /// The index of a Raft snapshot, which the member has made or received.
    Snapshot(u64),
}

/// `raftpb.Entry`.
#[derive(Message)]
pub(super) struct Entry {
    #[prost(bool, tag = "1")]
    pub(super) changes_members: bool,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) data: Vec<u8>,
}

/// `raftpb.HardState`.
#[derive(Message)]
pub(super) struct HardState {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "2")]
    pub(super) vote: u64,
    #[prost(uint64, tag = "3")]
    pub(super) commit: u64,
}

/// `walpb.Record`.
#[derive(Message)]
struct RawRecord {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

/// The kinds of records.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const STATE: i64 = 3;
const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// An open file of the WAL.
pub(super) struct Records<'p> {
    path: &'p Path,
    file: BufReader<File>,
    crc: u32,
}

impl<'p> Records<'p> {
    pub(super) fn open(path: &'p Path) -> Result<Self, IoError> {
        let file = File::open(path).map_err(IoError::at("read", path))?;
        Ok(Self { path, file: BufReader::new(file), crc: 0 })
    }

    /// Returns the next record; `None` at the end.
    pub(super) fn read(&mut self) -> Result<Option<Record>, IoError> {
        self.decode().map_err(|error| IoError::at("read", self.path)(error))
    }

    fn decode(&mut self) -> io::Result<Option<Record>> {
        while let Some(RawRecord { kind, crc, data }) = self.raw()? {
            // The first record of a file has the checksum with which the previous file ends.
            self.crc = if kind == CRC { crc } else { crc32c::crc32c_append(self.crc, &data) };
            // A number decodes as the first field of a message.
            return Ok(Some(match kind {
                _ if crc != self.crc => return Err(damaged("a record has a wrong checksum")),
                METADATA => Record::Owner(u64::decode(&*data)?),
                ENTRY => Record::Entry(Entry::decode(&*data)?),
                STATE => Record::State(HardState::decode(&*data)?),
                CRC => continue,
                SNAPSHOT => Record::Snapshot(u64::decode(&*data)?),
                _ => return Err(damaged("a record has an unknown type")),
            }));
        }
        Ok(None)
    }

    fn raw(&mut self) -> io::Result<Option<RawRecord>> {
        let header = self.take(8)?;
        if header.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let truncated = || damaged("a record is truncated");
        let header = u64::from_le_bytes(header.try_into().map_err(|_| truncated())?);
        let (length, padding) = (header << 8 >> 8, (header >> 56) & 7);
        let bytes = self.take(length)?;
        if bytes.len() as u64 != length {
            return Err(truncated());
        }
        self.take(padding)?;
        Ok(Some(RawRecord::decode(&*bytes)?))
    }

    /// Reads up to so many bytes. A damaged length allocates no more than the file has.
    fn take(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.file.by_ref().take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

pub(super) fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
