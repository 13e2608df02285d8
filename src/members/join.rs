//! Joining: the leader writes a new machine into the log.
//!
//! ```text
//! new machine ─▶ leader: may it join? ─▶ log ─▶ learner ─▶ voter (`reconcile`)
//! ```

use std::sync::Arc;

use etcd_log::{LogFormat, Machine, NodeId};

use super::{CHANGE_TIMEOUT, Members};
use crate::peers::{PeerRefusal, Response};
use crate::replica::{Unavailable, WriteError};

/// Why a machine may not join.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
pub(crate) fn taken_name(refusal: &PeerRefusal) -> Option<&str> {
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
    pub(crate) async fn handle_join(
        &self,
        machine: Machine,
        reads: LogFormat,
    ) -> Result<Response, PeerRefusal> {
        self.consensus.check_leads()?;
        let address = machine.peer_address();
        if self.is_running_elsewhere(machine.node, address).await {
            let text =
                format!("machine {} already runs, at another address than {address}", machine.node);
            return Err(PeerRefusal::Implausible(text));
        }
        self.join(machine, reads).await?;
        Ok(Response::Joined { cluster: self.identity.cluster })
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
    async fn join(&self, machine: Machine, reads: LogFormat) -> Result<(), JoinError> {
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
        match change.machines.get(&machine.name) {
            Some(known) if *known == machine => Ok(()),
            // A machine that never had a vote may be left over from an aborted join, and is
            // replaced.
            Some(known) if known.node != machine.node && self.consensus.is_voter(known.node) => {
                Err(JoinError::NameTaken { name: machine.name })
            }
            Some(_) | None => change.write(machine).await,
        }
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
