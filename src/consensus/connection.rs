//! openraft's network interface, on top of the peer connections.
//!
//! ```text
//! openraft ─┬─ entries ───▶ completed even if openraft abandons them; on long links sent ahead
//!           ├─ heartbeat ─▶ in parallel; skipped if entries follow, which serve the same purpose
//!           └─ vote, checkpoint
//! ```
//!
//! After this machine has stepped down in a term, nothing is sent in that term, even though
//! openraft still leads.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use etcd_log::NodeId;
use openraft::error::{Fatal, NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, Snapshot, Vote};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::append::{AppendResult, Appends, Order, append};
use super::message_validation::check_response_vote;
use super::network::{Network, RpcResult, failed, unexpected};
use super::types::{TypeConfig, from_log_id, from_vote, to_log_id, to_vote};
use crate::peers::{Request, Response};
use crate::util::error_chain::ErrorChain;
use crate::util::task;

/// How many times a heartbeat yields to the scheduler to let entries be sent first. They make it
/// unnecessary. On an idle machine this takes microseconds.
const MAX_YIELDS: usize = 8;

/// The delay before an unreachable machine is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// Creates connections to other machines.
pub(super) struct Connections(pub(super) Arc<Network>);

/// The connection to one machine.
pub(crate) struct Connection {
    pub(super) network: Arc<Network>,
    pub(super) target: NodeId,
    /// The last heartbeat. It may still be in flight while later entries are sent.
    heartbeat: Option<JoinHandle<AppendResult>>,
    /// Whether the last request on this connection succeeded.
    has_responded: bool,
    /// The appends in flight.
    appends: Appends,
    /// The number of appends that were sent, without heartbeats in the background.
    begun: Arc<AtomicU64>,
}

impl RaftNetworkFactory<TypeConfig> for Connections {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        let (Self(network), target) = (self, NodeId(target));
        // The machine itself may have reported a newer address.
        if network.peers.address(target).is_none() {
            network.peers.learn(target, &node.addr);
        }
        Connection {
            network: Arc::clone(network),
            target,
            heartbeat: None,
            has_responded: false,
            appends: Appends::new(Arc::clone(network), target),
            begun: Arc::default(),
        }
    }
}

impl Connection {
    async fn append_once(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendResult {
        let (network, target) = (&self.network, self.target);
        match request.entries.last().map(|entry| entry.log_id) {
            Some(last) => self.appends.append(network, target, request, last, option).await,
            None => {
                Box::pin(append(Arc::clone(network), target, request, option, Order::InTurn)).await
            }
        }
    }
}

impl RaftNetwork<TypeConfig> for Connection {
    /// Appends entries. openraft sends a heartbeat after every commit, and the next entries would
    /// wait for its response. A heartbeat is therefore sent in the background: this call succeeds
    /// at once, and the next heartbeat returns its result. It is not sent at all if entries follow
    /// immediately.
    ///
    /// The first call on a connection always waits for the other machine: openraft makes a new
    /// connection to confirm its leadership for a read.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendResult {
        let is_heartbeat = request.entries.is_empty();
        let next = request.prev_log_id.map_or(0, |id| id.index + 1);
        if is_heartbeat && self.network.unreadable.take(next) {
            // After this error openraft looks again, and finds that it has to send a checkpoint.
            return Err(
                Unreachable::new(&io::Error::other("cannot read the entries to send")).into()
            );
        }
        if is_heartbeat && self.has_responded && !self.appends.ahead.is_empty() {
            // The commit is declared when openraft asks for those entries (`SentAhead::acknowledged`).
            return Ok(AppendEntriesResponse::Success);
        }
        let before = self.heartbeat.take_if(|before| is_heartbeat || before.is_finished());
        if let Some(before) = before {
            let before = before.await.unwrap_or(Ok(AppendEntriesResponse::Success));
            if !matches!(before, Ok(AppendEntriesResponse::Success)) {
                self.has_responded = false;
                return before;
            }
        }
        if is_heartbeat && self.has_responded {
            let (network, target) = (Arc::clone(&self.network), self.target);
            let begun = Arc::clone(&self.begun);
            let before = begun.load(Ordering::Relaxed);
            self.heartbeat = Some(task::spawn(async move {
                for _ in 0..MAX_YIELDS {
                    tokio::task::yield_now().await;
                    if begun.load(Ordering::Relaxed) > before {
                        return Ok(AppendEntriesResponse::Success);
                    }
                }
                // Boxed: the future is large, and most heartbeats are not sent.
                Box::pin(append(network, target, request, option, Order::InTurn)).await
            }));
            return Ok(AppendEntriesResponse::Success);
        }
        // Every read asks every machine, and does not wait for all responses. The
        // timeout keeps requests to a machine that does not respond from piling up.
        let check = is_heartbeat.then(|| self.network.begin_leadership_check(self.target));
        if matches!(check, Some(None)) {
            return Err(Unreachable::new(&io::Error::other("too many requests in flight")).into());
        }
        self.begun.fetch_add(1, Ordering::Relaxed);
        let appended = self.append_once(request, option).await;
        self.has_responded = matches!(appended, Ok(AppendEntriesResponse::Success));
        appended
    }

    /// Returns the delays between failed attempts.
    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<u64>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<u64>> {
        let asked = Instant::now();
        let last = request.last_log_id.map(to_log_id);
        let vote = to_vote(request.vote);
        let message = if self.network.liveness.succeeds_in(vote.term) {
            Request::SuccessorVote { vote, last }
        } else {
            Request::Vote { vote, last }
        };
        let asked_for = self.network.peers.ask(self.target, &message, &[], option.hard_ttl());
        match asked_for.await.map_err(|error| failed(&error))? {
            Response::Voted { vote, last, granted } => {
                let checked = check_response_vote(to_vote(request.vote), vote);
                checked.map_err(|error| Unreachable::new(&error))?;
                if granted {
                    self.network.liveness.note_response(self.target, asked);
                }
                Ok(VoteResponse::new(from_vote(vote), last.map(from_log_id), granted))
            }
            response => Err(NetworkError::new(&unexpected(&response)).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        if let Some(stepped_down) = self.network.stepped_down(&vote) {
            return Err(stepped_down.into());
        }
        self.network.sent_checkpoints.note(self.target, snapshot.snapshot.applied.index);
        let sending = self.send(vote, &snapshot.snapshot);
        let mut cancel = pin!(cancel);
        let sent = tokio::select! {
            sent = sending => sent,
            closed = &mut cancel => return Err(closed.into()),
        };
        match sent {
            Ok(responded) => {
                if responded == vote {
                    // openraft counts the checkpoint as acknowledged from here on.
                    let applied = snapshot.snapshot.applied;
                    self.network.acknowledged.note(self.target, to_vote(vote), applied);
                }
                Ok(SnapshotResponse { vote: responded })
            }
            Err(error) => {
                if self.network.log_limit.is_due() {
                    let (target, why) = (self.target, ErrorChain(&error));
                    tracing::warn!("cannot send a checkpoint to machine {target}: {why}");
                }
                Err(Unreachable::new(&error).into())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use etcd_log::ClusterId;
    use openraft::error::RPCError;

    use super::*;
    use crate::peers::{Connect, Connecting, Peers};
    use crate::util::timeout;

    /// A network that refuses all connections.
    #[derive(Debug)]
    struct NoAddress;

    impl Connect for NoAddress {
        fn connect<'a>(&'a self, _address: &'a str, _name: Option<&'a str>) -> Connecting<'a> {
            Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
        }
    }

    fn heartbeat() -> AppendEntriesRequest<TypeConfig> {
        let vote = Vote::new_committed(1, 1);
        AppendEntriesRequest { vote, prev_log_id: None, leader_commit: None, entries: Vec::new() }
    }

    /// A linearizable read relies on an empty append over a new connection. If that succeeded
    /// without the other machine, a deposed leader could serve reads.
    #[tokio::test]
    async fn first_heartbeat_waits_for_the_other_machine() {
        timeout::begin();
        let node = BasicNode::new("nowhere:1");
        let peers = Peers::new(NodeId(1), ClusterId(1), Arc::new(NoAddress));
        let mut connection = Connections(Network::for_tests(peers)).new_client(2, &node).await;
        let option = RPCOption::new(Duration::from_secs(1));
        for _ in 0..3 {
            let responded = connection.append_entries(heartbeat(), option.clone()).await;
            assert!(matches!(responded, Err(RPCError::Unreachable(_))), "{responded:?}");
        }
        // On a connection with a successful request, the next call returns the result.
        connection.has_responded = true;
        let responded = connection.append_entries(heartbeat(), option.clone()).await;
        assert!(matches!(responded, Ok(AppendEntriesResponse::Success)));
        while !connection.heartbeat.as_ref().is_some_and(JoinHandle::is_finished) {
            tokio::task::yield_now().await;
        }
        let responded = connection.append_entries(heartbeat(), option).await;
        assert!(responded.is_err() && !connection.has_responded);
    }
}
