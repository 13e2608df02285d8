//! The reserve slots of a port: with them, health and metrics are served when all others are taken.

use std::collections::VecDeque;
use std::time::Duration;

use etcd_base::util::task;
use etcd_machine::operations::Shutdown;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::client_listener::Accepted;
use super::clients::{Clients, Service};

/// How long a connection on a reserve slot may take to send its request.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The connections on reserve slots.
pub(super) struct ReserveSlots {
    slots: usize,
    /// The served connections, also those that were evicted.
    pub(super) connections: JoinSet<()>,
    /// One sender for each connection, the oldest first, with which it can be evicted.
    waiting: VecDeque<oneshot::Sender<()>>,
}

impl ReserveSlots {
    pub(super) fn new(slots: usize) -> Self {
        Self { slots, connections: JoinSet::new(), waiting: VecDeque::new() }
    }

    /// Returns whether another connection can be accepted. Evicted connections may still be
    /// closing, so the limit is twice the number of slots.
    pub(super) fn has_free_slot(&self) -> bool {
        self.connections.len() < 2 * self.slots
    }

    /// Serves a connection on a reserve slot. If none is free, the oldest connection is evicted.
    pub(super) fn admit(&mut self, clients: &Clients, stream: Accepted, shutdown: Shutdown) {
        self.waiting.retain(|waiting| !waiting.is_closed());
        if self.waiting.len() >= self.slots
            && let Some(oldest) = self.waiting.pop_front()
        {
            // The oldest connection may have closed by itself.
            let _sent = oldest.send(());
        }
        let (replace, replaced) = oneshot::channel();
        self.waiting.push_back(replace);
        let evicted = async {
            // The connection loses its slot after the timeout, or when it is evicted.
            let _why = tokio::time::timeout(RESERVE_TIMEOUT, replaced).await;
        };
        let client = clients.clone();
        let served = client.serve(Service::HealthOnly, stream, shutdown, evicted);
        task::spawn_in(&mut self.connections, served);
    }
}
