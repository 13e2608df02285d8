//! When a follower acknowledges a checkpoint.

use std::time::Duration;

use etcd_base::util::timeout;
use etcd_cluster::peers::{CallError, PeerRefusal, Request, Response};
use etcd_log::{EventNumber, Index, NodeId};

use super::TIMEOUT;
use super::cluster::Cluster;

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

/// The follower knows that the last entry of the checkpoint is committed, but a power cut would take it away.
#[tokio::test(start_paused = true)]
async fn checkpoint_is_not_acknowledged_before_its_last_entry_is_synced() {
    timeout::begin();
    let mut cluster = Cluster::default();
    cluster.start(3).await;
    let leader = cluster.node(LEADER).unwrap();
    let follower = cluster.node(FOLLOWER).unwrap();
    let vote = follower.inner.consensus.vote_for_reads().unwrap();

    // The follower gets an entry together with its commit.
    cluster.host(FOLLOWER).disk.hang();
    cluster.network.links().disconnect([LEADER, FOLLOWER]);
    cluster.introduce().await.unwrap();
    let last = leader.inner.consensus.last_entry();
    cluster.until(|_| leader.inner.consensus.committed() >= last).await.unwrap();
    cluster.network.links().heal();
    cluster.until(|_| follower.inner.consensus.committed() >= last).await.unwrap();

    let applied = last.unwrap();
    let offer =
        Request::Checkpoint { vote, applied, index: Index(0), event: EventNumber(0), bytes: 1 };
    let early = leader.inner.peers.ask(FOLLOWER, &offer, &[], TIMEOUT).await;
    let is_refused =
        matches!(early, Err(CallError::Refused { refusal: PeerRefusal::NotReady, .. }));
    assert!(is_refused, "{early:?}");

    cluster.host(FOLLOWER).disk.wake();
    cluster.sleep(Duration::from_millis(10)).await;
    let synced = leader.inner.peers.ask(FOLLOWER, &offer, &[], TIMEOUT).await;
    assert_eq!(synced.unwrap(), Response::Installed { vote });
}
