//! When the probes between followers report a link, and when they stay quiet.

use std::time::Duration;

use etcd_base::health::Code;
use etcd_base::util::timeout;
use etcd_log::NodeId;

use super::cluster::Cluster;

const LEADER: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// Returns three machines that have run for this long. They probe after 1, 3, 7, 15, 31 and 63 s.
async fn cluster_after(seconds: u64) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.start(3).await;
    cluster.introduce().await.unwrap();
    cluster.sleep(Duration::from_secs(seconds - 1)).await;
    assert!(cluster.node(LEADER).unwrap().inner.consensus.leads());
    cluster
}

/// Returns the running machines that report a finding of their probes.
fn reporting(cluster: &Cluster) -> Vec<NodeId> {
    let reports = |me: &NodeId| {
        let conditions = cluster.node(*me).map_or_default(|node| node.conditions());
        conditions.iter().any(|it| it.is_any(&[Code::LinkBroken, Code::ClusterSplit]))
    };
    cluster.names().into_iter().filter(reports).collect()
}

async fn assert_quiet_for(cluster: &mut Cluster, seconds: u32) {
    for second in 0..seconds {
        cluster.sleep(Duration::from_secs(1)).await;
        assert_eq!(reporting(cluster), [], "after {second} s");
    }
}

#[tokio::test(start_paused = true)]
async fn link_between_followers_is_reported_within_90_s_and_ends_within_10_s() {
    timeout::begin();
    let mut cluster = cluster_after(64).await;
    cluster.network.links().lossy.extend([[TWO, THREE], [THREE, TWO]]);
    cluster.sleep(Duration::from_secs(90)).await;
    assert_eq!(reporting(&cluster), [TWO, THREE]);

    cluster.network.links().heal();
    cluster.sleep(Duration::from_secs(10)).await;
    assert_eq!(reporting(&cluster), []);
}

#[tokio::test(start_paused = true)]
async fn link_that_fails_in_one_direction_is_reported_by_that_side() {
    timeout::begin();
    let mut cluster = cluster_after(2).await;
    cluster.network.links().disconnect([THREE, TWO]);
    cluster.sleep(Duration::from_secs(10)).await;
    assert_eq!(reporting(&cluster), [THREE]);
}

/// Each machine stops just before a round of the others.
#[tokio::test(start_paused = true)]
async fn machine_that_is_down_or_restarts_is_left_to_the_leader() {
    timeout::begin();
    for (stopped, seconds) in [(THREE, 2), (THREE, 12), (LEADER, 2), (LEADER, 12)] {
        let mut cluster = cluster_after(2).await;
        cluster.host(stopped).kill();
        assert_quiet_for(&mut cluster, seconds).await;
        cluster.restart(stopped);
        assert_quiet_for(&mut cluster, 6).await;
    }
}
