//! Entries that a follower needs and this leader cannot read, because a sealed file is damaged.
//!
//! ```text
//! replication reads ─▶ damaged ─▶ no entries; openraft sees "unreachable", and retries
//!                         └─▶ a checkpoint that covers the file; purge the log up to there
//!                                                      └─▶ the follower gets the checkpoint
//! ```
//!
//! Any read error of the log is fatal to openraft. This machine does not need its settled history
//! to continue, so openraft never sees such an error.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use etcd_log::RaftIndex;
use tokio::sync::Notify;

use crate::util::lock::lock;
use crate::util::rate_limit::RateLimit;

/// The maximum number of failed reads to remember. A replication that has ended never collects its
/// own.
const MAX_FAILED: usize = 64;

/// The reads for other machines that failed. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unreadable {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    added: Notify,
    log_limit: RateLimit,
}

#[derive(Debug, Default)]
struct State {
    /// The first entry of each failed read.
    failed: BTreeSet<u64>,
    /// The last entry that a checkpoint has to cover.
    upto: Option<RaftIndex>,
}

impl Unreadable {
    /// Notes a failed read: its first entry, and the last entry of the damaged file. Returns
    /// whether to log it.
    pub(super) fn note(&self, first: u64, upto: RaftIndex) -> bool {
        let mut state = lock(&self.shared.state);
        if state.failed.len() == MAX_FAILED {
            state.failed.clear();
        }
        state.failed.insert(first);
        state.upto = state.upto.max(Some(upto));
        drop(state);
        self.shared.added.notify_one();
        self.shared.log_limit.is_due()
    }

    /// Returns whether a read that began with this entry has failed, once.
    pub(super) fn take(&self, first: u64) -> bool {
        lock(&self.shared.state).failed.remove(&first)
    }

    /// Waits for a failed read. Returns the last entry that a checkpoint has to cover.
    pub(super) async fn next(&self) -> RaftIndex {
        loop {
            if let Some(upto) = lock(&self.shared.state).upto.take() {
                return upto;
            }
            self.shared.added.notified().await;
        }
    }
}
