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
//!
//! A follower on another history must not pass, so the entry has to be the leader's. Ids prove that, unless a machine on an
//! older copy has led twice in one term. So before its first read for a client under each leader, a follower also compares
//! their states.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use etcd_base::util::error_chain::ErrorChain;
use etcd_base::util::lock::lock;
use etcd_base::util::rate_limit::RateLimit;
use etcd_base::util::task;
use etcd_log::{Check, LogId, RaftIndex, Term, Vote};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::error::{Unavailable, unavailable};
use super::proposer::{CHECK_TIMEOUT, RETRY};
use crate::consensus::{Consensus, ReadIndex, Role};
use crate::peers::{Peers, Request, Response, encode_vote};
use crate::publishing::published::{Published, StateReader};

/// The maximum number of waiting reads. Further ones wait for a slot.
const QUEUE: usize = 16 << 10;

/// How long a round may take on short links, without connecting. Its reads have timeouts of their own.
pub const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// From this duration on, a round counts as slow, as in etcd.
const SLOW_ROUND: Duration = Duration::from_millis(500);

/// How long a comparison waits for a follower that lags. Later reads have to wait for the same entry anyway.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The entry that must be applied before a read.
type Passed = Result<ReadIndex, Unavailable>;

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
    pub rounds: Rounds<ReadIndex>,
    /// Each round compares the state with that of the leader, and returns that leader if they agree.
    comparisons: Rounds<Vote>,
    /// The last leader with which the state has agreed.
    agreed: Arc<Mutex<Option<Vote>>>,
    /// Changes whenever the history is found to differ from that of the leader.
    differs: watch::Sender<()>,
    consensus: Consensus,
    published: StateReader,
}

impl Barrier {
    /// Starts the barrier's task.
    pub fn start(consensus: Consensus, peers: Peers, published: StateReader) -> Self {
        let agreed = Arc::new(Mutex::new(None));
        let differs = watch::Sender::default();
        let comparison = Comparison {
            agreed: Arc::clone(&agreed),
            differs: differs.clone(),
            consensus: consensus.clone(),
            peers: peers.clone(),
            published: published.clone(),
            log_limit: Arc::default(),
        };
        let comparisons = Rounds::start(consensus.clone(), move || comparison.clone().run());
        let asked = consensus.clone();
        let rounds = Rounds::start(consensus.clone(), move || round(asked.clone(), peers.clone()));
        Self { rounds, comparisons, agreed, differs, consensus, published }
    }

    /// Returns a receiver that changes whenever a read is refused because the history differs from that of the leader.
    pub fn refusals_for_history(&self) -> watch::Receiver<()> {
        self.differs.subscribe()
    }

    /// Waits until the published state contains every write that was answered before this call.
    /// Retries until `timeout` has passed.
    pub async fn pass(&self, timeout: Duration) -> Result<(), Unavailable> {
        self.reach(timeout, Instant::now() + timeout).await.map(drop)
    }

    /// As [`Self::pass`], for the read of a client: the state must also be that of the leader.
    pub async fn pass_to_read(&self, timeout: Duration) -> Result<(), Unavailable> {
        let deadline = Instant::now() + timeout;
        let mut index = self.reach(timeout, deadline).await?;
        while index.leader.is_some() && index.leader != *lock(&self.agreed) {
            // Boxed, since every read would carry the space for it.
            index = Box::pin(self.compare(index, deadline)).await?;
        }
        Ok(())
    }

    /// Compares the state with that of the leader of an index. Returns another index if that has failed.
    async fn compare(&self, index: ReadIndex, deadline: Instant) -> Passed {
        let compared = tokio::time::timeout_at(deadline, self.comparisons.next()).await;
        if let Ok(leader) = compared.map_err(|_| unavailable(&self.consensus))?
            && index.leader == Some(leader)
        {
            return Ok(index);
        }
        self.pause(deadline).await?;
        self.reach(Duration::ZERO, deadline).await
    }

    /// Gets a read index, and waits until its entry is applied. `timeout` is the time that is certainly left.
    async fn reach(&self, timeout: Duration, deadline: Instant) -> Passed {
        // An attempt takes at most two rounds, and each may have to connect. It usually succeeds at
        // once, and setting a timer would be a good part of its cost.
        if timeout > 4 * self.consensus.timing.for_links(ROUND_TIMEOUT)
            && let Ok(index) = self.rounds.next().await
            && self.applied(index, deadline).await?
        {
            return Ok(index);
        }
        loop {
            let index = self.rounds.succeed(deadline).await?;
            if self.applied(index, deadline).await? {
                return Ok(index);
            }
            self.pause(deadline).await?;
        }
    }

    /// Waits before another attempt. Fails if no time is left for one.
    async fn pause(&self, deadline: Instant) -> Result<(), Unavailable> {
        let paused = tokio::time::timeout_at(deadline, tokio::time::sleep(RETRY)).await;
        paused.map_err(|_| unavailable(&self.consensus))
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

    /// Waits until this machine has applied an entry with this index. Returns whether it is that of the leader.
    async fn applied(&self, index: ReadIndex, deadline: Instant) -> Result<bool, Unavailable> {
        let applied = self.published.now().applied;
        if index.is_reached(applied) {
            return Ok(self.is_of_history(index, applied));
        }
        let reached = self.published.wait_for(|now: &Published| index.is_reached(now.applied));
        let now = tokio::time::timeout_at(deadline, reached).await.ok().flatten();
        let now = now.ok_or_else(|| unavailable(&self.consensus))?;
        Ok(self.is_of_history(index, now.applied))
    }

    fn is_of_history(&self, index: ReadIndex, applied: Option<LogId>) -> bool {
        let is_of_history = index.is_of_history(applied);
        if !is_of_history {
            self.differs.send_replace(());
        }
        is_of_history
    }
}

/// The comparison of the state of a follower with that of its leader.
#[derive(Clone)]
struct Comparison {
    /// Noted here, since the reads that have asked for the comparison may have given up.
    agreed: Arc<Mutex<Option<Vote>>>,
    differs: watch::Sender<()>,
    consensus: Consensus,
    peers: Peers,
    published: StateReader,
    log_limit: Arc<RateLimit>,
}

impl Comparison {
    /// Returns the leader, if it has the same state as this machine.
    async fn run(self) -> Result<Vote, Unavailable> {
        let leader = self.consensus.followed().ok_or(Unavailable::NoLeader)?;
        let check = self.leaders_state(leader).await?;
        self.compare(&check)?;
        *lock(&self.agreed) = Some(leader);
        Ok(leader)
    }

    /// Returns the state of the leader after the last entry that is applied here, or after a later one.
    async fn leaders_state(&self, leader: Vote) -> Result<Check, Unavailable> {
        let entry = self.published.applied().ok_or(Unavailable::NoLeader)?.index;
        match self.ask(leader, &Request::StateAfter { entry }).await? {
            Response::StateAfter { check: Some(check) } => Ok(check),
            Response::StateAfter { check: None } => self.later_state(leader, entry).await,
            _ => Err(Unavailable::NoLeader),
        }
    }

    /// Returns the current state of the leader, once this machine has applied as much. A leader only remembers its
    /// latest states, and under heavy writes a slow or distant follower is always behind all of them.
    async fn later_state(&self, leader: Vote, entry: RaftIndex) -> Result<Check, Unavailable> {
        let request = Request::Outline { entry: None, is_linearizable: false };
        let check = match self.ask(leader, &request).await? {
            // An earlier state would also agree with a longer history.
            Response::Outline(outline) => outline.state.filter(|it| it.entry >= Some(entry)),
            _ => None,
        };
        let check = check.ok_or(Unavailable::NoLeader)?;

        let upto = check.entry;
        let has_applied = |now: &Published| now.applied.map(|id| id.index) >= upto;
        let applied = tokio::time::timeout(CATCH_UP_TIMEOUT, self.published.wait_for(has_applied));
        applied.await.map_err(|_| Unavailable::NoLeader)?;
        Ok(check)
    }

    async fn ask(&self, leader: Vote, request: &Request) -> Result<Response, Unavailable> {
        let response = self.peers.ask(leader.node, request, &[], CHECK_TIMEOUT).await;
        response.map_err(|_| Unavailable::NoLeader)
    }

    /// Fails unless this machine has had the same state after the entry of a check.
    fn compare(&self, check: &Check) -> Result<(), Unavailable> {
        let now = self.published.now();
        // Without a record of that entry, any state would agree.
        check.entry.and_then(|entry| now.state.check_after(entry)).ok_or(Unavailable::NoLeader)?;
        if let Err(diverged) = now.state.compare(check) {
            self.differs.send_replace(());
            if self.log_limit.is_due() {
                tracing::error!(
                    "refusing linearizable reads, as the state differs from the leader's: {}",
                    ErrorChain(&diverged)
                );
            }
            return Err(Unavailable::NoLeader);
        }
        Ok(())
    }
}

async fn round(consensus: Consensus, peers: Peers) -> Passed {
    let (metrics, begun) = (&peers.metrics().raft, Instant::now());
    let passed = match consensus.role() {
        Role::Leader => {
            let timeout = consensus.timing.for_links(ROUND_TIMEOUT);
            let confirmed = tokio::time::timeout(timeout, consensus.read_index()).await;
            let upto = confirmed.ok().flatten().ok_or(Unavailable::NoMajority);
            upto.map(|upto| ReadIndex { upto: Some(upto), leader: None })
        }
        Role::Follower(_) => consensus.suspecting_leader(ask(&consensus, &peers)).await,
        Role::LeaderWithoutQuorum => Err(Unavailable::NoMajority),
        Role::NoLeader => Err(Unavailable::NoLeader),
    };
    metrics.failed_barriers.inc_by(passed.is_err().into());
    metrics.slow_barriers.inc_by((begun.elapsed() >= SLOW_ROUND).into());
    passed
}

/// Asks the leader, whom the vote of this machine may spare a round of its own.
async fn ask(consensus: &Consensus, peers: &Peers) -> Passed {
    let leader = consensus.followed().ok_or(Unavailable::NoLeader)?;
    let vote = encode_vote(consensus.vote_for_reads());
    match peers.ask(leader.node, &Request::Barrier, &vote, ROUND_TIMEOUT).await {
        Ok(Response::Barrier { upto }) => Ok(ReadIndex { upto, leader: Some(leader) }),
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
    use etcd_log::NodeId;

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
