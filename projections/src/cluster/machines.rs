//! The registered machines of the cluster.
//!
//! The command `join` sets a key below `/_etcd/machines`, and `leave` deletes it. This projection
//! contains the parsed values, and the settings of the members (`members`).
//!
//! ```text
//! /_etcd/machines/node1 = node=00000000000000a1&raft=http://127.0.0.1:7001&etcd=http://127.0.0.1:4001
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use etcd_log::{Machine, MemberRole, NodeId};

use super::members::MemberSettings;
use crate::keys::tree::KeyTree;
use crate::model::event::{TreeChange, TreeEvent};
use crate::model::system_keys::{is_machine, member_directories, member_of};

/// The registered machines of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Machines {
    by_name: Arc<BTreeMap<Arc<str>, Machine>>,
    settings: Arc<BTreeMap<NodeId, MemberSettings>>,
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

    /// Returns a machine by its id.
    pub fn by_node(&self, node: NodeId) -> Option<&Machine> {
        self.iter().find(|machine| machine.node == node)
    }

    /// Returns the settings of a member, if it has any.
    pub fn settings(&self, node: NodeId) -> Option<&MemberSettings> {
        self.settings.get(&node)
    }

    /// Returns whether a member is meant to have a vote.
    pub fn role(&self, node: NodeId) -> MemberRole {
        self.settings(node).map_or_default(|settings| settings.role)
    }

    /// Returns the members that were added, and have not started yet.
    pub fn unstarted(&self) -> impl Iterator<Item = (NodeId, &MemberSettings)> {
        let all = self.settings.iter().map(|(node, settings)| (*node, settings));
        all.filter(|(node, _)| self.by_node(*node).is_none())
    }

    /// Reads the projection from its keys.
    pub(crate) fn of(tree: &KeyTree) -> Self {
        let directories = member_directories();
        let files = directories.iter().flat_map(|directory| tree.files_below(directory));
        let nodes = files.filter_map(|(key, entry)| Some((key, entry.value()?.as_str()?)));
        let (mut by_name, mut settings) = (BTreeMap::new(), BTreeMap::new());
        for (key, value) in nodes {
            if let Some(node) = member_of(key) {
                settings.insert(node, MemberSettings::decode(value));
            } else {
                by_name.insert(Arc::from(key.name()), decode(key.name(), value));
            }
        }
        Self { by_name: Arc::new(by_name), settings: Arc::new(settings) }
    }

    pub(crate) fn apply(&mut self, event: &TreeEvent) {
        if let Some(node) = member_of(&event.key) {
            let settings = Arc::make_mut(&mut self.settings);
            if let TreeChange::Set { value, .. } = &event.change {
                settings.insert(node, MemberSettings::decode(&value.encoded()));
            } else {
                settings.remove(&node);
            }
        }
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
    parse(name, value).unwrap_or_else(|| panic!("{value} is not a machine"))
}

/// Returns `None` for a text that [`encode`] has not written.
pub(crate) fn parse(name: &str, value: &str) -> Option<Machine> {
    let fields: BTreeMap<_, _> =
        value.split('&').filter_map(|field| field.split_once('=')).collect();
    Some(Machine {
        name: Arc::from(name),
        node: fields.get("node")?.parse().ok()?,
        peer_url: Arc::from(*fields.get("raft")?),
        client_url: Arc::from(*fields.get("etcd")?),
    })
}
