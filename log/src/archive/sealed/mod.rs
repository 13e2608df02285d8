//! Sealed files: settled entries, compressed. Only an erasure or a repair replaces one.
//!
//! ```text
//! etcdseal │ format, 0 │ block │ block │ … │ footer, JSON │ its length │ its hash │ sealends
//!    8          8                                              4           16          8
//!
//! block = zstd of: length │ entry │ length │ entry │ …
//! ```
//!
//! * The bytes of an entry are copied unchanged from its frame in the segment.
//! * The footer lists the position and hash of each block, the first check in it, and the hash of
//!   the previous file's footer. So the footers form a hash chain over the whole archive.
//! * A file that an erasure has rewritten is *unchained*: those hashes would confirm a guess at what was
//!   erased. It names no previous file, and a nonce makes its own hash useless for that. So is a file that
//!   was fetched out of order.
//! * A block is decompressed only after its hash has been verified.
//!
//! Not here: which entries are settled (`archiver`), and the order of the files (`archive`).

mod footer;
mod reader;
mod writer;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use xxhash_rust::xxh3::Xxh3;

use crate::error::{Damage, LogError};
use crate::files::IoError;
use crate::segments::frame::MAX_PAYLOAD;
use crate::types::{Digest, Index, LogId, LogTime, Membership, RaftIndex};

use footer::Footer;
pub(crate) use reader::SealedReader;
pub(crate) use writer::SealedWriter;

/// The format version of sealed files.
pub const FORMAT: u32 = 1;

/// The format version of sealed files that are not part of the hash chain.
pub const UNCHAINED_FORMAT: u32 = 2;

/// Stands for the hash of a damaged footer.
const UNKNOWN_HASH: Digest = Digest(0);

const MAGIC: &[u8; 8] = b"etcdseal";
const END: &[u8; 8] = b"sealends";

/// The length of the file header, in bytes.
const HEADER: usize = 16;

/// The length of the part after the footer, in bytes.
const TRAILER: usize = 4 + 16 + 8;

/// The uncompressed size at which a block is complete, in bytes. A seek reads one block; larger
/// blocks hardly compress better.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;

/// The maximum uncompressed size of a block: almost complete, plus one entry.
const MAX_BLOCK_BYTES: usize = BLOCK_BYTES + MAX_PAYLOAD;

// The lengths of a block are stored in 32 bits, compressed and uncompressed. Incompressible data
// grows by less than 1 %.
const _: () = assert!(MAX_BLOCK_BYTES + MAX_BLOCK_BYTES / 100 <= u32::MAX as usize);

/// The end of the previous file, which a new file continues from.
#[derive(Clone, Debug, Default)]
pub(crate) struct Predecessor {
    pub(crate) before: Index,
    pub(crate) time: LogTime,
    pub(crate) membership: Option<Membership>,
    pub(crate) previous: Option<Digest>,
}

/// A sealed file whose footer has been verified, or inferred.
#[derive(Clone, Debug)]
pub(crate) struct Sealed {
    pub(crate) path: PathBuf,
    /// The length of the file, in bytes.
    pub(crate) bytes: u64,
    /// The hash of its footer.
    pub(crate) hash: Digest,
    /// The footer without the list of blocks, to save memory in large archives.
    pub(crate) footer: Footer,
    /// The open file, if it must stay readable after another process has removed it.
    pinned: Option<Arc<File>>,
}

/// Returns the path of the file that is being written.
pub(crate) fn draft(dir: &Path) -> PathBuf {
    dir.join("draft.tmp")
}

/// Returns the path of the file that contains these commands.
pub(crate) fn path(dir: &Path, first: Index, last: Index) -> PathBuf {
    dir.join(format!("{:020}-{:020}.sealed", first.0, last.0))
}

impl Sealed {
    fn new(path: PathBuf, bytes: u64, hash: Digest, footer: Footer) -> Self {
        let footer = Footer { blocks: Vec::new(), ..footer };
        Self { path, bytes, hash, footer, pinned: None }
    }

    /// Dates a fetched file, which is at `path` for now, back to its last entry. Retention goes by the age
    /// of a file, and would keep this one for the whole age once more.
    pub(crate) fn backdate(&self, path: &Path) {
        let time = SystemTime::from(self.footer.time.to_utc()).min(SystemTime::now());
        // On a file system that refuses this, the history is still worth having.
        let _dated = File::open(path).and_then(|file| file.set_modified(time));
    }

    /// Describes a file whose footer is damaged, by its first entry, and its last entry and command. Each read
    /// of it fails.
    pub(crate) fn inferred(
        path: PathBuf,
        Predecessor { before, time, membership, .. }: Predecessor,
        first: RaftIndex,
        (last, index): (LogId, Index),
    ) -> Result<Self, IoError> {
        let (_, bytes) = footer::open_file(&path)?;
        let footer = Footer {
            format: UNCHAINED_FORMAT,
            first,
            last,
            before,
            index,
            time,
            membership,
            previous: None,
            nonce: Some(UNKNOWN_HASH),
            content: UNKNOWN_HASH,
            blocks: Vec::new(),
        };
        Ok(Self::new(path, bytes, UNKNOWN_HASH, footer))
    }

    /// Returns whether its footer is [inferred](Self::inferred).
    pub(crate) fn is_inferred(&self) -> bool {
        self.hash == UNKNOWN_HASH
    }

    /// Returns this file under another path.
    pub(crate) fn at(self, path: PathBuf) -> Self {
        Self { path, ..self }
    }

    /// Opens the file, so that it stays readable after its removal.
    pub(crate) fn pinned(&self) -> Result<Self, IoError> {
        let (file, _) = footer::open_file(&self.path)?;
        Ok(Self { pinned: Some(Arc::new(file)), ..self.clone() })
    }

    /// Reads a file's footer and checks the layout of the file. `next` is the expected first entry
    /// and command, for error messages.
    ///
    /// # Errors
    ///
    /// If the file is damaged, written by a later version, or cannot be read.
    pub(crate) fn open(path: &Path, next: (RaftIndex, Index)) -> Result<Self, LogError> {
        let (file, bytes) = footer::open_file(path)?;
        let (footer, hash) = footer::read(&file, path, bytes, next)?;
        Ok(Self::new(path.to_owned(), bytes, hash, footer))
    }

    /// Returns what the next file must continue from.
    pub(crate) fn as_predecessor(&self) -> Predecessor {
        Predecessor {
            before: self.footer.index,
            time: self.footer.time,
            membership: self.footer.membership.clone(),
            previous: Some(self.hash),
        }
    }

    /// Opens the file for reading entries.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, or its footer has changed.
    pub(crate) fn reader(&self) -> Result<SealedReader, LogError> {
        let (file, bytes) = match &self.pinned {
            Some(file) => (file.try_clone().map_err(IoError::at("open", &self.path))?, self.bytes),
            None => footer::open_file(&self.path)?,
        };
        let next = (self.footer.first, self.footer.before.next());
        let (footer, hash) = footer::read(&file, &self.path, bytes, next)?;
        if hash != self.hash && !footer.is_chained() {
            return Err(LogError::Rewritten(self.path.clone()));
        }
        if hash != self.hash {
            let what = format!("the footer has hash {hash}, expected {}", self.hash);
            return Err(Damage::at(&self.path, 0, next, what));
        }
        Ok(SealedReader::new(self.path.clone(), file, footer))
    }

    /// Reads the whole file and verifies the hashes. Returns early, without an error, once
    /// `is_to_stop` returns true.
    ///
    /// # Errors
    ///
    /// If the file is damaged or cannot be read.
    pub(crate) fn verify(&self, is_to_stop: impl Fn() -> bool) -> Result<(), LogError> {
        let reader = self.reader()?;
        let mut content = Xxh3::new();
        for block in reader.compressed_blocks() {
            if is_to_stop() {
                return Ok(());
            }
            content.update(&block?);
        }
        let (found, expected) = (Digest(content.digest128()), self.footer.content);
        if found == expected {
            return Ok(());
        }
        let next = (self.footer.first, self.footer.before.next());
        let what = format!("the blocks have hash {found}, expected {expected}");
        Err(Damage::at(&self.path, HEADER as u64, next, what))
    }
}
