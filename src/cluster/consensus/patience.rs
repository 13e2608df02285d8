//! Whether a follower lets its leader delay a commit notice (`commit_notices`).
//!
//! No client may see an older state because of that. So a follower is patient only while it has no clients, and only
//! with changes of keys and leases: a revoked credential has to stop working at once. The first client that then reads
//! without the leader waits for the notice.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::Duration;

use etcd_log::{Command, Entry, RaftIndex, Sender};

use super::commit_notices::MAX_DELAY;
use super::engine::Consensus;
use crate::cluster::peers::Appended;

/// After a read, so many appends are urgent: its client probably reads again.
const APPENDS_AFTER_READ: u8 = 16;

#[derive(Debug, Default)]
pub(super) struct Patience {
    /// What is left of [`APPENDS_AFTER_READ`].
    urgent_appends: AtomicU8,
    /// The last entry whose notice may be delayed; 0 once a reader has waited for it.
    delayed: AtomicU64,
    /// The last entry whose notice is urgent. If batches overlap, that notice follows later entries.
    last_urgent: AtomicU64,
}

impl Patience {
    /// Notes entries, and returns whether one of them, or an earlier one that is not applied, has an urgent notice.
    fn awaits_urgent_notice(&self, entries: &[Entry], applied: RaftIndex) -> bool {
        if let Some(urgent) = entries.iter().rfind(|entry| is_urgent(entry)) {
            self.last_urgent.fetch_max(urgent.id.index.0, Relaxed);
        }
        self.last_urgent.load(Relaxed) > applied.0
    }
}

impl Consensus {
    /// Returns the response to entries that are durable.
    pub(super) fn acknowledge(&self, entries: &[Entry]) -> Appended {
        let Some(last) = entries.last() else { return Appended::All };
        let count_down = |left: u8| left.checked_sub(1);
        let has_readers =
            self.patience.urgent_appends.try_update(Relaxed, Relaxed, count_down).is_ok();
        let applied = self.published.applied().unwrap_or_default().index;
        let is_urgent = self.patience.awaits_urgent_notice(entries, applied);
        if has_readers || is_urgent || self.published.has_waiters() {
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

/// Returns whether an entry may change more than keys, leases and the logged time.
fn is_urgent(entry: &Entry) -> bool {
    let is_of_client = |command: &Command| command.class().sender == Sender::Client;
    entry.batch().is_none_or(|batch| !batch.commands.iter().all(is_of_client))
}

#[cfg(test)]
mod tests {
    use etcd_log::{Batch, KeyPath, LogId, LogTime, Membership, Payload};

    use super::*;

    fn entry(index: u64, commands: Vec<Command>) -> Entry {
        let id = LogId { index: RaftIndex(index), ..LogId::default() };
        Entry { id, payload: Payload::Batch(Batch::new(LogTime(1), commands).into()) }
    }

    fn delete() -> Command {
        Command::Delete { key: KeyPath::root() }
    }

    #[test]
    fn changes_of_accounts_and_of_the_group_are_urgent() {
        assert!(!is_urgent(&entry(1, vec![delete()])));
        assert!(is_urgent(&entry(1, vec![delete(), Command::Auth { enabled: true }])));
        let payload = Payload::Membership(Membership::default());
        assert!(is_urgent(&Entry { id: LogId::default(), payload }));
    }

    #[test]
    fn later_entries_do_not_delay_an_urgent_notice() {
        let patience = Patience::default();
        let awaits = |entry, applied| patience.awaits_urgent_notice(&[entry], RaftIndex(applied));
        assert!(awaits(entry(5, vec![Command::Auth { enabled: true }]), 4));
        assert!(awaits(entry(6, vec![delete()]), 4));
        assert!(!awaits(entry(7, vec![delete()]), 5));
    }
}
