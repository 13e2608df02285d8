//! Sending entries to another machine.
//!
//! openraft waits one heartbeat interval for an append, abandons it, and repeats it for as long as
//! it takes. The abandoned append continues here, and the repeated request awaits its result.
//!
//! ```text
//! openraft:   append ── timeout   append ── timeout   append ─────▶ response
//! in flight:  ═════════════════════════════════════════════════════▶
//! ```
//!
//! The timeout of an append depends on its size, and is extended while the other machine signals
//! that it is working on it.

use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use etcd_log::{Entry, LogId, LogTime, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use openraft::Vote;
use openraft::error::{NetworkError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::Instant;

use super::message_validation::{Implausible, check_append_response};
use super::network::{Network, RpcResult, failed, unexpected};
use super::send_ahead::SentAhead;
use super::types::{TypeConfig, from_log_id, from_vote, to_entry, to_log_id, to_vote};
use super::unsynced::Synced;
use crate::peers::{Appended, Request, Response, encode_entries, transfer_time};
use crate::util::blocking::{LONG_BYTES, busy};
use crate::util::lock::lock;

/// How long a machine may take to respond to entries, or to signal that it is working on them,
/// after they have arrived. A dead connection is only detected by its silence.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type AppendResult = RpcResult<AppendEntriesResponse<u64>>;

/// When an append is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// After the response to the previous one.
    InTurn,
    /// Before it, so that it may arrive first (`send_ahead`).
    Ahead,
}

/// The appends of openraft to one machine, one at a time. One that openraft abandons continues.
///
/// A single future processes all of them for the life of the connection: it takes kilobytes, which
/// are not allocated again for each write.
pub(super) struct Appends {
    next: Arc<Mutex<Option<Job>>>,
    /// The mutex only makes the stream `Sync`.
    responses: Mutex<BoxStream<'static, AppendResult>>,
    in_flight: Option<AppendInFlight>,
    pub(super) ahead: SentAhead,
}

type Job = (AppendEntriesRequest<TypeConfig>, RPCOption);

/// The entries of the append in flight.
#[derive(Clone, Copy, Debug)]
struct AppendInFlight {
    vote: Vote<u64>,
    previous: Option<openraft::LogId<u64>>,
    last: openraft::LogId<u64>,
}

impl AppendInFlight {
    /// Returns whether a request contains the entries in flight, and perhaps more.
    fn is_part_of(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let carries_last = || request.entries.iter().any(|entry| entry.log_id == self.last);
        self.vote == request.vote && self.previous == request.prev_log_id && carries_last()
    }
}

impl Appends {
    pub(super) fn new(network: Arc<Network>, target: NodeId) -> Self {
        let next = Arc::<Mutex<Option<Job>>>::default();
        let jobs = Arc::clone(&next);
        // The stream is only polled while there is a job.
        let jobs = stream::poll_fn(move |_| match lock(&jobs).take() {
            Some(job) => Poll::Ready(Some(job)),
            None => Poll::Pending,
        });
        let ahead = SentAhead::new(Arc::clone(&network), target);
        let responses = jobs.then(move |(request, option)| {
            append(Arc::clone(&network), target, request, option, Order::InTurn)
        });
        Self { next, responses: Mutex::new(responses.boxed()), in_flight: None, ahead }
    }

    /// Sends the entries of a request, or awaits the append in flight if the request repeats it.
    /// `last` is the request's last entry. The caller may drop the future and ask again later.
    pub(super) async fn append(
        &mut self,
        network: &Arc<Network>,
        target: NodeId,
        request: AppendEntriesRequest<TypeConfig>,
        last: openraft::LogId<u64>,
        option: RPCOption,
    ) -> AppendResult {
        if self.in_flight.is_some_and(|in_flight| !in_flight.is_part_of(&request)) {
            *self = Self::new(Arc::clone(network), target);
        }
        let success = |sent| match sent {
            sent if sent < last => AppendEntriesResponse::PartialSuccess(Some(sent)),
            _ => AppendEntriesResponse::Success,
        };
        if self.in_flight.is_none()
            && let Some(sent) = self.ahead.acknowledged(&request).await
        {
            return Ok(success(sent));
        }
        let in_flight = AppendInFlight { vote: request.vote, previous: request.prev_log_id, last };
        let sent = self.in_flight.get_or_insert_with(|| {
            *lock(&self.next) = Some((request, option));
            in_flight
        });
        let sent = sent.last;
        let responses = self.responses.get_mut().unwrap_or_else(PoisonError::into_inner);
        let response = self.ahead.send_during(responses.next(), sent).await;
        self.in_flight = None;
        match response.expect("there is a response to each")? {
            AppendEntriesResponse::Success => Ok(success(sent)),
            response => Ok(response),
        }
    }
}

impl Network {
    /// Validates the response of a machine to these entries, which follow `previous`, and notes
    /// what it acknowledges.
    fn check_append_response(
        &self,
        target: NodeId,
        vote: etcd_log::Vote,
        previous: Option<LogId>,
        entries: &[Arc<Entry>],
        appended: Appended,
    ) -> Result<(), Implausible> {
        check_append_response(vote, previous, entries, appended)?;
        match (appended, entries.last().map(|entry| entry.id).or(previous)) {
            (Appended::All, Some(last)) | (Appended::UpTo(Some(last)), _) => {
                self.acknowledged.note(target, vote, last);
            }
            (Appended::Conflict, _) => {
                self.acknowledged.check_conflict(target, vote, previous.unwrap_or_default())?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Encodes entries for the network. A single entry is encoded once for all followers.
    fn encode(&self, entries: &[Arc<Entry>]) -> Arc<[u8]> {
        let [entry] = entries else { return encode_entries(entries).into() };
        let mut encoded = lock(&self.encoded);
        match &*encoded {
            Some((id, bytes)) if *id == entry.id => Arc::clone(bytes),
            _ => {
                let bytes = Arc::<[u8]>::from(encode_entries(entries));
                *encoded = Some((entry.id, Arc::clone(&bytes)));
                bytes
            }
        }
    }
}

/// Makes the message for a request. `committed` is the last committed entry, for the follower.
fn message(
    request: &AppendEntriesRequest<TypeConfig>,
    committed: Synced<Option<LogId>>,
    time: LogTime,
) -> Request {
    let previous = request.prev_log_id.map(to_log_id);
    Request::Append { vote: to_vote(request.vote), previous, committed: *committed, time }
}

/// Sends entries to a machine, and returns its response.
pub(super) async fn append(
    network: Arc<Network>,
    target: NodeId,
    request: AppendEntriesRequest<TypeConfig>,
    option: RPCOption,
    order: Order,
) -> AppendResult {
    if let Some(stepped_down) = network.stepped_down(&request.vote) {
        return Err(stepped_down.into());
    }
    let committed = request.leader_commit.map(to_log_id);
    let max_wait = if order == Order::Ahead { Duration::ZERO } else { option.hard_ttl() / 2 };
    let committed = network.unsynced.to_declare(committed, max_wait).await;
    let asked = Instant::now();
    let message = message(&request, committed, network.clock.now());
    let entries = request.entries.into_iter().map(|entry| Arc::new(to_entry(entry)));
    let entries: Vec<_> = entries.collect();
    let is_long = entries.iter().map(|entry| entry.size()).sum::<usize>() > LONG_BYTES;
    let bytes = busy(is_long, || network.encode(&entries));
    let timeout = if entries.is_empty() { option.hard_ttl() } else { RESPONSE_TIMEOUT };
    let responded =
        network.peers.ask(target, &message, &bytes, timeout + transfer_time(bytes.len())).await;
    let response = responded.map_err(|error| failed(&error))?;
    let Response::Appended(appended) = response else {
        return Err(NetworkError::new(&unexpected(&response)).into());
    };
    if order == Order::Ahead && matches!(appended, Appended::Conflict) {
        // The machine may have acknowledged the previous entry since, and has not lost it.
        return Ok(AppendEntriesResponse::Conflict);
    }
    let (vote, previous) = (to_vote(request.vote), request.prev_log_id.map(to_log_id));
    let checked = network.check_append_response(target, vote, previous, &entries, appended);
    checked.map_err(|error| Unreachable::new(&error))?;
    if !matches!(appended, Appended::NewerVote(_)) {
        network.liveness.note_response(target, asked);
    }
    Ok(match appended {
        Appended::All => AppendEntriesResponse::Success,
        Appended::UpTo(upto) => AppendEntriesResponse::PartialSuccess(upto.map(from_log_id)),
        Appended::Conflict => AppendEntriesResponse::Conflict,
        Appended::NewerVote(vote) => AppendEntriesResponse::HigherVote(from_vote(vote)),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use etcd_log::{Batch, Payload};
    use openraft::BasicNode;
    use openraft::network::{RaftNetwork as _, RaftNetworkFactory as _};

    use super::*;
    use crate::consensus::connection::{Connection, Connections};
    use crate::consensus::types::from_entry;
    use crate::peers::testing::{Respond, peers_with};
    use crate::peers::{Incoming, PeerRefusal};
    use crate::util::timeout;

    const HEARTBEAT: Duration = Duration::from_millis(100);

    /// A machine whose disk takes three seconds for each append.
    #[derive(Clone, Debug, Default)]
    struct Slow {
        appends: Arc<AtomicUsize>,
    }

    impl Respond for Slow {
        async fn respond(
            &self,
            _request: Request,
            mut incoming: Incoming<'_>,
        ) -> Result<Response, PeerRefusal> {
            self.appends.fetch_add(1, Ordering::Relaxed);
            incoming.busy(tokio::time::sleep(Duration::from_secs(3))).await;
            Ok(Response::Appended(Appended::All))
        }
    }

    async fn connection(slow: &Slow) -> Connection {
        let network = Network::for_tests(peers_with(slow.clone()));
        Connections(network).new_client(2, &BasicNode::new("slow:1")).await
    }

    fn id(index: u64) -> openraft::LogId<u64> {
        let index = etcd_log::RaftIndex(index);
        from_log_id(LogId { term: etcd_log::Term(1), node: NodeId(1), index })
    }

    /// A request with the entries from the second up to this one.
    fn upto(last: u64) -> AppendEntriesRequest<TypeConfig> {
        let entry = |index| {
            let payload = Payload::Batch(Arc::new(Batch::new(LogTime(index), Vec::new())));
            from_entry(&Entry { id: to_log_id(id(index)), payload })
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(1)),
            leader_commit: None,
            entries: (2..=last).map(entry).collect(),
        }
    }

    /// Sends requests as openraft does: with a timeout of one heartbeat interval, repeatedly, and
    /// with all entries that exist at the time.
    async fn ask_as_openraft(connection: &mut Connection) -> AppendEntriesResponse<u64> {
        for tries in 0.. {
            let request = upto(3 + tries / 10);
            let asking = connection.append_entries(request, RPCOption::new(HEARTBEAT));
            if let Ok(responded) = tokio::time::timeout(HEARTBEAT, asking).await {
                assert!(tries >= 29, "it takes as long as it takes");
                return responded.unwrap();
            }
        }
        unreachable!("a response arrives in the end")
    }

    #[tokio::test]
    async fn partly_acknowledged_entries_must_not_be_lost() {
        timeout::begin();
        let network = Network::for_tests(peers_with(Slow::default()));
        let vote = to_vote(Vote::new_committed(1, 1));
        let entries: Vec<_> =
            upto(5).entries.into_iter().map(|sent| Arc::new(to_entry(sent))).collect();
        let validate = |previous, response| {
            network.check_append_response(
                NodeId(2),
                vote,
                Some(to_log_id(id(previous))),
                &entries,
                response,
            )
        };
        validate(1, Appended::UpTo(Some(to_log_id(id(4))))).unwrap();
        assert!(
            validate(4, Appended::Conflict).is_err() && validate(5, Appended::Conflict).is_ok()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn append_that_takes_long_is_sent_once() {
        timeout::begin();
        let slow = Slow::default();
        let responded = ask_as_openraft(&mut connection(&slow).await).await;
        assert_eq!(slow.appends.load(Ordering::Relaxed), 1);
        // The last request has more entries than the one that was sent.
        assert!(
            matches!(responded, AppendEntriesResponse::PartialSuccess(Some(last)) if last == id(3))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn append_of_another_leader_replaces_the_one_in_flight() {
        timeout::begin();
        let slow = Slow::default();
        let mut connection = connection(&slow).await;
        let first = connection.append_entries(upto(3), RPCOption::new(HEARTBEAT));
        assert!(tokio::time::timeout(HEARTBEAT, first).await.is_err());
        let other = AppendEntriesRequest { vote: Vote::new_committed(2, 1), ..upto(3) };
        let other = connection.append_entries(other, RPCOption::new(HEARTBEAT));
        assert!(matches!(other.await, Ok(AppendEntriesResponse::Success)));
        assert_eq!(slow.appends.load(Ordering::Relaxed), 2);
    }
}
