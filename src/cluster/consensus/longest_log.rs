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

use std::sync::Mutex;
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_log::{LogId, NodeId};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::engine::Consensus;
use crate::peers::{Request, Response};

/// The longest log that other voters have reported between the start of this machine and its first leader.
#[derive(Debug, Default)]
pub(super) struct LongestLog(Mutex<Option<Awaited>>);

#[derive(Clone, Copy, Debug)]
struct Awaited {
    /// The last entry of that log.
    last: Option<LogId>,
    /// From then on, a shorter log may be elected.
    until: Instant,
}

impl LongestLog {
    /// Begins a wait for the log that ends with this entry, if it is the longest so far.
    fn note(&self, last: Option<LogId>, wait: Duration) {
        let mut longest = lock(&self.0);
        if longest.is_none_or(|longest| longest.last < last) {
            *longest = Some(Awaited { last, until: Instant::now() + wait });
        }
    }

    /// Returns whether a log that ends with this entry has to leave the election to a longer one.
    pub(super) fn goes_before(&self, last: Option<LogId>) -> bool {
        lock(&self.0).is_some_and(|awaited| last < awaited.last && Instant::now() < awaited.until)
    }
}

impl Consensus {
    /// Asks the other voters for their last entries.
    pub(super) async fn find_longest_log(&self, timeout: Duration) {
        let asking = self.other_voters().into_iter().map(async |node| {
            let response = self.peers.ask(node, &Request::LastEntry, &[], timeout).await;
            if let Ok(Response::LastEntry(last)) = response {
                self.note_last_entry(node, last);
            }
        });
        join_all(asking).await;
    }

    /// Notes the last entry of another machine. Only a voter can be elected.
    pub(super) fn note_last_entry(&self, node: NodeId, last: Option<LogId>) {
        if self.is_voter(node) && !self.liveness.has_heard_any_leader() {
            // Time for three campaigns, since voters that have just started refuse the first ones.
            self.longest_log.note(last, self.timing.election.1 * 5 / 2);
        }
    }
}
