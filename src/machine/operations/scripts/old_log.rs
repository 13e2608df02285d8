//! Time in a log below format 10, while an absent member prevents its upgrade.

use std::time::Duration;

use etcd_base::util::timeout;
use etcd_cluster::authentication::Principal;
use etcd_cluster::peers::ProposalError;
use etcd_cluster::reads_and_writes::{Proposed, WriteError};
use etcd_log::{Command, KeyPath, LeaseChange, LeaseId, LogFormat, NodeId, Ttl};
use tokio::time::Instant;

use super::TIMEOUT;
use super::cluster::Cluster;
use super::host::CLUSTER;
use crate::operations::Node;

const LEADER: NodeId = NodeId(1);
const ABSENT: NodeId = NodeId(3);
const LEASE: LeaseId = LeaseId(7);

const LIFETIME: Duration = Duration::from_secs(20);

/// Returns three machines, of which the last is down, and their leader. Their log has format 8 and this command.
async fn cluster_with(command: Command) -> (Cluster, Node) {
    let mut cluster = Cluster::default();
    cluster.start(3).await;
    cluster.host(ABSENT).kill();

    let mut commands = vec![Command::Sync { cluster: CLUSTER, format: LogFormat(8) }];
    commands
        .extend(cluster.names().into_iter().map(|me| Command::Join(cluster.host(me).machine())));
    commands.push(command);
    let leader = cluster.node(LEADER).unwrap();
    leader.inner.proposer.propose_group(commands).await.unwrap();
    (cluster, leader)
}

fn key() -> KeyPath {
    KeyPath::clean("/a").unwrap()
}

fn set() -> Command {
    Command::Set { key: key(), value: "x".into(), ttl: Ttl::new(LIFETIME.as_secs()) }
}

#[tokio::test(start_paused = true)]
async fn proposer_refuses_writes_and_keys_still_expire() {
    timeout::begin();
    let (mut cluster, leader) = cluster_with(set()).await;
    let has_key = || leader.now().state.tree().entry(&key()).is_some();
    assert!(has_key());

    let proposer = &leader.inner.proposer;
    let own = proposer.propose(set(), (Instant::now(), TIMEOUT), &Proposed::default()).await;
    assert!(matches!(own, Err(WriteError::OldLog { format: LogFormat(8), .. })), "{own:?}");
    let forwarded = proposer.propose_group(vec![set()]).await;
    assert_eq!(forwarded, Err(ProposalError::NotLeader));

    cluster.until(|_| !has_key()).await.unwrap();
    assert_eq!(leader.summary().format, LogFormat(8));
}

#[tokio::test(start_paused = true)]
async fn lease_does_not_end_while_it_cannot_be_kept_alive() {
    timeout::begin();
    let change = LeaseChange::Grant(Ttl::new(LIFETIME.as_secs()).unwrap());
    let (mut cluster, leader) =
        cluster_with(Command::Lease { id: LEASE, change, from: None }).await;
    let has_lease = || leader.now().state.tree().leases().get(LEASE).is_some();
    cluster.sleep(3 * LIFETIME).await;

    let absent = cluster.host(ABSENT).machine().name;
    leader.client(Principal::Owner).leave(&absent, TIMEOUT).await.unwrap();
    cluster.until(|_| leader.summary().format == LogFormat::NEWEST).await.unwrap();
    cluster.sleep(LIFETIME / 2).await;
    assert!(has_lease());
    cluster.until(|_| !has_lease()).await.unwrap();
}
