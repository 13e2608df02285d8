//! The committed entries that are not applied yet, which must be few.
//!
//! openraft reads all of them into memory at once, or 64 at a time when it starts. So a follower takes no further
//! entries while it is far behind, and a start applies the log itself, in small parts.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Mutex;

use etcd_base::util::lock::lock;
use etcd_log::{Entry, LogStorage, RaftIndex};
use futures_util::stream;
use openraft::LogIdOptionExt as _;
use openraft::storage::RaftStateMachine as _;

use crate::consensus::local_log::log_store::LogStore;
use crate::consensus::local_log::state_machine::StateMachine;

/// The size of the entries that a follower may have to apply when it takes more.
const MAX_BYTES: u64 = 16 << 20;

/// What a follower has appended and not applied, oldest first.
#[derive(Debug, Default)]
pub(in crate::consensus) struct Backlog(Mutex<VecDeque<Append>>);

#[derive(Debug)]
struct Append {
    last: RaftIndex,
    /// The place of its entries, if all were laid end to end.
    bytes: Range<u64>,
}

impl Backlog {
    /// Notes appended entries. They replace those with the same or later indexes.
    pub(in crate::consensus) fn note(&self, entries: &[Entry], applied: Option<RaftIndex>) {
        let Some(last) = entries.last().map(|entry| entry.id.index) else { return };
        let mut appends = lock(&self.0);
        while appends.pop_front_if(|append| Some(append.last) <= applied).is_some() {}
        while appends.pop_back_if(|append| append.last >= last).is_some() {}
        let start = appends.back().map_or(0, |append| append.bytes.end);
        let size: usize = entries.iter().map(Entry::size).sum();
        appends.push_back(Append { last, bytes: start..start + size as u64 });
    }

    /// Returns the entry that has to be applied before more are taken. It is committed: for any other, the
    /// follower would wait for ever.
    pub(in crate::consensus) fn due(&self, committed: Option<RaftIndex>) -> Option<RaftIndex> {
        let appends = lock(&self.0);
        let last_that = |holds: &dyn Fn(&Append) -> bool| {
            appends.get(appends.partition_point(holds).checked_sub(1)?)
        };
        let end = last_that(&|append| Some(append.last) <= committed)?.bytes.end;
        Some(last_that(&|append| append.bytes.start + MAX_BYTES < end)?.last)
    }
}

/// Applies the entries that are known to be committed. If some are missing, openraft reports that.
pub(in crate::consensus) async fn apply_committed<L: LogStorage>(
    store: &LogStore<L>,
    state_machine: &mut StateMachine,
) -> io::Result<()> {
    loop {
        let next = state_machine.applied_state().await?.0.next_index();
        let entries = store.committed_from(next)?;
        if entries.is_empty() {
            return Ok(());
        }
        state_machine.apply(stream::iter(entries.into_iter().map(|it| Ok((it, None))))).await?;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use etcd_base::util::timeout;
    use etcd_log::{Batch, Command, KeyPath, LogId, LogTime, Payload};

    use super::*;

    /// Returns an entry of a little more than a quarter of the limit.
    fn entry(index: u64) -> [Entry; 1] {
        let (key, value) = (KeyPath::clean("/a").unwrap(), "v".repeat(4 << 20).into());
        let batch = Batch::new(LogTime(1), vec![Command::Set { key, value, ttl: None }]);
        let id = LogId { index: RaftIndex(index), ..LogId::default() };
        [Entry { id, payload: Payload::Batch(Arc::new(batch)) }]
    }

    #[test]
    fn follower_waits_only_for_many_committed_entries() {
        timeout::begin();
        let (backlog, at) = (Backlog::default(), |index| Some(RaftIndex(index)));
        (1..=8).for_each(|index| backlog.note(&entry(index), None));
        assert_eq!([3, 4, 8].map(|committed| backlog.due(at(committed))), [None, at(1), at(5)]);
        backlog.note(&entry(6), None);
        assert_eq!(backlog.due(at(8)), at(3), "a new leader has replaced the last three");
        backlog.note(&entry(7), at(4));
        assert_eq!(backlog.due(at(8)), None);
    }
}
