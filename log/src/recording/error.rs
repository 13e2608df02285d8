//! What can be wrong with a recorded log, and how to go on.

use std::io;

use crate::types::{Index, LaterWord, LogFormat};

/// How to go on with a recording that contradicts itself.
pub const IF_EDITED: &str =
    "if the file was edited, repair it with: etcd log export --edited FILE > NEW";

/// How to go on with an edited first state.
const STATE_IS_FIXED: &str =
    "keep the state as it was exported, and change keys with commands after it";

/// The error of reading a recorded log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecordingError {
    /// The operating system reported an error.
    #[error("cannot be read")]
    Io(#[from] io::Error),
    /// The line is neither a batch nor an end marker.
    #[error("line {line}: not a batch of commands; the last good command is {last}")]
    Unreadable {
        /// The line number, from 1.
        line: usize,
        /// The last command before the line.
        last: Index,
        /// The error in the JSON.
        source: serde_json::Error,
    },
    /// A later version of the program wrote the line.
    #[error(
        "line {line}: {word}; this program reads log formats up to {}; the last command before it is {last}",
        LogFormat::NEWEST
    )]
    LaterWord {
        /// The line number, from 1.
        line: usize,
        /// The last command before the line.
        last: Index,
        /// The unknown command, value or field.
        word: LaterWord,
    },
    /// The recording is a partial log, which cannot be replayed.
    #[error(
        "line {line}: partial log, from command {from} on: the state before that command is unknown; export it with --with-state"
    )]
    Part {
        /// The line number, from 1.
        line: usize,
        /// The first command of the partial log.
        from: Index,
    },
    /// A line within the first state does not belong there.
    #[error("line {line}: not a part of a first state; {STATE_IS_FIXED}")]
    UnreadableState {
        /// The line number, from 1.
        line: usize,
        /// The error in the JSON.
        source: serde_json::Error,
    },
    /// The first state does not match its hash.
    #[error("line {line}: the first state was edited; {STATE_IS_FIXED}")]
    EditedState {
        /// The number of the line with the hash, from 1.
        line: usize,
    },
    /// The file ends before the first state does.
    #[error("line {line}: truncated within the first state")]
    TruncatedState {
        /// The number of the missing line, from 1.
        line: usize,
    },
    /// The line is longer than any batch that a machine writes.
    #[error("line {line}: {length} bytes exceed the limit of a batch")]
    TooLong {
        /// The line number, from 1.
        line: usize,
        /// The length read so far, in bytes.
        length: usize,
    },
    /// The batch does not follow the one before it.
    #[error("line {line}: batch begins with command {found}, expected {expected}; {IF_EDITED}")]
    Gap {
        /// The line number, from 1.
        line: usize,
        /// The index in the line.
        found: Index,
        /// The expected index.
        expected: Index,
    },
    /// Skips have raised the numbers so far that they could overflow.
    #[error("line {line}: the skips up to here take more numbers than a log has")]
    TooManySkipped {
        /// The line number, from 1.
        line: usize,
    },
    /// The end marker does not name the last command.
    #[error(
        "line {line}: end marker after command {found}, but the last command is {last}; {IF_EDITED}"
    )]
    OtherEnd {
        /// The line number, from 1.
        line: usize,
        /// The index in the end marker.
        found: Index,
        /// The last command before the line.
        last: Index,
    },
    /// There is text after the end marker.
    #[error("line {line}: text after the end marker; {IF_EDITED}")]
    BehindEnd {
        /// The line number, from 1.
        line: usize,
    },
}
