//! Tests of streams of appends, to a machine in this process.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use etcd_base::util::timeout;
use etcd_log::{Entry, LogId, NodeId, Payload, RaftIndex, Term, Vote};
use openraft::errors::RPCError;
use tokio::time::{Instant, sleep};

use super::*;
use crate::consensus::types::{from_entry, from_log_id, from_vote};
use crate::peers::testing::Respond;
use crate::peers::{Appended, Incoming, PeerRefusal, Request, Response};

const LEADER: Vote = Vote { term: Term(1), node: NodeId(1), committed: true };

/// A machine that takes three seconds for each append.
#[derive(Clone, Debug, Default)]
struct Follower {
    appends: Arc<AtomicUsize>,
    /// Its next responses. After them, it acknowledges everything.
    responses: Arc<Mutex<VecDeque<Appended>>>,
}

impl Respond for Follower {
    async fn respond(
        &self,
        _: Request,
        mut incoming: Incoming<'_>,
    ) -> Result<Response, PeerRefusal> {
        self.appends.fetch_add(1, Ordering::Relaxed);
        let response = lock(&self.responses).pop_front().unwrap_or(Appended::All);
        incoming.busy(sleep(Duration::from_secs(3))).await;
        Ok(Response::Appended(response))
    }
}

fn responding(responses: &[Appended]) -> Connection {
    let follower = Follower::default();
    lock(&follower.responses).extend(responses);
    Connection::to(follower)
}

fn id(index: u64) -> LogId {
    LogId { term: LEADER.term, node: LEADER.node, index: RaftIndex(index) }
}

/// Sends appends with so many entries each, from `first` on. Returns the responses up to the first failure.
async fn send(connection: &mut Connection, mut first: u64, counts: &[u64]) -> String {
    let entry = |index| from_entry(&Entry { id: id(index), payload: Payload::Blank });
    let mut requests = Vec::new();
    for count in counts {
        requests.push(AppendEntriesRequest {
            vote: from_vote(LEADER),
            prev_log_id: first.checked_sub(1).map(id).map(from_log_id),
            leader_commit: None,
            entries: (first..first + count).map(entry).collect(),
        });
        first += count;
    }
    let option = RPCOption::new(Duration::from_millis(100));
    let mut responses = connection.stream_append(stream::iter(requests), option).await.unwrap();
    let mut shown = Vec::new();
    while let Some(response) = responses.next().await {
        shown.push(match &response {
            Ok(Ok(last)) => last.unwrap().index.to_string(),
            Ok(Err(_)) => "refused".to_owned(),
            Err(RPCError::Network(_)) => "again".to_owned(),
            Err(_) => "failed".to_owned(),
        });
        if !matches!(response, Ok(Ok(_))) {
            break;
        }
    }
    shown.join(" ")
}

#[tokio::test(start_paused = true)]
async fn slow_appends_are_sent_once_and_overlap_only_on_a_long_link() {
    timeout::begin();
    for (round_trip, seconds) in [(Duration::ZERO, 27), (LONG_LINK, 6)] {
        let (follower, begun) = (Follower::default(), Instant::now());
        let mut connection = Connection::to(follower.clone());
        *lock(&connection.network.round_trip) = round_trip;
        assert_eq!(send(&mut connection, 1, &[1; 9]).await, "1 2 3 4 5 6 7 8 9");
        assert_eq!(
            (follower.appends.load(Ordering::Relaxed), begun.elapsed().as_secs()),
            (9, seconds)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn commit_is_declared_with_the_entries_that_follow_or_else_alone() {
    timeout::begin();
    assert_eq!(send(&mut responding(&[]), 1, &[1, 0, 2, 0]).await, "1 3 3");
}

/// A deposed leader could otherwise serve reads.
#[tokio::test(start_paused = true)]
async fn each_heartbeat_gets_the_response_of_the_other_machine() {
    timeout::begin();
    let newer = Appended::NewerVote(Vote { term: Term(2), node: NodeId(3), ..LEADER });
    let mut connection = responding(&[Appended::All, newer]);
    assert_eq!(send(&mut connection, 5, &[0]).await, "4");
    assert_eq!(send(&mut connection, 5, &[0]).await, "refused");
    connection.network.office_status.lock().unwrap().stepped_down = Some(LEADER.term);
    assert_eq!(send(&mut connection, 5, &[0]).await, "failed");
}

#[tokio::test(start_paused = true)]
async fn conflict_after_an_acknowledgement_is_a_loss_unless_the_append_has_overtaken() {
    timeout::begin();
    assert_eq!(send(&mut responding(&[Appended::Conflict]), 1, &[1]).await, "refused");
    for (round_trip, expected) in [(Duration::ZERO, "1 2 failed"), (LONG_LINK, "1 2 again")] {
        let mut connection = responding(&[Appended::All, Appended::All, Appended::Conflict]);
        *lock(&connection.network.round_trip) = round_trip;
        assert_eq!(send(&mut connection, 1, &[1, 1, 1]).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn impossible_response_is_withheld() {
    timeout::begin();
    for response in [
        Appended::Conflict,
        Appended::NewerVote(LEADER),
        Appended::NewerVote(Vote { term: Term(2), ..LEADER }),
    ] {
        assert_eq!(send(&mut responding(&[response]), 0, &[2]).await, "failed", "{response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn stream_that_holds_up_a_purge_ends() {
    timeout::begin();
    let mut connection = responding(&[]);
    connection.network.first_kept.store(3, Ordering::Relaxed);
    assert_eq!(send(&mut connection, 1, &[1, 1, 1]).await, "1 again");
    assert_eq!(send(&mut connection, 2, &[1, 1, 1]).await, "2 3 4");
}

#[tokio::test(start_paused = true)]
async fn first_append_and_a_backlog_have_the_link_to_themselves() {
    timeout::begin();
    let (mut connection, begun) = (responding(&[]), Instant::now());
    *lock(&connection.network.round_trip) = LONG_LINK;
    assert_eq!(send(&mut connection, 1, &[1, 300, 300]).await, "1 301 601");
    assert_eq!(begun.elapsed().as_secs(), 9);
}
