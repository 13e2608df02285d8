//! The check of etcd's `--strict-reconfig-check`: a change of the members must leave a majority that has
//! responded for five seconds, so that it does not depend on a machine that keeps restarting.
//!
//! As in etcd, the machine that a client calls decides this, by its own contacts. The leader's check that a
//! majority responds now (`action`, `removal`) always applies, too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_base::util::lock::lock;
use etcd_base::util::task;
use etcd_log::{MemberRole, NodeId};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};

use super::Members;

/// How long a machine must have responded: the health interval of etcd.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// The interval of the probes. A machine may count as stable that much too early.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// A change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reconfiguration {
    /// A member is added. It counts as a voter that is down.
    Add,
    /// This member is removed.
    Remove(NodeId),
}

/// The results of the probes.
#[derive(Debug, Default)]
pub(super) struct Stability {
    /// The machines that respond, each with the last time at which it was not known to.
    since: BTreeMap<NodeId, Instant>,
}

impl Stability {
    /// Notes which machines have responded to a round of probes. `previous` is the start of the round before.
    fn note(&mut self, responding: impl Iterator<Item = NodeId>, previous: Instant) {
        let since = |node| (node, self.since.get(&node).copied().unwrap_or(previous));
        self.since = responding.map(since).collect();
    }

    /// Returns whether the stable voters are a majority after a change.
    fn allows(&self, change: Reconfiguration, mut voters: BTreeSet<NodeId>, now: Instant) -> bool {
        let size = match change {
            _ if voters.len() <= 1 => return true,
            Reconfiguration::Add => voters.len() + 1,
            Reconfiguration::Remove(node) => {
                if !voters.remove(&node) {
                    return true;
                }
                voters.len()
            }
        };
        let responding = voters.iter().filter_map(|node| self.since.get(node));
        2 * responding.filter(|since| now - **since >= STABLE_AFTER).count() > size
    }
}

impl Members {
    /// Enables the check, and starts to probe the members.
    pub fn require_stability(&self) {
        *lock(&self.inner.stability) = Some(Stability::default());
        task::spawn(self.clone().probe_regularly());
    }

    /// Returns whether a change passes the check, or the check is disabled.
    pub async fn is_stable_for(&self, change: Reconfiguration) -> bool {
        let voters = self.consensus.membership().voters.into_iter().flatten().collect();
        let now = Instant::now();
        if lock(&self.inner.stability).as_ref().is_none_or(|it| it.allows(change, voters, now)) {
            return true;
        }
        // A machine that is down is not part of the current majority.
        matches!(change, Reconfiguration::Remove(node) if self.ask_status(node).await.is_none())
    }

    /// Probes the members that are not replicas, until the process ends.
    async fn probe_regularly(self) {
        let mut previous = Instant::now();
        loop {
            let (began, machines) = (Instant::now(), self.published.machines());
            let nodes = machines.iter().map(|machine| machine.node);
            let nodes: Vec<_> =
                nodes.filter(|node| machines.role(*node) != MemberRole::Replica).collect();
            let statuses = join_all(nodes.iter().map(|node| self.ask_status(*node))).await;
            let responding =
                nodes.into_iter().zip(statuses).filter_map(|(node, status)| status.map(|_| node));
            lock(&self.inner.stability).get_or_insert_default().note(responding, previous);
            previous = began;
            sleep_until(began + PROBE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Reconfiguration::{Add, Remove};
    use super::*;

    #[test]
    fn machine_that_missed_a_probe_counts_again_after_the_interval() {
        let (mut stability, start) = (Stability::default(), Instant::now());
        let (all, later) = ([1, 2, 3].map(NodeId), start + STABLE_AFTER);
        let allowed = |stability: &Stability, now| {
            [Add, Remove(NodeId(2)), Remove(NodeId(3))]
                .map(|it| stability.allows(it, all.into(), now))
        };
        stability.note(all.into_iter(), start);
        assert_eq!([start, later].map(|now| allowed(&stability, now)), [[false; 3], [true; 3]]);
        stability.note(all.into_iter().take(2), later);
        stability.note(all.into_iter(), later);
        assert_eq!(allowed(&stability, later), [false, false, true]);
        assert_eq!(allowed(&stability, later + STABLE_AFTER), [true; 3]);
    }

    #[test]
    fn single_machine_grows_and_learner_leaves_at_once() {
        let (stability, now) = (Stability::default(), Instant::now());
        assert!(stability.allows(Add, [NodeId(1)].into(), now));
        assert!(stability.allows(Remove(NodeId(3)), [1, 2].map(NodeId).into(), now));
    }
}
