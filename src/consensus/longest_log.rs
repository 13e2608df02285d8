//! After a start, the longest log within reach is elected.
//!
//! Raft takes any log that is as long as those of a majority. That is safe because a majority remembers each
//! acknowledged write. A member on an older copy of its directory does not, and no machine can prove it once the leader
//! of that time has been restarted (`exclusion`). With a member that lags, it would elect a log without that write.
//!
//! ```text
//! start ─▶ "what is your last entry?" ─▶ for some seconds, a shorter log gets no pre-vote and does not campaign
//! ```
//!
//! The wait is bounded, since the machine with that log may be unable to lead.
//!
//! *Limit*: if no voter with the write responds, the others cannot tell that it was ever made.

use std::time::Duration;

use etcd_log::LogId;
use futures_util::future::join_all;
use tokio::time::Instant;

use super::engine::Consensus;
use crate::peers::{Request, Response};

/// The longest log that the other voters had at the start of this machine.
#[derive(Clone, Copy, Debug)]
pub(super) struct LongestLog {
    last: LogId,
    /// From then on, a shorter log may be elected.
    awaited_until: Instant,
}

impl Consensus {
    /// Asks the other voters for their last entries, and remembers the latest.
    pub(super) async fn find_longest_log(&self, timeout: Duration) {
        // Time for three campaigns of its machine: just after a start, voters refuse the first ones.
        let awaited_until = Instant::now() + self.timing.election.1 * 5 / 2;
        let asking = self.other_voters().into_iter().map(async |node| {
            match self.peers.ask(node, &Request::LastEntry, &[], timeout).await {
                Ok(Response::LastEntry(last)) => last,
                Ok(_) | Err(_) => None,
            }
        });
        if let Some(last) = join_all(asking).await.into_iter().flatten().max() {
            self.longest_log.get_or_init(|| LongestLog { last, awaited_until });
        }
    }

    /// Returns whether a log that ends with this entry has to leave the election to a longer one.
    pub(super) fn awaits_longer_log_than(&self, last: Option<LogId>) -> bool {
        let Some(longest) = self.longest_log.get() else { return false };
        last < Some(longest.last) && Instant::now() < longest.awaited_until
    }
}
