//! Exclusion: a machine whose directory is not the one that the cluster relies on must stay out.
//!
//! Raft is safe only while each member remembers its votes and the entries that it has acknowledged. A machine on
//! an older copy of its directory has forgotten some, and two processes on copies of one directory share a vote.
//! Either could elect a leader that lacks acknowledged writes. Catching up is no cure, since a forgotten vote
//! does not come back.
//!
//! If a majority runs on such copies, it is a member with the lost writes that no longer fits (`contradiction`).
//!
//! ```text
//! start, before any vote ──┬─▶ "what have I acknowledged to you?" ─┐
//! until all have responded ┘                                       ├─▶ the log disagrees: excluded
//! each heartbeat (`standing`) ─────────────────────────────────────┘
//! ```
//!
//! The machine compares its own log with the response to a request or to a challenge. So no unsolicited message can
//! exclude it.
//!
//! A former leader that was only out of reach may return without a restart. The copy stops then, unless it has caught
//! up and restarted. Writes that were lost meanwhile do not come back.
//!
//! Not here: how a second process is found once consensus runs (`members::duplicates`), and the record on disk
//! (`storage::directory::marker`).
//!
//! *Limit*: only a running process that has led knows what was acknowledged to it. Without one, `longest_log`
//! keeps the writes, if a voter that has them is in reach.

pub(super) mod acknowledged;
pub(super) mod checks;
pub(super) mod contradiction;
pub(super) mod landmarks;
pub(super) mod standing;
pub(super) mod term_table;
pub(super) mod terms;

use std::sync::Arc;

use etcd_log::{LogId, LogState, NodeId};
use tokio::sync::watch;

/// How the text of a contradiction begins.
const OTHER_HISTORY: &str = "this machine has another history than its cluster";

/// Why a machine must not take part in its cluster again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exclusion {
    /// It lacks an entry that it has acknowledged.
    #[error(
        "this machine has lost entry {0}, which it had acknowledged: it runs on an older copy of its directory, or its disk was set back"
    )]
    SetBack(LogId),
    /// It has committed an entry that a leader with a majority does not have.
    #[error(
        "{OTHER_HISTORY}: its committed entry {own} contradicts entry {leaders} of the leader; a majority was started on older copies, so this directory may have the only copy of some writes"
    )]
    Contradiction {
        /// The committed entry.
        own: LogId,
        /// The entry of the leader that cannot be in one log with it.
        leaders: LogId,
    },
    /// Another process with its id takes precedence.
    #[error("another process of this machine runs at {0}, on a copy of this directory")]
    Duplicate(Arc<str>),
    /// The log or a member says so. That process may have ended, and may even have run on this very directory.
    #[error("another process of this machine runs at {0}, on a copy of this directory")]
    ReportedDuplicate(Arc<str>),
}

impl Exclusion {
    /// Returns whether a recorded exclusion is a contradiction, after which the directory must be kept.
    pub fn is_contradiction(recorded: &str) -> bool {
        recorded.starts_with(OTHER_HISTORY)
    }
}

/// Whether this machine is excluded, and what it needs to find that out.
#[derive(Debug)]
pub(super) struct Exclusions {
    found: watch::Sender<Option<Exclusion>>,
    /// The log before this process has added anything.
    at_start: LogState,
    /// The random number that a heartbeat must repeat to exclude this machine.
    pub(super) challenge: u64,
}

impl Exclusions {
    pub(super) fn new(at_start: LogState) -> Self {
        let NodeId(challenge) = NodeId::random();
        Self { found: watch::Sender::default(), at_start, challenge }
    }
}
