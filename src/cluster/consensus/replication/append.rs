//! Sending one append to another machine: entries, or none as a heartbeat.
//!
//! The timeout depends on the size, and is extended while the other machine signals that it works.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::util::blocking::{LONG_COMMAND_BYTES, busy};
use etcd_base::util::lock::lock;
use etcd_log::{Entry, LogId, Vote};
use openraft::errors::{NetworkError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::time::Instant;

use super::connection::{Connection, RpcResult, rpc_error, unexpected};
use crate::consensus::types::{TypeConfig, from_log_id, from_vote, to_entry, to_log_id, to_vote};
use crate::consensus::validation::message_validation::check_response_vote;
use crate::peers::{Appended, CallError, Request, Response, encode_entries, transfer_time};

/// How long a machine may take to respond to entries, or to signal that it is working on them,
/// after they have arrived. A dead connection is only detected by its silence.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(in crate::consensus) type AppendResponse = RpcResult<AppendResult<TypeConfig>>;

/// An append, ready to be sent.
pub(in crate::consensus) struct Encoded {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
    pub(in crate::consensus) entries: Arc<[u8]>,
}

impl Connection {
    /// Encodes an append for the network. A single entry is encoded once for all followers.
    pub(in crate::consensus) fn encode(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Encoded {
        let entries = request.entries.into_iter().map(|entry| Arc::new(to_entry(entry)));
        let entries: Vec<Arc<Entry>> = entries.collect();
        let (vote, previous) = (to_vote(request.vote), request.prev_log_id.map(to_log_id));
        let last = entries.last().map(|entry| entry.id).or(previous);
        let is_long = entries.iter().map(|entry| entry.size()).sum::<usize>() > LONG_COMMAND_BYTES;
        let entries = busy(is_long, || {
            let [entry] = &entries[..] else { return encode_entries(&entries).into() };
            let mut cached = lock(&self.network.encoded);
            cached.take_if(|(id, _)| *id != entry.id);
            Arc::clone(&cached.get_or_insert_with(|| (entry.id, encode_entries(&entries).into())).1)
        });
        Encoded { vote, previous, last, committed: request.leader_commit.map(to_log_id), entries }
    }

    /// Sends an append without entries, which only asks whether the machine has this one.
    pub(in crate::consensus) async fn append_nothing(
        &self,
        vote: Vote,
        previous: LogId,
    ) -> AppendResponse {
        let previous = Some(previous);
        let entries = Arc::default();
        self.append(Encoded { vote, previous, last: previous, committed: None, entries }, 0).await
    }

    /// Sends an append, and validates the response. `in_flight` is the size of the entries before
    /// it that have no response yet.
    pub(in crate::consensus) async fn append(
        &self,
        append: Encoded,
        in_flight: usize,
    ) -> AppendResponse {
        let Encoded { vote, previous, last, committed, entries } = append;
        let Self { network, target } = self;
        network.check_leads(vote)?;
        network.note_declared(committed);
        let message = Request::Append { vote, previous, committed, time: network.clock.now() };
        let timeout = match in_flight + entries.len() {
            // A later response would not renew the lease of this leader.
            0 => network.timing.election.0,
            bytes => RESPONSE_TIMEOUT + transfer_time(bytes),
        };
        let asked = Instant::now();
        let response = network.peers.ask(*target, &message, &entries, timeout).await;
        if !entries.is_empty() {
            self.note_delivery(&response, asked);
        }
        if let Err(CallError::Refused { refusal, .. }) = &response {
            self.note_refusal(vote, refusal);
        }
        let result = match (response.map_err(rpc_error)?, previous) {
            (Response::Appended(Appended::All), _) => {
                last.inspect(|last| network.acknowledged.note(*target, vote, *last));
                Ok(last.map(from_log_id))
            }
            (Response::Appended(Appended::Conflict), _) if in_flight > 0 => {
                return Err(NetworkError::from_string("an append has overtaken another").into());
            }
            (Response::Appended(Appended::Conflict), Some(previous)) => {
                let checked = network.acknowledged.check_conflict(*target, vote, previous);
                checked.map_err(|error| Unreachable::new(&error))?;
                Err(AppendError::Conflict { log_id: from_log_id(previous), hint: None })
            }
            (Response::Appended(Appended::NewerVote(newer)), _)
                if from_vote(newer) > from_vote(vote) =>
            {
                check_response_vote(vote, newer).map_err(|error| Unreachable::new(&error))?;
                return Ok(Err(AppendError::HigherVote(from_vote(newer))));
            }
            (response, _) => return Err(unexpected(&response)),
        };
        // A member on another history still accepts what both have. It must not keep this leader in office.
        if network.acknowledged.refused_by(*target, vote).is_none() {
            network.liveness.note_response(*target, asked);
        }
        Ok(result)
    }

    /// Notes whether entries have arrived that were sent at this time.
    fn note_delivery(&self, response: &Result<Response, CallError>, asked: Instant) {
        let Self { network, target } = self;
        // Only the second half counts: a machine that has died may have responded at first.
        let is_alive = || network.liveness.has_responded(*target, asked.elapsed() / 2);
        match response {
            Ok(_) => network.deliveries.note_delivered(*target),
            Err(error) if error.has_stalled() && is_alive() => {
                network.deliveries.note_lost(*target);
            }
            Err(_) => {}
        }
    }
}
