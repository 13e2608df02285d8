//! The batches in flight, and whether they were appended to the log of this machine.
//!
//! openraft answers "forward to the leader" for a proposal that it has not touched, and also for
//! one that it has appended and that another leader overruled. The second may still be committed by
//! another machine, so it must never be proposed again.

use std::sync::{Arc, Mutex};

use etcd_log::{Batch, Entry, LogState, Vote};
use openraft::LogId;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::Notify;

use super::types::{TypeConfig, from_entry, from_log_id, from_vote};
use crate::util::lock::lock;

/// The maximum number of batches that a leader has in flight.
pub(super) const MAX_BATCHES: usize = 8;

/// The batches that are being proposed. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct InFlight {
    proposed: Arc<Mutex<Vec<ProposedBatch>>>,
    /// Signals that a batch was appended while an earlier one is in flight.
    pub(super) overlapped: Arc<Notify>,
}

#[derive(Debug)]
struct ProposedBatch {
    batch: Arc<Batch>,
    appended: bool,
    /// The append for the followers, if it overlaps.
    ahead: Option<AppendEntriesRequest<TypeConfig>>,
}

/// A batch in flight, until this is dropped.
pub(crate) struct Proposal<'a> {
    in_flight: &'a InFlight,
    batch: Arc<Batch>,
}

impl InFlight {
    /// Notes that a batch is about to be proposed.
    pub(crate) fn begin(&self, batch: &Arc<Batch>) -> Proposal<'_> {
        let new = ProposedBatch { batch: Arc::clone(batch), appended: false, ahead: None };
        lock(&self.proposed).push(new);
        Proposal { in_flight: self, batch: Arc::clone(batch) }
    }

    /// Notes that an entry is about to be appended to a log. Returns whether its batch is in flight.
    pub(crate) fn appended(&self, entry: &Entry, log: &LogState) -> bool {
        let mut proposed = lock(&self.proposed);
        let find = |batch| proposed.iter().position(|it| Arc::ptr_eq(&it.batch, batch));
        let Some(at) = entry.batch().and_then(find) else { return false };
        proposed[at].appended = true;
        if at > 0 {
            proposed[at].ahead = Some(AppendEntriesRequest {
                vote: from_vote(Vote { term: entry.id.term, node: entry.id.node, committed: true }),
                prev_log_id: log.last.map(from_log_id),
                leader_commit: log.committed.map(from_log_id),
                entries: vec![from_entry(entry)],
            });
            self.overlapped.notify_waiters();
        }
        true
    }

    /// Returns the append that follows an entry, if its batch overlaps.
    pub(super) fn after(&self, entry: LogId<u64>) -> Option<AppendEntriesRequest<TypeConfig>> {
        let proposed = lock(&self.proposed);
        proposed.iter().flat_map(|it| &it.ahead).find(|it| it.prev_log_id == Some(entry)).cloned()
    }
}

impl Proposal<'_> {
    pub(crate) fn is_appended(&self) -> bool {
        let proposed = lock(&self.in_flight.proposed);
        proposed.iter().any(|it| Arc::ptr_eq(&it.batch, &self.batch) && it.appended)
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        lock(&self.in_flight.proposed).retain(|it| !Arc::ptr_eq(&it.batch, &self.batch));
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::{LogId, Payload, RaftIndex};

    use super::*;

    fn id(index: u64) -> LogId {
        LogId { index: RaftIndex(index), ..LogId::default() }
    }

    fn append(in_flight: &InFlight, index: u64, batch: &Arc<Batch>) -> bool {
        let entry = Entry { id: id(index), payload: Payload::Batch(Arc::clone(batch)) };
        let log = LogState { last: Some(id(index - 1)), ..LogState::default() };
        in_flight.appended(&entry, &log)
    }

    #[test]
    fn only_a_batch_in_flight_counts_as_appended() {
        let (in_flight, batch) = (InFlight::default(), Arc::new(Batch::default()));
        let same_words = Arc::new(Batch::default());
        let proposal = in_flight.begin(&batch);
        assert!(!append(&in_flight, 1, &same_words));
        assert!(!proposal.is_appended());
        assert!(append(&in_flight, 2, &batch));
        assert!(proposal.is_appended());
        drop(proposal);
        // The batch is no longer known.
        assert!(!append(&in_flight, 3, &batch));
    }

    #[test]
    fn later_batch_overlaps_until_it_ends() {
        let in_flight = InFlight::default();
        let batches = [Arc::new(Batch::default()), Arc::new(Batch::default())];
        let proposals = batches.each_ref().map(|batch| in_flight.begin(batch));
        assert!(append(&in_flight, 1, &batches[0]) && append(&in_flight, 2, &batches[1]));
        let after =
            |index| in_flight.after(from_log_id(id(index))).map(|it| it.entries[0].log_id.index);
        assert_eq!([after(0), after(1), after(2)], [None, Some(2), None]);
        drop(proposals);
        assert_eq!(after(1), None);
    }
}
