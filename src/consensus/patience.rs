//! Whether a follower lets its leader delay a commit notice (`commit_notices`).
//!
//! No client may see an older state because of that. So a follower is patient only while it has no clients, and only
//! with changes of keys and leases: a revoked credential has to stop working at once. The first client that then reads
//! without the leader waits for the notice.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::Duration;

use etcd_log::{Command, Entry, Sender};

use super::commit_notices::MAX_DELAY;
use super::engine::Consensus;
use crate::peers::Appended;

/// After a read, so many appends are urgent: its client probably reads again.
const APPENDS_AFTER_READ: u8 = 16;

#[derive(Debug, Default)]
pub(super) struct Patience {
    /// What is left of [`APPENDS_AFTER_READ`].
    urgent_appends: AtomicU8,
    /// The last entry whose notice may be delayed; 0 once a reader has waited for it.
    delayed: AtomicU64,
}

impl Consensus {
    /// Returns the response to entries that are durable.
    pub(super) fn acknowledge(&self, entries: &[Entry]) -> Appended {
        let Some(last) = entries.last() else { return Appended::All };
        let count_down = |left: u8| left.checked_sub(1);
        let has_readers =
            self.patience.urgent_appends.try_update(Relaxed, Relaxed, count_down).is_ok();
        if has_readers || self.published.has_waiters() || !entries.iter().all(is_of_clients) {
            return Appended::All;
        }
        self.patience.delayed.store(last.id.index.0, Relaxed);
        Appended::AllUnawaited
    }

    /// Notes that a client reads.
    pub(crate) fn note_read(&self) {
        let left = &self.patience.urgent_appends;
        // A store for each read would move this value between the caches of the cores.
        if left.load(Relaxed) < APPENDS_AFTER_READ {
            left.store(APPENDS_AFTER_READ, Relaxed);
        }
    }

    /// Notes a read of the local state, and waits briefly if a notice may have been delayed.
    pub(crate) async fn await_delayed_notice(&self, timeout: Duration) {
        self.note_read();
        let delayed = self.patience.delayed.load(Relaxed);
        if delayed == 0 {
            return;
        }
        let applied =
            self.published.wait_for(|now| now.applied.is_some_and(|id| id.index.0 >= delayed));
        drop(Box::pin(tokio::time::timeout(timeout.min(2 * MAX_DELAY), applied)).await);
        let _unless_newer = self.patience.delayed.compare_exchange(delayed, 0, Relaxed, Relaxed);
    }
}

fn is_of_clients(entry: &Entry) -> bool {
    let is_of_client = |command: &Command| command.class().sender == Sender::Client;
    entry.batch().is_some_and(|batch| batch.commands.iter().all(is_of_client))
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, KeyPath, LogId, LogTime, Payload};

    use super::*;

    #[test]
    fn changes_of_accounts_and_of_the_group_are_urgent() {
        let may_wait = |payload| is_of_clients(&Entry { id: LogId::default(), payload });
        let batch = |commands| Payload::Batch(Batch::new(LogTime(1), commands).into());
        let delete = Command::Delete { key: KeyPath::root() };
        assert!(may_wait(batch(vec![delete.clone()])));
        assert!(!may_wait(batch(vec![delete, Command::Auth { enabled: true }])));
        assert!(!may_wait(Payload::Membership(etcd_log::Membership::default())));
    }
}
