//! The address and the name of each machine, and the pool of idle connections to it.
//!
//! A connection is reused only while the address, the name and the certificates for which it was
//! opened are current.
//!
//! Not here: connecting, and sending requests (`client`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use etcd_base::util::lock::lock;
use etcd_log::NodeId;
use futures_util::FutureExt as _;
use tokio::io::AsyncReadExt as _;

use super::network::Stream;

/// The maximum number of idle connections to a machine: two for each batch in flight, and a few more.
const IDLE: usize = 20;

/// The addresses and names of the machines, with their idle connections.
#[derive(Default)]
pub(super) struct AddressBook {
    peers: Mutex<HashMap<NodeId, Peer>>,
    /// Counts the calls of [`Self::renew_connections`]: a connection of an earlier generation is not
    /// reused.
    generation: AtomicU64,
    /// The names of the machines, from the log.
    names: Mutex<HashMap<NodeId, Arc<str>>>,
}

/// The address of a machine, and the idle connections to it.
struct Peer {
    address: Arc<str>,
    idle: Vec<Box<dyn Stream>>,
}

/// What a connection was opened for. It is reused only while all of this is current.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) node: NodeId,
    pub(super) to: Arc<str>,
    name: Option<Arc<str>>,
    generation: u64,
}

impl AddressBook {
    /// Records the address of a machine. Closes the idle connections to its previous address.
    pub(super) fn set_address(&self, node: NodeId, address: &str) {
        let mut peers = lock(&self.peers);
        let peer = peers.get(&node);
        if peer.is_none_or(|peer| *peer.address != *address) {
            peers.insert(node, Peer { address: Arc::from(address), idle: Vec::new() });
        }
    }

    /// Records the name of a machine, and returns whether it has changed.
    pub(super) fn set_name(&self, node: NodeId, name: &Arc<str>) -> bool {
        let before = lock(&self.names).insert(node, Arc::clone(name));
        let has_changed = before.as_ref() != Some(name);
        if has_changed {
            // The idle connections were not checked against the new name.
            self.drop_idle(node);
        }
        has_changed
    }

    /// Stops the reuse of all existing connections.
    pub(super) fn renew_connections(&self) {
        self.generation.fetch_add(1, Ordering::Relaxed);
        lock(&self.peers).values_mut().for_each(|peer| peer.idle.clear());
    }

    /// Returns the address of a machine.
    pub(super) fn address(&self, node: NodeId) -> Option<Arc<str>> {
        lock(&self.peers).get(&node).map(|peer| Arc::clone(&peer.address))
    }

    /// Returns the current route to a machine; `None` if its address is unknown.
    pub(super) fn route(&self, node: NodeId) -> Option<Route> {
        let to = self.address(node)?;
        Some(Route { node, to, name: self.name(node), generation: self.generation() })
    }

    /// Takes an idle connection that is still open.
    pub(super) fn take_idle(&self, node: NodeId) -> Option<Box<dyn Stream>> {
        loop {
            let mut stream = lock(&self.peers).get_mut(&node)?.idle.pop()?;
            // An idle connection is readable only if it was closed, or carries unexpected data.
            if stream.read_u8().now_or_never().is_none() {
                return Some(stream);
            }
        }
    }

    /// Closes the idle connections to a machine: if one timed out, the others may be dead, too.
    pub(super) fn drop_idle(&self, node: NodeId) {
        if let Some(peer) = lock(&self.peers).get_mut(&node) {
            peer.idle.clear();
        }
    }

    /// Returns a connection to the pool, unless its route is outdated.
    pub(super) fn put_back(&self, route: &Route, stream: Box<dyn Stream>) {
        if let Some(peer) = lock(&self.peers).get_mut(&route.node)
            && peer.address == route.to
            && self.name(route.node) == route.name
            && self.generation() == route.generation
            && peer.idle.len() < IDLE
        {
            peer.idle.push(stream);
        }
    }

    /// Returns the name of a machine.
    pub(super) fn name(&self, node: NodeId) -> Option<Arc<str>> {
        lock(&self.names).get(&node).cloned()
    }

    fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }
}
