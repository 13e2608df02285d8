//! Frames: the encoding and verification of a record on disk.
//!
//! ```text
//!  0        8       12    13    14      16         24       32         36    40
//!  │ salt   │ length │kind │ 0   │ left  │ sequence │ commit │ previous │ CRC │ payload, JSON …
//! ```
//!
//! * The **CRC** (CRC-32C) covers all other bytes, including the payload.
//! * `sequence` numbers the frames, and `previous` is the CRC of the frame before. They form a
//!   **chain** over all segments, which detects missing, duplicated and moved frames.
//! * `salt` is random and equal in all frames of a segment. It distinguishes them from frames of an
//!   earlier use of the same file. Client data cannot look like a frame, because no client learns
//!   the salt.
//! * `commit` numbers the fsyncs, and `left` is the number of frames that follow in the same
//!   commit. A commit is acknowledged as a whole or not at all.
//!
//! The payload is JSON, or [packed](crate::pack) in an entry that needs log format 9. In an entry, 28
//! bytes precede it, so that a scan can verify entries without parsing them:
//!
//! ```text
//!  0      8      16      24         28
//!  │ term │ node │ index │ commands │ JSON or packed …
//! ```
//!
//! `commands` counts the indexes that the entry takes. If a skip takes 2^32 - 1 or more, it has that number, and
//! only the payload tells how many.
//!
//! All numbers are little-endian.
//!
//! Not here: the position of frames in a file (`segment`), and the state that they add up to
//! (`scan`).

use std::path::Path;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Damage, LogError};
use crate::types::{
    Command, Entry, Index, LaterWord, LogFormat, LogId, NodeId, RaftIndex, Term, Vote, from_json,
    is_packed, unpack,
};

/// The length of a frame without its payload, in bytes.
pub(crate) const HEADER: usize = 40;

/// The maximum length of a payload, in bytes, which bounds the memory of a reader. An erasure can
/// make the largest command longer: its placeholders replace values that may be empty.
pub(crate) const MAX_PAYLOAD: usize = Command::MAX_BYTES + (64 << 20);

// The length of a frame is stored in 32 bits.
const _: () = assert!(HEADER + MAX_PAYLOAD <= u32::MAX as usize);

/// The format version of segments.
pub const FORMAT: u32 = 1;

/// A record of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The state before a segment, as its first frame. It makes older segments unnecessary, except
    /// for their entries.
    Base(Base),
    /// An entry of the Raft log.
    Entry(Entry),
    /// This machine's vote.
    Vote(Vote),
    /// The last entries conflicted with another leader's and were removed.
    Truncate(Truncation),
    /// Raft no longer needs the entries up to this one. They stay in the history.
    Purge {
        /// The last of these entries.
        upto: LogId,
    },
    /// The entries up to this one are committed.
    Committed {
        /// The last of these entries.
        upto: LogId,
    },
    /// The history up to this entry was deleted.
    Forgotten {
        /// The last deleted entry.
        upto: LogId,
    },
    /// A checkpoint from another machine replaced the log, which continues after it.
    Install(Installed),
    /// The missing history was fetched.
    Backfilled {
        /// The last entry that was missing.
        upto: LogId,
    },
}

/// The end of a checkpoint from another machine, after which the log continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Installed {
    /// The last entry in the checkpoint.
    pub upto: LogId,
    /// The last command in the checkpoint.
    pub index: Index,
}

/// The removal of the last entries, and the state after it. That state cannot always be computed,
/// because the entries before the removed ones may be in deleted segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Truncation {
    /// The first removed entry.
    pub since: RaftIndex,
    /// The last remaining entry.
    pub last: Option<LogId>,
    /// The last remaining command.
    pub index: Index,
}

/// The state of the log before a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Base {
    /// The format version of the segment.
    pub format: u32,
    /// The machine that wrote the log.
    pub node: NodeId,
    /// This machine's vote.
    pub vote: Option<Vote>,
    /// The last entry that Raft no longer needs.
    pub purged: Option<LogId>,
    /// The last entry.
    pub last: Option<LogId>,
    /// The last entry known to be committed.
    pub committed: Option<LogId>,
    /// The index of the last command.
    pub index: Index,
    /// The last entry whose history was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten: Option<LogId>,
    /// The last entry of an installed checkpoint, while the history before it has not been fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<LogId>,
}

/// The reason why a record with a correct checksum is unreadable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Undecodable {
    /// It is invalid, with a description of the fault.
    #[error("{0}")]
    Damaged(String),
    /// A later version wrote it.
    #[error("{0}; this program reads log formats up to {newest}", newest = LogFormat::NEWEST)]
    TooNew(LaterWord),
}

impl Undecodable {
    fn json(what: &str, json: &[u8], error: &serde_json::Error) -> Self {
        let damaged = || Self::Damaged(format!("cannot read {what}: {error}"));
        LaterWord::of(json, error).map_or_else(damaged, Self::TooNew)
    }

    /// Converts the error, with its position in a file. `next` is the first unreadable entry and
    /// command.
    pub(crate) fn at(self, path: &Path, offset: u64, next: (RaftIndex, Index)) -> LogError {
        let (raft_index, index) = next;
        match self {
            Self::Damaged(what) => Damage::at(path, offset, next, what),
            Self::TooNew(word) => {
                LogError::LaterWord { path: path.to_owned(), offset, raft_index, index, word }
            }
        }
    }
}

/// The bytes before the JSON of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryHeader {
    pub(crate) id: LogId,
    /// The number of indexes that its commands take.
    pub(crate) commands: u64,
}

/// The length of an entry's header, in bytes.
const ENTRY_HEADER: usize = 28;

/// Stands in an entry's header for a number of commands that does not fit there.
const MANY_COMMANDS: u32 = u32::MAX;

impl EntryHeader {
    fn of(entry: &Entry) -> Self {
        Self { id: entry.id, commands: entry.commands() }
    }

    fn to_bytes(self) -> [u8; ENTRY_HEADER] {
        let mut bytes = [0; ENTRY_HEADER];
        bytes[0..8].copy_from_slice(&self.id.term.0.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.id.node.0.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.id.index.0.to_le_bytes());
        let commands = u32::try_from(self.commands).unwrap_or(MANY_COMMANDS);
        bytes[24..28].copy_from_slice(&commands.to_le_bytes());
        bytes
    }

    /// Reads the header of an entry's payload.
    ///
    /// # Errors
    ///
    /// Returns a description if the payload is too short, or is that of a long skip and unreadable.
    pub(crate) fn read(payload: &[u8]) -> Result<Self, String> {
        let bytes = payload
            .first_chunk::<ENTRY_HEADER>()
            .ok_or_else(|| format!("an entry of {} bytes is too short", payload.len()))?;
        let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight"));
        let id =
            LogId { term: Term(number(0)), node: NodeId(number(8)), index: RaftIndex(number(16)) };
        let commands = u32::from_le_bytes(bytes[24..28].try_into().expect("four bytes"));
        if commands == MANY_COMMANDS {
            let payload = decode_body(id, payload).map_err(|error| error.to_string())?;
            return Ok(Self::of(&Entry { id, payload }));
        }
        Ok(Self { id, commands: commands.into() })
    }
}

/// The end of the chain of frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The number of the last frame; 0 before the first.
    pub(crate) sequence: u64,
    /// The CRC of the last frame.
    pub(crate) crc: u32,
}

/// The header of a frame whose CRC has been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) salt: u64,
    pub(crate) length: usize,
    pub(crate) kind: u8,
    pub(crate) left: u16,
    pub(crate) sequence: u64,
    pub(crate) commit: u64,
    pub(crate) previous: u32,
    pub(crate) crc: u32,
}

/// Encodes the frames of a commit one after the other.
pub(crate) struct Encoder<'a> {
    pub(crate) out: &'a mut Vec<u8>,
    pub(crate) chain: &'a mut Chain,
    pub(crate) salt: u64,
    pub(crate) commit: u64,
}

impl Encoder<'_> {
    /// Appends a frame, and returns its offset in the output.
    ///
    /// # Panics
    ///
    /// If the payload is longer than [`MAX_PAYLOAD`]. The size of batches is limited far below it.
    pub(crate) fn write(&mut self, record: &Record, left: u16) -> usize {
        match record {
            Record::Entry(entry) => self.write_entry(entry, left),
            Record::Base(base) => self.write_json(BASE, left, base),
            Record::Vote(vote) => self.write_json(VOTE, left, vote),
            Record::Truncate(truncation) => self.write_json(TRUNCATE, left, truncation),
            Record::Purge { upto } => self.write_json(PURGE, left, upto),
            Record::Committed { upto } => self.write_json(COMMITTED, left, upto),
            Record::Forgotten { upto } => self.write_json(FORGOTTEN, left, upto),
            Record::Install(installed) => self.write_json(INSTALL, left, installed),
            Record::Backfilled { upto } => self.write_json(BACKFILLED, left, upto),
        }
    }

    /// Appends the frame of an entry, like [`Self::write`].
    pub(crate) fn write_entry(&mut self, entry: &Entry, left: u16) -> usize {
        self.write_frame(ENTRY, left, |out| entry.encode(out))
    }

    /// Appends a frame that only fills space: the current vote again, and white space.
    pub(crate) fn write_padding(&mut self, vote: Vote, bytes: usize, left: u16) -> usize {
        let json = serde_json::to_vec(&vote).expect("a vote is plain data");
        self.write_frame(VOTE, left, |out| out.extend([json, vec![b' '; bytes]].concat()))
    }

    fn write_json(&mut self, kind: u8, left: u16, json: &impl Serialize) -> usize {
        self.write_frame(kind, left, |out| {
            serde_json::to_writer(out, json)
                .expect("records have string keys and memory does not fail");
        })
    }

    fn write_frame(&mut self, kind: u8, left: u16, payload: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.out.len();
        self.out.resize(start + HEADER, 0);
        payload(self.out);
        let length = self.out.len() - start - HEADER;
        assert!(length <= MAX_PAYLOAD, "a record of {length} bytes is over the limit");

        let sequence = self.chain.sequence + 1;
        let header = &mut self.out[start..start + HEADER];
        header[0..8].copy_from_slice(&self.salt.to_le_bytes());
        header[8..12].copy_from_slice(&u32::try_from(length).expect("bounded").to_le_bytes());
        header[12] = kind;
        header[14..16].copy_from_slice(&left.to_le_bytes());
        header[16..24].copy_from_slice(&sequence.to_le_bytes());
        header[24..32].copy_from_slice(&self.commit.to_le_bytes());
        header[32..36].copy_from_slice(&self.chain.crc.to_le_bytes());
        let crc = checksum(&self.out[start..]);
        self.out[start + 36..start + HEADER].copy_from_slice(&crc.to_le_bytes());

        *self.chain = Chain { sequence, crc };
        start
    }
}

/// Reads the header of the frame at the beginning of `bytes`, and verifies the CRC of the whole
/// frame.
///
/// # Errors
///
/// Returns a description of the fault.
pub(crate) fn check(bytes: &[u8]) -> Result<Header, String> {
    let header = bytes
        .first_chunk::<HEADER>()
        .ok_or_else(|| format!("frame header is truncated: {} of {HEADER} bytes", bytes.len()))?;
    let length = u32_at(header, 8) as usize;
    let room = bytes.len() - HEADER;
    if length > room.min(MAX_PAYLOAD) {
        return Err(format!("frame claims {length} bytes, {room} are left"));
    }
    let header = Header {
        salt: u64_at(header, 0),
        length,
        kind: header[12],
        left: u16::from_le_bytes([header[14], header[15]]),
        sequence: u64_at(header, 16),
        commit: u64_at(header, 24),
        previous: u32_at(header, 32),
        crc: u32_at(header, 36),
    };
    let found = checksum(&bytes[..HEADER + length]);
    if found != header.crc {
        return Err(format!("frame has checksum {found:08x}, expected {:08x}", header.crc));
    }
    if bytes[13] != 0 || !(BASE..=BACKFILLED).contains(&header.kind) {
        return Err(format!("frame has unknown kind {}", header.kind));
    }
    Ok(header)
}

/// Returns whether `bytes` may begin with a frame: a cheap test before [`check`] where every offset
/// of a file is tried.
pub(crate) fn is_plausible(bytes: &[u8]) -> bool {
    bytes.first_chunk::<HEADER>().is_some_and(|header| {
        header[13] == 0
            && (BASE..=BACKFILLED).contains(&header[12])
            && u32_at(header, 8) as usize <= (bytes.len() - HEADER).min(MAX_PAYLOAD)
    })
}

/// Parses the record of a frame that [`check`] has verified.
///
/// # Errors
///
/// If the record is invalid, or a later version wrote it.
pub(crate) fn decode(header: &Header, payload: &[u8]) -> Result<Record, Undecodable> {
    let record = match header.kind {
        ENTRY => return decode_entry(payload).map(Record::Entry),
        BASE => serde_json::from_slice(payload).map(Record::Base),
        VOTE => serde_json::from_slice(payload).map(Record::Vote),
        TRUNCATE => serde_json::from_slice(payload).map(Record::Truncate),
        PURGE => serde_json::from_slice(payload).map(|upto| Record::Purge { upto }),
        COMMITTED => serde_json::from_slice(payload).map(|upto| Record::Committed { upto }),
        FORGOTTEN => serde_json::from_slice(payload).map(|upto| Record::Forgotten { upto }),
        INSTALL => serde_json::from_slice(payload).map(Record::Install),
        BACKFILLED => serde_json::from_slice(payload).map(|upto| Record::Backfilled { upto }),
        kind => return Err(Undecodable::Damaged(format!("frame has unknown kind {kind}"))),
    };
    record
        .map_err(|error| Undecodable::json(&format!("frame {}", header.sequence), payload, &error))
}

impl Entry {
    /// Appends the encoded entry to `out`, in the form that [`Self::decode`] reads. Machines
    /// exchange entries in this form.
    ///
    /// # Panics
    ///
    /// Never: serialization of an entry cannot fail.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(EntryHeader::of(self).to_bytes());
        self.payload.encode(out);
    }

    /// Reads an entry that [`Self::encode`] has written.
    ///
    /// # Errors
    ///
    /// Returns a description of the fault.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        decode_entry(bytes).map_err(|error| error.to_string())
    }
}

/// Parses an entry from the payload of its frame.
///
/// # Errors
///
/// If the entry is invalid, or a later version wrote it.
pub(crate) fn decode_entry(payload: &[u8]) -> Result<Entry, Undecodable> {
    let header = EntryHeader::read(payload).map_err(Undecodable::Damaged)?;
    let id = header.id;
    let entry = Entry { id, payload: decode_body(id, payload)? };
    if EntryHeader::of(&entry) != header {
        let (found, expected) = (entry.commands(), header.commands);
        let what = format!("entry {id} has {found} commands, expected {expected}");
        return Err(Undecodable::Damaged(what));
    }
    Ok(entry)
}

/// Parses what follows the header in the payload of an entry's frame.
///
/// # Errors
///
/// If it is invalid, or a later version wrote it.
pub(crate) fn decode_body<T: DeserializeOwned>(
    id: LogId,
    payload: &[u8],
) -> Result<T, Undecodable> {
    let body = payload.get(ENTRY_HEADER..).unwrap_or_default();
    if is_packed(body) {
        return unpack(body).map_err(|error| match LaterWord::of_packed(body, &error) {
            Some(word) => Undecodable::TooNew(word),
            None => Undecodable::Damaged(format!("cannot read entry {id}: {error}")),
        });
    }
    from_json(body).map_err(|error| Undecodable::json(&format!("entry {id}"), body, &error))
}

/// Returns the field `format` of a record in JSON, even if a later version wrote the other fields.
pub fn format_of(payload: &[u8]) -> Option<u32> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    serde_json::from_slice::<Format>(payload).ok().map(|record| record.format)
}

pub(crate) const BASE: u8 = 1;
pub(crate) const ENTRY: u8 = 2;
const VOTE: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;
const COMMITTED: u8 = 6;
const FORGOTTEN: u8 = 7;
const INSTALL: u8 = 8;
const BACKFILLED: u8 = 9;

/// Computes the CRC of a frame, which covers all bytes except the CRC itself.
fn checksum(frame: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&frame[..36]), &frame[HEADER..])
}

fn u32_at(bytes: &[u8; HEADER], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8; HEADER], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests;
