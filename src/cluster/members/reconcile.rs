//! Reconciliation: the leader changes the Raft group, step by step, until it matches the log.
//!
//! ```text
//! in a joint configuration? ─▶ leave it
//!   └─▶ a node that is not in the log? ─▶ remove it, and notify it
//!         └─▶ a machine that is not in the group? ─▶ add it as a learner
//!               └─▶ another address? ─▶ update it
//!                     └─▶ a learner that is to vote, has caught up, and has room for the data? ─▶ make it a voter
//! ```
//!
//! Each step is computed from the current state alone. It does not matter which leader took the
//! last one, or whether it was interrupted.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_log::{MemberRole, Membership, NodeId, RaftIndex};
use etcd_projections::Machines;
use futures_util::future::join;

use super::{GROUP_INTERVAL, Members, RESPONSE_TIMEOUT};
use crate::consensus::ConsensusError;

/// The maximum number of entries that a learner may still lack when it becomes a voter. It receives
/// them before its vote is needed. On long links, this many for each batch that may be in flight.
const NEAR: u64 = 100;

/// How long a step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// A step that brings the group closer to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    /// Leaves a joint configuration after an interrupted change.
    LeaveJointConfig,
    Remove(NodeId),
    Add(NodeId, Arc<str>),
    Move(NodeId, Arc<str>),
    Promote(NodeId),
}

impl Members {
    /// Changes the Raft group to match the log, while this machine leads.
    pub(super) async fn reconcile(self) {
        let (mut shutdown, mut timer) = (self.shutdown.clone(), self.consensus.idle_timer());
        while shutdown.allows(timer.next(GROUP_INTERVAL)).await {
            if self.consensus.leads() && self.next_step().is_some() {
                self.take_step().await;
            }
        }
    }

    async fn take_step(&self) {
        // The applied state may predate changes by other leaders.
        if self.barrier.confirm(RESPONSE_TIMEOUT).await.is_err() {
            return;
        }
        let Some(step) = self.next_step() else { return };
        // The barrier has shown a majority of the voters. The new one may be needed for the next.
        if let MembershipStep::Promote(node) = step
            && !self.probe_for_vote(node, RESPONSE_TIMEOUT).await
        {
            return;
        }
        tracing::debug!("changing the membership: {step:?}");
        // openraft may never respond to a leader that was deposed meanwhile.
        match (tokio::time::timeout(STEP_TIMEOUT, self.carry_out(&step)).await, step) {
            (Ok(Ok(())), MembershipStep::Remove(node)) => self.notify_removed(node),
            (Ok(Err(error)), _) => {
                tracing::debug!("cannot change the membership yet: {}", ErrorChain(&error));
            }
            (Ok(Ok(())) | Err(_), _) => {}
        }
    }

    /// Returns the next step, if the group does not match the log.
    fn next_step(&self) -> Option<MembershipStep> {
        let membership = self.consensus.membership();
        let machines = self.published.machines();
        // Before the founder has registered, the log names no members.
        machines.iter().next()?;
        let may_promote = self.may_promote(|node| self.has_caught_up(node));
        let is_ready = |node| self.check_data_limit(node) && self.has_caught_up(node);
        next_step(&membership, &machines, |node| may_promote && is_ready(node))
    }

    /// Returns `false`, and logs why, if the data limit of a learner is known to be too low for a vote.
    ///
    /// A new cluster serves no client until a majority has a vote, so none could delete keys. There, any limit will do.
    fn check_data_limit(&self, node: NodeId) -> bool {
        if self.is_founding() {
            return true;
        }
        let Some(limit) = self.data_limits.too_low_for_vote(node) else { return true };
        if self.inner.low_limit_warning.is_due() {
            tracing::warn!("machine {} gets no vote: {limit}", self.name_of(node));
        }
        false
    }

    /// Returns whether a learner responds to this leader now, and has a data limit that allows it a vote.
    pub(super) async fn probe_for_vote(&self, node: NodeId, timeout: Duration) -> bool {
        let probing = self.consensus.probe(node, timeout);
        if self.is_founding() {
            return probing.await;
        }
        let asking = self.data_limits.allows_vote(&self.peers, node);
        let (responds, has_room) = join(probing, asking).await;
        responds && has_room
    }

    /// Returns whether a learner responds to this leader, and has nearly all of its entries.
    pub(super) fn has_caught_up(&self, node: NodeId) -> bool {
        let consensus = &self.consensus;
        let lag = NEAR * consensus.max_appends() as u64;
        let near = consensus.last_entry().map(|last| RaftIndex(last.index.0.saturating_sub(lag)));
        consensus.hears(node) && consensus.matched().get(&node).is_some_and(|at| Some(*at) >= near)
    }

    async fn carry_out(&self, step: &MembershipStep) -> Result<(), ConsensusError> {
        let consensus = &self.consensus;
        match step {
            MembershipStep::LeaveJointConfig => consensus.leave_joint_config().await,
            MembershipStep::Remove(node) => consensus.remove(*node).await,
            MembershipStep::Add(node, address) => consensus.add_learner(*node, address).await,
            MembershipStep::Move(node, address) => consensus.set_address(*node, address).await,
            MembershipStep::Promote(node) => consensus.promote(*node).await,
        }
    }
}

fn next_step(
    membership: &Membership,
    machines: &Machines,
    is_near: impl Fn(NodeId) -> bool,
) -> Option<MembershipStep> {
    if membership.voters.len() > 1 {
        return Some(MembershipStep::LeaveJointConfig);
    }
    let is_selected = |node| machines.iter().any(|machine| machine.node == node);
    if let Some(node) = membership.nodes.keys().find(|node| !is_selected(**node)) {
        return Some(MembershipStep::Remove(*node));
    }
    machines.iter().find_map(|machine| {
        let (node, address) = (machine.node, machine.peer_address());
        let votes = membership.voters.iter().any(|voters| voters.contains(&node));
        match membership.nodes.get(&node) {
            None => Some(MembershipStep::Add(node, Arc::from(address))),
            Some(known) if **known != *address => {
                Some(MembershipStep::Move(node, Arc::from(address)))
            }
            Some(_) if !votes && machines.role(node) == MemberRole::Voter && is_near(node) => {
                Some(MembershipStep::Promote(node))
            }
            Some(_) => None,
        }
    })
}

#[cfg(test)]
mod scripts;
