//! Probes: whether members respond now, before a change of the voters relies on them.
//!
//! A machine that has died stays in `liveness` for an election timeout. A change that counted it
//! would leave voters without a majority, and nothing could be committed until it returns. So only
//! the response to a heartbeat that is sent for the change counts.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::NodeId;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::consensus::engine::Consensus;
use crate::consensus::quorum::has_majority;

impl Consensus {
    /// Returns whether a member responds to this leader within `timeout`.
    pub async fn probe(&self, node: NodeId, timeout: Duration) -> bool {
        let Some(vote) = self.leads_by() else { return false };
        node == self.me || self.send_heartbeat(node, vote, timeout).await.is_some()
    }

    /// Returns whether a majority of the voters that remain after a removal responds within `timeout`.
    /// Only those for which `stays` holds are asked: an earlier removal may be unfinished.
    pub(crate) async fn probe_quorum_without(
        &self,
        removed: NodeId,
        stays: impl Fn(NodeId) -> bool,
        timeout: Duration,
    ) -> bool {
        let voters = self.membership().voters;
        let asked: BTreeSet<_> = voters.iter().flatten().copied().collect();
        let asked = asked.into_iter().filter(|node| *node != removed && stays(*node));
        // In tasks, which continue after the result: a cancelled request would close its connection.
        let probe = |node| {
            let this = self.clone();
            task::spawn(async move { this.probe(node, timeout).await.then_some(node) })
        };
        let mut probes: FuturesUnordered<_> = asked.map(probe).collect();
        let mut responded = BTreeSet::new();
        while let Some(node) = probes.next().await {
            responded.extend(node.ok().flatten());
            if has_majority(&voters, Some(removed), |node| responded.contains(&node)) {
                return true;
            }
        }
        false
    }
}
