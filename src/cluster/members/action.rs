//! What an operator asks for a member: to add, update or promote it, or to make it the leader.
//!
//! ```text
//! any machine ─▶ leader: check ─┬─▶ log ─▶ `reconcile`
//!                               └─▶ handover
//! ```
//!
//! Adding a member only reserves an id and a role for a peer URL. The machine still joins like any other
//! (`join`), and counts for the majority only once it has caught up. The checks are those of etcd, where it
//! counts at once.

use std::time::Duration;

use etcd_log::{Command, MemberChange, MemberRole, NodeId, UserName};
use etcd_projections::{Denied, Machines, Permission, Refusal};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::change::MembershipChange;
use super::{CHANGE_TIMEOUT, GROUP_INTERVAL, Members, RESPONSE_TIMEOUT, peer_urls};
use crate::consensus::HandoverError;
use crate::peers::{
    CallError, MemberAction, MemberRefusal, PeerRefusal, ProposalError, Request, Response,
};
use crate::reads_and_writes::data_limit::TooLowForVote;
use crate::reads_and_writes::proposer::RETRY;
use crate::reads_and_writes::{Unavailable, WriteError, authored};

/// The maximum number of learners that wait for their promotion, as in etcd. Replicas do not count.
const MAX_LEARNERS: usize = 1;

/// Why an action for a member has failed.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The leader has refused it.
    #[error(transparent)]
    Refused(#[from] MemberRefusal),
    /// The leader has refused a promotion, which would stop the writes that add data.
    #[error("cannot promote the machine: {0}")]
    DataLimit(TooLowForVote),
    /// It is not permitted, not possible now, or its outcome is unknown.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl From<Unavailable> for MemberError {
    fn from(unavailable: Unavailable) -> Self {
        Self::Write(unavailable.into())
    }
}

impl From<Denied> for MemberError {
    fn from(denied: Denied) -> Self {
        Self::Write(denied.into())
    }
}

impl Members {
    /// Has the leader carry out an action, and waits until its result is applied here. Retries while
    /// there is no leader.
    pub async fn act(
        &self,
        node: NodeId,
        action: &MemberAction,
        by: Option<&UserName>,
        timeout: Duration,
    ) -> Result<(), MemberError> {
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        loop {
            self.published.access().permit(by, &Permission::Everything)?;
            if let MemberAction::Change(change) = action {
                let command = Command::Member { node, change: change.clone() };
                self.wait_until_writable(&command, deadline).await?;
            }
            let done = match self.consensus.leader() {
                Some(leader) if leader == self.consensus.me() => {
                    self.act_as_leader(node, action, by, left()).await
                }
                Some(leader) => {
                    let request = Request::Member { node, action: action.clone(), by: by.cloned() };
                    self.ask_to_act(leader, &request, left()).await
                }
                None => Err(Unavailable::NoLeader.into()),
            };
            match done {
                Err(MemberError::Write(WriteError::Unavailable(_))) if left() > RETRY => {
                    tokio::time::sleep(RETRY).await;
                }
                Err(MemberError::Refused(MemberRefusal::NotCaughtUp)) => {
                    return Err(self.why_not_promoted(node));
                }
                Err(error) => return Err(error),
                Ok(()) => break,
            }
        }
        // The action is done, even if this machine cannot show it yet.
        let _in_time = self.barrier.pass(left()).await;
        if let MemberAction::Change(MemberChange::Promote) = action {
            // The leader answers before the new group is committed, so the barrier may not cover that.
            self.wait_for_vote(node, left()).await;
        }
        Ok(())
    }

    /// Waits up to `timeout` until a promoted member has a vote in the group that this machine knows. The promotion is
    /// in the log, so the group will follow in any case.
    async fn wait_for_vote(&self, node: NodeId, timeout: Duration) {
        let votes = async {
            while !matches!(&*self.consensus.membership().voters, [only] if only.contains(&node)) {
                tokio::time::sleep(GROUP_INTERVAL).await;
            }
        };
        let _in_time = tokio::time::timeout(timeout, votes).await;
    }

    /// Returns why a learner is not ready for a vote. The leader sends one refusal for all causes, since
    /// release 0.9.0 can read no other.
    fn why_not_promoted(&self, node: NodeId) -> MemberError {
        match self.data_limits.too_low_for_vote(node) {
            Some(limit) => MemberError::DataLimit(limit),
            None => MemberRefusal::NotCaughtUp.into(),
        }
    }

    async fn ask_to_act(
        &self,
        leader: NodeId,
        request: &Request,
        timeout: Duration,
    ) -> Result<(), MemberError> {
        let asked = self.peers.ask(leader, request, &[], timeout).await;
        asked.map(drop).map_err(|error| match error {
            CallError::Refused { refusal: PeerRefusal::Member(refusal), .. } => refusal.into(),
            error if error.is_without_effect() => Unavailable::NoLeader.into(),
            _ => WriteError::Unknown.into(),
        })
    }

    /// Carries out an action, as another machine requests.
    pub async fn handle_action(
        &self,
        node: NodeId,
        action: MemberAction,
        by: Option<UserName>,
    ) -> Result<Response, PeerRefusal> {
        self.consensus.check_leads()?;
        match self.act_as_leader(node, &action, by.as_ref(), CHANGE_TIMEOUT).await {
            Ok(()) => Ok(Response::Done),
            Err(MemberError::Refused(refusal)) => Err(PeerRefusal::Member(refusal)),
            Err(MemberError::DataLimit(_)) => Err(PeerRefusal::Member(MemberRefusal::NotCaughtUp)),
            Err(MemberError::Write(WriteError::Unknown)) => {
                Err(PeerRefusal::Proposal(ProposalError::Unknown))
            }
            // The other machine retries, and finds out itself if its user has lost the permission.
            Err(MemberError::Write(_)) => Err(PeerRefusal::NotReady),
        }
    }

    async fn act_as_leader(
        &self,
        node: NodeId,
        action: &MemberAction,
        by: Option<&UserName>,
        timeout: Duration,
    ) -> Result<(), MemberError> {
        let change = self.begin_change(timeout).await?;
        // The machine that forwarded this may not know yet that authentication is enabled.
        self.published.access().permit(by, &Permission::Everything)?;
        let wanted = match action {
            MemberAction::Lead => return self.make_leader(node, &change).await,
            MemberAction::Change(wanted) => wanted,
        };
        let command = Command::Member { node, change: wanted.clone() };
        if command.format() > change.format {
            return Err(Unavailable::NoLeader.into());
        }
        self.check_change(node, wanted, &change).await?;
        match &change.propose(authored(by.cloned(), command)).await?.commit.result {
            // A voter that is catching up needs no promotion.
            Ok(_) | Err(Refusal::NothingToDo) => {}
            Err(Refusal::Denied(denied)) => return Err(denied.clone().into()),
            Err(_) => return Err(MemberRefusal::NotFound.into()),
        }
        if *wanted == MemberChange::Promote {
            self.wait_for_vote(node, change.left()).await;
        }
        Ok(())
    }

    async fn check_change(
        &self,
        node: NodeId,
        wanted: &MemberChange,
        change: &MembershipChange<'_>,
    ) -> Result<(), MemberRefusal> {
        let (machines, timeout) = (&change.machines, RESPONSE_TIMEOUT.min(change.left()));
        let has_started = machines.by_node(node).is_some();
        let is_member = has_started || machines.settings(node).is_some();
        match wanted {
            MemberChange::Add { .. } if is_member || node == NodeId::NONE => {
                Err(MemberRefusal::IdTaken)
            }
            MemberChange::Add { role, .. } => {
                check_urls(machines, node, wanted)?;
                self.check_room_for(*role, machines, timeout).await
            }
            _ if !is_member => Err(MemberRefusal::NotFound),
            MemberChange::Update { .. } => check_urls(machines, node, wanted),
            MemberChange::Advertise { peer_urls, client_urls } => {
                let fit =
                    peer_urls::can_be_listed(peer_urls) && peer_urls::can_be_listed(client_urls);
                if fit { Ok(()) } else { Err(MemberRefusal::InvalidUrls) }
            }
            MemberChange::Promote => {
                let gets_vote = !has_started && machines.role(node) == MemberRole::Voter;
                if gets_vote || self.consensus.is_voter(node) {
                    Err(MemberRefusal::NotLearner)
                } else if self.has_caught_up(node) && self.probe_for_vote(node, timeout).await {
                    Ok(())
                } else {
                    Err(MemberRefusal::NotCaughtUp)
                }
            }
            _ => Ok(()),
        }
    }

    /// Checks that the cluster would have a majority with one more voter that is down.
    async fn check_room_for(
        &self,
        role: MemberRole,
        machines: &Machines,
        timeout: Duration,
    ) -> Result<(), MemberRefusal> {
        if role == MemberRole::Replica {
            // No majority ever waits for it.
            return Ok(());
        }
        let started = |role| {
            machines.iter().map(|it| it.node).filter(move |node| machines.role(*node) == role)
        };
        let count = |role| {
            started(role).count() + machines.unstarted().filter(|(_, it)| it.role == role).count()
        };
        let voters = count(MemberRole::Voter);
        // A single machine has to grow somehow.
        let is_enough = |up: usize| voters == 1 || 2 * up > voters + 1;
        if role == MemberRole::Voter && !is_enough(started(MemberRole::Voter).count()) {
            return Err(MemberRefusal::TooFewStarted);
        }
        let probes = started(MemberRole::Voter).map(|node| self.consensus.probe(node, timeout));
        if !is_enough(join_all(probes).await.into_iter().filter(|responds| *responds).count()) {
            return Err(MemberRefusal::TooFewRespond);
        }
        if role == MemberRole::Learner && count(role) >= MAX_LEARNERS {
            return Err(MemberRefusal::TooManyLearners);
        }
        Ok(())
    }

    async fn make_leader(
        &self,
        node: NodeId,
        change: &MembershipChange<'_>,
    ) -> Result<(), MemberError> {
        let machines = &change.machines;
        if node == self.consensus.me() {
            return Ok(());
        }
        if machines.by_node(node).is_none() && machines.settings(node).is_none() {
            return Err(MemberRefusal::NotFound.into());
        }
        if !self.consensus.is_voter(node) {
            return Err(MemberRefusal::NotVoter.into());
        }
        let handing_over = self.hand_over_to(|voter| voter == node);
        let handed_over = tokio::time::timeout(change.left(), handing_over).await;
        match handed_over.unwrap_or(Err(HandoverError::NotElected)) {
            Ok(()) => Ok(()),
            Err(HandoverError::NotLeader) => Err(Unavailable::NoLeader.into()),
            Err(error) => Err(MemberRefusal::Handover(error.to_string()).into()),
        }
    }

    /// Hands the leadership to any other voter, if this machine leads and one is ready within `timeout`.
    /// Otherwise the others elect a leader when this one is gone.
    pub async fn give_up_leadership(&self, timeout: Duration) {
        if !self.consensus.leads() || self.consensus.is_alone() {
            return;
        }
        let handed_over = tokio::time::timeout(timeout, self.hand_over_to(|_| true)).await;
        if let Err(error) = handed_over.unwrap_or(Err(HandoverError::NotElected)) {
            tracing::info!("cannot hand over to another machine: {error}");
        }
    }

    async fn hand_over_to(&self, is_wanted: impl Fn(NodeId) -> bool) -> Result<(), HandoverError> {
        let machines = self.published.machines();
        // A voter that has left the log is about to be removed.
        let stays = |node| is_wanted(node) && machines.by_node(node).is_some();
        let successor = self.consensus.hand_over(stays).await?;
        tracing::info!("handed the leadership over to machine {}", self.name_of(successor));
        Ok(())
    }
}

fn check_urls(
    machines: &Machines,
    node: NodeId,
    change: &MemberChange,
) -> Result<(), MemberRefusal> {
    if !peer_urls::are_valid(change.peer_urls()) {
        return Err(MemberRefusal::InvalidUrls);
    }
    if peer_urls::is_any_taken(machines, node, change.peer_urls()) {
        return Err(MemberRefusal::UrlTaken);
    }
    Ok(())
}
