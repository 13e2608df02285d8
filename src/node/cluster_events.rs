//! Cluster events in the log output: a new leader, a lost leader, members that stop or resume
//! responding.
//!
//! Only the leader hears all members, so only it reports members that do not respond.

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::NodeId;
use tokio::time::Instant;

use super::handle::{Inner, Node};

/// What has been logged so far.
#[derive(Default)]
struct Logged {
    leader: Option<NodeId>,
    /// Since when no leader is heard.
    leaderless: Option<Instant>,
    /// Since when each silent member has not responded, and whether that was logged.
    silent: BTreeMap<NodeId, (Instant, bool)>,
}

impl Node {
    /// Logs cluster events until the machine shuts down.
    pub(super) async fn log_cluster_events(self) {
        let (mut logged, mut shutdown) = (Logged::default(), self.shutdown());
        let (mut timer, interval) =
            (self.inner.consensus.idle_timer(), self.inner.consensus.timing.heartbeat);
        while shutdown.allows(timer.next(interval)).await {
            self.log_leader(&mut logged);
            if self.inner.consensus.leads() {
                self.log_members(&mut logged);
            } else {
                logged.silent.clear();
            }
        }
    }

    fn log_leader(&self, logged: &mut Logged) {
        let Inner { consensus, members, metrics, .. } = &*self.inner;
        let Some(leader) = consensus.leader() else {
            let since = *logged.leaderless.get_or_insert_with(Instant::now);
            // Usually another leader is elected before this.
            if logged.leader.is_some() && since.elapsed() >= 2 * consensus.timing.election.1 {
                logged.leader = None;
                tracing::warn!("no leader{}", describe(&members.missing()));
            }
            return;
        };
        logged.leaderless = None;
        // A machine that joins learns the names with its first entries.
        if logged.leader == Some(leader) || members.known_name(leader).is_none() {
            return;
        }
        logged.leader = Some(leader);
        metrics.leader_changed();
        let term = consensus.term().0;
        if leader == consensus.me() {
            tracing::info!("became leader in term {term}");
        } else {
            tracing::info!("machine {} became leader in term {term}", members.name_of(leader));
        }
    }

    fn log_members(&self, logged: &mut Logged) {
        let Inner { consensus, members, metrics, .. } = &*self.inner;
        let nodes = consensus.membership().nodes;
        logged.silent.retain(|node, _| nodes.contains_key(node));
        for node in nodes.into_keys().filter(|node| *node != consensus.me()) {
            if !consensus.hears(node) {
                let (since, is_logged) =
                    logged.silent.entry(node).or_insert((Instant::now(), false));
                if !*is_logged && since.elapsed() >= consensus.timing.election.1 {
                    *is_logged = true;
                    metrics.raft.disconnected(consensus.me(), node);
                    tracing::warn!("machine {} is unreachable", members.name_of(node));
                }
            } else if let Some((since, true)) = logged.silent.remove(&node) {
                let seconds = since.elapsed().as_secs();
                let name = members.name_of(node);
                tracing::info!("machine {name} is reachable again after {seconds} s");
            }
        }
    }
}

/// Describes the missing machines for the end of a log line; empty if there are none.
fn describe(missing: &[Arc<str>]) -> String {
    match missing {
        [] => String::new(),
        [one] => format!(": {one} is unreachable"),
        many => format!(": {} are unreachable", many.join(", ")),
    }
}
