//! Errors of the log: failures of the disk, and damaged or missing data.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::files::IoError;
use crate::types::{Index, LaterWord, LogFormat, NodeId, RaftIndex};

/// An error of the log.
///
/// A machine that fails to write its log must stop. A reader may continue without the data that it
/// cannot read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The operating system reported an error.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The log does not contain what was written to it.
    #[error(transparent)]
    Damage(#[from] Box<Damage>),
    /// A file of the log does not continue the one before it.
    #[error(transparent)]
    Gap(#[from] Box<Gap>),
    /// A later version of the program wrote the file.
    #[error("{}: format {found} is newer than {known}, the newest that this program reads", path.display())]
    NewerFormat {
        /// The segment or sealed file.
        path: PathBuf,
        /// Its format version.
        found: u32,
        /// The newest format version that this program reads.
        known: u32,
    },
    /// A later version of the program wrote an entry.
    #[error(
        "{} at byte {offset} (entry {raft_index}, command {index}): {word}; this program reads log formats up to {}",
        path.display(),
        LogFormat::NEWEST
    )]
    LaterWord {
        /// The segment or sealed file.
        path: PathBuf,
        /// The offset in the file, in bytes.
        offset: u64,
        /// The first unreadable entry, or one shortly before it.
        raft_index: RaftIndex,
        /// The first command of that entry.
        index: Index,
        /// The unknown command, value or field.
        word: LaterWord,
    },
    /// Another machine wrote the log.
    #[error("{}: log of machine {found}, expected {expected}", dir.display())]
    Foreign {
        /// The directory of the log.
        dir: PathBuf,
        /// The machine that wrote the log.
        found: NodeId,
        /// The machine that opened it.
        expected: NodeId,
    },
    /// The segments of an existing log are missing.
    #[error("{}: the segments are missing, and with them acknowledged writes", .0.display())]
    Missing(PathBuf),
    /// A file in the log's directory has the name of a segment, but is not one.
    #[error("{} does not belong in this directory: it would be read as a part of the log", .0.display())]
    Stray(PathBuf),
    /// The requested entry precedes the first one in the log.
    #[error("{wanted} is no longer in the log; its first entry is {first}")]
    NoLongerKept {
        /// The requested entry.
        wanted: RaftIndex,
        /// The first entry in the log.
        first: RaftIndex,
    },
    /// A write to the disk has not finished in time.
    #[error("{}: disk stalled: a write has not finished for {seconds} s", dir.display())]
    Stalled {
        /// The directory of the log.
        dir: PathBuf,
        /// The duration of the write so far, in seconds.
        seconds: u64,
    },
    /// The timeout expired before a write was durable. The write may still succeed.
    #[error("not synced to disk after {seconds} s")]
    NotSafeYet {
        /// The timeout, in seconds.
        seconds: u64,
    },
    /// An erasure has replaced a sealed file since the log was opened.
    #[error("{} was rewritten by an erasure while it was read; try again", .0.display())]
    Rewritten(PathBuf),
    /// The entries cannot be rewritten, for this reason.
    #[error("cannot rewrite the log: {0}")]
    NotRewritable(&'static str),
    /// The writer has stopped, because of an earlier error or because the log was closed.
    #[error("the log is closed")]
    Closed,
}

/// Damaged data: bytes that differ from what was written, and are not just the incomplete end of an
/// interrupted write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment or sealed file.
    pub path: PathBuf,
    /// The offset in the file, in bytes.
    pub offset: u64,
    /// The first unreliable entry.
    pub raft_index: RaftIndex,
    /// The first unreliable command.
    pub index: Index,
    /// A description of the damage: what was expected and what was found.
    pub what: String,
}

impl Damage {
    /// Describes damage in a file. `next` is the first entry and the first command that are
    /// unreliable.
    pub(crate) fn at(path: &Path, offset: u64, next: (RaftIndex, Index), what: String) -> LogError {
        let (raft_index, index) = next;
        let path = path.to_owned();
        LogError::Damage(Box::new(Self { path, offset, raft_index, index, what }))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, offset, raft_index, index, what } = self;
        write!(f, "{} is damaged at byte {offset}", path.display())?;
        write!(f, " (entry {raft_index}, command {index}): {what}")
    }
}

impl std::error::Error for Damage {}

/// A file that does not continue the one before it, because files are missing or duplicated. The
/// file itself may be intact.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The file.
    pub path: PathBuf,
    /// A description of what the file begins with.
    pub found: String,
    /// A description of what it should begin with.
    pub expected: String,
    /// The first missing entry.
    pub raft_index: RaftIndex,
    /// The first missing command.
    pub index: Index,
}

impl Gap {
    /// Describes a gap before a file. `next` is the first missing entry and command.
    pub(crate) fn before(
        path: &Path,
        found: String,
        expected: String,
        next: (RaftIndex, Index),
    ) -> LogError {
        let (raft_index, index) = next;
        LogError::Gap(Box::new(Self { path: path.to_owned(), found, expected, raft_index, index }))
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, found, expected, raft_index, index } = self;
        write!(f, "{} begins at byte 0 with {found}, expected {expected}", path.display())?;
        write!(f, " (entry {raft_index}, command {index}):")?;
        write!(f, " the log before it is missing or duplicated")
    }
}

impl std::error::Error for Gap {}
