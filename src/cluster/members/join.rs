//! Joining: the leader writes a new machine into the log.
//!
//! ```text
//! new machine ─▶ leader: may it join? ─▶ log ─▶ learner ─▶ voter, if that is its role (`reconcile`)
//!      ▲                   │ a member was added with its peer URL
//!      └── takes its id ◀──┘
//! ```

use std::sync::Arc;

use etcd_log::{Command, LogFormat, Machine, MemberChange, MemberRole, NodeId};
use etcd_projections::Machines;

use super::change::MembershipChange;
use super::{CHANGE_TIMEOUT, Members, RESPONSE_TIMEOUT, peer_urls};
use crate::peers::{PeerRefusal, Response};
use crate::reads_and_writes::{Unavailable, WriteError};

/// Why a machine may not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Another machine has the same name.
    #[error(
        "another machine has the name {name}; remove that machine first, or choose another name"
    )]
    NameTaken {
        /// The name.
        name: Arc<str>,
    },
    /// Another machine has the same id.
    #[error("this machine is a member under the name {known}")]
    OtherName {
        /// The name of that machine.
        known: Arc<str>,
    },
    /// The machine cannot read the log.
    #[error("the cluster uses log format {format}, and machine {name} reads up to {reads}")]
    Format {
        /// Its name.
        name: Arc<str>,
        /// The newest log format that it reads.
        reads: LogFormat,
        /// The log format in force.
        format: LogFormat,
    },
    /// The log cannot record a replica yet.
    #[error("a replica can only join once the log is upgraded; start or remove each absent member")]
    ReplicaBeforeUpgrade,
    /// The machine may be a learner that was added with another URL, and must not get a vote then.
    #[error(
        "a learner was added with the peer URL {added}, and this machine has {url}; correct one of them, or remove the learner"
    )]
    LearnerElsewhere {
        /// The URL of the learner.
        added: String,
        /// The URL of the machine.
        url: Arc<str>,
    },
    /// The machine has to be added first.
    #[error(
        "the keys need credentials, and no member was added with this machine's peer URL; on a running machine, run etcd machine add {url}{} -d DIR",
        if *role == MemberRole::Replica { " --replica" } else { "" }
    )]
    NotAdded {
        /// Its peer URL.
        url: Arc<str>,
        /// The role that it asks for.
        role: MemberRole,
    },
    /// A machine that is not a member reported a new address.
    #[error("machine {0} is not a member, or was removed")]
    Removed(Arc<str>),
    /// The log refused the machine.
    #[error("machine {0} has an invalid name or address")]
    Rejected(Arc<str>),
    /// The leader refused the machine.
    #[error("{0}")]
    Refused(String),
    /// The machine could not be written into the log.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl From<Unavailable> for JoinError {
    fn from(unavailable: Unavailable) -> Self {
        Self::Write(unavailable.into())
    }
}

/// Returns the name that another machine has, if that is why the cluster refuses a new one. Between
/// machines, the reason is only text.
pub fn taken_name(refusal: &PeerRefusal) -> Option<&str> {
    let PeerRefusal::Impossible(text) = refusal else { return None };
    let rest = text.strip_prefix("another machine has the name ")?;
    rest.strip_suffix("; remove that machine first, or choose another name")
}

impl From<JoinError> for PeerRefusal {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Removed(_) => Self::Removed,
            JoinError::Write(_) => Self::NotReady,
            error => Self::Impossible(error.to_string()),
        }
    }
}

impl Members {
    /// Adds a machine to the cluster, or names the leader, which can.
    pub async fn handle_join(
        &self,
        machine: Machine,
        reads: LogFormat,
        role: MemberRole,
    ) -> Result<Response, PeerRefusal> {
        self.consensus.check_leads()?;
        let address = machine.peer_address();
        if self.is_running_elsewhere(machine.node, address).await {
            let text =
                format!("machine {} already runs, at another address than {address}", machine.node);
            return Err(PeerRefusal::Implausible(text));
        }
        Ok(self.join(machine, reads, role).await?)
    }

    /// Returns whether a machine runs at a known address other than this one.
    async fn is_running_elsewhere(&self, node: NodeId, address: &str) -> bool {
        if node == self.consensus.me() {
            return true;
        }
        match self.peers.address(node).filter(|known| **known != *address) {
            Some(known) => self.process_at(node, &known).await.is_some(),
            None => false,
        }
    }

    /// Writes a machine into the log, unless it is there already. A machine that cannot read the
    /// log format in force is refused: it would stop at the next command.
    async fn join(
        &self,
        machine: Machine,
        reads: LogFormat,
        role: MemberRole,
    ) -> Result<Response, JoinError> {
        let change = self.begin_change(CHANGE_TIMEOUT).await?;
        if reads < change.format {
            let (name, format) = (machine.name, change.format);
            return Err(JoinError::Format { name, reads, format });
        }
        if change.machines.iter().next().is_none() {
            // The founder has to be the first member.
            return Err(Unavailable::NoLeader.into());
        }
        let is_known = |known: &&Machine| known.node == machine.node && known.name != machine.name;
        if let Some(known) = change.machines.iter().find(is_known) {
            return Err(JoinError::OtherName { known: Arc::clone(&known.name) });
        }
        let joined = Response::Joined { cluster: self.identity.cluster };
        match change.machines.get(&machine.name) {
            Some(known) if *known == machine => return Ok(joined),
            Some(known) if known.node == machine.node => {
                return change.write(machine).await.map(|()| joined);
            }
            Some(known) if !self.may_replace(known.node, role, &change).await => {
                return Err(JoinError::NameTaken { name: machine.name });
            }
            Some(_) | None => {}
        }
        if let Some(node) = self.added_as(&machine, role, &change.machines).await? {
            return Ok(Response::Added { node });
        }
        self.check_added(&machine, role, &change.machines).await?;
        if role == MemberRole::Replica && change.machines.role(machine.node) != role {
            // Before the machine itself, so that it never gets a vote.
            let peer_urls = vec![Arc::clone(&machine.peer_url)];
            let add = Command::Member {
                node: machine.node,
                change: MemberChange::Add { peer_urls, role },
            };
            if add.format() > change.format {
                return Err(JoinError::ReplicaBeforeUpgrade);
            }
            if change.propose(add).await?.commit.result.is_err() {
                return Err(JoinError::Rejected(machine.name));
            }
        }
        change.write(machine.clone()).await?;
        self.note_joined(&machine).await;
        Ok(joined)
    }

    /// Returns whether a new machine with this role may take the name of a member. That one may be left
    /// over from an aborted join, or be a replica that has lost its disk.
    async fn may_replace(
        &self,
        known: NodeId,
        role: MemberRole,
        change: &MembershipChange<'_>,
    ) -> bool {
        match change.machines.role(known) {
            _ if self.consensus.is_voter(known) => false,
            MemberRole::Voter => true,
            MemberRole::Replica if role == MemberRole::Replica => {
                !self.consensus.probe(known, RESPONSE_TIMEOUT).await
            }
            _ => false,
        }
    }

    /// Returns the id with which a new machine was added before its start, unless it uses that one already.
    async fn added_as(
        &self,
        machine: &Machine,
        role: MemberRole,
        machines: &Machines,
    ) -> Result<Option<NodeId>, JoinError> {
        if machines.settings(machine.node).is_some() {
            return Ok(None);
        }
        let is_its = |url: &Arc<str>| peer_urls::is_same(url, &machine.peer_url);
        let added = machines.unstarted().find(|(_, added)| added.peer_urls.iter().any(is_its));
        if let Some((node, _)) = added {
            return Ok(Some(node));
        }
        if self.expects_added()
            && let Some(node) = peer_urls::find_by_resolving(machines, &machine.peer_url).await
        {
            return Ok(Some(node));
        }
        let learner = machines.unstarted().find(|(_, added)| added.role == MemberRole::Learner);
        if let (Some((_, learner)), MemberRole::Voter) = (learner, role) {
            let (added, url) = (learner.peer_urls.join(","), Arc::clone(&machine.peer_url));
            return Err(JoinError::LearnerElsewhere { added, url });
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taken_name_is_found_in_the_refusal() {
        let taken = JoinError::NameTaken { name: Arc::from("node3") };
        assert_eq!(taken_name(&taken.into()), Some("node3"));
        let known = JoinError::OtherName { known: Arc::from("node3") };
        assert_eq!(taken_name(&known.into()), None);
    }
}
