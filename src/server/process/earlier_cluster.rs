//! Finds members of an earlier cluster that still run. A new cluster beside them would split the clients.
//!
//! Silence proves nothing, so this only catches the usual mistake: a member that was not stopped. An accepted
//! connection is no evidence either, since a proxy may accept it for a member that is down.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use etcd_cluster::peers::{CallError, Connect, PeerRefusal, Peers, Request};
use etcd_log::{ClusterId, LogReader, NodeId, Payload, RaftIndex};
use etcd_storage::checkpoint::CheckpointStore;
use etcd_storage::directory::data_dir::DataDir;
use etcd_storage::directory::recovery::RecoveryError;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum size of etcd's response with its version.
const VERSION_BYTES: u64 = 4096;

/// What responds at a peer address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Responder {
    /// A member of etcd.
    Etcd,
    /// A member of a cluster of this store.
    Member(ClusterId),
}

/// Asks all addresses at the same time. Returns one whose responder matches.
pub(super) async fn find_responder(
    addresses: impl Iterator<Item = String>,
    network: &Arc<dyn Connect>,
    matches: impl Fn(Responder) -> bool,
) -> Option<String> {
    let addresses: BTreeSet<_> = addresses.collect();
    let responders = join_all(addresses.iter().map(|address| ask(address, network))).await;
    let mut all = addresses.into_iter().zip(responders);
    all.find(|(_, responder)| responder.is_some_and(&matches)).map(|(address, _)| address)
}

async fn ask(address: &str, network: &Arc<dyn Connect>) -> Option<Responder> {
    network.look_up(address).await;
    let peers = Peers::new(NodeId::random(), ClusterId(0), Arc::clone(network));
    // A member refuses any request of another cluster with the id of its own.
    match peers.ask_at(address, &Request::Status, TIMEOUT).await.err()? {
        CallError::Refused { refusal: PeerRefusal::OtherCluster(id), .. } if id != ClusterId(0) => {
            Some(Responder::Member(id))
        }
        error if error.speaks_http() || error.offers_only_http() => Some(Responder::Etcd),
        // etcd waits for the end of a line, which a frame may not have.
        CallError::Lost { .. } => {
            let asked = tokio::time::timeout(TIMEOUT, reports_etcd(address, &**network)).await;
            matches!(asked, Ok(Ok(true))).then_some(Responder::Etcd)
        }
        _ => None,
    }
}

/// Returns whether a peer port responds with the version of etcd.
async fn reports_etcd(address: &str, network: &dyn Connect) -> io::Result<bool> {
    let (mut stream, mut response) = (network.connect(address, None).await?, String::new());
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
    stream.flush().await?;
    stream.take(VERSION_BYTES).read_to_string(&mut response).await?;
    Ok(response.contains("etcdserver"))
}

/// Reads the peer addresses of the members at the end of the log in a directory. Changes nothing.
pub(super) fn stored_members(dir: &DataDir) -> Result<BTreeMap<NodeId, Arc<str>>, RecoveryError> {
    let (log, _) = LogReader::open(&dir.wal(), &dir.archive(), &mut |_| {})?;
    let newest = CheckpointStore::new(dir.checkpoints(), 1).newest(|_| true)?;
    let (next, mut members) = newest
        .map_or((log.first(), BTreeMap::new()), |(checkpoint, file)| {
            (file.raft_index.next(), checkpoint.membership.1.nodes)
        });
    for entry in log.iter(next..RaftIndex(u64::MAX)).map_while(Result::ok) {
        if let Payload::Membership(membership) = &entry.payload {
            members.clone_from(&membership.nodes);
        }
    }
    Ok(members)
}
