//! Removing erased values from the log and the checkpoints of a machine, or of a backup.
//!
//! | where a value is, or can be guessed from | what becomes of it |
//! |---|---|
//! | a write, a revert, a refused command, a checkpoint, an event | a *placeholder* with its size, which quotas need |
//! | a comparison | its result, which a replay finds |
//! | a stored response, the hash of a request | they are removed |
//! | the digests from the value to the erasure | they are erased; their checks still compare positions |
//! | the hash chain of sealed files | files that are written during a pass are unchained, and have a nonce |
//! | segments | the current one is filled and sealed, already redacted; unused bytes of all are overwritten |
//!
//! Later digests would confirm a guess too. So the command adds a random salt to the digest, and machines that
//! differed still do. Redaction replaces the salt by the resulting digest, the *anchor*, from which a replay
//! continues.
//!
//! A *redacted* command works on any state, but an original one needs the values that it compares. So **no original
//! may follow a redacted entry** before the anchor:
//!
//! * Files are replaced from the newest to the oldest, each atomically, so the log is valid after a crash (`pass`).
//! * The entries are purged first. A follower gets a checkpoint instead.
//! * A machine serves no old entries during a pass. One that has fetched some is not backed up until its own pass has
//!   ended.
//! * A backup is fetched from the oldest file to the newest, and again if it has changed and is invalid
//!   (`backup::stream`).
//! * A redacted file enters a backup only after the redacted entries that follow it (`backup::upkeep`).
//!
//! If a copy mixes them nevertheless, a replay stops at the first original that compares a placeholder
//! (`projections/src/keys/placeholders.rs`).
//!
//! Not here: which values go (`etcd_projections::Redaction`), how a sealed file is replaced (`etcd-log`), and
//! the steps around that on a running machine (`upkeep::erase`).

mod entry;
mod local;
mod pace;
mod pass;
mod progress;
mod retention_notes;
mod span;

use etcd_log::{IoError, LogError, RaftIndex};
use etcd_projections::ReplayError;

use crate::checkpoint::CheckpointError;

pub use local::LocalFiles;
pub use local::Unerasable;
pub use pace::Pace;
pub(crate) use pass::{Files, Replayed, SpanEnd, erased_upto, run_pass};
pub use progress::{LogFiles, Progress};
pub use retention_notes::{RetentionNote, RetentionNotes};
pub(crate) use span::{Span, SpanReplay};

/// Why erased values are still in some files.
#[derive(Debug, thiserror::Error)]
pub enum EraseError {
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A checkpoint cannot be read or written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// Another file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The replay contradicts a later state, so it cannot tell what has to stay.
    #[error("replaying the log gives another state at entry {0}")]
    Diverged(RaftIndex),
    /// The log contradicts itself. The cause is left out: its digests cover erased values.
    #[error("{0}")]
    Replay(ReplayError),
    /// The log lacks its oldest entries, and no checkpoint replaces them.
    #[error("no checkpoint covers the history before entry {0}")]
    NoStart(RaftIndex),
    /// This has to happen first.
    #[error("still waiting for {0}")]
    Waiting(&'static str),
    /// The machine is shutting down.
    #[error("the machine is shutting down")]
    Stopped,
}
