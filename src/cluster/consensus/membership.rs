//! Changes of the Raft group, one machine at a time (Raft dissertation, section 4.1).

use std::collections::{BTreeMap, BTreeSet};

use etcd_log::NodeId;
use futures_util::FutureExt as _;
use openraft::{BasicNode, ChangeMembers};

use super::engine::{Consensus, ConsensusError, failed};

impl Consensus {
    /// Completes a change with a joint configuration, in which a log of release 0.5 may end.
    pub(crate) async fn leave_joint_config(&self) -> Result<(), ConsensusError> {
        let change = ChangeMembers::AddVoterIds(BTreeSet::new());
        self.change("leave the joint configuration", change, false).await
    }

    /// Adds a machine to the group, as a learner.
    pub(crate) async fn add_learner(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<(), ConsensusError> {
        let learner = BTreeMap::from([(node.0, BasicNode::new(address))]);
        self.change("add a learner", ChangeMembers::AddNodes(learner), true).await
    }

    /// Makes a learner a voter.
    pub(crate) async fn promote(&self, node: NodeId) -> Result<(), ConsensusError> {
        let voter = BTreeSet::from([node.0]);
        self.change("add a voter", ChangeMembers::AddVoterIds(voter), true).await
    }

    /// Removes a machine from the group.
    pub async fn remove(&self, node: NodeId) -> Result<(), ConsensusError> {
        let nodes = BTreeSet::from([node.0]);
        let change = if self.is_voter(node) {
            ChangeMembers::RemoveVoters(nodes)
        } else {
            ChangeMembers::RemoveNodes(nodes)
        };
        self.change("remove a member", change, false).await
    }

    /// Changes the address of a member.
    pub(crate) async fn set_address(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<(), ConsensusError> {
        let moved = BTreeMap::from([(node.0, BasicNode::new(address))]);
        self.change("change the address of a member", ChangeMembers::SetNodes(moved), true).await
    }

    /// Changes the group. Fails if this machine does not lead, or another change is in progress.
    async fn change(
        &self,
        action: &'static str,
        change: ChangeMembers<u64, BasicNode>,
        retain: bool,
    ) -> Result<(), ConsensusError> {
        let _proposing = self.begin_proposing().await;
        let changed = self.raft.change_membership(change, retain).boxed().await;
        changed.map(drop).map_err(|error| failed(action, error, &self.permanent_failure))
    }
}
