//! Why the recording is interrupted.

use etcd_base::util::printable::Printable;
use etcd_cluster::reads_and_writes::{Unavailable, WriteError};
use etcd_log::{GapCause, KeyPath};
use etcd_projections::Refusal;

use crate::etcd_client::CallError;

/// Why a connection to the source has ended. All but a divergence lead to another one.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Halt {
    /// The source cannot be read.
    #[error("{0}")]
    Source(String),
    /// The keys have to be listed.
    #[error("{}", gap_text(*.0))]
    Gap(GapCause),
    /// A key has to change in the source first.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    #[error("cannot write the log: {}{}", .0, remedy(.0))]
    Write(#[from] WriteError),
    /// A command has not found the state for which it was made.
    #[error("a command of an earlier attempt has come in between")]
    Overtaken,
    /// The source has another history. This is the evidence.
    #[error("{0}")]
    Diverged(String),
}

/// A key of the source that this store cannot hold.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot record {}: {why}; the mirror continues, with a gap, once that key is {}deleted in etcd",
    Printable(String::from_utf8_lossy(&key[..key.len().min(KeyPath::MAX_BYTES)])), if modified.is_some() { "changed or " } else { "" })]
pub(super) struct Unsupported {
    pub(super) key: Vec<u8>,
    /// The revision of its value, if another one may do.
    pub(super) modified: Option<u64>,
    pub(super) why: &'static str,
}

impl Halt {
    /// Returns whether the next revision cannot be recorded, however often that is tried.
    pub(super) fn needs_gap(&self) -> bool {
        matches!(self, Self::Gap(_) | Self::Unsupported(_))
    }
}

fn remedy(error: &WriteError) -> &'static str {
    match error {
        WriteError::DataLimit => "; raise the limit that etcd status names",
        _ => "",
    }
}

/// Describes the cause of a gap.
pub(super) fn gap_text(cause: GapCause) -> &'static str {
    match cause {
        GapCause::First => "it has no copy yet",
        GapCause::Compacted => "etcd has compacted the next revision",
        GapCause::Backlog => "it is more revisions behind than --mirror-backlog permits",
        GapCause::Skipped => "etcd has left out a revision",
        GapCause::Unsupported => "a revision does not fit into this store",
        GapCause::Late => "changes have arrived late",
    }
}

impl From<CallError> for Halt {
    fn from(error: CallError) -> Self {
        let advice = if error.is_denied() {
            "; the mirror needs a user or a certificate that may read all keys"
        } else {
            ""
        };
        Self::Source(format!("{}{advice}", Printable(error)))
    }
}

impl From<Unavailable> for Halt {
    fn from(unavailable: Unavailable) -> Self {
        Self::Write(unavailable.into())
    }
}

impl From<Refusal> for Halt {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::OtherHistory(_) => Self::Diverged(Printable(refusal).to_string()),
            _ => Self::Overtaken,
        }
    }
}
