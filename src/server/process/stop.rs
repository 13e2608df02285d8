//! The order in which a machine stops serving, so that no accepted write fails.
//!
//! ```text
//! hand over ─▶ close the client ports, finish requests, end watches ─▶ close the peer port ─▶ back up the rest
//! ```
//!
//! A write is answered once it is applied here. So the peer port, through which the leader sends it, closes
//! last.
//!
//! Each step of the handover must end within the shortest election timeout, and all of them within
//! `HANDOVER_TIMEOUT`. Otherwise the machine stops anyway, and writes in progress can get 503 or 504.

use std::time::Duration;

use etcd_base::util::pauses::running_timeout;
use etcd_cluster::consensus::Consensus;
use etcd_machine::operations::Node;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::api::Startup;

/// How long a leader may take to hand over.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1500);

/// How long a former leader still responds to the writes that others forward to it.
const LINGER: Duration = Duration::from_millis(200);

/// How long closing all ports may take.
const FINISH_TIMEOUT: Duration = Duration::from_millis(2500);

/// How long consensus may take to stop.
const CONSENSUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The tasks that serve the ports of a machine.
pub(super) struct OpenPorts {
    pub(super) clients: JoinSet<()>,
    pub peers: JoinHandle<()>,
    pub(super) close_peers: watch::Sender<bool>,
}

/// Takes all steps. `is_member` is false for a machine that was removed, or replaced by a copy.
pub(super) async fn finish(
    ports: OpenPorts,
    node: &Node,
    consensus: &Consensus,
    startup: &Startup,
    is_member: bool,
) {
    // The backup gets the time that the other steps leave.
    let deadline = Instant::now() + FINISH_TIMEOUT + CONSENSUS_TIMEOUT;
    ports.close(node, consensus, startup, is_member).await;
    if running_timeout(CONSENSUS_TIMEOUT, consensus.shutdown()).await.is_err() {
        tracing::warn!("consensus did not stop in time");
    }
    if is_member {
        node.finish_backup(deadline).await;
    }
}

impl OpenPorts {
    async fn close(self, node: &Node, consensus: &Consensus, startup: &Startup, is_member: bool) {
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
        if running_timeout(FINISH_TIMEOUT, finished).await.is_err() {
            tracing::warn!("closed the connections of clients that did not finish in time");
        }
    }
}
