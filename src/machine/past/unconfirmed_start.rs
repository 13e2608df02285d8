//! The start of a watch after an event that this machine does not have yet.
//!
//! Either the machine lags, or the client has its position from another history. Only the leader can tell.
//! A client gets positions from applied states alone, so a linearizable read reaches each valid one.

use std::time::Duration;

use etcd_cluster::publishing::published::StateReader;
use etcd_cluster::reads_and_writes::read_barrier::Barrier;
use etcd_log::EventNumber;

use super::watch_error::WatchError;

/// The time to apply what the leader has named. Another attempt has a later goal, so this is long.
const CATCH_UP_TIMEOUT: Duration = Duration::from_hours(1);

/// A start that may be beyond the newest event of the cluster.
#[derive(Debug)]
pub(super) struct UnconfirmedStart {
    pub(super) after: EventNumber,
    pub(super) barrier: Barrier,
}

impl UnconfirmedStart {
    /// Waits until this machine has the event, or knows that no machine has it. Without a majority, that can take
    /// any time.
    pub(super) async fn confirm(&self, published: &StateReader) -> Result<(), WatchError> {
        let (after, barrier) = (self.after, &self.barrier);
        let current = async {
            while !barrier.is_state_current() && barrier.pass(CATCH_UP_TIMEOUT).await.is_err() {}
        };
        tokio::select! {
            biased;
            reached = published.wait_for(|now| now.state.position().event >= after) => {
                return reached.map(drop).ok_or(WatchError::Shutdown);
            }
            () = current => {}
        }
        let newest = published.position().event;
        if newest < after { Err(WatchError::Ahead { after, newest }) } else { Ok(()) }
    }
}
