//! Commit notices: appends without entries, which only declare that earlier ones are committed.
//!
//! ```text
//! follower with clients   entry 7 ─▶   committed 7 ─▶   entry 8 ─▶   committed 8 ─▶
//! follower without        entry 7 ─▶                    entry 8, committed 7 ─▶     ····· committed 8 ─▶
//! ```
//!
//! They would be half of all messages. So while entries follow each other closely, a notice waits for the next ones,
//! if the follower has allowed that in its response (`patience`). One of release 0.7.0 never does.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use etcd_log::{LogId, NodeId};
use tokio::sync::watch;

use super::engine::Consensus;
use crate::base::util::lock::lock;

/// The longest wait of a notice.
pub(super) const MAX_DELAY: Duration = Duration::from_millis(15);

/// What a leader has declared, and to whom that is not urgent.
#[derive(Debug, Default)]
pub(super) struct CommitNotices {
    last_declared: Mutex<Option<LogId>>,
    /// The followers at which no client waits.
    patient: watch::Sender<BTreeSet<NodeId>>,
}

impl CommitNotices {
    /// Notes the commit point of an append, before that is sent.
    pub(super) fn declare(&self, committed: Option<LogId>) {
        let mut last = lock(&self.last_declared);
        *last = committed.max(*last);
    }

    pub(super) fn last_declared(&self) -> Option<LogId> {
        *lock(&self.last_declared)
    }

    pub(super) fn set_patient(&self, node: NodeId, is_patient: bool) {
        self.patient
            .send_if_modified(|all| if is_patient { all.insert(node) } else { all.remove(&node) });
    }

    pub(super) fn is_patient(&self, node: NodeId) -> bool {
        self.patient.borrow().contains(&node)
    }

    /// Waits until a notice to a patient follower has to be sent.
    pub(super) async fn until_due(&self, node: NodeId) {
        let mut patient = self.patient.subscribe();
        drop(tokio::time::timeout(MAX_DELAY, patient.wait_for(|all| !all.contains(&node))).await);
    }
}

impl Consensus {
    /// Ends the wait of the notice to a follower, since a read has arrived there.
    pub(crate) fn hurry_commit_notice(&self, node: NodeId) {
        self.network.commit_notices.set_patient(node, false);
    }
}
