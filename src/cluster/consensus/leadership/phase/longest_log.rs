//! After a start, the longest log within reach is elected.
//!
//! Raft takes any log that is as long as those of a majority. That is safe because a majority remembers each
//! acknowledged write. A member on an older copy of its directory does not, and no machine can prove it once the leader
//! of that time has been restarted (`exclusion`). With a member that lags, it would elect a log without that write.
//!
//! ```text
//! start ─▶ "what is your last entry?" ─┐
//! a voter that returns later campaigns ┴─▶ for some seconds, a shorter log gets no pre-vote and does not campaign
//! ```
//!
//! Each log is awaited only once, since its machine may be unable to lead. Once this machine has heard from a
//! leader, it begins no further wait.
//!
//! *Limit*: if no voter with the write is heard before the election, the others cannot tell that it was ever made.

use etcd_log::{LogId, NodeId};
use tokio::time::Instant;

use super::facts::Facts;

/// The longest log that other voters have reported between the start of this machine and its first leader.
#[derive(Debug, Default)]
pub(super) enum LongestLog {
    #[default]
    Unknown,
    /// It ends with `last`. From `until` on, a shorter log may be elected.
    Reported { last: Option<LogId>, until: Instant },
}

impl LongestLog {
    /// Begins a wait for the log of another machine, if it is the longest so far.
    pub(super) fn note(&mut self, node: NodeId, reported: Option<LogId>, facts: &Facts) {
        let is_longest = match self {
            Self::Unknown => true,
            Self::Reported { last, .. } => *last < reported,
        };
        // Only a voter can be elected.
        if is_longest && facts.is_voter(node) && facts.heard_leader.is_none() {
            // Time for three campaigns, since voters that have just started refuse the first ones.
            let until = facts.now + facts.max_timeout() * 5 / 2;
            *self = Self::Reported { last: reported, until };
        }
    }

    /// Returns whether a log that ends with this entry has to leave the election to a longer one.
    pub(super) fn goes_before(&self, other: Option<LogId>, facts: &Facts) -> bool {
        match self {
            Self::Unknown => false,
            Self::Reported { last, until } => other < *last && facts.now < *until,
        }
    }
}
