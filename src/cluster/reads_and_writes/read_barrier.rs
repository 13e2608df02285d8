//! The read barrier: makes reads linearizable, many at a time.
//!
//! ```text
//! waiting reads ─▶ leader: confirms that it leads ─┬─▶ the entry to apply ─▶ each read continues
//!                  follower: asks the leader ──────┘                         once it is applied
//! ```
//!
//! One round serves all reads that were waiting when it began. Later reads wait for the next round,
//! because a round only proves anything to reads that arrived before it (Raft dissertation, section
//! 6.4). Reads by the only
//! member of a cluster need no round.

use std::time::Duration;

use etcd_base::util::task;
use etcd_log::{LogId, NodeId, RaftIndex, Term, Vote};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::error::{Unavailable, unavailable};
use super::proposer::RETRY;
use crate::consensus::{Consensus, Role};
use crate::peers::{Peers, Request, Response, encode_vote};
use crate::publishing::published::{Published, StateReader};

/// The maximum number of waiting reads. Further ones wait for a slot.
const QUEUE: usize = 16 << 10;

/// How long a round may take on short links, without connecting. Its reads have timeouts of their own.
pub const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// From this duration on, a round counts as slow, as in etcd.
const SLOW_ROUND: Duration = Duration::from_millis(500);

/// The entry that must be applied before a read.
type Passed = Result<Option<RaftIndex>, Unavailable>;

/// Asks the leader in rounds, each for all requests that wait when it begins. Requests that arrive
/// meanwhile wait for the next one.
#[derive(Clone, Debug)]
pub struct Rounds<T> {
    queue: mpsc::Sender<oneshot::Sender<Result<T, Unavailable>>>,
    consensus: Consensus,
}

impl<T: Copy + Send + 'static> Rounds<T> {
    /// Starts the task that asks the leader. Each round has to end by a timeout of its own.
    pub fn start<R>(consensus: Consensus, round: impl Fn() -> R + Send + 'static) -> Self
    where
        R: Future<Output = Result<T, Unavailable>> + Send + 'static,
    {
        let (queue, mut requests) = mpsc::channel::<oneshot::Sender<Result<T, Unavailable>>>(QUEUE);
        task::spawn(async move {
            let mut waiting = Vec::new();
            while requests.recv_many(&mut waiting, QUEUE).await > 0 {
                let result = round().await;
                for sender in waiting.drain(..) {
                    // A closed receiver needs no response.
                    let _gone = sender.send(result);
                }
            }
        });
        Self { queue, consensus }
    }

    /// Returns the result of the next round.
    pub async fn next(&self) -> Result<T, Unavailable> {
        let (sender, result) = oneshot::channel();
        self.queue.send(sender).await.map_err(|_| Unavailable::NoLeader)?;
        result.await.unwrap_or(Err(Unavailable::NoLeader))
    }

    /// Returns the result of the next round that succeeds.
    pub async fn succeed(&self, deadline: Instant) -> Result<T, Unavailable> {
        let trying = async {
            loop {
                match self.next().await {
                    Ok(result) => return result,
                    Err(_) => tokio::time::sleep(RETRY).await,
                }
            }
        };
        let result = tokio::time::timeout_at(deadline, trying).await;
        result.map_err(|_| unavailable(&self.consensus))
    }
}

/// The entrance of the barrier.
#[derive(Clone, Debug)]
pub struct Barrier {
    pub rounds: Rounds<Option<RaftIndex>>,
    consensus: Consensus,
    published: StateReader,
}

impl Barrier {
    /// Starts the barrier's task.
    pub fn start(consensus: Consensus, peers: Peers, published: StateReader) -> Self {
        let asked = consensus.clone();
        let round = move || round(asked.clone(), peers.clone());
        Self { rounds: Rounds::start(consensus.clone(), round), consensus, published }
    }

    /// Waits until the published state contains every write that was answered before this call.
    /// Retries until `timeout` has passed.
    pub async fn pass(&self, timeout: Duration) -> Result<(), Unavailable> {
        // An attempt takes at most two rounds, and each may have to connect. It usually succeeds at
        // once, and setting a timer would be a good part of its cost.
        let deadline = Instant::now() + timeout;
        if timeout > 4 * self.consensus.timing.for_links(ROUND_TIMEOUT)
            && let Ok(upto) = self.rounds.next().await
        {
            return self.applied(upto, deadline).await;
        }
        self.applied(self.rounds.succeed(deadline).await?, deadline).await
    }

    /// As [`Self::pass`], for a timeout that no client has set: it is longer on long links.
    pub async fn confirm(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.pass(self.consensus.timing.for_links(timeout)).await
    }

    /// Returns whether the published state certainly contains every answered write. This needs no
    /// round if this machine is the only member, and has applied the entry that made it so and one
    /// of its term: then it has answered all later writes itself.
    ///
    /// There may be committed entries that are not applied yet. So this is for reads of clients, and
    /// not for decisions about the group.
    pub fn is_state_current(&self) -> bool {
        let alone = self.consensus.leads_alone();
        alone.is_some_and(|alone| has_reached(self.published.applied(), alone))
    }

    /// Waits until this machine has applied an entry.
    async fn applied(&self, upto: Option<RaftIndex>, deadline: Instant) -> Result<(), Unavailable> {
        let has_applied = |now: &Published| now.applied.map(|id| id.index) >= upto;
        if has_applied(&self.published.now()) {
            return Ok(());
        }
        let applied = tokio::time::timeout_at(deadline, self.published.wait_for(has_applied)).await;
        applied.ok().flatten().map(drop).ok_or_else(|| unavailable(&self.consensus))
    }
}

async fn round(consensus: Consensus, peers: Peers) -> Passed {
    let (metrics, begun) = (&peers.metrics().raft, Instant::now());
    let passed = match consensus.role() {
        Role::Leader => {
            let timeout = consensus.timing.for_links(ROUND_TIMEOUT);
            let confirmed = tokio::time::timeout(timeout, consensus.read_index()).await;
            confirmed.ok().flatten().map(Some).ok_or(Unavailable::NoMajority)
        }
        Role::Follower(leader) => {
            consensus.suspecting_leader(ask(&peers, leader, consensus.vote_for_reads())).await
        }
        Role::LeaderWithoutQuorum => Err(Unavailable::NoMajority),
        Role::NoLeader => Err(Unavailable::NoLeader),
    };
    metrics.failed_barriers.inc_by(passed.is_err().into());
    metrics.slow_barriers.inc_by((begun.elapsed() >= SLOW_ROUND).into());
    passed
}

/// Asks the leader, whom the vote of this machine may spare a round of its own.
async fn ask(peers: &Peers, leader: NodeId, vote: Option<Vote>) -> Passed {
    match peers.ask(leader, &Request::Barrier, &encode_vote(vote), ROUND_TIMEOUT).await {
        Ok(Response::Barrier { upto }) => Ok(upto),
        Ok(_) | Err(_) => Err(Unavailable::NoLeader),
    }
}

/// Returns whether a machine has applied an entry of the term in which it leads alone, and the one
/// that made it the only member.
fn has_reached(applied: Option<LogId>, (term, since): (Term, Option<RaftIndex>)) -> bool {
    applied.is_some_and(|applied| applied.term == term && Some(applied.index) >= since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_member_is_current_once_it_has_applied_what_others_have_answered() {
        let applied = |term, index| {
            Some(LogId { term: Term(term), node: NodeId(1), index: RaftIndex(index) })
        };
        let alone = (Term(3), Some(RaftIndex(7)));
        assert!(has_reached(applied(3, 7), alone) && has_reached(applied(3, 8), alone));
        assert!(has_reached(applied(3, 0), (Term(3), None)));
        // After a restart, or before the entry that removed the last other member.
        for behind in [None, applied(2, 9), applied(3, 6)] {
            assert!(!has_reached(behind, alone), "{behind:?}");
        }
    }
}
