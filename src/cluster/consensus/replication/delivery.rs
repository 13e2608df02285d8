//! Delivery: which followers respond to heartbeats, but get no entries.
//!
//! ```text
//! heartbeat, 200 bytes ─▶ ◀─ response      the leader stays in office
//! entries, 4 kB ────────╳                  a link drops large packets, and no write completes
//! ```
//!
//! Load does not look like this. A follower signals that entries keep arriving, and then that it is busy with
//! them. So an append times out only if nothing at all comes back for it. It counts
//! if the follower has meanwhile responded to a later message, which a follower that is paused or down has not.

use std::collections::BTreeMap;
use std::sync::Mutex;

use etcd_base::util::lock::lock;
use etcd_log::NodeId;

/// The number of appends in a row that must be lost. A single one can have used a connection that had died.
const MAX_LOST: u32 = 2;

/// For each follower, how many appends with entries were lost in a row.
#[derive(Debug, Default)]
pub(in crate::consensus) struct Deliveries(Mutex<BTreeMap<NodeId, u32>>);

impl Deliveries {
    /// Notes that an append has timed out, while its receiver responded to other messages.
    pub(in crate::consensus) fn note_lost(&self, node: NodeId) {
        let mut lost = lock(&self.0);
        let count = lost.entry(node).or_default();
        *count = count.saturating_add(1);
    }

    /// Notes that entries or a checkpoint have arrived.
    pub(in crate::consensus) fn note_delivered(&self, node: NodeId) {
        lock(&self.0).remove(&node);
    }

    /// Forgets all losses, since this machine does not lead.
    pub(in crate::consensus) fn forget(&self) {
        lock(&self.0).clear();
    }

    /// Returns whether a follower has lost several appends in a row.
    pub(in crate::consensus) fn fails(&self, node: NodeId) -> bool {
        lock(&self.0).get(&node).is_some_and(|lost| *lost >= MAX_LOST)
    }
}
