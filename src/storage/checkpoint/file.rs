//! The file format of checkpoints: compressed JSON lines, followed by a hash.
//!
//! ```text
//! {"format":2,"applied":{…},"membership":{…},…,"summary":{…}}   header, with totals of the rest
//! {"directory":{"key":"/foo"}}                                  every directory and key of the tree
//! {"file":{"key":"/foo/bar","value":"x"}}                       with revisions since log format 7
//! {"event":{…}}                                                 every event in the ring
//! {"request":{…}}                                               every known idempotency key
//! ```
//!
//! That is format 2. From log format 9 on, a checkpoint has format 3: after the first line, each item is
//! [packed](etcd_log::pack), and follows its length, four bytes in little-endian order.
//!
//! The hash covers the compressed lines, and the `preamble` that some files have before them.
//! It is stored in a frame that zstd skips, so `zstd -dc`
//! prints a checkpoint.
//!
//! ```text
//! zstd of the lines │ magic of a skippable frame │ 24 │ etcdckpt │ xxh3-128
//!                                 4                4       8          16
//! ```

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use etcd_log::{Digest, EventNumber, IoError, LogFormat, LogId, Membership, RaftIndex, format_of};
use etcd_projections::{CheckpointItem, Position, Redaction, RestoreError, SnapshotHeader, State};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::items::{self, Encoding, ItemError, ParseError};
use super::pace::Pace;
use super::preamble;
use crate::storage::disk_space::DiskSpace;

/// The newest format of checkpoints.
pub const FORMAT: u32 = 3;

/// The format of checkpoints before log format 9.
pub const FIRST_FORMAT: u32 = 2;

/// The bytes before the hash.
const TRAILER: [u8; 16] = *b"\x5e\x2a\x4d\x18\x18\0\0\0etcdckpt";

/// The length of the trailer, including the hash.
const TRAILER_BYTES: usize = 32;

/// The size of read and write buffers.
const BUFFER_BYTES: usize = 256 << 10;

/// The bytes between two syncs. Syncing a whole checkpoint at once would stall the log's writes.
const SYNC_BYTES: usize = 2 << 20;

/// The size of the events of the watch ring that are written. The event store has the older ones.
pub(super) const RING_BYTES: usize = 8 << 20;

/// The compression level of zstd.
const LEVEL: i32 = 1;

/// A state, and the Raft metadata needed to continue from it.
#[derive(Clone, Debug)]
pub struct Checkpoint<S = State> {
    /// The last entry that the state contains.
    pub applied: Option<LogId>,
    /// The membership at that entry, and the entry that set it.
    pub membership: (Option<LogId>, Membership),
    /// The state.
    pub state: S,
}

impl Checkpoint {
    /// Returns the state before the first entry.
    pub fn empty(state: State) -> Self {
        Self { applied: None, membership: (None, Membership::default()), state }
    }
}

impl<S> Checkpoint<S> {
    /// Returns the same metadata with another form of the state.
    pub fn with<T>(&self, state: T) -> Checkpoint<T> {
        Checkpoint { applied: self.applied, membership: self.membership.clone(), state }
    }
}

/// The contents of a checkpoint that is being read.
pub struct Contents<'c> {
    /// The last entry that the state contains.
    pub entry: Option<RaftIndex>,
    /// The totals of the items.
    pub header: &'c SnapshotHeader,
    /// The items.
    pub items: &'c mut dyn Iterator<Item = CheckpointItem>,
}

/// The first line of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Meta {
    format: u32,
    /// The last entry that the state contains.
    applied: Option<LogId>,
    /// The membership at that entry.
    membership: Membership,
    /// The entry that set the membership.
    membership_at: Option<LogId>,
    /// The totals that the following items are checked against.
    summary: SnapshotHeader,
    /// The item that is in the preamble.
    #[serde(skip)]
    auth_disabled: Option<EventNumber>,
}

/// The reason why a checkpoint cannot be written or read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CheckpointError {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// Decompression failed, although the hash is correct.
    #[error("{}: cannot decompress the checkpoint", path.display())]
    Compression {
        /// The file.
        path: PathBuf,
        /// The error of zstd.
        source: io::Error,
    },
    /// A line is malformed.
    #[error("{}: cannot read line {line} of the checkpoint", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The line's number, from 1.
        line: usize,
        /// The parse error.
        source: ParseError,
    },
    /// The file does not match its hash.
    #[error("{}: checkpoint has hash {found}, expected {expected}", path.display())]
    Hash {
        /// The file.
        path: PathBuf,
        /// The hash of its contents.
        found: Digest,
        /// The hash at its end.
        expected: Digest,
    },
    /// The state is from before an erasure.
    #[error("its state has values that are erased")]
    Outdated,
    /// The file is truncated.
    #[error("{}: checkpoint is truncated", .0.display())]
    CutShort(PathBuf),
    /// A later version wrote it.
    #[error("{}: checkpoint format {found} is newer than {FORMAT}, the newest that this program reads", path.display())]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
    },
    /// The items do not match the totals in the header.
    #[error("{}: checkpoint is inconsistent", path.display())]
    Incomplete {
        /// The file.
        path: PathBuf,
        /// The difference.
        source: RestoreError,
    },
}

/// Writes a checkpoint, and frees its keys on the way.
pub(super) fn write(
    file: &File,
    mut checkpoint: Checkpoint,
    disk: &DiskSpace,
    pace: Pace,
) -> io::Result<()> {
    checkpoint.state.shorten_ring(RING_BYTES);
    let (membership_at, membership) = checkpoint.membership;
    let summary = checkpoint.state.snapshot_header();
    let applied = checkpoint.applied;
    let format = if checkpoint.state.format() >= LogFormat::BYTES { FORMAT } else { FIRST_FORMAT };
    let auth_disabled = checkpoint.state.access().last_disabled();
    let meta = Meta { format, applied, membership, membership_at, summary, auth_disabled };
    write_items(file, &meta, disk, pace, |sink| checkpoint.state.drain_checkpoint_items(sink))
}

/// Writes what an erasure leaves of a checkpoint, item by item.
pub(super) fn write_redacted(
    file: &File,
    (old, path): (File, &Path),
    redaction: &Redaction,
    disk: &DiskSpace,
) -> io::Result<()> {
    let (mut meta, text) = open(old, path).map_err(io::Error::other)?;
    meta.summary = redaction.header(&meta.summary);
    write_items(file, &meta, disk, Pace::default(), |sink| {
        let copied = items::read(text, encoding_of(meta.format), |items| {
            items.filter_map(|item| redaction.item(item)).try_for_each(sink)
        });
        copied.map_err(|error| io::Error::other(item_error(path, error)))?
    })
}

fn write_items(
    file: &File,
    meta: &Meta,
    disk: &DiskSpace,
    mut pace: Pace,
    items: impl FnOnce(&mut dyn FnMut(CheckpointItem) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<()> {
    let out = Syncing { file, disk, unsynced: 0 };
    out.check_reserve()?;
    let mut hashing = Hashing { out, hash: Xxh3::new() };
    preamble::write(&mut hashing, meta.auth_disabled)?;
    let compressed = zstd::Encoder::new(BufWriter::with_capacity(BUFFER_BYTES, hashing), LEVEL)?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, compressed);
    serde_json::to_writer(&mut out, meta)?;
    out.write_all(b"\n")?;
    let mut bytes = Vec::new();
    items(&mut |item| {
        if let CheckpointItem::AuthDisabled(_) = item {
            return Ok(());
        }
        bytes.clear();
        encoding_of(meta.format).write(&mut bytes, &item)?;
        pace.after_item(bytes.len());
        out.write_all(&bytes)
    })?;
    let compressed = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    let hashing = compressed.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;
    let hash = hashing.hash.digest128().to_le_bytes();
    let mut file = file;
    file.write_all(&[TRAILER, hash].concat())
}

fn encoding_of(format: u32) -> Encoding {
    if format > FIRST_FORMAT { Encoding::Packed } else { Encoding::Lines }
}

/// Reads a checkpoint, whose state `build` makes.
///
/// A first pass over the file verifies its hash, so that nothing of a damaged checkpoint is used,
/// not even its format.
pub(super) fn read<S>(
    file: File,
    path: &Path,
    build: impl FnOnce(Contents<'_>) -> Result<S, RestoreError>,
) -> Result<Checkpoint<S>, CheckpointError> {
    let (meta, text) = open(file, path)?;
    let (entry, header) = (meta.applied.map(|id| id.index), &meta.summary);
    let state = items::read(text, encoding_of(meta.format), |items| {
        let items =
            &mut meta.auth_disabled.map(CheckpointItem::AuthDisabled).into_iter().chain(items);
        build(Contents { entry, header, items })
    });
    let state = state.map_err(|error| item_error(path, error))?;
    let state =
        state.map_err(|source| CheckpointError::Incomplete { path: path.to_owned(), source })?;
    let membership = (meta.membership_at, meta.membership);
    Ok(Checkpoint { applied: meta.applied, membership, state })
}

/// Verifies a checkpoint. Returns its first line, and the text of its items.
fn open(
    mut file: File,
    path: &Path,
) -> Result<(Meta, impl io::BufRead + Send + use<>), CheckpointError> {
    file.rewind().map_err(IoError::at("read", path))?;
    let length = check(&mut file, path)?;
    file.rewind().map_err(IoError::at("read", path))?;
    let auth_disabled = preamble::read(&file).map_err(IoError::at("read", path))?;
    let (meta, text) = read_meta(file.take(length), path)?;
    Ok((Meta { auth_disabled, ..meta }, text))
}

/// Returns the last entry and the position of a checkpoint, without verifying it.
pub(crate) fn read_position(path: &Path) -> Result<(RaftIndex, Position), CheckpointError> {
    let file = File::open(path).map_err(IoError::at("open", path))?;
    let (meta, _) = read_meta(file.take(2 * BUFFER_BYTES as u64), path)?;
    Ok((meta.applied.unwrap_or_default().index, meta.summary.position))
}

fn read_meta(
    file: io::Take<File>,
    path: &Path,
) -> Result<(Meta, impl io::BufRead + Send + use<>), CheckpointError> {
    let failed = |source| compression_error(path, source);
    let text = zstd::Decoder::new(file).map_err(failed)?;
    let mut text = BufReader::with_capacity(BUFFER_BYTES, text);
    let mut first = Vec::new();
    text.by_ref().take(BUFFER_BYTES as u64).read_until(b'\n', &mut first).map_err(failed)?;
    if let Some(found) = format_of(&first).filter(|format| *format > FORMAT) {
        return Err(CheckpointError::NewerFormat { path: path.to_owned(), found });
    }
    let meta = serde_json::from_slice(&first);
    Ok((
        meta.map_err(|error| item_error(path, ItemError::Line { line: 0, source: error.into() }))?,
        text,
    ))
}

fn item_error(path: &Path, error: ItemError) -> CheckpointError {
    match error {
        ItemError::Io(source) => compression_error(path, source),
        ItemError::Line { line, source } => {
            CheckpointError::Unreadable { path: path.to_owned(), line: 1 + line, source }
        }
    }
}

/// Verifies the hash of a checkpoint.
pub(crate) fn check_hash(path: &Path) -> Result<(), CheckpointError> {
    check(&mut File::open(path).map_err(IoError::at("open", path))?, path).map(drop)
}

/// Verifies the file's hash. Returns the length of the compressed lines.
fn check(file: &mut File, path: &Path) -> Result<u64, CheckpointError> {
    let bytes = file.metadata().map_err(IoError::at("read", path))?.len();
    let cut_short = || CheckpointError::CutShort(path.to_owned());
    let length = bytes.checked_sub(TRAILER_BYTES as u64).ok_or_else(cut_short)?;
    let mut end = [0; TRAILER_BYTES];
    file.read_exact_at(&mut end, length).map_err(IoError::at("read", path))?;
    let (trailer, hash) =
        end.split_first_chunk::<16>().expect("the trailer is longer than 16 bytes");
    if *trailer != TRAILER {
        return Err(cut_short());
    }
    let expected = Digest(u128::from_le_bytes(hash.try_into().expect("sixteen bytes are left")));
    let mut hashing = Hashing { out: io::sink(), hash: Xxh3::new() };
    let mut lines = BufReader::with_capacity(BUFFER_BYTES, file.take(length));
    io::copy(&mut lines, &mut hashing).map_err(IoError::at("read", path))?;
    let found = Digest(hashing.hash.digest128());
    if found != expected {
        return Err(CheckpointError::Hash { path: path.to_owned(), found, expected });
    }
    Ok(length)
}

fn compression_error(path: &Path, source: io::Error) -> CheckpointError {
    CheckpointError::Compression { path: path.to_owned(), source }
}

/// A writer that syncs at regular intervals and stops when only the log's reserve is free.
struct Syncing<'a> {
    file: &'a File,
    disk: &'a DiskSpace,
    unsynced: usize,
}

impl Syncing<'_> {
    /// Fails if only the log's reserve is left on the disk.
    fn check_reserve(&self) -> io::Result<()> {
        if self.disk.has_reserve() {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "the remaining disk space is reserved for the log",
        ))
    }
}

impl Write for Syncing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
            self.check_reserve()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A writer that hashes the bytes written.
struct Hashing<W> {
    out: W,
    hash: Xxh3,
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.hash.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
