//! The footer of a sealed file: the index of its blocks, and the checks of the file's layout.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{END, HEADER, MAGIC, MAX_BLOCK_BYTES, TRAILER, UNCHAINED_FORMAT};
use crate::error::{Damage, LogError};
use crate::files::IoError;
use crate::segments::frame;
use crate::types::{Check, Digest, Index, LogId, LogTime, Membership, RaftIndex};

/// The maximum length of a footer, which bounds the memory of a reader.
const MAX_FOOTER_BYTES: usize = 64 << 20;

/// The metadata of a sealed file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Footer {
    pub(super) format: u32,
    /// The first entry.
    pub(crate) first: RaftIndex,
    /// The last entry.
    pub(crate) last: LogId,
    /// The last command before the first entry.
    pub(crate) before: Index,
    /// The last command.
    pub(crate) index: Index,
    /// The logged time after the last entry.
    pub(crate) time: LogTime,
    /// The membership after the last entry.
    pub(crate) membership: Option<Membership>,
    /// The hash of the previous file's footer; `None` in the first file.
    pub(crate) previous: Option<Digest>,
    /// Random bits, in a file that is not part of the chain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) nonce: Option<Digest>,
    /// The hash over all blocks.
    pub(super) content: Digest,
    pub(super) blocks: Vec<Block>,
}

impl Footer {
    /// Returns whether the file is part of the hash chain.
    pub(crate) fn is_chained(&self) -> bool {
        self.nonce.is_none()
    }
}

/// The position and the initial state of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Block {
    pub(super) offset: u64,
    /// The compressed length, in bytes.
    pub(super) length: u32,
    /// The uncompressed length, in bytes.
    pub(super) size: u32,
    /// The first entry in the block.
    pub(super) first: RaftIndex,
    /// The last command before the block.
    pub(super) before: Index,
    /// The logged time before the block.
    pub(super) time: LogTime,
    /// The first check in the block, which gives a position with its event number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) check: Option<Check>,
    pub(super) hash: Digest,
}

pub(super) fn open_file(path: &Path) -> Result<(File, u64), IoError> {
    let file = File::open(path).map_err(IoError::at("open", path))?;
    let bytes = file.metadata().map_err(IoError::at("read", path))?.len();
    Ok((file, bytes))
}

/// Reads a footer and its hash. Checks everything that can be checked without reading the blocks.
pub(super) fn read(
    file: &File,
    path: &Path,
    bytes: u64,
    next: (RaftIndex, Index),
) -> Result<(Footer, Digest), LogError> {
    let wrong = |offset: u64, what: String| Damage::at(path, offset, next, what);
    let (text, start) = read_footer(file, bytes).map_err(|fault| match fault {
        Fault::Io(error) => IoError::at("read", path)(error).into(),
        Fault::Wrong(offset, what) => wrong(offset, what),
        Fault::NewerFormat(found) => {
            LogError::NewerFormat { path: path.to_owned(), found, known: UNCHAINED_FORMAT }
        }
    })?;
    let footer: Footer = serde_json::from_slice(&text)
        .map_err(|error| wrong(start, format!("cannot read the footer: {error}")))?;
    check_layout(&footer, start).map_err(|what| wrong(start, what))?;
    Ok((footer, Digest(xxh3_128(&text))))
}

/// The reason why a footer is unusable.
enum Fault {
    Io(io::Error),
    Wrong(u64, String),
    NewerFormat(u32),
}

/// Returns the text of the footer and its offset.
fn read_footer(file: &File, bytes: u64) -> Result<(Vec<u8>, u64), Fault> {
    if bytes < (HEADER + TRAILER) as u64 {
        let what = format!("file has {bytes} bytes, the shortest has {}", HEADER + TRAILER);
        return Err(Fault::Wrong(0, what));
    }
    let mut header = [0; HEADER];
    file.read_exact_at(&mut header, 0).map_err(Fault::Io)?;
    let format = u32::from_le_bytes(header[8..12].try_into().expect("four bytes"));
    let trailer_at = bytes - TRAILER as u64;
    let mut trailer = [0; TRAILER];
    file.read_exact_at(&mut trailer, trailer_at).map_err(Fault::Io)?;
    if header.starts_with(b"age-encryption") {
        return Err(Fault::Io(io::Error::other(
            "it is encrypted; use etcd restore with --identity",
        )));
    }
    if &header[..8] != MAGIC {
        return Err(Fault::Wrong(0, format!("file begins with {:02x?}", &header[..8])));
    }
    if &trailer[20..] != END {
        return Err(Fault::Wrong(trailer_at, format!("file ends with {:02x?}", &trailer[20..])));
    }
    let length = u64::from(u32::from_le_bytes(trailer[..4].try_into().expect("four bytes")));
    if length > (trailer_at - HEADER as u64).min(MAX_FOOTER_BYTES as u64) {
        let what = format!("the footer claims {length} bytes, the file has {bytes}");
        return Err(Fault::Wrong(trailer_at, what));
    }
    let start = trailer_at - length;
    let mut text = vec![0; usize::try_from(length).expect("bounded")];
    file.read_exact_at(&mut text, start).map_err(Fault::Io)?;
    let expected = u128::from_le_bytes(trailer[4..20].try_into().expect("sixteen bytes"));
    let found = xxh3_128(&text);
    if found != expected {
        let (found, expected) = (Digest(found), Digest(expected));
        let what = format!("the footer has hash {found}, expected {expected}");
        return Err(Fault::Wrong(start, what));
    }
    // The hash covers the format in the footer, but not the one in the header, so they must agree.
    match frame::format_of(&text) {
        Some(named) if named == format && header[12..] == [0; 4] => {}
        named => {
            let named = named.unwrap_or_default();
            let what = format!("the header says format {format}, the footer {named}");
            return Err(Fault::Wrong(8, what));
        }
    }
    if format > UNCHAINED_FORMAT {
        return Err(Fault::NewerFormat(format));
    }
    Ok((text, start))
}

/// Checks that the blocks fill the file up to the footer, in order.
fn check_layout(footer: &Footer, end: u64) -> Result<(), String> {
    let mut offset = HEADER as u64;
    let mut before: Option<&Block> = None;
    for block in &footer.blocks {
        let follows = before
            .map_or((block.first, block.before) == (footer.first, footer.before), |before| {
                block.first > before.first && block.before >= before.before
            });
        if block.offset != offset || !follows || block.size as usize > MAX_BLOCK_BYTES {
            return Err(format!("the block of entry {} does not follow", block.first));
        }
        offset = offset.saturating_add(u64::from(block.length));
        before = Some(block);
    }
    let last = before.map(|block| (block.first, block.before));
    let ends = last.is_some_and(|(first, before)| {
        first <= footer.last.index
            && before <= footer.index
            && (footer.before < footer.index || !footer.is_chained())
    });
    if offset != end || !ends {
        return Err(format!("the blocks end at byte {offset}, the footer begins at {end}"));
    }
    Ok(())
}
