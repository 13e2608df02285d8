//! The order in which a machine stops serving, so that no accepted write fails.
//!
//! ```text
//! hand over ─▶ close the client ports, finish requests, end watches ─▶ close the peer port
//! ```
//!
//! A write is answered once it is applied here. So the peer port, through which the leader sends it, closes
//! last.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::api::Startup;
use crate::consensus::Consensus;
use crate::node::Node;

/// How long a leader may take to hand over.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a former leader still responds to the writes that others forward to it.
const LINGER: Duration = Duration::from_millis(200);

/// How long all steps may take together.
const FINISH_TIMEOUT: Duration = Duration::from_millis(2500);

/// The tasks that serve the ports of a machine.
pub(super) struct OpenPorts {
    pub(super) clients: JoinSet<()>,
    pub(super) peers: JoinHandle<()>,
    pub(super) close_peers: watch::Sender<bool>,
}

impl OpenPorts {
    /// Closes all ports. `is_member` is false for a machine that was removed, or replaced by a copy.
    pub(super) async fn close(
        self,
        node: &Node,
        consensus: &Consensus,
        startup: &Startup,
        is_member: bool,
    ) {
        let finished = async {
            let was_leader = is_member && consensus.leads() && !consensus.is_alone();
            if is_member {
                node.retire(HANDOVER_TIMEOUT).await;
            } else {
                self.close_peers.send_replace(true);
            }
            let lingered = tokio::time::sleep(if was_leader { LINGER } else { Duration::ZERO });
            node.close();
            startup.close();
            self.clients.join_all().await;
            lingered.await;
            self.close_peers.send_replace(true);
            self.peers.await
        };
        if tokio::time::timeout(FINISH_TIMEOUT, finished).await.is_err() {
            tracing::warn!("closed the connections of clients that did not finish in time");
        }
    }
}
