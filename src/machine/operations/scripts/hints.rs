//! A reported leader address is only a hint, and does not replace the address in the log.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::timeout;
use etcd_cluster::peers::LeaderHint;
use etcd_log::NodeId;

use super::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn hint_does_not_change_a_members_address() {
    timeout::begin();
    let mut cluster = Cluster::default();
    cluster.start(3).await;
    let leader = NodeId(1);
    let follower = cluster.node(NodeId(2)).unwrap().inner;
    cluster.host(leader).kill();
    let hint = LeaderHint { node: leader, address: Arc::from("elsewhere") };
    cluster.network.links().false_hint = Some(hint);
    // The machine stands for election repeatedly, and sends requests.
    cluster.sleep(Duration::from_secs(10)).await;
    assert_eq!(follower.peers.address(leader).as_deref(), Some("n1:7001"));
    // It also receives a false removal notice.
    follower.members.handle_removal_notice().await.expect_err("no member confirms the removal");
    assert_eq!(follower.peers.address(leader).as_deref(), Some("n1:7001"));
    let links = cluster.network.links();
    assert!(links.unknown_addresses.contains("elsewhere"), "the hint was followed");
}
