//! Cluster events: a new leader in the log output, and the counters of elections and lost connections.
//!
//! Not here: a leader or a member that stays away, which is a condition (`condition_log`).

use std::collections::BTreeMap;

use etcd_log::NodeId;
use tokio::time::Instant;

use super::handle::{Inner, Node};

/// What has been noted so far.
#[derive(Default)]
struct Noted {
    leader: Option<NodeId>,
    /// Whether this process has seen a leader. Its first one is no sign of a fault.
    has_seen_leader: bool,
    /// Since when no leader is heard.
    leaderless: Option<Instant>,
    /// Since when each silent member has not responded, and whether that was counted.
    silent: BTreeMap<NodeId, (Instant, bool)>,
}

impl Node {
    /// Notes cluster events until the machine shuts down.
    pub(super) async fn log_cluster_events(self) {
        let (mut noted, mut shutdown) = (Noted::default(), self.shutdown());
        let (mut timer, interval) =
            (self.inner.consensus.idle_timer(), self.inner.consensus.timing.heartbeat);
        while shutdown.allows(timer.next(interval)).await {
            self.log_leader(&mut noted);
            if self.inner.consensus.leads() {
                self.count_disconnections(&mut noted);
            } else {
                noted.silent.clear();
            }
        }
    }

    fn log_leader(&self, noted: &mut Noted) {
        let Inner { consensus, members, metrics, .. } = &*self.inner;
        let Some(leader) = consensus.leader() else {
            let since = *noted.leaderless.get_or_insert_with(Instant::now);
            // After a long time without one, the same leader is news again.
            if since.elapsed() >= 2 * consensus.timing.election.1 {
                noted.leader = None;
            }
            return;
        };
        noted.leaderless = None;
        // A machine that joins learns the names with its first entries.
        if noted.leader == Some(leader) || members.known_name(leader).is_none() {
            return;
        }
        noted.leader = Some(leader);
        metrics.leader_changed();
        // A machine without a vote cannot tell a handover from an election.
        let is_voter = consensus.is_voter(consensus.me());
        if noted.has_seen_leader && is_voter && !consensus.follows_planned_handover() {
            metrics.raft.unplanned_leader_changes.inc();
        }
        noted.has_seen_leader = true;

        let term = consensus.term().0;
        if leader == consensus.me() {
            tracing::info!("became leader in term {term}");
        } else {
            tracing::info!("machine {} became leader in term {term}", members.name_of(leader));
        }
    }

    /// Counts the members that have stopped responding. Only the leader hears all of them.
    fn count_disconnections(&self, noted: &mut Noted) {
        let Inner { consensus, metrics, .. } = &*self.inner;
        let nodes = consensus.membership().nodes;
        let is_silent = |node: &NodeId| *node != consensus.me() && !consensus.hears(*node);
        noted.silent.retain(|node, _| nodes.contains_key(node) && is_silent(node));
        for node in nodes.into_keys().filter(is_silent) {
            let (since, is_counted) = noted.silent.entry(node).or_insert((Instant::now(), false));
            if !*is_counted && since.elapsed() >= consensus.timing.election.1 {
                *is_counted = true;
                metrics.raft.disconnected(consensus.me(), node);
            }
        }
    }
}
