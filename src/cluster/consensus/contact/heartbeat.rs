//! Sending one heartbeat.
//!
//! openraft's heartbeats wait while either machine writes a vote, a truncation or a checkpoint. This one needs neither
//! a disk nor openraft. It keeps a leader in office (`leadership`), confirms reads (`read_index`), and probes members.

use std::time::Duration;

use etcd_log::{NodeId, Vote};
use tokio::time::Instant;

use crate::consensus::engine::Consensus;

impl Consensus {
    /// Sends a heartbeat to a machine, and notes its response. Returns its vote, if it has accepted the heartbeat.
    pub(in crate::consensus) async fn send_heartbeat(
        &self,
        node: NodeId,
        vote: Vote,
        timeout: Duration,
    ) -> Option<Vote> {
        let sent = Instant::now();
        let known = self.exchange_heartbeat(node, vote, timeout).await?;
        // A machine that follows another leader tells openraft so in its response to the next
        // entries.
        if (known.term, known.node) > (vote.term, vote.node) {
            return None;
        }
        self.liveness.note_response(node, sent);
        Some(known)
    }
}
