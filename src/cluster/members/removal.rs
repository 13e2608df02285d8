//! Removal: a machine leaves the cluster, and learns of it.
//!
//! ```text
//! "remove node3" ─▶ leader: does a majority of the others respond? ─▶ log ─▶ `reconcile` ─▶ notice to node3
//!
//! notice ─▶ node3 asks the members: would you vote for me? ─▶ the leader: removed
//!   from any sender    the ones in the log, and the leader      this counts
//! ```
//!
//! A leader that is to leave hands over first, and its successor removes it.
//!
//! Any sender can claim it, so a notice is only a reason to ask. The members to ask are in this
//! machine's own log and on its command line. The leader confirms that it leads before it answers
//! that another machine is no member (`admission`).

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{Command, LogFormat, MemberChange, MemberRole, NodeId, UserName};
use etcd_projections::{Denied, Permission, Refusal};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, TryFutureExt as _};
use tokio::time::Instant;

use super::change::MembershipChange;
use super::{CHANGE_TIMEOUT, GROUP_INTERVAL, LEADER_RESPONSE_TIMEOUT, Members, RESPONSE_TIMEOUT};
use crate::peers::{CallError, PeerRefusal, ProposalError, Request, Response};
use crate::reads_and_writes::{Unavailable, WriteError, authored};

/// An older log, from which a member can still be removed, cannot name the user of a command.
const FIRST_FORMAT_WITH_USERS: LogFormat = LogFormat(4);

/// How many times a removed machine is notified.
const MAX_NOTICES: u32 = 60;

/// The interval between these notices.
const NOTICE_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum number of reported leaders to ask: the current one, and some former ones.
const MAX_LEADERS: usize = 8;

/// Why a machine was not removed.
#[derive(Debug, thiserror::Error)]
pub enum LeaveError {
    /// There is no such machine.
    #[error("there is no machine {0}")]
    NotFound(Arc<str>),
    /// It is the last machine.
    #[error("cannot remove the last machine")]
    Last,
    /// The other machines are learners or replicas.
    #[error("cannot remove the last machine with a vote; promote another one first")]
    LastVoter,
    /// The remaining machines would have no majority.
    #[error(
        "cannot remove machine {0}: no majority would be left; bring back another machine first"
    )]
    NoMajority(Arc<str>),
    /// The leader refused.
    #[error("{0}")]
    Refused(String),
    /// The user has no permission.
    #[error(transparent)]
    Denied(Denied),
    /// The removal could not be written into the log.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl From<Unavailable> for LeaveError {
    fn from(unavailable: Unavailable) -> Self {
        Self::Write(unavailable.into())
    }
}

impl From<LeaveError> for PeerRefusal {
    fn from(error: LeaveError) -> Self {
        match error {
            LeaveError::NotFound(_) => Self::NotFound,
            LeaveError::Write(WriteError::Unknown) => Self::Proposal(ProposalError::Unknown),
            LeaveError::Write(_) => Self::NotReady,
            error => Self::Impossible(error.to_string()),
        }
    }
}

impl Members {
    /// Removes a machine from the cluster. Any machine may execute this.
    pub async fn remove(
        &self,
        name: &Arc<str>,
        by: Option<UserName>,
        timeout: Duration,
    ) -> Result<(), LeaveError> {
        let deadline = Instant::now() + timeout;
        if *name == self.identity.machine.name && self.consensus.leads() {
            let change = self.begin_removal(by.as_ref(), timeout).await?;
            self.check_removable(name, &change).await?;
            self.give_up_leadership(change.left() / 2).await;
        }
        let timeout = deadline.saturating_duration_since(Instant::now());
        let leader = self.consensus.leader().filter(|leader| *leader != self.consensus.me());
        let Some(leader) = leader else { return self.remove_as_leader(name, by, timeout).await };
        let request = Request::Leave { name: Arc::clone(name), by };
        let asked = self.peers.ask(leader, &request, &[], timeout).await;
        asked.map(drop).map_err(|error| match error {
            CallError::Refused { refusal: PeerRefusal::NotFound, .. } => {
                LeaveError::NotFound(Arc::clone(name))
            }
            CallError::Refused { refusal: PeerRefusal::Impossible(why), .. } => {
                // Between machines, the reason is only text.
                let is_last_voter = why == LeaveError::LastVoter.to_string();
                if is_last_voter { LeaveError::LastVoter } else { LeaveError::Refused(why) }
            }
            error if error.is_without_effect() => Unavailable::NoLeader.into(),
            _ => LeaveError::Write(WriteError::Unknown),
        })
    }

    /// Removes a machine, as another one requests.
    pub async fn handle_leave(
        &self,
        name: &Arc<str>,
        by: Option<UserName>,
    ) -> Result<Response, PeerRefusal> {
        self.consensus.check_leads()?;
        self.remove(name, by, CHANGE_TIMEOUT).await?;
        Ok(Response::Done)
    }

    /// Removes a machine, and waits until the Raft group has followed.
    async fn remove_as_leader(
        &self,
        name: &Arc<str>,
        by: Option<UserName>,
        timeout: Duration,
    ) -> Result<(), LeaveError> {
        let change = self.begin_removal(by.as_ref(), timeout).await?;
        let by = by.filter(|_| change.format >= FIRST_FORMAT_WITH_USERS);
        let propose =
            async |command| match &change.propose(authored(by, command)).await?.commit.result {
                Err(Refusal::Denied(denied)) => Err(LeaveError::Denied(denied.clone())),
                Err(_) => Err(LeaveError::NotFound(Arc::clone(name))),
                Ok(_) => Ok(()),
            };
        // A member that has not started is named by its id.
        let unstarted = change.machines.unstarted().find(|(node, _)| node.to_string() == **name);
        if let Some((node, _)) = unstarted {
            return propose(Command::Member { node, change: MemberChange::Cancel }).await;
        }
        let node = self.check_removable(name, &change).await?;
        propose(Command::Leave { name: Arc::clone(name) }).await?;
        let followed = async {
            // A leader that removes itself must not stop before the others have the new group.
            let groups = || [self.consensus.membership(), self.consensus.committed_membership()];
            while groups().iter().any(|group| group.nodes.contains_key(&node)) {
                tokio::time::sleep(GROUP_INTERVAL).await;
            }
        };
        // The removal is in the log, and the group will follow. A machine that was never added to
        // the group is not notified elsewhere.
        if tokio::time::timeout(change.left(), followed).await.is_ok() {
            self.notify_removed(node);
        }
        Ok(())
    }

    async fn begin_removal(
        &self,
        by: Option<&UserName>,
        timeout: Duration,
    ) -> Result<MembershipChange<'_>, LeaveError> {
        let change = self.begin_change(timeout).await?;
        // The machine that forwarded this may not know yet that authentication is enabled.
        self.published.access().permit(by, &Permission::Everything).map_err(LeaveError::Denied)?;
        Ok(change)
    }

    /// Returns the id of the machine to remove, if it may be removed.
    async fn check_removable(
        &self,
        name: &Arc<str>,
        change: &MembershipChange<'_>,
    ) -> Result<NodeId, LeaveError> {
        let machines = &change.machines;
        let machine = machines.get(name).ok_or_else(|| LeaveError::NotFound(Arc::clone(name)))?;
        if machines.iter().count() == 1 {
            return Err(LeaveError::Last);
        }
        let mut others = machines.iter().filter(|other| other.node != machine.node);
        if others.all(|other| machines.role(other.node) != MemberRole::Voter) {
            return Err(LeaveError::LastVoter);
        }
        if !self.consensus.leads() {
            // Only a leader knows whether the others are reachable.
            return Err(Unavailable::NoLeader.into());
        }
        let stays = |node| machines.iter().any(|machine| machine.node == node);
        let timeout = RESPONSE_TIMEOUT.min(change.left());
        if self.consensus.is_voter(machine.node)
            && !self.consensus.probe_quorum_without(machine.node, stays, timeout).await
        {
            return Err(LeaveError::NoMajority(Arc::clone(name)));
        }
        Ok(machine.node)
    }

    /// Notifies a machine that it has been removed.
    pub(super) fn notify_removed(&self, node: NodeId) {
        if node == self.consensus.me() {
            self.consensus.liveness.removed();
            return;
        }
        let this = self.clone();
        task::spawn(async move {
            for _ in 0..MAX_NOTICES {
                let notice = this.peers.ask(node, &Request::Removed, &[], RESPONSE_TIMEOUT);
                if this.is_member(node) || notice.await.is_ok() {
                    return;
                }
                tokio::time::sleep(NOTICE_INTERVAL).await;
            }
        });
    }

    /// Handles a notice that this machine was removed.
    pub async fn handle_removal_notice(&self) -> Result<Response, PeerRefusal> {
        // A repeated notice is refused while the first one is checked.
        let checking = self.inner.checking_removal.try_lock();
        let _one_at_a_time = checking.map_err(|_| PeerRefusal::NotReady)?;
        if !self.was_removed().await {
            return Err(PeerRefusal::NotReady);
        }
        self.consensus.liveness.removed();
        Ok(Response::Done)
    }

    /// Asks the members, and the leaders that they name, whether this machine has been removed.
    async fn was_removed(&self) -> bool {
        let address = Arc::from(self.identity.machine.peer_address());
        let request = &Request::PreVote { last: None, address };
        let committed = &self.consensus.committed_landmark();
        let mut asking = FuturesUnordered::new();
        for node in self.others() {
            asking.push(self.peers.ask(node, request, committed, LEADER_RESPONSE_TIMEOUT).boxed());
        }
        for hint in &self.hints {
            let asked =
                self.peers.ask_of(NodeId::NONE, hint, request, committed, LEADER_RESPONSE_TIMEOUT);
            asking.push(asked.map_ok(|(_, response)| response).boxed());
        }
        let mut leaders = Vec::new();
        while let Some(response) = asking.next().await {
            match response {
                Err(CallError::Refused { refusal: PeerRefusal::Removed, .. }) => return true,
                Ok(Response::PreVote { following: Some(leader), .. })
                    if leaders.len() < MAX_LEADERS && !leaders.contains(&leader) =>
                {
                    leaders.push(leader.clone());
                    let asked = async move {
                        self.peers
                            .ask_hinted(&leader, request, committed, LEADER_RESPONSE_TIMEOUT)
                            .await
                    };
                    asking.push(asked.boxed());
                }
                Ok(_) | Err(_) => {}
            }
        }
        false
    }
}
