//! The client's operations on members: list, add, update, promote, hand over, remove.

use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::members::{LeaveError, MemberError, Reconfiguration, peer_urls};
use etcd_cluster::peers::MemberAction;
use etcd_cluster::reads_and_writes::error::{ReadError, WriteError};
use etcd_cluster::reads_and_writes::proposer::RETRY;
use etcd_log::{ClusterId, MemberChange, MemberRole, NodeId};
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::handle::Node;
use super::reads::Freshness;

/// The time that a further attempt at a removal needs. One that is cut short would have an unknown outcome.
const MIN_ATTEMPT: Duration = Duration::from_millis(500);

/// A member, which may not have started yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// Its name; `None` until it has started.
    pub name: Option<Arc<str>>,
    /// Its URLs for other machines.
    pub peer_urls: Vec<Arc<str>>,
    /// Its URLs for clients; none until it has started.
    pub client_urls: Vec<Arc<str>>,
    /// Whether it has no vote. Before its start: whether it needs a promotion to get one.
    pub is_learner: bool,
}

impl Member {
    /// Returns what requests call it: its name, or before its start its id.
    pub fn name_or_id(&self) -> Arc<str> {
        self.name.clone().unwrap_or_else(|| self.node.to_string().into())
    }
}

impl Node {
    /// Sets all URLs of this machine, for the list of the members. Call this before it registers.
    pub fn set_advertised_urls(&self, peers: &[String], clients: &[String]) {
        self.inner.members.set_advertised_urls(peers, clients);
    }

    /// Sets the clusters that this machine was restored or recovered from. It reports those that still run.
    pub fn set_replaced_clusters(&self, clusters: Vec<ClusterId>) {
        self.inner.members.set_replaced_clusters(clusters);
    }

    /// Enables the check of [`Client::is_stable_for`]. Call this before the machine serves clients.
    pub fn require_stable_members(&self) {
        self.inner.members.require_stability();
    }
}

impl Client {
    /// Returns whether the members have responded long enough for a change, or that is not required.
    pub async fn is_stable_for(&self, change: Reconfiguration) -> bool {
        self.node.inner.members.is_stable_for(change).await
    }

    /// Returns all members, in a state that is fresh enough.
    ///
    /// # Errors
    ///
    /// If there is no such state within `timeout`, or the client is not authenticated.
    pub async fn members(
        &self,
        freshness: Freshness,
        timeout: Duration,
    ) -> Result<Vec<Member>, ReadError> {
        drop(self.node.inner.reads.state(freshness, timeout).await?);
        self.require_user()?;
        Ok(if self.node.is_replay() { vec![self.replay_as_member()] } else { self.known_members() })
    }

    /// Clients take their endpoints from the members, and must not go from a replay to the cluster of its log.
    fn replay_as_member(&self) -> Member {
        let own = &self.node.inner.members.identity.machine;
        Member {
            node: own.node,
            name: Some(Arc::clone(&own.name)),
            peer_urls: Vec::new(),
            client_urls: vec![Arc::clone(&own.client_url)],
            is_learner: false,
        }
    }

    /// Returns the members that this machine knows now. The caller checks the permission.
    pub fn known_members(&self) -> Vec<Member> {
        let (machines, consensus) =
            (self.node.inner.published.machines(), &self.node.inner.consensus);
        let started = machines.iter().map(|machine| Member {
            node: machine.node,
            name: Some(Arc::clone(&machine.name)),
            peer_urls: peer_urls::of_member(&machines, machine.node),
            client_urls: match machines.settings(machine.node).map(|it| &it.advertised.clients) {
                Some(urls) if !urls.is_empty() => urls.clone(),
                _ => vec![Arc::clone(&machine.client_url)],
            },
            is_learner: !consensus.is_voter(machine.node),
        });
        let unstarted = machines.unstarted().map(|(node, settings)| Member {
            node,
            name: None,
            peer_urls: peer_urls::of_member(&machines, node),
            client_urls: Vec::new(),
            is_learner: settings.role != MemberRole::Voter,
        });
        started.chain(unstarted).collect()
    }

    /// Adds a member before its machine starts. An address without a scheme gets that of this machine's peer port.
    ///
    /// # Errors
    ///
    /// As [`Self::manage_member`].
    pub async fn add_member(
        &self,
        address: &str,
        role: MemberRole,
        timeout: Duration,
    ) -> Result<Member, MemberError> {
        let own_url = &self.node.inner.members.identity.machine.peer_url;
        let peer_urls = vec![peer_urls::with_scheme_of(own_url, address)];
        let node = NodeId::random();
        let add = MemberChange::Add { peer_urls: peer_urls.clone(), role };
        self.manage_member(node, MemberAction::Change(add), timeout).await?;

        let is_learner = role != MemberRole::Voter;
        Ok(Member { node, name: None, peer_urls, client_urls: Vec::new(), is_learner })
    }

    /// Adds, updates or promotes a member, or makes it the leader.
    ///
    /// # Errors
    ///
    /// If the client may not, the leader refuses, or it is not done within `timeout`.
    pub async fn manage_member(
        &self,
        node: NodeId,
        action: MemberAction,
        timeout: Duration,
    ) -> Result<(), MemberError> {
        let by = self.author(&self.node.current().state);
        self.node.inner.members.act(node, &action, by.as_ref(), timeout).await
    }

    /// Removes a machine from the cluster. Any machine may execute this. Retries while there is no leader, as
    /// just after the handover by a leader that is to leave.
    ///
    /// # Errors
    ///
    /// If the machine may not be removed, the client is not `root`, or the log cannot be written
    /// within `timeout`.
    pub async fn leave(&self, name: &Arc<str>, timeout: Duration) -> Result<(), LeaveError> {
        let by = self.author(&self.node.current().state);
        let deadline = Instant::now() + timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        loop {
            let removal = Box::pin(self.node.inner.members.remove(name, by.clone(), left()));
            match self.node.logging_lost_history(name, removal).await {
                Err(LeaveError::Write(WriteError::Unavailable(_))) if left() > MIN_ATTEMPT => {
                    sleep(RETRY).await;
                }
                done => return done,
            }
        }
    }
}
