//! Probes: once a minute, a machine looks for the faults that the leader's heartbeats do not show.
//!
//! | it asks | and finds | file |
//! |---|---|---|
//! | the other voters, if it is one | a voter that only the leader reaches | `probed_links` |
//! | those, and the addresses of `-C` | another history or a second group with the id of this cluster | `probed_addresses`, `history_comparison` |
//! | the same | the cluster that this one was restored from | `probed_addresses` |
//! | the addresses of `-C`, if it is a sole member | a cluster that lists it | `outdated` |
//! | all other members | a release before 0.9.0, which is refused | `peers::unsupported` |
//!
//! Rounds are more frequent after a start, and while there is a finding, so that it ends soon after its fault. Only a
//! cluster that lists it stops a machine. The others are reported, since neither side can know which history the operator wants to keep.
//!
//! *Limits*: machines that do not accept each other's certificates learn nothing of each other.
//! Only a restored cluster knows of the restore, and not the one that it replaces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_base::health::ProbeFacts;
use etcd_base::util::lock::lock;
use etcd_log::{ClusterId, NodeId};
use futures_util::future::join_all;

use super::Members;
use super::probed_links::Misses;

/// The pause before the first round. It doubles with each round that finds nothing.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause between two rounds.
const MAX_PAUSE: Duration = Duration::from_mins(1);

/// How long a machine may take to respond.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// The shortest pause after a finding. Within it, a leader notices a machine that is down.
const MIN_RETRY: Duration = Duration::from_secs(3);

/// What the probes know.
#[derive(Debug, Default)]
pub(super) struct Probes {
    /// The clusters that this machine was restored or recovered from.
    pub(super) replaces: Vec<ClusterId>,
    /// The findings of the last round.
    found: ProbeFacts,
}

impl Members {
    /// Sets the clusters that this machine was restored or recovered from.
    pub fn set_replaced_clusters(&self, clusters: Vec<ClusterId>) {
        lock(&self.inner.probes).replaces = clusters;
    }

    /// Returns the findings of the last round of probes.
    pub fn probe_facts(&self) -> ProbeFacts {
        lock(&self.inner.probes).found.clone()
    }

    /// Probes until the machine shuts down.
    pub(super) async fn run_probes(self) {
        let mut shutdown = self.shutdown.clone();
        tokio::select! {
            biased;
            () = shutdown.begun() => {}
            () = self.probe_repeatedly() => {}
        }
    }

    async fn probe_repeatedly(&self) {
        let mut changes = self.published.system_changes();
        let mut misses = Misses::default();
        let mut ignored = BTreeMap::new();
        let mut pause = FIRST_PAUSE;
        loop {
            // A machine that is alone stays asleep.
            while self.listed_addresses().is_empty() && self.others().is_empty() {
                lock(&self.inner.probes).found = ProbeFacts::default();
                pause = FIRST_PAUSE;
                if changes.changed().await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(pause).await;

            let voters = self.probed_voters();
            let (silent, answers, (), ()) = tokio::join!(
                self.probe_links(&voters),
                self.ask_addresses(&voters),
                self.ask_listed_addresses(),
                self.probe_releases(&voters)
            );
            misses.count(&silent);
            self.log_ignored(&answers, &mut ignored);
            let found = ProbeFacts {
                missed_voters: self.describe_misses(&misses),
                split_from: answers.split_from(),
                replaced_at: answers.replaced_at(),
            };

            if !found.split_from.is_empty() {
                // If this machine differs from its leader, its watches must end, even if no client reads.
                let _may_fail = self.barrier.pass_to_read(TIMEOUT).await;
            }

            let has_finding = !misses.is_empty()
                || found != ProbeFacts::default()
                || self.has_unsupported_member();
            lock(&self.inner.probes).found = found;
            pause = if has_finding { self.retry_pause() } else { MAX_PAUSE.min(2 * pause) };
        }
    }

    /// Probes the releases of the other members. That of the `voters` shows when their addresses are asked.
    async fn probe_releases(&self, voters: &BTreeSet<NodeId>) {
        let others = self.others();
        let asking = others.difference(voters).map(|node| self.peers.probe_release(*node, TIMEOUT));
        join_all(asking).await;
    }

    fn has_unsupported_member(&self) -> bool {
        self.others().into_iter().any(|node| self.peers.check_supported(node).is_err())
    }

    fn retry_pause(&self) -> Duration {
        MIN_RETRY.max(2 * self.consensus.timing.election.1).min(MAX_PAUSE)
    }

    /// Returns the other voters, if this machine is one.
    fn probed_voters(&self) -> BTreeSet<NodeId> {
        let mut voters: BTreeSet<_> =
            self.consensus.membership().voters.into_iter().flatten().collect();
        if voters.remove(&self.consensus.me()) { voters } else { BTreeSet::new() }
    }

    /// Returns the addresses of `-C`, without that of this machine.
    pub(super) fn listed_addresses(&self) -> BTreeSet<String> {
        let own = without_scheme(self.identity.machine.peer_address());
        self.hints.iter().filter(|address| without_scheme(address) != own).cloned().collect()
    }

    /// Waits for a slow name server, so that it is not taken for a silent machine.
    pub(super) async fn look_up(&self, address: &str) {
        const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
        let _in_time = tokio::time::timeout(LOOKUP_TIMEOUT, self.peers.look_up(address)).await;
    }
}

pub(super) fn without_scheme(address: &str) -> &str {
    address.trim_start_matches("https://")
}
