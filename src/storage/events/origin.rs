//! Origins: what made a change, in addition to the user that its event names.
//!
//! ```text
//! {"from":{"address":"10.0.0.7","do":{"restore":{"at":5,…}}}} ─▶ client 10.0.0.7, restored #5
//! {"join":{"name":"node1",…}}                                 ─▶ machine node1
//! ```
//!
//! An origin follows from the command in the log. It is neither part of the state nor of its digest,
//! and only histories show it.

use std::net::IpAddr;
use std::sync::Arc;

use etcd_log::{Command, Index, LogFormat, NodeId};
use etcd_projections::State;
use serde::Deserialize;

/// What made a change. It is empty for expiries, and for most changes by users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// The address of the client; absent if the change has a user.
    pub client: Option<IpAddr>,
    /// For a restore, the index whose state was restored.
    pub restored: Option<Index>,
    /// The machine that made the change without a client.
    pub machine: Option<Arc<str>>,
}

impl Origin {
    /// Returns the origin of a command. `state` must include it.
    ///
    /// Before log format 6 it is empty, as in the stored events of that time: a history is the same when it is rebuilt.
    pub(super) fn of(command: &Command, proposer: NodeId, state: &State) -> Self {
        if state.format() < LogFormat(6) {
            return Self::default();
        }
        let machine = match command.inner() {
            Command::Join(machine) => Some(Arc::clone(&machine.name)),
            Command::Sync { .. } | Command::Upgrade { .. } => {
                let mut machines = state.machines().iter();
                let machine = machines.find(|machine| machine.node == proposer);
                machine.map(|machine| Arc::clone(&machine.name))
            }
            _ => None,
        };
        Self { client: command.address(), restored: command.restored(), machine }
    }
}
