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
//! [packed](crate::pack), and follows its length, four bytes in little-endian order.
//!
//! The hash covers the compressed lines, and the `preamble` that some files have before them.
//! It is stored in a frame that zstd skips, so `zstd -dc`
//! prints a checkpoint.
//!
//! ```text
//! zstd of the lines │ magic of a skippable frame │ 24 │ etcdckpt │ xxh3-128
//!                                 4                4       8          16
//! ```
//!
//! Not here: the items and their totals, which `etcd-projections` defines, and when a machine writes a checkpoint. This
//! module is for the crates of this project, and may change.

mod items;
mod name;
mod preamble;
mod reader;
mod writer;

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::files::IoError;
use crate::types::{Digest, EventNumber, LogId, Membership};

pub use name::{CheckpointFile, leads_into, parse_name};
pub use reader::{CheckpointReader, check_hash, read_meta};
pub use writer::CheckpointEncoder;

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

/// The error of a parser, or of the state that the items make.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The first line of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Meta<S> {
    /// The format of the file.
    pub format: u32,
    /// The last entry that the state contains.
    pub applied: Option<LogId>,
    /// The membership at that entry.
    pub membership: Membership,
    /// The entry that set the membership.
    pub membership_at: Option<LogId>,
    /// The totals that the following items are checked against.
    pub summary: S,
    /// The last event that has disabled authentication. It is in the preamble.
    #[serde(skip)]
    pub auth_disabled: Option<EventNumber>,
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
        source: Cause,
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
        source: Cause,
    },
}
