//! The members of a world, and the changes that an operator is to make.

use std::collections::BTreeSet;

use etcd_log::{MemberRole, NodeId};
use etcd_machine::operations::{LeaveError, MemberAction, Node, WriteError};

use super::World;

impl World {
    /// Requests an action for a member. The next free operator asks for it.
    pub(crate) fn request_action(&self, node: NodeId, action: MemberAction) {
        self.lock().actions.push_back((node, action));
    }

    pub(crate) fn take_action(&self) -> Option<(NodeId, MemberAction)> {
        self.lock().actions.pop_front()
    }

    /// The machines that are up, and that no machine knows as a learner or a replica.
    pub(crate) fn meant_to_vote(&self) -> BTreeSet<NodeId> {
        let up = self.machines_up();
        let votes = |id: &NodeId| {
            up.iter().all(|(_, node, _)| node.now().state.machines().role(*id) == MemberRole::Voter)
        };
        up.iter().map(|(.., consensus)| consensus.me()).filter(votes).collect()
    }

    /// The id of a machine that has joined.
    pub(crate) fn id_of(&self, name: &str) -> Option<NodeId> {
        self.stored(name).identity.lock().unwrap().map(|identity| identity.node)
    }

    /// Requests the removal of a machine. The next free client proposes it.
    pub(crate) fn request_removal(&self, name: &str) {
        let mut inner = self.lock();
        inner.to_leave = Some(name.to_owned());
        inner.split.to_remove.insert(name.to_owned());
    }

    /// Whether the removal of a machine was requested. It may take effect long after that.
    pub(crate) fn may_leave(&self, name: &str) -> bool {
        self.lock().split.to_remove.contains(name)
    }

    /// Whether any machine still lists this one as a member.
    pub(crate) fn is_listed(&self, name: &str) -> bool {
        let up = self.machines_up();
        let lists =
            |node: &Node| node.now().state.machines().iter().any(|machine| *machine.name == *name);
        up.iter().any(|(_, node, _)| lists(node))
    }

    pub(crate) fn take_removal_request(&self) -> Option<String> {
        let mut inner = self.lock();
        let name = inner.to_leave.take();
        inner.is_leaving |= name.is_some();
        name
    }

    /// Records the result of a removal. The removal of a dead machine is requested again if it
    /// failed. While the result is unknown, no machine may die.
    pub(crate) fn record_removal(&self, name: &str, left: &Result<(), LeaveError>) {
        let mut inner = self.lock();
        inner.is_leaving = matches!(left, Err(LeaveError::Write(WriteError::Unknown)));
        if left.is_err() && inner.dead.iter().any(|dead| dead == name) {
            inner.to_leave.get_or_insert_with(|| name.to_owned());
        }
    }

    /// Whether a dead machine is still a member.
    pub(crate) fn has_dead_member(&self) -> bool {
        let up = self.machines_up();
        let dead = self.lock().dead.clone();
        let knows = |node: &Node| {
            let now = node.now();
            now.state
                .machines()
                .iter()
                .any(|machine| dead.iter().any(|dead| **dead == *machine.name))
        };
        up.iter().any(|(_, node, _)| knows(node))
    }

    /// Whether there are at least three voters, all are up, and no change is pending, so that one
    /// may die.
    pub(crate) fn can_lose_a_machine(&self) -> bool {
        let (machine_views, voters) = (self.machine_views(), self.meant_to_vote());
        let is_changing = self.lock().to_leave.is_some() || self.lock().is_leaving;
        let is_changing = is_changing || self.is_any_machine_damaged();
        !is_changing
            && !self.has_dead_member()
            && voters.len() >= 3
            && machine_views.iter().all(|view| *view.voters == [voters.clone()])
    }
}
