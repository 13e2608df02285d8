//! Purging: from which entry on a follower gets entries, and not a checkpoint. They stay on disk.
//!
//! Any read error of the log is fatal to openraft, and this machine does not need its settled history
//! to continue. So entries in a damaged sealed file are read as none, until they are purged.
//! The same holds for entries that a completed erasure has redacted.
//!
//! While a new machine fetches older history, it purges nothing that it can read. Otherwise, as the leader, it could
//! send a checkpoint that replaces the log of a follower with that history.

use std::sync::atomic::Ordering;
use std::time::Duration;

use etcd_log::{NodeId, RaftIndex};
use etcd_storage::checkpoint::{CheckpointDistance, CheckpointFile};
use openraft::LogIdOptionExt as _;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::mpsc;

use crate::consensus::engine::Consensus;
use crate::consensus::local_log::unreadable::Unreadable;
use crate::consensus::replication::send_checkpoint::PIECE_TIMEOUT;
use crate::consensus::replication::sent_checkpoints::OwnCheckpoints;

/// The bounds of the time after which a checkpoint is requested again. It doubles in between.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LAST_PAUSE: Duration = Duration::from_mins(1);

impl Consensus {
    /// Notifies openraft of each new checkpoint, and purges the entries up to the previous one,
    /// unless a follower needs them after its last checkpoint. One that is further behind gets a
    /// checkpoint.
    ///
    /// Nothing is purged while history is missing here. A follower may be the last machine that has
    /// it, and a checkpoint would replace that follower's log.
    pub(in crate::consensus) async fn purge_checkpointed(
        self,
        distance: CheckpointDistance,
        mut written: mpsc::UnboundedReceiver<CheckpointFile>,
    ) {
        let mut own = OwnCheckpoints::default();
        while let Some(file) = written.recv().await {
            own.set_distance(distance.bytes(self.published.now().state.quotas().total()));
            // This fails only if openraft has failed, which `failure` reports.
            let _triggered = self.raft.trigger().snapshot().await;
            let known =
                self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
            let has = |node: NodeId| {
                let last = RaftIndex(known.get(&node.0)?.map_or(0, |id| id.index));
                self.liveness.has_reached(node, PIECE_TIMEOUT).then_some(last)
            };
            let purgeable = self.network.sent_checkpoints.purgeable(&mut own, file.raft_index, has);
            if let Some(upto) = purgeable.filter(|_| (self.log_state)().missing.is_none()) {
                self.purge(upto).await;
            }
            if self.membership().nodes.len() > 1 {
                self.network.landmarks.terms.save().await;
            }
        }
    }

    /// Purges the entries that this machine cannot read for others. Ends with the engine.
    pub(in crate::consensus) async fn purge_unreadable(self, unreadable: Unreadable) {
        let mut noted = unreadable.upto.subscribe();
        drop(unreadable);
        while noted.changed().await.is_ok() {
            let upto = *noted.borrow();
            self.cover_and_purge(upto).await;
        }
    }

    /// Tries to purge the entries up to an applied one, after a checkpoint of them if there is none.
    pub async fn cover_and_purge(&self, upto: RaftIndex) {
        let mut newest = self.raft.watch_snapshot_progress();
        let mut pause = FIRST_PAUSE;
        // openraft ignores the request while it works on another one, and may take an earlier checkpoint.
        while newest.get().index() < Some(upto.0) && pause < LAST_PAUSE {
            let _triggered = self.raft.trigger().snapshot().await;
            let covered = newest.wait_until(|it| it.index() >= Some(upto.0));
            let _in_time = tokio::time::timeout(pause, covered).await;
            pause *= 2;
        }
        if newest.get().index() >= Some(upto.0) {
            self.purge(upto).await;
        }
    }

    /// Returns whether a follower that this leader reaches lacks an entry.
    pub fn has_follower_before(&self, entry: RaftIndex) -> bool {
        let known = self.raft.metrics().borrow_watched().replication.clone().unwrap_or_default();
        known.into_iter().any(|(node, last)| {
            last.index() < Some(entry.0) && self.liveness.has_reached(NodeId(node), PIECE_TIMEOUT)
        })
    }

    /// Returns the last entry that no follower gets any more.
    pub fn purged(&self) -> Option<RaftIndex> {
        self.raft.metrics().borrow_watched().purged.index().map(RaftIndex)
    }

    async fn purge(&self, upto: RaftIndex) {
        let _purged = self.raft.trigger().purge_log(upto.0).await;
        self.network.first_kept.fetch_max(upto.next().0, Ordering::Relaxed);
    }
}
