//! The registered machines of the cluster.
//!
//! The command `join` sets a key below `/_etcd/machines`, and `leave` deletes it. This projection
//! contains the parsed values.
//!
//! ```text
//! /_etcd/machines/node1 = node=00000000000000a1&raft=http://127.0.0.1:7001&etcd=http://127.0.0.1:4001
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{KeyPath, Machine};

use crate::model::event::{TreeChange, TreeEvent};
use crate::model::position::Position;
use crate::model::system_keys::is_machine;

/// The registered machines of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Machines {
    pub(crate) position: Position,
    by_name: Arc<BTreeMap<Arc<str>, Machine>>,
}

impl Machines {
    /// Returns a machine by name.
    pub fn get(&self, name: &str) -> Option<&Machine> {
        self.by_name.get(name)
    }

    /// Returns all machines, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Machine> {
        self.by_name.values()
    }

    /// Restores the machines from their keys and values.
    pub(crate) fn restore<'a>(
        position: Position,
        nodes: impl IntoIterator<Item = (&'a KeyPath, &'a str)>,
    ) -> Self {
        let machines = nodes.into_iter().map(|(key, value)| {
            let machine = decode(key.name(), value);
            (Arc::clone(&machine.name), machine)
        });
        Self { position, by_name: Arc::new(machines.collect()) }
    }

    pub(crate) fn apply(&mut self, event: &TreeEvent) {
        if !is_machine(&event.key) {
            return;
        }
        let by_name = Arc::make_mut(&mut self.by_name);
        match &event.change {
            TreeChange::Set { value, .. } => {
                let machine = decode(event.key.name(), &value.encoded());
                by_name.insert(Arc::clone(&machine.name), machine);
            }
            TreeChange::Delete { .. } | TreeChange::Expire { .. } => {
                by_name.remove(event.key.name());
            }
            TreeChange::DeleteDir | TreeChange::Refresh { .. } => {
                unreachable!("{} is a machine's", event.key)
            }
        }
    }
}

/// Returns whether [`decode`] can read a machine that [`encode`] has written.
pub(crate) fn can_encode(machine: &Machine) -> bool {
    !machine.peer_url.contains('&') && !machine.client_url.contains('&')
}

/// Encodes a machine as the value of its key.
pub(crate) fn encode(machine: &Machine) -> String {
    let Machine { name: _, node, peer_url, client_url } = machine;
    format!("node={node}&raft={peer_url}&etcd={client_url}")
}

/// Decodes a machine from the name and value of its key.
///
/// # Panics
///
/// If the value was not written by [`encode`]. Clients cannot write these keys.
fn decode(name: &str, value: &str) -> Machine {
    let fields: BTreeMap<_, _> =
        value.split('&').filter_map(|field| field.split_once('=')).collect();
    let field = |field: &str| *fields.get(field).unwrap_or_else(|| panic!("no {field} in {value}"));
    Machine {
        name: Arc::from(name),
        node: field("node").parse().expect("the value contains a node id"),
        peer_url: Arc::from(field("raft")),
        client_url: Arc::from(field("etcd")),
    }
}
