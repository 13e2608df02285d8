//! openraft's network interface, on top of the peer connections.
//!
//! While this machine has stepped down, it sends no entries, heartbeats or checkpoints.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::clock::Clock;
use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_log::{LogId, NodeId, Vote};
use etcd_storage::checkpoint::CheckpointStore;
use openraft::BasicNode;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::VoteOf;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::delivery::Deliveries;
use super::send_checkpoint::SendError;
use super::sent_checkpoints::SentCheckpoints;
use crate::consensus::checkpoints::snapshot::Snapshot;
use crate::consensus::contact::liveness::Liveness;
use crate::consensus::exclusion::acknowledged::Acknowledged;
use crate::consensus::exclusion::landmarks::Landmarks;
use crate::consensus::leadership::OfficeStatus;
use crate::consensus::timing::Timing;
use crate::consensus::types::{
    SnapshotData, TypeConfig, from_log_id, from_vote, to_log_id, to_vote,
};
use crate::consensus::validation::message_validation::check_response_vote;
use crate::peers::{CallError, Peers, Request, Response};

/// The delay before an unreachable machine is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// How long a voter may take to write its vote. A vote counts for as long as its campaign lasts.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a request to another machine. The first retries after a [`NetworkError`] have no delay.
pub(in crate::consensus) type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

/// The state that all connections share.
#[derive(Debug)]
pub(in crate::consensus) struct Network {
    pub(in crate::consensus) peers: Peers,
    pub(in crate::consensus) clock: Clock,
    pub(in crate::consensus) timing: Timing,
    pub(in crate::consensus) checkpoints: CheckpointStore,
    pub(in crate::consensus) liveness: Liveness,
    /// What `leadership` has decided. Only its task writes here.
    pub(in crate::consensus) office_status: Mutex<OfficeStatus>,
    /// To the nearest majority.
    pub(in crate::consensus) round_trip: Mutex<Duration>,
    /// The last single entry that was encoded. Every follower gets the same bytes.
    pub(in crate::consensus) encoded: Mutex<Option<(LogId, Arc<[u8]>)>>,
    /// The first entry that is not to be purged.
    pub(in crate::consensus) first_kept: AtomicU64,
    pub(in crate::consensus) acknowledged: Acknowledged,
    pub(in crate::consensus) landmarks: Landmarks,
    /// The highest commit point that an append has declared to a follower (`read_index`).
    pub(in crate::consensus) last_declared: Mutex<Option<LogId>>,
    pub(in crate::consensus) deliveries: Deliveries,
    pub(in crate::consensus) sent_checkpoints: SentCheckpoints,
    /// Notified after a transfer that may have failed because of its file.
    pub(in crate::consensus) suspect_checkpoint: Notify,
    /// Limits the log lines about checkpoints that cannot be sent.
    log_limit: RateLimit,
}

/// Creates connections to other machines.
pub(in crate::consensus) struct Connections(pub(in crate::consensus) Arc<Network>);

/// The connection to one machine.
pub(in crate::consensus) struct Connection {
    pub(in crate::consensus) network: Arc<Network>,
    pub(in crate::consensus) target: NodeId,
}

impl Network {
    pub(in crate::consensus) fn new(
        peers: Peers,
        clock: Clock,
        timing: Timing,
        checkpoints: CheckpointStore,
    ) -> Self {
        Self {
            peers,
            clock,
            timing,
            checkpoints,
            liveness: Liveness::default(),
            office_status: Mutex::default(),
            round_trip: Mutex::default(),
            encoded: Mutex::default(),
            first_kept: AtomicU64::default(),
            acknowledged: Acknowledged::default(),
            landmarks: Landmarks::default(),
            last_declared: Mutex::default(),
            deliveries: Deliveries::default(),
            sent_checkpoints: SentCheckpoints::default(),
            suspect_checkpoint: Notify::new(),
            log_limit: RateLimit::default(),
        }
    }

    /// Sets the history with which the logs of other machines are compared.
    pub(in crate::consensus) fn with(self, landmarks: Landmarks) -> Self {
        Self { landmarks, ..self }
    }

    /// Notes the commit point of an append, before that is sent.
    pub(in crate::consensus) fn note_declared(&self, committed: Option<LogId>) {
        let mut last = lock(&self.last_declared);
        *last = committed.max(*last);
    }

    /// Returns what `leadership` has decided.
    pub(in crate::consensus) fn office_status(&self) -> OfficeStatus {
        *lock(&self.office_status)
    }

    /// Fails if this machine has stepped down in the term of a vote.
    pub(in crate::consensus) fn check_leads(
        &self,
        vote: Vote,
    ) -> Result<(), Unreachable<TypeConfig>> {
        let leads = !self.office_status().has_stepped_down(vote.term);
        leads.then_some(()).ok_or_else(|| Unreachable::from_string("this machine has stepped down"))
    }
}

impl RaftNetworkFactory<TypeConfig> for Connections {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Connection {
        let (network, target) = (Arc::clone(&self.0), NodeId(target));
        // The machine itself may have reported a newer address.
        if network.peers.address(target).is_none() {
            network.peers.learn(target, &node.addr);
        }
        Connection { network, target }
    }
}

impl Connection {
    /// Sends a request, followed by `payload`, and returns the response.
    pub(in crate::consensus) async fn ask(
        &self,
        request: &Request,
        payload: &[u8],
        timeout: Duration,
    ) -> RpcResult<Response> {
        self.network.peers.ask(self.target, request, payload, timeout).await.map_err(rpc_error)
    }
}

/// Converts the failure of a request for openraft.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(in crate::consensus) fn rpc_error(error: CallError) -> RPCError<TypeConfig> {
    if error.is_timeout() {
        NetworkError::new(&error).into()
    } else {
        Unreachable::new(&error).into()
    }
}

impl NetBackoff<TypeConfig> for Connection {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }
}

impl NetVote<TypeConfig> for Connection {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let (vote, last) = (to_vote(request.vote), request.last_log_id.map(to_log_id));
        let message = match request.leadership_transfer_from.map(to_vote) {
            Some(leader) => Request::SuccessorVote { leader, vote, last },
            None => Request::Vote { vote, last },
        };
        let asked = Instant::now();
        match self.ask(&message, &[], VOTE_TIMEOUT + option.hard_ttl()).await? {
            Response::Voted { vote: known, last, granted } => {
                check_response_vote(vote, known).map_err(|error| Unreachable::new(&error))?;
                if granted {
                    self.network.liveness.note_response(self.target, asked);
                }
                Ok(VoteResponse::new(from_vote(known), last.map(from_log_id), granted))
            }
            response => Err(unexpected(&response)),
        }
    }
}

impl NetTransferLeader<TypeConfig> for Connection {
    /// Names the successor of a leader that was removed without a handover. The other voters learn
    /// of it from its vote request.
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let (vote, last) = (to_vote(*request.from_leader()), request.last_log_id().copied());
        if *request.to_node_id() == self.target.0 {
            let message = Request::TakeOver { vote, last: last.map(to_log_id) };
            self.ask(&message, &[], option.hard_ttl()).await?;
        }
        Ok(Ok(()))
    }
}

impl NetSnapshot<TypeConfig> for Connection {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        Snapshot { snapshot: data, .. }: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (network, target, own) = (&self.network, self.target, to_vote(vote));
        network.check_leads(own)?;
        self.compare_logs(own).await.map_err(|error| Unreachable::new(&error))?;
        network.sent_checkpoints.note(target, data.applied.index);
        let peers = &network.peers;
        let transfer = peers.metrics().raft.sent_checkpoints.begin(&peers.label_of(target));
        let sent = tokio::select! {
            sent = self.send(own, &data) => sent,
            closed = cancel => return Err(closed.into()),
        };
        let known = sent.map(from_vote).map_err(|error| {
            if let SendError::Call(CallError::Refused { refusal, .. }) = &error {
                self.note_refusal(own, refusal);
            }
            if matches!(error, SendError::Read(_) | SendError::NotInstalled(_)) {
                network.suspect_checkpoint.notify_one();
            }
            if network.log_limit.is_due() {
                let why = ErrorChain(&error);
                tracing::warn!("cannot send a checkpoint to machine {target}: {why}");
            }
            Unreachable::new(&error)
        })?;
        transfer.succeed();
        network.deliveries.note_delivered(target);
        if known <= vote {
            // openraft counts the checkpoint as acknowledged from here on.
            network.acknowledged.note(target, own, data.applied);
        }
        Ok(SnapshotResponse::new(known))
    }
}

pub(in crate::consensus) fn unexpected(response: &Response) -> RPCError<TypeConfig> {
    Unreachable::from_string(format!("unexpected response: {response:?}")).into()
}

#[cfg(test)]
impl Connection {
    /// Connects to a machine in this process.
    pub(in crate::consensus) fn to(machine: impl crate::peers::testing::Respond) -> Self {
        let (peers, target) = (crate::peers::testing::peers_with(machine), NodeId(2));
        peers.learn(target, "machine2:1");
        let checkpoints = CheckpointStore::new(std::path::PathBuf::new(), 1);
        let network = Network::new(peers, Clock::default(), Timing::default(), checkpoints);
        Self { network: Arc::new(network), target }
    }
}
