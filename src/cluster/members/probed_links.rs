//! The links between followers. They carry nothing while a leader is in office, and the next election needs them.
//!
//! A miss counts only if the leader reaches that voter. Otherwise it is simply down, and the leader reports it.

use std::collections::{BTreeMap, BTreeSet};

use etcd_base::health::{Code, MissedVoter};
use etcd_log::NodeId;
use futures_util::future::join_all;

use super::Members;
use super::probes::TIMEOUT;
use crate::peers::{Request, Response};

/// What a leader reports of a voter that is down. The last two stop a member, and stand in place of the first.
const ABSENT: [Code; 3] =
    [Code::MachineUnreachable, Code::MachineSetBack, Code::MachineContradicts];

/// Makes a probe longer than a packet of Ethernet. A link that drops such packets would elect a leader, and carry no entries.
const PADDING: [u8; 2 << 10] = [0; _];

/// What the leader knows of a voter that has not responded to this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderView {
    /// The leader reaches it, or it is the leader and this machine hears it.
    Running,
    /// The leader reports it as unreachable, or as one that must stay out.
    Reported,
    /// There is no leader, or it does not say.
    Unknown,
}

/// For each voter that is missed and not reported by the leader, in how many rounds it was known to run.
#[derive(Debug, Default)]
pub(super) struct Misses(BTreeMap<NodeId, u32>);

impl Misses {
    /// Counts the misses of a round. All other voters are forgotten.
    pub(super) fn count(&mut self, missed: &BTreeMap<NodeId, LeaderView>) {
        let earlier = std::mem::take(&mut self.0);
        for (node, view) in missed {
            let rounds = earlier.get(node).copied().unwrap_or(0);
            let rounds = match view {
                LeaderView::Running => rounds.saturating_add(1),
                LeaderView::Unknown => rounds,
                LeaderView::Reported => continue,
            };
            self.0.insert(*node, rounds);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Members {
    /// Returns the voters that do not respond. A leader has its heartbeats for that.
    pub(super) async fn probe_links(
        &self,
        voters: &BTreeSet<NodeId>,
    ) -> BTreeMap<NodeId, LeaderView> {
        if self.consensus.leads() {
            return BTreeMap::new();
        }
        let probes = voters.iter().map(|node| async move {
            if self.reaches(*node).await {
                return None;
            }
            Some((*node, self.ask_leader_about(*node).await))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Returns whether a voter responds on the connections that a request for its vote would take.
    async fn reaches(&self, node: NodeId) -> bool {
        if let Some(address) = self.peers.address(node) {
            self.look_up(&address).await;
        }
        self.peers.ask(node, &Request::Process, &PADDING, TIMEOUT).await.is_ok()
    }

    async fn ask_leader_about(&self, node: NodeId) -> LeaderView {
        let leader = self.consensus.leader().filter(|leader| *leader != self.consensus.me());
        let Some(leader) = leader else { return LeaderView::Unknown };
        if leader == node {
            return LeaderView::Running;
        }
        let response = self.peers.ask(leader, &Request::Details, &[], TIMEOUT).await;
        let Ok(Response::Details(details)) = response else { return LeaderView::Unknown };
        let Some(name) = self.known_name(node) else { return LeaderView::Unknown };
        let mut of_voter =
            details.conditions.iter().filter(|condition| *condition.machine == *name);
        if of_voter.any(|condition| condition.is_any(&ABSENT)) {
            LeaderView::Reported
        } else {
            LeaderView::Running
        }
    }

    pub(super) fn describe_misses(&self, misses: &Misses) -> Vec<MissedVoter> {
        let described = misses.0.iter().filter_map(|(node, rounds)| {
            let machine = self.logged(*node)?;
            Some(MissedVoter {
                name: machine.name.to_string(),
                peer_url: machine.peer_url.to_string(),
                rounds: *rounds,
            })
        });
        described.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::LeaderView::{Reported, Running, Unknown};
    use super::*;

    /// Returns the count of a voter after these rounds; in one without a view, it has responded.
    fn after(rounds: &[Option<LeaderView>]) -> Option<u32> {
        let mut misses = Misses::default();
        for view in rounds {
            misses.count(&view.iter().map(|view| (NodeId(2), *view)).collect());
        }
        misses.0.get(&NodeId(2)).copied()
    }

    #[test]
    fn misses_count_until_the_voter_responds_or_the_leader_reports_it() {
        assert_eq!(after(&[Some(Running), Some(Running)]), Some(2));
        assert_eq!(after(&[Some(Running), None]), None);
        assert_eq!(after(&[Some(Running), Some(Reported)]), None);
        assert_eq!(after(&[Some(Running), Some(Reported), Some(Running)]), Some(1));
    }

    #[test]
    fn round_without_a_leader_changes_nothing_and_is_repeated() {
        assert_eq!(after(&[Some(Unknown)]), Some(0));
        assert_eq!(after(&[Some(Running), Some(Unknown), Some(Running)]), Some(2));
    }
}
